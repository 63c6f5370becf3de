//! Tests the header that tells a reader which organisation sent each record.

use waybill_compat_tests::companies::Machine;
use waybill_compat_tests::librdkafka::{create_topic, produce, read_all, text, topics};
use waybill_compat_tests::records::Record;
use waybill_compat_tests::turn;
use waybill_compat_tests::wait::{LIMIT, eventually};

const HEADER: &str = "waybill.sender";

#[test]
fn a_producer_cannot_forge_the_sender() {
    let _turn = turn::take();
    let acme = Machine::founder("acme");
    let globex = Machine::guest(&acme.invite("globex"), false);
    create_topic(&acme.kafka(), "invoices", 1, &[]).expect("a new topic");
    acme.says("access grant globex invoices --write");
    eventually("globex sees the topic", LIMIT, || topics(&globex.kafka()).remove("invoices"));

    let header = |name: &str, value: &str| (name.to_owned(), Some(value.as_bytes().to_vec()));
    let forged = Record { headers: vec![header(HEADER, "acme"), header("kind", "invoice")], ..text("120 EUR") };
    produce(&globex.kafka(), "invoices", &[("compression.type", "lz4")], std::slice::from_ref(&forged));
    produce(&acme.kafka(), "invoices", &[], &[text("a note")]);
    let headers =
        || Vec::from_iter(read_all(&acme.kafka(), "invoices", &[0], 2).into_iter().map(|it| it.record.headers));
    assert_eq!(headers(), [forged.headers.clone(), Vec::new()]);

    acme.says("feed invoices --sender-header true");
    let proved = [vec![header("kind", "invoice"), header(HEADER, "globex")], vec![header(HEADER, "acme")]];
    assert_eq!(headers(), proved);

    // A receipt has the record as it was sent.
    acme.says("receipt export --topic invoices --partition 0 --offset 0 --with-content -o invoice.receipt");
    assert!(acme.says("receipt verify invoice.receipt").contains("120 EUR"));
    acme.says("feed invoices --sender-header false");
    assert_eq!(headers(), [forged.headers, Vec::new()]);
}
