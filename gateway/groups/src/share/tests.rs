use super::*;
use crate::consumer::{JOINING, LEAVING};
use crate::subscriptions::Topic;
use proptest::prelude::*;
use std::ops::Range;
use waybill_types::NodeId;

const ORDERS: TopicId = TopicId([7; 16]);
const LEDGER: LedgerId = LedgerId::new(ORDERS, 0);

/// Batches of 100 bytes, or without records.
struct Batches {
    start: Offset,
    all: Vec<Batch>,
}

impl Batches {
    /// A negative length stands for offsets without records.
    fn of(lengths: &[Offset]) -> Self {
        let mut end = 0;
        let all = lengths.iter().map(|length| {
            end += length.abs();
            Batch { offsets: end - length.abs()..end, bytes: (*length > 0).then_some(100) }
        });
        Batches { start: 0, all: all.collect() }
    }
}

impl Log for Batches {
    fn start(&self) -> Offset {
        self.start
    }

    fn end(&self) -> Offset {
        self.all.last().map_or(0, |last| last.offsets.end)
    }

    fn batch_at(&mut self, offset: Offset) -> Option<Batch> {
        self.all.get(self.all.partition_point(|batch| batch.offsets.end <= offset)).cloned()
    }

    fn offset_at(&mut self, time_ms: u64) -> Option<Offset> {
        Some(time_ms as Offset)
    }
}

/// A group that reads one partition from its start.
struct Fixture {
    group: ShareGroup,
    log: Batches,
    settings: ShareSettings,
    now_ms: u64,
    saved: SharePosition,
}

fn holder(member: &str) -> Holder {
    Holder { member_id: member.to_owned().into(), node: NodeId(1) }
}

fn budget(records: u64, is_exact: bool) -> Budget {
    Budget { records, bytes: u64::MAX, is_exact, is_unused: true }
}

impl Fixture {
    fn new(lengths: &[Offset]) -> Self {
        let limits = Limits::default();
        let saved = SharePosition::at(0);
        let group = ShareGroup::restore(limits, 0, Members::default(), [(LEDGER, saved.clone())].into(), 1);
        Fixture { group, log: Batches::of(lengths), settings: ShareSettings::of(&[], &limits), now_ms: 0, saved }
    }

    fn acquire_within(&mut self, member: &str, mut budget: Budget) -> Vec<(Range<Offset>, u16)> {
        let acquired =
            self.group.acquire(self.now_ms, &holder(member), LEDGER, &mut self.log, &mut budget, &self.settings);
        acquired.into_iter().map(|it| (it.start..it.end, it.delivery_count)).collect()
    }

    fn acquire(&mut self, member: &str, records: u64) -> Vec<(Range<Offset>, u16)> {
        self.acquire_within(member, budget(records, false))
    }

    fn acknowledge(&mut self, member: &str, all: &[(Range<Offset>, Outcome)]) -> Result<(), LockError> {
        let all = all.iter().map(|(it, outcome)| Acknowledgement { start: it.start, end: it.end, outcome: *outcome });
        self.group.acknowledge(self.now_ms, member, LEDGER, &Vec::from_iter(all), &self.settings)
    }

    fn pass(&mut self, ms: u64) {
        self.now_ms += ms;
        self.group.handle_timeout(self.now_ms);
    }

    /// Saves what has changed, and returns what the ledger then has.
    fn save(&mut self) -> &SharePosition {
        let mut save = self.group.take_unsaved("workers", self.now_ms, false);
        self.group.on_saved(save.positions.keys().copied(), true);
        if let Some(position) = save.positions.remove(&LEDGER) {
            self.saved = position;
        }
        &self.saved
    }

    fn change_coordinator(&mut self) {
        let positions = [(LEDGER, self.save().clone())].into();
        self.group = ShareGroup::restore(Limits::default(), self.now_ms, Members::default(), positions, 1);
    }
}

