//! Makes this node the successor of the lost replicas of [quorumless ledgers](super::quorumless).
//!
//! ```text
//! plan: ask parties and witnesses how far the ledger got -> fetch up to there -> the step -> the root signs it ->
//! carry it out
//! ```
//! Each quorumless ledger has exactly one possible successor, so that two operators cannot begin two histories. The
//! system ledger has no predetermined successor. It counts as lost while no quorum of its replicas responds, and the
//! roots choose the node of the core that re-creates it.

use super::quorumless::{self, LEDGERS_AT_A_TIME};
use super::wire::{Enquiry, Stretch, TakeoverStatus};
use super::{Context, Oversight, registered};
use crate::replica::ReplicaHandle;
use futures_util::future::join_all;
use futures_util::stream::{self, StreamExt};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use waybill_ledger::roster::Roster;
use waybill_ledger::state_machine::Visibility;
use waybill_links::{CallError, Service};
use waybill_types::calendar::utc;
use waybill_types::takeover::GAP;
use waybill_types::{
    Checkpoint, Height, LedgerId, Member, Membership, NetworkChange, NodeId, OrgId, Signature, Takeover,
};

/// The total time that planning a takeover, or carrying it out, may take. Blocks that were fetched before a timeout
/// help the next attempt.
const LIMIT: Duration = Duration::from_secs(15);
/// How long a node may fail to deliver blocks that it claims to have.
const PATIENCE: Duration = Duration::from_secs(2);
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// A quorumless ledger of our organisation, with the takeover that our root is to sign, or the obstacle to it.
pub type Plan = (LedgerId, Result<Takeover, Obstacle>);

/// Why a partition cannot be taken over, and what to do.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    /// The partition is not quorumless.
    #[error("it has enough replicas: only one whose lost nodes are dismissed can be taken over")]
    NotLost,
    /// The system ledger is not lost.
    #[error("a quorum of the system ledger's replicas responds, so it does not need to be re-created")]
    HasQuorum,
    /// This node is outside the core, and members do not sequence the system ledger.
    #[error("only a node of the core can re-create the system ledger")]
    NotCore,
    /// Another node is the partition's successor.
    #[error("node {0} is its successor: run the command against that node")]
    OtherSuccessor(NodeId),
    /// The ledger's rules predate takeovers.
    #[error("its replicas were lost before it followed rules 0.3: delete the topic, and create it again")]
    OldRules,
    /// The ledger's rules allow a takeover to set neither a smaller gap nor an earlier time.
    #[error("a smaller gap or an earlier time needs rules 0.4, which it does not follow yet")]
    NoOptions,
    /// A ledger's time can be set back only by its sole replica.
    #[error("this node does not sequence it alone: move it here first")]
    NotAlone,
    /// A witness has signed a later time.
    #[error("a witness has countersigned it at {}, and its time cannot go below that", utc(*.0))]
    Countersigned(u64),
    /// No node has a certified block from the beginning of the ledger's last epoch.
    #[error("no node that answers has a certified copy of it: bring one back, or delete the topic and create it again")]
    NoCopy,
    /// A party's node has not reported its height.
    #[error("node {0} of {1} has not reported its latest block: wait for it, or use --without {1}")]
    Unanswered(NodeId, OrgId),
    /// The topic's owner responds, but has not reported its height, and the system ledger may lack its deletion.
    #[error(
        "its owner {0} is connected, but does not report it. If {0} has deleted the topic, it goes here too once {0} has \
         run `waybill recover --yes`"
    )]
    UnknownToOwner(OrgId),
    /// Another node of our organisation has not reported its height.
    #[error("node {0} has not reported its latest block: start it, or dismiss it if it is lost too")]
    SiblingAway(NodeId),
    /// A node holds, or has countersigned, more blocks than we could fetch.
    #[error("{0} knows of block {1}, and only {2} could be fetched: try again, or use --without {0} and lose the rest")]
    Behind(OrgId, Height, Height),
    /// All nodes have headers beyond what we could fetch.
    #[error(
        "the network knows of block {0}, and only {1} could be fetched: try again, bring back a node that has the rest, or delete the \
         topic and create it again"
    )]
    BehindNetwork(Height, Height),
    /// This node is a member's, and the core has not told it how far the global ledger has the partition.
    #[error("no node of the core answers, and the core would refuse a second history: try again when one does")]
    CoreAway,
    /// The takeover is not signed by our root, or is for another node or epoch.
    #[error("the step is not signed by this organisation's root, or is not the next of this partition")]
    NotSigned,
    /// The replica has not carried the takeover out in time.
    #[error("its replica is busy or has stopped, or has received more blocks since: try again")]
    NotCarriedOut,
}

