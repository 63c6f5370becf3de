//! Tests votes for the next epoch's replicas: whose votes count, how often and for what, and that they are part of the
//! state.

use super::super::{Cluster, Snapshot, StateMachine};
use super::*;
use Rejection::*;

const NETWORK: NetworkId = NetworkId(Digest([1; 32]));
const CLUSTER: ClusterId = ClusterId(Digest([2; 32]));
/// In the configuration, and no member.
const OTHER: NodeId = NodeId(5);
/// In neither.
const NEWCOMER: NodeId = NodeId(6);

fn members() -> Vec<Member> {
    config().origins
}

/// A ledger with an origin that is no member, and these members in its first epoch.
fn state_machine(ledger: LedgerId, members: Vec<Member>) -> StateMachine {
    let origins = [config().origins, vec![member(OTHER, "other")]].concat();
    let config = Config { ledger, founding: Some(founding(&origins)), origins, ..config() };
    let membership = Arc::new(Membership { epoch: 1, members });
    StateMachine::begin(Cluster { network: NETWORK, id: CLUSTER, membership }, ledger, config).unwrap()
}

fn state_machines() -> [StateMachine; 2] {
    [LEDGER, LedgerId::SYSTEM].map(|ledger| state_machine(ledger, members()))
}

/// The members, but the witness' replica replaced by the newcomer's.
fn replaced(epoch: Epoch) -> Membership {
    let mut members = members();
    members[3] = member(NEWCOMER, "newcomer");
    Membership { epoch, members }
}

fn seven(epoch: Epoch) -> Membership {
    let more = (10..13).map(|node| member(NodeId(node), &format!("org-{node}")));
    Membership { epoch, members: members().into_iter().chain(more).collect() }
}

fn vote(state_machine: &mut StateMachine, origin: NodeId, wanted: &Membership) -> Outcome {
    state_machine.execute(&call(origin, 0), &LedgerEntry::Reconfigure(wanted.clone().into())).0
}

fn root(state_machine: &mut StateMachine) -> Digest {
    state_machine.state_root(&Origins::default())
}

#[test]
fn a_quorum_of_equal_votes_and_not_one_less_ends_the_epoch_with_its_block() {
    for mut state_machine in state_machines() {
        for origin in [OWNER, READER] {
            assert_eq!(vote(&mut state_machine, origin, &replaced(2)), Outcome::Recorded);
            assert_eq!(vote(&mut state_machine, origin, &replaced(2)), Outcome::Recorded, "twice is once");
            assert_eq!(state_machine.end_block(2, 0).next_membership, None);
        }
        assert_eq!(vote(&mut state_machine, WRITER, &replaced(2)), Outcome::Reconfigured);
        assert_eq!(state_machine.terms().current().membership.epoch, 1, "the block is of the old epoch");
        assert_eq!(vote(&mut state_machine, WITNESS, &replaced(2)), Outcome::Rejected(Invalid), "it is decided");
        assert_eq!(vote(&mut state_machine, WITNESS, &seven(2)), Outcome::Rejected(Invalid), "once in a block");
        assert_eq!(state_machine.end_block(3, 0).next_membership.as_deref(), Some(&replaced(2)));
        let current = state_machine.terms().current();
        assert_eq!((current.base, &*current.membership), (3, &replaced(2)));
        assert_eq!(state_machine.end_block(4, 0).next_membership, None, "it ends once");
    }
}

#[test]
fn votes_of_anybody_but_a_current_member_do_not_count() {
    for mut state_machine in state_machines() {
        let before = root(&mut state_machine);
        for origin in [OTHER, STRANGER, NEWCOMER] {
            assert_eq!(vote(&mut state_machine, origin, &replaced(2)), Outcome::Rejected(NotAuthorised));
        }
        assert_eq!(root(&mut state_machine), before);
        for origin in [OWNER, READER, WRITER] {
            vote(&mut state_machine, origin, &replaced(2));
        }
        state_machine.end_block(2, 0);
        // The witness has left, the newcomer has a vote.
        assert_eq!(vote(&mut state_machine, WITNESS, &seven(3)), Outcome::Rejected(NotAuthorised));
        let outcomes = [NEWCOMER, OWNER, READER].map(|origin| vote(&mut state_machine, origin, &seven(3)));
        assert_eq!(outcomes, [Outcome::Recorded, Outcome::Recorded, Outcome::Reconfigured]);
    }
}

