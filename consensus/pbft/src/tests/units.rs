//! Tests the small parts in isolation: what a slot keeps, which signatures are cached, and when a position is a
//! checkpoint.

use super::opening::sign;
use crate::io::{PersistId, Signatures};
use crate::log::{Accepted, Content, Durability, Log, Position, Slot};
use crate::simulator::Plan;
use crate::simulator::keys::Keys as Node;
use crate::vote::{Keys, Kind};
use alloc::vec::Vec;
use core::cell::Cell;
use waybill_types::{Body, Digest, Origins, PublicKey, Signature};

/// Counts what is verified.
struct Counting<'a>(Node, &'a Cell<usize>);

impl Signatures for Counting<'_> {
    fn sign(&self, preimage: &[u8]) -> Signature {
        self.0.sign(preimage)
    }
    fn verify(&self, key: &PublicKey, preimage: &[u8], signature: &Signature) -> bool {
        self.1.set(self.1.get() + 1);
        self.0.verify(key, preimage, signature)
    }
}

#[test]
fn a_valid_signature_is_verified_once_and_a_forged_one_is_never_remembered() {
    let mut config = Plan::from_seed(0, 4).config(0);
    config.limits.verified_signatures = 8;
    let verified = Cell::new(0);
    let mut keys = Keys::new(Counting(Node::of(0, false), &verified), &config);
    let digest = Digest([7; 32]);
    let signed = |at| sign(&config, 1, Kind::Prepare, 3, at, &digest);
    for _ in 0..3 {
        assert!(keys.verifies(1, Kind::Prepare, 3, 1, &digest, &signed(1)));
    }
    assert_eq!(verified.get(), 1);
    for forged in [Signature([1; 64]), signed(2)] {
        for _ in 0..3 {
            assert!(!keys.verifies(1, Kind::Prepare, 3, 1, &digest, &forged));
        }
    }
    assert!(!keys.verifies(2, Kind::Prepare, 3, 1, &digest, &signed(1)), "another's key");
    assert!(!keys.verifies(1, Kind::Prepare, 3, 2, &digest, &signed(1)), "other bytes");
    assert!(!keys.verifies(9, Kind::Prepare, 3, 1, &digest, &signed(1)), "nobody's key");
    let before = verified.get();
    for at in 2..6 {
        assert!(keys.verifies(1, Kind::Prepare, 3, at, &digest, &signed(at)));
    }
    assert!(keys.verifies(1, Kind::Prepare, 3, 1, &digest, &signed(1)), "it is of the older generation");
    assert_eq!(verified.get(), before + 4);
    for at in 6..20 {
        assert!(keys.verifies(1, Kind::Prepare, 3, at, &digest, &signed(at)));
    }
    let before = verified.get();
    assert!(keys.verifies(1, Kind::Prepare, 3, 1, &digest, &signed(1)));
    assert_eq!(verified.get(), before + 1, "it is forgotten by now");
}

fn content(number: u64) -> Content {
    Content::encode(&Body { proposed_time_ms: number, ..Body::default() })
}

#[test]
fn a_slot_keeps_what_is_in_use_or_durable_and_not_more_bodies_than_the_limit() {
    let mut slot = Slot::default();
    let accepted = slot.keep(0, content(0), 4);
    slot.accepted = Some(Accepted { view: 0, digest: accepted, proposal: Signature([0; 64]), voted: true });
    let durable = slot.keep(0, content(1), 4);
    slot.set_durability(&durable, Durability::Durable);
    let digests: Vec<Digest> = (2..50).map(|number| slot.keep(number, content(number), 4)).collect();
    let held = digests.iter().filter(|digest| slot.body(digest).is_some()).count();
    assert_eq!(held, 2, "beside the two that must stay");
    assert!(slot.body(&accepted).is_some() && slot.body(&durable).is_some());
    assert!(slot.body(&digests[47]).is_some(), "the newest");
}

