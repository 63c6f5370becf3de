//! Writes the replica's records to its stream in the node's journal.
//!
//! It also finds the bodies that the ledger has yet to execute. Nothing here waits for the disk: the journal's writer
//! wakes the task when a record is written or durable.

use super::Halt;
use super::decided::Decided;
use super::records::{self, JournalBodies, Recovered};
use super::wake::{CoreNumber, Wake, Waker};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;
use waybill_pbft::{PersistId, record};
use waybill_storage::journal::{AppendError, Journal, Position, StreamId};
use waybill_types::{Block, Certificate, Digest, Height, LedgerId};

/// Writes records, and knows where the bodies in them are.
pub(super) struct Recorder {
    journal: Arc<Journal>,
    stream: StreamId,
    waker: Waker,
    /// Positions of the bodies that may still be executed.
    places: BTreeMap<(Height, Digest), Place>,
    decided: Decided,
}

/// Where a body's record is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    /// The body's record is not written yet.
    Pending,
    At(Position),
}

impl Recorder {
    /// Continues a recovered stream; `executed` is the ledger's last block.
    pub(super) fn new(
        journal: Arc<Journal>,
        ledger: LedgerId,
        waker: Waker,
        executed: Height,
        recovered: &Recovered,
    ) -> Self {
        let bodies = recovered.bodies_after(executed).into_iter();
        let places = bodies
            .flat_map(|(height, bodies)| bodies.into_iter().map(move |(digest, at)| ((height, digest), Place::At(at))))
            .collect();
        let decided = Decided::beyond(executed, recovered);
        Recorder { journal, stream: records::stream_of(ledger), waker, places, decided }
    }

    /// Writes a core's record. The task is woken when it is written or, with `sync`, durable.
    pub(super) fn persist(&mut self, core: CoreNumber, id: PersistId, record: Bytes, sync: bool) -> Result<(), Halt> {
        let body = record::accepted(&record).map(|stored| (stored.sequence, stored.digest));
        if let Some(body) = body {
            self.places.entry(body).or_insert(Place::Pending);
        }
        let waker = self.waker.clone();
        let done = move |position| waker.wake(Wake::Recorded { core, id, position, durable: sync, body });
        let parts = records::core_record(record);
        taken(if sync {
            self.journal.append(self.stream, parts, done)
        } else {
            self.journal.append_lazily(self.stream, parts, done)
        })
    }

    /// Rewrites the bodies that may still be executed from segments before this one, so that those can be removed.
    pub(super) fn leave_segments_before(&self, segment: u64) -> Result<(), Halt> {
        let bodies = JournalBodies(self.journal.clone());
        for (body, place) in &self.places {
            let Place::At(position) = place else { continue };
            if position.segment >= segment {
                continue;
            }
            let body = *body;
            let waker = self.waker.clone();
            let bytes = bodies.body(*position);
            let bytes = bytes.map_err(|error| Halt(format!("a body cannot be written again: {error}")))?;
            let done = move |position| waker.wake(Wake::WrittenAgain { body, position });
            taken(self.journal.append_lazily(self.stream, records::fetched_record(body.0, bytes), done))?;
        }
        Ok(())
    }

    /// Notes the position of the newest record that holds this body, once it is written.
    pub(super) fn on_recorded(&mut self, body: Option<(Height, Digest)>, position: Position) {
        if let Some(place) = body.and_then(|body| self.places.get_mut(&body)) {
            *place = Place::At(position);
        }
    }

    /// Wakes the task when all records of a core up to this one are durable.
    pub(super) fn sync(&self, core: CoreNumber, id: PersistId) -> Result<(), Halt> {
        let waker = self.waker.clone();
        taken(self.journal.sync(move || waker.wake(Wake::Synced(core, id))))
    }

    /// Wakes the task when all certificates noted so far are durable.
    pub(super) fn sync_certificates(&self) -> Result<(), Halt> {
        let waker = self.waker.clone();
        taken(self.journal.sync(move || waker.wake(Wake::CertificatesDurable)))
    }

    /// Wakes the task as after a fetch that found nothing, when all records so far are durable.
    pub(super) fn end_fetch_when_durable(&self) -> Result<(), Halt> {
        let waker = self.waker.clone();
        taken(self.journal.sync(move || waker.wake(Wake::Fetched(None))))
    }

