//! Decides which missing batches our consumers skip: those of an organisation that has left and, if our organisation
//! chose so for the topic, those that it has claimed as not served.

use crate::ledgers::Ledgers;
use waybill_connector::DeliverError;
use waybill_connector::pull::PullError;
use waybill_ledger::organisation::{Answer, Command, Configure, Configured};
use waybill_ledger::partition::{BatchEntry, Reader};
use waybill_ledger::state_machine::SystemState;
use waybill_protocol::error::Refusal;
use waybill_types::conditions::Sealing;
use waybill_types::{OrgId, TopicId};

/// The choice as it is stored on the organisation's ledger.
const SKIP: (&str, &str) = ("not.served", "skip");

/// Whether our organisation has chosen to skip what it has claimed on a topic.
pub fn is_chosen(ledgers: &Ledgers, topic: TopicId) -> bool {
    let settings = ledgers.organisation().settings(&Configured::Reading(topic));
    settings.iter().any(|(name, value)| (name.as_str(), value.as_str()) == SKIP)
}

/// Makes that choice for all our nodes.
pub async fn choose(ledgers: &Ledgers, topic: TopicId, skip: bool) -> Result<(), Refusal> {
    let settings = skip.then(|| (SKIP.0.into(), SKIP.1.into())).into_iter().collect();
    match ledgers
        .write_organisation(Command::Configure(Configure { resource: Configured::Reading(topic), settings }))
        .await?
    {
        Answer::Refused(_) => Err(Refusal::LimitReached),
        _ => Ok(()),
    }
}

/// Whether consumers skip a batch that has just failed with this error.
pub fn passes(ledgers: &Ledgers, reader: &Reader, entry: &BatchEntry, error: &DeliverError) -> bool {
    let (org, offset, system) = (&ledgers.org, entry.last_offset(), ledgers.system());
    let is_unserved =
        || !is_served_once_received(entry) || reader.receives(offset).is_ok_and(|orgs| !orgs.contains_key(org));
    let has_one_connector =
        || system.roster().nodes_of(org).iter().filter(|node| node.connector_address.is_some()).count() == 1;
    // A time-out may only mean that our inbox is slow. With a receipt, another of our connectors may have the batch.
    let is_orphaned = matches!(error, DeliverError::Pull(PullError::NoConnector { .. } | PullError::PeerLost { .. }))
        && has_left(&system, &entry.sender)
        && (has_one_connector() || is_unserved());
    let is_given_up = || {
        super::is_senders_fault(error)
            && is_chosen(ledgers, entry.ledger.topic)
            && reader.claims(offset).is_ok_and(|orgs| orgs.contains_key(org))
            && is_unserved()
    };
    let passes = is_orphaned || is_given_up();
    if passes {
        let reason = if is_orphaned { "left" } else { "not-served" };
        metrics::counter!("waybill_skipped_batches_total", "reason" => reason).increment(1);
    }
    passes
}

/// An organisation that our copy of the system ledger has never heard of has just joined.
pub(super) fn has_left(system: &SystemState, org: &OrgId) -> bool {
    let roster = system.roster();
    roster.nodes_of(org).is_empty() && roster.organisations_ever().any(|known| known == org)
}

/// False if the sender can still withhold the batch's key after the `Receive`.
pub(super) fn is_served_once_received(entry: &BatchEntry) -> bool {
    entry.send.sealing() != Some(Sealing::KeyOnReceipt)
}
