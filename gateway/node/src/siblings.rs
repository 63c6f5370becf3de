//! Says which of the organisation's other nodes store payloads, and whether their releases take copies.

use crate::newcomers::Newcomers;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use waybill_consensus::node::Node;
use waybill_storage::files::{self, Readers};
use waybill_types::NodeId;

/// The file in the data directory that marks a node which has seen all of its organisation's nodes upgraded.
const UPGRADED_FILE: &str = "upgraded";

/// Returns the organisation's other nodes that have a connector.
pub fn connectors(node: &Node) -> Vec<NodeId> {
    let roster = node.roster();
    let others = roster.nodes_of(node.org()).iter().filter(|other| other.id != node.id());
    others.filter(|other| other.connector_address.is_some()).map(|other| other.id).collect()
}

/// Returns the [`connectors`] that are not [outdated](is_outdated).
pub fn upgraded_connectors(node: &Node) -> impl Iterator<Item = NodeId> {
    connectors(node).into_iter().filter(|other| !is_outdated(node, *other))
}

/// Whether a node is known to run a release that takes no copies.
pub fn is_outdated(node: &Node, other: NodeId) -> bool {
    node.links().about(other).is_some_and(|about| !about.rules.know_copies())
}

/// Says whether `acks=all` waits for copies. That begins when all of the organisation's nodes are upgraded, whatever
/// its partners run.
#[derive(Clone)]
pub struct CopyRule {
    node: Node,
    /// The marker file, and whether it exists. It is needed because after a restart we do not know the release of a
    /// node that is down.
    file: Arc<(PathBuf, AtomicBool)>,
    newcomers: Newcomers,
}

impl CopyRule {
    /// `dir` is the node's data directory.
    pub fn new(node: Node, dir: &Path) -> Self {
        let file = dir.join(UPGRADED_FILE);
        let exists = AtomicBool::new(file.exists());
        CopyRule { node, file: Arc::new((file, exists)), newcomers: Newcomers::default() }
    }

    /// Whether the rule has begun.
    pub fn is_in_force(&self) -> bool {
        let node = &self.node;
        let (file, exists) = &*self.file;
        if node.global().system().rules().know_copies() {
            return true;
        }
        let roster = node.roster();
        let others = || roster.nodes_of(node.org()).iter().map(|other| other.id).filter(|other| *other != node.id());
        if others().any(|other| is_outdated(node, other)) {
            return false;
        }
        if others().all(|other| node.links().about(other).is_some())
            && !exists.swap(true, Ordering::Relaxed)
            && let Err(error) = files::replace(file, b"All nodes of this organisation take copies.\n", Readers::All)
        {
            tracing::warn!(%error, file = %file.display(), "after a restart, acks=all will wait for copies only once all nodes are up");
        }
        // A new node may never have met a node that is down. It is enough that the majority which it has met can take
        // the copies.
        let upgraded = 1 + others().filter(|other| node.links().about(*other).is_some()).count();
        exists.load(Ordering::Relaxed) || 2 * upgraded > 1 + others().count()
    }

    /// Returns how many nodes count for the majority of copies, among this one and the other nodes that take them.
    pub fn counted_nodes(&self, takers: &[NodeId]) -> usize {
        if takers.is_empty() { 1 } else { self.newcomers.count(&self.node, takers) }
    }

    /// Keeps track of the other nodes' releases, and of which of them are new. Never returns.
    pub async fn run(self) {
        tokio::join!(self.run_upgrades(), self.newcomers.run(&self.node, || connectors(&self.node)));
    }

    /// Writes the file as soon as all nodes are upgraded, even if nobody produces. Never returns.
    async fn run_upgrades(&self) {
        let mut releases = self.node.links().about_changed();
        loop {
            self.is_in_force();
            if releases.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }
}
