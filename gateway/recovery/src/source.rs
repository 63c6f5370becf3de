//! Reads the source that a successor is made from. That is either a backup, decrypted with the root, or what
//! `waybill recover` has found on the node's own disk.

mod evidence;

use super::later_nodes::LaterNodes;
use super::rejoin::client::SystemCopy;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::path::Path;

use super::Failure;
use super::backup_files::BackupFiles;
use waybill_connector::backup::{Exported, RootOpener};
use waybill_consensus::node::Seeding;
use waybill_ledger::genesis::Agreement;
use waybill_ledger::global::GlobalLedger;
use waybill_ledger::keyring::Keyring;
use waybill_ledger::witness::Countersigned;
use waybill_node::backup::{
    ALONE_FILE, AloneState, Completed, EXTRACT_FILE, Index, LACKING_FILE, Lacking, Piece, REMOVAL_FILE, Signed, State,
};
use waybill_node::wanted::Origin;
use waybill_setup::credentials::{IF_THE_ROOT_IS_LOST, Root};
use waybill_storage::text_file;
use waybill_types::calendar::utc;
use waybill_types::{Codec, LedgerId, NetworkChange, NodeEntry, NodeId, OrgId, Rules};

/// The saved state of a node of this root's organisation.
pub(super) struct Source {
    pub index: Index,
    pub state: State,
    /// The network, as that node knew it.
    pub agreement: Agreement,
    /// The node that the state belongs to, and that the successor replaces.
    pub lost: NodeEntry,
    /// The organisation's other nodes that stay in the network. If there are any, they have the organisation's ledger,
    /// so the saved state of that ledger is not used.
    pub kept: BTreeSet<NodeId>,
    /// Whether the successor also has that node's archive and stores.
    pub has_own_disk: bool,
    /// `None` if the index names no pieces.
    pub pieces: Option<Pieces>,
}

/// Where the pieces of a backup are.
pub(super) struct Pieces {
    backup_files: BackupFiles,
    opener: RootOpener,
    /// See [`BackupFiles::successors`].
    successors: Vec<NetworkChange>,
    /// The time at which the backup was taken, in milliseconds since 1970.
    time_ms: u64,
    skips_damaged: bool,
    /// What was wrong with each piece that was skipped.
    skipped: Mutex<BTreeSet<String>>,
    /// What the run that wrote the backup could not copy. `None` if release 0.4 or an earlier one wrote it.
    lacking: Option<Vec<Lacking>>,
    /// The addresses of the predecessors' backups that stay because this one lacks something.
    predecessors: Vec<String>,
}

/// What an archive has after [`Source::seed`].
pub(super) struct Seed {
    /// The system ledger, and its rules.
    pub system: SystemCopy,
    pub rules: Option<Rules>,
    /// The ledgers that end at a damaged piece.
    pub shortened: Vec<LedgerId>,
}

impl Source {
    pub async fn open(backup_files: BackupFiles, root: &Root, skips_damaged: bool) -> Result<Self, Failure> {
        let Signed { index, signer } = backup_files.index().await?;
        let ours = &root.part().org;
        if (&index.org, index.root) != (&ours.id, ours.root_key) {
            let org = &index.org;
            let remedy = "give --root the one that it had when the backup was taken";
            return Err(format!(
                "{backup_files} is a backup of {org}, and is not encrypted to this root of {}: {remedy}. \
                 {IF_THE_ROOT_IS_LOST}",
                ours.id
            )
            .into());
        }
        let opener = root.opener().ok_or("the root's key is not in the form that `waybill org init` writes")?;
        let state = backup_files.piece(index.state.ok_or("the backup's index is that of an unfinished run")?).await?;
        let state =
            state.map_err(|damage| format!("{damage}, and nothing can be restored without it: use another copy"))?;
        let mut state: State = opener.open(state).ok_or("the backup cannot be decrypted with this root")?;
        let lacking = state.files.remove(LACKING_FILE).as_ref().map(Vec::<Lacking>::from_bytes).transpose()?;

        let genesis = text_file::decode(state.files.get("genesis").ok_or("the backup has no genesis")?)?;
        let mut agreement = Agreement::parse(&genesis)?.unchanged();
        let mut keyring = Keyring::new(&agreement.genesis.founding());
        for change in &state.changes {
            keyring.learn(change);
            agreement.propose(change.clone())?;
        }
        let noted = state.files.get(REMOVAL_FILE).map(Vec::<NetworkChange>::from_bytes).transpose()?;
        let mut agreement = agreement.seen_by(&ours.id, &noted.unwrap_or_default());
        if let Some(alone) = state.files.get(ALONE_FILE).filter(|_| agreement.roster().owner(index.node).is_none()) {
            agreement = AloneState::from_bytes(alone)?.agreement(&agreement)?;
        }
        let is_successor = agreement.roster().are_we_alone() && agreement.roster().member(index.node) == Some(&signer);
        // Check who signed the backup. Anybody can encrypt to a root, but only a node that the root has admitted can
        // sign.
        let is_ours = agreement.missing().is_empty()
            && agreement.genesis.network_id() == index.network
            && agreement.roster().has_root(&ours.id, ours.root_key)
            && (keyring.certifies(&signer) || is_successor);
        let lost = agreement.roster().node(index.node).filter(|_| is_ours).cloned();
        let lost =
            lost.ok_or_else(|| format!("{backup_files} was not written by a node of {}: do not trust it", ours.id))?;
        let successors = backup_files.successors(skips_damaged).await?;
        let predecessors = backup_files.predecessors_besides(index.node).await?;
        let time_ms = index.time_ms;
        let pieces = Some(Pieces {
            backup_files,
            successors,
            opener,
            time_ms,
            skips_damaged,
            skipped: Mutex::default(),
            lacking,
            predecessors,
        });
        Ok(Source { index, state, agreement, lost, kept: BTreeSet::new(), has_own_disk: false, pieces })
    }

