//! These tests cover receipts that span epochs.
//!
//! Each step must be proved by the replicas before it, and no part of a step can be altered.

use super::*;
use waybill_ledger::fixture::{handed_over, member, renewed_key};
use waybill_types::{Certificate, Checkpoint, Member, NodeId};

/// Offset 16, sent after umbrella's replica gave way to a newcomer's.
static LATER: LazyLock<(Genesis, Receipt)> = LazyLock::new(|| {
    let genesis = four();
    let (system, orders) = handed_over(&genesis);
    let receipt = export(&genesis, &system, &orders, "orders", 16).unwrap();
    (genesis, receipt)
});

/// The part of the text that is the step.
fn step_of(text: &str) -> std::ops::Range<usize> {
    text.find("epoch 2\n").unwrap()..text.find("sent acme\n").unwrap()
}

#[test]
fn what_happened_in_the_first_epoch_has_the_receipt_that_it_always_had() {
    let genesis = four();
    let (system, orders) = handed_over(&genesis);
    let receipt = export(&genesis, &system, &orders, "orders", 5).unwrap();
    assert!(receipt.system_steps.is_empty() && receipt.partition_steps.is_empty());
    assert_eq!(receipt.to_text(), include_str!("../golden.receipt"));
}

#[test]
fn a_receipt_of_the_second_epoch_has_a_step_and_tells_of_it() {
    let (genesis, receipt) = &*LATER;
    let text = receipt.to_text();
    assert_eq!(Receipt::parse(&text).as_ref(), Ok(receipt));
    assert_eq!((receipt.system_steps.len(), receipt.partition_steps.len()), (0, 1));
    assert_eq!(receipt.partition_note.checkpoint.epoch, 2);
    let story = verify(&text, genesis).unwrap();
    let [handover] = &story.handovers[..] else { panic!("{:?}", story.handovers) };
    assert_eq!((handover.ledger, handover.height), (fixture::ORDERS_0, 5));
    assert_eq!(handover.members.iter().map(|member| member.node.0).collect::<Vec<_>>(), [1, 2, 3, 5]);
    assert_eq!(handover.witnesses.organisations, [org("acme"), org("globex"), org("initech")]);
    assert_eq!(story.witnesses.organisations, [org("globex"), org("initech"), org("newcomer")]);
    let told = "From block 6 of the partition on, its replicas were those of acme (node 1), globex (node 2), \
                initech (node 3), newcomer (node 5),\n    decided by those before at 2023-11-14T22:13:25.000Z, \
                witnessed by acme, globex, initech (3 of 4 replicas signed)\n";
    assert!(story.to_string().contains(told), "{story}");
}

#[test]
fn evidence_of_both_epochs_stands_in_one_receipt() {
    let genesis = four();
    let (system, orders) = handed_over(&genesis);
    // Sent in the first epoch, received in the second.
    let receipt = export(&genesis, &system, &orders, "orders", 7).unwrap();
    let story = verify(&receipt.to_text(), &genesis).unwrap();
    let events: Vec<_> = story.events.iter().map(|event| (event.level, event.height)).collect();
    assert_eq!(events, [(Level::Sent, 2), (Level::Received, 6)]);
}

#[test]
fn every_flipped_bit_of_a_step_is_refused() {
    let (genesis, receipt) = &*LATER;
    let text = receipt.to_text();
    for at in step_of(&text) {
        for bit in 0..8 {
            let mut bytes = text.clone().into_bytes();
            bytes[at] ^= 1 << bit;
            let Ok(flipped) = String::from_utf8(bytes) else { continue };
            assert!(verify(&flipped, genesis).is_err(), "bit {bit} of byte {at}");
            // With the digest corrected, alter each byte in just one way, rotating through the ways. Trying all would
            // take a minute.
            if bit == at % 8 {
                let forged = verify(&resealed(&flipped), genesis);
                assert!(forged.is_err(), "bit {bit} of byte {at}, under a fitting digest");
            }
        }
    }
}

#[test]
fn a_step_cannot_be_left_out_repeated_moved_or_borrowed() {
    let (genesis, receipt) = &*LATER;
    let certificate_error = |receipt: &Receipt| matches!(refused(receipt, genesis), VerifyError::Certificate { .. });
    let mut without = receipt.clone();
    without.partition_steps.clear();
    assert!(certificate_error(&without));
    let mut twice = receipt.clone();
    twice.partition_steps.push(receipt.partition_steps[0].clone());
    assert!(certificate_error(&twice), "the second epoch did not certify that block");
    let mut moved = receipt.clone();
    moved.system_steps = std::mem::take(&mut moved.partition_steps);
    assert_eq!(refused(&moved, genesis), VerifyError::OtherLedger(LedgerId::SYSTEM));
    let mut renumbered = receipt.clone();
    renumbered.partition_steps[0].epoch = 3;
    assert!(matches!(refused(&renumbered, genesis), VerifyError::Evidence { .. }));
    // The certificate proves another entry, too: one that decides nothing.
    let mut another = receipt.clone();
    let (_, orders) = handed_over(genesis);
    let index = orders.leaf_of_epoch(2).unwrap().unwrap() - 1;
    let waybill_ledger::partition::SignedLeaf { leaf, signed } = orders.signed_leaf(index).unwrap().unwrap();
    let (signature, branch) = signed.unwrap();
    let tree_size = receipt.partition_steps[0].note.checkpoint.tree_size;
    let path = orders.inclusion(index, tree_size).unwrap().unwrap();
    another.partition_steps[0].proof = Proof { leaf: leaf.to_bytes(), signature, branch, index, path };
    let error = refused(&another, genesis).to_string();
    assert_eq!(error, "epoch 2: the entry decides on no replicas");
}

