//! Makes an overloaded or distant primary give up its views.
//!
//! The primary asks the backups to wish for the next view, and the usual view change follows. It therefore chooses
//! only the moment, not its successor, and gains nothing that it could not get by falling silent.

use super::replicas::Replicas;
use crate::load::{LASTING, Load};
use crate::node::network::services::Services;
use bytes::Bytes;
use std::collections::HashMap;
use std::future::ready;
use std::sync::Arc;
use std::time::{Duration, Instant};
use waybill_links::{Peers, Service};
use waybill_pbft::{View, primary_of};
use waybill_tasks::Tasks;
use waybill_types::{Codec, Epoch, Height, LedgerId, NodeId};

/// The most views that are given up in one check. Each view change costs all replicas signatures and syncs, and the
/// first few may bring enough relief.
const AT_ONCE_MAX: usize = 16;
const TIMEOUT: Duration = Duration::from_secs(2);

/// The ledgers of which this node is the primary although it is busier or farther away than their next primary. Each
/// has the time at which that began, and its height at that time.
#[derive(Default)]
pub(crate) struct HandOver(HashMap<LedgerId, (Instant, Height)>);

impl HandOver {
    /// Gives up the views of ledgers that have work. An idle one keeps its primary.
    pub(crate) fn look(&mut self, replicas: &Replicas, load: &Load, peers: &Peers, tasks: &Tasks) {
        let mut before = std::mem::take(&mut self.0);
        if !load.may_be_slow() {
            return;
        }
        let mut given_up = 0;
        for replica in replicas.all() {
            let progress = *replica.progress.borrow();
            if !progress.primary || progress.halted {
                continue;
            }
            let ledger = replica.ledger;
            let members = replica.membership();
            let next = members.members.get(usize::from(primary_of(ledger, members.size(), progress.view + 1)));
            let nodes: Vec<_> = members.members.iter().map(|member| member.node).collect();
            // Distance counts only within one organisation. In a cluster of several, the owner would ask for the view
            // back.
            let is_farther = |next| members.is_of_one_organisation() && load.is_farther_than(peers.me(), next, &nodes);
            let Some(next) = next.map(|next| next.node).filter(|next| load.is_busier_than(*next) || is_farther(*next))
            else {
                continue;
            };
            let (since, height) = before.remove(&ledger).unwrap_or((Instant::now(), progress.executed));
            if since.elapsed() < LASTING || progress.executed == height || given_up == AT_ONCE_MAX {
                self.0.insert(ledger, (since, height));
                continue;
            }
            given_up += 1;
            tracing::info!(parent: &replica.span(), %ledger, view = progress.view, %next, "this node is slow and hands over its view");
            metrics::counter!("waybill_pbft_views_handed_over_total").increment(1);
            replica.inbox.handed_over(peers.me(), members.epoch, progress.view);
            let request = (ledger, (members.epoch, progress.view)).to_bytes();
            for backup in members.members.iter().map(|member| member.node).filter(|node| *node != peers.me()) {
                let peers = peers.clone();
                let request = request.clone();
                // If too few backups get this call, the view continues and is given up again later.
                tasks.job("hand-over", async move { peers.call(backup, Service::HandOver, request, TIMEOUT).await });
            }
        }
    }
}

/// Registers the service through which other nodes announce that they give up a view.
pub(crate) fn register(services: &Services, replicas: &Arc<Replicas>) {
    let replicas = replicas.clone();
    services.register(Service::HandOver, move |from, request| ready(on_handed_over(&replicas, from.node, &request)));
}

/// Handles a node's notice that it gives up a view. The PBFT core checks that the node is the primary of that view.
fn on_handed_over(replicas: &Replicas, from: NodeId, request: &Bytes) -> Option<Bytes> {
    let (ledger, (epoch, view)) = <(LedgerId, (Epoch, View))>::from_bytes(request).ok()?;
    let replica = replicas.get(ledger).filter(|replica| replica.primary() == Some(from))?;
    replica.inbox.handed_over(from, epoch, view);
    Some(true.to_bytes())
}
