//! The global ledger holds the certified blocks of all of the network's ledgers, on every node of the core.
//!
//! This is the state machine of a Raft group that spans those nodes and carries [`Command`]s. Raft only tolerates
//! crashes, so nothing that it delivers is trusted. Blocks are accepted only if they continue their ledger's chain and
//! a quorum of that ledger's replicas has certified them. The replicas are determined from data that is already applied
//! (the genesis, the system ledger's blocks and the ledger's own reconfigurations), so every node decides alike. A
//! rejected command is counted and answered with a reason, and changes nothing else. A Byzantine member of the Raft
//! group can cause delay, but cannot forge anything.
//!
//! A node does not wait for Raft to deliver a ledger that it keeps itself: it [feeds](feed) the same certified blocks
//! directly into its copy, and then [shares](sharing) them. The blocks of its organisation's private topics arrive only
//! by feeding, as does everything in a member's copy.
//!
//! For topics with `waybill.visibility=parties` (*parties-only* ledgers), commands carry only headers and certificates:
//! see [`parties`].
//!
//! A hidden member has only an [`extract`] of the system ledger.
//!
//! # What is kept
//! The global ledger stores blocks, certificates, each chain's tip, the hashes of the Merkle trees, and all topics
//! including deleted ones. For receipts and audits there are indices of sends, deliveries, equivocations and
//! reconfigurations. Each command is written in one atomic batch with Raft's log id, so after a crash Raft resumes from
//! what the archive really holds.
//!
//! Each node may [cut](GlobalLedger::cut) the blocks of deleted batches off its own copy, and later
//! [forget](GlobalLedger::forget) the evidence that the cut has kept.

mod anchor;
mod before_cut;
mod command;
mod countersigned;
mod cut;
mod decisions;
mod deletions;
mod deliveries;
mod epochs;
mod equivocations;
mod extract;
mod feed;
mod forget;
mod hashes;
pub(crate) mod keys;
mod memory;
mod news;
mod one_sided;
mod own;
mod parties;
#[cfg(feature = "fuzzing")]
mod probes;
mod rows;
mod sharing;
mod sift;
mod sizes;
mod snapshot;
mod spans;
mod stage;
mod system_leaves;
mod view;
mod walk;

pub use before_cut::{CopiedRow, ImportBeforeCut, RowsBeforeCut};
pub use command::{
    ANCHOR_BYTES_MAX, Anchor, Answer, BLOCKS_PER_ANCHOR_MAX, Command, Headers, Reason, Rejected, Skip, Succession,
};
pub use cut::{CutError, CutLimits};
pub use decisions::DecisionSearch;
pub use deletions::{Deletions, DeletionsWanted, ProvedDeletions};
pub use deliveries::{Covered, SentBatch};
pub use epochs::KnownEpoch;
pub use equivocations::RecordedEquivocation;
pub use extract::{CheckedListing, Completeness, EARLIER_CONTRACTS, ExtractError, Listing, ListingWanted};
pub use forget::Forgotten;
pub use news::News;
pub use rows::KnownTopic;
pub use snapshot::SnapshotError;
pub use spans::Span;
pub use view::LedgerView;
pub use walk::Walk;

use crate::epochs::wanted_rules;
use crate::findings::Findings;
use crate::genesis::Genesis;
use crate::keyring::Keyring;
use crate::partition::{BlockRow, ReadError, Tip};
use crate::scrutiny::Scrutiny;
use crate::state_machine::SystemState;
use bytes::Bytes;
use keys::Key;
use memory::Memory;
use parking_lot::{Mutex, RwLock};
use stage::Stage;
use std::collections::BTreeMap;
use std::sync::Arc;
use waybill_storage::archive::Archive;
use waybill_storage::fault::{Cause, Diagnose};
use waybill_storage::table::TableError;
use waybill_types::{
    Block, Certificate, Codec, DecodeError, Epoch, Header, Height, Leaf, LedgerId, NetworkChange, NetworkId, Offset,
    Rules,
};

/// Called with the directory after each block of the system ledger and each change of the home, and after each
/// reconfiguration of a ledger.
pub type Watcher = Box<dyn Fn(&Arc<SystemState>, Option<&[LedgerId]>) + Send + Sync>;

/// Why the global ledger cannot continue. Never caused by a bad command.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The archive cannot be read or written.
    #[error(transparent)]
    Archive(#[from] TableError),
    /// A stored row does not decode. Delete the node's derived state, and Raft will deliver it again.
    #[error("the stored global ledger is damaged at {what}: {error}")]
    Corrupt {
        /// Which row.
        what: String,
        /// What is wrong with it.
        error: DecodeError,
    },
    /// The stored data belongs to a different network.
    #[error("the stored global ledger belongs to a different network")]
    OtherNetwork,
    /// The network follows rules that this build does not support. The stored data is left unchanged.
    #[error("{}", .0.needed_by("the network"))]
    NewerRules(Rules),
    /// The genesis has no organisations.
    #[error("the genesis has no organisations")]
    EmptyGenesis,
}

