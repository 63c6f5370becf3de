//! Tests how owners open and close topics to partners, change settings, and answer requests.

use super::super::access::patterns_max;
use super::super::system::SystemState;
use super::super::{Settings, Topic};
use super::system::{apply, create, state};
use super::*;
use PartnerOperation::{Read, Write};
use waybill_types::access::{
    AccessRequest, AlterAccess, AlterSettings, AskAccess, DeclineAccess, Grant, OfferTopics, PartnerOperation,
    TopicPattern,
};
use waybill_types::entry::{CreateTopic, SystemChange};

/// The topic `lab-results` of org-1, which org-1 has created with org-3 as a reader and org-2 as a writer.
pub(super) fn begun() -> SystemState {
    let mut state = state();
    state.follow(Rules::NEWEST);
    let create =
        CreateTopic { readers: vec![org("org-3")], beginnings: state.beginnings(&org("owner"), None, &[]), ..create() };
    assert_eq!(apply(&mut state, 1, SystemChange::CreateTopic(create)).0, Outcome::Recorded);
    state
}

pub(super) fn literal(name: &str) -> TopicPattern {
    TopicPattern::Literal(name.into())
}

pub(super) fn allow(topics: TopicPattern, partner: &str, operation: PartnerOperation) -> Grant {
    let partner = (partner != "*").then(|| org(partner));
    Grant { topics, partner, operation, allow: true, until_ms: None }
}

pub(super) fn alter(state: &mut SystemState, node: u32, removed: &[Grant], added: &[Grant]) -> Outcome {
    let change = AlterAccess { removed: removed.to_vec(), added: added.to_vec() };
    apply(state, node, SystemChange::AlterAccess(change)).0
}

pub(super) fn topic(state: &SystemState) -> &Topic {
    state.topic(create().id).unwrap()
}

fn readers(state: &SystemState) -> Vec<&str> {
    topic(state).policy.readers.iter().map(OrgId::as_str).collect()
}

#[test]
fn grants_decide_who_reads_and_what_a_topic_was_created_with_can_be_taken_back() {
    let mut state = begun();
    let first = state.first_body(LedgerId::new(create().id, 0));
    assert_eq!(readers(&state), ["org-3"]);
    let prefix = TopicPattern::Prefixed("lab-".into());
    assert_eq!(alter(&mut state, 1, &[], &[allow(prefix.clone(), "org-0", Read)]), Outcome::Recorded);
    assert_eq!(readers(&state), ["org-3", "org-0"]);
    assert_eq!(topic(&state).policy.writers, [org("org-2")], "to write is another matter");
    let grants = state.grants_of(&org("org-1"));
    assert!(grants.contains(&allow(literal("lab-results"), "org-3", Read)) && grants.len() == 3, "{grants:?}");

    assert_eq!(alter(&mut state, 1, &[allow(literal("lab-results"), "org-3", Read)], &[]), Outcome::Recorded);
    assert_eq!(readers(&state), ["org-0"]);
    let deny = Grant { allow: false, ..allow(literal("lab-results"), "org-0", Read) };
    let all = allow(literal("*"), "*", Read);
    assert_eq!(alter(&mut state, 1, &[], &[deny.clone(), all.clone()]), Outcome::Recorded);
    assert_eq!(readers(&state), ["org-3", "org-2", "org-4"], "what is denied no other rule allows");
    assert_eq!(alter(&mut state, 1, &[deny, all, allow(prefix, "org-0", Read)], &[]), Outcome::Recorded);
    assert_eq!(readers(&state), [""; 0]);
    assert_eq!(state.first_body(LedgerId::new(create().id, 0)), first, "what has begun stays as it began");
}

