//! The successor's side of the [protocol](super::protocol): it finds out what the network is like by now, and signs itself in.

use super::protocol::{self, NetworkView, Side, holder};
use super::server::SEEK_EVERY;
use crate::backup::Failure;
use crate::credentials::Root;
use futures_util::future::join_all;
use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use waybill_ledger::genesis::Agreement;
use waybill_ledger::roster::Roster;
use waybill_tasks::BoxFuture;
use waybill_transport::Route;
use waybill_types::{
    Codec, Membership, NetworkChange, NodeEntry, NodeId, OrgId, OrganisationNodes, PublicKey, Signature,
};

const CALL_EVERY: Duration = Duration::from_millis(500);

pub struct RejoinClient {
    pub root: Root,
    known: Mutex<Known>,
}

struct Known {
    agreement: Agreement,
    /// The newest replicas of the system ledger that anybody has named.
    system: Membership,
    /// The organisations of which a node has talked to us.
    heard: BTreeSet<OrgId>,
    /// Nodes of our organisation that respond to one of those.
    responding: BTreeSet<NodeId>,
}

/// The agreement in which `successor` is its organisation's only node.
pub fn with_successor(agreement: &Agreement, successor: &NodeEntry, root: &Root) -> Result<Agreement, Failure> {
    let (roster, mut agreement, org) = (agreement.roster(), agreement.clone(), &successor.org);
    let before = roster.part(org).ok_or_else(|| format!("{org} has left the network: it must be invited again"))?;
    if before.org.root_key != root.part().org.root_key {
        return Err(format!("{org} has replaced its root since the backup, which only the earlier one can read").into());
    }
    let part = OrganisationNodes { org: before.org.clone(), nodes: vec![successor.clone()] };
    if *before != part {
        if roster.owner(successor.id).is_some() && roster.member(successor.id) != Some(&successor.member()) {
            return Err(
                format!("the network has or had a node {}: begin again in an empty directory", successor.id).into()
            );
        }
        let mut change = roster.change_to(part);
        root.consent(roster, &mut change);
        agreement.propose(change)?;
    }
    Ok(agreement)
}

impl RejoinClient {
    /// Begins with what the backup knows.
    pub fn new(root: Root, agreement: Agreement, system: Membership) -> Self {
        RejoinClient {
            root,
            known: Mutex::new(Known { agreement, system, heard: BTreeSet::new(), responding: BTreeSet::new() }),
        }
    }

    pub fn agreement(&self) -> Agreement {
        self.known().agreement.clone()
    }

    /// Takes in the changes of the network that are new to us, if they are valid.
    pub fn learn(&self, changes: &[NetworkChange]) {
        let (mut known, content) = (self.known(), |change: &NetworkChange| (change.revision, change.part.to_bytes()));
        let (ours, mut next): (BTreeSet<_>, _) =
            (known.agreement.changes().iter().map(content).collect(), known.agreement.clone());
        let is_news = !changes.iter().all(|change| ours.contains(&content(change)));
        if is_news && next.catch_up(changes).is_ok() && next.proposed().is_none() {
            known.agreement = next;
        }
    }

    /// Whether the system ledger has no quorum without our organisation's nodes, apart from the successor.
    pub fn must_found_anew(&self, successor: &NodeEntry) -> bool {
        let system = &self.known().system;
        let left = system.members.iter().filter(|member| member.org != successor.org || member.node == successor.id);
        left.count() < system.quorum()
    }

    /// Talks to others until it is safe to sign: to one node of the core or, if the system ledger is lost, to all that
    /// [must be heard](Roster::must_be_heard) and are not among `without`.
    pub async fn ask_around(
        &self,
        successor: &NodeEntry,
        (route, without): (Route, &BTreeSet<OrgId>),
        deadline: Instant,
    ) -> Result<(), Failure> {
        // Somebody who has joined since the backup may be the only one to know of it, and may have no address.
        let listens_until = Instant::now() + SEEK_EVERY * 3;
        loop {
            let failures = self.call_others(successor, route).await;
            let (founds_anew, unheard, is_heard) = {
                let (founds_anew, known) = (self.must_found_anew(successor), self.known());
                let roster = known.agreement.roster();
                if let Some(node) = known.responding.iter().find(|node| **node != successor.id) {
                    let remedy = "Stop it first, or add another node in the usual way";
                    return Err(format!(
                        "node {node} of {} still runs, and nothing was changed. {remedy}",
                        successor.org
                    )
                    .into());
                }
                let unheard = roster
                    .must_be_heard(&successor.org)
                    .filter(|org| !known.heard.contains(*org) && !without.contains(*org));
                let is_heard = known.heard.iter().any(|org| roster.is_core(org)) || roster.node(successor.id).is_some();
                (founds_anew, unheard.map(OrgId::to_string).collect::<Vec<_>>(), is_heard)
            };
            match founds_anew {
                false if is_heard => return Ok(()),
                true if unheard.is_empty() && (is_heard || Instant::now() >= listens_until) => return Ok(()),
                true if unheard.is_empty() => {}
                _ if Instant::now() < deadline => {}
                false => {
                    return Err(format!("no node of the core answers:{failures}\nRun this again when one does").into());
                }
                true => {
                    let (names, list) = (unheard.join(", "), unheard.join(","));
                    return Err(format!(
                        "the system ledger was lost with the node, and {names} may have a newer copy than the backup.{failures}\nRun this \
                         again when their nodes run. `--without {list}` continues without them: if they know of later changes, they must \
                         then replace their nodes"
                    )
                    .into());
                }
            }
            sleep(CALL_EVERY).await;
        }
    }

    /// From now on, others are told of the successor.
    pub fn sign_in(&self, successor: &NodeEntry) -> Result<Agreement, Failure> {
        let mut known = self.known();
        known.agreement = with_successor(&known.agreement, successor, &self.root)?;
        Ok(known.agreement.clone())
    }

    /// Calls the core or, if the system ledger is lost, everybody. Returns a line for each failure.
    pub async fn call_others(&self, successor: &NodeEntry, route: Route) -> String {
        let (calls_all, roster): (_, Roster) =
            (self.must_found_anew(successor), self.known().agreement.roster().clone());
        let parts =
            roster.parts().filter(|part| part.org.id != successor.org && (calls_all || roster.is_core(&part.org.id)));
        let mut calls = Vec::new();
        for NodeEntry { id, org, peer_address, .. } in parts.flat_map(|part| &part.nodes).filter(|it| it.is_reachable())
        {
            calls.push(async move {
                protocol::call(self, peer_address, route)
                    .await
                    .err()
                    .map(|reason| format!("\n  node {id} of {org}: {reason}"))
            });
        }
        join_all(calls).await.into_iter().flatten().collect()
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Side for RejoinClient {
    const HEARS_STRANGERS: bool = true;

    fn sign(&self, preimage: &[u8]) -> (PublicKey, Signature) {
        (self.root.part().org.root_key, self.root.sign(preimage))
    }

    fn tell(&self, to: PublicKey) -> BoxFuture<'_, Option<NetworkView>> {
        let Known { agreement, system, .. } = &*self.known();
        let view =
            |_| NetworkView { changes: agreement.changes().to_vec(), system: system.clone(), responding: Vec::new() };
        Box::pin(std::future::ready(holder(agreement.roster(), to).map(view)))
    }

    fn hear(&self, from: PublicKey, view: NetworkView) -> BoxFuture<'_, Result<(), String>> {
        self.learn(&view.changes);
        let Known { agreement, system, heard, responding } = &mut *self.known();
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
