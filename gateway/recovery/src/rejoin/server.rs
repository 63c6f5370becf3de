//! Implements a running node's side of the [protocol](super::protocol). It lets successors in, and looks for a
//! successor to the system ledger's lost replicas.
//!
//! A successor's change goes on the system ledger like any other. That is impossible if the change dismisses that
//! ledger's quorum. The node then only opens its links to the successor, which re-creates the ledger with that change
//! as its first.

use super::protocol::{self, NetworkView, Side, holder};
use super::removal::Removal;
use super::unrecorded::{following, unrecorded};
use futures_util::future::join_all;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;
use waybill_broker::broker::Broker;
use waybill_consensus::node::{ShownBy, Superseded};
use waybill_identity::Identity;
use waybill_ledger::findings::{Check, Finding, Subject, Watch};
use waybill_node::joining::{Invitations, Issued};
use waybill_node::ledgers::Ledgers;
use waybill_node::registry;
use waybill_node::rivals::Rivals;
use waybill_storage::hint::Hint;
use waybill_tasks::{BoxFuture, Tasks, blocking};
use waybill_transport::Port;
use waybill_types::entry::SystemChange;
use waybill_types::{LedgerId, NetworkChange, OrgId, Outcome, PublicKey, Rejection, Signature};

/// How often a node calls the addresses of the system ledger's replicas while they have no quorum.
pub(super) const SEEK_EVERY: Duration = Duration::from_secs(2);
const ORDER_TIMEOUT: Duration = Duration::from_secs(20);
/// The size limit for a stranger's view, which is enough for the changes of one member.
const STRANGER_BYTES_MAX: u32 = 256 << 10;
/// How often a node whose links are refused asks whether it was dismissed. The next constant is how long it waits for
/// the answers at start-up.
const ASK_EVERY: Duration = Duration::from_secs(15);
const FIRST_ANSWERS_WITHIN: Duration = Duration::from_secs(2);

struct RejoinServer {
    ledgers: Ledgers,
    invitations: Arc<Invitations>,
    rivals: Arc<Rivals>,
    identity: Arc<Identity>,
    is_successor: bool,
    removal: Removal,
    /// The changes that our links have adopted although the system ledger lacked them. Callers must build on them.
    adopted: Mutex<Vec<NetworkChange>>,
    /// Ends the alert about a forgotten member once it is back.
    _readmissions: Watch,
}

/// Starts answering calls, and the background jobs that make calls. If the node turns out to be dismissed, it has
/// stopped by the time this returns.
pub async fn serve_successors(broker: &Broker, identity: Arc<Identity>, removal: Removal, port: &Port, tasks: &Tasks) {
    if let Err(error) = removal.keep().await {
        tracing::error!(%error, "the organisation's removal cannot be noted in the data directory, so backups may lack it");
    }
    let ledgers = broker.ledgers.clone();
    let is_back = move |finding: &Finding| matches!(&finding.subject, Subject::Partner(org) if ledgers.system().roster().part(org).is_some());
    let server = Arc::new(RejoinServer {
        ledgers: broker.ledgers.clone(),
        invitations: broker.invitations.clone(),
        rivals: broker.rivals.clone(),
        identity,
        is_successor: broker.restore_catch_up.predecessor().is_some(),
        removal,
        adopted: Mutex::default(),
        _readmissions: broker.ledgers.consensus.findings().watch(&[Check::ForgottenMember], is_back),
    });
    protocol::serve(server.clone(), port, tasks);
    crate::rivals::start(broker.rivals.clone(), port, tasks);
    let _ = tokio::time::timeout(FIRST_ANSWERS_WITHIN, server.ask_whether_replaced(port)).await;
    tasks.restarting("successors", (server.clone(), port.clone()), |(server, port)| server.run(port));
    tasks.restarting("dismissal", (server, port.clone()), |(server, port)| async move {
        loop {
            waybill_tasks::tick(ASK_EVERY).await;
            server.ask_whether_replaced(&port).await;
        }
    });
}

impl RejoinServer {
    async fn run(self: Arc<Self>, port: Port) {
        let node = &self.ledgers.consensus;
        loop {
            waybill_tasks::tick(SEEK_EVERY).await;
            let is_missed = self.ledgers.system().rules().know_backups() && !registry::reaches_system(&self.ledgers);
            if !is_missed || node.roster().are_we_unadmitted() {
                continue;
            }
            let replicas = node.system_replicas();
            let roster = node.roster();
            let away =
                replicas.members.iter().filter(|member| member.org != *node.org() && !node.responds(member.node));
            // After leaving a branch, we may know of a later node that has taken a replica's place.
            let away = away
                .flat_map(|member| roster.node(member.node).map_or(roster.nodes_of(&member.org), std::slice::from_ref));
            let away = away.filter(|entry| entry.is_reachable() && !node.responds(entry.id));
            let calls: Vec<_> =
                away.map(|entry| protocol::call(&*self, &entry.peer_address, port.route(false))).collect();
            join_all(calls).await;
        }
    }

