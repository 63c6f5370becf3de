//! Starts a copy of a node's ledgers without links, and asks its peers and its backup about the node.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{sleep, timeout};
use waybill_consensus::node::{Node, NodeParts, REWINDS_FILE, Rewinds, Seeding, Survey, TheirCopy};
use waybill_consensus::replica::ReplicaHandle;
use waybill_identity::Identity;
use waybill_node::backup::{Index, RestoreCatchUp, RestoreState, describe};
use waybill_storage::fault::{Cause, Fault, JournalPlace};
use waybill_storage::files;
use waybill_types::{Height, LedgerId, NodeId};

use super::Case;
use super::facts::{Answer, Examination, Examined, Ledger, LostBlocks, Peer};
use crate::Failure;
use crate::source::Source;

/// The entries of a data directory that belong to the node's key. A successor inherits the archive, and everything that
/// is not listed here.
pub(super) const OF_THE_KEY: [&str; 7] =
    ["archive", "journal", "journal.recovery", "journal.earlier-recovery", "snapshots", "history", REWINDS_FILE];
/// A peer that has not answered within this time counts as switched off. Running peers dial every two seconds.
const PEERS_AWAITED: Duration = Duration::from_secs(8);
/// How many entries the copy's own elections may have added to the organisation's ledger.
const ENTRIES_OF_A_START: u64 = 2;
/// A start repairs the damage that the one before has found in the archive, from parity or else by salvaging it.
const STARTS_MAX: u32 = 3;
const ASK_EVERY: Duration = Duration::from_millis(200);

/// A copy of the node that runs on a copy of its ledgers.
pub(super) struct NodeCopy {
    pub node: Node,
    pub identity: Arc<Identity>,
    pub survey: Survey,
    /// The peers that have answered.
    pub answered: BTreeSet<NodeId>,
    /// The peers that answered at first, and then fell silent.
    interrupted: RefCell<BTreeSet<NodeId>>,
    settled: Settled,
}

/// The heights of the ledgers that the copy sequences alone, at the moment when it had executed everything on the disk.
type Settled = BTreeMap<LedgerId, Height>;

/// Examines a node, and changes only the copy. Also returns that copy, if it runs.
pub(super) async fn examine(
    case: Case<'_>,
    backup: Option<&Source>,
) -> Result<(Examination, Option<NodeCopy>), Failure> {
    let data = &case.directory.process().data_dir;
    copy_ledgers(data, &case.scratch())?;
    let mut journal_damage: Option<String> = None;
    let mut truncated_at: Option<Option<JournalPlace>> = None;
    let (mut node, mut settled) = loop {
        let fault = match start(case).await? {
            Ok(started) => break started,
            Err(fault) => fault,
        };
        let Cause::JournalDamaged { from } = fault.cause else {
            let context = journal_damage.map(|damage| format!("{damage}. Without the damaged part of the journal"));
            return Err(context.into_iter().fold(fault, Fault::at).into());
        };
        let first_damage = journal_damage.get_or_insert(fault.text);
        // Each further attempt must drop more of the journal than the one before.
        let is_earlier = |last: &Option<JournalPlace>| {
            from.as_ref().is_some_and(|from| last.as_ref().is_none_or(|last| from < last))
        };
        if !truncated_at.as_ref().is_none_or(is_earlier) {
            return Ok((Examination::JournalLost(first_damage.clone()), None));
        }
        drop_damaged_journal(case, from.as_ref()).await?;
        truncated_at = Some(from);
    };
    let mut completed: BTreeSet<_> = incomplete(&node).iter().map(|replica| replica.ledger).collect();
    if let Some(backup) = backup.filter(|_| !completed.is_empty()) {
        node.shutdown().await;
        drop(node);
        backup.seed(&case.scratch(), |ledger| completed.contains(&ledger)).await?;
        (node, settled) = start(case).await??;
    }
    incomplete(&node).iter().for_each(|replica| _ = completed.remove(&replica.ledger));

    let prepared = case.directory.load()?;
    let port = case.directory.port(prepared.ports).await?;
    let identity = Arc::new(prepared.identity);
    let survey = Survey::start(&node, identity.clone(), port)?;
    let mut copy =
        NodeCopy { node, identity, survey, answered: BTreeSet::new(), interrupted: RefCell::default(), settled };
    let peers = copy.ask_peers().await;
    let statement = backup.and_then(|backup| backup.index.statement.as_ref());
    let examined = Examined {
        journal_damage,
        peers,
        keeper_of_forgotten_blocks: copy.keeper_of_forgotten_blocks().await,
        backup_shows_reset: statement.is_some_and(|statement| copy.node.history().is_of_another_instance(statement)),
        is_beyond_backup: backup.map_or(Ok(false), |backup| copy.is_beyond(&backup.index, data))?,
        has_rival: waybill_node::rivals::is_contested_in(data),
        completed_by_backup: completed.into_iter().map(|ledger| copy.named(ledger)).collect(),
        incomplete: copy.lost_blocks().await?,
        interrupted: copy.interrupted.take(),
    };
    Ok((Examination::Started(examined), Some(copy)))
}