#[test]
fn the_next_coordinator_knows_which_partitions_were_added_until_the_offsets_are_deleted() {
    let mut group = Fixture::new(&[]).group;
    assert!(!group.is_added(LEDGER, 2));
    let members = Members::from_saved(&group.take_unsaved("workers", 0, false).members.unwrap()).unwrap();
    let mut group = ShareGroup::restore(Limits::default(), 0, members, [(LEDGER, SharePosition::at(0))].into(), 2);
    assert_eq!([1, 2].map(|index| group.is_added(LedgerId::new(ORDERS, index), 3)), [false, true]);
    group.forget(ORDERS);
    assert!(!group.is_added(LedgerId::new(ORDERS, 2), 3));
}

#[test]
fn members_get_whole_batches_unless_their_limit_is_exact() {
    let mut it = Fixture::new(&[10, 10, 10, 10, 10]);
    assert_eq!(it.acquire("a", 15), [(0..20, 1)]);
    assert_eq!(it.acquire_within("b", budget(3, true)), [(20..23, 1)]);
    assert_eq!(it.acquire_within("c", Budget { bytes: 1, ..budget(500, false) }), [(23..30, 1)]);
    assert_eq!(it.acquire_within("d", Budget { bytes: 199, ..budget(500, false) }), [(30..40, 1)]);
    assert_eq!(it.acquire("e", 0), []);
    assert!(!it.group.is_unsaved(), "locks are not saved");
}

#[test]
fn each_outcome_moves_its_records_and_the_start_follows() {
    let mut it = Fixture::new(&[10]);
    it.acquire("a", 10);
    let outcomes = [(0..2, Outcome::Accept), (2..4, Outcome::Release), (4..6, Outcome::Reject), (6..7, Outcome::Gap)];
    assert_eq!(it.acknowledge("a", &outcomes), Ok(()));
    assert_eq!((it.save().start(), it.saved.outstanding_from(0)), (2, 5));
    assert_eq!(it.acquire("b", 10), [(2..4, 2)]);
    it.acknowledge("b", &[(2..4, Outcome::Accept)]).unwrap();
    assert_eq!(it.save().start(), 7);
}

#[test]
fn acknowledgements_need_locks_and_apply_together_or_not_at_all() {
    let mut it = Fixture::new(&[5, 5]);
    it.acquire("a", 5);
    it.acquire("b", 5);
    for offsets in [4..6, 5..6, 9..11, 3..Offset::MAX] {
        let refused = it.acknowledge("a", &[(0..1, Outcome::Accept), (offsets, Outcome::Accept)]);
        assert_eq!(refused, Err(LockError::NotAcquired));
    }
    assert!(!it.group.is_unsaved());
    it.settings.may_renew = false;
    assert_eq!(it.acknowledge("a", &[(0..1, Outcome::Renew)]), Err(LockError::NoRenewals));
}

#[test]
fn a_lock_expires_unless_it_is_renewed() {
    let mut it = Fixture::new(&[4]);
    it.acquire("a", 4);
    it.pass(20_000);
    it.acknowledge("a", &[(1..2, Outcome::Renew)]).unwrap();
    assert_eq!(it.group.next_timeout(), Some(30_000));
    it.pass(10_000);
    assert_eq!(it.acknowledge("a", &[(0..1, Outcome::Accept)]), Err(LockError::NotAcquired));
    assert_eq!(it.acquire("b", 10), [(0..1, 2), (2..4, 2)]);
    assert_eq!(it.group.next_timeout(), Some(50_000));
    assert_eq!(it.group.take_failures(), Failures { expired: 3, exhausted: 0 });
}

#[test]
fn a_record_that_crashes_its_readers_takes_no_other_with_it() {
    const FATAL: Offset = 5;
    let mut it = Fixture::new(&[16]);
    let mut attempts = 0;
    while let acquired @ [_, ..] = &it.acquire("a", 500)[..] {
        if acquired.iter().any(|(offsets, _)| offsets.contains(&FATAL)) {
            attempts += 1;
            it.group.release(&holder("a"));
        } else {
            it.acknowledge("a", &Vec::from_iter(acquired.iter().map(|(it, _)| (it.clone(), Outcome::Accept)))).unwrap();
        }
    }
    assert_eq!((attempts, it.group.take_failures().exhausted, it.save().start()), (5, 1, 16));
}

