//! These fixtures are ledgers with real batches, for tests of receipts with content.

use super::{ContentIo, ExportError, Extent, Selection, export_bundle, export_content};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use waybill_ledger::evidence::{RecordTree, SourceError};
use waybill_ledger::fixture::{
    Chain, ORDERS, ORDERS_0, START_MS, anchored, create_orders, org, receive, retrieve, rooted, send,
};
use waybill_ledger::genesis::Genesis;
use waybill_ledger::global::GlobalLedger;
use waybill_ledger::manifest::Manifest;
use waybill_storage::archive::Archive;
use waybill_types::content::{Opening, Record};
use waybill_types::digest::Hasher;
use waybill_types::entry::RecordRoots;
use waybill_types::entry::{Erase, Rewrite, Rewritten, SendEntry, SystemChange};
use waybill_types::files::{Chunk, DropFiles, DropReason, FilesChecked, Guard, Piece, PieceKind};
use waybill_types::receive::ReceivedBatch;
use waybill_types::{Codec, Digest, LedgerEntry, Offset, Outcome, Salt};

/// A ledger, and the payloads that a node has of it.
pub(crate) struct Stocked {
    pub global: GlobalLedger,
    pub openings: BTreeMap<Offset, Opening>,
}

impl Stocked {
    /// Offsets 0 to 2 are plain, 3 is sealed, 4 to 6 were rewritten twice, 7 has gone, and 8 looks like a manifest.
    pub fn records(archive: Archive) -> Self {
        let [three, two, one, manifest] = batches().map(|records| opening(&records));
        let sealed = Opening { key: Some([9; 32]), ..one.clone() };
        let erase =
            |first| LedgerEntry::Erase(Erase { first, last: first, reason: "asked".into(), records_only: true });
        let rewrite = |before: &Opening, after: &Opening| {
            let before = before.commitment();
            let size_bytes = after.batch.len() as u32;
            let after = after.commitment();
            let batches = vec![Rewritten { first: 4, last: 6, before, after, size_bytes }];
            LedgerEntry::Rewrite(Rewrite { erased_through: 4, batches })
        };
        let all = [(&three, 3), (&sealed, 1), (&three, 3), (&one, 1), (&manifest, 1)];
        let blocks = vec![
            (1, all.map(|(opening, count)| sent(opening, count, None)).into()),
            (2, vec![receive(0, 8), waybill_ledger::fixture::commit(1)]),
            (1, vec![erase(5), erase(6)]),
            (1, vec![rewrite(&three, &two)]),
            (1, vec![rewrite(&two, &one)]),
        ];
        let global = executed(archive, "records", blocks);
        Stocked { global, openings: [(0, three), (3, sealed), (4, one), (8, manifest)].into() }
    }

    /// Offsets 0 to 4 are orders, for whose single records acme and globex have signed.
    pub fn itemised(archive: Archive) -> Self {
        let five = opening(&orders(&[0, 1, 2, 3, 4]));
        let roots = itemised(0..=4, 0, &five);
        let blocks = vec![(1, vec![sent(&five, 5, None), roots.clone()]), (2, vec![receive(0, 4), roots])];
        Stocked {
            global: executed_under(&with_record_roots(), archive, "records", blocks),
            openings: [(0, five)].into(),
        }
    }

    /// A note, a chunk and a sealed manifest, sent in place. globex checks the file, and acme deletes it.
    pub fn files(archive: Archive) -> Self {
        let [_, _, other, manifest] = batches().map(|records| opening(&records));
        let manifest = Opening { key: Some([9; 32]), ..manifest };
        let guard = Guard { slot: 5, seen: Some(2) };
        let chunk = Chunk { writer: 0, index: 0, size_bytes: 6, in_place: true };
        let pieces = [
            (&other, None, PieceKind::Note),
            (&other, Some(0), PieceKind::Chunk(chunk)),
            (&manifest, Some(0), PieceKind::Manifest { guard, in_place: true }),
        ];
        let drop = DropFiles { files: vec![0], reason: DropReason::Deleted, guard: Some(guard) };
        let blocks = vec![
            (1, pieces.map(|(opening, file, kind)| sent(opening, 1, Some(Piece { file, kind }))).into()),
            (2, vec![receive(0, 2), LedgerEntry::FilesChecked(FilesChecked { first: 0, last: 2 })]),
            (1, vec![retrieve("globex", 0, 2), LedgerEntry::DropFiles(drop)]),
        ];
        Stocked { global: executed(archive, "files", blocks), openings: [(2, manifest)].into() }
    }

