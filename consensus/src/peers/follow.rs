//! Keeps one outgoing link to each node in the directory, and restarts it when the node's entry changes.

use super::outbound::{Dialler, Outbound};
use super::{Handler, Limits, LinkTasks, Peers, Shared};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::{Mutex, watch};
use waybill_ledger::identity::{Directory, Identity, LinkTarget};
use waybill_types::NodeId;

/// Opens and closes the outgoing links.
pub(super) struct Follower {
    shared: Arc<Shared>,
    identity: Arc<Identity>,
    directory: Arc<Directory>,
    limits: Limits,
    handler: Arc<dyn Handler>,
    /// Removing an entry closes its link.
    link_targets: BTreeMap<NodeId, (LinkTasks, watch::Sender<LinkTarget>)>,
}

impl Follower {
    pub(super) fn new(
        shared: Arc<Shared>,
        identity: Arc<Identity>,
        directory: Arc<Directory>,
        limits: Limits,
        handler: Arc<dyn Handler>,
    ) -> Self {
        Follower { shared, identity, directory, limits, handler, link_targets: BTreeMap::new() }
    }

    /// The sender of `changed` lives as long as the directory.
    pub(super) async fn drive(mut self, mut changed: watch::Receiver<()>) {
        while changed.changed().await.is_ok() {
            self.follow();
        }
    }

    /// Updates the links to match the directory.
    pub(super) fn follow(&mut self) {
        let mut listed = self.directory.link_targets();
        listed.remove(&self.identity.node);
        self.link_targets.retain(|node, _| {
            let stays = listed.contains_key(node);
            if !stays {
                tracing::info!(peer = %node, "the node is no longer in the network: closing its links");
            }
            stays
        });
        self.shared.outbound.write().retain(|node, _| listed.contains_key(node));
        self.shared.dialled.retain(|node, _| listed.contains_key(node));
        for (node, target) in listed {
            match self.link_targets.get(&node) {
                Some((_, known)) => drop(known.send_if_modified(|known| {
                    let changed = *known != target;
                    *known = target;
                    changed
                })),
                None => self.open(node, target),
            }
        }
    }

    fn open(&mut self, node: NodeId, target: LinkTarget) {
        let (link, queue) = Outbound::new(node, self.limits.queue_bytes);
        let (sender, target) = watch::channel(target);
        // Insert it before spawning the dialler, which looks it up.
        self.shared.outbound.write().insert(node, Arc::new(link));
        let (identity, directory, handler) = (self.identity.clone(), self.directory.clone(), self.handler.clone());
        let peers = Peers { shared: self.shared.clone() };
        let (dialler, queue) = (Dialler { node, identity, directory, handler, peers }, Arc::new(Mutex::new(queue)));
        let tasks = self.shared.tasks.group();
        tasks.restarting("link-dialler", (dialler, queue, target), |(dialler, queue, target)| async move {
            dialler.drive(&mut *queue.lock().await, target).await
        });
        self.link_targets.insert(node, (LinkTasks(tasks), sender));
    }
}
