//! Keeps the state of a member's node that was restored while the core was off, until it has rejoined the network.
//!
//! ```text
//! unadmitted: no links, and only private topics work -> admitted: the node starts again, with links
//!     -> its copy of the system ledger shows the admission -> its shared partitions are taken over
//! ```
//! Its shared topics are [frozen](waybill_ledger::state_machine::SystemState::awaits_rejoining) until the third step.
//! An operator can let the organisation's own clients read them meanwhile. That confirmation says nothing about
//! partners, who are served only after the ordinary [catch-up](super::RestoreCatchUp).

use parking_lot::RwLock;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use waybill_consensus::node::{Node, Obstacle, Plan, SmallFile};
use waybill_ledger::genesis::{Agreement, GenesisError};
use waybill_storage::files;
use waybill_tasks::blocking;
use waybill_types::{Codec, LedgerId, NetworkChange, OrgId, Rules, Takeover, TopicId, codec_struct};

/// The file in the data directory with the [`AloneState`]. A backup has it under this name too.
pub const ALONE_FILE: &str = "alone";

/// What a node that was restored alone needs to run, and to rejoin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AloneState {
    /// The network's changes, as far as the restore knew them.
    network_changes: Vec<NetworkChange>,
    /// The changes by which the root has admitted this node, and before it any others that ran alone. The root signs
    /// them again when the node rejoins, since the network may have had other changes of ours.
    own_changes: Vec<NetworkChange>,
    /// The gap that the operator has asked for at the restore.
    pub asked_gap: Option<u32>,
    /// Whether the operator lets our own clients read shared topics as the backup has them.
    pub is_confirmed: bool,
    /// The topics that this node has written to or deleted as private ones, although a lost node had shared them.
    pub conflicts: BTreeSet<TopicId>,
    /// The gaps of the takeovers that are left. `None` until the network has admitted this node.
    pub gaps: Option<Gaps>,
}
codec_struct!(AloneState { network_changes, own_changes, asked_gap, is_confirmed, conflicts, gaps });

/// How many offsets the takeovers of shared partitions skip.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gaps {
    /// The gap of every partition that is not listed in `rewound`.
    pub usual: u32,
    /// The gaps of the partitions that were rewound. They must skip the offsets that were used alone, too.
    pub rewound: BTreeMap<LedgerId, u32>,
}
codec_struct!(Gaps { usual, rewound });

impl AloneState {
    /// Describes a node that starts with this [unadmitted](Agreement::unadmitted) agreement.
    pub fn new(agreement: &Agreement, asked_gap: Option<u32>) -> Self {
        let (network_changes, own_changes) = agreement.split_changes();
        AloneState {
            network_changes: network_changes.to_vec(),
            own_changes: own_changes.to_vec(),
            asked_gap,
            is_confirmed: false,
            conflicts: BTreeSet::new(),
            gaps: None,
        }
    }

    /// Reads the state from a data directory. Returns `None` unless its node has yet to finish rejoining.
    pub fn load(dir: &Path) -> io::Result<Option<Self>> {
        Ok(SmallFile::new(dir.join(ALONE_FILE)).try_load()?)
    }

    /// Stores the state durably in a data directory.
    pub fn save(&self, dir: &Path) -> io::Result<()> {
        files::store(&dir.join(ALONE_FILE), &self.to_bytes())
    }

    /// Removes the state from a data directory durably, if it has one.
    pub fn remove(dir: &Path) -> io::Result<()> {
        match std::fs::remove_file(dir.join(ALONE_FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.and_then(|()| std::fs::File::open(dir)?.sync_all()),
        }
    }

    /// Whether the network has admitted the node.
    pub fn is_admitted(&self) -> bool {
        self.gaps.is_some()
    }

    /// Returns the agreement with which the node runs alone. Only the genesis of `file` is used.
    pub fn agreement(&self, file: &Agreement) -> Result<Agreement, GenesisError> {
        let mut agreement = file.with_changes(self.network_changes.clone())?.unadmitted();
        self.own_changes.iter().try_for_each(|change| agreement.propose(change.clone()))?;
        Ok(agreement)
    }
}

/// The [`AloneState`] of a running node, shared between clones. The default value stands for a node that has none.
#[derive(Clone, Default)]
pub struct Alone(Option<Arc<Shared>>);

struct Shared {
    dir: PathBuf,
    /// `None` once the node has finished rejoining.
    state: RwLock<Option<AloneState>>,
    /// Held while the state is changed and saved.
    saving: parking_lot::Mutex<()>,
    /// Whether the node has fetched all that it could get since its start, so that takeovers can be planned.
    has_caught_up: AtomicBool,
}

impl Alone {
    /// Loads the state from a data directory.
    pub(super) fn load(dir: &Path) -> io::Result<Self> {
        let shared = |state| Shared {
            dir: dir.to_owned(),
            state: RwLock::new(Some(state)),
            saving: parking_lot::Mutex::default(),
            has_caught_up: AtomicBool::new(false),
        };
        Ok(Alone(AloneState::load(dir)?.map(shared).map(Arc::new)))
    }

