//! Tests who sequences a topic, partners' consent, private topics, and numbered changes of access.

use super::super::home::{Home, HomeAnswer, HomeCommand, HomeStep};
use super::super::{ORDERING, Orderer, SystemState};
use super::system::{apply, create, state};
use super::*;
use Rejection::*;
use waybill_types::access::{AlterAccess, AlterSettings, Grant, PartnerOperation};
use waybill_types::entry::{Consent, PublishTopic};
use waybill_types::entry::{CreateTopic, MovePartitions, SystemChange};
use waybill_types::holds::{EndPartnerHold, HoldPartner, HoldScope};

const SHARED: TopicId = TopicId([1; 16]);
const PRIVATE: TopicId = TopicId([2; 16]);
const RECORDED: HomeAnswer = HomeAnswer::Decided(Outcome::Recorded);

/// org-0 owns `lab-results`, which org-1 reads, org-2 writes and four organisations sequence.
fn network() -> SystemState {
    let mut state = state();
    state.follow(Rules::NEWEST);
    let topic = CreateTopic { beginnings: state.beginnings(&org("owner"), None, &[]), ..create() };
    assert_eq!(apply(&mut state, 0, SystemChange::CreateTopic(topic)).0, Outcome::Recorded);
    state
}

fn order_by(topic: TopicId, ordering: &str) -> SystemChange {
    SystemChange::AlterSettings(AlterSettings { topic, changes: vec![(ORDERING.into(), Some(ordering.into()))] })
}

fn move_to(topic: TopicId, nodes: &[u32]) -> SystemChange {
    SystemChange::MovePartitions(MovePartitions {
        topic,
        placements: vec![(0, nodes.iter().copied().map(NodeId).collect())],
    })
}

fn private(state: &SystemState) -> CreateTopic {
    CreateTopic {
        name: "salaries".into(),
        id: PRIVATE,
        partitions: vec![vec![NodeId(0)]; 2],
        readers: Vec::new(),
        writers: Vec::new(),
        settings: vec![(ORDERING.into(), "auto".into())],
        beginnings: state.beginnings(&org("owner"), None, &[]),
    }
}

fn reading(topic: &str, is_granted: bool) -> SystemChange {
    let partner = Some(org("org-1"));
    let operation = PartnerOperation::Read;
    let grants = vec![Grant { topics: topic.into(), partner, operation, allow: true, until_ms: None }];
    let (added, removed) = if is_granted { (grants, Vec::new()) } else { (Vec::new(), grants) };
    SystemChange::AlterAccess(AlterAccess { removed, added })
}

fn at_home(home: &mut Home, step: HomeStep) -> HomeAnswer {
    let answer = home.apply(HomeCommand { owner: org("org-0"), node: NodeId(0), time_ms: 500, forwarded: 0, step });
    assert_eq!(Home::from_bytes(&home.to_bytes()).unwrap().to_bytes(), home.to_bytes());
    answer
}

fn directory(state: &SystemState, home: &Home) -> Arc<SystemState> {
    Arc::new(state.clone()).with_home(&Arc::new(home.clone()))
}

fn forward(state: &mut SystemState, home: &Home, place: usize) -> Outcome {
    apply(state, 0, SystemChange::Numbered(home.queue()[place].numbered.clone())).0
}

#[test]
fn a_shared_topic_leaves_the_network_only_with_every_partner_s_consent_which_is_good_once() {
    let mut state = network();
    let mut by = |node, change| apply(&mut state, node, change).0;
    let consent = |given| SystemChange::Consent(Consent { topic: SHARED, given });
    assert_eq!(by(3, consent(true)), Outcome::Rejected(NotAuthorised), "org-3 only witnesses");
    assert_eq!([by(1, consent(true)), by(2, consent(true)), by(2, consent(false))], [Outcome::Recorded; 3]);
    for leaving in [order_by(SHARED, "owner"), move_to(SHARED, &[0]), move_to(SHARED, &[3])] {
        assert_eq!(by(0, leaving), Outcome::Rejected(NotAuthorised));
    }
    assert_eq!([by(0, move_to(SHARED, &[0, 1, 2, 4])), by(2, consent(true))], [Outcome::Recorded; 2]);
    assert_eq!([by(0, order_by(SHARED, "owner")), by(0, move_to(SHARED, &[0]))], [Outcome::Recorded; 2]);
    assert_eq!(by(0, order_by(SHARED, "network")), Outcome::Recorded);
    assert_eq!(by(0, order_by(SHARED, "owner")), Outcome::Rejected(NotAuthorised));

    assert_eq!(by(1, consent(true)), Outcome::Recorded);
    let mut restored = SystemState::from_bytes(&state.to_bytes()).unwrap();
    restored.follow(Rules::NEWEST);
    assert_eq!((restored.root(), &restored), (state.clone().root(), &state));
}

