//! Checks that votes on who may submit take effect without a new epoch, and are part of the state.

use super::super::{Cluster, Snapshot, StateMachine};
use super::*;
use Rejection::*;

const NEWCOMER: NodeId = NodeId(6);

fn cluster() -> Cluster {
    let membership = Arc::new(Membership { epoch: 1, members: config().origins });
    Cluster { network: NetworkId(Digest([1; 32])), id: ClusterId(Digest([2; 32])), membership }
}

fn state_machine(rules: Rules) -> StateMachine {
    StateMachine::begin(cluster(), LEDGER, Config { rules, ..config() }).unwrap()
}

/// A further node of the writer, with one of its keys.
fn newcomer(key: u8) -> Member {
    Member { key: PublicKey([key; 32]), ..member(NEWCOMER, "writer") }
}

fn vote(state_machine: &mut StateMachine, origin: NodeId, number: u64, origins: &[Member], left: &[NodeId]) -> Outcome {
    let admission = Admission { number, origins: origins.to_vec(), left: left.to_vec() };
    state_machine.execute(&call(origin, 0), &LedgerEntry::Admit(admission)).0
}

/// Also checks that the state comes back whole from its encoding.
fn decide(state_machine: &mut StateMachine, origins: &[Member], left: &[NodeId]) {
    let number = state_machine.submitters().next_admission();
    let outcomes = [OWNER, READER, WRITER, WITNESS].map(|origin| vote(state_machine, origin, number, origins, left));
    assert_eq!(
        outcomes,
        [Outcome::Recorded, Outcome::Recorded, Outcome::Reconfigured, Outcome::Rejected(StaleVersion)]
    );
    assert_eq!(state_machine.end_block(2, 0).next_membership, None);
    let snapshot = Snapshot::from_bytes(&state_machine.snapshot().to_bytes()).unwrap();
    let mut restored = StateMachine::restore(cluster(), snapshot).unwrap();
    assert_eq!(restored.submitters(), state_machine.submitters());
    assert_eq!(restored.state_root(&Origins::default()), state_machine.state_root(&Origins::default()));
}

fn sends(state_machine: &mut StateMachine) -> bool {
    matches!(state_machine.execute(&call(NEWCOMER, 0), &LedgerEntry::Send(batch(NEWCOMER))).0, Outcome::Appended { .. })
}

#[test]
fn a_quorum_admits_a_node_replaces_its_key_and_shuts_it_out_within_one_epoch() {
    let mut state_machine = state_machine(Rules::NEWEST);
    let before = state_machine.state_root(&Origins::default());
    assert!(!sends(&mut state_machine) && !state_machine.submitters().has_left(NEWCOMER));
    decide(&mut state_machine, &[newcomer(1)], &[]);
    assert_ne!(state_machine.state_root(&Origins::default()), before);
    assert!(sends(&mut state_machine));
    decide(&mut state_machine, &[newcomer(2)], &[]);
    assert_eq!(state_machine.origins()[&NEWCOMER], newcomer(2).key);
    assert!(state_machine.submitters().keys_of(NEWCOMER).eq(&[newcomer(2), newcomer(1)]));
    decide(&mut state_machine, &[], &[NEWCOMER]);
    assert!(!sends(&mut state_machine) && state_machine.submitters().has_left(NEWCOMER));
    assert_eq!(state_machine.submitters().org_of(NEWCOMER), Some(&org("writer")), "what it has signed stays its own");
    assert_eq!(state_machine.terms().current().membership.epoch, 1);
}

#[test]
fn only_replicas_vote_and_not_on_each_other_nor_to_move_a_node() {
    let mut state_machine = state_machine(Rules::NEWEST);
    decide(&mut state_machine, &[newcomer(1)], &[]);
    assert_eq!(vote(&mut state_machine, NEWCOMER, 2, &[newcomer(2)], &[]), Outcome::Rejected(NotAuthorised));
    let other_key = Member { key: PublicKey([99; 32]), ..member(READER, "reader") };
    for (origins, left) in [
        (vec![member(NEWCOMER, "reader")], vec![]),
        (vec![other_key], vec![]),
        (vec![], vec![READER]),
        (vec![newcomer(2), newcomer(3)], vec![]),
    ] {
        assert_eq!(vote(&mut state_machine, OWNER, 2, &origins, &left), Outcome::Rejected(Invalid));
    }
    let outcomes = [(OWNER, 2), (READER, 2), (WRITER, 3), (OWNER, 2)];
    let outcomes = outcomes.map(|(origin, key)| vote(&mut state_machine, origin, 2, &[newcomer(key)], &[]));
    assert_eq!(outcomes, [Outcome::Recorded; 4], "two of four agree");
    let mut earlier = self::state_machine(Rules::SECOND);
    assert_eq!(vote(&mut earlier, OWNER, 1, &[newcomer(1)], &[]), Outcome::Rejected(Invalid));
}

#[test]
fn an_epoch_overrides_an_earlier_admission_and_forgets_the_votes() {
    let mut state_machine = state_machine(Rules::NEWEST);
    let stranger = |key| Member { key: PublicKey([key; 32]), ..member(STRANGER, "stranger") };
    decide(&mut state_machine, &[stranger(10)], &[]);
    let admit = |state_machine: &mut StateMachine, origin| vote(state_machine, origin, 2, &[newcomer(11)], &[]);
    assert_eq!([OWNER, READER].map(|origin| admit(&mut state_machine, origin)), [Outcome::Recorded; 2]);
    let next = Membership { epoch: 2, members: [&config().origins[..3], &[stranger(12)]].concat() };
    for origin in [OWNER, READER, WRITER] {
        state_machine.execute(&call(origin, 0), &LedgerEntry::Reconfigure(next.clone().into()));
    }
    assert!(state_machine.end_block(3, 0).next_membership.is_some());
    assert!(state_machine.submitters().keys_of(STRANGER).eq(&[stranger(12), stranger(10)]));
    assert_eq!(state_machine.origins()[&STRANGER], stranger(12).key);
    assert_eq!(admit(&mut state_machine, WRITER), Outcome::Recorded);
}