#[test]
fn a_member_that_changes_its_vote_has_one_still() {
    for mut state_machine in state_machines() {
        vote(&mut state_machine, OWNER, &replaced(2));
        vote(&mut state_machine, READER, &replaced(2));
        assert_eq!(vote(&mut state_machine, OWNER, &seven(2)), Outcome::Recorded);
        assert_eq!(
            vote(&mut state_machine, WRITER, &replaced(2)),
            Outcome::Recorded,
            "the owner's is for another one now"
        );
        assert_eq!(vote(&mut state_machine, WITNESS, &seven(2)), Outcome::Recorded);
        assert_eq!(vote(&mut state_machine, WRITER, &seven(2)), Outcome::Reconfigured);
        assert_eq!(state_machine.end_block(2, 0).next_membership.as_deref(), Some(&seven(2)));
    }
}

#[test]
fn votes_of_an_epoch_that_is_over_are_forgotten() {
    for mut state_machine in state_machines() {
        assert_eq!(vote(&mut state_machine, WITNESS, &seven(2)), Outcome::Recorded);
        for origin in [OWNER, READER, WRITER] {
            vote(&mut state_machine, origin, &replaced(2));
        }
        state_machine.end_block(2, 0);
        assert_eq!(vote(&mut state_machine, OWNER, &replaced(2)), Outcome::Rejected(StaleVersion));
        assert_eq!(vote(&mut state_machine, OWNER, &seven(3)), Outcome::Recorded);
        assert_eq!(vote(&mut state_machine, READER, &seven(3)), Outcome::Recorded);
        assert_eq!(state_machine.end_block(3, 0).next_membership, None);
    }
}

#[test]
fn memberships_that_make_no_cluster_are_refused() {
    let of = |members: Vec<Member>| Membership { epoch: 2, members };
    let with = |place: usize, member: Member| {
        let mut members = members();
        members[place] = member;
        of(members)
    };
    let shared_key = Member { key: members()[0].key, ..member(NEWCOMER, "newcomer") };
    let table = [
        ("this epoch", Membership { epoch: 1, ..replaced(2) }, StaleVersion),
        ("the epoch after the next", replaced(3), StaleVersion),
        ("nobody", of(vec![]), Invalid),
        ("two", of(members()[..2].to_vec()), Invalid),
        ("three", of(members()[..3].to_vec()), Invalid),
        ("five", of([members(), vec![member(NEWCOMER, "newcomer")]].concat()), Invalid),
        ("ten", of((20..30).map(|node| member(NodeId(node), &format!("org-{node}"))).collect()), Invalid),
        ("a node twice", with(3, members()[0].clone()), Invalid),
        ("a key twice", with(3, shared_key), Invalid),
        ("an organisation twice", with(3, member(NEWCOMER, "owner")), Invalid),
        ("a member's node under another organisation", with(0, member(OWNER, "newcomer")), Invalid),
        ("somebody else's node", with(3, member(OTHER, "newcomer")), Invalid),
    ];
    for mut state_machine in state_machines() {
        let before = root(&mut state_machine);
        for (name, wanted, rejection) in &table {
            assert_eq!(vote(&mut state_machine, OWNER, wanted), Outcome::Rejected(*rejection), "{name}");
        }
        assert_eq!(root(&mut state_machine), before);
        let renewed = with(3, Member { key: PublicKey([77; 32]), ..members()[3].clone() });
        for good in [replaced(2), seven(2), of(vec![members()[0].clone()]), renewed] {
            assert_eq!(vote(&mut state_machine, OWNER, &good), Outcome::Recorded, "{good:?}");
        }
    }
}

#[test]
fn where_trust_is_shared_it_may_stay_so_and_one_organisation_alone_decides_nothing() {
    // Seven replicas, five of the owner.
    let others = [member(READER, "reader"), member(WRITER, "writer")];
    let owners = (20..25).map(|node| member(NodeId(node), "owner"));
    let first: Vec<_> = owners.chain(others).collect();
    let mut state_machine = state_machine(LEDGER, first.clone());
    let wanted = Membership { epoch: 2, members: first[..4].to_vec() };
    for member in &first[..5] {
        assert_eq!(vote(&mut state_machine, member.node, &wanted), Outcome::Recorded);
    }
    assert_eq!(state_machine.end_block(2, 0).next_membership, None);
    assert_eq!(vote(&mut state_machine, READER, &wanted), Outcome::Reconfigured);
}

