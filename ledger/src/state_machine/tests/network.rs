//! Tests how changes to the network's organisations and nodes affect each ledger's replicas.

use super::*;
use crate::roster::tests::{founding, part, signed};
use crate::state_machine::SystemState;
use crate::state_machine::{Cluster, StateMachine};
use waybill_types::access::{AlterAccess, Grant, PartnerOperation, TopicPattern};
use waybill_types::entry::{CreateTopic, SystemChange};

/// The system ledger of four organisations, sequenced by a node of each.
fn state_machine() -> StateMachine {
    let founding = founding();
    let origins: Vec<Member> = founding.parts.iter().flat_map(|part| &part.nodes).map(NodeEntry::member).collect();
    let config = Config { ledger: LedgerId::SYSTEM, origins: origins.clone(), founding: Some(founding), ..config() };
    let membership = Arc::new(Membership { epoch: 1, members: origins });
    let cluster = Cluster { network: NetworkId(Digest::ZERO), id: ClusterId(Digest::ZERO), membership };
    StateMachine::begin(cluster, LedgerId::SYSTEM, config).unwrap()
}

fn change(state_machine: &mut StateMachine, part: OrganisationNodes, by: &[&str]) -> Outcome {
    let roster = state_machine.system().unwrap().roster().clone();
    let change = signed(&roster, roster.change_to(part), by);
    let entry = LedgerEntry::System(SystemChange::ChangeNetwork(change));
    state_machine.execute(&call(NodeId(1), 0), &entry).0
}

fn without_nodes(name: &str) -> OrganisationNodes {
    OrganisationNodes { nodes: Vec::new(), ..part(name, &[]) }
}

#[test]
fn nobody_leaves_whom_the_system_ledger_needs() {
    let mut state_machine = state_machine();
    assert_eq!(change(&mut state_machine, without_nodes("d"), &["a", "b", "c"]), Outcome::Recorded);
    let refused = Outcome::Rejected(Rejection::Invalid);
    assert_eq!(change(&mut state_machine, without_nodes("c"), &["a", "b"]), refused, "two of four order nothing");
    assert_eq!(
        change(&mut state_machine, part("c", &[33]), &["c"]),
        refused,
        "nor do they with a node that is no replica"
    );
    let mut renewed = part("c", &[3]);
    renewed.nodes[0].key = PublicKey([77; 32]);
    assert_eq!(change(&mut state_machine, renewed, &["c"]), Outcome::Recorded, "it is the same node with another key");
}

#[test]
fn the_place_of_a_node_that_is_gone_is_its_organisations_first_then_a_newcomers() {
    let mut state = state_machine().system().unwrap().clone();
    let mut change = |part: OrganisationNodes, by: &[&str], now: &Membership| -> Vec<u32> {
        let change = signed(state.roster(), state.roster().change_to(part), by);
        let entry = LedgerEntry::System(SystemChange::ChangeNetwork(change));
        assert_eq!(state.execute(&call(NodeId(1), 0), &entry).0, Outcome::Recorded);
        let successors = state.successors(LedgerId::SYSTEM, now).unwrap();
        successors.iter().map(|member| member.node.0).collect()
    };
    let mut now = Membership { epoch: 1, members: state_machine().config().origins.clone() };
    let joined = change(part("new", &[7]), &["a", "b", "c", "new"], &now);
    assert_eq!(joined, [1, 2, 3, 4], "who joins takes nobody's place");
    assert_eq!(change(part("b", &[22]), &["b"], &now), [1, 22, 3, 4]);
    assert_eq!(change(without_nodes("d"), &["a", "b", "c"], &now), [1, 22, 3, 7]);
    now.members[1].node = NodeId(22);
    assert_eq!(change(without_nodes("new"), &["a", "b", "c"], &now), [1, 22, 3, 4], "nobody can take it");
}

#[test]
fn where_a_topic_is_for_its_parties_only_they_take_the_place_of_who_has_left() {
    let mut state_machine = state_machine();
    assert_eq!(change(&mut state_machine, part("new", &[7]), &["a", "b", "c", "new"]), Outcome::Recorded);
    for (id, reader, visibility) in [(1, "b", "network"), (2, "b", "parties"), (3, "new", "parties")] {
        let id = TopicId([id; 16]);
        let create = CreateTopic {
            name: id.to_string(),
            id,
            partitions: vec![[1, 2, 3, 4].map(NodeId).to_vec()],
            readers: vec![org(reader)],
            writers: Vec::new(),
            settings: vec![("waybill.visibility".into(), visibility.into())],
            beginnings: state_machine.system().unwrap().beginnings(&org("owner"), None, &[]),
        };
        let created = LedgerEntry::System(SystemChange::CreateTopic(create));
        assert_eq!(state_machine.execute(&call(NodeId(1), 0), &created).0, Outcome::Recorded);
    }
    assert_eq!(change(&mut state_machine, without_nodes("d"), &["a", "b", "c"]), Outcome::Recorded);
    let now = Membership { epoch: 1, members: state_machine.config().origins.clone() };
    let fourth = |id| {
        let successors = state_machine.system().unwrap().successors(LedgerId::new(TopicId([id; 16]), 0), &now);
        successors.unwrap()[3].node.0
    };
    assert_eq!([1, 2, 3].map(fourth), [7, 4, 7]);
}

#[test]
fn grants_for_a_partner_hold_while_it_is_in_the_network_for_live_and_restored_state_alike() {
    let mut state = state_machine().system().unwrap().clone();
    state.follow(Rules::NEWEST);
    let execute = |state: &mut SystemState, change: SystemChange| {
        assert_eq!(state.execute(&call(NodeId(1), 0), &LedgerEntry::System(change)).0, Outcome::Recorded);
        let mut restored = SystemState::from_bytes(&state.to_bytes()).unwrap();
        restored.follow(Rules::NEWEST);
        assert_eq!(restored, *state, "policies are derived, not stored: both have to come to the same");
        state.topics().next().map(|topic| topic.policy.readers.len())
    };
    let create = CreateTopic {
        name: "orders".into(),
        id: TopicId([1; 16]),
        partitions: vec![vec![NodeId(1)]],
        readers: Vec::new(),
        writers: Vec::new(),
        settings: Vec::new(),
        beginnings: state.beginnings(&org("owner"), None, &[]),
    };
    execute(&mut state, SystemChange::CreateTopic(create));
    let grant = Grant {
        topics: TopicPattern::Prefixed("ord".into()),
        partner: Some(org("d")),
        operation: PartnerOperation::Read,
        allow: true,
        until_ms: None,
    };
    let allow = SystemChange::AlterAccess(AlterAccess { removed: Vec::new(), added: vec![grant] });
    assert_eq!(execute(&mut state, allow), Some(1));
    let leave = signed(state.roster(), state.roster().change_to(without_nodes("d")), &["a", "b", "c"]);
    execute(&mut state, SystemChange::ChangeNetwork(leave));
    let come = signed(state.roster(), state.roster().change_to(part("d", &[4])), &["a", "b", "c", "d"]);
    assert_eq!(execute(&mut state, SystemChange::ChangeNetwork(come)), Some(1));
}
