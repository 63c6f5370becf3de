//! A running node's side of the [protocol](super::protocol): it lets successors in, and looks for that of the system ledger's lost replicas.
//!
//! A successor's change goes on the system ledger like any other. If it dismisses that ledger's quorum it cannot, so the node only
//! opens its links to the successor, which then founds the ledger anew with that change as its first.

use super::protocol::{self, NetworkView, Side, holder};
use futures_util::future::join_all;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;
use waybill_identity::Identity;
use waybill_ledger::roster::{ChangeError, Roster};
use waybill_node::ledgers::Ledgers;
use waybill_node::registry;
use waybill_tasks::{BoxFuture, Tasks, blocking};
use waybill_transport::Port;
use waybill_types::entry::SystemChange;
use waybill_types::{LedgerId, NetworkChange, Outcome, PublicKey, Rejection, Signature};

/// How often a node calls the addresses of the system ledger's replicas while they have no quorum.
pub(super) const SEEK_EVERY: Duration = Duration::from_secs(2);
const ORDER_TIMEOUT: Duration = Duration::from_secs(20);
/// After this many invalid changes the rest of a list is ignored, since each may cost a signature check. Old ones cost none.
const INVALID_MAX: usize = 16;

struct RejoinServer {
    ledgers: Ledgers,
    identity: Arc<Identity>,
    /// The changes that the links follow although the system ledger lacked them. Callers must build on them.
    adopted: Mutex<Vec<NetworkChange>>,
}

/// Starts both jobs.
pub(crate) fn start(ledgers: Ledgers, identity: Arc<Identity>, port: &Port, tasks: &Tasks) {
    let server = Arc::new(RejoinServer { ledgers, identity, adopted: Mutex::default() });
    protocol::serve(server.clone(), port, tasks);
    tasks.restarting("successors", (server, port.clone()), |(server, port)| server.seek(port));
}

impl RejoinServer {
    async fn seek(self: Arc<Self>, port: Port) {
        let node = &self.ledgers.consensus;
        loop {
            waybill_tasks::tick(SEEK_EVERY).await;
            let is_missed = self.ledgers.system().rules().know_backups() && !registry::reaches_system(&self.ledgers);
            let Some(system) = node.replica(LedgerId::SYSTEM).filter(|_| is_missed) else { continue };
            let (replicas, roster) = (system.reader.membership(), node.roster());
            let away =
                replicas.members.iter().filter(|member| member.org != *node.org() && !node.responds(member.node));
            let away = away.filter_map(|member| roster.node(member.node)).filter(|entry| entry.is_reachable());
            let calls: Vec<_> =
                away.map(|entry| protocol::call(&*self, &entry.peer_address, port.route(false))).collect();
            join_all(calls).await;
        }
    }

    /// Those of the changes that follow the system ledger's, and the roster after them.
    fn beyond_ledger(&self, mut changes: Vec<NetworkChange>) -> (Vec<NetworkChange>, Roster) {
        let mut roster = Roster::clone(self.ledgers.system().roster());
        let mut invalid = 0;
        changes.retain(|change| {
            let checked = (invalid < INVALID_MAX).then(|| roster.check(change).map(|()| roster.apply(change)));
            invalid += usize::from(!matches!(checked, Some(Ok(()) | Err(ChangeError::Stale { .. }))));
            checked == Some(Ok(()))
        });
        (changes, roster)
    }

    async fn order(&self, change: NetworkChange) -> Result<(), String> {
        let ordered =
            registry::order(&self.ledgers, SystemChange::ChangeNetwork(change), Instant::now() + ORDER_TIMEOUT);
        match ordered.await.map_err(|failure| failure.into_parts().1)? {
            // Another node of the core may have been faster.
            Outcome::Recorded | Outcome::Rejected(Rejection::StaleVersion) => Ok(()),
            _ => Err("the system ledger would be left without a quorum, and still has one: stop the lost nodes".into()),
        }
    }
}

impl Side for RejoinServer {
    const HEARS_STRANGERS: bool = false;

    fn sign(&self, preimage: &[u8]) -> (PublicKey, Signature) {
        let key = self.identity.public_key();
        (key, self.identity.sign_as(&key, preimage))
    }

    fn tell(&self, to: PublicKey) -> BoxFuture<'_, Option<NetworkView>> {
        Box::pin(async move {
            let (node, roster) = (&self.ledgers.consensus, self.ledgers.consensus.roster());
            let theirs = roster.nodes_of(holder(&roster, to)?.0).iter().map(|entry| entry.id);
            let responding = theirs.filter(|id| node.responds(*id)).collect();
            let (global, adopted) = (node.global().clone(), self.adopted.lock().await.clone());
            let mut changes = blocking(move || global.network_changes()).await.ok()?;
            changes.extend(self.beyond_ledger(adopted).0);
            let system = node.replica(LedgerId::SYSTEM)?.reader.membership().as_ref().clone();
            Some(NetworkView { changes, system, responding })
        })
    }

    fn hear(&self, from: PublicKey, view: NetworkView) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            let (node, (mut changes, roster)) = (&self.ledgers.consensus, self.beyond_ledger(view.changes));
            let Some(system) = node.replica(LedgerId::SYSTEM).filter(|_| !changes.is_empty()) else { return Ok(()) };
            let replicas = system.reader.membership();
            if roster.count_among(&replicas) < replicas.quorum() && !registry::reaches_system(&self.ledgers) {
                let mut adopted = self.adopted.lock().await;
                if roster.revision() > node.roster().revision() {
                    tracing::warn!("a root has dismissed the system ledger's quorum: its successor may connect");
                    *adopted = changes;
                    node.adopt_roster(roster);
                }
                return Ok(());
            }
            // Any other change that the caller has is on the ledger already, and on its way here.
            changes.retain(|change| change.part.org.root_key == from);
            for change in changes {
                self.order(change).await?;
            }
            Ok(())
        })
    }
}
