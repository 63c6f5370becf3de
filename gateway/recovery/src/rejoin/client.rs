//! Implements the successor's side of the [protocol](super::protocol). It learns the network's current state, and signs
//! the change that admits the successor.

use super::protocol::{self, NetworkView, Side, holder};
use super::server::SEEK_EVERY;
use super::unrecorded::unrecorded;
use crate::Failure;
use futures_util::future::join_all;
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use waybill_ledger::genesis::Agreement;
use waybill_ledger::global::GlobalLedger;
use waybill_ledger::roster::{Roster, changes_shown_to};
use waybill_setup::credentials::Root;
use waybill_tasks::BoxFuture;
use waybill_transport::Route;
use waybill_types::{
    Certificate, LedgerId, Membership, NetworkChange, NodeEntry, NodeId, OrgId, OrganisationNodes, PublicKey, Rules,
    Signature,
};

const CALL_EVERY: Duration = Duration::from_millis(500);

pub struct RejoinClient {
    pub root: Root,
    /// The nodes of our organisation that stay beside the successor.
    kept: BTreeSet<NodeId>,
    known: Mutex<Known>,
}

struct Known {
    agreement: Agreement,
    /// The newest replicas of the system ledger that anybody has named.
    system: Membership,
    /// The organisations from which at least one node has talked to us.
    heard: BTreeSet<OrgId>,
    /// The nodes of our organisation that those nodes report as responding.
    responding: BTreeSet<NodeId>,
    ours: SystemCopy,
    /// The hidden members that know of more entries of the system ledger than our copy has, each with how many more.
    ahead: BTreeMap<OrgId, u64>,
}

/// A summary of the copy of the system ledger that the successor starts with.
#[derive(Clone, Debug)]
pub struct SystemCopy {
    pub replicas: Membership,
    /// How many entries it has.
    pub size: u64,
    pub hides_members: bool,
    pub rules: Rules,
}

impl SystemCopy {
    /// Describes the system ledger as a global ledger has it.
    pub fn of(global: &GlobalLedger) -> Self {
        let replicas = global.membership_of(LedgerId::SYSTEM);
        SystemCopy {
            replicas: replicas.map_or_else(|| global.genesis().system_membership(), Arc::unwrap_or_clone),
            size: global.head(LedgerId::SYSTEM).map_or(0, |tip| tip.tree.size()),
            hides_members: global.system().hides_members(),
            rules: global.system().rules(),
        }
    }
}

/// The error that the network has not admitted a successor, and may yet do so. Its text is for the operator.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct CoreAway(pub String);

/// The agreement in which `successor` and those that are `kept` are their organisation's only nodes.
pub fn with_successor(
    agreement: &Agreement,
    successor: &NodeEntry,
    kept: &BTreeSet<NodeId>,
    root: &Root,
) -> Result<Agreement, Failure> {
    let roster = agreement.roster();
    let mut agreement = agreement.clone();
    let org = &successor.org;
    let before = roster.part(org).ok_or_else(|| format!("{org} has left the network: it must be invited again"))?;
    if before.org.root_key != root.part().org.root_key {
        return Err(format!("{org} has replaced its root since the backup, which only the earlier one can read").into());
    }
    let mut nodes: Vec<_> =
        before.nodes.iter().filter(|node| kept.contains(&node.id)).chain([successor]).cloned().collect();
    nodes.sort_by_key(|node| node.id);
    let part = OrganisationNodes { org: before.org.clone(), nodes };
    if *before != part {
        if roster.owner(successor.id).is_some() && roster.member(successor.id) != Some(&successor.member()) {
            return Err(
                format!("the network has or had a node {}: begin again in an empty directory", successor.id).into()
            );
        }
        // The network must already follow at least rules 0.3, because backups and takeovers need them.
        let mut change = roster.change_under(Rules::THIRD, part);
        root.consent(roster, &mut change);
        agreement.propose(change)?;
    }
    Ok(agreement)
}

