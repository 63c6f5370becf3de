//! Puts a successor in a node's directory.
//!
//! The successor has a new key and an empty journal, and inherits the archive, the stores and everything else. Every
//! step is tried on the copy first. Saving the [`RestoreState`] is the first step that cannot be undone, and all later
//! steps can be repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use waybill_connector::store::disk::OpenError;
use waybill_connector::{Connector, NetworkContext, Stores};
use waybill_consensus::node::{Node, Seeding};
use waybill_consensus::wall_ms;
use waybill_ledger::genesis::Agreement;
use waybill_ledger::partition::ReadError;
use waybill_node::backup::{
    EXTRACT_FILE, INHERITED_BACKUP_FILE, Index, LastBackup, RestoreCatchUp, RestoreState, State,
};
use waybill_node::backup_ends;
use waybill_node::branch_points;
use waybill_node::branches::{self, Branch, Branches};
use waybill_node::data_dir;
use waybill_node::delivery::evidence::EvidenceLedgers;
use waybill_node::ledgers::Ledgers;
use waybill_node::siblings::CopyRule;
use waybill_storage::files;
use waybill_tasks::Tasks;
use waybill_types::{Codec, LedgerId, NodeId, codec_struct};

use super::Case;
use super::examination::{NodeCopy, OF_THE_KEY};
use super::plan::{Keeper, Succession};
use crate::Failure;
use crate::request::Restore;
use crate::restore::placeholder;
use crate::source::Source;
use waybill_setup::credentials::{NodeKeys, Root};

const FILE: &str = "handover";
/// The files of a signing key. The successor inherits the other keys.
const KEY_FILES: [&str; 5] = ["signing.pk8", "tls.key.der", NodeKeys::CERTIFICATE, "journal", "node"];
/// After our links have closed, another instance of the node gets this long to reconnect, so that its peers can report
/// it as running.
const RECONNECTED_WITHIN: Duration = Duration::from_secs(3);

/// What a successor needs in addition to the archive. It is stored, so that an interrupted recovery can continue.
pub(super) struct Handover {
    predecessor: NodeId,
    /// The organisation's other nodes that stay in the network.
    kept: BTreeSet<NodeId>,
    state: State,
    /// The moment that the state shows, in milliseconds since 1970.
    time_ms: u64,
    backup: Option<String>,
    /// The ledgers that are not taken from the backup.
    unusable: BTreeSet<LedgerId>,
    /// The gap that the operator has asked for.
    gap: Option<u32>,
    /// What the plan has named as lost.
    pub lost: Vec<String>,
    /// Whether the predecessor's files are out of the way.
    has_moved: bool,
}
codec_struct!(Handover { predecessor, kept, state, time_ms, backup, unusable, gap, lost, has_moved });

/// What the enquiries have left for a succession.
pub(super) struct Estate {
    pub copy: Option<NodeCopy>,
    pub backup: Option<Source>,
    /// The network as the successor will know it.
    pub agreement: Agreement,
    /// The branches that the comparison has found.
    pub branches: Vec<Branch>,
}

/// Makes the copy into the successor's archive, and rehearses the rest. This changes only the copy.
pub(super) async fn prepare(case: Case<'_>, succession: &Succession, estate: Estate) -> Result<Handover, Failure> {
    let Estate { copy, backup, agreement, mut branches } = estate;
    let handover = Handover::new(case, succession, copy.as_ref(), backup.as_ref(), &agreement)?;
    branches.retain(|found| {
        succession.branches.iter().any(|it| (it.ledger.id, it.shared) == (found.reader.ledger(), found.shared))
    });
    let mut rewinds = succession.rewinds.clone();
    if let Some(copy) = copy {
        if case.asked.is_confirmed && !branches.is_empty() {
            keep_branches(case, &copy, &branches).await?;
        }
        for (ledger, settled) in copy.close().await {
            rewinds.entry(ledger).and_modify(|last| *last = settled.min(*last)).or_insert(settled);
        }
    }
    drop(branches);

    let source = handover.source(case, backup)?;
    let seeding = Seeding::open(&case.scratch(), source.index.network).await?;
    rewinds.into_iter().try_for_each(|(ledger, last)| seeding.rewind(ledger, last))?;
    seeding.inherit()?;
    seeding.finish()?;
    rehearse(case, &source).await?;
    Ok(handover)
}

