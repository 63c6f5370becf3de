//! Tracks which parts of its journal the node still needs.
//!
//! A restart then reads only those parts, and unneeded segments can be removed. Opening the journal passes each record
//! to its owner: a Raft log or a ledger's replica. Whenever a segment fills up, the state that the owners retain is
//! saved in a file called a *note*. The next start resumes from that note.
//!
//! ```text
//! segments   | 7 | 8 | 9 | 10 | 11 (being written)
//! notes                ^     ^
//!                earlier     newest: all that was needed of 1 to 10
//! ```
//!
//! A segment is removed once the archive has its blocks and the older of the two newest notes has everything else,
//! above all the node's votes about views. Replicas and logs that still need something from an old segment, as idle
//! ones do, write it to the journal again.
//!
//! While no segment has been removed, a missing, damaged or foreign note is harmless, because the whole journal is read
//! instead. After a removal, one of the two notes must be valid. Without either, the node could vote twice, so it
//! refuses to start. Blocks that the archive has lost after their segments were removed are fetched from other nodes.

use super::Storage;
use crate::node::NodeError;
use crate::node::ledgers::groups::Groups;
use crate::node::ledgers::replicas::Replicas;
use crate::node::network::roster::Network;
use crate::replica::{Recovered, stream_of};
use bytes::Bytes;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::error::Error;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use waybill_identity::Identity;
use waybill_ledger::partition::applied_heights;
use waybill_raft::{GroupId, LogRecovery};
use waybill_storage::fault::{Cause, Fault};
use waybill_storage::files::{self, Readers};
use waybill_storage::journal::{Journal, JournalId, OpenError, Options, Position, StreamId, Visited};
use waybill_tasks::{Tasks, spawn_blocking};
use waybill_types::codec::{DecodeError, Reader};
use waybill_types::digest::Hasher;
use waybill_types::{Codec, Digest, Height, LedgerId, OrgId};

/// Change this whenever the format of a note changes.
const MAGIC: [u8; 8] = *b"WBRECOV1";
/// The number of every journal's first segment.
const FIRST_SEGMENT: u64 = 1;
/// How often to check for full segments.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// How many of the newest full segments are exempt from rewriting. Recent records soon become obsolete anyway.
const RECENT_SEGMENTS: u64 = 2;
/// A Raft log is not rewritten if its records in old segments exceed the segment size divided by this number. Its next
/// snapshot frees them more cheaply.
const WRITTEN_AGAIN_FRACTION: u64 = 4;

/// The archived height of each ledger, by the ledger's stream.
pub(crate) type Applied = HashMap<StreamId, Height>;

/// The state recovered from the journal's records, by owner.
#[derive(Debug)]
pub(crate) struct Recovery {
    streams: Streams,
    pub(crate) global: LogRecovery,
    pub(crate) organisation: LogRecovery,
    pub(crate) ledgers: HashMap<StreamId, Recovered>,
    /// The position of the last record that was applied.
    last: Option<Position>,
}

/// The streams that do not belong to a ledger.
#[derive(Clone, Copy, Debug)]
struct Streams {
    global: StreamId,
    organisation: StreamId,
}

type VisitError = Box<dyn Error + Send + Sync>;

impl Recovery {
    fn new(org: &OrgId) -> Self {
        let streams =
            Streams { global: StreamId(GroupId::GLOBAL.0), organisation: StreamId(GroupId::organisation(org).0) };
        let global = LogRecovery::default();
        let organisation = LogRecovery::default();
        Recovery { streams, global, organisation, ledgers: HashMap::new(), last: None }
    }

    /// Applies the next record. Records that were already applied are skipped.
    fn visit(&mut self, applied: &Applied, visited: &mut Visited<'_>) -> Result<(), Fault> {
        let stream = visited.stream;
        let position = visited.position;
        if self.last >= Some(position) {
            return Ok(());
        }
        if stream == self.streams.global {
            self.global.visit(visited).map_err(Fault::of)?;
        } else if stream == self.streams.organisation {
            self.organisation.visit(visited).map_err(Fault::of)?;
        } else {
            let record = visited.payload().map_err(Fault::of)?;
            let new = || Recovered::new(applied.get(&stream).copied().unwrap_or_default());
            if !self.ledgers.entry(stream).or_insert_with(new).visit(position, record) {
                let text = format!("the record at {position} has a format that this release does not know");
                return Err(Fault::new(Cause::OtherFormat, text));
            }
        }
        self.last = Some(position);
        Ok(())
    }