impl RejoinClient {
    /// Creates a client that starts from what the backup knows.
    pub fn new(root: Root, kept: BTreeSet<NodeId>, agreement: Agreement, ours: SystemCopy) -> Self {
        let system = ours.replicas.clone();
        let heard = BTreeSet::new();
        let responding = BTreeSet::new();
        let ahead = BTreeMap::new();
        RejoinClient { root, kept, known: Mutex::new(Known { agreement, system, heard, responding, ours, ahead }) }
    }

    pub fn agreement(&self) -> Agreement {
        self.known().agreement.clone()
    }

    /// Takes in the changes of the network that are new to us, if they are valid.
    pub fn learn(&self, changes: &[NetworkChange]) {
        self.learn_from(changes, false);
    }

    /// Like `learn`. A list that `has_gaps` does not show in which order the network made its changes, so it can only
    /// extend our list.
    fn learn_from(&self, changes: &[NetworkChange], has_gaps: bool) {
        if self.is_unadmitted() {
            return;
        }
        if !self.are_we_removed() {
            self.learn_of_network(changes, has_gaps);
        }
        let agreement = &mut self.known().agreement;
        let seen = agreement.clone().seen_by(&self.root.part().org.id, changes);
        if !agreement.roster().are_we_removed() || seen.changes().len() > agreement.changes().len() {
            *agreement = seen;
        }
    }

    /// Whether our organisation has been removed from the network, so that only its root has a say.
    pub fn are_we_removed(&self) -> bool {
        self.known().agreement.roster().are_we_removed()
    }

    /// Gives the network up for now. No other organisation is called any more, and nobody is told of the successor.
    pub fn go_on_alone(&self) {
        let agreement = &mut self.known().agreement;
        *agreement = agreement.clone().unadmitted();
    }

    /// Whether the successor is to [run alone](Self::go_on_alone), and to rejoin later.
    pub fn is_unadmitted(&self) -> bool {
        self.known().agreement.roster().are_we_unadmitted()
    }

    fn learn_of_network(&self, changes: &[NetworkChange], has_gaps: bool) {
        let mut known = self.known();
        let news = unrecorded(changes, known.agreement.changes(), known.ours.rules);
        if news.is_empty() {
            return;
        }
        let mut next = known.agreement.clone();
        // Detect repeated changes, which earlier rules count and our rules leave out.
        let has_replays = news.len() < unrecorded(changes, next.changes(), Rules::FIRST).len();
        if !has_gaps && !has_replays && next.catch_up(changes).is_ok() && next.proposed().is_none() {
            known.agreement = next;
            return;
        }
        // A member that we do not know sends only its own changes, which follow ours, so append them one by one.
        for change in news {
            if known.agreement.roster().check(&change).is_err() || known.agreement.propose(change).is_err() {
                break;
            }
        }
    }

    /// Appends the changes that follow ours. Unlike [`learn`](Self::learn), it never replaces a change that we have.
    pub fn append(&self, changes: &[NetworkChange]) {
        let Known { agreement, ours, .. } = &mut *self.known();
        for change in unrecorded(changes, agreement.changes(), ours.rules) {
            if agreement.roster().check(&change).is_ok() && agreement.propose(change).is_err() {
                break;
            }
        }
    }

    /// Whether the system ledger must be re-created, because it has no quorum without the nodes that the successor
    /// replaces.
    pub fn must_recreate(&self, successor: &NodeEntry) -> bool {
        if self.known().agreement.roster().are_we_alone() {
            return false;
        }
        let system = &self.known().system;
        let left =
            system.members.iter().filter(|member| member.org != successor.org || self.stays(member.node, successor));
        left.count() < system.quorum()
    }

    /// Whether one of our organisation's nodes is not dismissed.
    pub fn stays(&self, node: NodeId, successor: &NodeEntry) -> bool {
        node == successor.id || self.kept.contains(&node)
    }

    /// The newest replicas of the system ledger that anybody has named.
    pub fn system(&self) -> Membership {
        self.known().system.clone()
    }

    /// Returns the hidden members that know of system ledger entries which our copy lacks, each with the number of such
    /// entries. Those members cannot supply the entries.
    pub fn members_ahead(&self) -> BTreeMap<OrgId, u64> {
        self.known().ahead.clone()
    }

