//! Tests how organisations accept and decline grants.
//!
//! In the test network, org-1 is the core, and org-2 to org-4 are members. Org-2 grants its topic to everybody.

use super::access::{allow, literal};
use super::*;
use crate::roster::tests::{part, signed};
use crate::state_machine::SystemState;
use crate::state_machine::home::{Home, HomeCommand, HomeStep};
use waybill_types::acceptance::{Respond, Response};
use waybill_types::access::{AccessRequest, AlterAccess, AskAccess, OfferTopics, PartnerOperation::Read, TopicContent};
use waybill_types::entry::{CreateTopic, SystemChange};
use waybill_types::envelope::EnvelopeHeader;
use waybill_types::network::Role;

fn network(rules: Rules) -> SystemState {
    let founding = Founding { parts: vec![part("org-1", &[1])], approval_percent: 50 };
    let origins = vec![founding.parts[0].nodes[0].member()];
    let config = Config { ledger: LedgerId::SYSTEM, origins, rules, founding: Some(founding), ..config() };
    let mut state = SystemState::new(Arc::new(config));
    (2..=4).for_each(|number| set_role(&mut state, number, Role::Member));
    let partitions = vec![vec![NodeId(2)]];
    let create = CreateTopic {
        name: "orders".into(),
        id: LEDGER.topic,
        beginnings: state.beginnings(&org("org-2"), None, &partitions),
        partitions,
        readers: Vec::new(),
        writers: Vec::new(),
        settings: Vec::new(),
    };
    record(&mut state, 2, SystemChange::CreateTopic(create));
    record(&mut state, 2, grant("*"));
    state
}

fn set_role(state: &mut SystemState, number: u32, role: Role) {
    let name = format!("org-{number}");
    let change = state.roster().change_with_role(part(&name, &[number]), role);
    let change = signed(state.roster(), change, &["org-1", &name]);
    record(state, 1, SystemChange::ChangeNetwork(change));
}

/// Also checks that a snapshot gives the same state.
#[track_caller]
fn record(state: &mut SystemState, node: u32, change: SystemChange) {
    assert_eq!(state.execute(&call(NodeId(node), 0), &LedgerEntry::System(change)).0, Outcome::Recorded);
    let mut restored = SystemState::from_bytes(&state.to_bytes()).unwrap();
    restored.follow(state.rules());
    assert_eq!(restored.root(), state.root());
    assert_eq!(restored.topic(LEDGER.topic), state.topic(LEDGER.topic));
}

fn grant(partner: &str) -> SystemChange {
    SystemChange::AlterAccess(AlterAccess { removed: Vec::new(), added: vec![allow(literal("orders"), partner, Read)] })
}

fn respond(topic: Option<&str>, response: Response) -> SystemChange {
    SystemChange::Respond(Respond { owner: org("org-2"), topic: topic.map(Into::into), response })
}

fn readers(state: &SystemState) -> Vec<&str> {
    state.topic(LEDGER.topic).unwrap().policy.readers.iter().map(OrgId::as_str).collect()
}

#[test]
fn a_members_grant_waits_until_its_receiver_accepts_grants_by_name_or_asks() {
    let mut state = network(Rules::NEWEST);
    record(&mut state, 3, grant("*"));
    assert_eq!(readers(&state), [""; 0]);
    assert_eq!(state.unanswered(&org("org-3"), 0).count(), 1);
    record(&mut state, 1, respond(None, Response::Invited));
    record(&mut state, 3, grant("org-2"));
    assert_eq!(readers(&state), ["org-1", "org-3"]);
    let offer = OfferTopics { topics: literal("other"), description: Some("prices".into()) };
    record(&mut state, 2, SystemChange::OfferTopics(offer));
    let request = AccessRequest { owner: org("org-2"), topics: literal("other"), operation: Read };
    record(
        &mut state,
        4,
        SystemChange::AskAccess(AskAccess { request, purpose: Some("to buy".into()), unoffered: None }),
    );
    assert_eq!(readers(&state), ["org-1", "org-3", "org-4"]);
}

#[test]
fn only_an_operator_undoes_a_decline() {
    for topic in [None, Some("orders")] {
        let mut state = network(Rules::NEWEST);
        record(&mut state, 3, respond(topic, Response::Declined));
        record(&mut state, 3, grant("org-2"));
        let used = LedgerEntry::System(respond(None, Response::Used));
        assert_eq!(state.check(&call(NodeId(3), 0), &used), Err(Rejection::AlreadyRecorded));
        set_role(&mut state, 2, Role::Core);
        assert_eq!(readers(&state), ["org-1", "org-4"]);
        set_role(&mut state, 2, Role::Member);
        assert_eq!(readers(&state), ["org-1", "org-4"], "leaving the core ends no exchange");
        record(&mut state, 3, respond(None, Response::Accepted));
        assert_eq!(readers(&state), ["org-1", "org-3", "org-4"]);
    }
}