    /// Drops the recovered blocks that the archive now has. Returns false if the archive has fewer blocks than when the
    /// note was written.
    fn advance(&mut self, applied: &Applied) -> bool {
        let mut has_all = true;
        for (stream, recovered) in &mut self.ledgers {
            has_all &= recovered.advance(applied.get(stream).copied().unwrap_or_default());
        }
        has_all
    }

    fn note(&self, journal: JournalId) -> Option<Vec<u8>> {
        let mut note = MAGIC.to_vec();
        journal.0.encode(&mut note);
        self.last?.to_bytes().encode(&mut note);
        self.global.encode(&mut note);
        self.organisation.encode(&mut note);
        // Sorted, so that equal states give equal notes.
        let ledgers: BTreeMap<[u8; 16], &Recovered> = self.ledgers.iter().map(|(id, found)| (id.0, found)).collect();
        (ledgers.len() as u32).encode(&mut note);
        for (stream, recovered) in ledgers {
            stream.encode(&mut note);
            recovered.encode(&mut note);
        }
        let digest = digest_of(&note);
        digest.encode(&mut note);
        Some(note)
    }

    fn from_note(org: &OrgId, journal: JournalId, note: &Bytes) -> Result<Self, DecodeError> {
        let content = note.len().checked_sub(size_of::<Digest>()).ok_or(DecodeError::Invalid("it is too short"))?;
        if digest_of(&note[..content]).0[..] != note[content..] {
            return Err(DecodeError::Invalid("it is damaged"));
        }
        let mut input = Reader::new(note.slice(..content));
        if <[u8; 8]>::decode(&mut input)? != MAGIC || <[u8; 16]>::decode(&mut input)? != journal.0 {
            return Err(DecodeError::Invalid("it belongs to a different version or journal"));
        }
        let mut recovery = Recovery::new(org);
        recovery.last = Some(Position::from_bytes(Codec::decode(&mut input)?));
        recovery.global = LogRecovery::decode(&mut input)?;
        recovery.organisation = LogRecovery::decode(&mut input)?;
        for _ in 0..u32::decode(&mut input)? {
            recovery.ledgers.insert(StreamId(Codec::decode(&mut input)?), Recovered::decode(&mut input)?);
        }
        input.finish()?;
        Ok(recovery)
    }

    /// The oldest segment with records that are still needed and are not in this note.
    fn oldest_segment(&self) -> Option<u64> {
        let ledgers = self.ledgers.values().filter_map(Recovered::oldest_segment);
        ledgers.chain(self.global.oldest_segment()).chain(self.organisation.oldest_segment()).min()
    }

    /// Forgets the blocks in removed segments, which the archive may have lost.
    fn forget_before(&mut self, segment: u64) {
        self.ledgers.values_mut().for_each(|recovered| recovered.forget_before(segment));
    }
}

/// The two newest notes of a journal, beside its directory.
#[derive(Clone, Debug)]
pub(crate) struct Notes {
    newest: PathBuf,
    earlier: PathBuf,
}

impl Notes {
    pub(crate) fn of(journal_dir: &Path) -> Self {
        Notes {
            newest: journal_dir.with_extension("recovery"),
            earlier: journal_dir.with_extension("earlier-recovery"),
        }
    }

    /// The state from which to resume reading a journal whose oldest segment is `first`. Returns `None` if nothing
    /// records what came before that segment, and fails if a note that may do so cannot be read.
    fn resume(
        &self,
        org: &OrgId,
        journal: Option<JournalId>,
        first: u64,
        applied: &Applied,
    ) -> Result<Option<Recovery>, Fault> {
        let is_whole = first <= FIRST_SEGMENT;
        let mut unread = None;
        let mut read = |file| {
            Self::read(file, org, journal?).unwrap_or_else(|error| {
                tracing::warn!(%error, "a recovery note of the journal cannot be read");
                unread.get_or_insert(error);
                None
            })
        };
        let noted = read(&self.newest).or_else(|| read(&self.earlier));
        // If the archive has lost data since the note was written, reread the journal where possible.
        let of_use = |noted: &mut Recovery| noted.advance(applied) || !is_whole;
        let noted = noted.and_then(|mut noted| of_use(&mut noted).then_some(noted));
        match noted.filter(|noted| noted.last.is_some_and(|last| last.segment >= first)) {
            None if is_whole => Ok(Some(Recovery::new(org))),
            None => unread.map_or(Ok(None), Err),
            noted => Ok(noted),
        }
    }

