//! What a replica writes to its journal before it says anything: enough to say the same again after a restart.
//!
//! A body is stored once, in the record that accepts or learns it; the block store refers to that record.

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
    /// Its sequence. Several bodies can be stored for one sequence; at most one of them is executed.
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

/// Whether [`Restored::records`](crate::Restored::records) must have this record when the stable checkpoint is at
/// `stable`. Of those for which this is always true, the ones that a later record [`outdates`] may go.
pub fn needed(record: &Bytes, stable: Sequence) -> bool {
    match Record::parse(record).map(|(_, record)| record) {
        Ok(Record::Accepted(accepted)) => accepted.sequence > stable,
        Ok(Record::Learned(learned)) => learned.sequence > stable,
        Ok(Record::Prepared(prepared)) => prepared.sequence > stable,
        Ok(Record::Checkpoint(signed)) => signed.checkpoint.height > stable,
        Ok(Record::Stable(mark)) => mark.certificate.checkpoint.height >= stable,
        // A record that cannot be read is for `Replica::start` to complain about.
        Ok(Record::ViewChange(_) | Record::NewView(_) | Record::Boot(_)) | Err(_) => true,
    }
}

/// The epoch in which a record was written; none if it is no record.
pub fn epoch(record: &Bytes) -> Option<Epoch> {
    Record::parse(record).ok().map(|(epoch, _)| epoch)
}

/// Which earlier records a record makes useless, if it does that: how a view began, what was said about views before; the
/// run of a machine, those before.
pub fn outdates(record: &Bytes) -> Option<fn(&Bytes) -> bool> {
    match Record::parse(record).ok()?.1 {
        Record::NewView(_) => {
            Some(|earlier| matches!(Record::parse(earlier), Ok((_, Record::ViewChange(_) | Record::NewView(_)))))
        }
        Record::Boot(_) => Some(|earlier| matches!(Record::parse(earlier), Ok((_, Record::Boot(_))))),
        _ => None,
    }
}

/// The height of our own checkpoint in a record, if it holds one: the ledger had executed up to there.
pub fn checkpointed(record: &Bytes) -> Option<Sequence> {
    match Record::parse(record) {
        Ok((_, Record::Checkpoint(vote))) => Some(vote.checkpoint.height),
        _ => None,
    }
}

/// The epoch that a record speaks of. A replica of a later epoch needs none of it.
pub fn epoch_of(record: &Bytes) -> Option<Epoch> {
    Record::parse(record).ok().map(|(epoch, _)| epoch)
}

/// One record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Record {
    /// A proposal that we made or agree to.
    Accepted(Accepted),
    /// A body that others have decided, or a view's opening demands.
    Learned(Learned),
    /// A prepared certificate: we commit.
    Prepared(Prepared),
    /// Our own request for a view.
    ViewChange(ViewChange),
    /// The opening of a view in which we vote; with it we accept all its proposals whose bodies we have.
    NewView(NewView),
    /// Our own checkpoint.
    Checkpoint(CheckpointVote),
    /// The log up to here is not needed any more.
    Stable(StableMark),
    /// In which run of the machine we are.
    Boot(Boot),
}
codec_enum!(Record {
    1 => Accepted,
    2 => Learned,
    3 => Prepared,
    4 => ViewChange,
    5 => NewView,
    6 => Checkpoint,
    7 => Stable,
    8 => Boot,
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

/// The view stands in it too: whatever the journal drops, a restarted replica never votes below it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StableMark {
    pub view: View,
    pub changing: bool,
    pub certificate: Certificate,
}
codec_struct!(StableMark { view, changing, certificate });

/// With it stands what we must be silent about, if the run before has ended with a loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Boot {
    pub boot: [u8; 16],
    pub view: View,
    pub silent_until: Sequence,
}
codec_struct!(Boot { boot, view, silent_until });
