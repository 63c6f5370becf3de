//! Votes on who may submit: they take effect without an epoch, and are part of the state.

use super::super::{Cluster, Contract, Snapshot};
use super::*;
use Rejection::*;

const NEWCOMER: NodeId = NodeId(6);

fn cluster() -> Cluster {
    let membership = Arc::new(Membership { epoch: 1, members: config().origins });
    Cluster { network: NetworkId(Digest([1; 32])), id: ClusterId(Digest([2; 32])), membership }
}

fn contract(rules: Rules) -> Contract {
    Contract::begin(cluster(), LEDGER, Config { rules, ..config() }).unwrap()
}

/// A further node of the writer, with one of its keys.
fn newcomer(key: u8) -> Member {
    Member { key: PublicKey([key; 32]), ..member(NEWCOMER, "writer") }
}

fn vote(contract: &mut Contract, origin: NodeId, number: u64, origins: &[Member], left: &[NodeId]) -> Outcome {
    let admission = Admission { number, origins: origins.to_vec(), left: left.to_vec() };
    contract.execute(&call(origin, 0), &Transaction::Admit(admission)).0
}

/// Also checks that the state comes back whole from its encoding.
fn decide(contract: &mut Contract, origins: &[Member], left: &[NodeId]) {
    let number = contract.submitters().next_admission();
    let outcomes = [OWNER, READER, WRITER, WITNESS].map(|origin| vote(contract, origin, number, origins, left));
    assert_eq!(
        outcomes,
        [Outcome::Recorded, Outcome::Recorded, Outcome::Reconfigured, Outcome::Rejected(StaleVersion)]
    );
    assert_eq!(contract.end_block(2, 0).next_membership, None);
    let snapshot = Snapshot::from_bytes(&contract.snapshot().to_bytes()).unwrap();
    let mut restored = Contract::restore(cluster(), snapshot).unwrap();
    assert_eq!(restored.submitters(), contract.submitters());
    assert_eq!(restored.state_root(&Origins::default()), contract.state_root(&Origins::default()));
}

fn sends(contract: &mut Contract) -> bool {
    matches!(contract.execute(&call(NEWCOMER, 0), &Transaction::Send(batch(NEWCOMER))).0, Outcome::Appended { .. })
}

#[test]
fn a_quorum_admits_a_node_replaces_its_key_and_shuts_it_out_within_one_epoch() {
    let mut contract = contract(Rules::NEWEST);
    let before = contract.state_root(&Origins::default());
    assert!(!sends(&mut contract) && !contract.submitters().has_left(NEWCOMER));
    decide(&mut contract, &[newcomer(1)], &[]);
    assert_ne!(contract.state_root(&Origins::default()), before);
    assert!(sends(&mut contract));
    decide(&mut contract, &[newcomer(2)], &[]);
    assert_eq!(contract.origins()[&NEWCOMER], newcomer(2).key);
    assert!(contract.submitters().keys_of(NEWCOMER).eq(&[newcomer(2), newcomer(1)]));
    decide(&mut contract, &[], &[NEWCOMER]);
    assert!(!sends(&mut contract) && contract.submitters().has_left(NEWCOMER));
    assert_eq!(contract.submitters().org_of(NEWCOMER), Some(&org("writer")), "what it has signed stays its own");
    assert_eq!(contract.terms().current().membership.epoch, 1);
}

#[test]
fn only_replicas_vote_and_not_on_each_other_nor_to_move_a_node() {
    let mut contract = contract(Rules::NEWEST);
    decide(&mut contract, &[newcomer(1)], &[]);
    assert_eq!(vote(&mut contract, NEWCOMER, 2, &[newcomer(2)], &[]), Outcome::Rejected(NotAuthorised));
    let other_key = Member { key: PublicKey([99; 32]), ..member(READER, "reader") };
    for (origins, left) in [
        (vec![member(NEWCOMER, "reader")], vec![]),
        (vec![other_key], vec![]),
        (vec![], vec![READER]),
        (vec![newcomer(2), newcomer(3)], vec![]),
    ] {
        assert_eq!(vote(&mut contract, OWNER, 2, &origins, &left), Outcome::Rejected(Invalid));
    }
    let outcomes = [(OWNER, 2), (READER, 2), (WRITER, 3), (OWNER, 2)];
    let outcomes = outcomes.map(|(origin, key)| vote(&mut contract, origin, 2, &[newcomer(key)], &[]));
    assert_eq!(outcomes, [Outcome::Recorded; 4], "two of four agree");
    let mut earlier = self::contract(Rules::SECOND);
    assert_eq!(vote(&mut earlier, OWNER, 1, &[newcomer(1)], &[]), Outcome::Rejected(Invalid));
}

#[test]
fn an_epoch_overrides_an_earlier_admission_and_forgets_the_votes() {
    let mut contract = contract(Rules::NEWEST);
    let stranger = |key| Member { key: PublicKey([key; 32]), ..member(STRANGER, "stranger") };
    decide(&mut contract, &[stranger(10)], &[]);
    let admit = |contract: &mut Contract, origin| vote(contract, origin, 2, &[newcomer(11)], &[]);
    assert_eq!([OWNER, READER].map(|origin| admit(&mut contract, origin)), [Outcome::Recorded; 2]);
    let next = Membership { epoch: 2, members: [&config().origins[..3], &[stranger(12)]].concat() };
    for origin in [OWNER, READER, WRITER] {
        contract.execute(&call(origin, 0), &Transaction::Reconfigure(next.clone().into()));
    }
    assert!(contract.end_block(3, 0).next_membership.is_some());
    assert!(contract.submitters().keys_of(STRANGER).eq(&[stranger(12), stranger(10)]));
    assert_eq!(contract.origins()[&STRANGER], stranger(12).key);
    assert_eq!(admit(&mut contract, WRITER), Outcome::Recorded);
}