/// Writes branches to files beside the copy, from where they are later moved to the successor.
async fn keep_branches(case: Case<'_>, copy: &NodeCopy, branches: &[Branch]) -> Result<(), Failure> {
    let node = &copy.node;
    let data = &case.directory.process().data_dir;
    let prepared = case.directory.load()?;
    for name in [branches::STATE_FILE, branch_points::FILE] {
        if files::is_present(&data.join(name))? {
            fs::copy(data.join(name), case.scratch().join(name))?;
        }
    }
    let mut connector = None;
    if prepared.has_connector {
        let context = NetworkContext {
            identity: copy.identity.clone(),
            directory: prepared.directory,
            network: node.network(),
            tasks: node.tasks().clone(),
        };
        let copy_rule = CopyRule::new(node.clone(), &case.scratch());
        let evidence = Arc::new(EvidenceLedgers(node.clone(), copy_rule, RestoreCatchUp::default()));
        connector = match Connector::open(data, context, evidence, case.directory.settings().payloads).await {
            // The node has failed with the same error ever since its reset, so it has stored no batches for these
            // branches.
            Err(OpenError::Outdated { .. }) => None,
            opened => Some(opened?),
        };
    }
    let ledgers = Ledgers {
        org: node.org().clone(),
        node: node.id(),
        trades: prepared.has_connector,
        consensus: node.clone(),
        opening: Default::default(),
        choosing: Default::default(),
    };
    let store = Branches::open(ledgers, connector.clone(), &case.scratch())?;
    let kept = async {
        store.keep(branches).await?;
        // Release only the payloads of ledgers that vanish whole. A ledger that continues may have the same batch at
        // another offset, so its payloads are left to the scrub.
        let vanishing: Vec<_> = branches.iter().filter(|branch| branch.shared == 0).cloned().collect();
        store.release_payloads(&vanishing).await
    };
    let kept = kept.await;
    if let Some(connector) = connector {
        connector.shutdown().await;
    }
    kept
}

/// Rehearses the succession on the copy. Fails unless the backup can be read, its ledgers continue the disk's ledgers,
/// the other nodes will let the successor in, and the successor's store responds.
async fn rehearse(case: Case<'_>, source: &Source) -> Result<(), Failure> {
    let restore = &case.asked.restore;
    let root = Root::load(&restore.root)?;
    let later_nodes = source.later_nodes(&root, None);
    if source.agreement.roster().part(&source.lost.org).is_none_or(|part| part.org != root.part().org) {
        return Err(format!("{} is not the root of {}: check --root", restore.root.display(), source.lost.org).into());
    }
    source.check_batches().await?;
    let seed = source.seed(&case.scratch(), |_| true).await?;
    later_nodes.check_gap(restore.gap, seed.rules, case.say)?;
    if seed.rules.is_some_and(|rules| !rules.know_takeovers()) {
        return Err("a successor needs rules 0.3: replace this node by hand".into());
    }
    tokio::time::sleep(RECONNECTED_WITHIN).await;
    let rejoin = restore.client(source, seed.system)?;
    let tasks = Tasks::default();
    let port = case.directory.port(case.directory.load()?.ports).await?;
    let checked = async {
        if let Err(failure) = restore.ask_around(&rejoin, &placeholder(&source.lost), &later_nodes, &port, &tasks).await
        {
            (case.say)(format!("{}\n{}", restore.excuse(failure, source, None)?, crate::report::RUNS_ALONE));
        }
        restore.check_dismissal(&rejoin.agreement(), source, None)?;
        let data = &case.directory.process().data_dir;
        let payloads = case.directory.settings().payloads;
        Ok(Stores::check(data, source.lost.id, &source.index.network, &payloads, &tasks).await?)
    };
    let checked = checked.await;
    tasks.shutdown().await;
    checked
}

