//! Tests how files are uploaded and dropped on a topic of files.

use super::super::{Partition, Reader};
use super::fixture::*;
use crate::state_machine::UPLOADS_PER_ORGANISATION_MAX;
use waybill_storage::archive::Archive;
use waybill_types::Outcome::{Appended, Recorded, Rejected};
use waybill_types::Rejection::*;
use waybill_types::entry::{Advance, Config, SendEntry};
use waybill_types::files::DropReason::{Abandoned, Deleted, Erased, Expired};
use waybill_types::files::{DropFiles, DropReason, FilesChecked, Guard, Piece, PieceKind};
use waybill_types::*;

struct Topic {
    archive: Archive,
    partition: Partition,
    reader: Reader,
    numbers: [u64; 5],
}

fn files_config() -> Config {
    Config { has_files: true, rules: Rules::NEWEST, ..config() }
}

impl Topic {
    fn open(archive: Archive, numbers: [u64; 5]) -> Self {
        let first = Body { config: Some(files_config()), ..first_body() }.to_bytes();
        let cluster = ClusterId::new(network(), LEDGER, Body::digest(&first));
        let (mut partition, reader) =
            Partition::open(archive.clone(), network(), LEDGER, cluster, membership(), INTERVAL).unwrap();
        if partition.executed_height() == 0 {
            partition.apply(1, first).unwrap();
        }
        Topic { archive, partition, reader, numbers }
    }

    fn new() -> Self {
        Topic::open(Archive::temporary(), [0; 5])
    }

    fn restarted(mut self) -> Self {
        _ = self.partition.take_flush().unwrap().write().unwrap();
        Topic::open(self.archive, self.numbers)
    }

    /// Executes and certifies one block, and returns its last outcome.
    fn run(&mut self, origin: NodeId, mut entries: Vec<LedgerEntry>) -> Outcome {
        for entry in &mut entries {
            if let LedgerEntry::Send(send) = entry {
                send.connector = origin;
            }
        }
        let number = &mut self.numbers[origin.0 as usize];
        let envelopes = vec![Envelope::new(self.reader.cluster(), origin, 1, *number, entries, |it| sign(origin, it))];
        *number += 1;
        let body = Body { config: None, envelopes, ..first_body() }.to_bytes();
        let applied = self.partition.apply(self.reader.executed_height() + 1, body).unwrap();
        self.partition.certified(&certificate(applied.checkpoint.unwrap())).unwrap();
        *applied.outcomes.last().unwrap()
    }

    fn live(&self) -> Vec<Offset> {
        let entries = self.reader.entries(0, 100).unwrap();
        entries.iter().filter(|entry| self.reader.is_live(entry)).map(|entry| entry.base_offset).collect()
    }
}

fn piece(file: Option<Offset>, kind: PieceKind) -> LedgerEntry {
    let LedgerEntry::Send(send) = send(OWNER, 1) else { unreachable!() };
    LedgerEntry::Send(SendEntry { piece: Some(Box::new(Piece { file, kind })), ..send })
}

fn note(file: Option<Offset>) -> LedgerEntry {
    piece(file, PieceKind::Note)
}

fn manifest(file: Option<Offset>, slot: u16, seen: Option<Height>) -> LedgerEntry {
    piece(file, PieceKind::Manifest { guard: Guard { slot, seen }, in_place: false })
}

fn drop(file: Offset, reason: DropReason) -> LedgerEntry {
    LedgerEntry::DropFiles(DropFiles { files: vec![file], reason, guard: None })
}

#[test]
fn files_need_rules_0_3_and_never_mix_with_records() {
    let checked = LedgerEntry::FilesChecked(FilesChecked { first: 0, last: 0 });
    let mut records = Replica::started();
    let mut bodies = Bodies::default();
    for new in [note(None), drop(0, Deleted), checked, LedgerEntry::Config(Config { has_files: true, ..config() })] {
        assert!(!Rules::SECOND.allow(&new) && Rules::NEWEST.allow(&new));
        assert_eq!(records.execute(&mut bodies, OWNER, vec![new]), [Rejected(Invalid)]);
    }
    for old in [send(OWNER, 1), LedgerEntry::Config(Config { version: 2, has_files: false, ..files_config() })] {
        assert_eq!(Topic::new().run(OWNER, vec![old]), Rejected(Invalid));
    }
}

