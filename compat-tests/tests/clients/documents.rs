//! Tests that documents are found, erased and shown in the forms in which companies send them. All are invented.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;

use serde_json::{Value, json};
use waybill_compat_tests::companies::Machine;
use waybill_compat_tests::librdkafka::{Record, produce_together};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{disk, turn, wire};
use waybill_test_wire::Client;

use super::find::{BOTH, READ, find, share, two_companies};

const EDIFACT: &[u8] = b"UNA:+.? 'UNH+1+ORDERS:D:96A:UN'BGM+220+4712'NAD+BY+++M\xfcller GmbH+O?'Brien'MOA+86:1499.40'";
const LONG: [u8; 8] = 4711_i64.to_be_bytes();

fn record(key: Option<&[u8]>, value: &[u8]) -> Record {
    Record { key: key.map(Vec::from), value: Some(value.into()), ..Record::default() }
}

fn utf16(text: &str) -> Vec<u8> {
    format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect()
}

/// Waits for a search with matches at exactly these offsets, which has left out so many offsets for each reason.
#[track_caller]
fn finds(machine: &Machine, words: &str, offsets: &[i64], omitted: &[(&str, u64)]) -> Value {
    let each = |list: &Value, pick: fn(&Value) -> Value| Value::from_iter(list.as_array().unwrap().iter().map(pick));
    eventually(&format!("{words} finds {offsets:?} without {omitted:?}"), LIMIT, || {
        Some(find(machine, words)).filter(|found| {
            each(&found["matches"], |it| it["offset"].clone()) == json!(offsets)
                && each(&found["searched"]["omitted"], |it| json!([it["reason"], it["offsets"]])) == json!(omitted)
                && found["complete"] == omitted.is_empty()
        })
    })
}

