//! Checks that an owner can place a hold on a partner on the system ledger, and that the topic's partitions obey it.

use super::super::PARTNER_HOLDS_MAX;
use super::super::system::SystemState;
use super::access::{allow, alter, begun, literal, topic};
use super::system::{apply, create};
use super::*;
use HoldScope::{Both, Pulls, Writes};
use Outcome::{Recorded, Rejected};
use Rejection::*;
use waybill_types::access::PartnerOperation::{Read, Write};
use waybill_types::entry::SystemChange;
use waybill_types::holds::{EndPartnerHold, HoldPartner, HoldScope};

fn hold(partner: &str, scope: HoldScope) -> HoldPartner {
    HoldPartner { topic: create().id, partner: org(partner), scope, reason: "odd".into() }
}

fn end(partner: &str, revoked: bool) -> EndPartnerHold {
    EndPartnerHold { topic: create().id, partner: org(partner), revoked, reason: "seen".into() }
}

/// The state must also survive its encoding.
fn order(state: &mut SystemState, node: u32, change: SystemChange) -> Outcome {
    let before = state.root();
    let outcome = apply(state, node, change).0;
    let mut decoded = SystemState::from_bytes(&state.to_bytes()).unwrap();
    decoded.follow(Rules::NEWEST);
    assert_eq!((decoded.root(), &decoded), (state.root(), &*state));
    assert_eq!(state.root() != before, outcome == Recorded);
    outcome
}

#[test]
fn only_the_owner_holds_and_only_its_partners_are_held() {
    use SystemChange::{EndPartnerHold as End, HoldPartner as Hold};
    let mut state = begun();
    for (node, change, expected) in [
        (2, Hold(hold("org-3", Pulls)), Rejected(NotAuthorised)),
        (1, Hold(hold("org-1", Pulls)), Rejected(Invalid)),
        (1, Hold(hold("org-4", Pulls)), Rejected(Invalid)),
        (1, Hold(HoldPartner { topic: TopicId([9; 16]), ..hold("org-3", Pulls) }), Rejected(UnknownTopic)),
        (1, Hold(HoldPartner { reason: String::new(), ..hold("org-3", Pulls) }), Rejected(Invalid)),
        (1, Hold(HoldPartner { reason: "x".repeat(1001), ..hold("org-3", Pulls) }), Rejected(Invalid)),
        (1, End(end("org-3", false)), Rejected(NotHeld)),
        (1, Hold(hold("org-3", Pulls)), Recorded),
        (1, Hold(hold("org-3", Pulls)), Rejected(AlreadyRecorded)),
        (1, Hold(hold("org-3", Writes)), Recorded),
        (1, Hold(hold("org-3", Pulls)), Rejected(AlreadyRecorded)),
        (3, End(end("org-3", false)), Rejected(NotAuthorised)),
        (1, End(end("org-3", true)), Rejected(Invalid)),
        (1, End(end("org-3", false)), Recorded),
        (1, End(end("org-3", false)), Rejected(NotHeld)),
        (1, Hold(hold("org-3", Pulls)), Recorded),
    ] {
        assert_eq!(order(&mut state, node, change.clone()), expected, "{change:?}");
    }
    assert_eq!([Read, Write].map(|operation| topic(&state).is_held(&org("org-3"), operation)), [true, false]);
    alter(&mut state, 1, &[allow(literal("lab-results"), "org-3", Read)], &[]);
    assert_eq!(order(&mut state, 1, End(end("org-3", true))), Recorded);
    assert_eq!((topic(&state).holds().count(), topic(&state).hold_ended_ms(&org("org-3"))), (0, Some(1000)));
    assert_eq!(order(&mut state, 1, SystemChange::DeleteTopic(create().id)), Recorded);
}

#[test]
fn every_partition_gets_the_hold_also_one_that_is_added_later() {
    let mut state = begun();
    order(&mut state, 1, SystemChange::HoldPartner(hold("org-2", Both)));
    let add = topic(&state).with_added_partitions(
        [create().partitions[0].clone()],
        state.beginnings(&org("owner"), Some(topic(&state)), &[]),
    );
    assert_eq!(order(&mut state, 1, SystemChange::AddPartitions(add)), Recorded);
    let first = state.first_body(LedgerId::new(create().id, 3)).unwrap().config.unwrap();
    let held = topic(&state).next_config(&first, Rules::NEWEST, 0).unwrap();
    assert_eq!(held, Config { version: 2, held_partners: [(org("org-2"), Both)].into(), ..first.clone() });
    assert_eq!(topic(&state).next_config(&first, Rules::FIRST, 0), None);
    order(&mut state, 1, SystemChange::EndPartnerHold(end("org-2", false)));
    assert_eq!(topic(&state).next_config(&held, Rules::NEWEST, 0), Some(Config { version: 3, ..first }));
}

#[test]
fn holds_are_bounded_and_ended_ones_make_room() {
    let mut holds = super::super::partner_holds::PartnerHolds::default();
    let state = begun();
    let owner = org("org-1");
    let id = |number: usize| TopicId((number as u128).to_be_bytes());
    for number in 0..PARTNER_HOLDS_MAX {
        holds.hold(&owner, &HoldPartner { topic: id(number), ..hold("org-3", Pulls) }, 1);
    }
    assert_eq!(holds.check_hold(topic(&state), &hold("org-3", Pulls)), Err(Invalid));
    for (number, time_ms) in [(5, 3), (7, 2)] {
        holds.end(&owner, &EndPartnerHold { topic: id(number), ..end("org-3", false) }, time_ms);
    }
    assert_eq!((holds.check_hold(topic(&state), &hold("org-3", Pulls)), holds.trim(&owner)), (Ok(()), None));
    holds.hold(&owner, &hold("org-3", Pulls), 4);
    assert_eq!([holds.trim(&owner), holds.trim(&owner)], [Some(id(7)), None]);
}
