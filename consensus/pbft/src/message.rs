//! Defines the messages that replicas send each other, and their canonical encoding. Decoding is strict, and signatures
//! are checked afterwards.

use crate::{ReplicaIndex, Sequence, View};
use alloc::vec::Vec;
use bytes::Bytes;
use waybill_types::codec::Reader;
use waybill_types::digest::Hasher;
use waybill_types::{
    Certificate, Checkpoint, Codec, DecodeError, Digest, Envelope, Epoch, Signature, codec_enum, codec_struct,
};

/// One message. On the wire it is preceded by its epoch, so that no vote crosses epochs, not even an unsigned commit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// An envelope for the primary to propose (PBFT's REQUEST).
    Submit(Envelope),
    /// An envelope that the primary has not sequenced in time. The receiver keeps it, forwards it and starts a timer.
    Complain(Envelope),
    /// The primary's proposal.
    PrePrepare(PrePrepare),
    /// A backup's agreement to it.
    Prepare(Prepare),
    /// The sender has a prepared certificate.
    Commit(Commit),
    /// The sender's state at a checkpoint.
    Checkpoint(CheckpointVote),
    /// A request to move to a later view.
    ViewChange(ViewChange),
    /// The opening of a view.
    NewView(NewView),
    /// The sender's progress, so that others can send what it lacks.
    Status(Status),
    /// A request for a body that was voted on.
    Fetch(Fetch),
    /// The answer to a `Fetch`: an encoded body.
    Body(FetchedBody),
    /// The newest stable checkpoint, for a replica that is behind it.
    Stable(Certificate),
    /// One of the receiver's own prepares, which it seems to have forgotten or has contradicted.
    Reminder(Reminder),
    /// A replica in a cluster of three has started, and asks which of its votes it may have forgotten. The answer
    /// repeats the number, which ties it to this request.
    Recall(u64),
    /// The answer to a `Recall`.
    Recollection(Recollection),
}
codec_enum!(Message {
    1 => Submit(it),
    2 => Complain(it),
    3 => PrePrepare(it),
    4 => Prepare(it),
    5 => Commit(it),
    6 => Checkpoint(it),
    7 => ViewChange(it),
    8 => NewView(it),
    9 => Status(it),
    10 => Fetch(it),
    11 => Body(it),
    12 => Stable(it),
    13 => Reminder(it),
    14 => Recall(it),
    15 => Recollection(it),
});

impl Message {
    /// The bytes on the wire.
    pub fn to_wire(&self, epoch: Epoch) -> Bytes {
        let mut bytes = Vec::new();
        epoch.encode(&mut bytes);
        self.encode(&mut bytes);
        Bytes::from(bytes)
    }

    /// The epoch of an encoded message, if it is long enough to have one.
    pub fn epoch_of(bytes: &Bytes) -> Option<Epoch> {
        Epoch::decode(&mut Reader::new(bytes.clone())).ok()
    }

    /// The epoch and the message. Byte strings in it share the memory of `bytes`.
    pub fn from_wire(bytes: &Bytes) -> Result<(Epoch, Message), DecodeError> {
        Codec::from_bytes(bytes)
    }
}

/// `<<PRE-PREPARE, v, n, d>, m>`: the signature covers all but the body, which the digest covers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PrePrepare {
    /// The view in which the primary proposes (v).
    pub view: View,
    /// The sequence that the body is proposed for (n).
    pub sequence: Sequence,
    /// The body's digest.
    pub digest: Digest,
    /// The primary's signature.
    pub signature: Signature,
    /// The encoded body.
    pub body: Bytes,
}
codec_struct!(PrePrepare { view, sequence, digest, signature, body });

/// `<PREPARE, v, n, d, i>`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Prepare {
    /// The view of the proposal that the sender agrees to (v).
    pub view: View,
    /// The proposal's sequence (n).
    pub sequence: Sequence,
    /// The body's digest.
    pub digest: Digest,
    /// The primary's signature on the proposal. If the primary sent two backups different proposals, each gets the
    /// proof from the other's prepare.
    pub proposal: Signature,
    /// The sender's signature.
    pub signature: Signature,
}
codec_struct!(Prepare { view, sequence, digest, proposal, signature });

/// The receiver's own prepare. If the receiver has no record of it, it has lost its journal and must not vote.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reminder {
    /// The view in which the receiver prepared.
    pub view: View,
    /// The sequence that the receiver prepared.
    pub sequence: Sequence,
    /// The body's digest.
    pub digest: Digest,
    /// The receiver's signature.
    pub signature: Signature,
}
codec_struct!(Reminder { view, sequence, digest, signature });

/// The answer to a `Recall`: the part of the sender's state that may depend on the asking peer's earlier votes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recollection {
    /// The number of the `Recall` that this answers.
    pub number: u64,
    /// The view that the sender votes in or has requested.
    pub view: View,
    /// Whether the sender is waiting for that view to start.
    pub changing: bool,
    /// The highest sequence after the sender's stable checkpoint for which it knows a proposal in that view, or 0.
    pub proposed: Sequence,
    /// The newest certified checkpoint that the sender knows of.
    pub stable: Option<Certificate>,
    /// The sender's newest prepared certificate for each sequence after that checkpoint.
    pub prepared: Vec<Prepared>,
}
codec_struct!(Recollection { number, view, changing, proposed, stable, prepared });

