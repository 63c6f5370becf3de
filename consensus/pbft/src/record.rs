//! Defines the records that a replica writes to its journal before it sends anything. They let it send the same
//! messages after a restart.
//!
//! A body is stored once, in the record that accepts or learns it. The block store refers to that record.

use crate::message::{CheckpointVote, NewView, Prepared, ViewChange};
use crate::{Sequence, View};
use alloc::vec::Vec;
use bytes::Bytes;
use waybill_types::{Body, Certificate, Codec, DecodeError, Digest, Epoch, Signature, codec_enum, codec_struct};

/// A body that a journal record holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stored {
    /// The view in which it was accepted or learned.
    pub view: View,
    /// The sequence that the body was proposed for. Several bodies can be stored for one sequence, but at most one of
    /// them is executed.
    pub sequence: Sequence,
    /// The body's digest.
    pub digest: Digest,
    /// The encoded body, sharing the record's memory.
    pub body: Bytes,
}

/// The body in a record, if it holds one.
pub fn accepted(record: &Bytes) -> Option<Stored> {
    let (view, sequence, body) = match Record::parse(record).ok()?.1 {
        Record::Accepted(Accepted { view, sequence, body, .. }) => (view, sequence, body),
        Record::Learned(Learned { view, sequence, body }) => (view, sequence, body),
        _ => return None,
    };
    Some(Stored { view, sequence, digest: Body::digest(&body), body })
}

/// Whether [`Restored::records`](crate::Restored::records) must include this record when the stable checkpoint is at
/// `stable`. Records for which this is always true can be dropped once a later record [`outdates`] them.
pub fn needed(record: &Bytes, stable: Sequence) -> bool {
    match Record::parse(record).map(|(_, record)| record) {
        Ok(Record::Accepted(accepted)) => accepted.sequence > stable,
        Ok(Record::Learned(learned)) => learned.sequence > stable,
        Ok(Record::Prepared(prepared)) => prepared.sequence > stable,
        Ok(Record::Checkpoint(signed)) => signed.checkpoint.height > stable,
        Ok(Record::Stable(mark)) => mark.certificate.checkpoint.height >= stable,
        // Keep unreadable records, so that `Replica::start` reports them.
        Ok(Record::ViewChange(_) | Record::NewView(_) | Record::Boot(_)) | Err(_) => true,
    }
}

/// The epoch in which a record was written, or `None` if it does not decode.
pub fn epoch(record: &Bytes) -> Option<Epoch> {
    Record::parse(record).ok().map(|(epoch, _)| epoch)
}

/// A predicate for the earlier records that this one makes obsolete, if any. A new view replaces earlier view changes
/// and new views. A boot record replaces earlier boot records.
pub fn outdates(record: &Bytes) -> Option<fn(&Bytes) -> bool> {
    match Record::parse(record).ok()?.1 {
        Record::NewView(_) => {
            Some(|earlier| matches!(Record::parse(earlier), Ok((_, Record::ViewChange(_) | Record::NewView(_)))))
        }
        Record::Boot(_) => Some(|earlier| matches!(Record::parse(earlier), Ok((_, Record::Boot(_))))),
        _ => None,
    }
}

/// The height of our own checkpoint, if the record holds one. The ledger had executed at least that far.
#[cfg(feature = "simulator")]
pub(crate) fn checkpointed(record: &Bytes) -> Option<Sequence> {
    match Record::parse(record) {
        Ok((_, Record::Checkpoint(vote))) => Some(vote.checkpoint.height),
        _ => None,
    }
}

/// One record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Record {
    /// A proposal that we made or agree to.
    Accepted(Accepted),
    /// A body that others have decided, or that a view's opening requires.
    Learned(Learned),
    /// A prepared certificate, recorded before we commit.
    Prepared(Prepared),
    /// Our own view change.
    ViewChange(ViewChange),
    /// The opening of a view that we vote in. It implies accepting all its proposals whose bodies we have.
    NewView(NewView),
    /// Our own checkpoint.
    Checkpoint(CheckpointVote),
    /// A stable checkpoint. The log up to it is no longer needed.
    Stable(StableMark),
    /// The current boot of the machine.
    Boot(Boot),
}
codec_enum!(Record {
    1 => Accepted(it),
    2 => Learned(it),
    3 => Prepared(it),
    4 => ViewChange(it),
    5 => NewView(it),
    6 => Checkpoint(it),
    7 => Stable(it),
    8 => Boot(it),
});

impl Record {
    /// The bytes in the journal: the epoch comes first.
    pub(crate) fn to_journal(&self, epoch: Epoch) -> Bytes {
        let mut bytes = Vec::new();
        epoch.encode(&mut bytes);
        self.encode(&mut bytes);
        Bytes::from(bytes)
    }

    pub(crate) fn parse(record: &Bytes) -> Result<(Epoch, Record), DecodeError> {
        Codec::from_bytes(record)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Accepted {
    pub view: View,
    pub sequence: Sequence,
    pub proposal: Signature,
    pub body: Bytes,
}
codec_struct!(Accepted { view, sequence, proposal, body });

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Learned {
    pub view: View,
    pub sequence: Sequence,
    pub body: Bytes,
}
codec_struct!(Learned { view, sequence, body });

/// The record of a stable checkpoint. It includes the view, so that a restarted replica never votes in an earlier view,
/// whatever the journal has dropped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StableMark {
    pub view: View,
    pub changing: bool,
    pub certificate: Certificate,
}
codec_struct!(StableMark { view, changing, certificate });

/// The record of the machine's current boot. If the previous run may have lost data, it also says on which sequences we
/// must stay silent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Boot {
    pub boot: [u8; 16],
    pub view: View,
    pub silent_until: Sequence,
}
codec_struct!(Boot { boot, view, silent_until });
