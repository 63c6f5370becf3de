//! This module fuzzes the files that one organisation is given by another, such as receipts and the genesis.

use crate::receipt::content_fixture::{Stocked, bundle, manifest, read, with_record_roots};
use crate::receipt::{
    Arrived, Content, Extent, ReadBatch, Receipt, Summary, export, export_fork, stories, verify, verify_fork,
    with_checksums,
};
use base64::{Engine, engine::general_purpose::STANDARD};
use std::sync::LazyLock;
use waybill_ledger::fixture::{Chain, anchored, four, handed_over, rooted};
use waybill_ledger::fork::Fork;
use waybill_ledger::fuzzing::{STORY, with_archive};
use waybill_ledger::genesis::Genesis;
use waybill_ledger::manifest::Manifest;
use waybill_types::content::Record;
use waybill_types::digest::Hasher;
use waybill_types::fuzzing::{Target, canonical};
use waybill_types::{Checkpoint, Codec, Offset};

/// The fuzz targets of this crate.
pub const TARGETS: [Target; 2] = [RECEIPT, GENESIS];

/// A receipt. Where the first byte is `1`, the digest in its last line is put right; where it is `2`, a bundle's
/// checksums are; where it is `3`, the bundle's frames are read as those of a fork, and where it is `4`, as those of
/// format 3. After `5` comes a manifest, and after `6` a file as it arrives by mail. After `7` come the frames of
/// format 4.
const RECEIPT: Target =
    Target { name: "ledger_receipt", run: run_receipt, seeds: receipt_seeds, memory_bytes: (1 << 20, 256) };

/// `0` and a genesis as JSON, or `1` and its encoding.
const GENESIS: Target =
    Target { name: "ledger_genesis", run: run_genesis, seeds: genesis_seeds, memory_bytes: (256 << 10, 128) };

fn run_receipt(input: &[u8]) -> bool {
    let Some((mode, text)) = input.split_first() else { return false };
    if *mode == b'2' {
        return run_bundle(&with_checksums(text));
    }
    if *mode == b'4' {
        return run_content(&[b"waybill-receipt@v3\n", &with_checksums(text)["waybill-receipt@v2\n".len()..]].concat());
    }
    if *mode == b'7' {
        return run_records(&[b"waybill-receipt@v4\n", &with_checksums(text)["waybill-receipt@v2\n".len()..]].concat());
    }
    if *mode == b'5' {
        let Ok(parsed) = Manifest::parse(manifest().name.as_bytes(), text) else { return false };
        assert_eq!(Manifest::parse(parsed.name.as_bytes(), &parsed.padded()).as_ref(), Ok(&parsed));
        return true;
    }
    if *mode == b'6' {
        let arrived = Arrived::read(text).and_then(|arrived| stories(arrived.receipt, &STORY.0.genesis));
        return arrived
            .is_ok_and(|mut all| all.all(|story| story.inspect(|it| assert_eq!(it.topic, "orders")).is_ok()));
    }
    if *mode == b'3' {
        // The checksums do not cover the title.
        let frames = with_checksums(text).split_off("waybill-receipt@v2\n".len());
        let verified = verify_fork(&[b"waybill-fork@v1\n", &frames[..]].concat()[..], &STORY.0.genesis, &[]);
        return verified.is_ok_and(|proved| proved.checkpoints[0] != proved.checkpoints[1]);
    }
    let Ok(text) = std::str::from_utf8(text) else { return false };
    let repaired = match text.rsplit_once("\ndigest ") {
        Some((before, _)) if *mode == b'1' => {
            let before = format!("{before}\n");
            let digest = Hasher::digest(b"waybill-receipt-v1", before.as_bytes());
            format!("{before}digest {digest}\n")
        }
        _ => text.to_owned(),
    };
    let Ok(receipt) = Receipt::parse(&repaired) else {
        assert!(verify(&repaired, &STORY.0.genesis).is_err(), "what is no receipt proves nothing");
        return false;
    };
    assert_eq!(receipt.to_text(), repaired, "one receipt has one text");
    if let Ok(story) = verify(&repaired, &STORY.0.genesis) {
        // Whatever else stands in it, it is about this network's one topic.
        assert_eq!((story.topic.as_str(), story.offset), ("orders", receipt.offset));
        assert!(!story.to_string().is_empty());
    }
    true
}

fn run_bundle(file: &[u8]) -> bool {
    let mut summary = Summary::default();
    for story in stories(file, &STORY.0.genesis).into_iter().flatten().flatten() {
        assert!(story.explain().contains("of topic orders") && story.last_offset < 20, "only what was sent is proved");
        summary.add(story);
    }
    !summary.to_string().is_empty()
}

