//! Tests the limits on what one member can make the core and the system ledger hold.
//!
//! The core consists of the organisations a, b, c and d, with nodes 1 to 4.

use super::*;
use crate::roster::tests::{founding, part, signed};
use crate::state_machine::{Cluster, StateMachine, SystemState};
use waybill_types::acceptance::{Respond, Response};
use waybill_types::access::{AlterAccess, AlterSettings, Grant, OfferTopics, PartnerOperation};
use waybill_types::entry::{CreateTopic, SystemChange};
use waybill_types::envelope::EnvelopeHeader;
use waybill_types::limits::Measure::{LedgerBytes, Partitions, SystemBytes};
use waybill_types::limits::{LimitMember, Measure, MeasureMember};
use waybill_types::network::Role;

const MEMBER: u32 = 5;
const OVER: Outcome = Outcome::Rejected(Rejection::OverLimit);

/// A replica of the system ledger, and a node that replays its leaves.
struct Network {
    state_machine: StateMachine,
    replayed: Option<SystemState>,
    height: u64,
}

impl Network {
    fn new(rules: Rules) -> Self {
        let founding = founding();
        let origins: Vec<Member> = founding.parts.iter().flat_map(|part| &part.nodes).map(NodeEntry::member).collect();
        let membership = Arc::new(Membership { epoch: 1, members: origins.clone() });
        let config = Config { ledger: LedgerId::SYSTEM, origins, rules, founding: Some(founding), ..config() };
        let cluster = Cluster { network: NetworkId(Digest::ZERO), id: ClusterId(Digest::ZERO), membership };
        let state_machine = StateMachine::begin(cluster, LedgerId::SYSTEM, config).unwrap();
        let mut network = Network { replayed: state_machine.system().cloned(), state_machine, height: 2 };
        network.records(1, network.nodes(&[MEMBER], &["a", "b", "c", "m"]));
        network
    }

    fn state(&self) -> &SystemState {
        self.state_machine.system().unwrap()
    }

    fn in_block(&mut self, node: u32, entry: LedgerEntry) -> Outcome {
        let call = Call { height: self.height, ..call(NodeId(node), 0) };
        let (outcome, _) = self.state_machine.execute(&call, &entry);
        let cluster = ClusterId(Digest::ZERO);
        let header =
            EnvelopeHeader { cluster, origin: call.origin, incarnation: 1, number: 0, count: 1, root: Digest::ZERO };
        let leaf = Leaf { height: call.height, time_ms: call.time_ms, origin: Some((header, 0)), entry, outcome };
        SystemState::replay(&mut self.replayed, &[leaf]);
        outcome
    }

    /// Ends a block with this change. A gateway must foresee a refusal, and a replay and a restart must give the
    /// replica's state.
    #[track_caller]
    fn execute(&mut self, node: u32, change: SystemChange) -> Outcome {
        let foreseen = self.state().exceeded_by(self.state().org_of(NodeId(node)).unwrap(), &change);
        let outcome = self.in_block(node, LedgerEntry::System(change));
        assert_eq!(foreseen.is_some(), outcome == OVER);
        self.state_machine.end_block(self.height, 1000);
        self.height += 1;
        let root = self.state().clone().root();
        assert_eq!(self.replayed.as_mut().unwrap().root(), root);
        assert_eq!(SystemState::from_bytes(&self.state().to_bytes()).unwrap().root(), root);
        outcome
    }

    #[track_caller]
    fn records(&mut self, node: u32, change: SystemChange) {
        assert_eq!(self.execute(node, change), Outcome::Recorded);
    }

    fn usage(&self, measure: Measure) -> (u64, u64) {
        self.state().usage(&org("m"), measure).map(|usage| (usage.used, usage.limit)).unwrap()
    }

    fn nodes(&self, nodes: &[u32], signers: &[&str]) -> SystemChange {
        let roster = self.state().roster();
        SystemChange::ChangeNetwork(signed(roster, roster.change_with_role(part("m", nodes), Role::Member), signers))
    }

    fn topic(&self, node: u32, id: u8, partitions: usize) -> SystemChange {
        let partitions = vec![vec![NodeId(node)]; partitions];
        SystemChange::CreateTopic(CreateTopic {
            name: format!("topic-{id}"),
            id: TopicId([id; 16]),
            beginnings: self.state().beginnings(self.state().org_of(NodeId(node)).unwrap(), None, &partitions),
            partitions,
            readers: Vec::new(),
            writers: Vec::new(),
            settings: Vec::new(),
        })
    }
}

fn limit(measure: Measure, limit: Option<u64>) -> SystemChange {
    SystemChange::LimitMember(LimitMember { member: org("m"), measure, limit })
}

fn rule(allow: bool) -> Vec<Grant> {
    vec![Grant {
        topics: "*".into(),
        partner: Some(org("a")),
        operation: PartnerOperation::Read,
        allow,
        until_ms: None,
    }]
}

fn add_rule(allow: bool) -> SystemChange {
    SystemChange::AlterAccess(AlterAccess { removed: Vec::new(), added: rule(allow) })
}

fn offer(description: Option<&str>) -> SystemChange {
    SystemChange::OfferTopics(OfferTopics { topics: "*".into(), description: description.map(Into::into) })
}

fn respond(topic: Option<&str>, response: Response) -> SystemChange {
    SystemChange::Respond(Respond { owner: org("a"), topic: topic.map(Into::into), response })
}

fn retention() -> SystemChange {
    SystemChange::AlterSettings(AlterSettings {
        topic: TopicId([1; 16]),
        changes: vec![("retention.ms".into(), Some("1".into()))],
    })
}

