//! A key is found by what it says, and each match names its reading.

use crate::vectors::{bytes_of, schemas};
use waybill_reading::{KeyAnswer, KeyMatcher};
use waybill_types::content::Record;

fn compare(matcher: &KeyMatcher, key: impl AsRef<[u8]>) -> String {
    let record = Record { key: Some(key.as_ref().to_vec().into()), ..Record::default() };
    match matcher.in_record(&record, &schemas()) {
        KeyAnswer::Yes(found) if found.is_whole => found.reading.unwrap_or("exact".to_owned()),
        KeyAnswer::Yes(found) => format!("partly: {}", found.reading.unwrap()),
        other => format!("{other:?}"),
    }
}

#[test]
fn a_number_is_found_under_every_reading() {
    let cases: [(&[u8], &str); 14] = [
        (b"4711", "exact"),
        (b"\0\0\x12\x67", "32-bit integer"),
        (b"\0\0\0\0\0\0\x12\x67", "64-bit integer"),
        (b"\0\0\0\0\x08\xce\x49", "Avro, schema 8"),
        (b"\0\0\0\0\x63\xce\x49", "perhaps Avro, without schema 99"),
        (b"\0\0\0\0\x10\0\x08\xe7\x24", "Protobuf, schema 16"),
        (br#""4711""#, "UTF-8 text, JSON"),
        (br#"{"schema":{"type":"struct","fields":[1,2]},"payload":{"id":4711}}"#, "UTF-8 text, JSON"),
        (b"Struct{id=4711}", "UTF-8 text, Connect"),
        (br#"{"site":"north","id":4711}"#, "partly: UTF-8 text, JSON, field id"),
        (b"47110", "No"),
        (br#"{"4711":1}"#, "No"),
        (b"\0\0\0\0\x63\x02\x02\x02\x02", "NotUnderstood"),
        (b"\x01\x02\x03", "NotUnderstood"),
    ];
    for (key, expected) in cases {
        assert_eq!(compare(&KeyMatcher::typed("4711", false), key), expected, "{key:?}");
    }
}

#[test]
fn texts_and_uuids_are_found_in_their_other_forms() {
    let typed = |text, key: &[u8]| compare(&KeyMatcher::typed(text, false), key);
    assert_eq!(typed("F81D4FAE-7DEC-41D0-A765-00A0C91E6BF6", &bytes_of("a UUID")), "UUID");
    assert_eq!(typed("Öl", b"\xd6l"), "Windows-1252 text");
    assert_eq!(typed("Köln", "Ko\u{308}ln".as_bytes()), "UTF-8 text");
    assert_eq!(typed("1094861636", b"ABCD"), "32-bit integer");
    assert_eq!(typed(r#"{"a": "ü", "b": 2}"#, br#"{"a":"\u00fc","b":2}"#), "UTF-8 text, JSON");
    assert_eq!(typed(r#"{"a":1}"#, br#"{"b":1}"#), "No");
    assert_eq!(typed("köln", "KÖLN".as_bytes()), "No");
    assert_eq!(compare(&KeyMatcher::typed("köln", true), "KÖLN"), "UTF-8 text");
}

#[test]
fn exact_bytes_match_only_themselves_and_know_their_likes() {
    let key = b"\0\0\0\0\x08\xce\x49";
    let exact = KeyMatcher::exact(key);
    assert_eq!([&key[..], b"4711", b"\x01\x02\x03"].map(|other| compare(&exact, other)), ["exact", "No", "No"]);
    let alike = KeyMatcher::alike(key, &schemas());
    assert_eq!([&key[..], b"4711", b"\x01\x02\x03"].map(|other| compare(&alike, other)), ["exact", "UTF-8 text", "No"]);
    let unknown = KeyMatcher::alike(b"\0\0\0\0\x63\x02\x02\x02\x02", &schemas());
    assert_eq!(compare(&unknown, b"\0\0\0\0\x64\x02\x02\x02\x02"), "the same bytes, schema 100");
    let long = KeyMatcher::alike(&0x0100_1267_i64.to_be_bytes(), &schemas());
    assert_eq!(compare(&long, 0x7f00_1267_i64.to_be_bytes()), "No");
}
