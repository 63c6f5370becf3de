//! This module works out which readers a file is meant for, and which of them have it.
//!
//! The table shows whether a reader counts as a recipient:
//!
//! | a reader that | is granted by name | is granted only by `Org:*` |
//! |---|---|---|
//! | accepts the topic | counts | counts |
//! | has not answered | counts | does not count |
//! | has declined | counts | counts if it was a reader before, or if nobody else counts |
//!
//! So a stranger that declines a topic which is offered to everybody does not hold up any delivery.

use super::FileError;
use super::log::FileTopicState;
use std::collections::{BTreeMap, BTreeSet};
use waybill_ledger::evidence::Level;
use waybill_ledger::state_machine::Unaccepted;
use waybill_node::ledgers::Partition;
use waybill_types::access::PartnerOperation;
use waybill_types::{Offset, OrgId};

/// Whether a reader has a file, by certified evidence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delivery {
    /// The reader has signed that it checked the whole file. The value is the time of that signature, in milliseconds
    /// since 1970.
    Checked(u64),
    /// The reader refuses the file, because the file fails the contract's `check` or does not match its manifest.
    Refused,
    /// The reader pulls eagerly, and has not signed yet.
    Due,
    /// The topic is lazy, and nobody at the reader has read the whole file.
    Unread,
    /// The reader is granted the topic by name, and has neither accepted nor declined.
    Unanswered,
    /// The reader has declined the topic or its owner.
    Declined,
}

/// The [`recipients`] of a file, and the former readers that have signed for it.
pub(super) fn deliveries(
    log: &FileTopicState,
    partition: &Partition,
    manifest: Offset,
    sender: &OrgId,
) -> Result<BTreeMap<OrgId, Delivery>, FileError> {
    let global = log.ledgers().consensus.global();
    let mut deliveries = recipients(log, partition, sender);
    let mut signers = readers_ever(partition);
    signers.extend(deliveries.keys().cloned());
    for org in signers.into_iter().filter(|org| org != sender) {
        let stated = |level| global.stated(log.ledger, level, &org, manifest);
        if let Some(checked) = stated(Level::Checked)? {
            deliveries.insert(org, Delivery::Checked(checked.time_ms));
        } else if deliveries.contains_key(&org) && stated(Level::FailedCheck)?.is_some() {
            deliveries.insert(org, Delivery::Refused);
        }
    }
    Ok(deliveries)
}

/// Returns the readers for which a sender's files are meant now. Each comes with the state that a file has while that
/// reader has not signed for it.
pub(super) fn recipients(log: &FileTopicState, partition: &Partition, sender: &OrgId) -> BTreeMap<OrgId, Delivery> {
    let system = log.ledgers().system();
    // Take the topic and the readers' responses from one snapshot. Otherwise a reader that has just accepted would
    // appear in neither.
    let topic = system.topic(partition.topic.id).unwrap_or(&partition.topic);
    let now_ms = log.ledgers().now_ms();
    let can_pull = |org: &&OrgId| {
        *org != sender && system.roster().nodes_of(org).iter().any(|node| node.connector_address.is_some())
    };
    let mut recipients = BTreeMap::new();
    for org in topic.parties().filter(|org| topic.allows(org, PartnerOperation::Read, now_ms)).filter(can_pull) {
        let is_lazy = topic.is_lazy() && *org != topic.owner;
        recipients.insert(org.clone(), if is_lazy { Delivery::Unread } else { Delivery::Due });
    }
    if topic.unaccepted.is_empty() {
        return recipients;
    }
    let awaited = system.awaited_answers(topic, now_ms).filter(can_pull);
    recipients.extend(awaited.map(|org| (org.clone(), Delivery::Unanswered)));
    let has_nobody = recipients.is_empty();
    let earlier = readers_ever(partition);
    for (org, why) in system.unaccepted_grants(topic, PartnerOperation::Read, now_ms) {
        let counts =
            || has_nobody || earlier.contains(org) || system.is_granted_by_name(topic, org, PartnerOperation::Read);
        if why == Unaccepted::Declined && can_pull(&org) && counts() {
            recipients.insert(org.clone(), Delivery::Declined);
        }
    }
    recipients
}

/// The partners that the partition has, or has had, as readers.
fn readers_ever(Partition { replica, .. }: &Partition) -> BTreeSet<OrgId> {
    let config = replica.reader.config();
    let involved = replica.reader.involved();
    config.iter().flat_map(|config| &config.readers).chain(involved.former_readers.keys()).cloned().collect()
}
