//! Tests proofs of equivocation: which are accepted, how often, and that they are part of the state.

use super::super::{Cluster, Snapshot, StateMachine};
use super::*;
use Rejection::*;
use ring::signature::{Ed25519KeyPair, KeyPair};
use waybill_types::vote::{Kind, Scope, preimage};

const NETWORK: NetworkId = NetworkId(Digest([1; 32]));
const CLUSTER: ClusterId = ClusterId(Digest([2; 32]));
const EPOCH: Epoch = 3;

pub(super) fn key(node: NodeId) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[node.0 as u8; 32]).unwrap()
}

pub(super) fn public_key(node: NodeId) -> PublicKey {
    PublicKey(key(node).public_key().as_ref().try_into().unwrap())
}

pub(super) fn cluster() -> Cluster {
    let members = config().origins.into_iter().map(|member| Member { key: public_key(member.node), ..member });
    let membership = Membership { epoch: EPOCH, members: members.collect() };
    Cluster { network: NETWORK, id: CLUSTER, membership: Arc::new(membership) }
}

fn state_machines() -> [StateMachine; 2] {
    let system = Config { ledger: LedgerId::SYSTEM, ..config() };
    [
        StateMachine::begin(cluster(), LEDGER, config()).unwrap(),
        StateMachine::begin(cluster(), LedgerId::SYSTEM, system).unwrap(),
    ]
}

/// Two prepares of the replica with this index, whose key its node's is.
fn proof(replica: u8) -> Equivocation {
    proof_by(NodeId(u32::from(replica) + 1), replica, EPOCH)
}

fn proof_by(signer: NodeId, replica: u8, epoch: Epoch) -> Equivocation {
    let vote = |byte| {
        let digest = Digest([byte; 32]);
        let bytes = preimage(Kind::Prepare, Scope { network: NETWORK, cluster: CLUSTER, epoch }, 4, 5, &digest);
        (digest, Signature(key(signer).sign(&bytes).as_ref().try_into().unwrap()))
    };
    Equivocation { epoch, replica, kind: Kind::Prepare, view: 4, sequence: 5, first: vote(8), second: vote(9) }
}

fn bring(state_machine: &mut StateMachine, origin: NodeId, proof: &Equivocation) -> Outcome {
    state_machine.execute(&call(origin, 0), &LedgerEntry::Equivocation(Box::new(proof.clone()))).0
}

/// The same, in a block of its own.
fn bring_next(state_machine: &mut StateMachine, origin: NodeId, proof: &Equivocation) -> Outcome {
    state_machine.begin_block(2000);
    bring(state_machine, origin, proof)
}

fn root(state_machine: &mut StateMachine) -> Digest {
    state_machine.state_root(&Origins::default())
}

#[test]
fn two_votes_for_one_place_are_recorded_once_whoever_brings_them() {
    for mut state_machine in state_machines() {
        let before = root(&mut state_machine);
        assert_eq!(bring(&mut state_machine, STRANGER, &proof(2)), Outcome::Rejected(NotAuthorised));
        assert_eq!(root(&mut state_machine), before);
        // A witness, who may do nothing else here.
        assert_eq!(bring(&mut state_machine, WITNESS, &proof(2)), Outcome::Recorded);
        let after = root(&mut state_machine);
        assert_ne!(after, before, "the state remembers it");
        assert_eq!(bring_next(&mut state_machine, OWNER, &proof(2)), Outcome::Rejected(AlreadyRecorded));
        let elsewhere = Equivocation { sequence: 6, ..proof(2) };
        assert_eq!(
            bring_next(&mut state_machine, OWNER, &elsewhere),
            Outcome::Rejected(AlreadyRecorded),
            "not even looked at"
        );
        assert_eq!(root(&mut state_machine), after);
        assert_eq!(bring_next(&mut state_machine, OWNER, &proof(3)), Outcome::Recorded, "another replica");
        assert_ne!(root(&mut state_machine), after);
    }
}