#[test]
fn under_earlier_rules_no_consent_is_needed_or_taken() {
    let mut state = state();
    state.follow(Rules::SECOND);
    let topic = CreateTopic { beginnings: state.beginnings(&org("owner"), None, &[]), ..create() };
    apply(&mut state, 0, SystemChange::CreateTopic(topic));
    let consent = SystemChange::Consent(Consent { topic: SHARED, given: true });
    assert_eq!(apply(&mut state, 1, consent).0, Outcome::Rejected(Invalid));
    assert_eq!(apply(&mut state, 0, move_to(SHARED, &[3])).0, Outcome::Recorded);
}

#[test]
fn auto_is_due_to_the_network_only_while_a_topic_is_shared() {
    let mut state = network();
    let topic = private(&state);
    apply(&mut state, 0, SystemChange::CreateTopic(topic));
    let due = |state: &SystemState, id| state.due_orderer(state.topic(id).unwrap());
    assert_eq!((due(&state, PRIVATE), due(&state, SHARED)), (None, None));
    apply(&mut state, 0, reading("sal*", true));
    assert_eq!(due(&state, PRIVATE), Some(Orderer::Network));
}

#[test]
fn a_private_topic_is_in_its_owner_s_directory_and_keeps_its_ledgers_when_it_is_published() {
    let mut state = network();
    let mut home = Home::default();
    let network = NetworkId(Digest::ZERO);
    let ledger = LedgerId::new(PRIVATE, 0);
    for change in [SystemChange::CreateTopic(private(&state)), order_by(PRIVATE, "owner"), move_to(PRIVATE, &[5])] {
        assert_eq!(directory(&state, &home).check_at_home(&org("org-0"), 500, &change), Ok(()));
        assert_eq!(at_home(&mut home, HomeStep::Change(change)), RECORDED);
    }
    let again = SystemChange::CreateTopic(CreateTopic { id: TopicId([3; 16]), ..private(&state) });
    assert_eq!(at_home(&mut home, HomeStep::Change(again)), HomeAnswer::Decided(Outcome::Rejected(TopicExists)));
    let before = directory(&state, &home);
    assert!(before.is_at_home(PRIVATE) && !before.is_at_home(SHARED) && before.on_ledger().topic(PRIVATE).is_none());
    assert!(!before.concerns_others(before.topic(PRIVATE).unwrap()));

    apply(&mut state, 0, reading("sal*", true));
    let granted = directory(&state, &home);
    let topic = granted.topic(PRIVATE).unwrap();
    assert!(granted.concerns_others(topic) && !topic.is_shared(), "nobody gets its blocks before it is published");
    at_home(&mut home, HomeStep::Leave(PRIVATE));
    let late = at_home(&mut home, HomeStep::Change(SystemChange::DeleteTopic(PRIVATE)));
    assert_eq!(late, HomeAnswer::Decided(Outcome::Rejected(StaleVersion)));
    let publish = SystemChange::PublishTopic(home.publication(PRIVATE).unwrap());
    assert_eq!(apply(&mut state, 0, publish.clone()).0, Outcome::Recorded);
    assert_eq!(apply(&mut state, 5, publish).0, Outcome::Rejected(AlreadyRecorded));
    let told = |it: &SystemState| {
        let topic = it.topic(PRIVATE).unwrap();
        (it.cluster(network, ledger), it.planned(topic, 0).to_vec(), topic.policy.settings.clone())
    };
    assert_eq!(told(&state), told(&before));
    let after = directory(&state, &home);
    assert!(!after.is_at_home(PRIVATE) && after.topic(PRIVATE).unwrap().is_shared() && after.topics().count() == 2);

    apply(&mut state, 0, SystemChange::DeleteTopic(PRIVATE));
    assert_eq!(directory(&state, &home).topic(PRIVATE), None);
    assert_eq!(at_home(&mut home, HomeStep::Forget(PRIVATE)), RECORDED);
    assert_eq!(directory(&state, &home).deleted_since(Some(&after)), [PRIVATE]);
}