    /// Writes the last records of a core at an orderly shutdown.
    pub(super) fn close(&self, records: Vec<Bytes>) {
        for record in records {
            // If the journal has closed already, the next start assumes that records may be lost.
            let _ = self.journal.append_lazily(self.stream, records::core_record(record), |_| ());
        }
    }

    /// Appends a record that nobody waits for.
    fn note(&self, record: Vec<Bytes>) -> Result<(), Halt> {
        taken(self.journal.append_lazily(self.stream, record, |_| ()))
    }

    /// Records a certificate. Certificates are needed when the ledger is rebuilt from the journal, because only
    /// certified state can be flushed.
    pub(super) fn note_certificate(&self, certificate: &Certificate) -> Result<(), Halt> {
        self.note(records::stable_record(certificate))
    }

    /// Records a body that no core has recorded, and that the ledger is about to execute.
    pub(super) fn note_body(&self, height: Height, body: Bytes) -> Result<(), Halt> {
        self.note(records::fetched_record(height, body))
    }

    /// Records pushed blocks, which the ledger is about to execute.
    pub(super) fn note_pushed(&self, blocks: &[Block]) -> Result<(), Halt> {
        blocks.iter().try_for_each(|block| self.note_body(block.header.height, block.body.clone()))
    }

    /// Records that the ledger has executed this body.
    pub(super) fn note_executed(&mut self, height: Height, body: Digest) -> Result<(), Halt> {
        self.forget_bodies(height);
        self.note(records::executed_record(height, body))
    }

    /// Forgets the bodies and certificates up to this height, because the ledger has skipped to a cut there.
    pub(super) fn on_skipped(&mut self, height: Height) {
        self.forget_bodies(height);
        self.on_ledger_certified(height);
    }

    fn forget_bodies(&mut self, last: Height) {
        self.places = self.places.split_off(&(last + 1, Digest::ZERO));
        self.decided.forget_bodies(last);
    }

    /// Records a body that was decided while the replica votes ahead of the ledger, which has yet to execute it.
    pub(super) fn note_decided(&mut self, height: Height, body: Digest) -> Result<(), Halt> {
        self.decided.add(height, body);
        self.note(records::executed_record(height, body))
    }

    /// Like `note_decided`, for fetched bodies. The certificate covers the last of them.
    pub(super) fn note_fetched(
        &mut self,
        bodies: Vec<(Height, Digest, Position)>,
        certificate: &Certificate,
    ) -> Result<(), Halt> {
        debug_assert!(
            bodies.iter().all(|(height, ..)| *height <= certificate.checkpoint.height),
            "a fetched body must be certified before it counts as decided"
        );
        for (height, digest, position) in bodies {
            self.places.insert((height, digest), Place::At(position));
            self.note_decided(height, digest)?;
        }
        self.note_certificate(certificate)?;
        self.decided.certify(certificate);
        Ok(())
    }

    /// Whether the record of a body is written.
    pub(super) fn has(&self, height: Height, body: Digest) -> bool {
        self.position(height, body).is_some()
    }

    fn position(&self, height: Height, body: Digest) -> Option<Position> {
        match self.places.get(&(height, body))? {
            Place::Pending => None,
            Place::At(position) => Some(*position),
        }
    }

    /// The decided blocks that the ledger has yet to execute.
    pub(super) fn decided(&self) -> &Decided {
        &self.decided
    }

    /// Reads the body that was decided at a height; none if it is unknown or not written yet.
    pub(super) fn decided_body(&self, height: Height) -> Result<Option<Bytes>, Halt> {
        let digest = self.decided.body(height).unwrap_or(Digest::ZERO);
        let Some(position) = self.position(height, digest) else { return Ok(None) };
        let body = JournalBodies(self.journal.clone()).body(position);
        body.map(Some).map_err(|error| Halt(format!("a decided body cannot be read: {error}")))
    }

    /// Remembers a certificate that covers blocks which the ledger may not have executed yet.
    pub(super) fn on_certified_ahead(&mut self, certificate: &Certificate) {
        self.decided.certify(certificate);
    }

    /// Forgets the certificates up to this height, now that the ledger has one for it.
    pub(super) fn on_ledger_certified(&mut self, height: Height) {
        self.decided.forget_certificates(height);
    }
}

/// Turns a refused append into a halt, because a replica that cannot write its records must stop.
fn taken(appended: Result<(), AppendError>) -> Result<(), Halt> {
    appended.map_err(|error| Halt(format!("the journal refused a record: {error}")))
}
