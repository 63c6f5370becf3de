//! This module decides which topics a clerk may use.
//!
//! A clerk's rights follow from a topic's parties at the moment of each request, and not from the topic's name. So
//! granting one of her topics to a further partner takes it from her, and a partner gains nothing by choosing a name.

use std::collections::BTreeSet;
use waybill_ledger::global::StoreError;
use waybill_ledger::organisation::AclOperation;
use waybill_node::ledgers::Ledgers;
use waybill_storage::hint::Hint;
use waybill_types::access::PartnerOperation;
use waybill_types::entry::Policy;
use waybill_types::{LedgerId, OrgId, TopicId};

/// The organisations that a topic concerns, now or earlier. Its owner is in both sets. Former parties count because the
/// topic still has their records and signatures.
#[derive(Clone, Debug, Default)]
pub struct Parties {
    /// The organisations that may read the topic, could once, or will once they accept it.
    pub readers: BTreeSet<OrgId>,
    /// The organisations that may write to it, have done so, or may once they accept it.
    pub writers: BTreeSet<OrgId>,
}

impl Parties {
    /// Returns a topic's parties. A deleted topic has none, because they are no longer known.
    pub fn of(ledgers: &Ledgers, topic: TopicId) -> Self {
        let mut parties = Parties::default();
        let system = ledgers.system();
        let Some(topic) = system.topic(topic) else { return parties };
        for topic in [topic].into_iter().chain(system.after_queued().topic(topic.id)) {
            let Policy { readers, writers, .. } = &*topic.policy;
            parties.add(readers.iter().chain([&topic.owner]), writers.iter().chain([&topic.owner]));
            let unaccepted = |meant| topic.unaccepted.iter().filter(move |(_, it)| *it == meant).map(|(org, _)| org);
            parties.add(unaccepted(PartnerOperation::Read), unaccepted(PartnerOperation::Write));
        }
        for replica in topic.ledgers().filter_map(|ledger| ledgers.consensus.replica(ledger)) {
            // A revoked reader stays in the partition's configuration for a moment, and then becomes a former reader.
            replica.reader.config().inspect(|config| parties.add(&config.readers, &config.writers));
            let involved = replica.reader.involved();
            parties.add(involved.former_readers.keys(), &involved.senders);
            // A topic whose readers are unknown must not count as anybody's.
            let departed = departed_readers(ledgers, replica.ledger).or_log("no clerk may use the topic");
            parties.readers.extend(departed.unwrap_or_else(|| system.roster().organisations_ever().cloned().collect()));
        }
        parties
    }

    fn add<'a>(&mut self, readers: impl IntoIterator<Item = &'a OrgId>, writers: impl IntoIterator<Item = &'a OrgId>) {
        self.readers.extend(readers.into_iter().cloned());
        self.writers.extend(writers.into_iter().cloned());
    }
}

/// Returns the readers that have signed for something on a ledger, and have left the network since. A partition does
/// not count them as former readers, unless their access had ended before.
pub(crate) fn departed_readers(ledgers: &Ledgers, ledger: LedgerId) -> Result<Vec<OrgId>, StoreError> {
    let system = ledgers.system();
    let roster = system.roster();
    if roster.organisations_ever().all(|org| !roster.has_left(org)) {
        return Ok(Vec::new());
    }
    Ok(ledgers.consensus.global().receivers(ledger)?.into_iter().filter(|org| roster.has_left(org)).collect())
}

/// Whether the clerk for `partners` may perform an operation on a topic, unless an ACL denies it.
pub(super) fn may_use(ledgers: &Ledgers, partners: &BTreeSet<OrgId>, operation: AclOperation, topic: TopicId) -> bool {
    if !matches!(operation, AclOperation::Describe | AclOperation::Read | AclOperation::Write) {
        return false;
    }
    let Parties { readers, writers } = Parties::of(ledgers, topic);
    let mut all = &readers | &writers;
    all.remove(&ledgers.org) && !all.is_empty() && all.is_subset(partners)
}
