//! Makes the owner's node the primary of its partitions again, once it has returned and is healthy.
//!
//! The owner's producers wait least when its node is the primary. The other replicas agree after a pause that doubles
//! with each view that the owner gets, so a faulty owner gains little. The node does not ask while it would [hand the
//! view over](super::hand_over) again.

use super::replicas::Replicas;
use crate::load::{Load, milliseconds};
use crate::node::Movements;
use crate::node::network::services::Services;
use crate::replica::{Progress, ReplicaHandle};
use bytes::Bytes;
use std::collections::{BTreeMap, HashMap};
use std::future::ready;
use std::sync::Arc;
use std::time::{Duration, Instant};
use waybill_links::{Peers, Service};
use waybill_pbft::{RECLAIM_PAUSE_MS, RECLAIM_PAUSE_MS_MAX, View, primary_of};
use waybill_tasks::Tasks;
use waybill_types::{Codec, Epoch, LedgerId, NodeId, Rules};

const LOOK_EVERY: Duration = Duration::from_secs(1);
/// A node whose work waits longer than this is not fit to lead: a quarter of the view time-out.
const WAIT_MS_MAX: f64 = 250.0;
/// The most views that are requested in one check. Each view change costs all replicas signatures and syncs.
const AT_ONCE_MAX: usize = 32;
const TIMEOUT: Duration = Duration::from_secs(2);

/// The ledgers whose views are requested, each with the epoch and view that the caller is in.
type Request = Vec<(LedgerId, (Epoch, View))>;

#[derive(Clone)]
pub(crate) struct Reclaimer {
    pub(crate) replicas: Arc<Replicas>,
    pub(crate) peers: Peers,
    pub(crate) load: Arc<Load>,
    /// The group in which the calls run.
    pub(crate) tasks: Tasks,
}

/// When to ask for a view. The pause doubles after each request, as it does at the replicas that refuse.
struct Due {
    view: (Epoch, View),
    since: Instant,
    pause_ms: u64,
}

impl Reclaimer {
    pub(crate) async fn run(self) {
        let mut due = HashMap::new();
        let mut movements = Movements::of(&self.replicas);
        let mut led_by_others = Vec::<(ReplicaHandle, View)>::new();
        loop {
            waybill_tasks::tick(LOOK_EVERY).await;
            let moved = movements.take(led_by_others.iter().map(|(replica, _)| replica.ledger));
            led_by_others =
                moved.into_values().flatten().filter_map(|replica| self.if_led_by_another(replica)).collect();
            self.look(&led_by_others, &mut due);
        }
    }

    /// Returns the replica with its view, if another node is the primary and we may reclaim that role.
    fn if_led_by_another(&self, replica: ReplicaHandle) -> Option<(ReplicaHandle, View)> {
        let Progress { view, member, primary, behind, halted, .. } = *replica.progress.borrow();
        let is_wanted = view > 0 && member && !(primary || behind || halted) && may_reclaim(&replica, self.peers.me());
        is_wanted.then_some((replica, view))
    }

    /// Requests the views that are due. A ledger stays in `due` only while we are fit to be its primary, so the first
    /// pause also shows that we have been fit for that long.
    fn look(&self, led_by_others: &[(ReplicaHandle, View)], due: &mut HashMap<LedgerId, Due>) {
        let mut before = std::mem::take(due);
        if self.load.waits().is_none_or(|waits| milliseconds(waits.total_us()) > WAIT_MS_MAX) {
            return;
        }
        let mut requests = BTreeMap::<NodeId, Request>::new();
        let mut asked = 0;
        for &(ref replica, view) in led_by_others {
            let ledger = replica.ledger;
            let members = replica.membership();
            let rivals = [view, 1].map(|view| primary_in(replica, view));
            if rivals.into_iter().flatten().any(|rival| self.load.is_busier_than(rival)) {
                continue;
            }
            let view = (members.epoch, view);
            let known = before.remove(&ledger).filter(|known| known.view == view);
            let mut next = known.unwrap_or(Due { view, since: Instant::now(), pause_ms: RECLAIM_PAUSE_MS });
            if next.since.elapsed() >= Duration::from_millis(next.pause_ms) && asked < AT_ONCE_MAX {
                asked += 1;
                next.since = Instant::now();
                next.pause_ms = (2 * next.pause_ms).min(RECLAIM_PAUSE_MS_MAX);
                tracing::debug!(%ledger, view = view.1, "asking to be primary again");
                metrics::counter!("waybill_pbft_views_reclaimed_total").increment(1);
                for backup in members.members.iter().filter(|member| member.node != self.peers.me()) {
                    requests.entry(backup.node).or_default().push((ledger, view));
                }
            }
            due.insert(ledger, next);
        }
        for (backup, request) in requests {
            let peers = self.peers.clone();
            self.tasks
                .job("reclaim", async move { peers.call(backup, Service::Reclaim, request.to_bytes(), TIMEOUT).await });
        }
    }
}

/// Registers the service through which owners ask for their views back.
pub(crate) fn register(services: &Services, replicas: &Arc<Replicas>) {
    let replicas = replicas.clone();
    services.register(Service::Reclaim, move |from, request| ready(on_reclaimed(&replicas, from.node, &request)));
}

/// Handles an owner's request for its views. The PBFT core checks whether the present primary has held the role for
/// long enough.
fn on_reclaimed(replicas: &Replicas, from: NodeId, request: &Bytes) -> Option<Bytes> {
    let request = Request::from_bytes(request).ok().filter(|request| request.len() <= AT_ONCE_MAX)?;
    for (ledger, (epoch, view)) in request {
        if let Some(replica) = replicas.get(ledger).filter(|replica| may_reclaim(replica, from)) {
            replica.inbox.reclaimed(from, epoch, view);
        }
    }
    Some(true.to_bytes())
}

/// Whether a node may reclaim a partition: it is the primary of view 0, and its organisation owns the partition and
/// sequences it together with others.
fn may_reclaim(replica: &ReplicaHandle, node: NodeId) -> bool {
    let members = replica.membership();
    let org = members.members.iter().find(|member| member.node == node).map(|member| &member.org);
    replica.ledger != LedgerId::SYSTEM
        && primary_in(replica, 0) == Some(node)
        && !members.is_of_one_organisation()
        && replica.reader.rules().is_some_and(Rules::know_owner_ordering)
        && replica.reader.config().is_some_and(|config| Some(&config.owner) == org)
}

fn primary_in(replica: &ReplicaHandle, view: View) -> Option<NodeId> {
    let members = replica.membership();
    members.members.get(usize::from(primary_of(replica.ledger, members.size(), view))).map(|member| member.node)
}
