//! The route `/metrics` serves the node's metrics in Prometheus's text format.
//!
//! It combines what the process has recorded with gauges that are read from the node's state at the time of the
//! request.

use crate::dispatch::Call;
use crate::reply::{Reply, text};
use crate::telemetry::Page;
use metrics_exporter_prometheus::PrometheusHandle;
use std::collections::BTreeSet;
use std::time::Duration;
use strum::VariantArray;
use waybill_broker::broker::Broker;
use waybill_consensus::replica::ReplicaHandle;
use waybill_links::About;
use waybill_node::backup::Outcome;
use waybill_node::health::{self, Kind, Unwritable};
use waybill_node::ledgers::Ledgers;
use waybill_node::reconcile::Status;
use waybill_observe::lag::{Backlog, Reader};
use waybill_tasks::spawn_blocking;
use waybill_types::LedgerId;
use waybill_types::network::Role;

/// Histogram samples stay in memory until they are aggregated. This interval bounds them when metrics are not scraped.
const AGGREGATE_EVERY: Duration = Duration::from_secs(5);

/// Shows the node's metrics in Prometheus's text format.
pub struct ShowMetrics;

pub(super) async fn tell(call: Call) -> Reply {
    let recorded = call.port()?.metrics.clone();
    let broker = call.broker;
    text(spawn_blocking("http-request", move || page(&broker, &recorded)).await.unwrap_or_default())
}

pub(crate) async fn run_upkeep(recorded: PrometheusHandle) {
    loop {
        waybill_tasks::tick(AGGREGATE_EVERY).await;
        let recorded = recorded.clone();
        drop(spawn_blocking("metrics-upkeep", move || recorded.run_upkeep()));
    }
}

fn page(broker: &Broker, recorded: &PrometheusHandle) -> String {
    let mut page = Page::new(&recorded.render());
    readiness(&mut page, broker);
    backups(&mut page, broker);
    peers(&mut page, &broker.ledgers);
    replicas(&mut page, broker);
    unwritable(&mut page, broker);
    backlogs(&mut page, broker);
    events(&mut page, &broker.ledgers);
    page.finish()
}

fn readiness(page: &mut Page, broker: &Broker) {
    let Ledgers { node, org, .. } = &broker.ledgers;
    let About { program, rules } = About::this_program();

    page.metric("waybill_build_info")
        .add(&[("node", node), ("organisation", org), ("version", &program), ("rules", &rules)], 1);
    let health = broker.health.check();
    page.metric("waybill_ready").add(&[], u8::from(health.is_ready()));
    let mut problems = page.metric("waybill_problem");
    for &kind in Kind::VARIANTS {
        problems.add(&[("kind", &kind)], u8::from(health.problems().any(|problem| problem.kind == kind)));
    }
    if let Some(Status { copying, shortfall, .. }) = broker.reconciler.as_ref().map(|reconciler| reconciler.status()) {
        let mut missing = page.metric("waybill_missing_batches");
        for (state, batches) in
            [("awaited", shortfall.awaited), ("at-partners", shortfall.at_partners), ("lost", shortfall.lost)]
        {
            missing.add(&[("state", &state)], batches);
        }
        if let Some(left) = copying.map_or(Some(0), |copying| copying.offsets_left) {
            page.metric("waybill_copying_offsets_left").add(&[], left);
        }
    }
}

fn backups(page: &mut Page, broker: &Broker) {
    let results = &broker.backups.results;
    if let Some(last) = results.last_backup.get() {
        page.metric("waybill_backup_age_seconds").add(&[], broker.ledgers.now_ms().saturating_sub(last.time_ms) / 1000);
    }
    if let Some(run) = results.last_run() {
        let mut result = page.metric("waybill_backup_result");
        for outcome in Outcome::VARIANTS {
            result.add(&[("result", outcome)], u8::from(*outcome == run.outcome));
        }
    }
}

fn peers(page: &mut Page, ledgers: &Ledgers) {
    let seconds = |ms: i64| ms as f64 / 1_000.0;
    let mut peers = health::peers(&ledgers.consensus);
    page.metric("waybill_clock_offset_seconds").add(&[], seconds(health::clock_offset_ms(&peers)));
    peers.retain(|peer| !peer.is_self);
    let mut connected = page.metric("waybill_peer_connected");
    for peer in &peers {
        connected.add(&[("node", &peer.node), ("organisation", &peer.org)], u8::from(peer.connected));
    }
    let roster = ledgers.consensus.roster();
    let mut optional = page.metric("waybill_peer_optional");
    for peer in peers.iter().filter(|peer| !peer.counts && roster.role(&peer.org) == Some(Role::Member)) {
        optional.add(&[("node", &peer.node), ("organisation", &peer.org)], 1);
    }
    let mut offsets = page.metric("waybill_peer_clock_offset_seconds");
    for (peer, offset_ms) in peers.iter().filter_map(|peer| Some((peer, peer.clock_offset_ms?))) {
        offsets.add(&[("node", &peer.node), ("organisation", &peer.org)], seconds(offset_ms));
    }
    let mut round_trips = page.metric("waybill_peer_round_trip_seconds");
    for (peer, time) in peers.iter().filter_map(|peer| Some((peer, ledgers.consensus.round_trip(peer.node)?))) {
        round_trips.add(&[("node", &peer.node), ("organisation", &peer.org)], time.as_secs_f64());
    }
    let mut releases = page.metric("waybill_peer_info");
    for (peer, release) in peers.iter().filter_map(|peer| Some((peer, peer.release.as_ref()?))) {
        releases.add(&[("node", &peer.node), ("organisation", &peer.org), ("version", release)], 1);
    }
    let mut outdated = page.metric("waybill_outdated_nodes");
    for status in ledgers.consensus.rules().outdated() {
        outdated.add(&[("node", &status.node), ("organisation", &status.org)], 1);
    }
}

