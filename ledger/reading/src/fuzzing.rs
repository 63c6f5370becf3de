//! This module fuzzes the reading of records and schemas, which come from partners.

use crate::layout::Syntax;
use crate::text::Text;
use crate::{Answer, FileSearch, KeyMatcher, Part, Schemas, TextMatcher, visible};
use waybill_types::content::Record;
use waybill_types::fuzzing::Target;

/// The fuzz targets of this crate.
pub const TARGETS: [Target; 1] = [READING];

/// `A` for Avro or `P` for Protobuf, the text of schema 1, a line end, and bytes that are read as a key and as a value.
const READING: Target = Target { name: "ledger_reading", run, seeds, memory_bytes: (1 << 20, 16 << 10) };

fn run(input: &[u8]) -> bool {
    let Some(end) = input.iter().position(|byte| *byte == b'\n') else { return false };
    let Some((kind, schema)) = input[..end].split_first() else { return false };
    let kind = if *kind == b'P' { "PROTOBUF" } else { "AVRO" };
    let stored = serde_json::json!({ "id": 1, "schemaType": kind, "schema": String::from_utf8_lossy(schema) });
    let mut schemas = Schemas::default();
    assert!(schemas.add(stored.to_string().as_bytes()).is_ok());
    check(&input[end + 1..], &schemas)
}

/// Checks what holds for any bytes, and returns whether they are understood as a value.
///
/// # Panics
/// If a property does not hold.
pub fn check(bytes: &[u8], schemas: &Schemas) -> bool {
    let value = Part::value(bytes).read(schemas);
    for reading in [&value, &Part::key(bytes).read(schemas)] {
        assert_eq!(visible(&reading.text), reading.text, "nothing invisible is left");
        assert_eq!(reading.is_understood, !reading.name.starts_with("not understood"));
    }
    let text = Text::decode(bytes).chars;
    if let Some(syntax) = Syntax::of(&text) {
        let is_space = |it: char| matches!(it, ' ' | '\t' | '\r' | '\n');
        assert_eq!(syntax.lay_out(&text).replace(is_space, ""), text.replace(is_space, ""), "only white space changes");
    }
    let matcher = TextMatcher::new("Müller".as_bytes(), true);
    let answer = matcher.in_part(Part::value(bytes), schemas);
    assert!(value.is_understood || answer != Answer::No, "what is not understood may have the text");
    let mut file = FileSearch::new(matcher);
    file.feed(bytes);
    file.finish();
    let record = Record { key: Some(bytes.to_vec().into()), ..Record::default() };
    KeyMatcher::typed("4711", true).in_record(&record, schemas);
    assert_eq!(KeyMatcher::alike(bytes, schemas).in_record(&record, schemas).answer(), Answer::Yes);
    value.is_understood
}

fn seeds() -> Vec<Vec<u8>> {
    let avro = br#"A{"type":"record","name":"a.R","fields":[{"name":"r","type":["null","R"]},{"name":"m","type":{"type":"map","values":{"type":"bytes","logicalType":"decimal","scale":2}}}]}"#;
    let protobuf =
        b"Psyntax = \"proto3\"; message M { M m = 1; repeated sint32 n = 2; map<string, E> e = 3; enum E { A = 0; } }";
    let seeds: [(&[u8], &[u8]); 9] = [
        (avro, b"\0\0\0\0\x01\x02\0\0\x02\x02a\x02\x07\0"),
        (protobuf, b"\0\0\0\0\x01\0\x0a\x04\x12\x02\x02\x03\x1a\x05\x0a\x01a\x10\0"),
        (b"A", b"\0\0\0\0\x02\0\x0a\x02\x08\x01\x15\0\0\x80\x3f"),
        (b"A", b"UNA:+.? 'NAD+M\xfcller?'s'UNZ'"),
        (b"A", b"ISA*0*0*0*0*0*0*0*0*0*0*0*0*0*0*0*>~IEA~"),
        (b"A", b"MSH|^~\\&|A\\T\\B\\XFC\\\rPID|1\r"),
        (b"A", br#"{"schema":null,"payload":{"a":["\ud83d\ude00",1.0]}}"#),
        (b"A", b"<?x?><a b='>'><!--c--><d>&#252;<![CDATA[e]]></d><f/></a>"),
        (b"A", b"\xff\xfeM\0\xfc\0"),
    ];
    seeds.map(|(schema, bytes)| [schema, b"\n", bytes].concat()).into()
}
