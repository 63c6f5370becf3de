//! Keeps one outgoing link to each node in the directory, and restarts it when the node's entry changes.

use super::LinkTasks;
use super::dialler::{Dialler, LinkSettings};
use super::inbound::Acceptor;
use super::outbound::Outbound;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::{Mutex, watch};
use waybill_identity::LinkTarget;
use waybill_transport::Port;
use waybill_types::NodeId;
use waybill_types::address::to_dial;

/// Opens and closes the outgoing links.
pub(super) struct Follower {
    links: Arc<Acceptor>,
    port: Port,
    /// Removing an entry closes its link.
    courses: BTreeMap<NodeId, (LinkTasks, watch::Sender<LinkSettings>)>,
}

impl Follower {
    pub(super) fn new(links: Arc<Acceptor>, port: Port) -> Self {
        Follower { links, port, courses: BTreeMap::new() }
    }

    /// Updates the links at each change of the directory. The sender of `changed` lives as long as the directory.
    pub(super) async fn run(mut self, mut changed: watch::Receiver<()>) {
        while changed.changed().await.is_ok() {
            self.follow();
        }
    }

    /// Updates the links to match the directory.
    pub(super) fn follow(&mut self) {
        let Acceptor { shared, identity, directory, .. } = &*self.links.clone();
        let mut listed = directory.link_targets();
        listed.remove(&identity.node);
        self.courses.retain(|node, _| {
            let stays = listed.contains_key(node);
            if !stays {
                tracing::info!(peer = %node, "the node has left the network, or is no longer a partner: closing its links");
            }
            stays
        });
        shared.outbound.write().retain(|node, _| listed.contains_key(node));
        shared.dialled.retain(|node, _| listed.contains_key(node));
        let own_address = directory.node(identity.node).map(|entry| entry.peer_address);
        for (node, target) in listed {
            let settings = self.settings(target, own_address.as_deref());
            match self.courses.get(&node) {
                Some((_, known)) => drop(known.send_if_modified(|known| {
                    let changed = *known != settings;
                    *known = settings;
                    changed
                })),
                None => self.open(node, settings),
            }
        }
    }

    /// Works out how to link to a peer. A node that was given an address while it ran cannot be dialled, because it
    /// does not listen until its next start.
    fn settings(&self, target: LinkTarget, own_address: Option<&str>) -> LinkSettings {
        let is_sibling = target.org == self.links.identity.org;
        LinkSettings {
            address: to_dial(&target.address, is_sibling).map(str::to_owned),
            route: self.port.route(is_sibling),
            can_be_dialled: self.port.listens() && own_address.is_none_or(|own| to_dial(own, is_sibling).is_some()),
            target,
        }
    }

    fn open(&mut self, node: NodeId, settings: LinkSettings) {
        let (link, queue) = Outbound::new(node, self.links.limits.queue_bytes);
        let (sender, settings) = watch::channel(settings);
        // Insert it before spawning the dialler, which looks it up.
        self.links.shared.outbound.write().insert(node, Arc::new(link));
        let dialler = Dialler { node, links: self.links.clone() };
        let queue = Arc::new(Mutex::new(queue));
        let tasks = self.links.shared.tasks.group();
        tasks.restarting("link-dialler", (dialler, queue, settings), |(dialler, queue, settings)| async move {
            dialler.run(&mut *queue.lock().await, settings).await
        });
        self.courses.insert(node, (LinkTasks(tasks), sender));
    }
}
