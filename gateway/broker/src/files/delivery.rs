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
use crate::access::departed_readers;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use waybill_ledger::evidence::Level;
use waybill_ledger::state_machine::{SystemState, Topic, Unaccepted};
use waybill_node::ledgers::{Ledgers, Partition};
use waybill_types::access::PartnerOperation;
use waybill_types::plural::{agreeing, enumerated};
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

/// Who would get a file that our organisation sent to a topic now. Each list is sorted by name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outlook {
    /// The partners that would get it, including those whose grant is on its way to the network.
    pub recipients: Vec<String>,
    /// The partners that would get it only once they accept the topic.
    pub unanswered: Vec<String>,
    /// The partners that have declined the topic.
    pub declined: Vec<String>,
}

impl Outlook {
    /// Returns who would get a file that our organisation sent to this partition now.
    pub fn of(ledgers: &Ledgers, partition: &Partition) -> Self {
        let mut readers = recipients(ledgers, partition, &ledgers.org);
        let system = ledgers.system();
        // A new grant is queued first, and a private topic is published only after that.
        if let Some(topic) = system.topic(partition.topic.id).filter(|topic| topic.owner == ledgers.org) {
            let later = system.after_queued().as_granted(Topic::clone(topic));
            let coming = later.parties().filter(|org| later.allows(org, PartnerOperation::Read, ledgers.now_ms()));
            for org in coming.filter(|org| can_pull(&system, org, &ledgers.org)) {
                readers.entry(org.clone()).or_insert(Delivery::Due);
            }
        }
        let mut outlook = Outlook::default();
        for (org, delivery) in readers {
            let list = match delivery {
                Delivery::Unanswered => &mut outlook.unanswered,
                Delivery::Declined => &mut outlook.declined,
                _ => &mut outlook.recipients,
            };
            list.push(org.to_string());
        }
        outlook
    }

    /// Says why no partner would get the file, or returns `None` if one would. The words do not mention the topic.
    pub fn why_nobody(&self) -> Option<String> {
        let clause = |orgs: &[String], rest: &str| {
            (!orgs.is_empty()).then(|| format!("{} {} {rest}", enumerated(orgs), agreeing(orgs.len(), "has", "have")))
        };
        let clauses = Vec::from_iter(
            clause(&self.declined, "declined").into_iter().chain(clause(&self.unanswered, "not accepted it yet")),
        );
        let why =
            if clauses.is_empty() { "it is not shared with any partner".to_owned() } else { clauses.join(", and ") };
        self.recipients.is_empty().then_some(why)
    }
}

/// Like [`File::deliveries`](super::File::deliveries), for a record. A reader that has signed for it is
/// [`Checked`](Delivery::Checked).
pub fn deliveries_of_record(
    ledgers: &Ledgers,
    partition: &Partition,
    offset: Offset,
    sender: &OrgId,
) -> Result<BTreeMap<OrgId, Delivery>, FileError> {
    deliveries_by(Level::Received, ledgers, partition, offset, sender)
}

/// The [`recipients`] of a file, and the former readers that have signed for it.
pub(super) fn deliveries(
    ledgers: &Ledgers,
    partition: &Partition,
    manifest: Offset,
    sender: &OrgId,
) -> Result<BTreeMap<OrgId, Delivery>, FileError> {
    deliveries_by(Level::Checked, ledgers, partition, manifest, sender)
}

/// `level` is the statement with which a reader signs for what is at the offset.
fn deliveries_by(
    level: Level,
    ledgers: &Ledgers,
    partition: &Partition,
    offset: Offset,
    sender: &OrgId,
) -> Result<BTreeMap<OrgId, Delivery>, FileError> {
    let global = ledgers.consensus.global();
    let mut deliveries = recipients(ledgers, partition, sender);
    let mut signers = readers_ever(partition);
    signers.extend(deliveries.keys().cloned().chain(departed_readers(ledgers, partition.replica.ledger)?));
    for org in signers.into_iter().filter(|org| org != sender) {
        let stated = |level| global.stated(partition.replica.ledger, level, &org, offset);
        if let Some(checked) = stated(level)? {
            deliveries.insert(org, Delivery::Checked(checked.time_ms));
        } else if deliveries.contains_key(&org) && stated(Level::FailedCheck)?.is_some() {
            deliveries.insert(org, Delivery::Refused);
        }
    }
    Ok(deliveries)
}

/// Returns the readers for which a sender's files are meant now. Each comes with the state that a file has while that
/// reader has not signed for it.
pub(super) fn recipients(ledgers: &Ledgers, partition: &Partition, sender: &OrgId) -> BTreeMap<OrgId, Delivery> {
    let system = ledgers.system();
    // Take the topic and the readers' responses from one snapshot. Otherwise a reader that has just accepted would
    // appear in neither.
    let topic = system.topic(partition.topic.id).unwrap_or(&partition.topic);
    let now_ms = ledgers.now_ms();
    let can_pull = |org: &&OrgId| can_pull(&system, org, sender);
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

fn can_pull(system: &SystemState, org: &OrgId, sender: &OrgId) -> bool {
    org != sender && system.roster().nodes_of(org).iter().any(|node| node.connector_address.is_some())
}

/// The partners that the partition has, or has had, as readers.
fn readers_ever(Partition { replica, .. }: &Partition) -> BTreeSet<OrgId> {
    let config = replica.reader.config();
    let involved = replica.reader.involved();
    config.iter().flat_map(|config| &config.readers).chain(involved.former_readers.keys()).cloned().collect()
}