impl NodeCopy {
    pub fn named(&self, id: LedgerId) -> Ledger {
        Ledger { id, name: describe(&self.node.global().system(), id) }
    }

    /// Whether what is left of the journal has a later state of the organisation than a backup.
    fn is_beyond(&self, backup: &Index, data: &Path) -> io::Result<bool> {
        let entries = self.node.organisation_entries().saturating_sub(ENTRIES_OF_A_START);
        if backup.node == self.node.id() {
            return Ok(backup.statement.is_some() && entries > backup.organisation_entries);
        }
        // Advancing the producer ids is a successor's last step of inheriting, so it shows that the inheritance is
        // complete.
        let has_inheritance = RestoreState::load(data)?
            .is_some_and(|state| self.node.organisation().next_producer_id() >= state.first_producer_id);
        Ok(entries > 0 && has_inheritance && RestoreCatchUp::load(data)?.has_inherited(backup.time_ms))
    }

    /// Asks every peer for its statement of this node's history.
    async fn ask_peers(&mut self) -> Vec<(Peer, Answer)> {
        let mut peers = self.node.linked();
        peers.retain(|peer| peer.node != self.node.id());
        let ask = async |peer| loop {
            match self.survey.statement_at(peer).await {
                Ok(statement) => return statement,
                Err(_) => sleep(ASK_EVERY).await,
            }
        };
        let answers = join_all(peers.iter().map(|peer| timeout(PEERS_AWAITED, ask(peer.node)))).await;
        let mut asked = Vec::new();
        for (peer, answer) in peers.iter().zip(answers) {
            self.answered.extend(answer.is_ok().then_some(peer.node));
            let answer = match answer {
                Ok(Some(statement)) if self.node.history().is_of_another_instance(&statement) => Answer::ShowsReset,
                Ok(_) => Answer::Agrees,
                Err(_) => Answer::Silent,
            };
            asked.push((Peer { node: peer.node, org: peer.org.clone() }, answer));
        }
        asked
    }

    /// Returns a peer that has blocks which this node certified alone but no longer knows. This also reveals a reset
    /// through a peer that keeps no statements.
    async fn keeper_of_forgotten_blocks(&self) -> Option<Peer> {
        for replica in self.node.replicas().iter().filter(|replica| replica.lost_blocks().is_none()) {
            if !matches!(&replica.reader.membership().members[..], [only] if only.node == self.node.id()) {
                continue;
            }
            let peers = self.keepers_of(replica);
            let copies = join_all(peers.iter().map(|peer| self.copy_at(*peer, replica))).await;
            for (peer, copy) in peers.iter().zip(copies) {
                if copy.is_some_and(|copy| copy.is_longer || copy.diverges_after.is_some()) {
                    return Some(Peer { node: *peer, org: self.node.roster().owner(*peer)?.clone() });
                }
            }
        }
        None
    }

    /// Lists the blocks that the archive has lost, with how far peers have their ledgers.
    async fn lost_blocks(&self) -> Result<Vec<LostBlocks>, Failure> {
        let mut lost = Vec::new();
        for replica in incomplete(&self.node) {
            let Some(heights) = replica.lost_blocks() else { continue };
            let mut height_at_peers = 0;
            for peer in self.keepers_of(&replica) {
                let theirs = self.copy_at(peer, &replica).await;
                height_at_peers = height_at_peers.max(theirs.map_or(0, |theirs| theirs.last.height));
            }
            lost.push(LostBlocks {
                ledger: self.named(replica.ledger),
                heights,
                height_at_peers,
                kept_height: replica.reader.executed_height(),
                kept_end: replica.reader.log_end_offset(),
                known_end: self.node.known_end(replica.ledger)?,
            });
        }
        Ok(lost)
    }

    /// Asks a peer for its copy of a ledger, and notes if it does not answer.
    pub async fn copy_at(&self, peer: NodeId, replica: &ReplicaHandle) -> Option<TheirCopy> {
        self.survey.copy_at(peer, replica).await.unwrap_or_else(|_| {
            self.interrupted.borrow_mut().insert(peer);
            None
        })
    }

    /// Returns the peers that have answered and may have a copy of a ledger. No node outside the organisation is asked
    /// about a private topic.
    pub fn keepers_of(&self, replica: &ReplicaHandle) -> Vec<NodeId> {
        self.answered.iter().copied().filter(|peer| replica.concerns(*peer)).collect()
    }

