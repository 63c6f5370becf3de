//! Defines a replica's inputs and outputs. The *shell*, the code that drives the replica, owns the sockets, the disk
//! and the clock.

use crate::{ReplicaIndex, Sequence, View};
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;
use waybill_types::vote::Kind;
use waybill_types::{Certificate, Checkpoint, Digest, Envelope, NodeId, Origins, PublicKey, Signature};

/// Signs with our node's key and verifies other nodes' signatures. Ed25519 in production. Signing must be
/// deterministic, because a restarted replica signs again and must send identical bytes.
pub trait Signatures {
    /// Signs with our own key.
    fn sign(&self, preimage: &[u8]) -> Signature;
    /// Whether `signature` over `preimage` was made with `key`.
    fn verify(&self, key: &PublicKey, preimage: &[u8], signature: &Signature) -> bool;
}

impl<T: Signatures + ?Sized> Signatures for Box<T> {
    fn sign(&self, preimage: &[u8]) -> Signature {
        (**self).sign(preimage)
    }
    fn verify(&self, key: &PublicKey, preimage: &[u8], signature: &Signature) -> bool {
        (**self).verify(key, preimage, signature)
    }
}

impl<T: Signatures + ?Sized> Signatures for Arc<T> {
    fn sign(&self, preimage: &[u8]) -> Signature {
        (**self).sign(preimage)
    }
    fn verify(&self, key: &PublicKey, preimage: &[u8], signature: &Signature) -> bool {
        (**self).verify(key, preimage, signature)
    }
}

/// Identifies one [`Output::Persist`]. Counts up from 1 after each start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PersistId(pub u64);

/// The state that a replica restarts from. Use the default for a new replica.
#[derive(Clone, Debug, Default)]
pub struct Restored {
    /// The newest stable checkpoint that the shell has kept.
    pub stable: Option<Certificate>,
    /// The last sequence that the ledger has durably executed. It must be at least the height of every checkpoint of
    /// ours with a durable record, or all signers of a certificate could lose the blocks under it. A journal that
    /// stores executions before that record guarantees this.
    pub executed: Sequence,
    /// Whether the ledger ended this epoch at `executed`.
    pub ends_epoch: bool,
    /// Each origin's next expected envelope after `executed`.
    pub origins: Origins,
    /// The ledger's state at each checkpoint of this epoch after the stable one, up to `executed`. A process can stop
    /// between executing a block and signing its checkpoint, and an unsigned checkpoint never becomes stable.
    pub checkpoints: Vec<Checkpoint>,
    /// This replica's records, in the order in which they were persisted. Must include all for which
    /// [`record::needed`](crate::record::needed) is true, and may include others.
    pub records: Vec<Bytes>,
    /// Identifies the current period in which no written data has been lost. It must change when the machine restarts,
    /// and when a write or sync fails, since the kernel may then have dropped data. A shell that cannot tell uses a new
    /// value for each of its own runs.
    pub boot: [u8; 16],
    /// Whether the node has restarted so recently that it may have lost this epoch's records, and not merely written
    /// none yet. In a cluster of three, the replica then waits for its peers as long as it does after a restart: see
    /// [`Timing::recall_wait_ms`](crate::Timing::recall_wait_ms).
    pub may_be_outdated: bool,
}

