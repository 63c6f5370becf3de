//! This module stores payloads behind one trait, which hides the backend from the outbox and the inbox.
//!
//! A store keeps bytes durably and returns whatever is on the medium now. Unless it [vouches](Store::vouches) for them,
//! the reader verifies the commitment ([`Outbox`](crate::outbox::Outbox), [`Inbox`](crate::inbox::Inbox)). One test
//! suite runs against every implementation.

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use std::ops::Add;
use waybill_types::{Commitment, Salt};

mod adoption;
pub mod choice;
pub mod disk;
pub mod memory;
pub(crate) mod nowhere;
pub mod object;
pub mod postgres;
mod progress;
#[cfg(feature = "simulation")]
pub mod simulation;
#[cfg(test)]
mod suite;

pub use crate::model::{Label, Labelled, Origin, StoreError};
pub use adoption::{Adopted, Adopter, Heir};
pub use progress::{Notes, Progress};

/// A boxed future, for asynchronous methods of trait objects.
pub type Pending<'a, T> = waybill_tasks::BoxFuture<'a, T>;

/// A payload to store.
#[derive(Clone, Debug)]
pub struct Record {
    /// The key under which it is stored.
    pub commitment: Commitment,
    /// The canonical batch, in pieces that are not copied on their way to the medium.
    pub parts: Vec<Bytes>,
    /// The commitment's salt.
    pub salt: Salt,
    /// The label by which the payload can be [listed](Store::list).
    pub label: Option<Label>,
}

impl Record {
    fn labelled(&self) -> Option<Labelled> {
        self.label.map(|label| Labelled { label, key: self.commitment })
    }

    /// The canonical batch's size in bytes.
    pub fn size_bytes(&self) -> usize {
        self.parts.iter().map(Bytes::len).sum()
    }
}

/// A payload as it is on the medium now.
#[derive(Clone, Debug)]
pub struct Kept {
    /// The canonical batch, not verified.
    pub batch: Bytes,
    /// The commitment's salt.
    pub salt: Salt,
}

/// The result of reading one payload.
pub type Reading = Result<Option<Kept>, StoreError>;

/// Whether a store has a payload, intact or not.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Presence {
    /// It was never stored, or is removed.
    Absent,
    /// It is there without a label, as releases up to 0.2 stored all payloads.
    Unlabelled,
    /// It is there with a label.
    Labelled,
}

/// One step of a walk over all of a store's payloads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Census {
    /// How many of this step's payloads have no label.
    pub unlabelled: u64,
    /// Where the next step begins, unless this was the last.
    pub next: Option<Bytes>,
}

/// What a removal freed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Removed {
    /// Payloads that were found and removed.
    pub payloads: u64,
    /// The space that they took, in bytes.
    pub bytes: u64,
}

impl Add for Removed {
    type Output = Removed;

    fn add(self, more: Removed) -> Removed {
        Removed { payloads: self.payloads + more.payloads, bytes: self.bytes + more.bytes }
    }
}

/// How thoroughly payloads are deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disposal {
    /// See [`Store::remove`].
    Remove,
    /// Removes them only from stores that [destroy in bulk](Store::destroys_in_bulk), ahead of their destruction. Any
    /// other store might meanwhile free their blocks without overwriting them.
    RemoveAhead,
    /// See [`Store::destroy`].
    Destroy,
}

impl Disposal {
    pub(crate) fn apply(self, store: &dyn Store, keys: Vec<Commitment>) -> Pending<'_, Result<Removed, StoreError>> {
        match self {
            Disposal::RemoveAhead if !store.destroys_in_bulk() => Box::pin(async { Ok(Removed::default()) }),
            Disposal::Remove | Disposal::RemoveAhead => store.remove(keys),
            Disposal::Destroy => store.destroy(keys),
        }
    }
}

