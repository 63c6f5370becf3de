//! This module starts the tasks that run for as long as the node does.
//!
//! Nearly all of them work from the ledgers alone, so they can be restarted after a panic. If a panic ended the process
//! instead, one organisation's block could bring down the nodes of every organisation.

use super::Broker;
use crate::groups::lowering::Lowering;
use crate::groups::{coordinator, restored};
use crate::leaders;
use crate::shares::dead_letters;
use bytes::Bytes;
use std::sync::Arc;
use waybill_connector::Connector;
use waybill_node::contracts::payloads::Checker;
use waybill_node::controller::{self, PayloadWork};
use waybill_node::deletion::{cleaner, cutting, retention};
use waybill_node::health::{Kind, Problem, disk};
use waybill_node::policy::configuring;
use waybill_node::reconcile::Reconciler;
use waybill_node::{budgets, holds, introduction};
use waybill_observe::{alerts, detector, events};

/// Starts the background tasks. `connector` is the connector in this process, if there is one. `secret` is this node's
/// key for hiding the names of groups.
pub(super) fn start(broker: &Arc<Broker>, connector: Option<Arc<Connector>>, checker: Arc<Checker>, secret: Bytes) {
    let Broker { tasks, ledgers, settings, .. } = &**broker;
    let node = || ledgers.consensus.clone();
    #[cfg(feature = "misbehave")]
    tasks.job("misbehave", waybill_node::misbehave::run(node(), connector.clone()));
    Reconciler::start(broker.reconciler.as_ref(), &ledgers.consensus, tasks);
    let beside_connector = connector.clone().zip(broker.reconciler.clone());
    let payload_work = beside_connector.map(|(connector, reconciler)| PayloadWork { connector, reconciler, checker });
    if let Some(PayloadWork { connector, reconciler, .. }) = &payload_work {
        let pause = settings.cleaner_backoff;
        let state = (node(), connector.clone(), reconciler.outdated());
        tasks.restarting("cleaner", state, move |(node, ours, outdated)| cleaner::run(node, ours, pause, outdated));
    }
    controller::start(&ledgers.consensus, payload_work, tasks);
    if let Some(kept) = cutting::Retention::of(settings.ledger_retention, settings.evidence_retention) {
        let limit = settings.events.enabled.then_some(events::cut_limit_ms as cutting::CutLimit);
        let state = (node(), broker.backups.cut_pause.clone());
        tasks.restarting("cutting", state, move |(node, pause)| {
            cutting::run(node, connector.clone(), kept, limit, pause)
        });
    }
    let check_every = settings.retention_check_interval;
    let policy = settings.load_policy;
    tasks.restarting("configuring", node(), configuring::run);
    tasks.restarting("ordering", ledgers.clone(), waybill_node::policy::ordering::run);
    tasks.restarting("schema-topics", ledgers.clone(), waybill_node::policy::schema_topics::run);
    tasks.restarting("forwarding", ledgers.clone(), waybill_node::registry::forwarding::run);
    tasks.restarting("decisions", broker.clone(), |it| {
        waybill_node::registry::decisions::run(it.ledgers.clone(), move |waiting| {
            it.health.notices.set(Kind::Unpublished, (!waiting.is_empty()).then(|| Problem::unpublished(waiting)));
        })
    });
    if settings.hides_members {
        tasks.restarting_job("hiding", ledgers.clone(), waybill_node::registry::hiding::run);
    }
    tasks.restarting("names", broker.clone(), |it| async move {
        it.health.serves_reads().await;
        waybill_node::names::upkeep::run(it.naming.clone()).await
    });
    tasks.restarting("acceptance", broker.clone(), |it| async move {
        it.health.serves_reads().await;
        waybill_node::acceptance::run(&it.naming, &it.invitations, it.settings.inviter.as_ref()).await
    });
    tasks.restarting("terms", broker.clone(), |it| async move {
        it.health.serves_reads().await;
        waybill_node::joining::run_terms(&it.ledgers, &it.invitations).await
    });
    tasks.restarting("access-keys", broker.access_keys.clone(), |keys| keys.run());
    tasks.restarting("audit-log", broker.audit.clone(), |audit| audit.run());
    tasks.restarting_job("provider-keys", broker.logins.clone(), |logins| logins.run());
    tasks.restarting("proposals", broker.proposals.clone(), waybill_node::joining::run);
    tasks.restarting("retention", node(), move |node| retention::run(node, check_every));
    tasks.restarting("deleted-topics", node(), coordinator::run_topic_cleanup);
    tasks.restarting("publishers", broker.clone(), |it| async move { it.exchange.run_topic_cleanup().await });
    broker.files.answer_siblings();
    tasks.restarting("files", broker.files.clone(), |files| files.run());
    tasks.restarting("group-expiry", broker.groups.clone(), |groups| groups.run_expiry());
    tasks.restarting("restored-groups", broker.clone(), |it| async move {
        it.health.serves_reads().await;
        restored::run(&it.ledgers, &it.groups, &it.exchange.probes, &it.exchange.alone).await
    });
    tasks.restarting("lowering", broker.clone(), |it| async move {
        it.health.serves_reads().await;
        let lowering = Lowering {
            naming: &it.naming,
            groups: &it.groups,
            points: &it.exchange.branch_points,
            is_reachable: !it.settings.listeners.is_empty(),
            event_bytes_max: it.settings.events.retention_bytes,
        };
        lowering.run().await
    });
    tasks.restarting("dead-letters", broker.clone(), |it| async move {
        dead_letters::run(&it.groups, &it.exchange, &it.naming).await
    });
    tasks.restarting("txn-upkeep", broker.txns.clone(), |txns| txns.run_upkeep());
    tasks.restarting("leaders", broker.clone(), move |it| leaders::run(it.ledgers.clone(), policy, it.groups.state()));
    tasks.restarting("events", broker.clone(), |it| async move {
        events::run(it.events.clone(), &it.exchange.denials, it.groups.state()).await
    });
    tasks.restarting_job("arrears", (broker.restore_catch_up.clone(), node()), |(restore_catch_up, node)| {
        restore_catch_up.run(node)
    });
    tasks.restarting("backup-results", broker.backups.results.clone(), |results| results.run());
    tasks.restarting("holds", ledgers.clone(), holds::run);
    tasks.restarting("feeds", broker.clone(), |it| {
        waybill_node::feeds::run(it.ledgers.clone(), it.health.clone(), it.exchange.uses.clone())
    });
    tasks.restarting("last-seen", (broker.last_seen.clone(), node()), |(seen, node)| seen.run(node));
    tasks.restarting("budgets", ledgers.clone(), budgets::run);
    tasks.restarting("used-topics", (broker.exchange.uses.clone(), node()), |(uses, node)| uses.run(node));
    tasks.restarting("lag", (broker.lag.clone(), broker.naming.clone()), |(lag, naming)| lag.run(naming));
    tasks.restarting("health", broker.health.clone(), |health| health.run());
    tasks.restarting("member-limits", broker.clone(), |it| {
        waybill_node::registry::member_limits::run(it.ledgers.clone(), it.dir.clone())
    });
    tasks.restarting("disk", broker.dir.clone(), disk::run);
    detector::start(broker.detection.clone(), tasks);
    alerts::start(broker.naming.clone(), broker.health.clone(), tasks);
    tasks.graceful("commits", introduce_and_commit(broker.clone(), secret));
}

/// Introduces the node to its organisation, and then puts groups' commits on the ledgers. Commits need the
/// organisation's secret, which the introduction settles.
async fn introduce_and_commit(broker: Arc<Broker>, secret: Bytes) {
    let Broker { ledgers, settings, commits, groups, tasks, .. } = &*broker;
    tokio::select! {
        () = introduction::introduce(&ledgers.consensus, ledgers.node, &settings.listeners, secret) => {}
        () = tasks.stopping() => return,
    }
    commits.clone().run(ledgers.consensus.clone(), groups.state(), tasks.clone()).await;
}