impl Oversight {
    /// See [`Node::plan_takeovers`](crate::node::Node::plan_takeovers).
    pub async fn plan_takeovers(&self, without: &BTreeSet<OrgId>) -> Vec<Plan> {
        let deadline = Instant::now() + LIMIT;
        let mut plans = Vec::new();
        for (replica, lost) in quorumless::among(&self.context, self.context.replicas.all()) {
            if lost.is_only_of(self.context.network.org()) {
                plans.push(async move { (replica.ledger, self.plan(&replica, &lost, without, deadline).await) });
            }
        }
        stream::iter(plans).buffer_unordered(LEDGERS_AT_A_TIME).collect().await
    }

    /// See [`Node::plan_founding`](crate::node::Node::plan_founding).
    pub async fn plan_founding(&self, without: &BTreeSet<OrgId>) -> Result<Takeover, Obstacle> {
        let replica = self.context.replicas.get(LedgerId::SYSTEM).ok_or(Obstacle::NoCopy)?;
        let (_, lost) = check(&self.context, &replica)?;
        self.plan(&replica, &lost, without, Instant::now() + LIMIT).await
    }

    /// See [`Node::take_over`](crate::node::Node::take_over) and [`Node::recreate`](crate::node::Node::recreate).
    pub async fn take_over(&self, takeover: Takeover, changes: Vec<NetworkChange>) -> Result<(), Obstacle> {
        let context = &self.context;
        let replica = context.replicas.get(takeover.last.ledger).ok_or(Obstacle::NotLost)?;
        let (successor, lost) = match takeover.set_back_to_ms {
            Some(time_ms) => super::time_step::check(context, &replica, time_ms)?,
            None => check(context, &replica)?,
        };
        if takeover.has_options() && !replica.reader.rules().is_some_and(|rules| rules.takeovers_have_options()) {
            return Err(Obstacle::NoOptions);
        }
        let roster = context.network.roster();
        let are_roots = takeover.roots().all(|(org, root)| roster.has_root(org, root));
        if takeover.successor != successor || !are_roots || !takeover.follows(replica.cluster, &lost) {
            return Err(Obstacle::NotSigned);
        }
        let deadline = Instant::now() + LIMIT;
        while replica.reader.latest_certificate().is_none_or(|newest| newest.checkpoint.epoch < takeover.epoch) {
            if Instant::now() >= deadline {
                return Err(Obstacle::NotCarriedOut);
            }
            replica.inbox.take_over(takeover.clone(), changes.clone());
            tokio::time::sleep(LOOK_EVERY).await;
        }
        Ok(())
    }