#[test]
fn only_what_could_have_begun_at_home_is_published() {
    let state = network();
    type Forge = fn(&mut PublishTopic);
    let forgeries: [(&str, Forge); 7] = [
        ("a partner's node", |it| it.topic.partitions[1] = vec![NodeId(1)]),
        ("a move to a partner", |it| it.placements = vec![(0, vec![NodeId(1)])]),
        ("a move of no partition", |it| it.placements = vec![(2, vec![NodeId(0)])]),
        ("a writer from the start", |it| it.topic.writers = vec![org("org-1")]),
        ("earlier rules", |it| it.topic.beginnings[0].with.rules = Rules::SECOND),
        ("an invented node", |it| it.topic.beginnings[0].with.nodes.push(member(NodeId(77), "org-1"))),
        ("another visibility", |it| it.settings.push(("waybill.visibility".into(), "parties".into()))),
    ];
    let topic = private(&state);
    let honest = PublishTopic { settings: topic.settings.clone(), topic, created_ms: 500, placements: Vec::new() };
    let outcome = |publish| apply(&mut state.clone(), 0, SystemChange::PublishTopic(publish)).0;
    for (what, forge) in forgeries {
        let mut forged = honest.clone();
        forge(&mut forged);
        assert_eq!(outcome(forged), Outcome::Rejected(Invalid), "{what}");
    }
    assert_eq!(outcome(honest), Outcome::Recorded);
}

#[test]
fn a_restriction_counts_when_it_is_queued_and_a_grant_when_it_is_forwarded() {
    let mut state = network();
    let mut home = Home::default();
    let reads = |state: &SystemState, home: &Home| {
        directory(state, home).topic(SHARED).unwrap().allows(&org("org-1"), PartnerOperation::Read, 500)
    };
    assert_eq!(at_home(&mut home, HomeStep::Change(reading("lab-results", false))), HomeAnswer::Queued(500));
    assert!(!reads(&state, &home) && reads(&state, &Home::default()));
    assert_eq!(forward(&mut state, &home, 0), Outcome::Recorded);
    assert_eq!(directory(&state, &home).pending_restrictions().count(), 1);
    at_home(&mut home, HomeStep::Informed(500));
    assert_eq!(directory(&state, &home).pending_restrictions().count(), 0);

    at_home(&mut home, HomeStep::Change(reading("lab-results", true)));
    assert!(!reads(&state, &home));
    assert_eq!(forward(&mut state, &home, 1), Outcome::Recorded);
    assert!(reads(&state, &home));

    at_home(&mut home, HomeStep::Change(reading("lab-results", false)));
    assert_eq!(forward(&mut state, &home, 2), Outcome::Recorded);
    assert_eq!(forward(&mut state, &home, 1), Outcome::Rejected(StaleVersion), "a late grant undoes nothing");
    assert!(!reads(&state, &home) && directory(&state, &home).queued().next().is_none());
}

#[test]
fn a_hold_counts_at_once_and_its_end_only_with_the_system_ledger() {
    let mut state = network();
    let mut home = Home::default();
    let topic = SHARED;
    let partner = org("org-2");
    let reason = String::from("why");
    let hold = HoldPartner { topic, partner: partner.clone(), scope: HoldScope::Writes, reason: reason.clone() };
    let hold = SystemChange::HoldPartner(hold);
    let end = EndPartnerHold { topic, partner, revoked: false, reason };
    let is_held = |state: &SystemState, home: &Home| {
        directory(state, home).topic(SHARED).unwrap().is_held(&org("org-2"), PartnerOperation::Write)
    };
    at_home(&mut home, HomeStep::Change(hold.clone()));
    assert!(is_held(&state, &home));
    forward(&mut state, &home, 0);
    at_home(&mut home, HomeStep::Change(SystemChange::EndPartnerHold(end)));
    assert!(is_held(&state, &home));
    assert_eq!(directory(&state, &home).check_at_home(&org("org-0"), 500, &hold), Ok(()), "it follows the release");
    forward(&mut state, &home, 1);
    assert!(!is_held(&state, &home));
}