    /// Reads and decrypts a piece. `None` if it is damaged, and the operator has chosen to skip damaged pieces.
    pub async fn read<T: Codec>(&self, piece: Piece) -> Result<Option<T>, Failure> {
        let pieces = self.pieces.as_ref().ok_or("there is no backup")?;
        match pieces.backup_files.piece(piece).await? {
            Ok(bytes) => Ok(Some(pieces.opener.open(bytes).ok_or("a piece of the backup cannot be decrypted")?)),
            Err(damage) if pieces.skips_damaged => {
                pieces.skipped.lock().insert(damage.to_string());
                Ok(None)
            }
            Err(damage) => Err(format!(
                "{damage}: continue with another copy of this backup, or add --skip-damaged to give up what it contained"
            )
            .into()),
        }
    }

    /// Returns a line for each damaged piece that has been skipped so far.
    pub fn skipped(&self) -> Vec<String> {
        let skipped = self.pieces.iter().flat_map(|pieces| pieces.skipped.lock().clone());
        skipped.map(|damage| format!("SKIPPED, and what it contained is lost: {damage}.")).collect()
    }

    /// Reads and decrypts every batch and countersignature. Returns how many batches there are.
    pub async fn check_batches(&self) -> Result<usize, Failure> {
        let mut count = 0;
        for (_, origin, piece) in self.pieces_of_batches() {
            count += self.batches(origin, piece).await?.len();
        }
        for (_, piece) in self.pieces_of_countersignatures() {
            self.read::<Vec<Countersigned>>(piece).await?;
        }
        Ok(count)
    }

    /// Returns the pieces that hold batches, each with its ledger and whether the batches were sent or received.
    pub fn pieces_of_batches(&self) -> Vec<(LedgerId, Origin, Piece)> {
        let mut pieces = Vec::new();
        for (origin, ledgers) in [(Origin::Sent, &self.index.ledgers), (Origin::Received, &self.index.received)] {
            for (ledger, kept) in ledgers {
                pieces.extend(kept.batches.iter().map(|batches| (*ledger, origin, batches.piece)));
            }
        }
        pieces
    }

    /// Reads the batches in one such piece, each paired with its sender.
    pub async fn batches(&self, origin: Origin, piece: Piece) -> Result<Vec<(OrgId, Exported)>, Failure> {
        if origin == Origin::Received {
            return Ok(self.read(piece).await?.unwrap_or_default());
        }
        let sent: Vec<Exported> = self.read(piece).await?.unwrap_or_default();
        Ok(sent.into_iter().map(|batch| (self.index.org.clone(), batch)).collect())
    }

    /// Gives a node the countersignatures for its receipts. Each is verified when it is used.
    pub async fn restore_countersignatures(&self, global: &GlobalLedger) -> Result<(), Failure> {
        self.restore_countersignatures_of(global, &|_| true).await
    }

    /// Does the same for the `wanted` ledgers alone.
    pub async fn restore_countersignatures_of(
        &self,
        global: &GlobalLedger,
        wanted: &impl Fn(LedgerId) -> bool,
    ) -> Result<(), Failure> {
        for (ledger, piece) in self.pieces_of_countersignatures().into_iter().filter(|(ledger, _)| wanted(*ledger)) {
            for record in self.read::<Vec<Countersigned>>(piece).await?.unwrap_or_default() {
                let checkpoint = &record.certificate.checkpoint;
                // Skip a countersignature from a branch, since it would replace the one that the node has.
                if global.header(ledger, checkpoint.height)?.is_none_or(|header| header.hash() == checkpoint.head) {
                    global.keep_countersigned(record)?;
                }
            }
        }
        Ok(())
    }

    fn pieces_of_countersignatures(&self) -> Vec<(LedgerId, Piece)> {
        let all = self.index.evidence.iter();
        all.flat_map(|(ledger, it)| it.countersignatures.iter().map(|blocks| (*ledger, blocks.piece))).collect()
    }