    pub fn export(&self, offsets: RangeInclusive<Offset>, extent: Extent) -> Result<Vec<u8>, ExportError> {
        let selection = Selection { topic: "orders".into(), partition: Some(0), offsets, receiver: None, only: None };
        self.export_selection(&selection, extent)
    }

    pub fn export_selection(&self, selection: &Selection, extent: Extent) -> Result<Vec<u8>, ExportError> {
        let mut io = (self, Vec::new());
        export_content(&self.global, ORDERS, selection, extent, read, &mut io).map(|_| io.1)
    }
}

impl ContentIo for (&Stocked, Vec<u8>) {
    /// Returns two batches at a time, so that a receipt has several sections.
    fn open(&mut self, _: u32, offsets: &[Offset]) -> Result<Vec<Option<Opening>>, SourceError> {
        Ok(offsets.iter().take(2).map(|offset| self.0.openings.get(offset).cloned()).collect())
    }
    fn write(&mut self, bytes: Vec<u8>) -> Result<(), SourceError> {
        self.1.extend(bytes);
        Ok(())
    }
}

/// A stand-in for the batch reader that knows only the batches made here. The stories of `compat-tests` run the real
/// reader on the same vectors.
pub(crate) fn read(batch: &Bytes) -> Result<Vec<Record>, String> {
    let mut known = batches().into_iter().chain([orders(&[0, 1, 2, 3, 4]), orders(&[0, 1, 3, 4])]);
    known.find(|records| opening(records).batch == batch).ok_or_else(|| "unknown batch".into())
}

/// Returns the records at these offsets of a batch of orders, each for another customer.
pub(super) fn orders(offsets: &[Offset]) -> Vec<Record> {
    let order = |&offset: &Offset| Record {
        offset,
        timestamp_ms: START_MS as i64 + offset,
        key: Some(format!("471{offset}").into()),
        value: Some(format!("40 bolts for customer {offset}").into()),
        headers: vec![("unit".into(), Some("box".into()))],
    };
    offsets.iter().map(order).collect()
}

/// Returns the entry in which a party signs for the single records of acme's batch at these offsets.
pub(super) fn itemised(offsets: RangeInclusive<Offset>, revision: u32, payload: &Opening) -> LedgerEntry {
    let (first, last) = offsets.into_inner();
    let batch = ReceivedBatch { sender: org("acme"), first, last, commitment: payload.commitment() };
    let digest = RecordTree::new(payload, &read(&payload.batch).unwrap()).digest(&batch);
    LedgerEntry::RecordRoots(RecordRoots { first, last, revision, digests: vec![digest] })
}

/// Returns the manifest of a file that holds `hello` and a newline.
pub(crate) fn manifest() -> Manifest {
    let mut hasher = Hasher::untagged();
    hasher.update(b"hello\n");
    let name = "a/é.txt".into();
    let sha256 = hasher.finish();
    let metadata = [("content-type".into(), "text/plain".into())].into();
    Manifest {
        name,
        size: 6,
        sha256,
        metadata,
        chunks: 1,
        root: Digest::ZERO,
        layout: None,
        etag: None,
        in_place: true,
    }
}

pub(super) fn batches() -> [Vec<Record>; 4] {
    let record = |offset, key: &[u8], value: Option<&[u8]>| {
        let key = Some(Bytes::copy_from_slice(key));
        let value = value.map(Bytes::copy_from_slice);
        Record { offset, timestamp_ms: START_MS as i64 + offset, key, value, headers: Vec::new() }
    };
    let binary = Record { headers: vec![("unit".into(), None)], ..record(1, b"\x1b[2J\n", Some(b"\xff\0")) };
    let three = [record(0, b"k", Some(b"40 bolts")), binary, record(2, b"k", None)];
    let file = record(0, manifest().name.as_bytes(), Some(&manifest().padded()));
    [three.to_vec(), three[..2].to_vec(), three[..1].to_vec(), vec![file]]
}