impl Diagnose for StoreError {
    fn diagnose(&self) -> Cause {
        match self {
            StoreError::Archive(error) => error.diagnose(),
            StoreError::Corrupt { .. } => Cause::ArchiveDamaged,
            StoreError::NewerRules(_) => Cause::OtherFormat,
            StoreError::OtherNetwork | StoreError::EmptyGenesis => Cause::Unknown,
        }
    }
}

impl From<ReadError> for StoreError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Archive(error) => StoreError::Archive(error),
            ReadError::Corrupt(what) => StoreError::Corrupt { what: "a row".into(), error: DecodeError::Invalid(what) },
        }
    }
}

impl StoreError {
    /// The error for a block or certificate that should be stored but is missing.
    pub fn missing(ledger: LedgerId, height: Height) -> Self {
        StoreError::Corrupt { what: format!("{ledger} at {height}"), error: DecodeError::Invalid("it is missing") }
    }
}

/// The global ledger's state machine. All methods take `&self`; commands are applied one at a time, readers see whole
/// commands only.
#[derive(derive_more::Debug)]
#[debug("GlobalLedger({} ledgers)", memory.read().ledgers.len())]
pub struct GlobalLedger {
    archive: Archive,
    genesis: Arc<Genesis>,
    network: NetworkId,
    /// Held while a command is applied.
    writer: Mutex<()>,
    /// Held while writing a snapshot and while moving a cut, because a snapshot needs all blocks after the cuts that it
    /// contains.
    cutting: Mutex<()>,
    memory: RwLock<Memory>,
    /// Why a row of a deleted topic could not be read.
    damage: Mutex<Option<StoreError>>,
    watchers: Mutex<Vec<Watcher>>,
    findings: Findings,
    scrutiny: Scrutiny,
    /// Held while countersignatures are merged.
    countersigning: Mutex<()>,
    audience: Mutex<extract::Audience>,
    /// The changes of the network in the system ledger's blocks up to a height.
    changes: Mutex<(Height, Vec<NetworkChange>)>,
}

impl GlobalLedger {
    /// Opens the global ledger of the genesis' network, with whatever `archive` already holds. The archive may be
    /// shared: only the global ledger's range of [`crate::keys`] is touched.
    pub fn open(archive: Archive, genesis: Arc<Genesis>) -> Result<Self, StoreError> {
        let network = genesis.network_id();
        let config = genesis.system_body().config.ok_or(StoreError::EmptyGenesis)?;
        let stage = Stage::new(&archive);
        match stage.get::<NetworkId>(&Key::Network)? {
            Some(stored) if stored != network => return Err(StoreError::OtherNetwork),
            Some(_) => {}
            None => {
                archive.write([(Key::Network.encode(), Some(network.to_bytes().into()))]);
            }
        }
        let system = Arc::new(SystemState::new(Arc::new(config)));
        let mut memory = Memory {
            applied: stage.get(&Key::Applied)?,
            ledgers: BTreeMap::new(),
            topics: BTreeMap::new(),
            home_topics: BTreeMap::new(),
            ledgered: system.clone(),
            shared: system.clone(),
            extract: Arc::default(),
            home: Arc::default(),
            local_decisions: None,
            lost: None,
            own_erasures: Arc::default(),
            standpoint: None,
            system,
            revision: 0,
            epochs: BTreeMap::new(),
            rejected_elsewhere: stage.get(&Key::RejectedElsewhere)?.unwrap_or(0),
        };
        // Load the system ledger first. Under newer rules the other rows may mean something else, and only the system
        // ledger says which topics are deleted.
        stage.get(&Key::Ledger(LedgerId::SYSTEM))?.into_iter().for_each(|row| memory.know_ledger(row));
        let epochs = |epoch| Key::Epoch(LedgerId::SYSTEM, epoch);
        for row in stage::stored::<KnownEpoch>(&archive, &epochs(0), &epochs(Epoch::MAX)) {
            let (_, epoch) = row?;
            wanted_rules(&epoch.term.left).map_or(Ok(()), check_rules)?;
            memory.know_epoch(Arc::new(epoch));
        }
        let ledger = GlobalLedger {
            archive,
            scrutiny: Scrutiny::new(Keyring::new(&genesis.founding())),
            countersigning: Mutex::new(()),
            audience: Mutex::default(),
            changes: Mutex::default(),
            genesis,
            network,
            writer: Mutex::new(()),
            cutting: Mutex::new(()),
            memory: RwLock::new(memory),
            damage: Mutex::new(None),
            watchers: Mutex::new(Vec::new()),
            findings: Findings::default(),
        };
        ledger.load_local_decisions()?;
        let first = ledger.system();
        let shared_height = ledger.shared_height(LedgerId::SYSTEM);
        let shared = ledger.replay_system(&first, 1..=shared_height)?;
        let ledgered = ledger.replay_system(&shared, shared_height + 1..=ledger.whole_height(LedgerId::SYSTEM))?;
        ledger.scrutiny.follow(ledgered.rules());
        let mut memory = ledger.memory.write();
        memory.shared = shared;
        memory.ledgered = ledgered;
        memory.renew_directory();
        memory.load_living(&Stage::new(&ledger.archive))?;
        drop(memory);
        ledger.load_extract()?;
        Ok(ledger)
    }

