//! In these tests, acme sequences the system ledger alone, and its takeover leaves out what globex has decided.
//!
//! They follow globex's decisions from the lost history into the new one, and try to abuse the entry that repeats a
//! topic.

use super::*;
use waybill_ledger::fixture::{anchored, rooted};
use waybill_ledger::state_machine::decisions::{DecisionStep, Decisions, LostChange};
use waybill_ledger::state_machine::{LeftOutLeaf, ORDERING, Topic};
use waybill_types::access::{AlterAccess, AlterSettings, Grant, PartnerOperation};
use waybill_types::entry::{CreateTopic, RepeatTopic};
use waybill_types::{NodeId, Rejection};

const GLOBEX: u32 = 2;
const INITECH: u32 = 3;

/// The system ledger as acme's backup has it, followed by these changes of globex.
fn history(rules: Rules, changes: &[fn(&SystemState) -> SystemChange]) -> Chain {
    let mut system = Chain::system(&Genesis { rules, system_replicas: vec![NodeId(1)], ..rooted() });
    system.certify(&[0]);
    for change in changes {
        let change = change(&state(&system));
        assert_eq!(submit(&mut system, GLOBEX, change.clone()), Outcome::Recorded, "{change:?}");
    }
    system
}

fn taken_over(mut system: Chain) -> Chain {
    let outcome = system.execute(START_MS, vec![(11, vec![system.takeover("acme", |_| {})])])[0];
    assert_eq!(outcome, Outcome::Appended { base_offset: 0 });
    system.certify(&[0]);
    system
}

fn submit(system: &mut Chain, node: u32, change: SystemChange) -> Outcome {
    let time_ms = START_MS + 1_000 * system.blocks.len() as u64;
    let outcome = system.execute(time_ms, vec![(node, vec![LedgerEntry::System(change)])])[0];
    system.certify(&[0]);
    outcome
}

fn state(system: &Chain) -> SystemState {
    let mut state = None;
    SystemState::replay(&mut state, &system.leaves);
    state.unwrap()
}

fn orders(system: &Chain) -> Arc<Topic> {
    state(system).topic(ORDERS).unwrap().clone()
}

fn create(state: &SystemState) -> SystemChange {
    let partitions = vec![vec![NodeId(GLOBEX)]];
    SystemChange::CreateTopic(CreateTopic {
        name: "orders".into(),
        id: ORDERS,
        beginnings: state.beginnings(&org("globex"), None, &partitions),
        partitions,
        readers: Vec::new(),
        writers: Vec::new(),
        settings: vec![(ORDERING.into(), "owner".into())],
    })
}

fn enlarge(state: &SystemState) -> SystemChange {
    let topic = state.topic(ORDERS).unwrap();
    let added = vec![vec![NodeId(GLOBEX)]];
    let beginnings = state.beginnings(&org("globex"), Some(topic), &added);
    SystemChange::AddPartitions(topic.with_added_partitions(added, beginnings))
}

fn retain(time_ms: &str) -> SystemChange {
    let changes = vec![("retention.ms".into(), Some(time_ms.into()))];
    SystemChange::AlterSettings(AlterSettings { topic: ORDERS, changes })
}

fn grant() -> Vec<Grant> {
    let partner = Some(org("acme"));
    vec![Grant { topics: "orders".into(), partner, operation: PartnerOperation::Read, allow: true, until_ms: None }]
}

/// Notes globex's entries in a history.
fn note(decisions: &mut Decisions, system: &Chain) {
    let global = anchored(Archive::temporary(), &[system]);
    let mut search = DecisionSearch::default();
    while let Some(step) = global.next_decisions(&org("globex"), decisions, &mut search).unwrap() {
        decisions.apply(DecisionStep::from_bytes(&step.to_bytes()).unwrap());
    }
    assert_eq!(Decisions::from_bytes(&decisions.to_bytes()).as_ref(), Ok(&*decisions));
}

fn noted(system: &Chain) -> Decisions {
    let mut decisions = Decisions::default();
    note(&mut decisions, system);
    decisions
}

fn lost_in(system: &Chain, decisions: &Decisions) -> Vec<LostChange> {
    decisions.lost(&anchored(Archive::temporary(), &[system]).lineage()).changes
}

/// The entry that repeats the one topic which `kept` lacks.
fn repetition(lost: &Chain, kept: &Chain) -> RepeatTopic {
    match &lost_in(kept, &noted(lost))[..] {
        [LostChange { change: SystemChange::RepeatTopic(repeat), .. }] => RepeatTopic::clone(repeat),
        other => panic!("{other:?}"),
    }
}

fn repeat(system: &mut Chain, node: u32, repeat: &RepeatTopic) -> Outcome {
    submit(system, node, SystemChange::RepeatTopic(Box::new(repeat.clone())))
}

#[test]
fn a_repeated_creation_or_addition_begins_the_same_ledgers() {
    let lost = history(Rules::NEWEST, &[create, enlarge]);
    for backed_up in [&[][..], &[create as fn(&SystemState) -> SystemChange]] {
        let mut kept = taken_over(history(Rules::NEWEST, backed_up));
        let entry = repetition(&lost, &kept);
        assert_eq!(repeat(&mut kept, GLOBEX, &entry), Outcome::Recorded);
        assert_eq!(orders(&kept).partitions.len(), 2);
        for ledger in orders(&lost).ledgers() {
            let [before, after] = [&lost, &kept].map(|system| Chain::partition(&system.genesis, system, ledger));
            assert_eq!((before.cluster, before.membership), (after.cluster, after.membership));
        }
        assert_eq!(repeat(&mut kept, GLOBEX, &entry), Outcome::Rejected(Rejection::AlreadyRecorded));
    }
}