fn replicas(page: &mut Page, broker: &Broker) {
    let node = &broker.ledgers.consensus;
    let replicas = node.replicas();
    let topic_of = |ledger: LedgerId| match node.global().topic_by_id(ledger.topic) {
        Some(known) => Some(known.topic.name.clone()),
        None if ledger == LedgerId::SYSTEM => Some("__system".to_owned()),
        // The topic has just been deleted.
        None => None,
    };
    let mut name_those = |name, has_it: fn(&ReplicaHandle) -> bool| {
        let mut samples = page.metric(name);
        let ledgers = replicas.iter().filter(|replica| has_it(replica)).map(|replica| replica.ledger);
        // Topics of two owners may have the same name, and a series must not appear twice.
        let named = ledgers.filter_map(|ledger| Some((topic_of(ledger)?, ledger.partition)));
        for (topic, partition) in named.collect::<BTreeSet<_>>() {
            samples.add(&[("topic", &topic), ("partition", &partition)], 1);
        }
    };
    name_those("waybill_pbft_primary", |replica| replica.progress().borrow().primary);
    name_those("waybill_replica_halted", |replica| replica.progress().borrow().halted);
    let in_sync = broker.health.in_sync();
    let is_under_replicated = |replica: &&ReplicaHandle| {
        replica.ledger != LedgerId::SYSTEM
            && replica.progress().borrow().takes_part()
            && replica.membership().members.iter().any(|member| !in_sync.contains(replica.ledger, member.node))
    };
    page.metric("waybill_under_replicated_partitions").add(&[], replicas.iter().filter(is_under_replicated).count());
}

fn unwritable(page: &mut Page, broker: &Broker) {
    let mut samples = page.metric("waybill_partition_unwritable");
    for Unwritable { topic, partitions, waits_for } in broker.health.quorums.unwritable() {
        for partition in &partitions {
            for (node, org) in &waits_for.0 {
                samples.add(
                    &[
                        ("topic", &topic.name),
                        ("owner", &topic.owner),
                        ("partition", partition),
                        ("node", node),
                        ("organisation", org),
                    ],
                    1,
                );
            }
        }
    }
}

fn backlogs(page: &mut Page, broker: &Broker) {
    let snapshot = broker.lag.snapshot();
    let now_ms = broker.ledgers.now_ms();
    let mut metric = |name, label: &str, value: &dyn Fn(&Backlog) -> Option<f64>| {
        let mut samples = page.metric(name);
        for backlog in &snapshot.backlogs {
            let reader = match &backlog.reader {
                Reader::Partner(partner) => ("partner", partner.as_str()),
                Reader::Group(group) => ("group", group.as_str()),
            };
            if let Some(value) = value(backlog).filter(|_| reader.0 == label) {
                samples.add(&[(label, &reader.1), ("topic", &backlog.topic_name)], value);
            }
        }
    };
    // A figure that is not known has no sample, since 0 would say that nothing waits.
    let records = |backlog: &Backlog| (!backlog.is_unknown()).then_some(backlog.records as f64);
    let age = |backlog: &Backlog| (!backlog.is_unknown()).then(|| backlog.age(now_ms).as_secs_f64());
    metric("waybill_partner_backlog_records", "partner", &records);
    metric("waybill_partner_backlog_seconds", "partner", &age);
    metric("waybill_group_lag_records", "group", &records);
    metric("waybill_group_lag_seconds", "group", &age);
    metric("waybill_group_lag_unknown_partitions", "group", &|backlog| Some(backlog.unknown.len() as f64));
}

/// Adds the metrics of the event log, once that log has started.
fn events(page: &mut Page, ledgers: &Ledgers) {
    ledgers.organisation().events(|log| {
        if log.started_ms().is_none() {
            return;
        }
        page.metric("waybill_events_total").add(&[], log.end());
        page.metric("waybill_events_log_full").add(&[], u8::from(log.is_full()));
        let mut pending = page.metric("waybill_webhook_pending_events");
        for (name, webhook) in log.webhooks() {
            pending.add(&[("webhook", &name)], log.end() - webhook.next);
        }
    });
}