/// What the shell tells a replica.
#[derive(Clone, Debug)]
pub enum Input {
    /// A peer's message. The link authenticates the peer, so `from` can be trusted.
    Message {
        /// The peer's index.
        from: ReplicaIndex,
        /// What it sent, unparsed.
        bytes: Bytes,
    },
    /// An envelope to sequence, from our own node or from a node without a replica that submits through ours. The shell
    /// signs its own envelopes, numbers them without gaps, and checks [`Replica::room`](crate::Replica::room) first.
    Submit(Envelope),
    /// Time has passed: [`Replica::next_timeout`](crate::Replica::next_timeout) is reached.
    Tick,
    /// This record and all earlier ones are written: they survive a process crash, but not yet a machine crash. Only
    /// needs to be reported for records that are not synced.
    Written(PersistId),
    /// This record and all earlier ones are durable.
    Persisted(PersistId),
    /// The ledger has executed the next body of [`Output::Execute`].
    Executed {
        /// The sequence of the body that was executed.
        sequence: Sequence,
        /// The state after it, if a checkpoint is due: at every K-th sequence, and whenever the body asks for one.
        checkpoint: Option<Checkpoint>,
        /// Whether it ends the epoch. Only a closing body can do that (`Body::closes`).
        ends_epoch: bool,
    },
    /// How many bytes each origin wasted on rejected entries that no honest node sends. Reported before the body's
    /// [`Input::Executed`]. Optional: without it, such origins are not throttled.
    Rejected(BTreeMap<NodeId, u64>),
    /// The link to a peer works again after losing messages. The shell must report this at both ends after every loss.
    /// Otherwise an idle replica would never learn what it missed.
    Reconnected {
        /// The peer's index.
        peer: ReplicaIndex,
    },
    /// The shell has fetched, verified and executed certified blocks.
    Synced {
        /// Certifies the last block fetched.
        certificate: Certificate,
        /// Each origin's next expected envelope after `executed`.
        origins: Origins,
        /// The last sequence executed: that of the certificate, or later.
        executed: Sequence,
        /// Whether the ledger ended this epoch at `executed`.
        ends_epoch: bool,
    },
    /// A replica, which may be this one, gives up a view. If it is the primary of that view and the view is current, we
    /// wish for the next view, as if our timer had run out.
    HandedOver {
        /// The replica's index. The link authenticates it.
        from: ReplicaIndex,
        /// The view that is given up. It must belong to this epoch.
        view: View,
    },
    /// A replica asks to become the primary again. If it is the primary of view 0, and the current primary has led for
    /// long enough, we wish for the next view that the asking replica leads. The shell decides on which ledgers a
    /// replica may ask.
    Reclaimed {
        /// The replica's index. The link authenticates it.
        from: ReplicaIndex,
        /// The view that the asking replica is in. It must belong to this epoch.
        view: View,
    },
    /// An executed configuration has changed who may submit. A removed node must stay in the map until that change has
    /// a stable checkpoint, because a primary that has not executed it yet may still propose its envelopes.
    SetOrigins(BTreeMap<NodeId, PublicKey>),
}

/// The recipients of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum To {
    /// Every other replica.
    All,
    /// One of them.
    One(ReplicaIndex),
}

/// What a replica asks of the shell.
///
/// # Order
/// - The shell performs outputs in order, across all calls of `handle`.
/// - **The replica itself waits for the disk.** It only emits a `Send` once the records behind the message have been
///   reported: with [`Input::Persisted`], or with [`Input::Written`] if the message only binds it for one view. It only
///   emits an `Execute` once the body is durable. The shell sends whatever it is given, without checks of its own.
/// - The shell writes and syncs records in order, and may report only the newest of a group.
/// - If a `Persist` fails, the process must stop. A replica that continues after losing a record is Byzantine.
/// - `Execute` is emitted once per sequence and start, without gaps. If the ledger already has that sequence because it
///   was fetched in the meantime, the shell silently drops it: the pending `Synced` covers it.
#[derive(Clone, Debug)]
pub enum Output {
    /// Append the record to the journal, then report it.
    Persist {
        /// The id to report.
        id: PersistId,
        /// The record. See [`record`](crate::record) for what the shell can read from it.
        record: Bytes,
        /// If true, sync it and report [`Input::Persisted`]. Otherwise report [`Input::Written`]; the next sync makes
        /// it durable. The shell is free to sync it anyway.
        sync: bool,
    },
    /// Sync all records up to this one and report [`Input::Persisted`]. Emitted when something waits for records that
    /// were written without a sync.
    Sync(PersistId),
    /// Send the message. It may be lost, repeated or late, see [`Input::Reconnected`].
    Send {
        /// The replicas to send the message to.
        to: To,
        /// The encoded message.
        message: Bytes,
    },
    /// The body is decided, and it is in a durable record: apply it to the ledger, then report [`Input::Executed`].
    Execute {
        /// The body's sequence, which is one higher than in the previous `Execute`.
        sequence: Sequence,
        /// The view that decided it.
        view: View,
        /// The encoded [`Body`](waybill_types::Body).
        body: Bytes,
        /// The body's digest.
        digest: Digest,
    },
    /// A checkpoint that we have executed is certified. The shell keeps the newest for [`Restored`].
    Stable(Certificate),
    /// Votes can no longer bring us up to date. Fetch the certified blocks from after `executed` up to the certificate,
    /// and report [`Input::Synced`]. Repeated until that happens.
    NeedSync {
        /// The checkpoint that the others have reached.
        certificate: Certificate,
        /// The last sequence that we have executed.
        executed: Sequence,
        /// The replicas to ask: first the certificate's signers, which had the blocks, then the others.
        candidates: Vec<ReplicaIndex>,
    },
    /// A replica has signed conflicting votes.
    Evidence(Evidence),
    /// Our execution differs from what a quorum has certified. The replica has stopped permanently.
    Diverged {
        /// What the quorum certified.
        certificate: Certificate,
        /// What we computed.
        own: Checkpoint,
    },
    /// The epoch's last checkpoint is stable, and this replica emits nothing more. The shell starts the next epoch's
    /// replica, with the certificate's height as [`Config::base`](crate::Config::base). It answers peers that are still
    /// in this epoch with the certificate, in a [`Message::Stable`](crate::message::Message::Stable).
    EpochEnded(Certificate),
    /// A peer has shown us a signature of ours that we have no record of, so our journal is out of date. The replica
    /// has stopped permanently. Its node can rejoin with a new key, in a new epoch.
    Forgotten {
        /// What our key has signed.
        what: &'static str,
        /// The view, if the signature belongs to one.
        view: View,
        /// The sequence that the signature covers, if it covers one.
        sequence: Sequence,
    },
    /// For logs and metrics.
    Event(Event),
}

