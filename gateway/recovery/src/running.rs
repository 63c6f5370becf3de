//! Drives a node whose consensus runs inside a command, where the root is available. The node gets admitted to the
//! network, and takes ledgers over.

use super::directory::Directory;
use super::later_nodes::LaterNodes;
use super::rejoin::client::{CoreAway, RejoinClient};
use super::rejoin::unrecorded::{following, unrecorded};
use super::{Failure, Restore, Say};
use futures_util::future::join_all;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use waybill_consensus::node::{Node, Obstacle};
use waybill_consensus::replica::executed_by;
use waybill_ledger::genesis::Agreement;
use waybill_ledger::state_machine::decisions::DecisionStep;
use waybill_node::backup::{RestoreCatchUp, takeovers_since};
use waybill_node::branch_points::BranchPoints;
use waybill_node::branches;
use waybill_node::health::{Monitor, Startup};
use waybill_node::ledgers::Ledgers;
use waybill_node::registry::decisions;
use waybill_setup::credentials::Root;
use waybill_transport::Port;
use waybill_types::entry::SystemChange;
use waybill_types::{LedgerId, NetworkChange, NodeEntry, OrgId, Takeover};

const LOOK_EVERY: Duration = Duration::from_millis(100);
const ASK_EVERY: Duration = Duration::from_secs(1);
/// A member that has not connected within this time counts as switched off.
const MEMBERS_AWAITED: Duration = Duration::from_secs(10);
pub(super) const NEEDS_OTHER_ROOTS: &str = "the system ledger has lost its quorum, and other organisations sequenced it too. One of them must run \
     `waybill network recreate` at its node, and get this root's signature. Then run this again";

#[derive(Clone, Copy)]
pub(super) struct RestoringNode<'a> {
    pub restore: &'a Restore,
    pub later_nodes: &'a LaterNodes,
    pub directory: &'a Directory,
    pub rejoin: &'a RejoinClient,
    /// The node that continues: a new node, or the survivor of several.
    pub successor: &'a NodeEntry,
    pub node: &'a Node,
    pub started: Instant,
    pub say: Say<'a>,
}