#[test]
fn only_its_sender_continues_an_upload_and_nothing_follows_its_end() {
    let mut topic = Topic::new();
    topic.run(WRITER, vec![note(None), note(None)]);
    let mut topic = topic.restarted();
    assert_eq!(topic.run(OWNER, vec![note(Some(0))]), Rejected(UploadNotOpen));
    assert_eq!(topic.run(WRITER, vec![manifest(Some(0), 0, None)]), Appended { base_offset: 2 });
    assert_eq!(topic.run(WRITER, vec![note(Some(0))]), Rejected(UploadNotOpen));
    assert_eq!(topic.run(OWNER, vec![drop(0, Abandoned)]), Rejected(UploadNotOpen));
    assert_eq!(topic.run(OWNER, vec![drop(1, Abandoned)]), Recorded);
    assert_eq!(topic.run(WRITER, vec![manifest(Some(1), 0, None)]), Rejected(UploadNotOpen));
    assert_eq!(topic.live(), [0, 2]);
}

#[test]
fn a_drop_counts_from_the_sender_or_the_owner_and_spares_the_manifest_unless_it_erases() {
    let mut topic = Topic::new();
    topic.run(OWNER, vec![note(None)]);
    assert_eq!(topic.run(WRITER, vec![note(None), drop(0, Deleted)]), Rejected(NotAuthorised));
    topic.run(OWNER, vec![manifest(Some(0), 0, None)]);
    topic.run(WRITER, vec![manifest(Some(1), 0, None), drop(0, Erased), drop(1, Deleted)]);
    assert_eq!(topic.run(READER, vec![drop(0, Deleted)]), Rejected(NotAuthorised));
    assert_eq!(topic.live(), [0, 2, 3]);
    let mut topic = topic.restarted();
    assert_eq!(topic.live(), [0, 2, 3]);
    topic.run(OWNER, vec![drop(1, Erased)]);
    assert_eq!(topic.live(), [0, 2]);
    let drops = topic.reader.drops_after(0).unwrap();
    assert_eq!(Vec::from_iter(drops.iter().map(|it| (it.file, it.reason))), [(0, Erased), (1, Deleted), (1, Erased)]);
    let pieces = topic.reader.pieces([1, 2], Height::MAX).flat_map(Result::unwrap);
    assert_eq!(Vec::from_iter(pieces.map(|it| it.base_offset)), [1, 3]);
}

#[test]
fn a_log_start_within_a_file_takes_all_of_it() {
    let mut topic = Topic::new();
    let advance = LedgerEntry::Advance(Advance { log_start: 2 });
    topic.run(OWNER, vec![note(None), note(None), note(Some(0)), manifest(Some(0), 0, None), advance]);
    assert_eq!((topic.live(), topic.reader.entry_at(3).unwrap().unwrap().dropped), (vec![3], Some(Expired)));
    assert_eq!(topic.run(OWNER, vec![manifest(Some(1), 0, None)]), Rejected(UploadNotOpen));
}

#[test]
fn of_two_changes_that_have_seen_the_same_block_one_is_rejected() {
    let mut topic = Topic::new();
    assert_eq!(topic.run(OWNER, vec![manifest(None, 5, Some(1)); 2]), Rejected(NameChanged));
    assert_eq!(topic.run(OWNER, vec![manifest(None, 6, Some(1))]), Appended { base_offset: 1 });
    let delete = DropFiles { files: vec![0], reason: Deleted, guard: Some(Guard { slot: 5, seen: Some(2) }) };
    assert_eq!(topic.run(OWNER, vec![LedgerEntry::DropFiles(delete)]), Recorded);
    assert_eq!(topic.run(OWNER, vec![manifest(None, 5, Some(3))]), Rejected(NameChanged));
    assert_eq!(topic.run(OWNER, vec![manifest(None, Guard::SLOTS, None)]), Rejected(Invalid));
}

#[test]
fn each_organisation_has_its_own_limit_of_uploads() {
    let mut topic = Topic::new();
    (0..UPLOADS_PER_ORGANISATION_MAX / 100).for_each(|_| _ = topic.run(WRITER, vec![note(None); 100]));
    assert_eq!(topic.run(WRITER, vec![note(None)]), Rejected(TooManyUploads));
    assert_eq!(topic.run(OWNER, vec![note(None)]), Appended { base_offset: UPLOADS_PER_ORGANISATION_MAX as Offset });
}
