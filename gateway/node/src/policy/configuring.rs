//! Propagates topics' policies to their partitions.
//!
//! The owner records a topic's permissions and settings on the system ledger, but each partition's state machine
//! follows only the configuration that was sequenced on that partition. Revocations take effect sooner, because
//! gateways and connectors also check the system ledger.

use super::sparing::{is_spared, removing_no_more};
use crate::hurrying;
use crate::names::is_own_state;
use crate::registry::decisions::knows_own_decisions;
use futures_util::stream::{self, StreamExt};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use waybill_consensus::node::{Changed, Node, Selection};
use waybill_consensus::replica::ReplicaHandle;
use waybill_ledger::state_machine::{Topic, described_by};
use waybill_types::access::PartnerOperation;
use waybill_types::entry::Config;
use waybill_types::{LedgerEntry, LedgerId, OrgId, Outcome, TopicId};

/// How long to wait for a configuration before resubmitting it.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Partitions configured concurrently, so that an unresponsive cluster does not hold up the rest.
const AT_ONCE: usize = 256;
/// How often to check for configurations that another node should have submitted, and for expired access.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// How long before access expires the parties are asked for their deferred evidence.
const SOON_MS: u64 = 4_000;
/// How long each further node of the owner waits for those before it.
const TURN: Duration = Duration::from_secs(3);

/// Warns about shared topics that look like an application's internal state. They were shared before such topics were
/// exempt, or by a rule for many topics. They stay shared until the owner revokes that.
fn warn_of_shared_state(node: &Node, changed: &Changed, warned: &mut BTreeSet<(TopicId, OrgId)>) {
    let system = node.global().system();
    let shared = changed
        .topics(&system)
        .into_iter()
        .filter(|topic| topic.owner == *node.org() && topic.grantees().next().is_some());
    let shared = shared.filter(|topic| described_by(&topic.name).is_none());
    for topic in shared.filter(|topic| is_own_state(&topic.name, &topic.policy.settings)) {
        let name = &topic.name;
        let readers = topic.grantees().filter(|org| topic.grants(org, PartnerOperation::Read, node.time().latest_ms()));
        for reader in readers.filter(|reader| warned.insert((topic.id, (*reader).clone()))) {
            tracing::warn!(topic = %name, %reader, "a partner can read what looks like an application's own state; \
                `kafka-acls --remove --allow-principal Org:{reader} --operation Read --topic {name}` ends that");
        }
    }
}

/// Submits the current policy to each partition of the organisation's topics, until the node stops.
pub async fn run(node: Node) {
    let mut warned = BTreeSet::new();
    let mut changes = node.system_changed();
    let mut behind_since: Option<Instant> = None;
    let mut unsettled = Selection::new(&node, |node, replica| {
        own_topic(node, replica).is_some_and(|topic| topic.has_timed_access()) || is_behind(node, replica)
    });
    let mut events = node.topic_events();
    loop {
        changes.borrow_and_update();
        if let Some(changed) = events.take() {
            warn_of_shared_state(&node, &changed, &mut warned);
        }
        let ending: Vec<_> =
            unsettled.current().values().filter(|it| ends_access_soon(&node, it)).map(|it| it.ledger).collect();
        if !ending.is_empty() {
            let hurried = node.clone();
            node.tasks().job("hurry", async move { hurrying::before_leaving(&hurried, ending).await });
        }
        let behind: Vec<_> =
            unsettled.replicas().iter().filter(|it| is_behind(&node, it)).map(|it| it.ledger).collect();
        if behind.is_empty() {
            behind_since = None;
        }
        let since = *behind_since.get_or_insert_with(Instant::now);
        let me = node.id();
        // The other nodes stand by, in case the first is down.
        let turn = |ledger| node.gateways(ledger).iter().position(|gateway| *gateway == me).unwrap_or(0);
        let ours = Vec::from_iter(behind.into_iter().filter(|ledger| since.elapsed() >= TURN * turn(*ledger) as u32));
        if !ours.is_empty() && knows_own_decisions(&node).await {
            stream::iter(ours).for_each_concurrent(AT_ONCE, |ledger| configure(&node, ledger)).await;
        }
        tokio::select! {
            changed = changes.changed() => if changed.is_err() { return },
            () = waybill_tasks::tick(LOOK_EVERY) => {}
        }
    }
}

fn own_topic(node: &Node, replica: &ReplicaHandle) -> Option<Arc<Topic>> {
    node.global().system().topic(replica.ledger.topic).filter(|topic| topic.owner == *node.org()).cloned()
}

/// Whether the policy in force is about to change by time alone.
fn ends_access_soon(node: &Node, replica: &ReplicaHandle) -> bool {
    let now_ms = node.time().latest_ms();
    own_topic(node, replica).is_some_and(|topic| {
        next_config(&topic, replica, now_ms).is_none() && next_config(&topic, replica, now_ms + SOON_MS).is_some()
    })
}

/// Whether a partition is ours, and lacks the policy in force.
fn is_behind(node: &Node, replica: &ReplicaHandle) -> bool {
    own_topic(node, replica).is_some_and(|topic| next_config(&topic, replica, node.time().latest_ms()).is_some())
}

fn next_config(topic: &Topic, replica: &ReplicaHandle, now_ms: u64) -> Option<Config> {
    topic.next_config(&*replica.reader.config()?, replica.reader.rules()?, now_ms)
}

/// The next configuration, without a shorter retention or a compaction for as long as the topic is spared those.
fn due_config(node: &Node, topic: &Topic, replica: &ReplicaHandle) -> Option<Config> {
    let next = next_config(topic, replica, node.time().latest_ms())?;
    if !is_spared(&node.global().system(), topic) {
        return Some(next);
    }
    let in_force = replica.reader.config()?;
    let next = removing_no_more(next, &in_force);
    (next != Config { version: next.version, ..Config::clone(&in_force) }).then_some(next)
}

async fn configure(node: &Node, ledger: LedgerId) {
    let Some(replica) = node.replica(ledger) else { return };
    let Some(topic) = own_topic(node, &replica) else { return };
    let Some(config) = due_config(node, &topic, &replica) else { return };
    let version = config.version;
    match replica.order(LedgerEntry::Config(config), Instant::now() + TIMEOUT).await {
        Ok(Outcome::Recorded) => {
            tracing::info!(parent: &replica.span(), topic = %topic.name, %ledger, version, "the partition has the topic's policy")
        }
        // Another of our nodes was first, or the next check retries.
        outcome => tracing::debug!(topic = %topic.name, %ledger, version, ?outcome, "the policy is not in force yet"),
    }
}