impl Handover {
    /// Returns the handover of an interrupted recovery, if there is one.
    pub fn unfinished(case: Case<'_>) -> Result<Option<Self>, Failure> {
        let Some(bytes) = files::load(&case.scratch().join(FILE))? else { return Ok(None) };
        let handover = Handover::from_bytes(&bytes.into())?;
        // Without an unfinished `RestoreState`, the node may have run since the handover was stored, so the copy is
        // outdated.
        let state = RestoreState::load(&case.directory.process().data_dir)?;
        Ok(state.is_some_and(|state| !state.is_finished).then_some(handover))
    }

    fn new(
        case: Case<'_>,
        succession: &Succession,
        copy: Option<&NodeCopy>,
        backup: Option<&Source>,
        agreement: &Agreement,
    ) -> Result<Self, Failure> {
        let (organisation, time_ms) = match succession.state_from {
            Keeper::Backup => {
                let backup = backup.ok_or("the plan needs a backup")?;
                (backup.state.organisation.clone(), backup.index.time_ms)
            }
            Keeper::Disk => {
                let node = &copy.ok_or("the plan needs the node's journal")?.node;
                (node.organisation().snapshot(), last_block_ms(node)?)
            }
            Keeper::OtherNodes => (Default::default(), wall_ms()),
        };
        Ok(Handover {
            predecessor: succession.predecessor,
            kept: succession.kept.clone(),
            state: State { organisation, changes: agreement.changes().to_vec(), files: BTreeMap::new() },
            time_ms: time_ms.min(wall_ms()),
            backup: succession.backup.clone(),
            unusable: succession.unusable.clone(),
            gap: case.asked.restore.gap,
            lost: Vec::new(),
            has_moved: false,
        })
    }

    /// Stores the handover with what its plan has named as lost, and carries it out.
    pub async fn begin(mut self, case: Case<'_>, lost: Vec<String>) -> Result<(), Failure> {
        debug_assert!(case.asked.is_confirmed, "replacing a node needs the operator's confirmation");
        self.lost = lost;
        self.store(case)?;
        self.carry_out(case).await
    }

    fn store(&self, case: Case<'_>) -> Result<(), Failure> {
        Ok(files::store(&case.scratch().join(FILE), &self.to_bytes())?)
    }

    fn source(&self, case: Case<'_>, backup: Option<Source>) -> Result<Source, Failure> {
        let mut agreement = Agreement::load(&case.directory.process().genesis)?.unchanged();
        let org = Root::load(&case.asked.restore.root)?.part().org.id.clone();
        agreement = agreement.seen_by(&org, &self.state.changes);
        agreement.catch_up(&self.state.changes)?;
        let lost = agreement
            .roster()
            .node(self.predecessor)
            .ok_or("the backup is that of a successor: this node was replaced already")?
            .clone();
        let root = agreement.roster().part(&lost.org).ok_or("the organisation has left the network")?.org.root_key;
        let mut state = self.state.clone();
        // Without the backup's extract, a hidden member would refuse the blocks of topics that its disk does not know.
        for name in [backup_ends::FILE, EXTRACT_FILE] {
            let file = backup.as_ref().and_then(|backup| backup.state.files.get(name));
            state.files.extend(file.map(|file| (name.to_owned(), file.clone())));
        }
        let (index, pieces) = backup.map(|backup| (backup.index, backup.pieces)).unzip();
        let (mut ledgers, received, evidence) =
            index.map(|index| (index.ledgers, index.received, index.evidence)).unwrap_or_default();
        ledgers.iter_mut().filter(|(ledger, _)| self.unusable.contains(ledger)).for_each(|(_, kept)| kept.chain = None);
        let network = agreement.genesis.network_id();
        let index = Index {
            network,
            org: lost.org.clone(),
            node: lost.id,
            root,
            time_ms: self.time_ms,
            state: None,
            ledgers,
            statement: None,
            organisation_entries: 0,
            received,
            evidence,
        };
        Ok(Source {
            index,
            state,
            agreement,
            lost,
            kept: self.kept.clone(),
            has_own_disk: true,
            pieces: pieces.flatten(),
        })
    }