impl RestoringNode<'_> {
    pub fn deadline(&self) -> Instant {
        Instant::now() + self.restore.patience
    }

    /// Keeps asking for admission, and returns once our copy of the system ledger has the change that admits the
    /// successor.
    pub async fn get_admitted(&self, port: &Port) -> Result<(), Failure> {
        let RestoringNode { node, rejoin, successor, .. } = *self;
        let deadline = self.deadline();
        let is_admitted = || {
            let system = node.global().system();
            let nodes = system.roster().nodes_of(node.org());
            let has_ledger = node.global().height(LedgerId::SYSTEM) > 0;
            has_ledger && nodes.contains(successor) && nodes.iter().all(|other| rejoin.stays(other.id, successor))
        };
        let admitted = async {
            while !is_admitted() {
                sleep(LOOK_EVERY).await;
            }
        };
        let trying = async {
            loop {
                let mut failures = rejoin.call_others(successor, port.route(false)).await;
                let agreement = rejoin.sign_in(successor)?;
                node.adopt_roster(agreement.roster().clone());
                branches::follow_during_restore(node).await?;
                if rejoin.must_recreate(successor) {
                    failures =
                        self.recreate(&agreement).await?.map(|reason| format!("\n  {reason}")).unwrap_or_default()
                            + &failures;
                } else if node.system_replicas().members.iter().all(|member| member.node == node.id()) {
                    // This node has outlived the others, and sequences the system ledger alone. Nobody else submits.
                    for change in self.unrecorded_changes(&agreement)? {
                        executed_by(deadline, node.submit_change(SystemChange::ChangeNetwork(change))?).await?;
                    }
                }
                // Do not give up while the system ledger is still being fetched.
                let height = || node.global().height(LedgerId::SYSTEM);
                let before = height();
                sleep(ASK_EVERY).await;
                if Instant::now() >= deadline && height() == before {
                    let remedy = "If the system ledger's quorum is lost for good, `waybill network recreate` at a node of \
                                  the core comes first.";
                    let reason = format!("the network has not admitted the successor yet.{failures}\n{remedy}");
                    return Err::<(), Failure>(CoreAway(reason).into());
                }
            }
        };
        tokio::select! {
            () = admitted => {}
            failed = trying => failed?,
        }
        if self.hides_members_again() && !node.global().system().hides_members() && node.roster().is_core(node.org()) {
            executed_by(self.deadline(), node.submit_change(SystemChange::HideMembers(true))?).await?;
        }
        let mut agreement = rejoin.agreement();
        if rejoin.are_we_removed() {
            // Our organisation has been removed, so no ledger carries the change to our remaining nodes. Call them
            // directly.
            rejoin.call_others(successor, port.route(false)).await;
        }
        agreement.catch_up(&node.global().network_changes()?)?;
        self.directory.process().save_agreement(&agreement)?;
        let part = agreement.roster().part(node.org()).ok_or("the organisation has left the network")?;
        if let Err(error) = Root::load(&self.restore.root).and_then(|mut root| root.adopt(part.clone())) {
            (self.say)(format!(
                "The root's organisation.json still names the lost nodes, since it cannot be written: {error}"
            ));
        }
        Ok(())
    }

    /// Whether to repeat the decision to hide members, which may be among the lost changes. We only have the members'
    /// word for it, so this needs the operator's consent.
    fn hides_members_again(&self) -> bool {
        self.restore.loses_changes && self.rejoin.lacks_decision_to_hide()
    }

    /// Makes one attempt to re-create the system ledger. Returns the obstacle if it fails.
    async fn recreate(&self, agreement: &Agreement) -> Result<Option<Obstacle>, Failure> {
        let mut without = self.without();
        if self.hides_members_again() {
            // Our copy still lists hidden members as learners, but they have no blocks to report.
            without.extend(self.rejoin.members_ahead().into_keys());
        }
        let step = match self.node.plan_founding(without).await {
            Ok(step) => self.sign(step),
            Err(obstacle) => return Ok(Some(obstacle)),
        };
        if !step.lacking_consent(&self.node.system_replicas()).is_empty() {
            return Err(NEEDS_OTHER_ROOTS.into());
        }
        Ok(self.node.recreate(step, self.unrecorded_changes(agreement)?).await.err())
    }

    /// Returns the changes of the network that the system ledger lacks.
    ///
    /// Our replica may have fetched more than the global ledger has yet. That is harmless, since the state machine
    /// rejects changes that it already has.
    fn unrecorded_changes(&self, agreement: &Agreement) -> Result<Vec<NetworkChange>, Failure> {
        let system = self.node.global().system();
        let lacking = unrecorded(agreement.changes(), &self.node.global().network_changes()?, system.rules());
        Ok(following(system.roster(), lacking).0)
    }

    fn sign(&self, mut step: Takeover) -> Takeover {
        if let Some(replica) = self.node.replica(step.last.ledger).filter(|it| it.ledger != LedgerId::SYSTEM) {
            step.skipped = self.later_nodes.gap_in(&replica.reader, self.restore.gap);
        }
        Takeover { signature: self.rejoin.root.sign(&step.signed().0), ..step }
    }

    /// Acts on a takeover of the system ledger since the backup. This needs the organisation ledger.
    ///
    /// After our own, it notes which partners may know of revocations that our copy lacks. After a partner's, it
    /// publishes our lost topics again, because only partitions that the network knows can be taken over.
    pub async fn settle_system_ledger(&self) -> Result<(), Failure> {
        let RestoringNode { node, rejoin, .. } = *self;
        let Some(ours) = own_takeover_of_system(node)? else {
            // Our nodes that stay have the decisions and publish them, even if they have not linked to this one yet.
            if node.roster().nodes_of(node.org()).len() > 1 && !node.reaches_organisation_majority() {
                return Ok(());
            }
            return decisions::repeat_lost(&self.ledgers()).await;
        };
        let system = node.global().system();
        let ahead = rejoin.members_ahead();
        let heard = rejoin.heard();
        // A partner with a whole copy has given us all its blocks, unless the takeover went on without it.
        let may_know_more = |org: &&OrgId| {
            ours.without.contains(org) || system.is_hidden(org) && (ahead.contains_key(*org) || !heard.contains(*org))
        };
        let partners: BTreeSet<_> = system.roster().organisations().filter(may_know_more).cloned().collect();
        let step =
            DecisionStep::TakeOver { partners, since_ms: ours.last.time_ms, has_lost_entries: !ahead.is_empty() };
        decisions::decide(&self.ledgers(), step).await
    }

    fn ledgers(&self) -> Ledgers {
        Ledgers {
            org: self.node.org().clone(),
            node: self.node.id(),
            trades: false,
            consensus: self.node.clone(),
            opening: Default::default(),
            choosing: Default::default(),
        }
    }

    /// Waits until the node has caught up, since a takeover should know everything that the network knows. If the
    /// global ledger has no leader, the parties' copies have to be enough.
    pub async fn catch_up(&self) {
        let node = self.node;
        let deadline = self.deadline();
        let monitor = Monitor::new(self.ledgers(), None, RestoreCatchUp::default(), Startup::default());
        while !monitor.has_joined() && Instant::now() < deadline || node.has_unstarted() {
            sleep(LOOK_EVERY).await;
        }
        monitor.catch_up().await;
    }

    /// Takes over the lost nodes' ledgers. Returns the ledgers that could not be taken over in time, each with its
    /// obstacle.
    pub async fn take_over(&self) -> Result<Vec<(LedgerId, Obstacle)>, Failure> {
        let deadline = self.deadline();
        let points = &BranchPoints::open(&self.directory.process().data_dir)?;
        let began = Instant::now();
        loop {
            let mut steps = Vec::new();
            for (ledger, step) in self.node.plan_takeovers(self.without()).await {
                steps.push(async move {
                    let done = async { points.take_over(self.node, self.sign(step?)).await };
                    done.await.err().map(|obstacle| (ledger, obstacle))
                });
            }
            let count = steps.len();
            let left = Vec::from_iter(join_all(steps).await.into_iter().flatten());
            let is_final = |obstacle: &Obstacle| match obstacle {
                Obstacle::OtherSuccessor(_) | Obstacle::OldRules | Obstacle::NoOptions => true,
                // An owner that still has the topic answers as soon as it has heard of the successor.
                Obstacle::UnknownToOwner(_) => began.elapsed() >= 2 * MEMBERS_AWAITED,
                _ => false,
            };
            if left.iter().all(|(_, obstacle)| is_final(obstacle)) || left.len() == count && Instant::now() >= deadline
            {
                return Ok(left);
            }
            sleep(ASK_EVERY).await;
        }
    }

    /// Returns the organisations that are no longer waited for at this moment.
    fn without(&self) -> BTreeSet<OrgId> {
        let roster = self.node.roster();
        let is_over = self.later_nodes.let_members_be_left_out(self.restore)
            && self.started.elapsed() >= MEMBERS_AWAITED.min(self.restore.patience);
        let is_off = |org: &&OrgId| {
            roster.is_member(org) && roster.nodes_of(org).iter().any(|node| !self.node.responds(node.id))
        };
        roster.organisations().filter(|org| is_over && is_off(org)).chain(&self.restore.without).cloned().collect()
    }
}

/// Returns the takeover with which this node has continued the system ledger, if it has.
pub(super) fn own_takeover_of_system(node: &Node) -> Result<Option<Takeover>, Failure> {
    let Some(replica) = node.replica(LedgerId::SYSTEM) else { return Ok(None) };
    Ok(takeovers_since(&replica.reader, 0)?.into_iter().rfind(|takeover| takeover.successor.node == node.id()))
}