    /// Asks the nodes that refuse our links whether we were replaced. If no link is up, also calls our own address.
    /// Partners without an address dial whichever node has ours, so a successor or another instance at that address is
    /// the only one that can tell us.
    async fn ask_whether_replaced(&self, port: &Port) {
        let node = &self.ledgers.consensus;
        let system = self.ledgers.system();
        let roster = system.roster();
        if roster.member(node.id()).is_none()
            || node.global().height(LedgerId::SYSTEM) == 0
            || !system.rules().know_backups()
        {
            return;
        }
        let is_alone = node.connected().is_empty() && roster.members().len() > 1;
        let is_partners = |id: &waybill_types::NodeId| roster.owner(*id) != Some(node.org());
        let hears_others = node.connected().iter().any(is_partners) || roster.organisations().count() == 1;
        // Our links may know a successor that our copy of the system ledger does not.
        let of_links = node.roster();
        let mut calls = Vec::new();
        for entry in node.linked().iter().filter_map(|member| of_links.node(member.node)) {
            // One of our nodes may be the only one that has heard of our removal.
            let is_cut_off = entry.org == *node.org() && !roster.are_we_removed() && !hears_others;
            let is_asked =
                if entry.id == node.id() { is_alone } else { node.links().refuses_us(entry.id) || is_cut_off };
            let address = protocol::address_for(node.org(), entry).filter(|_| is_asked);
            calls.extend(address.map(|address| protocol::call(self, address, port.route(entry.org == *node.org()))));
        }
        join_all(calls).await;
    }

    /// Returns a view with all the changes that we know of and that this organisation may know.
    async fn view(&self, org: &OrgId) -> Option<NetworkView> {
        let node = &self.ledgers.consensus;
        let system = self.ledgers.system();
        let global = node.global().clone();
        let adopted = self.adopted.lock().await.clone();
        let asking = org.clone();
        let mut changes = blocking(move || global.network_changes_for(&asking))
            .await
            .or_log("a successor gets no answer from this node")?;
        let beyond = following(system.roster(), adopted).0.into_iter();
        changes.extend(beyond.filter(|change| system.shows_organisation(org, &change.part.org.id)));
        let departed = self.removal.changes().await;
        if !departed.is_empty() {
            changes = departed;
        }
        let system = Arc::unwrap_or_clone(node.system_replicas());
        let extract = node.global().extract_certificate();
        Some(NetworkView { changes, system, responding: Vec::new(), statement: None, extract })
    }

    /// Returns a view for a key that has left the network. It has the changes up to the dismissal of the key's node, or
    /// up to the removal of the organisation whose root it is.
    async fn view_for_dismissed(&self, key: PublicKey) -> Option<NetworkView> {
        let node = &self.ledgers.consensus;
        if let Some(org) = self.ledgers.system().roster().removed_with_root(key) {
            let mut view = self.view(org).await?;
            view.changes.truncate(view.changes.iter().rposition(|change| change.part.org.id == *org)? + 1);
            return Some(view);
        }
        let former = node.global().scrutiny().keyring().holder_of(key)?.clone();
        // Partners are not told what our root has changed since our removal.
        if node.roster().are_we_removed() && former.org != *node.org() {
            return None;
        }
        let mut view = self.view(&former.org).await?;
        let lists_it = |change: &NetworkChange| change.part.nodes.iter().any(|entry| entry.id == former.node);
        let after = view.changes.iter().rposition(lists_it).map_or(0, |last| last + 1);
        let dismissal = after + view.changes[after..].iter().position(|change| change.part.org.id == former.org)?;
        view.changes.truncate(dismissal + 1);
        Some(view)
    }

    /// Checks that a member which our backup lacks may be admitted again. Hidden members cannot show each other's
    /// removals, so the operator must confirm, by a new invitation, that it is still wanted.
    fn check_readmission(&self, org: &OrgId) -> Result<(), String> {
        let is_invited = |issued: &Issued| issued.invitation.org == *org && issued.is_open(self.ledgers.access_ms());
        if !self.ledgers.system().hides_members() || self.invitations.all().iter().any(is_invited) {
            return Ok(());
        }
        let finding = Finding::failed(Check::ForgottenMember, Subject::Partner(org.clone()));
        self.ledgers.consensus.findings().raise(finding);
        Err(format!(
            "{} was restored from a backup that lacks {org}: its operator must invite it again",
            self.ledgers.org
        ))
    }

    async fn order(&self, change: NetworkChange) -> Result<(), String> {
        let ordered =
            registry::order(&self.ledgers, SystemChange::ChangeNetwork(change), Instant::now() + ORDER_TIMEOUT);
        match ordered.await.map_err(|failure| failure.into_parts().1)? {
            // A stale version is no error, since another node of the core may have recorded the change first.
            Outcome::Recorded | Outcome::Rejected(Rejection::StaleVersion) => Ok(()),
            _ => Err("the system ledger would be left without a quorum, and still has one: stop the lost nodes".into()),
        }
    }
}