    /// Makes the global ledger report forged blocks to `findings`.
    pub fn reporting_to(self, findings: Findings) -> Self {
        GlobalLedger { scrutiny: self.scrutiny.reporting_to(findings.clone()), findings, ..self }
    }

    /// The keys that roots have certified, and the checks of blocks against them.
    pub fn scrutiny(&self) -> &Scrutiny {
        &self.scrutiny
    }

    /// Applies an encoded [`Command`] and returns the encoded [`Answer`]. `index` is Raft's log id and is opaque here
    /// (it may include Raft's membership). It is stored atomically with the command, and included in snapshots. An
    /// error is fatal for the node.
    pub fn apply(&self, index: &[u8], command: &Bytes) -> Result<Bytes, StoreError> {
        let _one_at_a_time = self.writer.lock();
        let decoded = if command.len() <= ANCHOR_BYTES_MAX { Command::from_bytes(command).ok() } else { None };
        let answer = self.apply_decoded(Some(index), decoded)?;
        Ok(answer.to_bytes())
    }

    /// Records Raft's log id for an entry that carries no command, such as a blank entry or a membership change.
    pub fn advance(&self, index: &[u8]) {
        let _one_at_a_time = self.writer.lock();
        let index = Bytes::copy_from_slice(index);
        self.archive.write([(Key::Applied.encode(), Some(index.to_bytes().into()))]);
        self.memory.write().applied = Some(index);
    }

    /// Raft's log id as of the last command that was applied.
    pub fn applied(&self) -> Option<Bytes> {
        self.memory.read().applied.clone()
    }

    /// Makes everything that was applied durable. Raft must not purge log entries before this has returned.
    pub fn flush(&self) -> Result<(), StoreError> {
        Ok(self.archive.flush()?)
    }

    /// The network's genesis.
    pub fn genesis(&self) -> &Arc<Genesis> {
        &self.genesis
    }

    /// The tip of a ledger's whole blocks, or `None` if none are stored.
    pub fn head(&self, ledger: LedgerId) -> Option<Tip> {
        let row = self.row(ledger)?;
        (row.tip.height > 0).then(|| row.tip.clone())
    }

    /// The offset after the last batch in a ledger's whole blocks, all of which are certified. It is 0 if none are
    /// stored.
    pub fn certified_end(&self, ledger: LedgerId) -> Offset {
        self.head(ledger).map_or(0, |tip| tip.next_offset)
    }

    /// A ledger's latest known height, or 0 before its first block. For a parties-only ledger the blocks may be
    /// missing, as may those of the system ledger at a hidden member: see [`whole_height`](Self::whole_height).
    pub fn height(&self, ledger: LedgerId) -> Height {
        let extract = (ledger == LedgerId::SYSTEM).then(|| self.extract_in_use()).flatten();
        extract.map_or_else(|| self.row(ledger).map_or(0, |row| row.height()), |extract| extract.height())
    }

    /// Every ledger that has blocks here and is not [deleted](Self::deleted_ledgers), with its height.
    pub fn ledgers(&self) -> Vec<(LedgerId, Height)> {
        let memory = self.memory.read();
        let heights = memory.ledgers.values().map(|row| (row.tip.ledger, row.height()));
        heights.filter(|(_, height)| *height > 0).collect()
    }

    /// How many commands about this ledger were rejected.
    pub fn rejected(&self, ledger: LedgerId) -> u64 {
        self.row(ledger).map_or(0, |row| row.rejected)
    }

    /// How many commands for unknown ledgers were rejected.
    pub fn rejected_elsewhere(&self) -> u64 {
        self.memory.read().rejected_elsewhere
    }