    pub async fn carry_out(mut self, case: Case<'_>) -> Result<(), Failure> {
        let config = case.directory.process();
        let data = &config.data_dir;
        let aside = Path::new("replaced").join(format!("node-{}", self.predecessor));
        let address = case.asked.backup.as_deref().or(self.backup.as_deref()).filter(|_| !case.asked.ignores_backup);
        let backup = case.open_backup(address).await?;
        let known_ms =
            LastBackup::open(data).get().map(|last| last.time_ms).max(backup.as_ref().map(|it| it.index.time_ms));
        let source = self.source(case, backup)?;
        if !self.has_moved {
            data_dir::check_unused(data)?;
            // From here on, neither the old node nor the successor can start until the successor is complete.
            RestoreState::begun(self.predecessor, self.time_ms).save(data)?;
            files::store(&data.join(INHERITED_BACKUP_FILE), &known_ms.unwrap_or(0).to_bytes())?;
            Stores::leave_to_successor(data, &case.directory.settings().payloads)?;
            move_all(OF_THE_KEY.into_iter().chain(["superseded"]), data, &data.join(&aside))?;
            let mut other_keys = names_in(&config.keys)?;
            other_keys.retain(|name| config.keys.join(name).join(KEY_FILES[0]).exists());
            move_all(other_keys.into_iter().chain(KEY_FILES.map(Into::into)), &config.keys, &config.keys.join(&aside))?;
            self.has_moved = true;
            self.store(case)?;
        }
        move_branches(&case.scratch().join(branches::DIR), &data.join(branches::DIR))?;
        move_all(["archive", branches::STATE_FILE, branch_points::FILE], &case.scratch(), data)?;
        let state = RestoreState::load(data)?.unwrap_or_else(|| RestoreState::begun(self.predecessor, self.time_ms));
        (case.say)(format!(
            "The old journal and archive are in {}. Delete them once nothing is missing.",
            data.join(aside).display()
        ));
        let restore = Restore { gap: case.asked.restore.gap.or(self.gap), ..case.asked.restore.clone() };
        restore.succeed(&source, case.directory, state, case.say).await?;
        Ok(files::remove_dir(&case.scratch())?)
    }
}

/// Returns the time of the newest batch or change. The newest block's time would not do, since the copy may have added
/// empty blocks.
fn last_block_ms(node: &Node) -> Result<u64, ReadError> {
    let mut newest_ms = 0;
    for replica in node.replicas() {
        let certificate = replica.reader.latest_certificate();
        if let Some(last) = certificate.and_then(|certificate| certificate.checkpoint.tree_size.checked_sub(1))
            && let Some(leaf) = replica.reader.leaf(last)?
        {
            newest_ms = newest_ms.max(leaf.time_ms);
        }
    }
    Ok(newest_ms)
}

/// Moves the branches file by file, since the node may already have begun to write the same branch.
fn move_branches(from: &Path, to: &Path) -> Result<(), Failure> {
    if !files::is_present(from)? {
        return Ok(());
    }
    for branch in names_in(from)? {
        move_all(names_in(&from.join(&branch))?, &from.join(&branch), &to.join(&branch))?;
    }
    Ok(File::open(to)?.sync_all()?)
}

fn names_in(dir: &Path) -> io::Result<Vec<OsString>> {
    fs::read_dir(dir)?.map(|entry| Ok(entry?.file_name())).collect()
}

/// Moves those of the files or directories that exist.
fn move_all(names: impl IntoIterator<Item: AsRef<Path>>, from: &Path, to: &Path) -> Result<(), Failure> {
    fs::create_dir_all(to)?;
    for name in names {
        let path = from.join(&name);
        if !files::is_present(&path)? {
            continue;
        }
        fs::rename(&path, to.join(&name))
            .map_err(|error| format!("{} cannot be moved to {}: {error}", path.display(), to.display()))?;
    }
    Ok([to, from].into_iter().try_for_each(|dir| File::open(dir)?.sync_all())?)
}
