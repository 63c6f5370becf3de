//! Tests that receipts and the audit agree on a delivery.
//!
//! A receipt needs no server to be verified, and a witness that holds no payload reports the same history.

use serde_json::Value;
use std::fs;
use std::path::Path;
use waybill_compat_tests::binary;
use waybill_compat_tests::command::{self, Finished};
use waybill_compat_tests::librdkafka::{produce_texts, read_in_group, texts};
use waybill_compat_tests::network::{Data, Network, ORGANISATIONS};
use waybill_compat_tests::wait::{LIMIT, eventually};

const SAMPLED_BITS: usize = 300;
const DELIVERY: [&str; 3] = ["retrieved", "received", "committed"];

fn export(network: &Network, offset: &str, file: &Path) -> Finished {
    let file = file.to_str().expect("a plain path");
    network.ask(&["receipt", "export", "--topic", "orders", "--partition", "0", "--offset", offset, "-o", file])
}

fn verify(receipt: &Path, genesis: &Path) -> Finished {
    let mut verify = binary::command(&["receipt", "verify"]);
    command::run(verify.arg(receipt).arg("--genesis").arg(genesis), b"", LIMIT)
}

/// Whether a line tells that `what` was done by `who`.
fn says(words: &str, what: &str, who: &str) -> bool {
    words.lines().any(|line| line.starts_with(what) && line.contains(&format!("by {who}")))
}