    async fn plan(
        &self,
        replica: &ReplicaHandle,
        lost: &Membership,
        without: &BTreeSet<OrgId>,
        deadline: Instant,
    ) -> Result<Takeover, Obstacle> {
        let context = &self.context;
        let roster = self.context.network.roster();
        let global = context.network.global();
        let own = context.network.org();
        check_successor(context, replica.ledger, lost, &roster)?;
        let copies = copies(context, replica, lost).await;
        let mut sources: Vec<(Height, NodeId)> =
            copies.iter().filter_map(|(node, height)| Some(((*height)?, *node))).collect();
        sources.sort_unstable_by(|left, right| right.cmp(left));
        if global.visibility(replica.ledger) == Visibility::Network {
            let shared = global.shared_height(replica.ledger);
            sources.extend(context.responding().into_iter().map(|node| (shared, node)));
        }
        sources.extend(later_in_core(context, replica, lost).await?);
        let witnessed = self.witnessed(replica.ledger).await;
        sources.extend(witnessed.iter().filter_map(|(node, height)| Some(((*height)?, *node))));
        // Try these last: their heights are unverified, and each false one uses up part of the deadline.
        sources.extend(former_copies(context, replica, lost).await);
        for (height, node) in sources {
            fetch(replica, node, height, deadline).await;
        }

        let certified = certified(replica);
        // This comes before the advice to use `--without`, which cannot give up what the global ledger has.
        let in_core = later_in_core(context, replica, lost).await?.into_iter().map(|(height, _)| height);
        if let Some(known) = in_core.max().filter(|known| *known > certified) {
            return Err(Obstacle::BehindNetwork(known, certified));
        }
        let may_have_deleted = |node, org: &OrgId| {
            global.was_system_taken_over()
                && global.system().owner_of(replica.ledger.topic) == Some(org)
                && context.responding().contains(&node)
        };
        let mut left_out = BTreeSet::new();
        for (node, height) in copies.into_iter().chain(witnessed) {
            let Some(Member { org, .. }) = roster.member(node) else { continue };
            match height {
                Some(height) if height <= certified => {}
                None if replica.ledger == LedgerId::SYSTEM && roster.must_be_heard(own).all(|other| other != org) => {}
                _ if without.contains(org) && org != own => drop(left_out.insert(org.clone())),
                Some(height) => return Err(Obstacle::Behind(org.clone(), height, certified)),
                None if org == own => return Err(Obstacle::SiblingAway(node)),
                None if may_have_deleted(node, org) => return Err(Obstacle::UnknownToOwner(org.clone())),
                None => return Err(Obstacle::Unanswered(node, org.clone())),
            }
        }
        if global.height(replica.ledger) > certified {
            return Err(Obstacle::BehindNetwork(global.height(replica.ledger), certified));
        }
        // The blocks may have brought later epochs.
        let (successor, lost) = check(context, replica)?;
        Ok(Takeover {
            cluster: replica.cluster,
            epoch: lost.epoch + 1,
            root: roster.part(own).ok_or(Obstacle::NotLost)?.org.root_key,
            successor,
            certified,
            last: quorumless::header_at(context, replica, replica.reader.executed_height()).ok_or(Obstacle::NoCopy)?,
            without: left_out.into_iter().collect(),
            skipped: GAP,
            set_back_to_ms: None,
            signature: Signature([0; 64]),
            consents: Vec::new(),
        })
    }

    /// The heights that other organisations' nodes have countersigned. Only responding nodes are asked, and no node is
    /// asked about a private topic.
    async fn witnessed(&self, ledger: LedgerId) -> Vec<(NodeId, Option<Height>)> {
        let network = &self.context.network;
        let roster = network.roster();
        let mut nodes = self.context.responding();
        let is_registered = registered(&network.system(), ledger).is_some();
        nodes.retain(|node| is_registered && roster.owner(*node) != Some(network.org()));
        let mut calls = Vec::new();
        for node in &nodes {
            calls.push(self.countersigned_by(*node, ledger));
        }
        let answers = nodes.into_iter().zip(join_all(calls).await);
        answers.filter_map(|(node, signed)| Some((node, Some(signed.ok()??.certificate.checkpoint.height)))).collect()
    }
}

/// Checks that our copy of the ledger can be taken over as it is. Returns this node as the successor, and the lost
/// replicas.
fn check(context: &Context, replica: &ReplicaHandle) -> Result<(Member, Arc<Membership>), Obstacle> {
    let terms = replica.reader.terms();
    let roster = context.network.roster();
    let lost = terms.current();
    match replica.ledger {
        LedgerId::SYSTEM if context.reaches_quorum(&lost.membership) => return Err(Obstacle::HasQuorum),
        LedgerId::SYSTEM => {}
        _ if !roster.has_lost(&lost.membership) => return Err(Obstacle::NotLost),
        _ => {}
    }
    let successor = check_successor(context, replica.ledger, &lost.membership, &roster)?;
    if certified(replica) < lost.base.max(1) {
        return Err(Obstacle::NoCopy);
    }
    if !replica.reader.rules().is_some_and(|rules| rules.know_takeovers()) {
        return Err(Obstacle::OldRules);
    }
    Ok((successor, lost.membership.clone()))
}