#[test]
fn no_owner_can_invent_a_beginning_or_change_who_sequences() {
    fn change_proof(entry: &mut RepeatTopic, change: fn(&mut LeftOutLeaf)) {
        let mut proof = LeftOutLeaf::from_bytes(&entry.proof).unwrap();
        change(&mut proof);
        entry.proof = proof.to_bytes();
    }
    type Forgery = fn(&mut RepeatTopic);
    let forgeries: [(&str, Forgery); 9] = [
        ("other replicas", |entry| entry.topic.partitions[0] = vec![NodeId(1)]),
        ("a further partition", |entry| entry.topic.partitions.push(vec![NodeId(GLOBEX)])),
        ("an earlier creation", |entry| entry.created_ms -= 1),
        ("another name", |entry| entry.topic.name = "invoices".into()),
        ("another id", |entry| entry.topic.id = TopicId([1; 16])),
        ("another ordering from now on", |entry| entry.settings = vec![(ORDERING.into(), "network".into())]),
        ("no proof", |entry| entry.proof = Bytes::new()),
        ("no signature", |entry| change_proof(entry, |proof| proof.certified.certificate.signatures.clear())),
        ("a leaf that was never certified", |entry| {
            entry.created_ms -= 1;
            change_proof(entry, |proof| proof.certified.leaf.time_ms -= 1);
        }),
    ];
    let mut kept = taken_over(history(Rules::NEWEST, &[]));
    let honest = repetition(&history(Rules::NEWEST, &[create]), &kept);
    for (name, forge) in forgeries {
        let mut entry = honest.clone();
        forge(&mut entry);
        assert!(matches!(repeat(&mut kept, GLOBEX, &entry), Outcome::Rejected(_)), "{name}");
    }
    assert!(matches!(repeat(&mut kept, INITECH, &honest), Outcome::Rejected(_)), "another owner");
    assert_eq!(repeat(&mut kept, GLOBEX, &honest), Outcome::Recorded);
}

#[test]
fn only_what_a_takeover_has_left_out_can_be_repeated_and_a_deletion_is_final() {
    let lost = history(Rules::NEWEST, &[create]);
    let mut kept = taken_over(history(Rules::NEWEST, &[]));
    let entry = repetition(&lost, &kept);
    let mut without_takeover = history(Rules::NEWEST, &[]);
    assert!(matches!(repeat(&mut without_takeover, GLOBEX, &entry), Outcome::Rejected(_)));

    assert_eq!(repeat(&mut kept, GLOBEX, &entry), Outcome::Recorded);
    assert_eq!(submit(&mut kept, GLOBEX, SystemChange::DeleteTopic(ORDERS)), Outcome::Recorded);
    assert_eq!(repeat(&mut kept, GLOBEX, &entry), Outcome::Rejected(Rejection::UnknownTopic));
    assert!(!Rules::FOURTH.allow(&LedgerEntry::System(SystemChange::RepeatTopic(Box::new(entry)))));
}

#[test]
fn only_the_newest_decision_about_each_subject_is_lost_until_it_is_published_again() {
    let changes: [fn(&SystemState) -> SystemChange; 5] = [
        create,
        |_| retain("1000"),
        |_| SystemChange::AlterAccess(AlterAccess { removed: Vec::new(), added: grant() }),
        |_| retain("-1"),
        |_| SystemChange::AlterAccess(AlterAccess { removed: grant(), added: Vec::new() }),
    ];
    let lost = history(Rules::NEWEST, &changes);
    let mut decisions = noted(&lost);
    assert_eq!(lost_in(&lost, &decisions), []);
    assert_eq!(lost_in(&history(Rules::NEWEST, &changes[..1]), &decisions), [], "a copy that is behind loses nothing");
    assert_eq!(lost_in(&taken_over(history(Rules::NEWEST, &changes)), &decisions), []);

    let mut kept = taken_over(history(Rules::NEWEST, &changes[..3]));
    let again = Vec::from_iter(lost_in(&kept, &decisions).into_iter().map(|lost| lost.change));
    assert_eq!(again, [changes[3](&state(&kept)), changes[4](&state(&kept))]);
    for change in again {
        assert_eq!(submit(&mut kept, GLOBEX, change), Outcome::Recorded);
    }
    note(&mut decisions, &kept);
    assert_eq!(lost_in(&kept, &decisions), []);
}

#[test]
fn decisions_from_a_backup_are_marked_until_the_operator_confirms() {
    let mut decisions = noted(&history(Rules::NEWEST, &[create]));
    let kept = taken_over(history(Rules::NEWEST, &[]));
    let is_inherited = |decisions: &Decisions| lost_in(&kept, decisions)[0].is_inherited;
    assert!(!is_inherited(&decisions));
    decisions.inherit();
    assert!(is_inherited(&decisions));
    decisions.apply(DecisionStep::Confirm);
    assert!(!is_inherited(&decisions));
}