#[test]
fn a_pattern_selects_its_owners_topics_alone() {
    let mut state = begun();
    let long = ["a", "b"].map(|end| "x".repeat(100) + end);
    let names = [
        (2, &*long[0]),
        (2, &long[1]),
        (1, "lab"),
        (1, "lab-"),
        (1, "lab.old"),
        (1, "labs"),
        (1, "la"),
        (1, "m"),
        (2, "lab"),
        (2, "lab-x"),
    ];
    for (number, (node, name)) in (100..).zip(names) {
        let beginnings = state.beginnings(&org("owner"), None, &[]);
        let create =
            CreateTopic { id: TopicId([number; 16]), name: name.into(), writers: Vec::new(), beginnings, ..create() };
        assert_eq!(apply(&mut state, node, SystemChange::CreateTopic(create)).0, Outcome::Recorded);
    }
    assert_eq!(apply(&mut state, 1, SystemChange::DeleteTopic(TopicId([105; 16]))).0, Outcome::Recorded);

    assert_eq!(state.topics_matching(&org("org-2"), &TopicPattern::Prefixed(long[1].clone())).count(), 1);
    let owner = org("org-1");
    let selected = |topics| {
        let mut names = Vec::from_iter(state.topics_matching(&owner, &topics).map(|topic| topic.name.clone()));
        names.sort();
        names
    };
    assert_eq!(selected(literal("lab")), ["lab"]);
    assert_eq!(selected(literal("l")), [""; 0]);
    assert_eq!(selected(TopicPattern::Prefixed("lab".into())), ["lab", "lab-", "lab-results", "lab.old"]);
    assert_eq!(selected(literal("*")), ["la", "lab", "lab-", "lab-results", "lab.old", "m"]);
    assert_eq!(Vec::from_iter(state.dotted_topics_of(&owner).map(|topic| &topic.name)), ["lab.old"]);
}

#[test]
fn an_owner_can_have_several_prefixes_for_each_of_a_thousand_partners() {
    let mut state = begun();
    let prefix = |number| allow(TopicPattern::Prefixed(format!("supplier-{number}-")), "org-0", Read);
    for thousand in 0..5 {
        let grants: Vec<_> = (0..1_000).map(|number| prefix(thousand * 1_000 + number)).collect();
        assert_eq!(alter(&mut state, 1, &[], &grants), Outcome::Recorded);
    }
}

#[test]
fn a_name_used_again_is_shared_by_grants_alone() {
    let mut state = begun();
    alter(&mut state, 1, &[], &[allow(literal("lab-results"), "org-4", Read)]);
    apply(&mut state, 1, SystemChange::DeleteTopic(create().id));
    let again = CreateTopic {
        id: TopicId([8; 16]),
        readers: Vec::new(),
        beginnings: state.beginnings(&org("owner"), None, &[]),
        ..create()
    };
    apply(&mut state, 1, SystemChange::CreateTopic(again));
    let topic = state.topic_of(&org("org-1"), "lab-results").unwrap();
    assert_eq!(topic.policy.readers, [org("org-4")]);
    assert_eq!(state.shared_since(topic, &org("org-4")), Some(topic.created_height));
    assert_eq!(state.shared_since(topic, &org("org-3")), None);
}

#[test]
fn access_ends_when_it_was_said_to() {
    let mut state = begun();
    let until = |until_ms| Grant { until_ms, ..allow(literal("lab-results"), "org-0", Read) };
    alter(&mut state, 1, &[], &[until(Some(500)), until(Some(900))]);
    let allows = |state: &SystemState, now_ms| topic(state).allows(&org("org-0"), Read, now_ms);
    assert!(allows(&state, 899) && !allows(&state, 900), "the latest end counts");
    let config = state.first_body(LedgerId::new(create().id, 0)).unwrap().config.unwrap();
    let next = topic(&state).next_config(&config, Rules::NEWEST, 899).unwrap();
    assert_eq!((next.version, &next.readers), (2, &vec![org("org-3"), org("org-0")]));
    assert_eq!(topic(&state).next_config(&next, Rules::NEWEST, 899), None);
    assert_eq!(topic(&state).next_config(&next, Rules::NEWEST, 900).unwrap().readers, [org("org-3")]);
    alter(&mut state, 1, &[], &[until(None)]);
    assert!(allows(&state, u64::MAX));
}

