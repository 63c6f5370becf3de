//! A connector gets its identity, its tasks and its access to the ledgers from its node, through the types in this
//! module.

use std::fmt;
use std::ops::RangeInclusive;
use std::sync::Arc;
use tracing::Span;
use waybill_identity::{Directory, Identity};
use waybill_ledger::findings::Findings;
use waybill_tasks::{BoxFuture, Tasks};
use waybill_types::sealing::SealingKey;
use waybill_types::{Commitment, Height, LedgerEntry, LedgerId, NetworkId, NodeId, Offset, OrgId};

/// This connector's identity and its view of the network.
#[derive(Clone, Debug)]
pub struct NetworkContext {
    /// The identity of the connector's node, with its keys.
    pub identity: Arc<Identity>,
    /// The network's nodes.
    pub directory: Arc<Directory>,
    /// The id of the network that the node belongs to.
    pub network: NetworkId,
    /// The tasks within which the connector runs. Stop them only after the connector's `shutdown`. An earlier stop
    /// loses no acknowledged batch and no evidence, but it fails the writes to a bucket or a database that are under
    /// way.
    pub tasks: Tasks,
}

/// A copy of a batch that a connector has obtained.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchCopy {
    /// The ledger of the batch's partition.
    pub ledger: LedgerId,
    /// The batch's first offset.
    pub first: Offset,
    /// The batch's last offset.
    pub last: Offset,
    /// How often the batch had been rewritten when the copy was asked for.
    pub revision: usize,
    /// The commitment of the copied payload. A rewritten batch has had several payloads.
    pub commitment: Commitment,
}

/// Whether a copy should still be stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// The copy is still needed.
    Kept,
    /// The batch or its topic is deleted.
    Deleted,
    /// The batch was rewritten while the copy was in flight.
    Rewritten,
    /// The batch, or some records in this copy, were erased: its bytes must be destroyed everywhere.
    Erased,
    /// An operator has dropped this partner's topic.
    Declined,
}