    /// Reads a note. Returns `None` if it is missing or damaged, or belongs to another journal.
    fn read(file: &Path, org: &OrgId, journal: JournalId) -> Result<Option<Recovery>, Fault> {
        let note = files::read_if_present(file).map_err(|error| Fault::of(error).at(file.display()))?;
        let Some(note) = note else { return Ok(None) };
        let is_intact = || note.split_last_chunk().is_some_and(|(content, digest)| digest_of(content).0 == *digest);
        if !note.starts_with(&MAGIC) && is_intact() {
            return Err(Fault::new(Cause::OtherFormat, "it is a note of another version").at(file.display()));
        }
        let recovery = Recovery::from_note(org, journal, &note.into());
        Ok(recovery
            .inspect_err(|error| tracing::warn!(file = %file.display(), %error, "ignoring an unusable recovery note of the journal"))
            .ok())
    }

    /// Saves a new note, and keeps the previous one.
    fn replace(&self, note: &[u8], org: &OrgId, journal: JournalId) -> Result<(), VisitError> {
        // A damaged note must not overwrite its fallback.
        if matches!(Self::read(&self.newest, org, journal), Ok(Some(_))) {
            std::fs::rename(&self.newest, &self.earlier)?;
        }
        Ok(files::replace(&self.newest, note, Readers::Owner)?)
    }
}

fn digest_of(note: &[u8]) -> Digest {
    Hasher::digest(b"waybill-recovery-v1", note)
}

/// Opens the journal, and reads the records that no note covers yet. Records of `deleted` streams are skipped.
pub(crate) fn open_journal(
    dir: &Path,
    identity: &Identity,
    applied: &Applied,
    deleted: &HashSet<StreamId>,
    segment_bytes: u64,
    preallocate: bool,
) -> Result<(Arc<Journal>, Recovery), NodeError> {
    let id = Journal::id_in(dir)?;
    let first = Journal::first_segment_in(dir)?.unwrap_or(FIRST_SEGMENT);
    identity.check_journal(dir, id)?;
    let notes = Notes::of(dir);
    let open = |mut recovery: Recovery| {
        // A generous limit: replicas and groups bound their own queues, and a refused record would stop its replica.
        let options = Options {
            queue_bytes_limit: 4 << 30,
            segment_bytes,
            preallocate,
            first_segment: FIRST_SEGMENT,
            scan_from: recovery.last,
            ..Options::new(identity.org.to_string())
        };
        recovery.ledgers.retain(|stream, _| !deleted.contains(stream));
        let journal = Journal::open(dir, options, &mut |mut visited| {
            if deleted.contains(&visited.stream) { Ok(()) } else { Ok(recovery.visit(applied, &mut visited)?) }
        })?;
        recovery.forget_before(first);
        Ok((journal, recovery))
    };
    let Some(resumed) = notes.resume(&identity.org, id, first, applied).map_err(NodeError::File)? else {
        return Err(NodeError::PromisesLost { dir: dir.to_owned(), first, note: notes.newest });
    };
    let opened = match open(resumed) {
        // The journal's last records are gone. Each replica decides whether it can continue without them.
        Err(OpenError::EndsBefore { .. }) if first <= FIRST_SEGMENT => open(Recovery::new(&identity.org)),
        opened => opened,
    };
    let (journal, recovery) = opened?;
    // This precedes the key's first vote, since nothing is running yet.
    identity.bind_to_journal(journal.id())?;
    Ok((Arc::new(journal), recovery))
}

/// Writes notes for full segments, and removes unneeded ones.
#[derive(Clone)]
pub(crate) struct JournalTrimmer {
    pub(crate) notes: Notes,
    pub(crate) segment_bytes: u64,
    pub(crate) storage: Storage,
    pub(crate) network: Arc<Network>,
    pub(crate) replicas: Arc<Replicas>,
    pub(crate) groups: Groups,
}

