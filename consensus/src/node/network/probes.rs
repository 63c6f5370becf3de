//! Keeps the node's [`Load`] up to date, by probing the nodes that it watches and answering their probes.

use super::roster::Network;
use super::services::Services;
use crate::load::{Load, Report, Waits};
use crate::node::ledgers::hand_over::HandOver;
use crate::node::ledgers::replicas::Replicas;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::future::ready;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::MissedTickBehavior;
use waybill_links::{CallError, Peers, Service};
use waybill_tasks::{Job, Tasks};
use waybill_types::codec::Reader;
use waybill_types::{Codec, NodeId};

const INTERVAL: Duration = Duration::from_millis(500);
const TIMEOUT: Duration = Duration::from_millis(1500);

/// Answers probes with how long work waits here, and for a node of our own organisation with the whole report.
pub(crate) fn register(services: &Services, network: &Network, load: &Arc<Load>) {
    let me = network.me();
    let org = network.org().clone();
    let load = load.clone();
    services.register(Service::Load, move |from, _| {
        let mut answer = Vec::new();
        load.waits().map_or(0, Waits::total_us).encode(&mut answer);
        if from.org == org
            && let Some(report) = load.reports().get(&me)
        {
            report.as_ref().encode(&mut answer);
        }
        ready(Some(answer.into()))
    });
}

#[derive(Clone)]
pub(crate) struct Probes {
    pub(crate) network: Arc<Network>,
    pub(crate) replicas: Arc<Replicas>,
    pub(crate) peers: Peers,
    pub(crate) load: Arc<Load>,
    /// The group in which the calls run.
    pub(crate) tasks: Tasks,
}

impl Probes {
    pub(crate) async fn run(self) {
        let mut changed = self.network.changes();
        loop {
            self.load.set_measuring(self.has_choices());
            if self.load.is_measuring() {
                self.measure().await;
            } else if changed.changed().await.is_err() {
                return;
            }
        }
    }

    fn has_choices(&self) -> bool {
        self.network.organisation_size() > 1 && self.network.system().rules().balance_load()
    }

    /// Probes the watched peers for as long as this node measures. Each peer has at most one probe under way, so a peer
    /// that hangs delays no other peer's probes.
    async fn measure(&self) {
        let Probes { network, replicas, peers, load, tasks } = self;
        let mut ticks = tokio::time::interval(INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut under_way = BTreeMap::<NodeId, Job<()>>::new();
        let mut hand_over = HandOver::default();
        while self.has_choices() {
            ticks.tick().await;
            under_way.retain(|_, probe| !probe.is_finished());
            let roster = network.roster();
            load.retain(|node| roster.member(node).is_some_and(|member| network.watches(&roster, member)));
            for member in roster.members().iter().filter(|it| it.node != network.me() && network.watches(&roster, it)) {
                under_way.entry(member.node).or_insert_with(|| {
                    tasks.job(
                        "load-probe",
                        probe(load.clone(), peers.clone(), member.node, member.org == *network.org()),
                    )
                });
            }
            load.report(network.me(), |ledger| replicas.get(ledger)?.primary());
            hand_over.look(replicas, load, peers, tasks);
        }
        under_way.values().for_each(Job::cancel);
    }
}

async fn probe(load: Arc<Load>, peers: Peers, node: NodeId, is_ours: bool) {
    let started = Instant::now();
    let answer = peers.call(node, Service::Load, Bytes::new(), TIMEOUT).await;
    let round_trip = started.elapsed();
    match answer.map(Reader::new) {
        Ok(mut answer) => match u32::decode(&mut answer) {
            Ok(wait_us) => {
                let report = is_ours.then(|| Report::decode(&mut answer).ok()).flatten();
                load.on_answer(node, round_trip, wait_us, report);
            }
            Err(_) => load.on_no_answer(node, round_trip),
        },
        Err(CallError::NoAnswer) => load.on_no_answer(node, round_trip),
        Err(CallError::NoLink | CallError::Refused) => load.retain(|other| other != node),
    }
}
