//! The *head* of a ledger is its latest state without the history.
//!
//! The head is enough to execute and sign further blocks. A replica that is far behind can therefore vote again as soon
//! as it has the head, while its ledger is still fetching the missing blocks. The replica need not trust the peer that
//! sent the head, because a quorum has certified the whole state, including the state machine's.

use super::chain::{Tip, decode_agreed};
use super::error::ApplyError;
use super::execute::Executing;
use super::reader::Reader;
use super::rows::{AppliedRow, Totals};
use crate::state_machine::{BeginError, Cluster, Snapshot as MachineState, StateMachine};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;
use waybill_types::checkpoint::CertificateError;
use waybill_types::{
    Body, Certificate, Checkpoint, Codec, Header, Height, LedgerId, Membership, NodeId, PublicKey, codec_struct,
};

/// A ledger's state at a certified height, as sent between nodes.
#[derive(Clone, Debug)]
pub(super) struct Snapshot {
    pub certificate: Certificate,
    pub header: Header,
    pub tip: Tip,
    pub state_machine: MachineState,
}
codec_struct!(Snapshot { certificate, header, tip, state_machine });

/// The newest certified state, kept for peers that ask for a snapshot.
#[derive(Debug)]
pub(super) struct Certified {
    pub certificate: Arc<Certificate>,
    pub header: Header,
    pub applied: Arc<AppliedRow>,
}