    /// A counter that changes whenever any ledger changes on this node.
    pub fn revision(&self) -> u64 {
        self.memory.read().revision
    }

    /// Organisations, nodes and topics as of the system ledger's blocks here, [with our home](SystemState::with_home).
    pub fn system(&self) -> Arc<SystemState> {
        self.memory.read().system.clone()
    }

    /// The system ledger's height, which increases whenever the system state may have changed.
    pub fn system_version(&self) -> u64 {
        self.height(LedgerId::SYSTEM)
    }

    /// Calls `watcher` with the current state, and then after each change, in order, on the thread that made the
    /// change. The watcher is also called when a ledger's replicas change ([`GlobalLedger::membership_of`]), and its
    /// second argument then lists those ledgers. That argument is `None` if anything besides the state may have
    /// changed. The watcher must return quickly and must not call `subscribe`.
    pub fn subscribe(&self, watcher: Watcher) {
        let mut watchers = self.watchers.lock();
        watcher(&self.system(), None);
        watchers.push(watcher);
    }

    fn notify(&self, ledgers: Option<&[LedgerId]>) {
        let watchers = self.watchers.lock();
        let system = self.system();
        watchers.iter().for_each(|watcher| watcher(&system, ledgers));
    }

    /// Whether we have stored a different header at this header's height.
    fn differs(&self, ledger: LedgerId, header: &Header) -> Result<bool, StoreError> {
        Ok(self.header(ledger, header.height)?.is_some_and(|ours| ours != *header))
    }

    /// A block's header, even if the block itself is not stored.
    pub fn header(&self, ledger: LedgerId, height: Height) -> Result<Option<Header>, StoreError> {
        match Stage::new(&self.archive).get(&Key::Header(ledger, height))? {
            Some(header) => Ok(Some(header)),
            None => Ok(self.block(ledger, height)?.map(|block| block.header)),
        }
    }

    /// Returns the block at a height, or `None` if this node does not have the whole block.
    pub fn block(&self, ledger: LedgerId, height: Height) -> Result<Option<Block>, StoreError> {
        Ok(self.block_row(ledger, height)?.map(|row| row.block))
    }

    fn block_row(&self, ledger: LedgerId, height: Height) -> Result<Option<BlockRow>, StoreError> {
        // The partition on this node may have written blocks that have not been anchored yet.
        if height > self.whole_height(ledger) {
            return Ok(None);
        }
        Stage::new(&self.archive).get(&Key::Block(ledger, height))
    }

    /// Returns the leaves of a block, in order. For the system ledger, a hidden member has only the leaves that concern
    /// it.
    pub fn leaves(&self, ledger: LedgerId, height: Height) -> Result<Option<Vec<Leaf>>, StoreError> {
        match (ledger == LedgerId::SYSTEM).then(|| self.extract_in_use()).flatten() {
            Some(extract) if height > extract.height() => Ok(None),
            Some(extract) => Ok(Some(extract.leaves().filter(|leaf| leaf.height == height).cloned().collect())),
            None => self.stored_leaves(ledger, height),
        }
    }

    fn stored_leaves(&self, ledger: LedgerId, height: Height) -> Result<Option<Vec<Leaf>>, StoreError> {
        let leaves = self.block_row(ledger, height)?.map(|row| row.leaves());
        leaves.transpose().map_err(|_| StoreError::missing(ledger, height))
    }

    /// The whole blocks from a height on, in order, read as the iterator advances.
    pub fn blocks(&self, ledger: LedgerId, from: Height) -> impl Iterator<Item = Result<Block, StoreError>> + '_ {
        let end = self.whole_height(ledger);
        (from.max(1)..=end)
            .map(move |height| self.block(ledger, height)?.ok_or_else(|| StoreError::missing(ledger, height)))
    }

    /// The certificate of a height, if one was anchored there.
    pub fn certificate(&self, ledger: LedgerId, height: Height) -> Result<Option<Certificate>, StoreError> {
        Stage::new(&self.archive).get(&Key::Certificate(ledger, height))
    }

    /// The certificate for a ledger's last stored block.
    pub fn latest_certificate(&self, ledger: LedgerId) -> Result<Option<Certificate>, StoreError> {
        self.certificate(ledger, self.height(ledger))
    }

    /// One ledger's blocks as a source of receipts.
    pub fn view(&self, ledger: LedgerId) -> LedgerView<'_> {
        LedgerView::new(self, ledger)
    }
}

fn check_rules(rules: Rules) -> Result<(), StoreError> {
    if rules.are_known() { Ok(()) } else { Err(StoreError::NewerRules(rules)) }
}