#[test]
fn a_member_gets_more_partitions_by_deleting_some_or_from_most_of_the_core() {
    let mut network = Network::new(Rules::NEWEST);
    network.records(1, network.topic(1, 9, 2001));
    assert_eq!(network.execute(MEMBER, network.topic(MEMBER, 1, 2001)), OVER);
    network.records(MEMBER, network.topic(MEMBER, 1, 1999));
    network.records(MEMBER, network.topic(MEMBER, 2, 1));
    let topic = network.state().topic(TopicId([1; 16])).unwrap();
    let enlarge =
        SystemChange::AddPartitions(topic.with_added_partitions([vec![NodeId(MEMBER)]], topic.beginnings.clone()));
    assert_eq!(network.execute(MEMBER, enlarge.clone()), OVER);
    network.records(MEMBER, SystemChange::DeleteTopic(TopicId([2; 16])));
    network.records(MEMBER, enlarge);

    assert_eq!(network.execute(MEMBER, limit(Partitions, Some(9000))), Outcome::Rejected(Rejection::NotAuthorised));
    for (node, allowed, in_force) in [(4, 0, 2000), (1, 9000, 2000), (2, 3000, 2000), (3, 4000, 3000)] {
        network.records(node, limit(Partitions, Some(allowed)));
        assert_eq!(network.usage(Partitions), (2000, in_force));
    }
    network.records(MEMBER, network.topic(MEMBER, 3, 1000));
    network.records(1, limit(Partitions, None));
    assert_eq!(network.usage(Partitions), (3000, 2000));
    network.records(MEMBER, add_rule(true));
}

#[test]
fn limits_begin_after_the_block_that_switches_the_rules_and_far_above_what_a_member_has() {
    let mut network = Network::new(Rules::THIRD);
    network.records(MEMBER, network.topic(MEMBER, 1, 2500));
    assert!(network.state().accounts.is_empty() && network.state().usage(&org("m"), Partitions).is_none());
    let membership = Membership { epoch: 2, ..(*network.state_machine.terms().current().membership).clone() };
    let vote = Reconfiguration { left: vec![Rules::NEWEST.as_node()], ..membership.into() };
    for node in 1..=3 {
        network.in_block(node, LedgerEntry::Reconfigure(vote.clone()));
    }
    network.records(MEMBER, network.topic(MEMBER, 2, 500));
    assert_eq!((network.usage(Partitions), network.usage(SystemBytes).0), ((3000, 12_000), 0));
    network.records(MEMBER, network.topic(MEMBER, 3, 9000));
    assert_eq!(network.execute(MEMBER, network.topic(MEMBER, 4, 1)), OVER);
}

#[test]
fn repeated_and_rejected_changes_come_to_an_end_but_taking_away_does_not() {
    let mut network = Network::new(Rules::NEWEST);
    for change in [network.topic(MEMBER, 1, 1), add_rule(true), offer(Some("all")), network.nodes(&[MEMBER, 6], &["m"])]
    {
        network.records(MEMBER, change);
    }
    (1..=3).for_each(|node| network.records(node, limit(SystemBytes, Some(30_000))));
    let exists = network.topic(MEMBER, 1, 1);
    assert!((0..30).any(|_| network.execute(MEMBER, exists.clone()) == OVER));
    assert_eq!(network.execute(MEMBER, offer(Some("more"))), OVER);
    network.records(MEMBER, retention());
    assert!((0..60).any(|_| network.execute(MEMBER, retention()) == OVER));
    assert_eq!(network.execute(1, network.nodes(&[MEMBER, 7], &["m"])), OVER, "whoever submits it");

    for change in [
        SystemChange::AlterAccess(AlterAccess { removed: rule(true), added: Vec::new() }),
        add_rule(false),
        offer(None),
        respond(Some("orders"), Response::Declined),
        respond(None, Response::Declined),
        SystemChange::DeleteTopic(TopicId([1; 16])),
        network.nodes(&[MEMBER], &["m"]),
    ] {
        network.records(MEMBER, change);
    }
    for takes_nothing in
        [add_rule(false), respond(Some("orders"), Response::Declined), respond(None, Response::Accepted)]
    {
        assert_eq!(network.execute(MEMBER, takes_nothing), OVER);
    }
}

#[test]
fn a_change_that_a_member_has_not_signed_costs_it_nothing() {
    let mut network = Network::new(Rules::NEWEST);
    assert_eq!(network.execute(1, network.nodes(&[MEMBER, 6], &[])), Outcome::Rejected(Rejection::NotAuthorised));
    assert_eq!(network.usage(SystemBytes).0, 0);
}

#[test]
fn ledgers_are_too_large_once_most_of_the_core_says_so() {
    let mut network = Network::new(Rules::NEWEST);
    let measured =
        |held_bytes| SystemChange::MeasureMember(MeasureMember { member: org("m"), held_bytes, room_bytes: 100 });
    (1..=2).for_each(|node| network.records(node, measured(900)));
    network.records(MEMBER, network.topic(MEMBER, 1, 1));
    network.records(3, measured(101));
    assert_eq!(network.usage(LedgerBytes), (101, 100));
    assert_eq!(network.execute(MEMBER, network.topic(MEMBER, 2, 1)), OVER);
    network.records(MEMBER, retention());
    network.records(3, measured(201));
    assert_eq!(network.execute(MEMBER, retention()), OVER);
    network.records(MEMBER, network.nodes(&[MEMBER, 6], &["m"]));
    network.records(3, measured(100));
    network.records(MEMBER, network.topic(MEMBER, 2, 1));
}