#[test]
fn a_decline_is_in_force_at_home_without_the_system_ledger() {
    let mut state = network(Rules::NEWEST);
    record(&mut state, 3, respond(None, Response::Accepted));
    let mut home = Home::default();
    let step = HomeStep::Change(respond(None, Response::Declined));
    home.apply(HomeCommand { owner: org("org-3"), node: NodeId(3), time_ms: 1, forwarded: 0, step });
    let directory = Arc::new(state).with_home(&Arc::new(home));
    assert_eq!((readers(&directory), readers(directory.on_ledger())), (vec![], vec!["org-3"]));
    assert!(directory.topic(LEDGER.topic).unwrap().grants(&org("org-3"), Read, 0));
}

#[test]
fn what_was_shared_before_the_upgrade_stays_accepted() {
    let mut state = network(Rules::THIRD);
    let declined = LedgerEntry::System(respond(None, Response::Declined));
    assert_eq!(state.check(&call(NodeId(3), 0), &declined), Err(Rejection::Invalid));
    state.follow(Rules::NEWEST);
    set_role(&mut state, 5, Role::Member);
    assert_eq!(readers(&state), ["org-1", "org-3", "org-4"]);
    assert_eq!(state.response(&org("org-3"), &org("org-4")), None);
    assert_eq!(state.response(&org("org-1"), &org("org-4")), Some(Response::Invited));
}

#[test]
fn the_block_that_switches_the_rules_is_replayed_under_the_earlier_ones() {
    let mut executed = network(Rules::THIRD);
    let mut replayed = Some(executed.clone());
    let header = EnvelopeHeader {
        cluster: ClusterId(Digest::ZERO),
        origin: NodeId(3),
        incarnation: 1,
        number: 0,
        count: 1,
        root: Digest::ZERO,
    };
    let leaf = |entry, outcome| Leaf { height: 2, time_ms: 1000, origin: Some((header, 0)), entry, outcome };
    let membership = Membership { epoch: 2, members: Vec::new() };
    let switch = Reconfiguration { membership, origins: Vec::new(), left: vec![Rules::NEWEST.as_node()] };
    let block = [
        leaf(LedgerEntry::Reconfigure(switch), Outcome::Reconfigured),
        leaf(LedgerEntry::System(grant("org-4")), Outcome::Recorded),
    ];
    SystemState::replay(&mut replayed, &block);
    record(&mut executed, 3, grant("org-4"));
    assert_eq!(replayed.unwrap().root(), executed.root());
}

fn ask_unoffered(owner: &str, topics: &str, label: &str) -> SystemChange {
    let request = AccessRequest { owner: org(owner), topics: topics.into(), operation: Read };
    SystemChange::AskAccess(AskAccess { request, purpose: Some(label.into()), unoffered: Some(TopicContent::Files) })
}

#[test]
fn only_an_accepted_organisation_asks_for_one_unoffered_topic_and_gets_nothing_by_asking() {
    let mut state = network(Rules::NEWEST);
    let outcome = |state: &SystemState, node, change| {
        state.clone().execute(&call(NodeId(node), 0), &LedgerEntry::System(change)).0
    };
    let invalid = Outcome::Rejected(Rejection::Invalid);
    for topics in ["*", "inv*", "__waybill_events", "a b", "org-3.payroll"] {
        assert_eq!(outcome(&state, 1, ask_unoffered("org-3", topics, "Invoices")), invalid, "{topics}");
    }
    for label in [String::new(), "x".repeat(201)] {
        assert_eq!(outcome(&state, 1, ask_unoffered("org-3", "invoices", &label)), invalid);
    }
    let refused = Outcome::Rejected(Rejection::NotAuthorised);
    assert_eq!(outcome(&state, 2, ask_unoffered("org-3", "invoices", "Invoices")), refused, "it is not accepted");
    assert_eq!(
        outcome(&state, 3, ask_unoffered("org-1", "invoices", "Invoices")),
        refused,
        "members do not ask the core"
    );
    assert_eq!(outcome(&network(Rules::FOURTH), 1, ask_unoffered("org-3", "invoices", "Invoices")), refused);

    record(&mut state, 1, ask_unoffered("org-3", "invoices", "Invoices"));
    let asked = Vec::from_iter(state.access_requests().map(|(.., made)| (made.purpose.clone(), made.unoffered)));
    assert_eq!(asked, [("Invoices".to_owned(), Some(TopicContent::Files))]);
    assert!(state.grants_of(&org("org-3")).is_empty());

    let added = vec![allow(literal("invoices"), "org-1", Read)];
    record(&mut state, 3, SystemChange::AlterAccess(AlterAccess { removed: Vec::new(), added }));
    assert_eq!(state.access_requests().count(), 0);
    let again = outcome(&state, 1, ask_unoffered("org-3", "invoices", "Invoices"));
    assert_eq!(again, Outcome::Rejected(Rejection::AlreadyRecorded));
}
