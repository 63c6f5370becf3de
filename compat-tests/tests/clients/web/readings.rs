//! Tests that the pages of records and of a search name their readings, and serve the original bytes.

use waybill_compat_tests::companies::Machine;
use waybill_compat_tests::librdkafka::{Record, create_topic, produce_together};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{http, turn, wire};

use super::PASSWORD;
use super::client::{Door, status};

#[test]
fn a_record_in_latin_1_is_legible_and_can_be_saved() {
    let _turn = turn::take();
    let mut acme = Machine::founder("acme");
    acme.terminate();
    let door = Door::add_to(&acme.path("node/node.toml"));
    acme.start();
    wire::set_password(&acme.kafka(), "bob", Some(PASSWORD));
    create_topic(&acme.kafka(), "orders", 1, &[]).unwrap();
    let order = Record {
        key: Some(4711_i64.to_be_bytes().into()),
        value: Some(b"UNH+1'NAD+BY+++M\xfcller GmbH'".into()),
        headers: vec![("line".into(), Some(7_i32.to_be_bytes().into()))],
        ..Record::default()
    };
    produce_together(
        &acme.kafka(),
        "orders",
        &[],
        &[order, Record { value: Some(b"%PDF-1.7".into()), ..Record::default() }],
    );
    let cookie = door.sign_in("bob").0;
    let get = |path: &str| door.get(path, &cookie);

    let found = get("/ui/find?topic=orders&text=m%C3%BCller&any-case=yes");
    assert!(found.contains(">Incomplete<") && found.contains("1 offset is not understood"), "{found}");
    let keyed = get("/ui/find?topic=orders&key=4711");
    assert!(keyed.contains(">Complete<"), "{keyed}");
    let browsed =
        eventually("the records", LIMIT, || Some(get("/ui/records?topic=orders")).filter(|it| it.contains("PDF")));
    for page in [found, keyed, browsed] {
        for text in ["<pre>UNH+1'\nNAD+BY+++Müller GmbH'</pre>", "Windows-1252 text, EDIFACT", "<pre>4711</pre>"] {
            assert!(page.contains(text), "{text}: {page}");
        }
        let links = page.split("href=\"").filter_map(|rest| rest.split('"').next());
        let saved =
            links.filter(|link| link.starts_with("/ui/records/bytes")).map(|link| get(&link.replace("&amp;", "&")));
        let bodies = saved.map(|reply| reply.split_once("\r\n\r\n").unwrap().1.to_owned());
        // The test's client has replaced the one byte that is not UTF-8.
        assert_eq!(
            Vec::from_iter(bodies.take(3)),
            ["\0\0\0\0\0\0\x12g", "UNH+1'NAD+BY+++M\u{fffd}ller GmbH'", "\0\0\0\x07"]
        );
    }

    let bytes = |offset| format!("/ui/records/bytes?topic=orders&partition=0&part=value&offset={offset}");
    assert!(get(&bytes(1)).contains("attachment; filename=\"0-1.value\""));
    assert_eq!([2, -1].map(|offset| status(&get(&bytes(offset)))), [404, 404]);
    assert!(!http::get(&acme.http(), &bytes(1)).unwrap().1.contains("%PDF"), "it needs a sign-in");
    // `Write` lets him see the topic, and as its first ACL takes `Read` away.
    wire::set_write_acl(&acme.kafka(), "User:bob", "orders", true);
    assert!(get(&bytes(1)).contains("may not Read"));
}