/// A network in which acme has sent three records and globex's group `audit` has read and committed them.
fn delivered(network: &Network) {
    produce_texts(network.kafka("acme"), "orders", &["one", "two", "three"]);
    assert_eq!(texts(&read_in_group(network.kafka("globex"), "audit", "orders", 3, &[])), ["one", "two", "three"]);
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_receipt_says_in_plain_words_who_sent_received_committed_and_witnessed() {
    let data = Data::new();
    let network = data.start();
    delivered(&network);
    let receipt = data.beside("orders.receipt");
    // Sender and receiver confirm independently and in batches, so any confirmation can be the last.
    let words = eventually("a receipt of the whole delivery", LIMIT, || {
        export(&network, "1", &receipt).expect_success("receipt export");
        let verified = verify(&receipt, &data.genesis()).expect_success("receipt verify").text().to_lowercase();
        DELIVERY.iter().all(|what| says(&verified, what, "globex")).then_some(verified)
    });
    assert!(words.contains("topic orders, partition 0"), "{words}");
    assert!(says(&words, "sent", "acme"), "{words}");
    let witnesses = words.lines().find(|line| line.contains("witnessed by")).expect("a line");
    let named = ORGANISATIONS.iter().filter(|&&organisation| witnesses.contains(organisation)).count();
    assert!(named >= 3, "at least three of four organisations witness: {witnesses}");

    assert!(!export(&network, "99", &data.beside("none.receipt")).status.success(), "there is no offset 99");
    assert!(!data.beside("none.receipt").exists(), "and so no file");
    network.terminate();

    // Offline now: the network is gone, and so is trust in any server.
    verify(&receipt, &data.genesis()).expect_success("receipt verify, offline");
    assert_eq!(verify_into_closed_pipe(&receipt, &data.genesis()), (Some(0), String::new()));
    every_flipped_bit_is_refused(&data, &receipt);

    let stranger = Data::new();
    stranger.start().terminate();
    let refused = verify(&receipt, &stranger.genesis());
    assert_eq!(refused.status.code(), Some(1), "another network's genesis vouches for nothing here");
    assert!(!refused.stderr.trim().is_empty(), "and the reason is said");
    let (code, said) = verify_into_closed_pipe(&receipt, &stranger.genesis());
    assert!(code == Some(1) && said.starts_with(&refused.stderr), "the verdict stays: {said}");
}

fn verify_into_closed_pipe(receipt: &Path, genesis: &Path) -> (Option<i32>, String) {
    command::into_closed_pipe(
        binary::command(&["receipt", "verify", "--json"]).arg(receipt).arg("--genesis").arg(genesis),
    )
}

/// Bits all over the file, each flipped alone; every byte of a small file is hit.
fn every_flipped_bit_is_refused(data: &Data, receipt: &Path) {
    let good = fs::read(receipt).expect("the receipt");
    let flipped = data.beside("flipped.receipt");
    let bits = good.len() * 8;
    let mut accepted = Vec::new();
    for sample in 0..SAMPLED_BITS {
        // Steps of a prime-like size visit all parts and all bit positions.
        let bit = (sample * bits / SAMPLED_BITS + sample * 13) % bits;
        let mut bad = good.clone();
        bad[bit / 8] ^= 1 << (bit % 8);
        fs::write(&flipped, &bad).expect("a file");
        let verified = verify(&flipped, &data.genesis());
        match verified.status.code() {
            Some(1) => assert!(!verified.stderr.contains("panicked"), "bit {bit}: {}", verified.stderr),
            _ => accepted.push((bit, verified.status, String::from_utf8_lossy(&bad[bit / 8..][..1]).into_owned())),
        }
    }
    assert!(accepted.is_empty(), "flipped bits that were not refused: {accepted:?}");
    let shorter = &good[..good.len() - 1];
    fs::write(&flipped, shorter).expect("a file");
    assert_eq!(verify(&flipped, &data.genesis()).status.code(), Some(1), "a byte is missing");
    fs::write(&flipped, [&good[..], b"\n"].concat()).expect("a file");
    assert_eq!(verify(&flipped, &data.genesis()).status.code(), Some(1), "a byte too many");
}

#[test]
fn a_witness_without_the_payload_tells_the_same_story() {
    let data = Data::new();
    let network = data.start();
    delivered(&network);
    let audit = |arguments: &[&str]| {
        network.ask(&[&["audit", "--topic", "orders"], arguments].concat()).expect_success("audit").text()
    };
    let said = |what: &str, table: &str| table.lines().any(|line| line.contains(what));
    let table = eventually("the audit of the whole delivery", LIMIT, || {
        let table = audit(&[]);
        DELIVERY.iter().all(|what| said(&format!("{what} by globex"), &table)).then_some(table)
    });
    assert!(said("sent by acme", &table), "{table}");
    assert!(!table.contains("three"), "a witness holds no payload:\n{table}");
    for all in [&["--organisation", "globex", "--to", "9"][..], &["--since", "2020-01-01", "--from", "0"]] {
        assert!(said("sent by acme", &audit(all)), "{all:?}");
    }
    for nothing in [["--organisation", "notary"], ["--until", "2020-01-01"], ["--from", "3"]] {
        assert_eq!(audit(&nothing), "nothing was sent\n", "{nothing:?}");
    }
    assert!(said("sent by acme", &audit(&["--group", "audit", "--node", network.http("globex")])));
    for (organisation, expected) in [("globex", true), ("notary", false)] {
        let of_all_topics = network.ask(&["audit", "--organisation", organisation]).expect_success("audit").text();
        assert_eq!(said("committed by globex", &of_all_topics), expected, "{organisation}:\n{of_all_topics}");
    }
    let asked = network.ask(&["audit", "--topic", "orders", "--group", "audit"]);
    assert!(asked.stderr.contains("ask a node of its organisation"), "a witness knows no groups: {}", asked.stderr);

    // As JSON, a document per line, and the same at every node once the copies have arrived.
    let story = |organisation: &str| -> Vec<Value> {
        let text = audit(&["--partition", "0", "--json", "--node", network.http(organisation)]);
        let parsed = |line: &str| serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}"));
        text.lines().map(parsed).collect()
    };
    let told = eventually("one story at all four nodes", LIMIT, || {
        let first = story("notary");
        ORGANISATIONS.iter().all(|organisation| story(organisation) == first).then_some(first)
    });
    let records: u64 = told.iter().map(|entry| entry["record_count"].as_u64().expect("a count")).sum();
    assert_eq!(records, 3);
    for entry in &told {
        assert_eq!((&entry["topic"], &entry["sender"]), (&"orders".into(), &"acme".into()), "{entry}");
        for step in DELIVERY {
            assert_eq!(entry["organisations"]["globex"][step]["complete"], true, "{step}: {entry}");
        }
    }
    let caught = |arguments: &[&str]| network.ask(&[&["audit", "--evidence"], arguments].concat());
    let none = "no replica is proved to have signed two contents for one place\n";
    for of in [&[][..], &["--topic", "orders", "--partition", "0"], &["--topic", "__system"]] {
        assert_eq!(caught(of).expect_success("audit --evidence").text(), none, "{of:?}");
    }
    assert_eq!(caught(&["--json"]).expect_success("audit --evidence --json").text(), "");
    assert!(!caught(&["--topic", "never-was"]).status.success(), "here too");
    let nothing = network.ask(&["audit", "--topic", "never-was"]);
    assert!(!nothing.status.success() && !nothing.stderr.is_empty(), "an unknown topic is said to be unknown");
    network.terminate();
}
