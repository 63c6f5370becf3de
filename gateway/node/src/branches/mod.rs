//! Handles *branches*: blocks of this node that a takeover has left out.
//!
//! ```text
//! the successor hears of its own restrictions there -> the branch is written to files -> the node starts again, with
//! the ledger rewound
//!     -> it follows the takeover -> it submits its own restrictions again
//! ```
//! The node leaves a branch without an operator's command only if its organisation has signed nothing in the branch.
//! Otherwise a partner could use a takeover to roll back our entries.
//!
//! Our own changes in a branch of the system ledger are not lost: they are among our
//! [decisions](crate::registry::decisions), and are published again.
//!
//! | module | job |
//! |---|---|
//! | `branch` | summarises what a branch contains |
//! | `export` | writes a branch to files |
//! | `restrictions` | keeps a branch's erasures, revocations and holds in force |
//! | `hearing` | at a successor: asks partners for the restrictions that its takeover has left out |
//! | `system` | finds what else depends on a branch of the system ledger |
//! | `following` | decides when a running node leaves a branch |

mod branch;
mod export;
mod following;
mod hearing;
mod restrictions;
mod system;

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use tokio::sync::Mutex;
use tokio::time::timeout;
use waybill_connector::Connector;
use waybill_connector::store::Disposal;
use waybill_consensus::node::SmallFile;
use waybill_storage::fault::Fault;
use waybill_tasks::blocking;
use waybill_types::{Codec, Commitment, Digest, LedgerEntry, LedgerId, NodeId, codec_struct};

use crate::branch_points::{BranchPoint, BranchPoints};
use crate::delivery::owed;
use crate::ledgers::Ledgers;
pub use branch::Branch;
use export::Content;
pub use following::{BranchCost, Follower, will_rewind};
use restrictions::ShownBranch;
pub use system::{follow_during_restore, with_dependants};

/// How long one attempt to repeat receipts may hold up the follower.
const RECEIPTS_TIMEOUT: Duration = Duration::from_secs(10);

/// The directory of the branches' files in a data directory.
pub const DIR: &str = "branches";
/// The file in the data directory that records the work still to be done for branches.
pub const STATE_FILE: &str = "branches.state";

/// A message for the operator: the disk or a store has failed.
pub type Failure = Box<dyn std::error::Error + Send + Sync>;

/// The branches that a node has left.
pub struct Branches {
    /// Where the branches began, for the cursors that must go back there.
    pub points: Arc<BranchPoints>,
    ledgers: Ledgers,
    connector: Option<Arc<Connector>>,
    dir: PathBuf,
    file: SmallFile,
    state: Mutex<State>,
}

#[derive(Clone, Default)]
struct State {
    /// Our entries that are yet to be submitted again, in their order.
    repeated: Vec<(LedgerId, LedgerEntry)>,
    /// The hashes of the blocks and leaves from which this node, as a successor, has already taken such entries.
    heard: BTreeSet<Digest>,
    /// The messages that we still have to deliver to successors.
    untold: Vec<(NodeId, Bytes)>,
    /// The keys of payloads that have been written to files but are still in the stores. They must be destroyed there,
    /// because no erasure would find them any more.
    exported: Vec<Commitment>,
    content: Vec<Content>,
    /// The times at which the node has recently left branches, in milliseconds since 1970.
    left_ms: Vec<u64>,
}
codec_struct!(State { repeated, heard, untold, exported, content, left_ms });

impl Branches {
    /// Loads the state of the branches in a data directory. `connector` is the embedded connector, if this process has
    /// one.
    pub fn open(ledgers: Ledgers, connector: Option<Arc<Connector>>, data_dir: &Path) -> Result<Self, Fault> {
        let file = SmallFile::new(data_dir.join(STATE_FILE));
        let state = file.load_or_advise(
            "It notes the revocations and erasures of branches that are yet to be repeated. Remove it, repeat those by \
             hand, and delete the directory `branches` once you have what you need: erasures no longer reach it",
        )?;
        Ok(Branches {
            points: Arc::new(BranchPoints::open(data_dir)?),
            ledgers,
            connector,
            dir: data_dir.join(DIR),
            state: Mutex::new(state.unwrap_or_default()),
            file,
        })
    }