#[test]
fn the_old_replicas_keys_prove_nothing_of_the_new_epoch() {
    let (genesis, receipt) = &*LATER;
    let (_, orders) = handed_over(genesis);
    let last = orders.certificates.last().unwrap();
    let by_first = |checkpoint: Checkpoint| {
        let text = checkpoint.text();
        let sign = |index: u8| (index, fixture::sign(NodeId(u32::from(index) + 1), text.as_bytes()));
        let certificate = Certificate { signatures: [1, 2, 3].map(sign).to_vec(), checkpoint };
        Note::new(&certificate, &orders.membership).unwrap()
    };
    let mut forged = receipt.clone();
    forged.partition_note = by_first(last.checkpoint.clone());
    assert!(matches!(refused(&forged, genesis), VerifyError::Certificate { .. }), "umbrella's has left");
    forged.partition_note = by_first(Checkpoint { epoch: 1, ..last.checkpoint.clone() });
    assert!(matches!(refused(&forged, genesis), VerifyError::Certificate { .. }), "the first epoch is over");
}

#[test]
fn four_seven_four_and_a_key_that_was_lost() {
    let genesis = four();
    let (system, mut orders) = story(&genesis);
    let first = orders.membership.members.clone();
    let more = (10..13).map(|node| member(node, &format!("org-{node}")));
    let seven: Vec<Member> = first.iter().cloned().chain(more).collect();
    orders.vote(START_MS + 5_000, &[2, 3, 4], &seven);
    orders.certify(&[0, 1, 2]);
    orders.execute(START_MS + 6_000, vec![(1, vec![send(1, 4)])]);
    orders.certify(&[0, 1, 2, 4, 6]);
    // globex' node has lost its key.
    let mut back = first.clone();
    back[1].key = renewed_key(NodeId(2));
    let outcomes = orders.vote(START_MS + 7_000, &[1, 3, 4, 10, 12], &back);
    assert_eq!(outcomes.last(), Some(&Outcome::Reconfigured));
    orders.certify(&[0, 2, 3, 4, 5]);
    orders.execute(START_MS + 8_000, vec![(2, vec![receive(6, 19)])]);
    orders.certify(&[0, 1, 3]);
    let receipt = export(&genesis, &system, &orders, "orders", 16).unwrap();
    assert_eq!(receipt.partition_steps.iter().map(|step| step.epoch).collect::<Vec<_>>(), [2, 3]);
    let story = verify(&receipt.to_text(), &genesis).unwrap();
    assert_eq!(story.events[1].actor.key, renewed_key(NodeId(2)), "it speaks with the new one");
    assert_eq!(story.handovers.iter().map(|handover| handover.members.len()).collect::<Vec<_>>(), [7, 4]);
    let mut swapped = receipt.clone();
    swapped.partition_steps.swap(0, 1);
    assert!(verify(&swapped.to_text(), &genesis).is_err());
    for left_out in [0, 1] {
        let mut fewer = receipt.clone();
        fewer.partition_steps.remove(left_out);
        assert!(verify(&fewer.to_text(), &genesis).is_err());
    }
}

#[test]
fn the_system_ledgers_steps_come_before_the_topics_creation() {
    let genesis = four();
    let mut system = Chain::system(&genesis);
    system.certify(&[0, 1, 2]);
    let mut members = system.membership.members.clone();
    members[3] = member(5, "newcomer");
    system.vote(START_MS + 500, &[1, 2, 3], &members);
    system.certify(&[0, 1, 2]);
    system.execute(START_MS + 1_000, vec![(1, vec![fixture::create_orders(&[1, 2, 3, 4])])]);
    system.certify(&[1, 2, 3]);
    let mut orders = Chain::partition(&genesis, &system, fixture::ORDERS_0);
    orders.execute(START_MS + 2_000, vec![(1, vec![send(1, 1)])]);
    orders.certify(&[0, 1, 2]);
    let receipt = export(&genesis, &system, &orders, "orders", 0).unwrap();
    assert_eq!((receipt.system_steps.len(), receipt.partition_steps.len()), (1, 0));
    let text = receipt.to_text();
    assert!(text.find("epoch 2\n").unwrap() < text.find("created acme\n").unwrap());
    let story = verify(&text, &genesis).unwrap();
    assert_eq!(story.system_witnesses.organisations, [org("globex"), org("initech"), org("newcomer")]);
    let mut without = receipt;
    without.system_steps.clear();
    assert!(matches!(refused(&without, &genesis), VerifyError::Certificate { ledger: LedgerId::SYSTEM, .. }));
}

#[test]
fn one_dishonest_signer_of_an_earlier_epoch_is_warned_of() {
    let genesis = four();
    let (system, mut orders) = fixture::ordered_by_acme(&genesis);
    orders.vote(START_MS + 1_000, &[1], &genesis.members());
    orders.certify(&[0]);
    orders.execute(START_MS + 2_000, vec![(1, vec![send(1, 1)])]);
    orders.certify(&[0, 1, 2]);
    let receipt = export(&genesis, &system, &orders, "orders", 0).unwrap();
    let story = verify(&receipt.to_text(), &genesis).unwrap().to_string();
    assert!(story.contains("NOT FAULT TOLERANT: the partition has 1 replica"), "{story}");
}