#[test]
fn a_topic_that_is_created_compacted_tells_its_partitions() {
    let state = begun();
    let config = state.first_body(LedgerId::new(create().id, 0)).unwrap().config.unwrap();
    let mut topic = super::super::Topic::clone(topic(&state));
    Arc::make_mut(&mut topic.policy).settings = vec![("cleanup.policy".into(), "compact".into())];
    topic.created_with = topic.policy.clone();
    assert!(topic.next_config(&config, Rules::NEWEST, 0).is_some_and(|next| next.compacted));
}

#[test]
fn settings_change_one_by_one_and_partitions_that_come_later_begin_with_them() {
    let mut state = begun();
    let set = |state: &mut SystemState, node, changes: &[(&str, Option<&str>)]| {
        let changes = changes.iter().map(|(name, value)| (name.to_string(), value.map(Into::into))).collect();
        apply(state, node, SystemChange::AlterSettings(AlterSettings { topic: create().id, changes })).0
    };
    assert_eq!(set(&mut state, 2, &[("retention.ms", None)]), Outcome::Rejected(Rejection::NotAuthorised));
    assert_eq!(set(&mut state, 1, &[("max.message.bytes", Some("x"))]), Outcome::Rejected(Rejection::Invalid));
    let hidden = set(&mut state, 1, &[("waybill.visibility", Some("parties"))]);
    assert_eq!(hidden, Outcome::Rejected(Rejection::Invalid), "others have its blocks");
    assert_eq!(set(&mut state, 1, &[("max.message.bytes", Some("7000")), ("retention.ms", None)]), Outcome::Recorded);
    assert_eq!(topic(&state).policy.settings, [("max.message.bytes".to_string(), "7000".to_string())]);

    let before = state.first_body(LedgerId::new(create().id, 0));
    let further = topic(&state)
        .with_added_partitions(create().partitions.pop(), state.beginnings(&org("owner"), Some(topic(&state)), &[]));
    assert_eq!(apply(&mut state, 1, SystemChange::AddPartitions(further)).0, Outcome::Recorded);
    let limit = |partition| {
        let body = state.first_body(LedgerId::new(create().id, partition)).unwrap();
        body.config.unwrap().batch_bytes_limit
    };
    assert_eq!((limit(2), limit(3)), (5000, 7000));
    assert_eq!(state.first_body(LedgerId::new(create().id, 0)), before);
    assert_eq!(Settings::parse(&topic(&state).policy.settings).unwrap().batch_bytes_limit, 7000);
    assert_eq!(state.beginnings(&org("owner"), Some(topic(&state)), &[]).len(), 2, "nothing has changed since");
}

#[test]
fn partners_ask_for_what_is_offered_and_owners_answer() {
    let mut state = begun();
    let offer = |description: Option<&str>| {
        SystemChange::OfferTopics(OfferTopics {
            topics: literal("lab-results"),
            description: description.map(Into::into),
        })
    };
    assert_eq!(apply(&mut state, 1, offer(None)).0, Outcome::Rejected(Rejection::Invalid), "there is none");
    assert_eq!(apply(&mut state, 1, offer(Some("blood counts"))).0, Outcome::Recorded);
    assert_eq!(state.offers().map(|offer| offer.owner.as_str()).collect::<Vec<_>>(), ["org-1"]);
    let request = AccessRequest { owner: org("org-1"), topics: literal("lab-results"), operation: Read };
    let ask = SystemChange::AskAccess(AskAccess { request, purpose: Some("research".into()), unoffered: None });
    assert_eq!(apply(&mut state, 1, ask.clone()).0, Outcome::Rejected(Rejection::Invalid), "of oneself");
    for node in [0, 4] {
        assert_eq!(apply(&mut state, node, ask.clone()).0, Outcome::Recorded);
    }
    let decline = |partner| {
        let partner = org(partner);
        let topics = literal("lab-results");
        let reason = "no contract".into();
        SystemChange::DeclineAccess(DeclineAccess { partner, topics, operation: Read, reason })
    };
    assert_eq!(apply(&mut state, 1, decline("org-4")).0, Outcome::Recorded);
    assert_eq!(apply(&mut state, 1, decline("org-3")).0, Outcome::Rejected(Rejection::Invalid), "it has not asked");
    let open = |state: &SystemState| -> Vec<(String, Option<String>)> {
        state.access_requests().map(|(org, _, made)| (org.to_string(), made.declined.clone())).collect()
    };
    assert_eq!(open(&state), [("org-0".into(), None), ("org-4".into(), Some("no contract".into()))]);
    alter(&mut state, 1, &[], &[allow(literal("lab-results"), "org-0", Write)]);
    assert_eq!(open(&state).len(), 2, "to write is not what was asked for");
    alter(&mut state, 1, &[], &[allow(literal("lab-results"), "org-0", Read)]);
    assert_eq!(open(&state).len(), 1);

    let mut restored = SystemState::from_bytes(&state.to_bytes()).unwrap();
    restored.follow(Rules::NEWEST);
    assert_eq!(restored, state);
    assert_eq!(restored.root(), state.root());
}