    /// Returns the directory that holds the branches' files.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Writes branches to files, and notes what is to be submitted again.
    pub async fn keep(&self, branches: &[Branch]) -> Result<(), Failure> {
        for branch in branches {
            let content = export::write(&self.ledgers.consensus, self.connector.as_deref(), branch, &self.dir).await?;
            let repeated = branch.repeated.iter().map(|entry| (branch.reader.ledger(), entry.clone()));
            self.change(|state| {
                state.content.extend(content);
                state.repeated.extend(repeated);
            })
            .await?;
        }
        let point =
            |it: &Branch| BranchPoint::of_branch(&self.ledgers.consensus, &it.reader, it.shared, it.offsets.start);
        let points = branches.iter().filter_map(|branch| point(branch).transpose()).collect::<Result<_, _>>()?;
        Ok(self.points.note(points).await?)
    }

    /// Notes that the payloads of branches are to be destroyed in the stores. The branches must be [kept](Self::keep)
    /// first.
    pub async fn release_payloads(&self, branches: &[Branch]) -> Result<(), Failure> {
        let keys = self.payloads_of(branches)?;
        self.change(|state| state.exported.extend(keys)).await
    }

    fn payloads_of(&self, branches: &[Branch]) -> Result<Vec<Commitment>, Failure> {
        let Some(connector) = &self.connector else { return Ok(Vec::new()) };
        let mut keys = Vec::new();
        for branch in branches {
            for page in branch.reader.pages(branch.offsets.start..) {
                for entry in page?.iter().filter(|entry| !entry.is_marker()) {
                    keys.extend(connector.keys_of(entry, entry.send.commitment));
                }
            }
        }
        Ok(keys)
    }

    async fn destroy_exported(&self) -> Result<(), Failure> {
        let keys = self.state.lock().await.exported.clone();
        let Some(connector) = self.connector.as_ref().filter(|_| !keys.is_empty()) else { return Ok(()) };
        connector.dispose(&[], &keys, Disposal::Destroy).await?;
        let keys = BTreeSet::from_iter(keys);
        self.change(|state| state.exported.retain(|key| !keys.contains(key))).await
    }

    /// Notes the restrictions in a branch that the successor must be told of. The note outlasts the branch, since the
    /// successor may be down.
    async fn note_restrictions(&self, successor: NodeId, branch: Branch) -> Result<(), Failure> {
        let shown = blocking(move || restrictions::to_show(&branch)).await?;
        self.change(|state| {
            for request in shown.iter().map(|shown| (successor, shown.to_bytes())) {
                if !state.untold.contains(&request) {
                    state.untold.push(request);
                }
            }
        })
        .await
    }

    async fn tell_successors(&self) -> Result<(), Failure> {
        let untold = self.state.lock().await.untold.clone();
        let mut silent = BTreeSet::new();
        for request in untold {
            let (successor, shown) = request.clone();
            if !silent.contains(&successor) && restrictions::tell(&self.ledgers.consensus, successor, shown).await {
                self.change(|state| state.untold.retain(|other| *other != request)).await?;
            } else {
                silent.insert(successor);
            }
        }
        Ok(())
    }

    /// On a successor, takes the blocks that a follower shows, and queues our restrictions in them to be submitted
    /// again.
    async fn hear(&self, shown: ShownBranch) -> Result<(), Failure> {
        let node = self.ledgers.consensus.clone();
        let ledger = shown.start.ledger;
        // Errors must be returned: the follower shows the blocks again after an error, but never after a success.
        self.take_back(ledger, blocking(move || restrictions::ours_in(&node, &shown)).await?).await
    }

    /// Queues our lost restrictions to be submitted again. Each list comes with the hash of its block or leaf, and is
    /// taken only once, so that a partner cannot replay it after a new grant.
    async fn take_back(&self, ledger: LedgerId, mut found: Vec<(Digest, Vec<LedgerEntry>)>) -> Result<(), Failure> {
        let heard = self.state.lock().await.heard.clone();
        found.retain(|(block, _)| !heard.contains(block));
        if found.is_empty() {
            return Ok(());
        }
        tracing::warn!(%ledger, "a partner has shown erasures, revocations or settings that were lost");
        self.change(|state| {
            let system = self.ledgers.system();
            for (_, entries) in found.into_iter().filter(|(block, _)| state.heard.insert(*block)) {
                for entry in entries {
                    let taken = restrictions::to_take_back(&system, &state.repeated, entry);
                    state.repeated.extend(taken.map(|entry| (ledger, entry)));
                }
            }
        })
        .await
    }