impl JournalTrimmer {
    /// Runs until `tasks` stop. A note that is being written at that moment is finished first.
    pub(crate) async fn run(self, tasks: Tasks) {
        let mut noted = 0;
        while tokio::time::timeout_at(waybill_tasks::next_tick(LOOK_EVERY), tasks.stopping()).await.is_err() {
            let newest = *self.storage.journal.segment_numbers().end();
            if noted == newest {
                continue;
            }
            let this = self.clone();
            let outcome = spawn_blocking("journal-notes", move || this.shorten_journal(newest)).await;
            match outcome.unwrap_or_else(|failed| Err(failed.into())) {
                Ok(()) => noted = newest,
                Err(error) => tracing::warn!(
                    %error,
                    "cannot write the journal's recovery note; the journal keeps growing, and the next start will \
                     read more of it"
                ),
            }
        }
    }

    /// Writes a note for everything before the newest segment, and removes the segments that are no longer needed.
    fn shorten_journal(&self, newest: u64) -> Result<(), VisitError> {
        let notes = &self.notes;
        let Storage { journal, archive, .. } = &self.storage;
        // Flush first. Otherwise a crash could leave the archive with fewer blocks than the note assumes, which would
        // make the note unusable.
        archive.flush()?;
        let applied = applied_by_stream(applied_heights(archive)?);
        let org = self.network.org();
        let id = journal.id();
        let first = *journal.segment_numbers().start();
        let resumed = notes.resume(org, Some(id), first, &applied)?;
        let mut recovery = resumed.ok_or("the recovery note for the removed segments is missing")?;
        let noted_before = recovery.last.map_or(first, |last| last.segment);
        for segment in noted_before..newest {
            journal.visit(segment, &mut |mut visited| Ok(recovery.visit(&applied, &mut visited)?))?;
        }
        recovery.forget_before(first);
        for ledger in self.network.global().deleted_ledgers(None) {
            recovery.ledgers.remove(&stream_of(ledger));
        }
        let Some(note) = recovery.note(id) else { return Ok(()) };
        debug_assert!(
            Recovery::from_note(org, id, &Bytes::copy_from_slice(&note)).is_ok_and(|read| read.last == recovery.last),
            "a note must be readable, since it replaces the segments that are removed"
        );
        notes.replace(&note, org, id)?;
        if !self.network.system().rules().journals_can_be_cut() {
            return Ok(());
        }
        let needed = recovery.oldest_segment().unwrap_or(newest).min(noted_before);
        let removed = journal.remove_segments_before(Position { segment: needed, offset: 0 })?;
        tracing::debug!(removed, needed, newest, "the journal is shortened");
        self.leave_segments_before(newest.saturating_sub(RECENT_SEGMENTS), &recovery)
    }

    /// Makes replicas and logs rewrite what they need from old segments, so that those can be removed after the next
    /// note.
    fn leave_segments_before(&self, segment: u64, recovery: &Recovery) -> Result<(), VisitError> {
        self.replicas.for_each(|replica| {
            let recovered = recovery.ledgers.get(&stream_of(replica.ledger));
            if recovered.and_then(Recovered::oldest_segment).is_some_and(|oldest| oldest < segment) {
                replica.inbox.leave_segments_before(segment);
            }
        });
        for group in [&self.groups.global, &self.groups.organisation] {
            let log = group.log();
            if log.bytes_before(segment) <= self.segment_bytes / WRITTEN_AGAIN_FRACTION {
                log.move_out_of(segment)?;
            }
        }
        Ok(())
    }
}