#[test]
fn dead_letters_outlast_their_coordinator_and_retention_until_they_are_written() {
    use waybill_ledger::organisation::DeadLetter::{Exhausted, Rejected};
    let mut it = Fixture::new(&[3]);
    it.settings.has_dead_letters = true;
    it.settings.deliveries_max = 2;
    it.acquire("a", 3);
    it.acknowledge("a", &[(0..1, Outcome::Reject), (1..2, Outcome::Release), (2..3, Outcome::Accept)]).unwrap();
    assert_eq!(it.acquire("a", 3), [(1..2, 2)]);
    it.pass(30_000);
    it.change_coordinator();
    it.log.start = 3;
    assert_eq!(it.acquire("a", 3), []);
    let waiting = it.save().outstanding.iter().map(|it| (it.first, it.deliveries, it.dead_letter));
    assert_eq!(Vec::from_iter(waiting), [(0, 1, Some(Rejected)), (1, 2, Some(Exhausted))]);
    it.group.remove_dead_letters(LEDGER, 0..2);
    assert_eq!(*it.save(), SharePosition::at(3));
}

#[test]
fn a_lowered_limit_applies_to_records_that_have_failed_before() {
    let mut it = Fixture::new(&[3]);
    for _ in 0..2 {
        it.acquire("a", 3);
        it.pass(30_000);
    }
    it.settings.deliveries_max = 2;
    assert_eq!((it.acquire("a", 3), it.group.take_failures().exhausted, it.save().start()), (vec![], 3, 3));
}

#[test]
fn only_locked_records_count_against_the_limit_on_locks() {
    let mut it = Fixture::new(&[1, -(1 << 40), 98, -1, 5, 5, -7]);
    it.settings.locks_max = 100;
    let after = 1 + (1 << 40);
    assert_eq!(it.acquire("slow", 1), [(0..1, 1)]);
    assert_eq!(it.acquire("a", 500), [(after..after + 98, 1), (after + 99..after + 104, 1)]);
    assert_eq!(it.acquire("b", 500), []);
    it.acknowledge("a", &[(after..after + 98, Outcome::Accept)]).unwrap();
    assert_eq!(it.acquire("b", 500), [(after + 104..after + 109, 1)]);
    assert_eq!((it.save().next, it.saved.outstanding.len()), (it.log.end(), 2));
}

#[test]
fn a_long_gap_is_passed_in_steps_and_so_are_batches_that_were_cut_off() {
    let mut it = Fixture::new(&[vec![-1; 5000], vec![3, 1]].concat());
    it.log.all.remove(5000);
    assert_eq!((it.acquire("a", 1), it.save().start()), (vec![], 4096));
    assert_eq!(it.acquire("a", 1), [(5003..5004, 1)]);
}

#[test]
fn the_state_is_bounded_whatever_the_batches() {
    let mut it = Fixture::new(&[1_000_000]);
    assert_eq!(it.acquire("a", 1), [(0..20_000, 1)]);
    it.group.release(&holder("a"));
    it.group.report(&holder("a"), LEDGER, &Unserved { gaps: vec![(900_000, 900_001)], unsent: vec![] });
    assert_eq!((it.acquire("a", 1), it.save().next), (vec![(0..20_000, 2)], 20_000));

    let positions = (0..20).map(|index| (LedgerId::new(ORDERS, index), SharePosition::at(0))).collect();
    let mut group = ShareGroup::restore(Limits::default(), 0, Members::default(), positions, 1);
    let acquired = (0..20).flat_map(|index| {
        group.acquire(0, &holder("a"), LedgerId::new(ORDERS, index), &mut it.log, &mut budget(1, false), &it.settings)
    });
    assert_eq!(acquired.map(|it| it.start.abs_diff(it.end)).sum::<u64>(), GROUP_RECORDS_MAX);
}

