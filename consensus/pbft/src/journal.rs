//! Holds messages and actions back until their records are written or durable. See
//! [`silence`](crate::replica::silence).

use crate::io::{Output, PersistId};
use crate::message::{CheckpointVote, ViewChange};
use crate::record::Record;
use crate::{Sequence, View};
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use bytes::Bytes;
use waybill_types::{Digest, Epoch, Signature};

/// An action that waits for a record.
#[derive(Debug)]
pub(crate) enum DeferredAction {
    /// Send our proposal (a pre-prepare, if it is fresh) or our prepare. The record only has to be written.
    Voted { view: View, sequence: Sequence, digest: Digest, message: Option<Bytes>, prepare: Option<Signature> },
    /// A body is durable, so it may execute.
    Stored { sequence: Sequence, digest: Digest },
    /// A prepared certificate is durable, so we commit.
    Prepared { view: View, sequence: Sequence, digest: Digest },
    /// Send our view change.
    ViewChange(ViewChange),
    /// Send our new view.
    NewView { view: View, message: Bytes },
    /// Send our checkpoint.
    Checkpoint(CheckpointVote),
}

/// The records that the shell is writing, in order.
#[derive(Debug)]
pub(crate) struct Journal {
    epoch: Epoch,
    issued: u64,
    written: u64,
    durable: u64,
    /// The last record that the shell was asked to sync.
    synced: u64,
    /// The newest record that must be durable before any vote is sent early, that is, before its own record is synced.
    floor: u64,
    early: VecDeque<Early>,
    /// Actions that wait for their record to be durable.
    late: VecDeque<(u64, DeferredAction)>,
}

/// An action that waits for its record to be written.
#[derive(Debug)]
struct Early {
    written: u64,
    /// The record that must also be durable.
    floor: u64,
    then: DeferredAction,
}

impl Journal {
    pub(crate) fn new(epoch: Epoch) -> Self {
        let early = VecDeque::new();
        let late = VecDeque::new();
        Journal { epoch, issued: 0, written: 0, durable: 0, synced: 0, floor: 0, early, late }
    }

    /// Asks the shell to write a record. Without `sync`, it becomes durable with the next record that is synced.
    pub(crate) fn record(&mut self, record: &Record, sync: bool, out: &mut Vec<Output>) -> PersistId {
        self.issued += 1;
        if sync {
            self.synced = self.issued;
        }
        if matches!(record, Record::NewView(_) | Record::Boot(_)) {
            self.floor = self.issued;
        }
        let id = PersistId(self.issued);
        out.push(Output::Persist { id, record: record.to_journal(self.epoch), sync });
        id
    }

    /// Asks the shell to write and sync a record, and queues an action for afterwards.
    pub(crate) fn persist(&mut self, record: &Record, then: DeferredAction, out: &mut Vec<Output>) {
        self.record(record, true, out);
        self.when_durable(then);
    }

    /// Asks the shell to sync up to a record, unless that was already requested.
    pub(crate) fn sync(&mut self, id: PersistId, out: &mut Vec<Output>) {
        if id.0 > self.synced {
            self.synced = self.issued;
            out.push(Output::Sync(PersistId(self.issued)));
        }
    }

    /// Queues an action for when all records so far are written.
    pub(crate) fn when_written(&mut self, then: DeferredAction) {
        self.early.push_back(Early { written: self.issued, floor: self.floor, then });
    }

    /// Queues an action for when all records so far are durable.
    pub(crate) fn when_durable(&mut self, then: DeferredAction) {
        self.late.push_back((self.issued, then));
    }

    /// Whether this id was ever issued.
    pub(crate) fn knows(&self, id: PersistId) -> bool {
        id.0 <= self.issued
    }

    /// Everything up to `id` is written.
    pub(crate) fn on_written(&mut self, id: PersistId) {
        self.written = self.written.max(id.0);
    }

    /// Everything up to `id` is durable, and so written.
    pub(crate) fn on_persisted(&mut self, id: PersistId) {
        self.durable = self.durable.max(id.0);
        self.on_written(id);
    }

    /// The next action that is ready, in the order of the records.
    pub(crate) fn pop(&mut self) -> Option<DeferredAction> {
        let early = self.early.front().filter(|early| early.written <= self.written && early.floor <= self.durable);
        let early = early.map(|early| early.written);
        let late = self.late.front().map(|(id, _)| *id).filter(|id| *id <= self.durable);
        if early.is_some_and(|early| late.is_none_or(|late| early <= late)) {
            self.early.pop_front().map(|early| early.then)
        } else if late.is_some() {
            self.late.pop_front().map(|(_, then)| then)
        } else {
            None
        }
    }
}
