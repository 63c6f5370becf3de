//! Tests which organisations run the replicas of the system ledger and of topics, as the core and the members change.

use super::*;
use crate::epochs::may_follow;
use crate::roster::tests::{part, signed};
use crate::state_machine::{ORDERING, Orderer, SystemState};
use waybill_types::acceptance::{Respond, Response};
use waybill_types::entry::{CreateTopic, MovePartitions, SystemChange};
use waybill_types::network::Role;

/// A network that org-1 has founded alone. The first node of org-N is node N.
struct Network {
    state: SystemState,
    system: Membership,
}

fn name(number: u32) -> String {
    format!("org-{number}")
}

impl Network {
    fn new() -> Self {
        let founding = Founding { parts: vec![part("org-1", &[1])], approval_percent: 50 };
        let origins = vec![founding.parts[0].nodes[0].member()];
        let system = Membership { epoch: 1, members: origins.clone() };
        let config =
            Config { ledger: LedgerId::SYSTEM, origins, rules: Rules::NEWEST, founding: Some(founding), ..config() };
        Network { state: SystemState::new(Arc::new(config)), system }
    }

    fn execute(&mut self, origin: u32, change: SystemChange) -> Outcome {
        self.state.execute(&call(NodeId(origin), 0), &LedgerEntry::System(change)).0
    }

    /// Returns the nodes that the system ledger moves to.
    fn set(&mut self, number: u32, nodes: &[u32], role: Role) -> Vec<u32> {
        let roster = self.state.roster().clone();
        let signers: BTreeSet<String> = roster.core().map(OrgId::to_string).chain([name(number)]).collect();
        let signers: Vec<&str> = signers.iter().map(String::as_str).collect();
        let change = signed(&roster, roster.change_with_role(part(&name(number), nodes), role), &signers);
        assert_eq!(self.execute(1, SystemChange::ChangeNetwork(change)), Outcome::Recorded);
        let mut restored = SystemState::from_bytes(&self.state.to_bytes()).unwrap();
        assert_eq!((restored.root(), restored.roster().clone()), (self.state.root(), self.state.roster().clone()));
        let next = self.next(LedgerId::SYSTEM, &self.system);
        assert_eq!(self.next(LedgerId::SYSTEM, &next).members, next.members, "it comes to rest");
        self.system = next;
        nodes_of(&self.system)
    }

    fn next(&self, ledger: LedgerId, now: &Membership) -> Membership {
        let next = Membership { epoch: now.epoch + 1, members: self.state.successors(ledger, now).unwrap() };
        assert!(may_follow(now, &next), "{now:?} cannot vote for {next:?}");
        next
    }

    fn topic(&self, owner: u32, nodes: &[u32], readers: &[u32]) -> CreateTopic {
        let partitions = vec![nodes.iter().copied().map(NodeId).collect()];
        CreateTopic {
            name: "orders".into(),
            id: LEDGER.topic,
            beginnings: self.state.beginnings(&org(&name(owner)), None, &partitions),
            partitions,
            readers: readers.iter().map(|reader| org(&name(*reader))).collect(),
            writers: Vec::new(),
            settings: vec![(ORDERING.into(), "auto".into())],
        }
    }
}

fn nodes_of(replicas: &Membership) -> Vec<u32> {
    replicas.members.iter().map(|member| member.node.0).collect()
}

#[test]
fn the_system_ledger_grows_and_shrinks_with_the_core_and_never_goes_to_a_member() {
    let mut network = Network::new();
    for number in 2..=9 {
        assert_eq!(network.set(number, &[number], Role::Member), [1]);
    }
    assert_eq!(network.set(1, &[1, 11], Role::Core), [1]);
    assert_eq!(network.set(1, &[1, 11, 12], Role::Core), [1, 11, 12]);
    let sizes = [9, 8, 7, 6, 5, 4].map(|number| network.set(number, &[number], Role::Core).len());
    assert_eq!(sizes, [3, 3, 4, 4, 4, 7]);
    assert_eq!(nodes_of(&network.system), [1, 7, 8, 9, 4, 5, 6]);
    assert_eq!(network.set(7, &[7], Role::Member), [1, 8, 9, 4]);
    assert_eq!(network.set(8, &[8], Role::Voter), [1, 5, 9, 4]);
    assert_eq!(network.set(9, &[9], Role::Member), [1, 5, 6, 4]);
    assert_eq!(network.set(6, &[6], Role::Member), [1, 5, 6, 4], "nobody can take its seat");
    assert_eq!(network.set(2, &[2], Role::Core), [1, 5, 2, 4]);
}