/// How the connector writes evidence to its node's ledgers and looks it up.
pub trait NodeLedgers: Send + Sync + 'static {
    /// Submits ledger entries in the name of this connector's node.
    ///
    /// Resolves once the ledger entries are handed on. Until then the next report waits, and eventually pulls do too.
    /// An implementation must therefore not wait for a stuck ledger, which would block the reports for all others.
    fn report(&self, entries: Vec<(LedgerId, LedgerEntry)>) -> BoxFuture<'_, ()>;

    /// Submits our signatures for batches of one ledger. Resolves to true when each signature is on the ledger, or can
    /// never be accepted and has raised an alert. If it resolves to false, the connector submits the same entries
    /// again. Calls for one ledger do not overlap.
    fn submit_receipts(&self, ledger: LedgerId, entries: Vec<LedgerEntry>) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            self.report(entries.into_iter().map(|entry| (ledger, entry)).collect()).await;
            true
        })
    }

    /// Resolves when the blocks that our replicas have executed would survive a power cut.
    fn sync_blocks(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }

    /// Returns `None` if evidence about this offset is due now. Otherwise it returns a future that resolves when the
    /// evidence is due, to a guard that the caller must hold until the evidence is reported.
    fn defer(&self, _ledger: LedgerId, _offset: Offset) -> Option<BoxFuture<'static, Box<dyn Send>>> {
        None
    }

    /// The organisations that state on the ledger that they verified and stored the batch at this offset.
    fn received_by(&self, ledger: LedgerId, offset: Offset) -> Vec<OrgId>;

    /// The ranges among these offsets that our own organisation has signed for, in order. The newest may be missing.
    fn received(&self, _ledger: LedgerId, _offsets: RangeInclusive<Offset>) -> Vec<RangeInclusive<Offset>> {
        Vec::new()
    }

    /// Whether partners' batches of a ledger must not be handed out yet, because they may come from a backup and have
    /// been erased since. Must not block.
    fn withholds_received(&self, _ledger: LedgerId) -> bool {
        false
    }

    /// Whether our own batches of a ledger must not be handed out either. Must not block.
    fn withholds_sent(&self, _ledger: LedgerId) -> bool {
        false
    }

    /// Returns another node of the sender that would deliver the batch at this offset sooner than `holder`, if there is
    /// one.
    fn better_source(&self, _ledger: LedgerId, _offset: Offset, _holder: NodeId) -> Option<NodeId> {
        None
    }

    /// Whether a node is connected to ours, and responds.
    fn is_reachable(&self, _node: NodeId) -> bool {
        true
    }

    /// Whether the round trip to a node is so long that it dominates the time that a pull takes.
    fn is_far(&self, _node: NodeId) -> bool {
        false
    }

    /// Returns the other nodes of our organisation that store payloads. The list is empty until all our nodes run a
    /// release that accepts copies.
    fn copy_takers(&self) -> Vec<NodeId> {
        Vec::new()
    }

    /// Returns how many nodes count for the majority of copies, among this one and these
    /// [takers](Self::copy_takers). A new node takes copies before it counts.
    fn counted_nodes(&self, takers: &[NodeId]) -> usize {
        1 + takers.len()
    }

    /// Whether a node is known to run release 0.2 or earlier, which accepts only batches without labels.
    fn lacks_labels(&self, _node: NodeId) -> bool {
        false
    }

    /// Our replica's last executed block, and where its log ends. Must not block.
    fn position(&self, _ledger: LedgerId) -> (Height, Offset) {
        (0, 0)
    }

    /// The version of a ledger's configuration, which says who may read. Must not block.
    fn config_version(&self, _ledger: LedgerId) -> u32 {
        0
    }

    /// Whether a ledger's topic is deleted.
    fn is_deleted(&self, _ledger: LedgerId) -> bool {
        false
    }

    /// Whether the ledger records signed pull requests whole, so that the connector need not keep them.
    fn records_requests(&self, _ledger: LedgerId) -> bool {
        false
    }

    /// Whether a `Receive` on this ledger has the root of its commitments.
    fn records_commitments(&self, _ledger: LedgerId) -> bool {
        false
    }

    /// Returns the offsets covered by the `Receive` with which an organisation has signed for the batch at this offset.
    /// Returns `None` if there is no such entry, or if the entry is false and so would appear in no receipt.
    fn truly_received(&self, _ledger: LedgerId, offset: Offset, _receiver: &OrgId) -> Option<RangeInclusive<Offset>> {
        Some(offset..=offset)
    }

    /// The key that a node has published for sealed topics.
    fn sealing_key(&self, _node: NodeId) -> Option<SealingKey> {
        None
    }

    /// Whether this node and `node` may exchange a ledger's data keys without a published sealing key. The nodes of one
    /// organisation may, so that its sealed topics do not depend on the system ledger.
    fn trusts_unpublished_key(&self, _ledger: LedgerId, _node: NodeId) -> bool {
        false
    }

    /// The commitment that the batch at this offset was sent with, if that was under rules 0.1.
    fn sent_under_first_rules(&self, _ledger: LedgerId, _offset: Offset) -> Option<Commitment> {
        None
    }

    /// How many bytes of a partner's batches this node may store. Must not block.
    fn budget_bytes(&self, _sender: &OrgId) -> u64 {
        u64::MAX
    }

    /// The span that names a ledger's topic and partition in the log.
    fn span_of(&self, _ledger: LedgerId) -> Span {
        Span::current()
    }

    /// Where failed checks are reported.
    fn findings(&self) -> Findings {
        Findings::default()
    }

    /// Returns whether the ledger, as it is now, still wants this copy to be stored.
    fn fate(&self, copy: BatchCopy) -> Fate;
}

impl fmt::Debug for dyn NodeLedgers {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("NodeLedgers")
    }
}