#[test]
fn a_body_that_is_durable_stays_so() {
    let mut slot = Slot::default();
    let digest = slot.keep(0, content(0), 4);
    for durability in
        [Durability::Queued(PersistId(1)), Durability::Durable, Durability::Queued(PersistId(2)), Durability::Loose]
    {
        slot.set_durability(&digest, durability);
    }
    slot.keep(1, content(0), 4);
    assert_eq!(slot.body(&digest).unwrap().durability, Durability::Durable);
}

#[test]
fn what_is_decided_stands_before_what_was_accepted() {
    let accepted = Digest([1; 32]);
    let decided = Digest([2; 32]);
    let mut slot = Slot::default();
    slot.accepted = Some(Accepted { view: 3, digest: accepted, proposal: Signature([0; 64]), voted: true });
    assert_eq!((slot.digest(3), slot.digest(4)), (Some(accepted), None));
    assert_eq!((slot.proposal(3).map(|it| it.0), slot.proposal(2)), (Some(accepted), None));
    slot.decided = Some((2, decided));
    assert_eq!((slot.digest(3), slot.digest(4)), (Some(decided), Some(decided)));
}

#[test]
fn the_watermarks_only_rise_and_what_lies_outside_of_them_has_no_slot() {
    let mut log = Log::new(10, 8);
    let held = |log: &mut Log| (0..40).filter(|at| log.open(*at).is_some()).collect::<Vec<_>>();
    assert_eq!(held(&mut log), (11..=18).collect::<Vec<_>>());
    log.advance(14);
    assert_eq!(log.after(0).count(), 4, "what is stable is gone");
    log.advance(12);
    assert_eq!((log.low(), log.high()), (14, 22));
    assert!(log.open(u64::MAX).is_none() && !log.contains(0));
    log.end_at(16);
    assert_eq!((log.high(), log.end()), (16, Some(16)));
    assert_eq!(log.after(0).map(|(at, _)| at).collect::<Vec<_>>(), [15, 16]);
    let mut last = Log::new(u64::MAX - 2, 8);
    assert!(last.open(u64::MAX).is_some());
}

#[test]
fn checkpoints_fall_at_every_kth_sequence_and_where_a_body_asks_for_one() {
    let mut position = Position { sequence: 0, origins: Origins::default(), checkpoint: 0, closing: 0 };
    let flagged = Content::encode(&Body { checkpoint: true, ..Body::default() });
    let contents = [content(0), flagged, content(0), content(0), content(0)];
    let mut checkpoints = Vec::new();
    for content in &contents {
        position.advance(content, 4);
        checkpoints.push(position.checkpoint);
    }
    assert_eq!((position.sequence, checkpoints), (5, [0, 2, 2, 4, 4].to_vec()));
}

#[test]
fn only_up_to_three_replicas_of_one_organisation_leave_proposals_and_prepares_unsigned() {
    use waybill_types::Rules;
    let cases = [
        (1, true, Rules::NEWEST, false),
        (3, true, Rules::NEWEST, false),
        (3, true, Rules::SECOND, true),
        (3, false, Rules::NEWEST, true),
        (4, true, Rules::NEWEST, true),
    ];
    for (n, is_one_owners, rules, signs) in cases {
        let mut config = crate::Config { rules, ..Plan::from_seed(1, n).config(0) };
        let owner = config.membership.members[0].org.clone();
        config.membership.members.iter_mut().filter(|_| is_one_owners).for_each(|member| member.org = owner.clone());
        let mut keys = Keys::new(Node::of(0, false), &config);
        let digest = Digest([7; 32]);
        let none = Signature([0; 64]);
        for (kind, is_signed) in
            [(Kind::PrePrepare, signs), (Kind::Prepare, signs), (Kind::ViewChange, true), (Kind::NewView, true)]
        {
            assert_eq!(keys.sign(kind, 0, 1, &digest) != none, is_signed, "{n} {kind:?}");
            assert_eq!(keys.verifies(0, kind, 0, 1, &digest, &none), !is_signed, "{n} {kind:?}");
            assert!(!keys.verifies(4, kind, 0, 1, &digest, &none), "not a member");
        }
        assert!(!keys.verifies_bytes(0, b"a checkpoint", &none));
    }
}