#[test]
fn a_single_replica_decides_alone() {
    let mut state_machine = state_machine(LEDGER, members()[..1].to_vec());
    let wanted = Membership { epoch: 2, members: members() };
    assert_eq!(vote(&mut state_machine, OWNER, &wanted), Outcome::Reconfigured);
}

#[test]
fn new_members_are_origins_with_their_newest_key_and_may_do_what_their_organisation_may() {
    let mut state_machine = state_machine(LEDGER, members());
    let send = |state_machine: &mut StateMachine, origin| {
        let entry = LedgerEntry::Send(batch(origin));
        state_machine.execute(&call(origin, 0), &entry).0
    };
    // Another node in the writer's place, and the owner's with another key.
    let mut next = Membership { epoch: 2, members: members() };
    next.members[0].key = PublicKey([77; 32]);
    next.members[2] = member(NEWCOMER, "writer");
    assert_eq!(send(&mut state_machine, NEWCOMER), Outcome::Rejected(NotAuthorised));
    for origin in [OWNER, READER, WITNESS] {
        vote(&mut state_machine, origin, &next);
    }
    assert_eq!(state_machine.origins().len(), 5);
    state_machine.end_block(2, 0);
    let origins = state_machine.origins();
    assert_eq!((origins.len(), origins[&OWNER], origins[&NEWCOMER]), (6, PublicKey([77; 32]), PublicKey([6; 32])));
    assert_eq!(state_machine.org_of(NEWCOMER), Some(&org("writer")));
    assert_eq!(send(&mut state_machine, NEWCOMER), Outcome::Appended { base_offset: 0 });
    // A change of the configuration leaves it so, and a restart too.
    let origins = state_machine.config().origins.clone();
    let second = LedgerEntry::Config(Config { version: 2, readers: vec![], origins, ..config() });
    assert_eq!(state_machine.execute(&call(OWNER, 1), &second).0, Outcome::Recorded);
    assert_eq!(send(&mut state_machine, NEWCOMER), Outcome::Appended { base_offset: 0 });
    let membership = Arc::new(Membership { epoch: 1, members: members() });
    let cluster = Cluster { network: NETWORK, id: CLUSTER, membership };
    let snapshot = Snapshot::from_bytes(&state_machine.snapshot().to_bytes()).unwrap();
    let mut restored = StateMachine::restore(cluster, snapshot).unwrap();
    assert_eq!(send(&mut restored, NEWCOMER), Outcome::Appended { base_offset: 0 });
    assert_eq!(restored.origins(), state_machine.origins());
}

#[test]
fn the_state_root_covers_votes_and_epochs_and_a_restored_state_machine_has_both() {
    let cluster = || {
        let membership = Arc::new(Membership { epoch: 1, members: members() });
        Cluster { network: NETWORK, id: CLUSTER, membership }
    };
    for mut state_machine in state_machines() {
        let mut roots = vec![root(&mut state_machine)];
        for origin in [OWNER, READER, WRITER] {
            vote(&mut state_machine, origin, &replaced(2));
            state_machine.end_block(5, 0);
            roots.push(root(&mut state_machine));
            let snapshot = Snapshot::from_bytes(&state_machine.snapshot().to_bytes()).unwrap();
            let mut restored = StateMachine::restore(cluster(), snapshot).unwrap();
            assert_eq!(root(&mut restored), root(&mut state_machine));
            assert_eq!(restored.terms(), state_machine.terms());
        }
        let distinct: std::collections::BTreeSet<_> = roots.iter().map(|root| root.0).collect();
        assert_eq!(distinct.len(), roots.len());
        let elsewhere = Cluster { membership: Arc::new(replaced(2)), ..cluster() };
        assert!(StateMachine::restore(elsewhere, state_machine.snapshot()).is_none(), "it does not follow that epoch");
    }
}