    /// Whether members say that they are hidden, while our copy does not.
    pub fn lacks_decision_to_hide(&self) -> bool {
        let known = self.known();
        known.hides_members() && !known.ours.hides_members
    }

    /// Processes the changes and the checkpoint that a hidden member has sent.
    fn hear_hidden(&self, from: PublicKey, mut changes: Vec<NetworkChange>, extract: &Certificate) {
        let sender = changes.iter().find(|change| change.part.nodes.iter().any(|node| node.key == from));
        let sender = sender.map(|change| change.part.org.id.clone());
        let mut known = self.known();
        let Known { agreement, ours, ahead, .. } = &mut *known;
        let theirs = &extract.checkpoint;
        let roster = agreement.roster();
        let sender = holder(roster, from).map(|(org, _)| org.clone()).or(sender);
        // We cannot verify a checkpoint of a later epoch's replicas, so we accept it from any sender that we know.
        let is_credible = match theirs.epoch.cmp(&ours.replicas.epoch) {
            Ordering::Less => false,
            Ordering::Equal => extract.verify(&ours.replicas).is_ok(),
            Ordering::Greater => holder(roster, from).is_some(),
        };
        if is_credible && theirs.cluster == agreement.genesis.system_cluster() && theirs.tree_size > ours.size {
            ahead.extend(sender.map(|org| (org, theirs.tree_size - ours.size)));
        }
        // If our copy is from before the decision to hide members, ignore the members that have joined since. It would
        // reveal them to all others.
        changes.retain(|change| ours.hides_members || roster.has_known(&change.part.org.id));
        drop(known);
        self.learn_from(&changes, true);
    }

    /// The organisations that have answered.
    pub fn heard(&self) -> BTreeSet<OrgId> {
        self.known().heard.clone()
    }

    /// Talks to other nodes until it is safe to sign the successor in. That needs an answer from one node of the core
    /// or, if the system ledger is lost, from all awaited organisations that [must be heard](Roster::must_be_heard).
    pub async fn ask_around(
        &self,
        successor: &NodeEntry,
        route: Route,
        is_awaited: impl Fn(&Roster, &OrgId) -> bool,
        deadline: Instant,
    ) -> Result<(), Failure> {
        // Listen for a while, because an organisation that joined after the backup may be the only one that knows of
        // its join, and may have no address that we can call.
        let listens_until = Instant::now() + SEEK_EVERY * 3;
        self.call_lost_nodes(successor, route).await;
        loop {
            let failures = self.call_others(successor, route).await;
            let (recreates, unheard, is_heard) = {
                let recreates = self.must_recreate(successor);
                let known = self.known();
                let roster = known.agreement.roster();
                if let Some(node) = known.responding.iter().find(|node| !self.stays(**node, successor)) {
                    let remedy = "If this is a clone of it, delete the clone. Otherwise stop it first, or add another node in the usual way";
                    return Err(format!(
                        "node {node} of {} still runs, and nothing was changed. {remedy}",
                        successor.org
                    )
                    .into());
                }
                let unheard = roster
                    .must_be_heard(&successor.org)
                    .filter(|org| !known.heard.contains(*org) && is_awaited(roster, org));
                let is_heard = roster.are_we_alone()
                    || known.heard.iter().any(|org| roster.is_core(org))
                    || roster.node(successor.id).is_some();
                (recreates, unheard.map(OrgId::to_string).collect::<Vec<_>>(), is_heard)
            };
            match recreates {
                false if is_heard => return Ok(()),
                true if unheard.is_empty() && (is_heard || Instant::now() >= listens_until) => return Ok(()),
                true if unheard.is_empty() => {}
                _ if Instant::now() < deadline => {}
                false => return Err(CoreAway(format!("no node of the core answers:{failures}")).into()),
                true => {
                    let names = unheard.join(", ");
                    let list = unheard.join(",");
                    return Err(format!(
                        "the system ledger was lost with the node, and {names} may have a newer copy than the backup.{failures}\nRun this \
                         again when their nodes run. `--without {list}` continues without them: if they know of later changes, they keep \
                         those as a branch"
                    )
                    .into());
                }
            }
            sleep(CALL_EVERY).await;
        }
    }

