//! The tasks that run for as long as a node does.
//!
//! Nearly all of them work from the ledgers alone, so they start again after a panic. Ending the process instead would let one
//! organisation's block end the nodes of all.

use super::Broker;
use crate::groups::coordinator;
use crate::leaders;
use crate::observe::{alerts, detector, events};
use bytes::Bytes;
use std::sync::Arc;
use waybill_connector::Connector;
use waybill_node::contracts::payloads::Checker;
use waybill_node::deletion::{cleaner, cutting, erasing, forgetting, retention};
use waybill_node::delivery::announcing;
use waybill_node::health::disk;
use waybill_node::policy::configuring;
use waybill_node::{contracts, holds, introduction};

/// `connector` is the one in this process, if there is one. `secret` is this node's key for the names of groups.
pub(super) fn start(broker: &Arc<Broker>, connector: Option<Arc<Connector>>, checker: Arc<Checker>, secret: Bytes) {
    let (tasks, node) = (&broker.tasks, |broker: &Broker| broker.ledgers.consensus.clone());
    #[cfg(feature = "misbehave")]
    tasks.job("misbehave", waybill_node::misbehave::follow(node(broker), connector.clone()));
    if let Some(connector) = &connector {
        start_beside_connector(broker, connector, checker);
    }
    if let Some(kept) = broker.settings.ledger_retention {
        let limit = broker.settings.events.enabled.then_some(events::cut_limit_ms as cutting::CutLimit);
        keep(broker, "cutting", move |broker| cutting::follow(node(broker), connector.clone(), kept, limit));
    }
    keep(broker, "configuring", move |broker| configuring::follow(node(broker)));
    keep(broker, "contracts", move |broker| contracts::upkeep::follow(node(broker)));
    keep(broker, "retention", move |broker| retention::follow(node(broker), broker.settings.retention_check_interval));
    keep(broker, "deleted-topics", move |broker| coordinator::forget_deleted_topics(node(broker)));
    keep(broker, "group-expiry", |broker| broker.groups.clone().expire());
    keep(broker, "txn-upkeep", |broker| broker.txns.clone().run_upkeep());
    keep(broker, "leaders", |broker| {
        leaders::follow(broker.ledgers.clone(), broker.settings.load_policy, broker.groups.state())
    });
    keep(broker, "events", |broker| events::follow(broker.events.clone(), broker.groups.state()));
    keep(broker, "holds", |broker| holds::follow(broker.ledgers.clone()));
    keep(broker, "lag", |broker| broker.lag.clone().follow(broker.naming.clone()));
    keep(broker, "health", |broker| broker.health.clone().follow());
    keep(broker, "disk", |broker| disk::watch(broker.dir.clone()));
    detector::start(broker.detection.clone(), tasks);
    alerts::start(broker.naming.clone(), tasks);
    tasks.graceful("commits", introduce_and_commit(broker.clone(), secret));
}

fn start_beside_connector(broker: &Arc<Broker>, connector: &Arc<Connector>, checker: Arc<Checker>) {
    let (tasks, node) = (&broker.tasks, &broker.ledgers.consensus);
    // These two only start a task for each partition, and would start a second one if they began anew.
    tasks.essential("deliveries", announcing::follow(node.clone(), connector.clone(), tasks.clone()));
    tasks.essential("checks", contracts::payloads::follow(node.clone(), connector.clone(), checker, tasks.clone()));
    let (node, ours) = (|broker: &Broker| broker.ledgers.consensus.clone(), connector.clone());
    keep(broker, "forgetting", move |broker| forgetting::follow(node(broker), ours.clone()));
    let ours = connector.clone();
    keep(broker, "erasing", move |broker| {
        erasing::follow(node(broker), ours.clone(), broker.settings.keeps_erased.clone())
    });
    let (ours, keeps_erased) = (connector.clone(), broker.settings.keeps_erased.is_some());
    keep(broker, "cleaner", move |broker| {
        cleaner::follow(node(broker), ours.clone(), broker.settings.cleaner_backoff, keeps_erased)
    });
}

/// Keeps a task running.
fn keep<F>(broker: &Arc<Broker>, name: &'static str, start: impl Fn(&Broker) -> F + Send + 'static)
where
    F: Future<Output = ()> + Send + 'static,
{
    let held = broker.clone();
    broker.tasks.restarting(name, move || start(&held));
}

/// Commits need the organisation's secret, which the introduction settles.
async fn introduce_and_commit(broker: Arc<Broker>, secret: Bytes) {
    let Broker { ledgers, settings, commits, groups, tasks, .. } = &*broker;
    tokio::select! {
        () = introduction::introduce(&ledgers.consensus, ledgers.node, &settings.listeners, secret) => {}
        () = tasks.stopping() => return,
    }
    commits.clone().drive(ledgers.consensus.clone(), groups.state(), tasks.clone()).await;
}
