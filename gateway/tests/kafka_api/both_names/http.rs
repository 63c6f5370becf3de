//! Tests both names of a topic in routes, pages, commands, S3 and the schema registry's API.

use super::{both, shared};
use crate::http::ask;
use crate::network::{acme, globex, network};
use crate::registry;
use crate::requests::*;
use std::net::SocketAddr;
use std::process::Command;
use waybill_admin::http::routes;
use waybill_test_wire::Client;

#[test]
fn every_route_and_page_takes_both_names_at_the_reader_and_at_the_owner() {
    for name in shared("both-routes") {
        for port in [network().globex.http, network().acme.http] {
            // A request is for a topic that need not exist, so it has only the name that the partner has chosen.
            let takes_both = |path: &str| path.contains("{topic}") && !path.starts_with("/v1/requests");
            for route in routes().into_iter().filter(|route| takes_both(route.path)) {
                let path = route.path.replace("{topic}", &name).replace("{partition}", "0").replace("{offset}", "0");
                match route.path.starts_with("/v1/forks") {
                    true => expect(port, &path, 404, &format!("no fork of {name}-0")),
                    false => expect(port, &path, 200, ""),
                }
            }
            expect(port, &format!("/v1/receipts/{name}/7/0"), 404, &format!("topic {name} has no partition 7"));
            expect(port, &format!("/ui/topic?name={name}"), 200, "Partitions");
            expect(port, &format!("/ui/receipt?topic={name}&partition=0&offset=0"), 200, "Verified");
        }
        expect(network().globex.http, &format!("/ui/topic?name={name}"), 200, &format!(">{name}<"));
    }
}

#[test]
fn commands_take_both_names() {
    let dir = tempfile::tempdir().expect("a directory");
    for name in shared("both-commands") {
        expect(network().globex.http, &format!("/v1/receipts/{name}/0/0"), 200, "");
        for (node, words) in [
            (globex(), "receipt export --with-content --topic NAME -o NAME.receipt"),
            (globex(), "audit --topic NAME"),
            (globex(), "access consent NAME"),
            (globex(), "access consent NAME --withdraw"),
            (globex(), "payload lost --skip --topic NAME"),
            (acme(), "payload lost --skip --topic NAME"),
            (acme(), "payload erase --status --topic NAME"),
        ] {
            let words = format!("{} --bootstrap-server {node}", words.replace("NAME", &name));
            let ended = Command::new(env!("CARGO_BIN_EXE_waybill")).args(words.split(' ')).current_dir(&dir).output();
            let ended = ended.expect("waybill runs");
            assert!(ended.status.success(), "{words}: {}", String::from_utf8_lossy(&ended.stderr));
        }
    }
}

#[test]
fn a_bucket_has_both_names() {
    let [owner, reader] = [&network().acme, &network().globex].map(|it| it.s3.expect("an endpoint"));
    assert_eq!(ask(owner, "PUT /both-files", "").status, 200);
    assert_eq!(ask(owner, "PUT /both-files/a", "content").status, 200);
    wait_until_known(&mut Client::connect(globex()), "both-files");
    for name in both("both-files") {
        expect(reader, &format!("/{name}/a"), 200, "content");
        for path in [format!("/{name}"), format!("/{name}?list-type=2"), format!("/?prefix={name}")] {
            expect(reader, &path, 200, &format!("<Name>{name}</Name>"));
        }
    }
}

#[test]
fn a_subject_has_both_names() {
    registry::share(&mut Client::connect(acme()));
    for name in both(registry::TOPIC) {
        for path in [
            "/subjects/NAME-value/versions/1",
            "/subjects?subjectPrefix=NAME",
            "/schemas?subjectPrefix=NAME",
            "/schemas/ids/1/versions?subject=NAME-value",
            "/contexts/.acme/schemas/ids/1/subjects?subject=NAME-value",
        ] {
            let listener = network().globex.schemas.expect("a listener");
            expect(listener, &path.replace("NAME", &name), 200, &format!("\"{name}-value\""));
        }
    }
}

#[test]
fn neither_a_full_name_nor_an_id_means_what_a_third_party_has_named_so() {
    let witness = network().notary.http;
    let imitate = |name: &str| {
        assert_eq!(create(&mut Client::connect(globex()), creatable(name)).error_code, 0);
        expect(witness, &format!("/v1/permissions/globex.{name}"), 200, &format!("globex.{name}"));
    };
    imitate("acme.both-third");
    expect(witness, "/v1/permissions/acme.both-third", 404, "acme.both-third");
    let id = create(&mut Client::connect(acme()), creatable("both-third")).topic_id.simple().to_string();
    imitate(&id);
    for name in ["acme.both-third", &id] {
        expect(witness, &format!("/v1/permissions/{name}?format=json"), 200, "\"both-third\"");
    }
}

/// Waits for this answer to a GET.
fn expect(port: SocketAddr, path: &str, status: u16, text: &str) {
    eventually(&format!("{path} gives {status} with {text:?}"), || {
        let response = ask(port, &format!("GET {path}"), "");
        response.status == status && response.body.contains(text)
    });
}