/// An uncompressed Kafka batch.
pub(super) fn opening(records: &[Record]) -> Opening {
    fn number(out: &mut Vec<u8>, value: i64) {
        match (value << 1) ^ (value >> 63) {
            small @ ..128 => out.push(small as u8),
            large => out.extend([large as u8 | 0x80, (large >> 7) as u8]),
        }
    }
    fn part(out: &mut Vec<u8>, bytes: Option<&[u8]>) {
        number(out, bytes.map_or(-1, |bytes| bytes.len() as i64));
        out.extend(bytes.unwrap_or_default());
    }
    let mut checked = Vec::new();
    let count = records.len() as u32;
    ((0_u16, count - 1), (START_MS, START_MS + u64::from(count) - 1)).encode(&mut checked);
    ([0xff_u8; 14], count).encode(&mut checked);
    for Record { offset, key, value, headers, .. } in records {
        let mut body = vec![0, 2 * *offset as u8, 2 * *offset as u8];
        part(&mut body, key.as_deref());
        part(&mut body, value.as_deref());
        number(&mut body, headers.len() as i64);
        for (name, value) in headers {
            part(&mut body, Some(name));
            part(&mut body, value.as_deref());
        }
        part(&mut checked, Some(&body));
    }
    let start = ((0_u64, checked.len() as u32 + 9), ((0_u32, 2_u8), crc32c::crc32c(&checked))).to_bytes();
    Opening { salt: Salt([7; 32]), key: None, batch: [&start[..], &checked].concat().into() }
}

pub(super) fn sent(opening: &Opening, records: u32, piece: Option<Piece>) -> LedgerEntry {
    let LedgerEntry::Send(send) = send(1, records) else { unreachable!("it is a batch") };
    let (attributes, extra) = opening.key.map_or((0, 0), |_| (SendEntry::SEALED, waybill_types::sealing::SEAL_BYTES));
    let commitment = opening.commitment();
    let size_bytes = opening.batch.len() as u32 + extra;
    LedgerEntry::Send(SendEntry { commitment, size_bytes, attributes, piece: piece.map(Box::new), ..send })
}

fn executed(archive: Archive, content: &str, blocks: Vec<(u32, Vec<LedgerEntry>)>) -> GlobalLedger {
    executed_under(&rooted(), archive, content, blocks)
}

/// Returns the genesis of a network under rules 0.5.
pub(crate) fn with_record_roots() -> Genesis {
    Genesis { name: "record-roots".into(), rules: "0.5".parse().unwrap(), ..rooted() }
}

fn executed_under(
    genesis: &Genesis,
    archive: Archive,
    content: &str,
    blocks: Vec<(u32, Vec<LedgerEntry>)>,
) -> GlobalLedger {
    let mut create = create_orders(&[1, 2, 3, 4]);
    if let LedgerEntry::System(SystemChange::CreateTopic(create)) = &mut create {
        create.partitions.truncate(1);
        create.settings.push((waybill_ledger::state_machine::CONTENT.into(), content.into()));
    }
    let mut system = Chain::system(genesis);
    system.execute(START_MS, vec![(1, vec![create])]);
    system.certify(&[0, 1, 2]);
    let mut orders = Chain::partition(genesis, &system, ORDERS_0);
    for (second, block) in (1..).zip(blocks) {
        let outcomes = orders.execute(START_MS + 1000 * second, vec![block]);
        assert!(!outcomes.iter().any(|outcome| matches!(outcome, Outcome::Rejected(_))), "{second}: {outcomes:?}");
        orders.certify(&[0, 1, 2]);
    }
    anchored(archive, &[&system, &orders])
}

/// The bundle of these offsets of all partitions of `orders`.
pub fn bundle(global: &GlobalLedger, offsets: RangeInclusive<Offset>) -> Vec<u8> {
    let mut file = Vec::new();
    let write = |piece| {
        file.extend(piece);
        Ok(())
    };
    export_bundle(
        global,
        &Selection { topic: "orders".into(), partition: None, offsets, receiver: None, only: None },
        write,
    )
    .unwrap();
    file
}
