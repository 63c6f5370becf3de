//! What a connector gets from its node: its identity, its tasks, and access to the ledgers.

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
    /// Its node's keys.
    pub identity: Arc<Identity>,
    /// The network's nodes.
    pub directory: Arc<Directory>,
    /// The network.
    pub network: NetworkId,
    /// Where the connector's tasks run. Stop these only after its `shutdown`: an earlier stop loses nothing that was
    /// acknowledged and no evidence, but writes to a bucket or a database that are under way fail.
    pub tasks: Tasks,
}

/// A copy of a batch that a connector has obtained.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchCopy {
    /// The partition.
    pub ledger: LedgerId,
    /// The batch's first offset.
    pub first: Offset,
    /// Its last offset.
    pub last: Offset,
    /// How often the batch had been rewritten when the copy was asked for.
    pub revision: usize,
    /// Which of the batch's payloads it is.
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
    /// Resolves once the ledger entries are handed on. Until then the next report waits, and eventually pulls do too. An
    /// implementation must therefore not wait for a stuck ledger, which would block the reports for all others.
    fn report(&self, entries: Vec<(LedgerId, LedgerEntry)>) -> BoxFuture<'_, ()>;

    /// Submits our signatures for batches of one ledger. Resolves to true when each is on the ledger, or never can be
    /// and has raised an alert. After false, the same entries are submitted again. Calls for one ledger do not overlap.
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

    /// `None` if evidence about this offset is due now. Otherwise it resolves when that is so, to what must be kept until the
    /// evidence is reported.
    fn defer(&self, _ledger: LedgerId, _offset: Offset) -> Option<BoxFuture<'static, Box<dyn Send>>> {
        None
    }

    /// The organisations that state on the ledger that they verified and stored the batch at this offset.
    fn received_by(&self, ledger: LedgerId, offset: Offset) -> Vec<OrgId>;

    /// The ranges among these offsets that our own organisation has signed for, in order. The newest may be missing.
    fn received(&self, _ledger: LedgerId, _offsets: RangeInclusive<Offset>) -> Vec<RangeInclusive<Offset>> {
        Vec::new()
    }

    /// Whether partners' batches of a ledger must not be handed out yet: they may be from a backup, and erased since. Must not block.
    fn withholds_received(&self, _ledger: LedgerId) -> bool {
        false
    }

    /// Another node of the sender from which the batch at this offset comes sooner than from `holder`.
    fn better_source(&self, _ledger: LedgerId, _offset: Offset, _holder: NodeId) -> Option<NodeId> {
        None
    }

    /// Whether a node is connected to ours, and responds.
    fn is_reachable(&self, _node: NodeId) -> bool {
        true
    }

    /// Whether the round trip to a node is so long that it, and not the work, decides how long a pull takes.
    fn is_far(&self, _node: NodeId) -> bool {
        false
    }

    /// The other nodes of our organisation that store payloads. None until all its nodes run a release that takes copies.
    fn copy_takers(&self) -> Vec<NodeId> {
        Vec::new()
    }

    /// Whether a node is known to run a release up to 0.2, which takes batches without labels only.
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

    /// The offsets of the `Receive` with which an organisation has signed for the batch at this offset. `None` if it is false, and so
    /// would be in no receipt.
    fn truly_received(&self, _ledger: LedgerId, offset: Offset, _receiver: &OrgId) -> Option<RangeInclusive<Offset>> {
        Some(offset..=offset)
    }

    /// The key that a node has published for sealed topics.
    fn sealing_key(&self, _node: NodeId) -> Option<SealingKey> {
        None
    }

    /// Whether this node and another exchange a ledger's keys without a published one, as those of one organisation do. So its
    /// sealed topics need no system ledger.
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

    /// What the ledger says of a copy now.
    fn fate(&self, copy: BatchCopy) -> Fate;
}

impl fmt::Debug for dyn NodeLedgers {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("NodeLedgers")
    }
}