/// Stores payloads. Calls may run concurrently.
pub trait Store: Send + Sync + std::fmt::Debug + 'static {
    /// Resolves when the payload is durable. Dropping the future does not cancel the write.
    fn keep(&self, record: Record) -> Pending<'_, Result<(), StoreError>>;

    /// The payloads with these commitments, in the same order, with `None` for any that is absent. All are read at
    /// once, so the caller must make sure that they fit in memory.
    fn read(&self, commitments: Vec<Commitment>) -> Pending<'_, Vec<Reading>>;

    /// Like `read`, for payloads that were probably stored in this order and are `bytes` long in total. For a payload
    /// that was stored twice it may return the earlier copy, even after a [removal](Self::remove), but not once the
    /// payload is [destroyed](Self::destroy).
    fn read_run(&self, commitments: Vec<Commitment>, _bytes: usize) -> Pending<'_, Vec<Reading>> {
        self.read(commitments)
    }

    /// Tells the store that a payload has been found damaged. Once the payload is replaced, no [run](Self::read_run)
    /// may return the damaged copy again.
    fn suspect(&self, _commitment: Commitment) -> Pending<'_, Result<(), StoreError>> {
        Box::pin(async { Ok(()) })
    }

    /// Reads only the salt, unverified. For evidence that covers many payloads.
    fn salt(&self, commitment: Commitment) -> Pending<'_, Result<Option<Salt>, StoreError>>;

    /// Reads the salts of several payloads, in the same order.
    fn salts(&self, commitments: Vec<Commitment>) -> Pending<'_, Result<Vec<Option<Salt>>, StoreError>> {
        Box::pin(stream::iter(commitments).then(|commitment| self.salt(commitment)).try_collect())
    }

    /// Whether readers can trust this store's bytes without hashing them. That requires that only this node writes to
    /// the medium, and that each read checks a checksum over key, batch and salt that was made when they were verified.
    /// Anybody who could forge that checksum could also change the commitments in the node's archive.
    fn vouches(&self) -> bool {
        false
    }

    /// Whether these payloads are there, in the same order. Reads no payload.
    fn find(&self, commitments: Vec<Commitment>) -> Pending<'_, Result<Vec<Presence>, StoreError>>;

    /// Up to `limit` labelled payloads that sort after `after` and belong to its ledger, in ascending order.
    fn list(&self, after: Labelled, limit: usize) -> Pending<'_, Result<Vec<Labelled>, StoreError>>;

    /// Performs one step of counting the payloads without a label. `from` is empty for the first step.
    fn census(&self, from: Bytes) -> Pending<'_, Result<Census, StoreError>>;

    /// Resolves when no write that began earlier can still take effect: neither one whose caller has gone, nor one that
    /// failed with an unknown outcome, nor one of an earlier process.
    fn settle(&self) -> Pending<'_, Result<(), StoreError>> {
        Box::pin(async { Ok(()) })
    }

    /// Fails if the medium does not work now. Cheap enough to call every few seconds.
    fn check(&self) -> Pending<'_, Result<(), StoreError>> {
        Box::pin(async { Ok(()) })
    }

    /// Returns how many more bytes the local disk can spare for a partner whose payloads already take `stored_bytes` in
    /// this store. Must not block.
    fn room_for_copies(&self, _stored_bytes: u64) -> u64 {
        u64::MAX
    }

    /// Whether each read of a payload costs money, in which case payloads should be read only for readers.
    fn charges_for_reads(&self) -> bool {
        false
    }

    /// Removes those of the payloads that exist. Once this resolves they are never returned again, whatever happens to
    /// the store. Their bytes are destroyed later, when that is cheap.
    fn remove(&self, commitments: Vec<Commitment>) -> Pending<'_, Result<Removed, StoreError>>;

    /// Like `remove`, but resolves only once the bytes are gone from the medium, as far as we can tell. That includes
    /// payloads that were removed earlier, or stored twice. More expensive. It does not [settle](Self::settle).
    fn destroy(&self, commitments: Vec<Commitment>) -> Pending<'_, Result<Removed, StoreError>> {
        self.remove(commitments)
    }

    /// Whether a destruction costs about as much for one payload as for all that have been removed, and takes their
    /// bytes along. Callers should then remove all that they can before they destroy anything.
    fn destroys_in_bulk(&self) -> bool {
        false
    }

    /// Returns this store as one that can adopt other nodes' payloads, if it is in a bucket or a database.
    fn adopter(&self) -> Option<&dyn Adopter> {
        None
    }

    /// Total size of the stored payloads.
    fn used_bytes(&self) -> u64;

    /// Stops accepting payloads, and resolves when all accepted ones are durable.
    fn close(&self) -> Pending<'_, ()>;
}

fn closed() -> StoreError {
    StoreError::Unavailable("closed".into())
}

fn unavailable(error: impl ToString) -> StoreError {
    StoreError::Unavailable(error.to_string())
}