#[test]
fn what_proves_nothing_is_invalid_and_changes_nothing() {
    let good = proof(2);
    let forged = Signature([7; 64]);
    let table = [
        ("a forged first signature", Equivocation { first: (good.first.0, forged), ..good.clone() }),
        ("a forged second signature", Equivocation { second: (good.second.0, forged), ..good.clone() }),
        ("one vote twice", Equivocation { second: good.first, ..good.clone() }),
        ("votes in the other order", Equivocation { first: good.second, second: good.first, ..good.clone() }),
        ("another kind", Equivocation { kind: Kind::PrePrepare, ..good.clone() }),
        ("another view", Equivocation { view: 5, ..good.clone() }),
        ("another sequence", Equivocation { sequence: 6, ..good.clone() }),
        ("another replica's name", Equivocation { replica: 1, ..good.clone() }),
        ("a replica that is none", proof_by(OWNER, 4, EPOCH)),
        ("the votes of an earlier epoch in this one's name", Equivocation { epoch: EPOCH, ..proof_by(WRITER, 2, 2) }),
        ("an epoch that has not begun", proof_by(WRITER, 2, EPOCH + 1)),
        ("another key than the epoch's member's", proof_by(READER, 2, EPOCH)),
    ];
    for mut state_machine in state_machines() {
        let before = root(&mut state_machine);
        for (name, proof) in &table {
            assert_eq!(bring_next(&mut state_machine, OWNER, proof), Outcome::Rejected(Invalid), "{name}");
            assert_eq!(root(&mut state_machine), before, "{name}");
        }
        assert_eq!(bring_next(&mut state_machine, OWNER, &good), Outcome::Recorded);
    }
}

#[test]
fn who_has_brought_a_forged_proof_brings_no_other_in_the_same_block() {
    for mut state_machine in state_machines() {
        let forged = Equivocation { view: 9, ..proof(1) };
        state_machine.begin_block(1000);
        assert_eq!(bring(&mut state_machine, OWNER, &forged), Outcome::Rejected(Invalid));
        assert_eq!(bring(&mut state_machine, OWNER, &proof(1)), Outcome::Rejected(Invalid), "not looked at");
        assert_eq!(bring(&mut state_machine, READER, &proof(2)), Outcome::Recorded, "somebody else's");
        assert_eq!(bring_next(&mut state_machine, OWNER, &proof(1)), Outcome::Recorded, "in the next block");
    }
}

#[test]
fn a_restored_state_machine_remembers_whom_it_has_recorded() {
    for mut state_machine in state_machines() {
        assert_eq!(bring(&mut state_machine, OWNER, &proof(3)), Outcome::Recorded);
        assert_eq!(bring(&mut state_machine, OWNER, &proof(1)), Outcome::Recorded);
        let snapshot = Snapshot::from_bytes(&state_machine.snapshot().to_bytes()).unwrap();
        let mut restored = StateMachine::restore(cluster(), snapshot).unwrap();
        assert_eq!(root(&mut restored), root(&mut state_machine));
        assert_eq!(bring(&mut restored, OWNER, &proof(1)), Outcome::Rejected(AlreadyRecorded));
        assert_eq!(bring(&mut restored, OWNER, &proof(2)), Outcome::Recorded);
    }
}

#[test]
fn a_replica_answers_for_each_epoch_with_the_key_that_it_had_in_it() {
    for mut state_machine in state_machines() {
        // The witness, replica 3, makes room for somebody new.
        let newcomer = Member { node: STRANGER, key: public_key(STRANGER), org: org("newcomer") };
        let mut next = Membership { epoch: EPOCH + 1, ..(*cluster().membership).clone() };
        next.members[3] = newcomer;
        assert_eq!(
            bring(&mut state_machine, OWNER, &proof_by(STRANGER, 3, EPOCH + 1)),
            Outcome::Rejected(Invalid),
            "not yet"
        );
        let vote = LedgerEntry::Reconfigure(next.into());
        let votes = [OWNER, READER, WRITER].map(|origin| state_machine.execute(&call(origin, 0), &vote).0);
        assert_eq!(votes, [Outcome::Recorded, Outcome::Recorded, Outcome::Reconfigured]);
        state_machine.end_block(2, 0);

        let wrong = [proof_by(WITNESS, 3, EPOCH + 1), proof_by(STRANGER, 3, EPOCH), proof_by(WITNESS, 3, EPOCH + 2)];
        for proof in &wrong {
            assert_eq!(bring_next(&mut state_machine, OWNER, proof), Outcome::Rejected(Invalid), "{proof:?}");
        }
        for proof in [
            proof_by(STRANGER, 3, EPOCH + 1),
            // It has left, but its earlier signatures are still evidence.
            proof_by(WITNESS, 3, EPOCH),
            proof_by(OWNER, 0, EPOCH),
            proof_by(OWNER, 0, EPOCH + 1),
        ] {
            assert_eq!(bring_next(&mut state_machine, STRANGER, &proof), Outcome::Recorded, "{proof:?}");
            assert_eq!(bring_next(&mut state_machine, READER, &proof), Outcome::Rejected(AlreadyRecorded), "{proof:?}");
        }
    }
}
