//! Tests a ledger whose replicas change: the block that ends an epoch, its certificate, and the invariants that hold
//! across it.

use super::super::{CertifiedError, OpenError, Partition, Tip, VerifyError, verify_range};
use super::fixture::*;
use super::recovery::copy;
use proptest::prelude::*;
use ring::signature::KeyPair;
use waybill_storage::archive::Archive;
use waybill_types::checkpoint::CertificateError;
use waybill_types::*;

const NEWCOMER: NodeId = NodeId(5);

/// The writer's replica gives way to a newcomer's.
fn replaced(epoch: Epoch) -> Membership {
    let mut members = members();
    let key = PublicKey(key(NEWCOMER).public_key().as_ref().try_into().unwrap());
    members[2] = Member { node: NEWCOMER, org: org("newcomer"), key };
    Membership { epoch, members }
}

fn votes(wanted: &Membership) -> Vec<(NodeId, Vec<LedgerEntry>)> {
    [OWNER, READER, WRITER].map(|origin| (origin, vec![LedgerEntry::Reconfigure(wanted.clone().into())])).to_vec()
}

fn certified_by(membership: &Membership, checkpoint: Checkpoint) -> Certificate {
    let text = checkpoint.text();
    let signers = (0u8..).zip(&membership.members).take(membership.quorum());
    let signatures = signers.map(|(index, member)| (index, sign(member.node, text.as_bytes()))).collect();
    Certificate { checkpoint, signatures }
}

/// Block 3 ends the first epoch, block 5 has the second's first checkpoint. Neither is certified.
fn two_epochs() -> (Replica, [Checkpoint; 2]) {
    let mut replica = Replica::started();
    let mut bodies = Bodies::default();
    replica.apply(bodies.body(false, vec![(OWNER, vec![send(OWNER, 2)])]));
    let last = replica.apply(bodies.body(false, votes(&replaced(2)))).checkpoint.unwrap();
    replica.apply(bodies.body(false, vec![(OWNER, vec![send(OWNER, 1)])]));
    let next = replica.apply(bodies.body(true, vec![(READER, vec![receive(0, 2)])])).checkpoint.unwrap();
    (replica, [last, next])
}

#[test]
fn the_block_that_ends_an_epoch_is_the_old_ones_and_the_next_is_the_new_ones() {
    let mut replica = Replica::started();
    let mut bodies = Bodies::default();
    assert_eq!((replica.partition.epoch_base(), replica.partition.ended()), (0, None));
    replica.apply(bodies.body(false, vec![(OWNER, vec![send(OWNER, 2)])]));
    let applied = replica.apply(bodies.body(false, votes(&replaced(2))));
    assert_eq!(applied.outcomes, [Outcome::Recorded, Outcome::Recorded, Outcome::Reconfigured]);
    assert_eq!(applied.next_membership.as_deref(), Some(&replaced(2)));
    let last = applied.checkpoint.expect("a checkpoint falls where an epoch ends");
    assert_eq!((last.epoch, last.height), (1, 3));
    assert_eq!(replica.partition.membership().as_ref(), &replaced(2));
    assert_eq!(replica.partition.epoch_base(), 3);
    assert_eq!(replica.partition.ended().map(|term| term.membership.epoch), Some(1));
    assert_eq!([3, 4].map(|height| replica.reader.membership_at(height).epoch), [1, 2]);
    assert_eq!(replica.reader.membership().as_ref(), &replaced(2));
    assert_eq!(replica.partition.origins().get(&NEWCOMER), Some(&replaced(2).members[2].key));

    let applied = replica.apply(bodies.body(true, vec![(OWNER, vec![send(OWNER, 1)])]));
    assert_eq!((applied.next_membership, applied.checkpoint.map(|checkpoint| checkpoint.epoch)), (None, Some(2)));
}

#[test]
fn votes_that_decide_nothing_end_nothing_but_a_checkpoint_falls() {
    let mut replica = Replica::started();
    let mut bodies = Bodies::default();
    for group in votes(&replaced(2)).into_iter().take(2) {
        let applied = replica.apply(bodies.body(false, vec![group]));
        assert_eq!((applied.outcomes.as_slice(), applied.next_membership), (&[Outcome::Recorded][..], None));
        assert_eq!(applied.checkpoint.map(|checkpoint| checkpoint.epoch), Some(1));
    }
    assert_eq!((replica.partition.epoch_base(), replica.partition.ended()), (0, None));
}