/// Keys the heights by each ledger's stream.
pub(crate) fn applied_by_stream(heights: Vec<(LedgerId, Height)>) -> Applied {
    heights.into_iter().map(|(ledger, height)| (stream_of(ledger), height)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::fetched_record;
    use waybill_types::{Body, TopicId};

    const LEDGER: LedgerId = LedgerId::new(TopicId([7; 16]), 0);
    const FULL_SEGMENTS: u64 = 4;

    fn org() -> OrgId {
        OrgId::new("acme").unwrap()
    }

    fn options() -> Options {
        Options { segment_bytes: 8 << 10, ..Options::new("test") }
    }

    /// Bodies for some heights, in several segments.
    fn written(dir: &Path) -> Journal {
        let journal = Journal::open(dir, options(), &mut |_| Ok(())).unwrap();
        let mut height = 0;
        while *journal.segment_numbers().end() <= FULL_SEGMENTS {
            height += 1;
            let body = Body { proposed_time_ms: height, ..Body::default() }.to_bytes();
            let (written, is_written) = std::sync::mpsc::channel();
            let record = fetched_record(height, body);
            journal.append(stream_of(LEDGER), record, move |_| written.send(()).unwrap()).unwrap();
            is_written.recv().unwrap();
        }
        journal
    }

    fn read(journal: &Journal, mut recovery: Recovery, applied: &Applied, segments: std::ops::Range<u64>) -> Recovery {
        for segment in segments {
            journal.visit(segment, &mut |mut visited| Ok(recovery.visit(applied, &mut visited)?)).unwrap();
        }
        recovery
    }

    #[test]
    fn whoever_goes_on_from_a_note_comes_to_the_same_as_who_reads_all() {
        let dir = tempfile::tempdir().unwrap();
        let journal = written(dir.path());
        let applied = |height| Applied::from([(stream_of(LEDGER), height)]);
        let end = FULL_SEGMENTS + 1;
        let whole = read(&journal, Recovery::new(&org()), &applied(9), 1..end);
        let notes = Notes::of(&dir.path().join("journal"));
        for noted_up_to in 2..=end {
            let begun = read(&journal, Recovery::new(&org()), &applied(5), 1..noted_up_to);
            std::fs::write(&notes.newest, begun.note(journal.id()).unwrap()).unwrap();
            let resume = |height, first| notes.resume(&org(), Some(journal.id()), first, &applied(height)).unwrap();
            let resumed = read(&journal, resume(9, 1).unwrap(), &applied(9), noted_up_to - 1..end);
            assert_eq!(resumed.note(journal.id()), whole.note(journal.id()), "up to segment {noted_up_to}");
            let last = resume(4, 1).unwrap().last;
            assert_eq!(last, None, "the archive has lost what the note leaves out: all is read again");
            assert!(
                resume(4, 2).is_some_and(|noted| noted.last.is_some()) == (noted_up_to > 2),
                "where that is possible"
            );
        }
        assert!(notes.resume(&org(), Some(JournalId([0; 16])), 2, &applied(9)).unwrap().is_none(), "another journal's");
        let note = std::fs::read(&notes.newest).unwrap();
        for at in (0..note.len()).step_by(7) {
            let mut damaged = note.clone();
            damaged[at] ^= 1;
            assert!(Recovery::from_note(&org(), journal.id(), &damaged.into()).is_err(), "byte {at}");
        }
    }

    #[test]
    fn a_note_that_cannot_be_read_or_has_another_version_is_not_taken_for_a_lost_one() {
        let dir = tempfile::tempdir().unwrap();
        let notes = Notes::of(&dir.path().join("journal"));
        let resumed = |first| {
            let resumed = notes.resume(&org(), Some(JournalId([0; 16])), first, &Applied::new());
            resumed.map(|it| it.is_some()).map_err(|fault| fault.cause)
        };
        assert_eq!(resumed(2), Ok(false));
        std::fs::write(&notes.newest, [&b"WBRECOV2"[..], &digest_of(b"WBRECOV2").0].concat()).unwrap();
        assert_eq!(resumed(2), Err(Cause::OtherFormat));
        std::fs::remove_file(&notes.newest).unwrap();
        std::fs::create_dir(&notes.newest).unwrap();
        assert_eq!(resumed(2), Err(Cause::System));
        assert_eq!(resumed(1), Ok(true), "a whole journal needs no note");
    }

    #[test]
    fn a_damaged_note_does_not_replace_the_one_that_stands_in_for_it() {
        let dir = tempfile::tempdir().unwrap();
        let journal = written(dir.path());
        let notes = Notes::of(&dir.path().join("journal"));
        let up_to = |segment| read(&journal, Recovery::new(&org()), &Applied::new(), 1..segment);
        let keep = |segment| notes.replace(&up_to(segment).note(journal.id()).unwrap(), &org(), journal.id()).unwrap();
        let resumed = || notes.resume(&org(), Some(journal.id()), 1, &Applied::new()).unwrap().unwrap().last;
        keep(2);
        keep(3);
        assert_eq!(resumed(), up_to(3).last);
        std::fs::write(&notes.newest, b"noise").unwrap();
        assert_eq!(resumed(), up_to(2).last);
        keep(4);
        std::fs::remove_file(&notes.newest).unwrap();
        assert_eq!(resumed(), up_to(2).last);
    }
}
