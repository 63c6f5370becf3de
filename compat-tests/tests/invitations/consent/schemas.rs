//! Tests two partners whose registries have given the same id and GUID to different schemas.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::thread;

use serde_json::json;
use waybill_compat_tests::companies::Machine;
use waybill_compat_tests::librdkafka::{Record, create_topic, produce, read_all};
use waybill_compat_tests::organisations::free_port;
use waybill_compat_tests::schemas::{OPEN, framed};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{http, turn};

use super::{restart_with, three_companies};

const GUID: &str = "0f8fad5b-d9cb-469f-a165-70867728950e";

#[test]
fn a_partners_topic_makes_ids_ambiguous_only_once_a_client_uses_it() {
    let _turn = turn::take();
    let api = format!("127.0.0.1:{}", free_port());
    let [mut acme, mut globex, mut initech] = three_companies(&format!("schema.listener = '{api}'\n{OPEN}"));
    let await_answer = |path: &str, text: &str| {
        eventually(&format!("{path} has {text}"), LIMIT, || http::get(&api, path).filter(|it| it.1.contains(text)));
    };
    let paths = ["/schemas/ids/1".to_owned(), format!("/schemas/guids/{GUID}")];
    let assert_answers = |status: u16, text: &str| {
        for path in &paths {
            let answer = http::get(&api, path).unwrap();
            assert!(answer.0 == status && answer.1.contains(text), "{path}: {answer:?}");
        }
    };
    share(&mut acme, "acme", "orders", "string");
    await_answer(&paths[0], "string");

    share(&mut initech, "initech", "other", "long");
    globex.says("partner accept initech");
    await_answer("/contexts", ".initech");
    assert_answers(200, "string");

    read_all(&globex.kafka(), "initech.other", &[0], 1);
    assert_answers(409, "several");
    await_answer("/schemas/ids/1?subject=initech.other-value", "long");

    // Clients may still have its records.
    globex.says("partner decline initech");
    restart_with(&mut globex, "");
    assert_eq!(http::get(&api, &paths[0]).unwrap().0, 409);
}

/// Grants globex a topic whose one record names schema 1, of this Avro type.
fn share(owner: &mut Machine, name: &str, topic: &'static str, kind: &'static str) {
    restart_with(owner, &format!("schema.registry.url = '{}'", registry(topic, kind)));
    create_topic(&owner.kafka(), topic, 1, &[("waybill.schemas", name)]).unwrap();
    owner.says(&format!("access grant globex {topic}"));
    produce(&owner.kafka(), topic, &[], &[Record { value: Some(framed(1, &[0])), ..Record::default() }]);
}

/// Starts a registry with one schema, and returns its URL.
fn registry(topic: &'static str, kind: &'static str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    thread::spawn(move || {
        for mut socket in listener.incoming().flatten() {
            let lines = BufReader::new(&socket).lines().map_while(Result::ok);
            let head: String = lines.take_while(|line| !line.is_empty()).collect();
            let body = match head.contains("/versions") {
                true => json!([{"subject": format!("{topic}-value"), "version": 1}]),
                false => json!({"schema": json!(kind).to_string(), "guid": GUID}),
            };
            let _ = write!(socket, "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n{body}");
        }
    });
    url
}