#[test]
fn the_old_epoch_is_certified_to_its_end_before_the_new_one_counts() {
    let (mut replica, [last, next]) = two_epochs();
    let later = certified_by(&replaced(2), next.clone());
    let by_the_old = Checkpoint { epoch: 1, ..next };
    let by_the_new = Checkpoint { epoch: 2, ..last.clone() };
    let partition = &mut replica.partition;
    assert_eq!(partition.certified(&certificate(by_the_old)), Err(CertifiedError::OtherCluster));
    assert_eq!(partition.certified(&certified_by(&replaced(2), by_the_new)), Err(CertifiedError::OtherCluster));
    assert_eq!(partition.certified(&later), Err(CertifiedError::EpochNotCertified(3)));
    assert_eq!(replica.reader.last_of_epoch(1).unwrap(), None);
    assert_eq!(partition.ended().map(|term| term.membership.epoch), Some(1));
    let last = certificate(last);
    assert_eq!(partition.certified(&last), Ok(()));
    assert_eq!(partition.ended(), None);
    assert_eq!(partition.certified(&later), Ok(()));
    assert_eq!(replica.reader.last_of_epoch(1).unwrap().as_deref(), Some(&last));
    assert_eq!(replica.reader.last_of_epoch(2).unwrap(), None, "it is not over");
}

#[test]
fn blocks_are_verified_epoch_by_epoch() {
    let (replica, [last, next]) = two_epochs();
    let blocks = replica.reader.blocks(1, 5, usize::MAX).unwrap();
    let start = Tip::new(network(), LEDGER, cluster());
    let last = certificate(last);
    let later = certified_by(&replaced(2), next.clone());
    let first = verify_range(&start, &blocks[..3], &last, &membership()).unwrap();
    assert_eq!(first.next_membership(), Some(&replaced(2)));
    let rest = verify_range(first.tip(), &blocks[3..], &later, &replaced(2)).unwrap();
    assert_eq!((rest.tip(), rest.next_membership()), (replica.partition.tip(), None));

    let error = |blocks: &[Block], certificate: &Certificate, membership: &Membership| {
        let tip = if blocks[0].header.height == 1 { &start } else { first.tip() };
        verify_range(tip, blocks, certificate, membership).unwrap_err()
    };
    assert_eq!(error(&blocks, &later, &replaced(2)), VerifyError::CrossesEpoch(3));
    assert_eq!(error(&blocks[3..], &later, &membership()), CertificateError::WrongEpoch.into());
    let by_old_keys = certified_by(&membership(), next.clone());
    assert_eq!(error(&blocks[3..], &by_old_keys, &replaced(2)), CertificateError::BadSignature(2).into());
    let by_the_old = certified_by(&membership(), Checkpoint { epoch: 1, ..next });
    assert_eq!(error(&blocks[3..], &by_the_old, &replaced(2)), CertificateError::WrongEpoch.into());
    let mut hidden = blocks[..3].to_vec();
    hidden[2].outcomes[2] = Outcome::Recorded;
    assert_eq!(error(&hidden, &last, &membership()), VerifyError::WrongTree(3));
    let mut made_up = blocks[..3].to_vec();
    made_up[2].outcomes[1] = Outcome::Reconfigured;
    assert_eq!(error(&made_up, &last, &membership()), VerifyError::WrongTree(3));
}

#[test]
fn an_epochs_first_leaf_is_the_vote_that_decided() {
    let (replica, _) = two_epochs();
    let index = replica.reader.leaf_of_epoch(2).unwrap().unwrap();
    let leaf = replica.reader.leaf(index).unwrap().unwrap();
    assert_eq!((leaf.height, leaf.outcome), (3, Outcome::Reconfigured));
    assert_eq!(leaf.entry, LedgerEntry::Reconfigure(replaced(2).into()));
    assert_eq!([1, 3].map(|epoch| replica.reader.leaf_of_epoch(epoch).unwrap()), [None, None]);
}

#[test]
fn a_restart_finds_the_epoch_in_sled_or_by_replay() {
    let (mut replica, [last, next]) = two_epochs();
    let last = certificate(last);
    let next = certified_by(&replaced(2), next);
    // Nothing is flushed: all comes from the journal, and the certificate is still awaited.
    let mut replayed = Replica::open(copy(&replica.archive), replica.journal.clone());
    replayed.recover();
    assert_eq!(replayed.partition.terms(), replica.partition.terms());
    assert_eq!(replayed.partition.ended().map(|term| term.membership.epoch), Some(1));
    for (certificate, height) in [(&last, 3), (&next, 5)] {
        replica.partition.certified(certificate).unwrap();
        assert!(replica.flush());
        let mut reopened = Replica::open(copy(&replica.archive), replica.journal.clone());
        assert_eq!(reopened.partition.executed_height(), height);
        assert_eq!(reopened.partition.terms(), replica.partition.terms(), "without a block of the new epoch, too");
        assert_eq!(reopened.partition.ended(), None);
        assert_eq!(reopened.reader.membership_at(3).epoch, 1);
        assert_eq!(reopened.reader.last_of_epoch(1).unwrap().as_deref(), Some(&last));
        assert!(reopened.reader.leaf_of_epoch(2).unwrap().is_some());
        reopened.recover();
        assert_eq!(reopened.partition.tip(), replica.partition.tip());
        assert_eq!(reopened.partition.origins(), replica.partition.origins());
    }
    let elsewhere = Membership { epoch: 7, ..membership() };
    let opened = Partition::open(copy(&replica.archive), network(), LEDGER, cluster(), elsewhere, INTERVAL);
    assert!(matches!(opened, Err(OpenError::Corrupt(_))), "its epochs do not follow that one");
}

