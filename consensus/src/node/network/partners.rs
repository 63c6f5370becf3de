//! Works out which organisations a member links to besides the core: those that it exchanges blocks or payloads with.
//!
//! Both ends of a link work this out independently, so each rule here has its mirror image. Two readers of one topic
//! are not partners, and neither are two writers.

use crate::node::ledgers::replicas::Replicas;
use std::collections::{BTreeMap, BTreeSet};
use waybill_ledger::global::GlobalLedger;
use waybill_ledger::state_machine::{SystemState, Topic, Visibility};
use waybill_types::{OrgId, TopicId};

/// The organisations in each role of one topic.
#[derive(Default)]
struct Parts {
    /// The owner, and those that run replicas or are about to.
    ordering: BTreeSet<OrgId>,
    /// Writers, and those that have written earlier.
    sending: BTreeSet<OrgId>,
    reading: BTreeSet<OrgId>,
    /// Former readers that only the replicas can tell of erasures.
    former: BTreeSet<OrgId>,
}

pub(crate) fn partners(own: &OrgId, global: &GlobalLedger, replicas: &Replicas) -> BTreeSet<OrgId> {
    let system = global.system();
    let ours = system.topics().filter(|topic| topic.parties().any(|party| party == own));
    let mut topics: BTreeMap<TopicId, Parts> = ours.map(|topic| (topic.id, Parts::of(&system, topic))).collect();
    for replica in replicas.all() {
        let Some(topic) = system.topic(replica.ledger.topic) else { continue };
        let parts = topics.entry(topic.id).or_insert_with(|| Parts::of(&system, topic));
        let involved = replica.reader.involved();
        parts.ordering.extend(replica.membership().members.iter().map(|member| member.org.clone()));
        parts.sending.extend(involved.senders.iter().cloned());
        if topic.visibility() == Visibility::Parties {
            parts.former.extend(involved.former_readers.keys().cloned());
        }
    }
    for (ledger, _) in global.ledgers().into_iter().filter(|(ledger, _)| global.whole_height(*ledger) > 0) {
        if let Some(topic) = system.topic(ledger.topic).filter(|topic| !topic.is_open_to(own)) {
            topics.entry(topic.id).or_insert_with(|| Parts::of(&system, topic)).former.insert(own.clone());
        }
    }
    topics.values().flat_map(|parts| parts.partners_of(own)).cloned().collect()
}

impl Parts {
    fn of(system: &SystemState, topic: &Topic) -> Self {
        let planned = topic.ledgers().flat_map(|ledger| system.planned(topic, ledger.partition));
        let planned: BTreeSet<&OrgId> = planned.filter_map(|node| system.org_of(*node)).collect();
        Parts {
            ordering: planned.into_iter().chain([&topic.owner]).cloned().collect(),
            sending: topic.policy.writers.iter().cloned().collect(),
            reading: topic.policy.readers.iter().cloned().collect(),
            former: BTreeSet::new(),
        }
    }

    fn partners_of(&self, own: &OrgId) -> impl Iterator<Item = &OrgId> {
        let Parts { ordering, sending, reading, former } = self;
        let [orders, sends, reads, was_there] = [ordering, sending, reading, former].map(|part| part.contains(own));
        let wanted = [
            (ordering, orders || sends || reads || was_there),
            (sending, orders || reads),
            (reading, orders || sends),
            (former, orders),
        ];
        wanted.into_iter().filter(|(_, is_wanted)| *is_wanted).flat_map(|(part, _)| part)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partners_are_mutual_and_neither_readers_nor_writers_are_each_others() {
        let set = |names: &[&str]| names.iter().map(|name| OrgId::new(name).unwrap()).collect::<BTreeSet<_>>();
        let parts = Parts {
            ordering: set(&["hub", "voter"]),
            sending: set(&["writer-1", "writer-2", "both"]),
            reading: set(&["reader-1", "reader-2", "both"]),
            former: set(&["former"]),
        };
        let of = |org: &OrgId| parts.partners_of(org).filter(|other| *other != org).cloned().collect::<BTreeSet<_>>();
        let named = |name| of(&OrgId::new(name).unwrap());
        assert_eq!(named("reader-1"), set(&["hub", "voter", "writer-1", "writer-2", "both"]));
        assert_eq!(named("writer-1"), set(&["hub", "voter", "reader-1", "reader-2", "both"]));
        assert_eq!(named("former"), set(&["hub", "voter"]));
        assert_eq!(named("stranger"), set(&[]));
        for org in named("hub").iter().chain(&set(&["hub"])) {
            assert!(of(org).iter().all(|partner| of(partner).contains(org)), "{org}");
        }
    }
}
