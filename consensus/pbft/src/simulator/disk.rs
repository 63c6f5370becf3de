//! Simulates a journal. A process crash can lose queued records, and a machine crash can also lose written records.
//! Synced records are never lost.

use super::random::Random;
use crate::config::Config;
use crate::io::{Output, PersistId};
use crate::message::{Message, NewView, ViewChange};
use crate::record::{self, Record};
use crate::{Sequence, View};
use bytes::Bytes;
use std::collections::BTreeSet;
use waybill_types::{Body, Digest, Epoch};

/// The message that a record allows its replica to send, in an epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Promise {
    /// A body is there: to propose it, agree to it, execute it.
    Body(Epoch, Sequence, Digest),
    /// A prepared certificate: to commit.
    Prepared(Epoch, View, Sequence, Digest),
    /// To ask for a view.
    ViewChange(Epoch, View, Digest),
    /// To open it.
    NewView(Epoch, View, Digest),
    /// To sign a checkpoint.
    Checkpoint(Epoch, Sequence),
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Disk {
    records: Vec<Bytes>,
    /// What each record promises, if it does.
    promises: Vec<Option<Promise>>,
    /// What the durable records promise.
    durable_promises: BTreeSet<Promise>,
    durable: usize,
    /// What the written records promise.
    written_promises: BTreeSet<Promise>,
    written: usize,
    /// The record count at the start of this life, to turn ids into positions.
    base: usize,
    /// When the last write will be durable: they complete in order.
    pub busy_until: u64,
}

/// What a crash has lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Loss {
    /// The machine has stopped: whatever was not synced is gone.
    Unsynced,
    /// The machine has stopped, and the tail is torn: of what was not synced the first records survive.
    Part,
    /// The process has ended: what was written is there, and perhaps more.
    Unwritten,
    /// Nothing: the replica shut down cleanly before the machine stopped.
    Nothing,
}

impl Disk {
    pub(crate) fn records(&self) -> &[Bytes] {
        &self.records
    }

    pub(crate) fn begin_life(&mut self) {
        self.base = self.records.len();
    }

    pub(crate) fn write(&mut self, record: Bytes) {
        self.promises.push(promise(&record));
        self.records.push(record);
    }

    /// The system has taken everything up to this record.
    pub(crate) fn written_to(&mut self, id: PersistId) {
        self.advance_written(self.base + id.0 as usize);
    }

    /// A sync has ended.
    pub(crate) fn synced_to(&mut self, id: PersistId) {
        self.advance(self.base + id.0 as usize);
    }

    fn advance_written(&mut self, written: usize) {
        if written > self.written {
            self.written_promises.extend(self.promises[self.written..written].iter().flatten());
            self.written = written;
        }
    }

    fn advance(&mut self, durable: usize) {
        self.advance_written(durable);
        if durable > self.durable {
            self.durable_promises.extend(self.promises[self.durable..durable].iter().flatten());
            self.durable = durable;
        }
    }

    /// Whether the body of a sequence is in a durable record.
    pub(crate) fn has_durable_body(&self, epoch: Epoch, sequence: Sequence, digest: &Digest) -> bool {
        self.durable_promises.contains(&Promise::Body(epoch, sequence, *digest))
    }

    /// Whether a message of this replica is backed by a durable record or, if it only binds for one view, by a written
    /// one.
    pub(crate) fn vouches_for(&self, config: &Config, message: &Message) -> bool {
        let epoch = config.membership.epoch;
        let is_written = |sequence, digest| self.written_promises.contains(&Promise::Body(epoch, sequence, digest));
        let promise = match message {
            Message::PrePrepare(it) => return is_written(it.sequence, it.digest),
            Message::Prepare(it) => return is_written(it.sequence, it.digest),
            Message::Commit(it) => Promise::Prepared(epoch, it.view, it.sequence, it.digest),
            Message::Checkpoint(it) => Promise::Checkpoint(epoch, it.checkpoint.height),
            Message::ViewChange(it) => Promise::ViewChange(epoch, it.view, ViewChange::digest(&it.content)),
            Message::NewView(it) if config.primary(it.view) == config.me => {
                Promise::NewView(epoch, it.view, NewView::digest(&it.content))
            }
            _ => return true,
        };
        self.durable_promises.contains(&promise)
    }

    /// The process ends, or the machine stops.
    pub(crate) fn lose(&mut self, random: &mut Random) -> Loss {
        let all = self.records.len() as u64;
        let (loss, kept) = match random.between(0, 3) {
            0 => (Loss::Unsynced, self.durable as u64),
            1 => (Loss::Part, random.between(self.durable as u64, all)),
            2 => (Loss::Unwritten, random.between(self.written as u64, all)),
            _ => (Loss::Nothing, all),
        };
        let kept = kept as usize;
        self.records.truncate(kept);
        self.promises.truncate(kept);
        self.advance(kept);
        self.busy_until = 0;
        loss
    }

    /// Takes a replica's last records, and syncs everything.
    pub(crate) fn close(&mut self, last: Vec<Output>) {
        for output in last {
            if let Output::Persist { record, .. } = output {
                self.write(record);
            }
        }
        self.advance(self.records.len());
    }

    /// Drops the records that no start needs any more.
    pub(crate) fn prune(&mut self, stable: Sequence) {
        self.records.retain(|record| record::needed(record, stable));
        self.promises.clear();
        self.durable_promises.clear();
        self.written_promises.clear();
        let records = std::mem::take(&mut self.records);
        records.into_iter().for_each(|record| self.write(record));
        self.written = 0;
        self.durable = 0;
        self.advance(self.records.len());
    }

    /// Damages a record in the middle of the journal. False if there is none.
    pub(crate) fn corrupt(&mut self, random: &mut Random) -> bool {
        let middle = self.records.len().saturating_sub(1);
        if middle == 0 {
            return false;
        }
        let record = &mut self.records[random.index(middle)];
        let mut bytes = record.to_vec();
        if random.permille(500) {
            bytes.pop();
        } else {
            bytes.push(0);
        }
        *record = Bytes::from(bytes);
        true
    }
}

fn promise(record: &Bytes) -> Option<Promise> {
    let (epoch, record) = Record::parse(record).ok()?;
    Some(match record {
        Record::Accepted(it) => Promise::Body(epoch, it.sequence, Body::digest(&it.body)),
        Record::Learned(it) => Promise::Body(epoch, it.sequence, Body::digest(&it.body)),
        Record::Prepared(it) => Promise::Prepared(epoch, it.view, it.sequence, it.digest),
        Record::ViewChange(it) => Promise::ViewChange(epoch, it.view, ViewChange::digest(&it.content)),
        Record::NewView(it) => Promise::NewView(epoch, it.view, NewView::digest(&it.content)),
        Record::Checkpoint(it) => Promise::Checkpoint(epoch, it.checkpoint.height),
        Record::Stable(_) | Record::Boot(_) => return None,
    })
}