/// Why a snapshot is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotError {
    /// The snapshot does not decode, or its epochs are not consecutive.
    #[error("it is not a valid snapshot")]
    Garbled,
    /// The snapshot belongs to a different ledger.
    #[error("it belongs to a different ledger or cluster")]
    OtherLedger,
    /// No quorum of the expected epoch has signed its checkpoint.
    #[error("its certificate is invalid: {0}")]
    Certificate(#[from] CertificateError),
    /// The named part does not match the checkpoint.
    #[error("its {0} is not what was certified")]
    Altered(&'static str),
    /// A proof in a cut is missing or invalid.
    #[error("it does not prove {0}")]
    Unproved(&'static str),
}

/// The result of applying one block to a head.
#[derive(Clone, Debug)]
pub struct Advanced {
    /// The block's header.
    pub header: Header,
    /// The state to sign, if a checkpoint falls here.
    pub checkpoint: Option<Checkpoint>,
    /// Whether the configuration changed, and with it possibly the origins.
    pub config_changed: bool,
}

/// A chain that continues from a snapshot.
#[derive(Debug)]
pub struct Head {
    pub(super) tip: Tip,
    pub(crate) state_machine: StateMachine,
    checkpoint_interval: u64,
}

impl Reader {
    /// Encodes the newest certified state for a peer that is far behind. Returns `None` until a checkpoint has been
    /// certified since the ledger was opened.
    pub fn snapshot(&self) -> Option<Bytes> {
        let certified = self.shared.overlay.read().certified.clone()?;
        let Certified { certificate, header, applied } = &*certified;
        let mut out = Vec::new();
        // In the order of `Snapshot`'s fields.
        certificate.encode(&mut out);
        header.encode(&mut out);
        applied.tip.encode(&mut out);
        applied.state_machine.encode(&mut out);
        Some(out.into())
    }

    /// Continues from a peer's snapshot of this ledger, which a quorum of `membership` must have certified.
    pub fn follow(
        &self,
        snapshot: &Bytes,
        membership: &Membership,
        checkpoint_interval: u64,
    ) -> Result<(Head, Certificate), SnapshotError> {
        let snapshot = Snapshot::from_bytes(snapshot).map_err(|_| SnapshotError::Garbled)?;
        snapshot.verify(self.ledger(), self.shared.ordered_by(), membership, checkpoint_interval)
    }
}

impl Snapshot {
    /// Checks that the snapshot belongs to this ledger, and that a quorum of `membership` has certified it.
    pub fn verify(
        self,
        ledger: LedgerId,
        ordered_by: Cluster,
        membership: &Membership,
        checkpoint_interval: u64,
    ) -> Result<(Head, Certificate), SnapshotError> {
        let Snapshot { certificate, header, tip, state_machine } = self;
        let checkpoint = &certificate.checkpoint;
        let here = (ordered_by.network, ledger, ordered_by.id);
        if (checkpoint.network, checkpoint.ledger, checkpoint.cluster) != here
            || (tip.network, tip.ledger, tip.cluster) != here
        {
            return Err(SnapshotError::OtherLedger);
        }
        certificate.verify(membership)?;
        let mut state_machine = StateMachine::restore(ordered_by, state_machine).ok_or(SnapshotError::Garbled)?;
        let parts = [
            // The header commits to the offset, time and tree root. The tree's size alone would not pin down the
            // frontier.
            ("header", header.hash() == checkpoint.head && header.height == checkpoint.height),
            ("chain", (tip.height, tip.head, tip.time_ms) == (header.height, checkpoint.head, header.time_ms)),
            ("next offset", tip.next_offset == header.next_offset),
            ("tree", (tip.tree.size(), tip.tree.root()) == (checkpoint.tree_size, checkpoint.tree_root)),
            ("state", state_machine.state_root(&tip.origins) == checkpoint.state_root),
        ];
        if let Some((altered, _)) = parts.iter().find(|(_, same)| !same) {
            return Err(SnapshotError::Altered(altered));
        }
        Ok((Head { tip, state_machine, checkpoint_interval: checkpoint_interval.max(1) }, certificate))
    }
}

impl Head {
    /// An empty chain whose first block will be `first_body`.
    pub(crate) fn before(first_body: &Bytes, ledger: LedgerId, ordered_by: Cluster) -> Result<Self, ApplyError> {
        let config = decode_agreed(first_body)?.config.ok_or(BeginError::Missing)?;
        let tip = Tip::new(ordered_by.network, ledger, ordered_by.id);
        Ok(Head { tip, state_machine: StateMachine::begin(ordered_by, ledger, config)?, checkpoint_interval: u64::MAX })
    }

    /// Executes the next body that a quorum has agreed on. After an error nothing has changed.
    pub fn apply(&mut self, sequence: Height, body: &Bytes) -> Result<Advanced, ApplyError> {
        if self.tip.height.checked_add(1) != Some(sequence) {
            return Err(ApplyError::OutOfOrder { height: self.tip.height, got: sequence });
        }
        let rules = self.state_machine.rules();
        if !rules.are_known() {
            return Err(ApplyError::NewerRules(rules));
        }
        let decoded = decode_agreed(body)?;
        let checkpoint_falls = decoded.asks_checkpoint() || sequence.is_multiple_of(self.checkpoint_interval);
        self.state_machine.begin_block(self.tip.time_ms.max(decoded.proposed_time_ms));
        // A head does not serve entries, so their totals do not matter.
        let mut executing = Executing::new(&mut self.state_machine, self.tip.ledger, Totals::default(), 0);
        let header = match self.tip.advance(Body::digest(body), decoded, &mut executing) {
            Ok(header) => header,
            Err(never) => match never {},
        };
        let config_changed = executing.finish().config_changed;
        self.state_machine.end_block(sequence, header.time_ms);
        let checkpoint = checkpoint_falls.then(|| checkpoint(&self.tip, &mut self.state_machine, &header));
        Ok(Advanced { header, checkpoint, config_changed })
    }

    /// Where the chain ends.
    pub fn tip(&self) -> &Tip {
        &self.tip
    }

    /// The replicas that sequence the next block.
    pub fn membership(&self) -> &Arc<Membership> {
        &self.state_machine.terms().current().membership
    }

    /// The nodes that may submit: see [`Partition::origins`](super::Partition::origins).
    pub fn origins(&self) -> BTreeMap<NodeId, PublicKey> {
        self.state_machine.origins()
    }
}

/// Builds the checkpoint that replicas sign for the last block of a chain.
pub(super) fn checkpoint(tip: &Tip, state_machine: &mut StateMachine, header: &Header) -> Checkpoint {
    Checkpoint {
        network: tip.network,
        ledger: tip.ledger,
        cluster: tip.cluster,
        // Use the block's own epoch rather than the current one, because this block may just have ended its epoch.
        epoch: state_machine.terms().at(header.height).membership.epoch,
        height: header.height,
        head: tip.head,
        time_ms: header.time_ms,
        tree_size: header.tree_size,
        tree_root: header.tree_root,
        state_root: state_machine.state_root(&tip.origins),
    }
}
