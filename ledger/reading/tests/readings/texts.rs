//! A text is found in whatever form it was sent, and is denied only of what was understood.

use crate::vectors::{bytes_of, schemas};
use waybill_reading::Answer::{No, NotUnderstood, Yes};
use waybill_reading::{Answer, FileSearch, Part, TextMatcher};
use waybill_types::content::Record;

fn find(wanted: &str, bytes: impl AsRef<[u8]>) -> Answer {
    TextMatcher::new(wanted.as_bytes(), false).in_part(Part::value(bytes.as_ref()), &schemas())
}

fn utf16(text: &str) -> Vec<u8> {
    text.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

#[test]
fn a_name_is_found_in_every_encoding_and_format() {
    let cases =
        ["CSV from Excel", "UTF-16 with its mark", "EDIFACT in Latin-1", "HL7 in Latin-1", "JSON keeps its tokens"];
    for case in cases.into_iter().chain(["XML keeps its tokens", "Avro with a reference", "Protobuf by its text"]) {
        assert_eq!((find("Müller", bytes_of(case)), find("Möller", bytes_of(case))), (Yes, No), "{case}");
    }
    assert_eq!(find("1499.40", bytes_of("Avro with a reference")), Yes);
    assert_eq!(find("PAID", bytes_of("Protobuf by its descriptor")), Yes);
    assert_eq!(find("Müller", bytes_of("Avro's other types")), Yes);
}

#[test]
fn escapes_are_undone() {
    assert_eq!(find("O'Brien + Co?", bytes_of("EDIFACT in Latin-1")), Yes);
    assert_eq!(find("A & B|ü", r"MSH|^~\&|A \T\ B\F\\XFC\"), Yes);
    assert_eq!(find("a/b😀", r#"["a\/b\ud83d\ude00"]"#), Yes);
    assert_eq!(find("Müller & Co", r#"{"xml":"<a>M\u0026#xFC;ller &amp; Co</a>"}"#), Yes);
    assert_eq!(find(r#"12" pipe"#, r#"1;"12"" pipe""#), Yes);
    assert_eq!(find(r"C:\new", r"C:\new"), Yes);
}

#[test]
fn accents_match_composed_or_not_and_case_only_if_asked() {
    assert_eq!((find("Müller", "Mu\u{308}ller"), find("Mu\u{308}ller", b"M\xfcller")), (Yes, Yes));
    assert_eq!(find("Müller", r#"["Mu\u0308ller"]"#), Yes);
    assert_eq!((find("Muller", "Müller"), find("müller", "MÜLLER")), (No, No));
    let ignoring_case = TextMatcher::new("müllerstraße".as_bytes(), true);
    assert_eq!(ignoring_case.in_part(Part::value(b"AN DER M\xdcLLERSTRASSE"), &schemas()), Yes);
}

#[test]
fn what_is_not_understood_is_never_denied() {
    for case in ["a PDF in ASCII", "Avro without its schema", "Protobuf without its schema", "Avro's other types"] {
        assert_eq!(find("Meier", bytes_of(case)), NotUnderstood, "{case}");
    }
    assert_eq!(find("Łódź", b"Zamowienie do \xa3\xf3d\xbc"), NotUnderstood);
    assert_eq!(find("Müller", "<p>M&uuml;ller</p>"), NotUnderstood);
    assert_eq!(find("Müller", b"%PDF-1.4 (M\xfcller)"), Yes);
}

#[test]
fn a_record_is_searched_in_all_its_parts_and_a_binary_id_in_a_header_hides_nothing() {
    let headers = vec![("trace".into(), Some(vec![1; 25].into())), ("to".into(), Some(b"K\xf6ln"[..].into()))];
    let record = Record { key: Some(4711_i64.to_be_bytes().to_vec().into()), headers, ..Record::default() };
    let find = |wanted: &str| TextMatcher::new(wanted.as_bytes(), false).in_record(&record, &schemas());
    assert_eq!([find("4711"), find("Köln"), find("Bonn")], [Yes, Yes, No]);
}

#[test]
fn a_text_in_a_file_is_found_across_the_end_of_a_window() {
    let search = |wanted: &str, file: &[u8]| {
        let mut search = FileSearch::new(TextMatcher::new(wanted.as_bytes(), false));
        file.chunks(4099).any(|piece| search.feed(piece));
        search.finish()
    };
    // The first window ends with the 256th piece, in the middle of a character.
    let end = 256 * 4099;
    let narrow = format!("{}é{}", "a".repeat(end - 1), r"M\u00fcller");
    let wide = utf16(&format!("\u{feff}{}😀Müller", "a".repeat(end / 2 - 2)));
    for (file, wanted) in [(narrow.as_bytes(), "aéMüller"), (&wide, "a😀Müller")] {
        assert_eq!((search(wanted, file), search("Łódź", file)), (Yes, No));
    }
    assert_eq!((search("Müller", b"%PDF-1.4"), search("Müller", b"")), (NotUnderstood, No));
}

#[test]
fn an_invoice_with_an_attached_pdf_is_not_wholly_understood() {
    let invoice =
        Record { value: Some("<Invoice><ID>7</ID><Scan>JVBERi0xLjcK</Scan></Invoice>".into()), ..Record::default() };
    let find = |wanted: &str| TextMatcher::new(wanted.as_bytes(), false).in_record(&invoice, &schemas());
    assert_eq!([find("<ID>7"), find("Müller")], [Yes, NotUnderstood]);
}

#[test]
fn a_text_is_found_in_a_declared_encoding_in_wrapped_edi_and_in_the_escapes_of_urls_and_mail() {
    let cases: [(&[u8], &str); 6] = [
        (b"<?xml version='1.0' encoding='ISO-8859-15'?><Sum>1499.40 \xa4</Sum>", "1499.40 €"),
        (b"UNB+UNOD:3+A+B'NAD+BY+++\xa9imek'", "Šimek"),
        (b"MSH|^~\\&|LAB|||||||||||||||8859/2\rPID|1||\xa9imek\r", "Šimek"),
        (b"UNB+UNOC:3+A+B'NAD+BY+++M\xfcl\r\nler'", "Müller"),
        (b"name=M%C3%BCller%20GmbH&sum=41", "Müller GmbH&sum=41"),
        (b"Dear M=FCller, sum=41", "Müller, sum=41"),
    ];
    for (bytes, wanted) in cases {
        let matcher = TextMatcher::new(wanted.as_bytes(), false);
        let record = Record { value: Some(bytes.into()), ..Record::default() };
        let mut file = FileSearch::new(matcher.clone());
        file.feed(bytes);
        assert_eq!([matcher.in_record(&record, &schemas()), file.finish()], [Yes; 2], "{wanted}");
    }
}