    /// Shuts the copy down, which frees its port and its directory. Returns the rewinds that undo the blocks which the
    /// copy has added since it settled. No other node has seen those blocks, and a partner or the backup may have
    /// different ones at the same heights.
    pub async fn close(self) -> Rewinds {
        #[cfg(feature = "misbehave")]
        waybill_node::misbehave::sequence_after_comparing(&self.node).await;
        let replicas = self.node.replicas();
        self.node.shutdown().await;
        let added = |replica: &ReplicaHandle| {
            let settled = *self.settled.get(&replica.ledger)?;
            (replica.reader.executed_height() > settled).then_some((replica.ledger, settled))
        };
        replicas.iter().filter_map(added).collect()
    }
}

/// Returns the ledgers that the node sequences alone, and of which it has lost blocks.
fn incomplete(node: &Node) -> Vec<ReplicaHandle> {
    let is_ours =
        |replica: &ReplicaHandle| matches!(&replica.membership().members[..], [only] if only.org == *node.org());
    node.replicas().into_iter().filter(|replica| replica.lost_blocks().is_some() && is_ours(replica)).collect()
}

/// Starts the copy without links, and waits until it has settled. The inner error says why the node does not start.
async fn start(case: Case<'_>) -> Result<Result<(Node, Settled), Fault>, Failure> {
    let scratch = case.scratch();
    let mut starts = 0;
    loop {
        let parts = NodeParts { dir: scratch.clone(), preallocate: false, ..case.directory.parts_alone()? };
        let fault = match Node::start_alone(parts).await {
            Ok(node) => {
                let settled = node.settle().await;
                // With a damaged archive, some replicas may not have started, and the others may lack blocks.
                let fault = match settled {
                    Ok(settled) if !node.has_damaged_archive() => return Ok(Ok((node, settled))),
                    Ok(_) => Fault::new(Cause::ArchiveDamaged, "the archive is damaged"),
                    Err(error) => Fault::of(error),
                };
                node.shutdown().await;
                fault
            }
            Err(error) => Fault::of(error),
        };
        starts += 1;
        if fault.cause != Cause::ArchiveDamaged || starts == STARTS_MAX {
            // The operator knows the node's files, and not their copies.
            let data = case.directory.process().data_dir.to_string_lossy();
            return Ok(Err(Fault { text: fault.text.replace(&*scratch.to_string_lossy(), &data), ..fault }));
        }
    }
}

/// Truncates the copy's journal where it is damaged, if that place is known. The copy then looks like a node that was
/// reset.
async fn drop_damaged_journal(case: Case<'_>, from: Option<&JournalPlace>) -> Result<(), Failure> {
    // This waits until the failed start has let go of its files.
    let seeding = Seeding::open(&case.scratch(), case.directory.load()?.genesis.network_id()).await?;
    if let Some(JournalPlace { file, offset }) = from {
        for entry in fs::read_dir(case.scratch().join("journal"))? {
            let path = entry?.path();
            if path == *file && *offset > 0 {
                File::options().write(true).open(file)?.set_len(*offset)?;
            } else if path.extension() == file.extension() && path >= *file {
                fs::remove_file(path)?;
            }
        }
    }
    seeding.do_without_journal()?;
    seeding.finish()
}

fn copy_ledgers(data: &Path, scratch: &Path) -> Result<(), Failure> {
    files::remove_dir(scratch)?;
    fs::create_dir_all(scratch).map_err(|error| Fault::of(error).at(scratch.display()))?;
    if fs::metadata(scratch)?.uid() != fs::metadata(data)?.uid() {
        return Err(format!(
            "run this as root, or as the user that owns {}: the node could not read its new files otherwise",
            data.display()
        )
        .into());
    }
    for name in OF_THE_KEY {
        if files::is_present(&data.join(name))? {
            let failed = |error| Fault::of(error).at(format!("{name} cannot be copied to {}", scratch.display()));
            copy(&data.join(name), &scratch.join(name)).map_err(failed)?;
        }
    }
    Ok(())
}

fn copy(from: &Path, to: &Path) -> io::Result<()> {
    if from.is_dir() {
        fs::create_dir(to)?;
        for entry in fs::read_dir(from)? {
            let name = entry?.file_name();
            copy(&from.join(&name), &to.join(&name))?;
        }
    } else {
        // Hard-link the archive's tables if possible, since they are large and never change.
        let is_linked =
            from.parent().is_some_and(|dir| dir.ends_with("archive/tables")) && fs::hard_link(from, to).is_ok();
        if !is_linked {
            fs::copy(from, to)?;
        }
    }
    File::open(to)?.sync_all()
}