#[test]
fn a_voter_has_a_seat_only_while_it_is_a_party_that_accepts_the_topic() {
    let mut network = Network::new();
    for (number, role) in [(2, Role::Core), (3, Role::Core), (4, Role::Member), (5, Role::Voter)] {
        network.set(number, &[number], role);
    }
    let respond = |response| SystemChange::Respond(Respond { owner: org("org-4"), topic: None, response });
    let seats = [4, 1, 2, 5];
    let [private, shared] = [&[][..], &[5]].map(|readers| SystemChange::CreateTopic(network.topic(4, &seats, readers)));
    let refused = Outcome::Rejected(Rejection::Invalid);
    assert_eq!(network.execute(4, shared.clone()), refused, "it has not accepted");
    assert_eq!(network.execute(5, respond(Response::Accepted)), Outcome::Recorded);
    assert_eq!(network.execute(4, private), refused, "it is no party");
    assert_eq!(network.execute(4, shared), Outcome::Recorded);
    let first = network.state.membership(LEDGER).unwrap();
    assert_eq!(nodes_of(&network.next(LEDGER, &first)), seats);

    assert_eq!(network.execute(5, respond(Response::Declined)), Outcome::Recorded);
    assert_eq!(nodes_of(&network.next(LEDGER, &first)), [4, 1, 2, 3]);
    let topic = network.state.topic(LEDGER.topic).unwrap().clone();
    let beginnings = network.state.beginnings(&topic.owner, Some(&topic), &topic.partitions);
    let add = topic.with_added_partitions(topic.partitions.clone(), beginnings);
    assert_eq!(network.execute(4, SystemChange::AddPartitions(add)), refused);
    let moves = MovePartitions { topic: topic.id, placements: vec![(0, topic.partitions[0].clone())] };
    assert_eq!(network.execute(4, SystemChange::MovePartitions(moves)), refused);
}

#[test]
fn a_founder_that_becomes_a_member_hands_the_system_ledger_over() {
    let mut network = Network::new();
    assert_eq!(network.set(2, &[2], Role::Core), [1]);
    assert_eq!(network.set(1, &[1], Role::Member), [2]);
}

#[test]
fn a_topic_has_seats_at_its_owner_the_core_and_voters_and_its_creation_does_not_grow_with_the_members() {
    let mut network = Network::new();
    for (number, role) in [(2, Role::Core), (3, Role::Member), (4, Role::Member), (5, Role::Member)] {
        network.set(number, &[number], role);
    }
    let create = network.topic(3, &[3], &[4, 5]);
    (6..40).for_each(|number| drop(network.set(number, &[number], Role::Member)));
    assert_eq!(network.topic(3, &[3], &[4, 5]), create);
    let unasked = SystemChange::CreateTopic(network.topic(3, &[3, 1, 2, 4], &[4]));
    assert_eq!(network.execute(3, unasked), Outcome::Rejected(Rejection::Invalid));
    assert_eq!(network.execute(3, SystemChange::CreateTopic(create)), Outcome::Recorded);
    let due = |network: &Network| {
        let topic = network.state.topic(LEDGER.topic).unwrap();
        (network.state.due_orderer(topic), network.state.due_factor(topic))
    };
    network.set(6, &[6], Role::Voter);
    assert_eq!(due(&network), (None, 1), "that voter is no party");
    network.set(4, &[4], Role::Voter);
    assert_eq!(due(&network), (None, 1), "this one has not accepted");
    let accept = Respond { owner: org("org-3"), topic: None, response: Response::Accepted };
    assert_eq!(network.execute(4, SystemChange::Respond(accept)), Outcome::Recorded);
    assert_eq!(due(&network), (Some(Orderer::Network), 1));
    (7..12).for_each(|number| drop(network.set(number, &[number], Role::Core)));
    assert_eq!(due(&network), (Some(Orderer::Network), 7));
}

#[test]
fn an_organisation_that_becomes_a_member_gives_up_its_seats_but_not_those_of_its_own_topics() {
    let mut network = Network::new();
    (2..=6).for_each(|number| drop(network.set(number, &[number], Role::Core)));
    let create = network.topic(3, &[3, 1, 2, 4], &[4]);
    assert_eq!(network.execute(3, SystemChange::CreateTopic(create)), Outcome::Recorded);
    let first = network.state.membership(LEDGER).unwrap();
    network.set(3, &[3], Role::Member);
    network.set(4, &[4], Role::Voter);
    assert_eq!(nodes_of(&network.next(LEDGER, &first)), [3, 1, 2, 4]);
    network.set(5, &[5], Role::Member);
    network.set(4, &[4], Role::Member);
    assert_eq!(nodes_of(&network.next(LEDGER, &first)), [3, 1, 2, 6]);
}