/// `<COMMIT, v, n, d, i>`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Commit {
    /// The view of the sender's prepared certificate (v).
    pub view: View,
    /// The sequence that the sender commits (n).
    pub sequence: Sequence,
    /// The body's digest.
    pub digest: Digest,
}
codec_struct!(Commit { view, sequence, digest });

/// `<CHECKPOINT, n, d, i>`: the signature is over [`Checkpoint::text`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckpointVote {
    /// The state that the sender has reached and signed.
    pub checkpoint: Checkpoint,
    /// The sender's signature.
    pub signature: Signature,
}
codec_struct!(CheckpointVote { checkpoint, signature });

/// A prepared certificate: the primary's signature on a proposal, and prepares from quorum - 1 distinct backups. It
/// proves to anyone that no other digest can have been committed at this view and sequence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Prepared {
    /// The view in which the proposal was prepared.
    pub view: View,
    /// The sequence that the body was proposed for.
    pub sequence: Sequence,
    /// The body's digest.
    pub digest: Digest,
    /// The primary's signature on the proposal.
    pub proposal: Signature,
    /// Backups' indices, ascending, and their signatures.
    pub prepares: Vec<(ReplicaIndex, Signature)>,
}
codec_struct!(Prepared { view, sequence, digest, proposal, prepares });

/// `<VIEW-CHANGE, v, n, C, P, i>`. The content is kept as received, because it is forwarded inside new views.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ViewChange {
    /// The sender (i).
    pub replica: ReplicaIndex,
    /// The requested view (v).
    pub view: View,
    /// An encoded [`ViewChangeContent`].
    pub content: Bytes,
    /// The sender's signature over [`ViewChange::digest`].
    pub signature: Signature,
}
codec_struct!(ViewChange { replica, view, content, signature });

impl ViewChange {
    /// The digest that is signed.
    pub fn digest(content: &[u8]) -> Digest {
        Hasher::digest(b"waybill-view-change-v1", content)
    }
}

/// The state that a replica carries into a new view.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ViewChangeContent {
    /// The replica's stable checkpoint (C, which also gives n), or `None` at the epoch's base.
    pub stable: Option<Certificate>,
    /// The newest prepared certificate of each sequence after it (P), in the order of sequences.
    pub prepared: Vec<Prepared>,
}
codec_struct!(ViewChangeContent { stable, prepared });

/// `<NEW-VIEW, v, V, O>`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewView {
    /// The view (v).
    pub view: View,
    /// An encoded [`NewViewContent`].
    pub content: Bytes,
    /// The new primary's signature over [`NewView::digest`].
    pub signature: Signature,
}
codec_struct!(NewView { view, content, signature });

impl NewView {
    /// The digest that is signed.
    pub fn digest(content: &[u8]) -> Digest {
        Hasher::digest(b"waybill-new-view-v1", content)
    }
}

/// The proof that a view may start, and its initial proposals.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewViewContent {
    /// View changes of a quorum, ascending by replica (V).
    pub view_changes: Vec<ViewChange>,
    /// The proposals that follow from them (O): one for each sequence after the highest stable checkpoint (min-s), up
    /// to the highest prepared sequence (max-s).
    pub proposals: Vec<Proposal>,
}
codec_struct!(NewViewContent { view_changes, proposals });

/// A pre-prepare without its body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proposal {
    /// The sequence that the new view proposes this digest for.
    pub sequence: Sequence,
    /// The body's digest.
    pub digest: Digest,
    /// The primary's signature, as on a [`PrePrepare`].
    pub signature: Signature,
}
codec_struct!(Proposal { sequence, digest, signature });

/// A replica's progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// The view that it votes in or has requested.
    pub view: View,
    /// Whether it has requested the view and is waiting for it to start.
    pub changing: bool,
    /// The view that it wishes for: its current one or a later one.
    pub wish: View,
    /// The sequence of the sender's stable checkpoint.
    pub stable: Sequence,
    /// The last sequence that it has executed.
    pub executed: Sequence,
    /// The sender's state for each sequence after `executed`, one byte each: [`Status::NOTHING`] or one of the
    /// constants after it.
    pub slots: Bytes,
}
codec_struct!(Status { view, changing, wish, stable, executed, slots });

impl Status {
    /// There is no accepted proposal in the current view.
    pub const NOTHING: u8 = 0;
    /// A proposal is accepted, but there is no prepared certificate in this view.
    pub const ACCEPTED: u8 = 1;
    /// There is a prepared certificate, but no quorum of commits.
    pub const PREPARED: u8 = 2;
    /// It is decided and waits for a body or for its predecessors.
    pub const DECIDED: u8 = 3;
}

/// A request for a body that was voted on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fetch {
    /// The sequence that the body was proposed for.
    pub sequence: Sequence,
    /// The digest of the wanted body.
    pub digest: Digest,
}
codec_struct!(Fetch { sequence, digest });

/// The reply to a [`Fetch`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchedBody {
    /// The sequence that the request named.
    pub sequence: Sequence,
    /// The encoded body.
    pub body: Bytes,
}
codec_struct!(FetchedBody { sequence, body });