fn run_content(file: &[u8]) -> bool {
    static GENESIS: LazyLock<Genesis> = LazyLock::new(rooted);
    let Ok(stories) = stories(file, &GENESIS) else { return false };
    let read_signed: ReadBatch = |batch| Ok(read(batch).expect("only what was signed is read"));
    stories.reading(read_signed).all(|story| {
        let Ok(story) = story else { return false };
        assert!(story.file().is_none_or(|file| story.offset == 2 && *file == manifest()), "there is one file");
        assert!(!story.explain().contains('\x1b') && story.to_json().is_object());
        true
    })
}

fn run_records(file: &[u8]) -> bool {
    static GENESIS: LazyLock<Genesis> = LazyLock::new(with_record_roots);
    let Ok(stories) = stories(file, &GENESIS) else { return false };
    stories.reading(read).all(|story| {
        let Ok(story) = story else { return false };
        if let Some(Content::Sent(records)) = &story.content {
            let is_sent =
                |record: &Record| record.value == Some(format!("40 bolts for customer {}", record.offset).into());
            assert!(records.iter().all(is_sent), "only what was sent is proved");
        }
        story.to_json().is_object()
    })
}

fn receipt_seeds() -> Vec<Vec<u8>> {
    let (system, orders): &(Chain, Chain) = &STORY;
    let exported = |offset: Offset| export(&four(), system, orders, "orders", offset).ok();
    let receipts: Vec<Receipt> = [0, 5, 7].into_iter().filter_map(exported).collect();
    assert_eq!(receipts.len(), 3, "the story has these offsets");
    let (_, later) = handed_over(&four());
    let bundle = with_archive(|archive| bundle(&anchored(archive, &[system, &later]), 0..=Offset::MAX));
    let mut rival = Chain::partition(&four(), system, orders.ledger);
    let earlier = rival.certify(&[0, 1, 2]);
    let later = orders.certificates[0].clone();
    let earlier = rival.signed(Checkpoint { time_ms: 1, ..earlier.checkpoint }, &[0, 1, 2]);
    let fork = Fork { earlier, headers: Vec::new(), later };
    let fork = with_archive(|archive| export_fork(&anchored(archive, &[system]), &fork)).unwrap_or_default();
    let fork = [b"3waybill-receipt@v2\n", fork.strip_prefix(b"waybill-fork@v1\n").unwrap_or_default()].concat();
    let contents = [Stocked::records, Stocked::files].map(|stocked| {
        let file = with_archive(|archive| stocked(archive).export(0..=Offset::MAX, Extent::Exact));
        [b"4", &file.unwrap_or_default()[..]].concat()
    });
    let chosen = with_archive(|archive| Stocked::itemised(archive).export(1..=2, Extent::Exact));
    let chosen = [b"7", &chosen.unwrap_or_default()[..]].concat();
    let page = format!("6<pre id=\"waybill-receipt\">\r\n{}\r\n</pre>", STANDARD.encode(&bundle));
    let mailed = [page, format!("6\u{feff}{}", receipts[0].to_text().replace('\n', "\r\n"))].map(String::into_bytes);
    receipts
        .iter()
        .zip(*b"011")
        .map(|(receipt, mode)| [&[mode], receipt.to_text().as_bytes()].concat())
        .chain([[b"2", &bundle[..]].concat(), fork])
        .chain(contents)
        .chain(mailed)
        .chain([chosen])
        .chain([[b"5", manifest().padded().trim_ascii_end()].concat()])
        .collect()
}

fn run_genesis(input: &[u8]) -> bool {
    match input.split_first() {
        Some((b'0', text)) => std::str::from_utf8(text).is_ok_and(|text| {
            let Ok(genesis) = Genesis::parse(text) else { return false };
            let again = Genesis::parse(&genesis.to_json());
            assert_eq!(again.map(|again| again.network_id()).ok(), Some(genesis.network_id()), "it survives its file");
            assert_begins(&genesis);
            true
        }),
        Some((b'1', bytes)) => canonical::<Genesis>(bytes).is_some(),
        _ => false,
    }
}

/// A network can start from it.
fn assert_begins(genesis: &Genesis) {
    let membership = genesis.system_membership();
    assert_eq!(membership.size(), genesis.system_replicas.len(), "every replica is a node");
    genesis.system_cluster();
}

fn genesis_seeds() -> Vec<Vec<u8>> {
    let mut genesis = four();
    if let Some(node) = genesis.nodes.first_mut() {
        node.connector_address = Some("127.0.0.1:9000".into());
    }
    vec![[b"0", genesis.to_json().as_bytes()].concat(), [b"1", &genesis.to_bytes()[..]].concat()]
}