    /// The current state, or `None` if the node has nothing left to do.
    pub fn state(&self) -> Option<AloneState> {
        self.read(AloneState::clone)
    }

    /// Whether the node has yet to rejoin, or to take over its shared partitions.
    pub fn is_under_way(&self) -> bool {
        self.read(|_| ()).is_some()
    }

    /// Whether our own clients may read a topic that awaits this node's rejoining. `None` for any other topic.
    pub fn lets_clients_read(&self, node: &Node, topic: TopicId) -> Option<bool> {
        self.read(|state| state.is_confirmed).filter(|_| node.global().system().awaits_rejoining(topic))
    }

    /// Whether a lost node's open transactions may be aborted, given whether the node has caught up on every partition
    /// that it knows it writes to.
    ///
    /// A node that is alone can end them only in private topics, where everything after the backup is lost anyway. A
    /// node that is rejoining may yet learn of a partition with the commit.
    pub(super) fn may_abort(&self, node: &Node, is_current: bool) -> bool {
        if self.is_under_way() { node.global().system().awaits_rejoining(LedgerId::SYSTEM.topic) } else { is_current }
    }

    /// Like [`Node::plan_takeovers`], with the gaps that the restore would have used.
    pub async fn plan_takeovers(&self, node: &Node, without: BTreeSet<OrgId>) -> Vec<Plan> {
        let has_caught_up = self.0.as_ref().is_some_and(|it| it.has_caught_up.load(Ordering::Relaxed));
        let plans = node.plan_takeovers(without).await;
        let Some(gaps) = self.read(|state| state.gaps.clone()).flatten() else { return plans };
        let with_gap = |ledger, step: Takeover| {
            let rules = node.replica(ledger).and_then(|replica| replica.reader.rules());
            let gap = gaps.rewound.get(&ledger).copied().unwrap_or(gaps.usual);
            match rules.is_some_and(Rules::takeovers_have_options) {
                // The plan may have left out a party that the node has only just learned of.
                _ if !has_caught_up => Err(Obstacle::NotCarriedOut),
                true => Ok(Takeover { skipped: gap, ..step }),
                false => Ok(step),
            }
        };
        plans.into_iter().map(|(ledger, step)| (ledger, step.and_then(|step| with_gap(ledger, step)))).collect()
    }

    /// Notes that the node has fetched all that it could get since it was admitted.
    pub fn note_caught_up(&self) {
        self.0.iter().for_each(|shared| shared.has_caught_up.store(true, Ordering::Relaxed));
    }

    /// Changes the state durably.
    pub async fn change(&self, change: impl FnOnce(&mut AloneState) + Send + 'static) -> io::Result<()> {
        let Some(shared) = self.0.clone() else { return Ok(()) };
        blocking(move || {
            let _one_at_a_time = shared.saving.lock();
            let Some(mut state) = shared.state.read().clone() else { return Ok(()) };
            change(&mut state);
            state.save(&shared.dir).map(|()| *shared.state.write() = Some(state))
        })
        .await
    }

    /// Removes the state, which makes this an ordinary restored node.
    pub async fn finish(&self) -> io::Result<()> {
        let Some(shared) = self.0.clone() else { return Ok(()) };
        blocking(move || {
            let _one_at_a_time = shared.saving.lock();
            AloneState::remove(&shared.dir).map(|()| *shared.state.write() = None)
        })
        .await
    }

    fn read<T>(&self, read: impl FnOnce(&AloneState) -> T) -> Option<T> {
        self.0.as_ref()?.state.read().as_ref().map(read)
    }
}