#[test]
fn what_a_gateway_cannot_serve_is_no_delivery_and_its_gaps_are_not_read_again() {
    let mut it = Fixture::new(&[100]);
    it.acquire_within("a", budget(4, true));
    it.acquire_within("b", budget(2, true));
    let unserved = Unserved { gaps: vec![(0, 2), (5, 50), (51, 100)], unsent: vec![(3, 5)] };
    it.group.report(&holder("a"), LEDGER, &unserved);
    assert_eq!(it.acquire("c", 500), [(3..4, 1), (50..51, 1)]);
    assert_eq!(it.acknowledge("b", &[(4..5, Outcome::Accept), (5..6, Outcome::Gap)]), Ok(()));
}

#[test]
fn retention_takes_outstanding_records_and_their_acknowledgements_succeed() {
    let mut it = Fixture::new(&[10, 10]);
    it.acquire("a", 10);
    it.log.start = 13;
    assert_eq!(it.acquire("b", 10), [(13..20, 1)]);
    assert_eq!((it.acknowledge("a", &[(0..10, Outcome::Release)]), it.save().start()), (Ok(()), 13));
}

#[test]
fn the_end_of_a_session_releases_only_what_came_through_its_gateway() {
    let mut it = Fixture::new(&[10]);
    it.acquire("a", 10);
    it.group.release(&Holder { node: NodeId(2), ..holder("a") });
    assert_eq!(it.acquire("b", 10), []);
    it.group.release(&holder("a"));
    assert_eq!(it.acquire("b", 10), [(0..10, 2)]);
}

#[test]
fn nothing_is_delivered_before_the_first_position_is_stored() {
    let by_duration = OffsetReset::ByDuration { ms: 2 };
    for (offset_reset, start) in [(OffsetReset::Earliest, 1), (OffsetReset::Latest, 10), (by_duration, 4)] {
        let mut it = Fixture { group: ShareGroup::new(Limits::default()), now_ms: 6, ..Fixture::new(&[10]) };
        it.log.start = 1;
        it.settings.offset_reset = offset_reset;
        it.acquire("a", 10);
        let failed = it.group.take_unsaved("workers", 0, false);
        assert_eq!((it.acquire("a", 10), failed.positions[&LEDGER].start()), (vec![], start));
        it.group.on_saved(failed.positions.into_keys(), false);
        assert!(it.group.take_unsaved("workers", 0, true).positions.is_empty());

        it.acquire("a", 10);
        it.save();
        it.log.all = Batches::of(&[10, 5]).all;
        assert_eq!(it.acquire("a", 50), [(start..15, 1)]);
    }
}

#[test]
fn a_fetch_can_wait_for_enough_bytes() {
    let mut it = Fixture::new(&[5, -1, 5]);
    let has = |it: &mut Fixture, mut bytes| it.group.has_bytes(LEDGER, &mut it.log, &mut bytes);
    assert_eq!([has(&mut it, 200), has(&mut it, 201)], [true, false]);
    it.acquire("a", 1);
    it.group.release(&holder("a"));
    assert!(has(&mut it, 201), "a record that has failed does not wait");
}

/// One topic with this many partitions.
struct Orders(u32);

impl Catalog for Orders {
    fn named(&self, name: &str) -> Option<Topic> {
        (name == "orders").then(|| Topic { name: name.into(), id: ORDERS, partitions: self.0 })
    }

    fn matching(&self, _: &str) -> Vec<Topic> {
        Vec::new()
    }

    fn user(&self) -> String {
        String::new()
    }
}

fn beat(member: impl ToString, epoch: i32) -> ShareHeartbeat {
    let names = (epoch == JOINING).then(|| ["orders".into(), "unknown".into()].into());
    ShareHeartbeat { member_id: member.to_string(), epoch, session_timeout_ms: 45_000, names, ..Default::default() }
}

