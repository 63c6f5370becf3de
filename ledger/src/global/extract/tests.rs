use super::{ExtractError, digest_of};
use crate::fixture::{Chain, anchored, org};
use crate::global::GlobalLedger;
use crate::hub_fixture::{NORTH, answer, attest, check, follow, hub, north_reads, revoked};
use std::sync::Arc;
use waybill_storage::archive::Archive;
use waybill_types::{Codec, LedgerId, TopicId};

fn core(system: &Chain) -> GlobalLedger {
    anchored(Archive::temporary(), &[system])
}

fn new_member(archive: Archive) -> GlobalLedger {
    GlobalLedger::open(archive, Arc::new(hub().genesis)).unwrap()
}

/// North, while it may read.
fn north() -> GlobalLedger {
    let north = new_member(Archive::temporary());
    follow(&core(&hub()), &north);
    north
}

#[test]
fn a_member_gets_its_own_leaves_and_no_byte_of_another_member() {
    let core = core(&hub());
    let archive = Archive::temporary();
    let north = new_member(archive.clone());
    let (listing, proofs) = answer(&core, &north);
    let sent = [listing.to_bytes(), proofs.concat().into()].concat();
    let has = |text: &str| sent.windows(text.len()).any(|part| part == text.as_bytes());
    assert!(has("to-north") && !has("south"));

    follow(&core, &north);
    drop(north);
    let state = new_member(archive).system();
    assert!(north_reads(&state) && state.topics().count() == 1 && !state.roster().has_known(&org("south")));
}

#[test]
fn no_leaf_of_another_member_is_proved() {
    let system = hub();
    let north = north();
    let core = core(&system);
    for index in 0..system.leaves.len() as u64 + 1 {
        let is_proved = !core.prove_for(&org(NORTH), &[index]).unwrap().is_empty();
        assert_eq!(is_proved, north.extract().proved(index).is_some(), "leaf {index}");
    }
}

#[test]
fn only_a_change_that_concerns_a_member_is_news_for_it() {
    let wanted = north().listing_wanted();
    let is_news = |name| core(&revoked(name)).has_news_for(&org(NORTH), &wanted).unwrap();
    assert_eq!([is_news(NORTH), is_news("south")], [true, false]);
}

#[test]
fn a_grant_concerns_its_topic_a_new_member_none_and_a_vote_to_hide_all() {
    let system = revoked(NORTH);
    let after = |blocks: usize| core(&system).system_at(blocks as u64).unwrap();
    let concerned = |block: usize| after(block).partitions_concerned_since(&after(block - 1)).map(Vec::from_iter);
    let [north, south] = [21, 22].map(|id| Some(vec![LedgerId::new(TopicId([id; 16]), 0)]));
    // The third vote; then for each member its join, its topic and its grant; and the revocation.
    let expected = [None, Some(vec![]), north.clone(), north.clone(), Some(vec![]), south.clone(), south, north];
    assert_eq!(Vec::from_iter((4..=11).map(concerned)), expected);
}

#[test]
fn a_list_counts_when_more_organisations_have_signed_it_than_may_lie() {
    let core = core(&revoked(NORTH));
    let north = north();
    let mut checked = check(&north, answer(&core, &north)).unwrap();
    // Node 11 is acme's too, and node 21 is not of the core.
    attest(&core, &mut checked, &[1, 11, 21]);
    assert!(matches!(north.adopt(&checked), Err(ExtractError::Unproved(_))) && north_reads(&north.system()));
    attest(&core, &mut checked, &[4]);
    north.adopt(&checked).unwrap();
    assert!(!north_reads(&north.system()));
}

#[test]
fn a_list_without_a_revocation_gets_no_honest_signature() {
    let core = core(&revoked(NORTH));
    let north = north();
    let (mut listing, _) = answer(&core, &north);
    let leaves = listing.leaves.as_mut().unwrap();
    leaves.pop();
    listing.digest = digest_of(leaves);

    let mut checked = check(&north, (listing, Vec::new())).unwrap();
    attest(&core, &mut checked, &[1, 2, 3, 4]);
    assert!(north_reads(checked.state()) && !checked.is_attested());
}

#[test]
fn an_older_list_and_another_history_are_refused() {
    let north = north();
    follow(&core(&revoked(NORTH)), &north);
    let from = |system: &Chain| check(&north, answer(&core(system), &north)).map(drop);
    assert!(matches!(from(&hub()), Err(ExtractError::Outdated)));
    assert!(matches!(from(&revoked("south")), Err(ExtractError::Fork(..))));
}