/// Proof of equivocation: one replica's signatures over two different digests for the same kind, view and sequence.
/// Both preimages follow from these fields and the cluster's identity ([`vote::preimage`](crate::vote::preimage)).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Evidence {
    /// The replica that signed both.
    pub replica: ReplicaIndex,
    /// The kind of both votes.
    pub kind: Kind,
    /// The view in which both votes were cast.
    pub view: View,
    /// The sequence that both votes are for, or 0 for view changes and openings.
    pub sequence: Sequence,
    /// The vote that was known first.
    pub first: (Digest, Signature),
    /// The one that contradicts it.
    pub second: (Digest, Signature),
}

/// An event for logs and metrics. The protocol does not depend on it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// We wish for a later view, but keep voting in this one.
    ViewWished {
        /// The view wished for.
        view: View,
        /// Why we want the current view to end.
        reason: Reason,
    },
    /// A quorum wishes for a later view. We send a view change and stop voting in earlier views.
    ViewChangeStarted {
        /// The view asked for.
        view: View,
        /// Why we wanted the previous view to end.
        reason: Reason,
    },
    /// We have started voting in a view.
    ViewEntered {
        /// The view that we now vote in.
        view: View,
        /// The index of that view's primary.
        primary: ReplicaIndex,
    },
    /// In a cluster of three, we start to vote although one peer has not told us what it knows of our earlier votes.
    RecalledWithout {
        /// The peer that has not answered.
        peer: ReplicaIndex,
    },
    /// The primary's proposal is not acceptable at the moment.
    ProposalRefused {
        /// The sequence that the proposal is for.
        sequence: Sequence,
        /// Why we cannot accept the proposal.
        why: &'static str,
    },
    /// A peer sent something that no correct replica sends. Count it per peer, and rate-limit any logging.
    PeerMisbehaved {
        /// The index of the peer that sent the message.
        peer: ReplicaIndex,
        /// What it sent.
        what: &'static str,
    },
    /// An envelope was dropped.
    SubmissionDropped {
        /// The node that the envelope names as its origin.
        origin: NodeId,
        /// The origin's incarnation, from the envelope's header.
        incarnation: u64,
        /// The envelope's number within that incarnation.
        number: u64,
        /// Why the envelope was dropped.
        why: &'static str,
    },
    /// The shell has broken its contract; the input was ignored.
    ShellMisbehaved(&'static str),
}

/// Why a view should end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// A proposal was not executed in time.
    Execution,
    /// An executed block did not get a stable checkpoint in time.
    Coverage,
    /// A submission was not executed in time.
    Submission,
    /// The requested view did not start in time.
    NewView,
    /// More than f other replicas wish for a later view.
    Joined,
    /// We may have lost our votes in this view, so we cannot vote on the next sequences.
    Loss,
    /// The primary has given up its view.
    HandOver,
    /// The primary of view 0 has asked for the view back.
    Reclaim,
}