#[test]
fn every_member_and_every_partition_gets_an_even_part() {
    for (members, partitions) in [(1, 1), (8, 1), (7, 3), (3, 3), (3, 7), (1, 5)] {
        let mut group = ShareGroup::new(Limits::default());
        (0..members).for_each(|member| _ = group.beat(0, beat(member, JOINING), &Orders(partitions)).unwrap());
        let assigned: Vec<_> = group.members().assignments().map(|topics| topics[0].1.clone()).collect();
        let readers = (0..partitions as i32).map(|index| assigned.iter().filter(|its| its.contains(&index)).count());
        for counts in [Vec::from_iter(readers), Vec::from_iter(assigned.iter().map(Vec::len))] {
            let least = *counts.iter().min().unwrap();
            let most = *counts.iter().max().unwrap();
            assert!(least >= 1 && most <= least + 1, "{members} members: {assigned:?}");
        }
    }
}

#[test]
fn members_hear_of_changes_also_after_a_lost_response_and_a_new_coordinator() {
    let limits = Limits { share_members_max: 2, ..Limits::default() };
    let mut group = ShareGroup::new(limits);
    let tell = |group: &mut ShareGroup, now_ms, beat, partitions| {
        let told = group.beat(now_ms, beat, &Orders(partitions))?;
        Ok((told.epoch, told.assignment.map(|its| its.len())))
    };
    assert_eq!(tell(&mut group, 0, beat("a", JOINING), 4), Ok((1, Some(4))));
    assert_eq!(tell(&mut group, 0, beat("b", JOINING), 4), Ok((2, Some(2))));
    assert_eq!(tell(&mut group, 0, beat("c", JOINING), 4), Err(GroupError::Full));
    assert_eq!(tell(&mut group, 0, beat("a", 1), 4), Ok((2, Some(2))));

    let members = Members::from_saved(&group.take_unsaved("workers", 0, false).members.unwrap()).unwrap();
    let mut group = ShareGroup::restore(limits, 40_000, members, BTreeMap::new(), 1);
    assert_eq!(tell(&mut group, 50_000, beat("a", 1), 4), Ok((2, Some(2))));
    assert_eq!(tell(&mut group, 50_000, beat("a", 2), 4), Ok((2, None)));
    assert!(!group.is_unsaved(), "a heartbeat alone is not written");
    assert_eq!(tell(&mut group, 50_000, beat("a", 9), 4), Err(GroupError::FencedEpoch));
    assert_eq!(tell(&mut group, 60_000, beat("a", 2), 6), Ok((3, Some(3))));
    group.handle_timeout(85_000);
    assert_eq!(tell(&mut group, 85_000, beat("b", 2), 6), Err(GroupError::UnknownMember));
    assert_eq!(tell(&mut group, 85_000, beat("a", 3), 6), Ok((4, Some(6))));

    assert_eq!(group.reset(&[(LEDGER, 3)]), Err(GroupError::NotEmpty));
    assert_eq!(tell(&mut group, 85_000, beat("a", LEAVING), 6), Ok((LEAVING, None)));
    assert_eq!((group.reset(&[(LEDGER, 3)]), group.forget(ORDERS), group.forget(ORDERS)), (Ok(()), true, false));
}

#[derive(Clone, Debug)]
enum Step {
    Acquire(usize, u64, bool),
    /// For some of the member's records, chosen by these bits.
    Acknowledge(usize, u64, Outcome),
    Close(usize),
    Pass(u64),
    ChangeCoordinator,
}

fn step() -> impl Strategy<Value = Step> {
    let outcome = prop::sample::select(&[Outcome::Accept, Outcome::Release, Outcome::Reject, Outcome::Renew][..]);
    prop_oneof![
        6 => (0..3_usize, 1..20_u64, any::<bool>()).prop_map(|(member, count, exact)| Step::Acquire(member, count, exact)),
        6 => (0..3_usize, any::<u64>(), outcome).prop_map(|(member, bits, it)| Step::Acknowledge(member, bits, it)),
        1 => (0..3_usize).prop_map(Step::Close),
        2 => (0..25_000_u64).prop_map(Step::Pass),
        1 => Just(Step::ChangeCoordinator),
    ]
}