    /// Executes the backup's `wanted` ledgers into the archive of a data directory, and gives it their evidence.
    pub async fn seed(&self, dir: &Path, wanted: impl Fn(LedgerId) -> bool) -> Result<Seed, Failure> {
        let seeding = Seeding::open(dir, self.index.network).await?;
        let mut shortened = Vec::new();
        for (ledger, chain) in self.index.ledgers.iter().filter_map(|(id, kept)| Some((*id, kept.chain.as_ref()?))) {
            let mut seeded = seeding.ledger(ledger, chain.cluster, chain.first.clone())?;
            let height = seeded.reader().executed_height();
            for blocks in chain.pieces().filter(|blocks| wanted(ledger) && blocks.last > height) {
                let Some(stretches) = self.read(blocks.piece).await? else { break };
                let is_ours = ledger == LedgerId::SYSTEM || seeded.reader().membership().is_only_of(&self.index.org);
                match seeded.extend(stretches) {
                    Ok(()) => {}
                    // The disk has left a partner's branch since the backup was taken. Stop here, and let the node
                    // fetch the remaining blocks.
                    Err(_) if self.has_own_disk && !is_ours => break,
                    Err(error) => return Err(format!("the backup's ledger {ledger} does not execute: {error}").into()),
                }
            }
            shortened.extend(
                (self.pieces.as_ref().is_some_and(|it| it.skips_damaged)
                    && seeded.reader().executed_height() < chain.height())
                .then_some(ledger),
            );
        }
        let genesis = &self.agreement.genesis;
        if let Some(extract) = self.state.files.get(EXTRACT_FILE).filter(|_| wanted(LedgerId::SYSTEM)) {
            seeding.import_extract(extract)?;
        }
        shortened.extend(evidence::seed(self, &seeding, &wanted).await?);
        let seed = match seeding.extract(genesis)? {
            Some(global) => Seed { system: SystemCopy::of(&global), rules: Some(global.system().rules()), shortened },
            None => {
                let seeded = seeding.ledger(LedgerId::SYSTEM, genesis.system_cluster(), genesis.system_membership())?;
                let reader = seeded.reader();
                let hides_members = seeded.hides_members();
                let size = reader.header(reader.executed_height())?.map_or(0, |last| last.tree_size);
                let rules = reader.rules().unwrap_or(genesis.rules);
                let system = SystemCopy { replicas: reader.membership().as_ref().clone(), size, hides_members, rules };
                Seed { system, rules: reader.rules(), shortened }
            }
        };
        seeding.finish()?;
        Ok(seed)
    }

    /// Returns the changes that admitted earlier successors from the same backup. The root must not sign different
    /// changes in their place.
    pub fn noted_changes(&self) -> &[NetworkChange] {
        self.pieces.as_ref().map_or(&[], |pieces| &pieces.successors)
    }

    /// Records in the backup that a successor was made from it.
    pub async fn note_successor(&self, agreement: &Agreement) -> Result<(), Failure> {
        let Some(pieces) = &self.pieces else { return Ok(()) };
        let own = agreement.changes().iter().filter(|change| change.part.org.id == self.lost.org);
        Ok(pieces.backup_files.note_successor(own.cloned().collect()).await?)
    }

    /// The nodes that the root has admitted after this state, other than `successor`, oldest first. Only partners may
    /// know their blocks.
    pub fn later_nodes(&self, root: &Root, successor: Option<NodeId>) -> LaterNodes {
        let parts = self.noted_changes().iter().map(|change| &change.part).chain([root.part()]);
        let mut later = Vec::new();
        for node in parts.flat_map(|part| &part.nodes).map(|node| node.id) {
            let is_known = Some(node) == successor || self.agreement.roster().owner(node).is_some();
            if self.kept.is_empty() && !is_known && !later.contains(&node) {
                later.push(node);
            }
        }
        LaterNodes(later)
    }

    /// Returns the backup to record as the successor's last, unless there is no backup or it may be damaged.
    pub fn whole_backup(&self) -> Option<Completed> {
        let pieces = self.pieces.as_ref().filter(|pieces| !pieces.skips_damaged)?;
        Some(Completed { time_ms: pieces.time_ms, destination: pieces.backup_files.absolute_address() })
    }

    /// Returns a sentence on each thing that the backup is known to lack, and on where to look for it.
    pub fn lacks(&self) -> Vec<String> {
        let Some(pieces) = &self.pieces else { return Vec::new() };
        let Some(lacking) = &pieces.lacking else {
            let what = "the receipts of deleted topics, and of blocks that the node had cut";
            return vec![format!("An earlier release wrote this backup, so it lacks {what}, if there were any.")];
        };
        let predecessors = pieces.predecessors.iter().filter(|_| !lacking.is_empty());
        let lacking = lacking.iter().map(|lacking| format!("The backup is incomplete for {lacking}."));
        lacking.chain(predecessors.map(|address| format!("A predecessor's backup is still in {address}."))).collect()
    }

    /// Whether the run that wrote the backup has said that it lacks something.
    pub fn is_incomplete(&self) -> bool {
        self.pieces.as_ref().and_then(|pieces| pieces.lacking.as_ref()).is_some_and(|lacking| !lacking.is_empty())
    }

    /// A sentence on what the backup shows.
    pub fn describe(&self) -> String {
        let lost = &self.lost;
        let network = &self.agreement.genesis.name;
        format!(
            "The backup shows node {} of {} in the network {network} at {}.",
            lost.id,
            lost.org,
            utc(self.index.time_ms)
        )
    }
}