impl Side for RejoinServer {
    fn stranger_bytes_max(&self) -> u32 {
        if self.is_successor { STRANGER_BYTES_MAX } else { 0 }
    }

    fn introduction(&self) -> BoxFuture<'_, Option<NetworkView>> {
        Box::pin(async {
            let mut view = self.view(&self.ledgers.org).await?;
            view.changes.retain(|change| change.part.org.id == self.ledgers.org);
            Some(view)
        })
    }

    fn sign(&self, preimage: &[u8]) -> (PublicKey, Signature) {
        let key = self.identity.public_key();
        (key, self.identity.sign_as(&key, preimage))
    }

    fn tell(&self, to: PublicKey) -> BoxFuture<'_, Option<NetworkView>> {
        Box::pin(async move {
            let node = &self.ledgers.consensus;
            let roster = self.ledgers.consensus.roster();
            let Some((org, _)) = holder(&roster, to) else { return self.view_for_dismissed(to).await };
            if to == self.identity.public_key() {
                return Some(NetworkView {
                    changes: Vec::new(),
                    system: Arc::unwrap_or_clone(node.system_replicas()),
                    extract: None,
                    responding: Vec::new(),
                    statement: node.history().fresh_statement().await.ok(),
                });
            }
            let responding =
                roster.nodes_of(org).iter().map(|entry| entry.id).filter(|id| node.responds(*id)).collect();
            Some(NetworkView { responding, ..self.view(org).await? })
        })
    }

    fn hear(&self, from: PublicKey, view: NetworkView) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            let node = &self.ledgers.consensus;
            if node.roster().are_we_unadmitted() {
                // The network's changes know nothing of this node, so any of ours would seem to dismiss it.
                return Ok(());
            }
            let departure = self.removal.find(node, view.changes.clone()).await;
            // The roster is read first, since it must not be newer than the recorded changes.
            let ours = self.ledgers.system();
            let global = node.global().clone();
            let rules = ours.rules();
            let told = self.rivals.without_rivals(view.changes).await;
            let told = told.map_err(|error| format!("the system ledger cannot be read: {error}"))?;
            let heard = blocking(move || global.network_changes().map(|recorded| unrecorded(&told, &recorded, rules)));
            let heard = heard.await.map_err(|error| format!("the system ledger cannot be read: {error}"))?;
            let (mut changes, roster) = following(ours.roster(), heard);
            if let Some(statement) = &view.statement {
                node.history()
                    .check(statement, ShownBy::Peer("the node at its address".into()))
                    .map_err(|reason| reason.to_string())?;
            }
            if let Some(departure) = departure {
                if departure.roster.member(node.id()).is_none() && departure.roster.owner(node.id()).is_some() {
                    return Err(node.supersede(Superseded::Dismissed).to_string());
                }
                if departure.roster.member(node.id()).is_some() {
                    let followed = self.removal.follow(node, departure).await;
                    return followed.map_err(|error| format!("the removal cannot be noted: {error}"));
                }
            }
            if node.roster().are_we_removed() {
                return Ok(());
            }
            // The roster has verified the signatures.
            let dismisses_us = |change: &NetworkChange| {
                change.part.org.id == *node.org()
                    && !change.part.nodes.is_empty()
                    && change.consents.iter().any(|(org, _)| org == node.org())
                    && change.part.nodes.iter().all(|entry| entry.id != node.id())
            };
            if self.ledgers.system().roster().member(node.id()).is_some() && changes.iter().any(dismisses_us) {
                return Err(node.supersede(Superseded::Dismissed).to_string());
            }
            if changes.is_empty() {
                return Ok(());
            }
            let replicas = node.system_replicas();
            if roster.count_among(&replicas) < replicas.quorum() && !registry::reaches_system(&self.ledgers) {
                let mut adopted = self.adopted.lock().await;
                if roster.revision() > node.roster().revision() {
                    tracing::warn!("a root has dismissed the system ledger's quorum: its successor may connect");
                    *adopted = changes;
                    node.adopt_roster(roster);
                }
                return Ok(());
            }
            // Submit only the changes of the caller's root, and the join of a member that our predecessor admitted
            // after its backup. Any other change that the caller has is already on the ledger, and on its way here.
            let forgotten = holder(&roster, from)
                .map(|(org, _)| org)
                .filter(|_| self.is_successor && holder(&node.roster(), from).is_none());
            forgotten.map_or(Ok(()), |org| self.check_readmission(org))?;
            changes.retain(|change| change.part.org.root_key == from || Some(&change.part.org.id) == forgotten);
            for change in changes {
                self.order(change).await?;
            }
            Ok(())
        })
    }
}