/// One record, as a model that is too simple to be wrong has it.
#[derive(Clone, Copy, Default)]
struct Record {
    is_done: bool,
    failures: u16,
    /// The member, and when its lock expires.
    lock: Option<(usize, u64)>,
}

impl Record {
    fn fail(&mut self) {
        *self = Record { is_done: self.failures + 1 == 5, failures: self.failures + 1, lock: None };
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(932), ..ProptestConfig::with_cases(300) })]

    #[test]
    fn no_record_is_lost_shared_or_delivered_after_its_end(
        lengths in prop::collection::vec(prop_oneof![3 => 1..12_i64, 1 => -5..0_i64], 1..12),
        steps in prop::collection::vec(step(), 0..80),
    ) {
        let mut it = Fixture::new(&lengths);
        let offsets = it.log.all.iter().filter(|batch| batch.bytes.is_some()).flat_map(|batch| batch.offsets.clone());
        let mut model: BTreeMap<_, _> = offsets.map(|offset| (offset, Record::default())).collect();
        let draining = [Step::Acquire(0, 500, false), Step::Acknowledge(0, u64::MAX, Outcome::Accept)];
        let ending = [Step::Pass(30_000)].into_iter().chain(draining.into_iter().cycle().take(2 * model.len() + 2));
        for step in steps.into_iter().chain(ending) {
            let is_of = |member, record: &Record| record.lock.is_some_and(|(holder, _)| holder == member);
            match step {
                Step::Acquire(member, count, is_exact) => {
                    for (offsets, delivery_count) in it.acquire_within(&member.to_string(), budget(count, is_exact)) {
                        for offset in offsets {
                            let record = model.get_mut(&offset).expect("no gap is delivered");
                            prop_assert!(!record.is_done && record.lock.is_none());
                            prop_assert_eq!(delivery_count, record.failures + 1);
                            record.lock = Some((member, it.now_ms + 30_000));
                        }
                    }
                }
                Step::Acknowledge(member, bits, outcome) => {
                    let chosen = model.iter_mut().filter(|(at, record)| is_of(member, record) && bits >> (**at % 64) & 1 == 1);
                    let mut sent = Vec::new();
                    for (offset, record) in chosen {
                        sent.push((*offset..offset + 1, outcome));
                        match outcome {
                            Outcome::Release => record.fail(),
                            Outcome::Renew => record.lock = Some((member, it.now_ms + 30_000)),
                            _ => (record.is_done, record.lock) = (true, None),
                        }
                    }
                    prop_assert_eq!(it.acknowledge(&member.to_string(), &sent), Ok(()));
                }
                Step::Close(member) => {
                    it.group.release(&holder(&member.to_string()));
                    model.values_mut().filter(|record| is_of(member, record)).for_each(Record::fail);
                }
                Step::Pass(ms) => {
                    it.pass(ms);
                    let has_expired = |record: &&mut Record| record.lock.is_some_and(|(_, at_ms)| at_ms <= it.now_ms);
                    model.values_mut().filter(has_expired).for_each(Record::fail);
                }
                Step::ChangeCoordinator => {
                    it.change_coordinator();
                    model.values_mut().for_each(|record| record.lock = None);
                }
            }
            let first_open = model.iter().find(|(_, record)| !record.is_done).map_or(it.log.end(), |(offset, _)| *offset);
            prop_assert!(it.save().start() <= first_open);
        }
        prop_assert!(model.values().all(|record| record.is_done));
        prop_assert_eq!(it.save().clone(), SharePosition::at(it.log.end()));
        prop_assert_eq!((it.group.outstanding, it.group.next_timeout()), (0, None));
    }
}