    async fn submit_repeated(&self) -> Result<(), Failure> {
        let repeated = self.state.lock().await.repeated.clone();
        let mut waiting = self.diverged_ledgers();
        let mut kept = 0;
        for (ledger, entry) in repeated {
            if is_receipt(&entry) {
                kept += 1;
            } else if !waiting.contains(&ledger) && restrictions::submit(&self.ledgers, ledger, entry).await {
                // The index is still valid, because other tasks only append to the list.
                self.change(|state| drop(state.repeated.remove(kept))).await?;
            } else {
                waiting.insert(ledger);
                kept += 1;
            }
        }
        Ok(())
    }

    /// Puts the receipts that we had signed in branches on the ledgers that have gone on without them.
    async fn submit_repeated_receipts(&self) -> Result<(), Failure> {
        let node = &self.ledgers.consensus;
        let repeated = self.state.lock().await.repeated.clone();
        let before = repeated.len();
        let mut receipts = BTreeMap::<LedgerId, Vec<LedgerEntry>>::new();
        for (ledger, entry) in repeated.into_iter().filter(|(_, entry)| is_receipt(entry)) {
            receipts.entry(ledger).or_default().push(entry);
        }
        let diverged = self.diverged_ledgers();
        // A replica that has been rewound may not know its successor yet.
        let has_no_sequencer = |ledger| node.replica(ledger).is_some_and(|it| node.roster().has_lost(&it.membership()));
        receipts.retain(|ledger, _| !diverged.contains(ledger) && !has_no_sequencer(*ledger));

        let submit = |(ledger, entries): (LedgerId, Vec<LedgerEntry>)| async move {
            let is_settled = timeout(RECEIPTS_TIMEOUT, owed::submit(node, ledger, entries)).await;
            is_settled.unwrap_or(false).then_some(ledger)
        };
        let settled: BTreeSet<_> = join_all(receipts.into_iter().map(submit)).await.into_iter().flatten().collect();
        if settled.is_empty() {
            return Ok(());
        }
        self.change(|state| {
            // Other tasks only append to the list, and what they have appended meanwhile has not been submitted.
            let is_done = |(ledger, entry): &mut (_, _)| is_receipt(entry) && settled.contains(ledger);
            state.repeated.extract_if(..before, is_done).for_each(drop);
        })
        .await
    }

    fn diverged_ledgers(&self) -> BTreeSet<LedgerId> {
        self.ledgers.consensus.diverged().iter().map(|it| it.takeover.last.ledger).collect()
    }

    /// Deletes the exported files with records that the ledger has since erased. It has either skipped their offsets,
    /// or has the same records there.
    async fn carry_out_erasures(&self) -> Result<(), Failure> {
        let kept = self.state.lock().await.content.clone();
        for content in kept {
            if !self.is_erased(&content)? {
                continue;
            }
            for extension in export::EXTENSIONS {
                match std::fs::remove_file(self.dir.join(content.file(extension))) {
                    Err(error) if error.kind() != ErrorKind::NotFound => return Err(error.into()),
                    _ => {}
                }
            }
            self.change(|state| state.content.retain(|it| (&it.dir, it.first) != (&content.dir, content.first)))
                .await?;
        }
        Ok(())
    }

    fn is_erased(&self, content: &Content) -> Result<bool, Failure> {
        let Content { ledger, sender, first, last, .. } = content;
        let Some(replica) = self.ledgers.consensus.replica(*ledger) else { return Ok(false) };
        for erasure in replica.reader.erasures().iter() {
            if erasure.sender.as_ref().is_none_or(|eraser| eraser == sender)
                && erasure.first <= *last
                && *first <= erasure.last
                && (content.is_of(&replica.reader)?
                    || replica.reader.entry_at(erasure.last.min(*last))?.is_some_and(|entry| entry.is_gap()))
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn change(&self, change: impl FnOnce(&mut State)) -> Result<(), Failure> {
        let mut state = self.state.lock().await;
        let mut next = state.clone();
        change(&mut next);
        self.file.store(&next).await?;
        *state = next;
        Ok(())
    }
}

fn is_receipt(entry: &LedgerEntry) -> bool {
    matches!(entry, LedgerEntry::Receive(_))
}
