//! Keeps the node's [`Load`](crate::load::Load) up to date: probes all other nodes, and answers their probes.

use super::Shared;
use super::hand_over::HandOver;
use crate::load::{Report, Waits};
use crate::peers::{CallError, Peers, Service};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;
use waybill_types::codec::Reader;
use waybill_types::{Codec, NodeId};

const INTERVAL: Duration = Duration::from_millis(500);
const TIMEOUT: Duration = Duration::from_millis(1500);

/// Runs until the node stops.
pub(super) async fn drive(shared: Arc<Shared>) {
    let (mut changed, mut stop) = (shared.system_changed.subscribe(), shared.stopped());
    let Some(peers) = shared.peers.get() else { return };
    let run = async {
        loop {
            shared.load.set_measuring(shared.has_choices());
            if shared.load.is_measuring() {
                measure(&shared, peers).await;
            } else if changed.changed().await.is_err() {
                return;
            }
        }
    };
    tokio::select! {
        () = run => {}
        _ = stop.wait_for(|stop| *stop) => {}
    }
}

/// Each peer has at most one probe under way, so one that hangs delays no other's.
async fn measure(shared: &Arc<Shared>, peers: &Peers) {
    let mut ticks = tokio::time::interval(INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut probes, mut under_way, mut hand_over) = (JoinSet::new(), BTreeSet::new(), HandOver::default());
    while shared.has_choices() {
        ticks.tick().await;
        while let Some(Ok(node)) = probes.try_join_next() {
            under_way.remove(&node);
        }
        let roster = shared.roster();
        shared.load.retain(|node| roster.member(node).is_some());
        for member in roster.members().iter().filter(|member| member.node != shared.me()) {
            if under_way.insert(member.node) {
                probes.spawn(probe(shared.clone(), peers.clone(), member.node, member.org == shared.identity.org));
            }
        }
        shared.load.report(shared.me(), |ledger| shared.replica(ledger)?.primary());
        hand_over.look(shared, peers);
    }
}

async fn probe(shared: Arc<Shared>, peers: Peers, node: NodeId, is_ours: bool) -> NodeId {
    let started = Instant::now();
    let answer = peers.call(node, Service::Load, Bytes::new(), TIMEOUT).await;
    let round_trip = started.elapsed();
    match answer.map(Reader::new) {
        Ok(mut answer) => match u32::decode(&mut answer) {
            Ok(wait_us) => {
                let report = is_ours.then(|| Report::decode(&mut answer).ok()).flatten();
                shared.load.on_answer(node, round_trip, wait_us, report);
            }
            Err(_) => shared.load.on_no_answer(node, round_trip),
        },
        Err(CallError::NoAnswer) => shared.load.on_no_answer(node, round_trip),
        Err(CallError::NoLink | CallError::Refused) => shared.load.retain(|other| other != node),
    }
    node
}

impl Shared {
    /// The answer to a probe: how long work waits here, and for a node of our own organisation the whole report.
    pub(super) fn answer_probe(&self, is_ours: bool) -> Bytes {
        let mut answer = Vec::new();
        self.load.waits().map_or(0, Waits::total_us).encode(&mut answer);
        if is_ours && let Some(report) = self.load.reports().get(&self.me()) {
            report.as_ref().encode(&mut answer);
        }
        answer.into()
    }

    fn has_choices(&self) -> bool {
        self.organisation_size() > 1 && self.global.system().rules().balance_load()
    }
}