/// Asks for one step of a search, as the command does.
fn step(machine: &Machine, request: &Value) -> Value {
    let mut socket = TcpStream::connect(machine.kafka()).unwrap();
    socket.set_read_timeout(Some(LIMIT)).unwrap();
    assert_eq!(wire::hand_over(&mut Client::over(socket.try_clone().unwrap()), 0), 0);
    let body = request.to_string();
    write!(socket, "POST /v1/find HTTP/1.1\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len())
        .unwrap();
    let mut answer = String::new();
    socket.read_to_string(&mut answer).unwrap();
    serde_json::from_str(answer.split_once("\r\n\r\n").unwrap().1).expect(&answer)
}

#[test]
fn an_order_is_found_and_shown_in_whatever_form_it_was_sent() {
    let _turn = turn::take();
    let (acme, globex) = two_companies();
    let config = globex.path("node/node.toml");
    let archive = "[receipt.archive]\npath = '../archive'\ncontent = true\ninterval.ms = 200\n";
    fs::write(&config, fs::read_to_string(&config).unwrap() + archive).unwrap();
    globex.node().reload();
    share(&acme, &globex, "orders", 1, READ, &[]);
    let uuid = b"\xf8\x1d\x4f\xae\x7d\xec\x41\xd0\xa7\x65\x00\xa0\xc9\x1e\x6b\xf6";
    let records = [
        record(None, EDIFACT),
        record(Some(&LONG), br#"{"to":"M\u00fcller GmbH","sum":1499.40}"#),
        record(Some(&4711_i32.to_be_bytes()), b"<Invoice><ID>7</ID><To>M&#252;ller GmbH</To></Invoice>"),
        record(Some(br#"{"schema":{"type":"int64"},"payload":4711}"#), &utf16("Kunde;Betrag\r\nMüller GmbH;5")),
        record(Some(uuid), b"MSH|^~\\&|LAB\rPID|1||M\xfcller^Anna\r"),
        record(Some(b"4711"), "Mu\u{308}ller GmbH".as_bytes()),
        record(Some(br#"{"site":4711,"id":8}"#), "MÜLLER GMBH".as_bytes()),
    ];
    produce_together(&acme.kafka(), "orders", &[("compression.type", "lz4")], &records);

    let found = finds(&globex, "orders --text Müller", &[0, 1, 2, 3, 4, 5], &[]);
    assert_eq!(found["matches"][0]["value_reading"]["name"], "Windows-1252 text, EDIFACT");
    finds(&globex, "orders --text müller --ignore-case", &[0, 1, 2, 3, 4, 5, 6], &[]);
    finds(&globex, "orders --text O'Brien", &[0], &[]);
    finds(&globex, "orders --key 4711", &[1, 2, 3, 5, 6], &[]);
    finds(&globex, "orders --key F81D4FAE-7DEC-41D0-A765-00A0C91E6BF6", &[4], &[]);
    finds(&globex, "orders --key-hex 00001267", &[2], &[]);
    let table = globex.says("find orders --key 4711");
    assert!(table.contains("[64-bit integer; UTF-8 text, JSON]"), "{table}");

    produce_together(&acme.kafka(), "orders", &[], &[record(Some(b"scan"), b"%PDF-1.7\nstream\nx\x9c\x01")]);
    finds(&globex, "orders --text Meier", &[], &[("not-understood", 1)]);
    finds(&globex, "orders --text Meier --key 4711", &[], &[]);
    globex.refuses("find orders --text Meier", "1 offset is not understood");
    // A key of which only one field matches may well be another customer's.
    globex.refuses("receipt export orders --key 4711 -o keyed.receipt", "--reading utf-8-text-json-field-site");
    globex.says("receipt export orders --key 4711 --reading 64-bit-integer -o keyed.receipt");

    globex.says("receipt export orders --with-content -o all.receipt");
    let shown = globex.says("receipt verify all.receipt --save saved");
    for expected in [
        "    value [Windows-1252 text, EDIFACT]\n      | UNA:+.? '\n      | UNH+1+ORDERS:D:96A:UN'\n",
        "      | NAD+BY+++Müller GmbH+O?'Brien'\n",
        "    key [64-bit integer]\n      | 4711\n",
        "      |   \"sum\": 1499.40\n",
        "      |   <ID>7</ID>\n",
        "      | PID|1||Müller^Anna\n",
        "value [not understood: PDF]",
    ] {
        assert!(shown.contains(expected), "{expected}: {shown}");
    }
    let saved = |name: &str| fs::read(globex.path("saved").join(name)).unwrap();
    assert_eq!([saved("0-0.value"), saved("0-1.key")], [EDIFACT, &LONG]);
    globex.refuses("receipt verify all.receipt --save saved", "is not empty");
    let receipt = fs::read(globex.path("all.receipt")).unwrap();
    fs::write(globex.path("cut.receipt"), &receipt[..receipt.len() - 1]).unwrap();
    globex.refuses("receipt verify cut.receipt --save unproved", "proves nothing");
    assert!(!globex.path("unproved").exists());

    eventually("the archive's index has the Long key, and the order without a key", LIMIT, || {
        let indexes =
            disk::files(&globex.path("archive")).into_iter().filter(|it| it.extension() == Some("csv".as_ref()));
        let rows = String::from_iter(indexes.filter_map(|index| fs::read_to_string(index).ok()));
        (rows.contains(",acme,4711,,64-bit integer,") && rows.contains("BGM+220+4712' NAD+BY+++Müller")).then_some(())
    });
}

#[test]
fn the_contents_of_files_are_searched_when_asked_and_counted_when_not() {
    let _turn = turn::take();
    let (acme, globex) = two_companies();
    acme.says("access grant globex scans");
    let long = utf16(&format!("{}Müller GmbH", "no;such;customer\r\n".repeat(100_000)));
    for (name, bytes) in [("order.edi", EDIFACT), ("long.csv", &long), ("scan.pdf", b"%PDF-1.7"), ("note.txt", b"nuts")]
    {
        fs::write(acme.path(name), bytes).unwrap();
        acme.says(&format!("file send scans {name} --wait"));
    }
    let names =
        |found: Value| Value::from_iter(found["matches"].as_array().unwrap().iter().map(|it| it["key"].clone()));
    finds(&globex, "scans --text Müller", &[], &[("contents-not-read", 4)]);
    globex.refuses("find scans --text Müller", "--contents");
    for machine in [&acme, &globex] {
        let found = find(machine, "scans --text Müller --contents");
        assert_eq!(found["searched"]["omitted"].as_array().unwrap().len(), 1);
        assert_eq!(found["searched"]["omitted"][0]["reason"], "not-understood");
        assert_eq!(names(found), json!(["order.edi", "long.csv"]));
    }
    finds(&globex, "scans --text Müller --contents --key note.txt", &[], &[]);

    // Each of these steps may read one byte, so each ends within the long file, and the next goes on there.
    let criteria = json!({ "key": "long.csv", "text": "Müller", "contents": true });
    let mut request = json!({ "topic": "scans", "criteria": criteria, "bytes_max": 1 });
    let mut positions = Vec::new();
    while request["after"]["partition"] != 1 {
        request["after"] = step(&globex, &request)["progress"].take();
        positions.extend(request["after"]["in_file"]["position"].as_u64());
    }
    assert!(positions.len() > 1 && positions.is_sorted(), "{positions:?}");
    assert_eq!([&request["after"]["matches"], &request["after"]["omitted"]], [&json!(1), &json!([])]);

    // A private topic has no own copies, and a lazy one leaves its files at their sender.
    acme.says("file send private order.edi");
    assert_eq!(names(find(&acme, "private --text Müller --contents")), json!(["order.edi"]));
    share(&acme, &globex, "lazy", 1, READ, &[("waybill.content", "files"), ("waybill.pull", "lazy")]);
    acme.says("file send lazy order.edi");
    finds(&globex, "lazy --text Müller --contents", &[], &[("not-pulled", 1)]);
    assert_eq!(names(find(&globex, "lazy --text Müller --contents --pull")), json!(["order.edi"]));
}

#[test]
fn an_erasure_lists_other_readings_of_its_key_and_waits_to_be_told_which() {
    let _turn = turn::take();
    let (acme, globex) = two_companies();
    share(&acme, &globex, "people", 1, BOTH, &[]);
    // The Avro long 4711, under two ids of schemas that the topic does not share.
    let keys: [&[u8]; 5] = [b"4711", &LONG, b"\0\0\0\0\x07\xce\x49", b"\0\0\0\0\x09\xce\x49", b"4712"];
    produce_together(&acme.kafka(), "people", &[], &keys.map(|key| record(Some(key), b"Elm Street 5")));
    let all = "people --since 2001-01-01";
    finds(&globex, all, &[0, 1, 2, 3, 4], &[]);

    let erase = "payload erase people --reason asked --yes";
    for key in ["--key 4711", "--key-hex 0000000007ce49"] {
        let refused = acme.run(&format!("{erase} {key}"));
        assert_eq!(refused.status.code(), Some(1), "{refused:?}");
        for reading in ["exact", "64-bit-integer", "perhaps-avro-without-schema-9"] {
            assert!(refused.stderr.contains(&format!("--reading {reading} matches 1 record")), "{refused:?}");
        }
    }
    acme.refuses(&format!("{erase} --key 4711 --reading 46-bit-integer"), "no record matches under the reading");
    assert!(acme.says("payload erase people --status").contains("nothing is erased"));
    let said = acme.says(&format!("{erase} --key 4711 --reading exact --reading 64-bit-integer"));
    assert!(said.contains("Not chosen: 1 record"), "{said}");
    finds(&globex, all, &[2, 3, 4], &[]);
    acme.says(&format!("{erase} --key-hex 0000000007ce49 --reading all"));
    finds(&globex, all, &[4], &[]);

    // A key that is not understood may be the one.
    produce_together(
        &globex.kafka(),
        "people",
        &[],
        &[record(Some(b"eve"), b"a"), record(Some(b"\x01\x02\x03"), b"b")],
    );
    finds(&acme, "people --key eve", &[5], &[("not-understood", 1)]);
    acme.refuses(&format!("{erase} --key eve"), "--reading exact");
    let preview = acme.run("payload erase people --reason asked --key eve --reading exact").text();
    assert!(preview.contains("Their sender, globex, could erase just the one record"), "{preview}");
}
