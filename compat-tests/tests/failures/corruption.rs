//! Tests that a node exits and names the place if one byte of its journal has been corrupted.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::Path;

use waybill_compat_tests::librdkafka::{Record, create_topic, produce, read_all};
use waybill_compat_tests::network::Data;

/// Changes one bit.
fn flip(file: &Path, at: u64) {
    let opened = OpenOptions::new().read(true).write(true).open(file).expect("a file of the network");
    let mut byte = [0];
    opened.read_exact_at(&mut byte, at).expect("a byte");
    opened.write_all_at(&[byte[0] ^ 0x10], at).expect("a byte");
}

/// A place in the written part of a journal's segment that means something, far from its end.
fn middle_of(segment: &Path) -> u64 {
    let bytes = fs::read(segment).expect("the segment");
    // Segments are preallocated: the written part ends at the last byte that is not zero.
    let written = bytes.iter().rposition(|&byte| byte != 0).expect("a written segment");
    // Zeros may be padding, which means nothing.
    let middle = (written / 2..written).find(|&at| bytes[at] != 0).expect("a byte that means something");
    u64::try_from(middle).expect("a position")
}

#[test]
fn a_byte_flipped_in_the_middle_of_a_journal_stops_the_start() {
    let data = Data::new();
    let network = data.start();
    assert!(create_topic(network.kafka("acme"), "orders", 1, &[]).is_ok());
    let record = |number: usize| Record { value: Some(number.to_string().into_bytes()), ..Record::default() };
    for number in 0..20 {
        produce(network.kafka("acme"), "orders", &[], &[record(number)]);
    }
    network.terminate();

    let segment = data.files("acme", "journal").into_iter().next().expect("a journal segment");
    let middle = middle_of(&segment);
    flip(&segment, middle);
    let (status, said) = data.start_refused();
    assert_eq!(status.code(), Some(1), "{said}");
    let name = segment.file_name().and_then(|name| name.to_str()).expect("a plain name");
    let sentence = said.lines().find(|line| line.contains(name)).unwrap_or_else(|| panic!("no {name} in: {said}"));
    assert!(sentence.contains("offset") || sentence.contains("byte"), "the place is named: {sentence}");

    // The same byte put back: nothing was changed by the refused start.
    flip(&segment, middle);
    let network = data.start();
    assert_eq!(read_all(network.kafka("globex"), "orders", &[0], 20).len(), 20);
    network.terminate();
}
