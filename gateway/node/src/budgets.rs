//! A partner's budgets limit how much it can make this organisation's nodes hold without being asked.
//!
//! | budget | enforced by | beyond it |
//! |---|---|---|
//! | bytes | the connector's [`Tally`](waybill_connector::Tally) | batches are pulled only for clients, not stored |
//! | partitions | [`Following`](waybill_consensus::node::Following) | a topic has no replica until a client uses it |

use crate::ledgers::{Changes, Ledgers};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use waybill_consensus::node::Node;
use waybill_ledger::findings::{Check, Finding, Subject};
use waybill_ledger::organisation::Command;
use waybill_ledger::organisation::partners::PartnerChange;
use waybill_ledger::state_machine::Topic;
use waybill_types::{Codec, OrgId, TopicId};

const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause between passes. It is needed because the organisation ledger changes with every commit of a consumer
/// group.
const PAUSE: Duration = Duration::from_secs(1);

/// Why a change about partners was not made.
#[derive(Debug, thiserror::Error)]
pub enum ChangeError {
    /// The network's rules are too old: nodes of release 0.3 could not read the change.
    #[error("this needs rules 0.4, which the network does not follow yet: see `waybill network rules`")]
    RulesTooOld,
    /// The organisation ledger did not answer. The change may still take effect.
    #[error("the organisation's ledger does not answer ({0}): start most of our nodes, and try again")]
    Unavailable(String),
}

/// Sequences a change on the organisation ledger, and waits until this node has applied it.
pub async fn change(node: &Node, change: PartnerChange) -> Result<(), ChangeError> {
    if !node.global().system().rules().know_acceptance() {
        return Err(ChangeError::RulesTooOld);
    }
    let written = node.write_organisation(Command::Partners(change).to_bytes(), WRITE_TIMEOUT).await;
    written.map(drop).map_err(|error| ChangeError::Unavailable(error.to_string()))
}

/// Returns a partner's budget of bytes, or `None` while the default is not known yet. Until then, only the disk limits
/// the partner.
pub fn bytes_max(node: &Node, partner: &OrgId) -> Option<u64> {
    let partners = node.organisation().partners();
    let is_set = partners.limits.get(partner).is_some_and(|limit| limit.bytes.is_some());
    (is_set || !owes_measurement(node)).then(|| partners.bytes_max(partner))
}

/// Whether the network began without budgets, and this node has yet to report what it has of each partner.
pub(crate) fn owes_measurement(node: &Node) -> bool {
    !node.global().genesis().rules.know_acceptance() && !node.organisation().partners().measured.contains(&node.id())
}

/// Collects the partners' topics that clients have used at this node, until the organisation ledger has recorded them.
#[derive(Default)]
pub struct Uses {
    unrecorded: Mutex<BTreeSet<TopicId>>,
    added: Notify,
}

impl Uses {
    /// Notes that a client reads or writes a topic. If the topic is dormant, its replicas start within moments.
    pub fn note(&self, ledgers: &Ledgers, topic: &Topic) {
        if topic.owner != ledgers.org
            && !ledgers.organisation().partners().used.contains(&topic.id)
            && ledgers.system().rules().know_acceptance()
            && self.unrecorded.lock().insert(topic.id)
        {
            self.added.notify_one();
        }
    }

    /// Whether a client has used a topic, as far as this node knows.
    pub fn contains(&self, ledgers: &Ledgers, topic: TopicId) -> bool {
        // Check `unrecorded` first: a topic leaves it only after entering the ledger's set, so this order cannot miss
        // it.
        let is_unrecorded = self.unrecorded.lock().contains(&topic);
        is_unrecorded || ledgers.organisation().partners().used.contains(&topic)
    }

    /// Records the used topics on the organisation ledger, until the node stops.
    pub async fn run(self: Arc<Self>, node: Node) {
        loop {
            let topics = self.unrecorded.lock().clone();
            if topics.is_empty() {
                self.added.notified().await;
            } else if let Err(error) = change(&node, PartnerChange::Use(topics.clone())).await {
                tracing::debug!(%error, "the use of partners' topics is not recorded yet");
                tokio::time::sleep(PAUSE).await;
            } else {
                self.unrecorded.lock().retain(|topic| !topics.contains(topic));
            }
        }
    }
}

/// Raises an alert about each partner's first topic that does not fit into its budget of partitions.
pub async fn run(ledgers: Ledgers) {
    let node = &ledgers.consensus;
    let mut organisation = Changes::of(&ledgers);
    let mut system = node.system_changed();
    let mut reported = BTreeMap::new();
    // Until the organisation ledger is loaded, we may not see that a budget has been raised.
    while ledgers.organisation_loaded().await.is_err() {
        waybill_tasks::tick(PAUSE).await;
    }
    let watched = node.clone();
    let _watch = node.findings().watch(&[Check::OverBudget], move |finding| {
        let Subject::Partner(owner) = &finding.subject else { return false };
        finding.has("limit", "partitions") && !watched.following().excess.contains_key(owner)
    });
    loop {
        let following = node.following();
        reported.retain(|owner, _| following.excess.contains_key(owner));
        for (owner, topics) in following.excess.iter().filter(|_| node.organisation_status().current().leads()) {
            let topic = topics.first().copied();
            if reported.insert(owner.clone(), topic) != Some(topic) {
                let finding = Finding { topic, ..Finding::failed(Check::OverBudget, Subject::Partner(owner.clone())) }
                    .with("limit", "partitions")
                    .with("budget", node.organisation().partners().partitions_max(owner))
                    .with("topics", topics.len())
                    .with(
                        "remedy",
                        format!("waybill partner limit {owner} --partitions N, or waybill partner decline"),
                    );
                node.findings().raise(finding);
            }
        }
        waybill_tasks::tick(PAUSE).await;
        tokio::select! {
            () = organisation.next() => {}
            Ok(()) = system.changed() => {}
        }
    }
}