#[test]
fn what_one_organisation_can_have_others_compute_and_hold_is_bounded() {
    let mut state = state();
    state.follow(Rules::THIRD);
    let many =
        |count: usize| (0..count).map(|number| allow(TopicPattern::Prefixed(format!("x{number}")), "org-0", Read));
    let all: Vec<_> = many(patterns_max(Rules::THIRD) + 1).collect();
    assert_eq!(alter(&mut state, 1, &[], &all), Outcome::Rejected(Rejection::Invalid));
    assert_eq!(alter(&mut state, 1, &[], &all[1..]), Outcome::Recorded);
    assert_eq!(alter(&mut state, 1, &[], &all[..1]), Outcome::Rejected(Rejection::Invalid));
    assert_eq!(alter(&mut state, 1, &[], &[allow(literal("orders"), "org-0", Read)]), Outcome::Recorded);
    let mut changed = 0;
    let outcome = loop {
        let id = TopicId([100; 16].map(|byte: u8| byte.wrapping_add(changed)));
        let create = CreateTopic {
            id,
            name: format!("t{changed}"),
            beginnings: state.beginnings(&org("owner"), None, &[]),
            ..create()
        };
        assert_eq!(apply(&mut state, 1, SystemChange::CreateTopic(create)).0, Outcome::Recorded);
        let changes = (0..90).map(|number| (format!("k{number}"), Some("x".repeat(4_000)))).collect();
        let outcome = apply(&mut state, 1, SystemChange::AlterSettings(AlterSettings { topic: id, changes })).0;
        changed += 1;
        if outcome != Outcome::Recorded {
            break outcome;
        }
    };
    assert_eq!((outcome, changed), (Outcome::Rejected(Rejection::Invalid), 12));
}

#[test]
fn nothing_of_this_is_there_by_older_rules_and_without_it_the_state_is_as_before() {
    let mut state = state();
    assert_eq!(alter(&mut state, 1, &[], &[allow(literal("*"), "*", Read)]), Outcome::Rejected(Rejection::Invalid));
    let mut state = begun();
    let root = state.root();
    let bytes = state.to_bytes();
    let grant = allow(literal("x"), "org-0", Read);
    assert_eq!(alter(&mut state, 1, &[], std::slice::from_ref(&grant)), Outcome::Recorded);
    assert!(state.root() != root && state.to_bytes() != bytes);
    assert_eq!(alter(&mut state, 1, &[grant], &[]), Outcome::Recorded);
    assert_eq!((state.root(), state.to_bytes()), (root, bytes));
    for grant in
        [allow(literal("a b"), "org-0", Read), allow(literal("x"), "org-1", Read), allow(literal("x"), "nobody", Read)]
    {
        assert_eq!(alter(&mut state, 1, &[], &[grant]), Outcome::Rejected(Rejection::Invalid));
    }
}