/// Checks that this node is the successor. A surviving replica is preferred, since it may have blocks that nobody has
/// certified. Otherwise the successor is the organisation's node with the lowest number.
fn check_successor(
    context: &Context,
    ledger: LedgerId,
    lost: &Membership,
    roster: &Roster,
) -> Result<Member, Obstacle> {
    if ledger == LedgerId::SYSTEM {
        return roster
            .member(context.network.me())
            .filter(|me| roster.is_core(&me.org))
            .cloned()
            .ok_or(Obstacle::NotCore);
    }
    let nodes = lost.members.first().into_iter().flat_map(|member| roster.nodes_of(&member.org));
    match nodes.min_by_key(|node| (lost.index_of(node.id).is_none(), node.id)) {
        Some(node) if node.id == context.network.me() => Ok(node.member()),
        Some(node) => Err(Obstacle::OtherSuccessor(node.id)),
        None => Err(Obstacle::NotLost),
    }
}

/// Asks each other node that keeps the ledger for its height. A node gains nothing by claiming too much: it must then
/// deliver the blocks, or be named as left out.
async fn copies(context: &Context, replica: &ReplicaHandle, lost: &Membership) -> BTreeMap<NodeId, Option<Height>> {
    let roster = context.network.roster();
    let responding = context.responding();
    let mut calls = Vec::new();
    for node in roster.members().iter().map(|member| member.node) {
        if node != context.network.me() && replica.keeps_it(node) {
            let responds = responding.contains(&node);
            calls.push(async move {
                let status = if responds { quorumless::ask(context, node, replica, lost).await.ok() } else { None };
                (node, status.map(|status| status.height))
            });
        }
    }
    join_all(calls).await.into_iter().collect()
}

/// The heights claimed by nodes that no longer keep the ledger. Our copy may predate their grants, so every responding
/// node is asked.
async fn former_copies(context: &Context, replica: &ReplicaHandle, lost: &Membership) -> Vec<(Height, NodeId)> {
    let is_registered = registered(&context.network.system(), replica.ledger).is_some();
    let enquiry = &Enquiry { ledger: replica.ledger, epoch: lost.epoch, reached: None };
    let mut calls = Vec::new();
    for node in context.responding().into_iter().filter(|node| is_registered && !replica.keeps_it(*node)) {
        calls.push(async move {
            Some((context.call::<TakeoverStatus>(node, Service::Standing, enquiry).await.ok()?.height, node))
        });
    }
    join_all(calls).await.into_iter().flatten().collect()
}

/// At a member, returns the nodes of the core that prove a block after our last certified one, each with its height.
///
/// The global ledger never gives up a block, so it would refuse all that follows a takeover without it. A node of the
/// core sees that in its own copy, but a member must ask.
async fn later_in_core(
    context: &Context,
    replica: &ReplicaHandle,
    lost: &Membership,
) -> Result<Vec<(Height, NodeId)>, Obstacle> {
    if !context.network.is_member() || registered(&context.network.system(), replica.ledger).is_none() {
        return Ok(Vec::new());
    }
    let roster = context.network.roster();
    let mut nodes = context.responding();
    nodes.retain(|node| roster.owner(*node).is_some_and(|org| roster.is_core(org)));
    let next = certified(replica) + 1;
    let asked = (replica.ledger, next);
    let answers = join_all(nodes.iter().map(|node| context.call::<Stretch>(*node, Service::Headers, &asked))).await;
    // A node that has no such block refuses the call.
    if !answers.iter().any(|answer| matches!(answer, Ok(_) | Err(CallError::Refused))) {
        return Err(Obstacle::CoreAway);
    }
    let proved = |Stretch { certificate, .. }| {
        let Checkpoint { ledger, epoch, height, .. } = certificate.checkpoint;
        let is_later = ledger == replica.ledger && epoch >= lost.epoch && height >= next;
        (is_later && context.signers_of(&certificate).is_some()).then_some(height)
    };
    Ok(nodes.into_iter().zip(answers).filter_map(|(node, answer)| Some((proved(answer.ok()?)?, node))).collect())
}

/// Fetches blocks from a node up to a height, for as long as the node keeps delivering them.
async fn fetch(replica: &ReplicaHandle, node: NodeId, height: Height, deadline: Instant) {
    let mut reached = certified(replica);
    let mut since = Instant::now();
    while reached < height && Instant::now() < deadline.min(since + PATIENCE) {
        replica.inbox.fetch_from(node);
        tokio::time::sleep(LOOK_EVERY).await;
        if certified(replica) > reached {
            reached = certified(replica);
            since = Instant::now();
        }
    }
}

pub(super) fn certified(replica: &ReplicaHandle) -> Height {
    replica.reader.latest_certificate().map_or(0, |newest| newest.checkpoint.height)
}