    /// Signs the change that admits the successor. From now on, other nodes are told of it.
    pub fn sign_in(&self, successor: &NodeEntry) -> Result<Agreement, Failure> {
        let mut known = self.known();
        known.agreement = with_successor(&known.agreement, successor, &self.kept, &self.root)?;
        Ok(known.agreement.clone())
    }

    /// Calls the core or, if the system ledger is lost, everybody. Returns a line for each failure.
    pub async fn call_others(&self, successor: &NodeEntry, route: Route) -> String {
        if self.is_unadmitted() {
            return String::new();
        }
        let calls_all = self.must_recreate(successor);
        let roster: Roster = self.known().agreement.roster().clone();
        let parts = roster.parts().filter(|part| calls_all || roster.are_we_removed() || roster.is_core(&part.org.id));
        let mut calls = Vec::new();
        for entry @ NodeEntry { id, org, .. } in parts.flat_map(|part| &part.nodes) {
            let is_called = *org != successor.org || self.kept.contains(id);
            let Some(peer_address) = protocol::address_for(&successor.org, entry).filter(|_| is_called) else {
                continue;
            };
            let route = if *org == successor.org { Route::Direct } else { route };
            calls.push(async move {
                protocol::call(self, peer_address, route)
                    .await
                    .err()
                    .map(|reason| format!("\n  node {id} of {org}: {reason}"))
            });
        }
        join_all(calls).await.into_iter().flatten().collect()
    }

    /// Calls the nodes that are supposed to be lost. A node that answers reports itself as running. No partner could
    /// tell us that if they all dial its address and not ours.
    async fn call_lost_nodes(&self, successor: &NodeEntry, route: Route) {
        let agreement = self.agreement();
        let lost = agreement.roster().nodes_of(&successor.org).iter().filter(|node| !self.stays(node.id, successor));
        let calls = lost
            .filter_map(|node| protocol::address_for(&successor.org, node))
            .map(|address| protocol::call(self, address, route));
        let _ = tokio::time::timeout(SEEK_EVERY, join_all(calls)).await;
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Known {
    fn hides_members(&self) -> bool {
        self.ours.hides_members || !self.ahead.is_empty()
    }
}

impl Side for RejoinClient {
    fn stranger_bytes_max(&self) -> u32 {
        protocol::VIEW_BYTES_MAX
    }

    fn introduction(&self) -> BoxFuture<'_, Option<NetworkView>> {
        Box::pin(std::future::ready(None))
    }

    fn sign(&self, preimage: &[u8]) -> (PublicKey, Signature) {
        (self.root.part().org.root_key, self.root.sign(preimage))
    }

    fn tell(&self, to: PublicKey) -> BoxFuture<'_, Option<NetworkView>> {
        let known = self.known();
        let Known { agreement, system, .. } = &*known;
        let own = &self.root.part().org.id;
        // The changes of a node that runs alone would stop the lost node, or admit this one unprepared.
        let told =
            if agreement.roster().are_we_unadmitted() { agreement.split_changes().0 } else { agreement.changes() };
        let view = |(org, _): (&OrgId, _)| NetworkView {
            changes: match known.hides_members() && org != own && !agreement.roster().is_core(org) {
                true => changes_shown_to(org, &agreement.genesis.roster(), told),
                false => told.to_vec(),
            },
            system: system.clone(),
            responding: Vec::new(),
            statement: None,
            extract: None,
        };
        Box::pin(std::future::ready(holder(agreement.roster(), to).map(view)))
    }

    fn hear(&self, from: PublicKey, view: NetworkView) -> BoxFuture<'_, Result<(), String>> {
        match &view.extract {
            Some(extract) => self.hear_hidden(from, view.changes, extract),
            None => self.learn(&view.changes),
        }
        let Known { agreement, system, heard, responding, .. } = &mut *self.known();
        if let Some((org, Some(_))) = holder(agreement.roster(), from) {
            heard.insert(org.clone());
            responding.extend(view.responding);
            if view.system.epoch > system.epoch {
                *system = view.system;
            }
        }
        Box::pin(std::future::ready(Ok(())))
    }
}
