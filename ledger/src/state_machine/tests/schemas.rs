//! Tests who may read and write a schema topic.

use super::super::{ORDERING, SCHEMAS, SystemState, described_by, schema_topic_name};
use super::system::{apply, create, state};
use super::*;
use waybill_types::access::{AlterAccess, AlterSettings, Grant, PartnerOperation};
use waybill_types::entry::{Consent, CreateTopic, SystemChange};
use waybill_types::holds::{HoldPartner, HoldScope};

const DESCRIBED: TopicId = TopicId([1; 16]);
const SCHEMA_TOPIC: TopicId = TopicId([2; 16]);

/// org-0 owns `lab-results`, which org-1 reads and org-2 writes. The owner of this node has made a schema topic for it.
fn network(rules: Rules, node: u32, registry: &str) -> SystemState {
    let mut state = state();
    state.follow(rules);
    let topic = CreateTopic { beginnings: state.beginnings(&org("owner"), None, &[]), ..create() };
    let schemas = CreateTopic {
        name: schema_topic_name(DESCRIBED),
        id: SCHEMA_TOPIC,
        readers: Vec::new(),
        writers: Vec::new(),
        settings: vec![(SCHEMAS.into(), registry.into())],
        ..topic.clone()
    };
    record(&mut state, 0, SystemChange::CreateTopic(topic));
    record(&mut state, node, SystemChange::CreateTopic(schemas));
    state
}

#[track_caller]
fn record(state: &mut SystemState, node: u32, change: SystemChange) {
    assert_eq!(apply(state, node, change).0, Outcome::Recorded);
    let decoded = SystemState::from_bytes(&state.to_bytes()).unwrap();
    assert_eq!(decoded.topic(SCHEMA_TOPIC), state.topic(SCHEMA_TOPIC));
}

fn reading(topics: &str, partner: &str, allow: bool, until_ms: Option<u64>) -> SystemChange {
    let partner = Some(org(partner));
    let operation = PartnerOperation::Read;
    let grant = Grant { topics: topics.into(), partner, operation, allow, until_ms };
    SystemChange::AlterAccess(AlterAccess { removed: Vec::new(), added: vec![grant] })
}

/// The readers and the writers of the schema topic.
fn partners(state: &SystemState) -> [String; 2] {
    let policy = &state.topic(SCHEMA_TOPIC).unwrap().policy;
    [&policy.readers, &policy.writers].map(|orgs| Vec::from_iter(orgs.iter().map(OrgId::as_str)).join(" "))
}

#[test]
fn its_readers_are_those_of_the_described_topic_whatever_grants_match_its_own_name() {
    let mut state = network(Rules::NEWEST, 0, "org-0");
    assert_eq!(partners(&state), ["org-1", ""]);
    record(&mut state, 0, reading("__*", "org-2", true, None));
    assert_eq!(partners(&state), ["org-1", ""]);
    record(&mut state, 0, reading("lab-results", "org-3", true, Some(9000)));
    assert_eq!(partners(&state), ["org-1 org-3", ""]);
    assert_eq!(state.topic(SCHEMA_TOPIC).unwrap().end(&org("org-3"), PartnerOperation::Read), Some(9000));
    record(&mut state, 0, reading("lab-results", "org-1", false, None));
    record(&mut state, 0, reading("*", "org-1", true, None));
    assert_eq!(partners(&state), ["org-3", ""]);

    let hold = HoldPartner { topic: DESCRIBED, partner: org("org-3"), scope: HoldScope::Both, reason: "why".into() };
    record(&mut state, 0, SystemChange::HoldPartner(hold));
    assert!(state.topic(SCHEMA_TOPIC).unwrap().is_held(&org("org-3"), PartnerOperation::Read));
    record(&mut state, 0, SystemChange::DeleteTopic(DESCRIBED));
    assert_eq!(partners(&state), ["", ""]);
}

#[test]
fn only_a_writer_whose_registry_serves_the_topic_may_write_it() {
    assert_eq!(partners(&network(Rules::NEWEST, 0, "org-2")), ["org-1", "org-2"]);
    assert_eq!(partners(&network(Rules::NEWEST, 0, "org-1")), ["org-1", ""]);
}

#[test]
fn one_of_another_owner_or_of_earlier_rules_describes_nothing() {
    for state in [network(Rules::NEWEST, 1, "org-0"), network(Rules::SECOND, 0, "org-0")] {
        assert_eq!(partners(&state), ["", ""]);
        assert_eq!(state.schema_topic(state.topic(DESCRIBED).unwrap()), None);
    }
    let name = schema_topic_name(TopicId([0xab; 16]));
    assert_eq!(described_by(&name), Some(TopicId([0xab; 16])));
    assert_eq!([name.replace("ab", "AB"), format!("{name}0")].map(|name| described_by(&name)), [None, None]);
}

#[test]
fn it_leaves_the_networks_ordering_only_after_the_described_topic() {
    let mut state = network(Rules::NEWEST, 0, "org-0");
    let by_owner = |topic| {
        SystemChange::AlterSettings(AlterSettings { topic, changes: vec![(ORDERING.into(), Some("owner".into()))] })
    };
    assert_eq!(apply(&mut state, 0, by_owner(SCHEMA_TOPIC)).0, Outcome::Rejected(Rejection::NotAuthorised));
    for node in [1, 2] {
        record(&mut state, node, SystemChange::Consent(Consent { topic: DESCRIBED, given: true }));
    }
    record(&mut state, 0, by_owner(DESCRIBED));
    record(&mut state, 0, by_owner(SCHEMA_TOPIC));
}
