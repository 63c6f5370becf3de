//! Lists the ways in which Waybill's promises can be broken.
//!
//! Each kind has a guard among the simulator's scenarios: a deliberate fault, and a test that the finding appears. The
//! guards do not compile until a new kind has one.

use std::fmt::{self, Debug, Display};

/// A way in which a promise is broken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// An acknowledged record or file is missing.
    Lost,
    /// A consumer cannot get to the end of a partition, or cannot fetch a file.
    Unreadable,
    /// A record is there twice, out of order, or not at its acknowledged offset.
    Misplaced,
    /// A record was never sent or was aborted, or only a part of its transaction is there.
    Uncommitted,
    /// A key or a file's name has a value that a later one has replaced or deleted.
    StaleKey,
    /// Two nodes show different records or audits of a topic.
    Diverged,
    /// A reader never signs for a record that its consumer got, or for a file.
    Unsigned,
    /// A receipt archive lacks a record, its content or its receiver's signature.
    Unarchived,
    /// An organisation has signed that it has a record or a file, and none of its stores has it.
    SignedButMissing,
    /// An organisation has signed that it has destroyed a record, and one of its stores has it.
    SignedButStored,
    /// Only one of an organisation's several nodes has a record.
    Uncopied,
    /// A successor cannot export something that its predecessor could when it was backed up.
    Unrestored,
    /// A consumer group or a share group never gets an acknowledged record.
    Skipped,
    /// A share group delivers a record after it has confirmed that the record was accepted.
    Redelivered,
    /// A reader gets a record that was sent after its access was revoked.
    RevokedButServed,
    /// A consumer gets an erased record.
    ErasedButServed,
    /// A store has an erased record.
    ErasedButStored,
    /// An organisation never confirms an erasure.
    Unconfirmed,
    /// A store has a sealed record in the clear.
    Unsealed,
    /// An audit lacks an acknowledged record.
    Unaudited,
    /// A receipt cannot be exported, does not verify, or does not say what the audit says.
    Unproved,
    /// A reader gets something other than a whole file.
    Incomplete,
    /// A source has deleted an original that had not arrived, or that it was to keep.
    Destroyed,
    /// A node has raised an alert for which the run gave no cause.
    Accused,
    /// A node has panicked.
    Panic,
    /// A node is not ready, a replica has halted, or a writer or an operator could not go on.
    Stuck,
    /// A node does not answer a request for an audit or a list, or its answer cannot be parsed.
    Unanswered,
    /// An owner's node no longer goes by a confirmed creation, deletion, new partition, retention or revocation.
    Undone,
    /// A record cannot be proved without the other records of its batch.
    Bundled,
}

/// One case of a broken promise.
#[derive(Debug, PartialEq, Eq)]
pub struct Finding {
    /// How the promise is broken.
    pub kind: Kind,
    /// Where it is broken, and by which records.
    pub detail: String,
}

impl Kind {
    /// The number of the broken promise in `docs/concepts/promises.md`.
    pub fn promise(self) -> u8 {
        match self {
            Kind::Lost | Kind::Unreadable => 1,
            Kind::Misplaced | Kind::Uncommitted | Kind::StaleKey | Kind::Diverged => 2,
            Kind::Unsigned => 3,
            Kind::Unarchived => 4,
            Kind::SignedButMissing | Kind::SignedButStored => 5,
            Kind::Uncopied | Kind::Unrestored => 6,
            Kind::Skipped | Kind::Redelivered => 7,
            Kind::RevokedButServed => 8,
            Kind::ErasedButServed | Kind::ErasedButStored | Kind::Unconfirmed => 9,
            Kind::Unsealed => 10,
            Kind::Unaudited | Kind::Unproved => 11,
            Kind::Incomplete | Kind::Destroyed => 12,
            Kind::Accused | Kind::Panic | Kind::Stuck | Kind::Unanswered => 13,
            Kind::Undone => 14,
            Kind::Bundled => 15,
        }
    }

    /// A finding of this kind.
    pub fn at(self, detail: impl ToString) -> Finding {
        Finding { kind: self, detail: detail.to_string() }
    }

    /// One finding for all cases in a place, which names the first few. `None` if there is no case.
    pub(crate) fn among<T: Debug>(self, place: impl Display, cases: impl IntoIterator<Item = T>) -> Option<Finding> {
        let cases = Vec::from_iter(cases);
        let first = &cases[..cases.len().min(3)];
        (!cases.is_empty()).then(|| self.at(format!("{place}: {} in all, first {first:?}", cases.len())))
    }
}

impl Display for Finding {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:?} (promise {}): {}", self.kind, self.kind.promise(), self.detail)
    }
}
