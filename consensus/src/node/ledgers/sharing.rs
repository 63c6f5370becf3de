//! Sends commands to the global ledger.
//!
//! A node of the core writes through its own member of the Raft group. A member's node calls a node of the core
//! instead.

use crate::node::network::roster::Network;
use crate::node::network::services::Services;
use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use waybill_ledger::global::{ANCHOR_BYTES_MAX, Answer, Command};
use waybill_ledger::state_machine::SystemState;
use waybill_links::{Peers, Service};
use waybill_raft::Group;
use waybill_types::limits::Measure;
use waybill_types::{Codec, LedgerId, NodeId};

const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct Sharing {
    network: Arc<Network>,
    group: Group,
    peers: Peers,
    /// Rotates through the nodes of the core, so that no single node can withhold a ledger from the others.
    turn: AtomicUsize,
}

impl Sharing {
    /// Also registers the service by which this node writes members' commands, for the topics to which they are
    /// parties.
    pub(crate) fn new(network: Arc<Network>, group: Group, peers: Peers, services: &Services) -> Self {
        let ours = (network.clone(), group.clone());
        services.register(Service::Share, move |from, command| {
            let (network, group) = ours.clone();
            async move {
                let is_taken = !network.is_member() && command.len() <= ANCHOR_BYTES_MAX;
                let ledger = is_taken.then(|| Command::from_bytes(&command))?.ok()?.ledger();
                // The last blocks of a deleted topic come after its deletion.
                let known = network.global().topic_by_id(ledger.topic)?;
                let system = network.system();
                system.topic(ledger.topic).map_or(&known.topic, Arc::as_ref).parties().find(|org| **org == from.org)?;
                has_room(&system, ledger).then_some(())?;
                group.write(command, WRITE_TIMEOUT).await.ok()
            }
        });
        Sharing { turn: AtomicUsize::new(network.me().0 as usize), network, group, peers }
    }

    #[cfg(feature = "misbehave")]
    pub(crate) fn group(&self) -> &Group {
        &self.group
    }

    /// Whether a command may get through now.
    pub(crate) fn is_open(&self) -> bool {
        if self.network.is_member() { !self.connected_core().is_empty() } else { self.group.leader().is_some() }
    }

    /// Waits until our copy has applied all commands that were written so far. Only for nodes of the core.
    pub(crate) async fn catch_up(&self) -> Result<(), Box<dyn Error + Send + Sync>> {
        Ok(self.group.barrier(WRITE_TIMEOUT).await?)
    }

    /// Sends a command to the global ledger. The answer may be false unless it comes from our own copy.
    pub(crate) async fn write(&self, command: &Command) -> Result<Answer, Box<dyn Error + Send + Sync>> {
        let answer = if self.network.is_member() {
            let core = self.connected_core();
            let turn = self.turn.fetch_add(1, Ordering::Relaxed) % core.len().max(1);
            let node = *core.get(turn).ok_or("no node of the core is connected")?;
            self.peers.call(node, Service::Share, command.to_bytes(), WRITE_TIMEOUT).await?
        } else {
            self.group.write(command.to_bytes(), WRITE_TIMEOUT).await?
        };
        Ok(Answer::from_bytes(&answer)?)
    }

    fn connected_core(&self) -> Vec<NodeId> {
        let roster = self.network.roster();
        let mut nodes = self.peers.connected();
        nodes.retain(|node| roster.owner(*node).is_some_and(|org| roster.is_core(org)));
        nodes
    }
}

/// Whether the core takes more blocks of this ledger from a member. Gateways stop writing much earlier, but a private
/// topic brings its whole history when it is published.
pub(crate) fn has_room(system: &SystemState, ledger: LedgerId) -> bool {
    let usage = system.owner_of(ledger.topic).and_then(|owner| system.usage(owner, Measure::LedgerBytes));
    usage.is_none_or(|usage| !usage.is_far_over())
}
