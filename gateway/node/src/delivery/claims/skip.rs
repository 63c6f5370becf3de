//! Decides which missing batches our consumers skip.
//!
//! They skip batches whose sender left the network before we had them, and batches that we have lost and given up. If
//! our organisation has chosen so for the topic, they also skip batches that it has claimed as not served.

use crate::choices;
use crate::ledgers::Ledgers;
use crate::received;
use crate::wanted::{Want, Wants};
use std::sync::Arc;
use waybill_connector::DeliverError;
use waybill_connector::pull::PullError;
use waybill_ledger::organisation::Configured;
use waybill_ledger::partition::{BatchEntry, Reader};
use waybill_ledger::state_machine::SystemState;
use waybill_protocol::error::Refusal;
use waybill_storage::hint::Hint;
use waybill_types::conditions::Sealing;
use waybill_types::{OrgId, TopicId};

/// The choice as it is stored on the organisation's ledger.
const SKIP: (&str, &str) = ("not.served", "skip");

/// Whether our organisation has chosen to skip what it has claimed on a topic.
pub fn is_chosen(ledgers: &Ledgers, topic: TopicId) -> bool {
    let settings = ledgers.organisation().settings(&Configured::Reading(topic));
    settings.iter().any(|(name, value)| (name.as_str(), value.as_str()) == SKIP)
}

/// Sets for all our nodes whether consumers skip the batches that we have claimed on a topic.
pub async fn choose(ledgers: &Ledgers, topic: TopicId, skip: bool) -> Result<(), Refusal> {
    choices::set(ledgers, topic, SKIP.0, skip.then(|| SKIP.1.into())).await
}

/// Whether consumers skip a batch that has just failed with this error.
pub fn passes(ledgers: &Ledgers, reader: &Reader, entry: &Arc<BatchEntry>, error: &DeliverError) -> bool {
    const NOT_SKIPPED: &str = "consumers wait at a batch that they might skip";
    let org = &ledgers.org;
    let offset = entry.last_offset();
    let system = ledgers.system();
    let is_unserved = || {
        !is_served_once_received(entry)
            || reader.receives(offset).or_log(NOT_SKIPPED).is_some_and(|orgs| !orgs.contains_key(org))
    };
    let node = &ledgers.consensus;
    let is_no_loss = || {
        let Some(replica) = node.replica(entry.ledger) else { return false };
        let wants = Wants::of(node, &replica, std::slice::from_ref(entry)).or_log(NOT_SKIPPED);
        wants.is_some_and(|wants| wants.want(entry) == Want::IfAny)
    };
    // A time-out does not count, since it may only mean that our inbox is slow. Nor does a batch that we have lost: it
    // may be in a backup, so consumers wait for the operator.
    let has_left_unserved =
        matches!(error, DeliverError::Pull(PullError::NoConnector { .. } | PullError::PeerLost { .. }))
            && has_left(&system, &entry.sender)
            && (is_unserved() || is_no_loss());
    let is_lost = super::is_senders_fault(error)
        && received::given_up(node, entry.ledger).iter().any(|range| range.contains(&entry.base_offset));
    let is_given_up = || {
        super::is_senders_fault(error)
            && is_chosen(ledgers, entry.ledger.topic)
            && reader.claims(offset).or_log(NOT_SKIPPED).is_some_and(|orgs| orgs.contains_key(org))
            && is_unserved()
    };
    let reason = match (is_lost, has_left_unserved) {
        (true, _) => "lost",
        (false, true) => "left",
        (false, false) if is_given_up() => "not-served",
        (false, false) => return false,
    };
    metrics::counter!("waybill_skipped_batches_total", "reason" => reason).increment(1);
    true
}

/// Whether an organisation has left the network. One that our copy of the system ledger has never heard of has not
/// left, but has just joined.
pub(super) fn has_left(system: &SystemState, org: &OrgId) -> bool {
    let roster = system.roster();
    roster.nodes_of(org).is_empty() && roster.organisations_ever().any(|known| known == org)
}

/// False if the sender can still withhold the batch's key after the `Receive`.
pub(super) fn is_served_once_received(entry: &BatchEntry) -> bool {
    entry.send.sealing() != Some(Sealing::KeyOnReceipt)
}