#[test]
fn evidence_of_an_earlier_epoch_is_taken_in_a_later_one() {
    let mut replica = Replica::started();
    let mut bodies = Bodies::default();
    replica.apply(bodies.body(false, votes(&replaced(2))));
    // The writer's replica signed twice before it left; the newcomer in its place did not.
    assert_eq!(replica.execute(&mut bodies, OWNER, vec![equivocation(2, 2)]), [Outcome::Recorded]);
    let LedgerEntry::Equivocation(proof) = equivocation(2, 2) else { panic!("not evidence") };
    let relabelled = LedgerEntry::Equivocation(Box::new(Equivocation { epoch: 2, ..*proof }));
    let refused = Outcome::Rejected(Rejection::Invalid);
    assert_eq!(replica.execute(&mut bodies, OWNER, vec![relabelled]), [refused]);
}

const VOTERS: [NodeId; 5] = [OWNER, READER, WRITER, WITNESS, NEWCOMER];

fn shaped(shape: usize, epoch: Epoch) -> Membership {
    match shape {
        0 => replaced(epoch),
        1 => Membership { epoch, members: members()[..1].to_vec() },
        _ => Membership { epoch, members: members() },
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn replay_comes_to_the_epochs_that_were_lived(
        steps in prop::collection::vec(
            (0u8..32, 0usize..3, prop::bool::weighted(0.1), any::<bool>(), any::<bool>()), 1..25,
        ),
        old_at in 0usize..25,
    ) {
        let mut replica = Replica::started();
        let mut bodies = Bodies::default();
        let mut old = Archive::temporary();
        let mut awaited = Vec::new();
        for (number, (voters, shape, stale, certified, flushed)) in steps.into_iter().enumerate() {
            let current = replica.partition.membership().clone();
            let wanted = shaped(shape, current.epoch + u32::from(!stale));
            let voting = VOTERS.into_iter().enumerate().filter(|(place, _)| voters >> place & 1 == 1);
            let vote = |(_, node)| (node, vec![LedgerEntry::Reconfigure(wanted.clone().into())]);
            let groups = voting.map(vote).chain([(OWNER, vec![send(OWNER, 1)])]).collect();
            let applied = replica.apply(bodies.body(false, groups));
            if let Some(checkpoint) = &applied.checkpoint {
                prop_assert_eq!(checkpoint.epoch, current.epoch);
            }
            let decided = applied.outcomes.iter().filter(|outcome| **outcome == Outcome::Reconfigured).count();
            prop_assert_eq!(decided, usize::from(applied.next_membership.is_some()));
            awaited.extend(applied.checkpoint);
            if certified {
                for checkpoint in awaited.drain(..) {
                    replica.partition.certified(&certificate(checkpoint)).unwrap();
                }
                prop_assert_eq!(replica.partition.ended(), None);
            }
            if flushed {
                replica.flush();
            }
            if number == old_at {
                old = copy(&replica.archive);
            }
        }
        let probe = Body { checkpoint: true, ..Body::default() }.to_bytes();
        let height = replica.partition.executed_height() + 1;
        let databases = [copy(&replica.archive), Archive::temporary(), old];
        let expected = replica.partition.terms().clone();
        let recovered: Vec<_> = databases.into_iter().map(|db| {
            let mut recovered = Replica::open(db, replica.journal.clone());
            recovered.recover();
            recovered
        }).collect();
        let live = replica.partition.apply(height, probe.clone()).unwrap();
        for mut recovered in recovered {
            prop_assert_eq!(recovered.partition.terms(), &expected);
            prop_assert_eq!(recovered.reader.terms(), expected.clone());
            let applied = recovered.partition.apply(height, probe.clone()).unwrap();
            prop_assert_eq!(applied.checkpoint, live.checkpoint.clone());
            prop_assert_eq!(recovered.partition.origins(), replica.partition.origins());
        }
    }
}

#[test]
fn golden_epochs() {
    let (_, [last, next]) = two_epochs();
    let hashes = [last.state_root, last.tree_root, next.state_root].map(|hash| hash.to_string());
    assert_eq!(
        hashes,
        [
            "392b109969ac31651bee21f24a58252fac0ff866cd9715137438d77e922cf15d",
            "a16cef40a4ec6a23554d7000bb43d13cbf8d01dfe064793a93fb7c6e18c4f4c3",
            "3f473daa0e08318ffa1b9464b5b8c1cd9694dadf2d0945da804ac3c0da2fb286",
        ]
    );
}
