//! These tests teach the detector a regular pattern, and then check what it reports when the pattern changes.
//!
//! In that pattern, a partner pulls 10 MB in each office hour from Monday to Friday.

mod replay;
mod shortfalls;

use crate::*;
use replay::{Exchange, Kind, Outcome, Random};
use waybill_types::codec::Reader;
use waybill_types::{OrgId, TopicId};

const MB: u64 = 1_000_000;
const DAY: u64 = 24;
const WEEK: u64 = 7 * DAY;

fn series(subject: &str, topic: u8, signal: Signal) -> Series {
    Series { subject: Subject::parse(subject).unwrap(), topic: Some(TopicId([topic; 16])), signal }
}

fn pulls() -> Series {
    series("Org:globex", 1, Signal::PulledBytes)
}

fn office(hour: u64) -> u64 {
    if hour % WEEK < 5 * DAY && (8..18).contains(&(hour % DAY)) { 10 * MB } else { 0 }
}

/// Hour 0 is a Monday's midnight.
struct Run {
    detector: Detector,
    hour: u64,
}

impl Run {
    fn after(hours: u64) -> Self {
        let mut run = Run { detector: Detector::new(THRESHOLD, 0), hour: 0 };
        assert_eq!(run.pass(hours, office), []);
        run
    }

    fn pass(&mut self, hours: u64, pulled: impl Fn(u64) -> u64) -> Vec<Anomaly> {
        let mut anomalies = Vec::new();
        for _ in 0..hours {
            anomalies.extend(self.add(&pulls(), pulled(self.hour)));
            self.hour += 1;
            anomalies.extend(self.detector.advance(self.hour * HOUR_MS));
        }
        anomalies
    }

    fn add(&mut self, series: &Series, amount: u64) -> Option<Anomaly> {
        self.detector.observe(series, Tally::of(amount)).unwrap()
    }

    fn expect_now(&mut self) -> bool {
        self.detector.expect(&pulls(), self.hour * HOUR_MS, self.hour * HOUR_MS + 1)
    }
}

#[test]
fn nothing_is_judged_in_the_first_two_weeks() {
    assert_eq!(Run::after(2 * WEEK - 3).add(&pulls(), 1_000_000 * MB), None);
    assert!(Run::after(2 * WEEK).add(&pulls(), 1_000_000 * MB).is_some());
}

#[test]
fn a_busy_hour_at_noon_is_unusual_at_night_and_on_sunday() {
    for (hour, is_unusual) in [(DAY + 12, false), (DAY + 3, true), (6 * DAY + 12, true)] {
        assert_eq!(Run::after(3 * WEEK + hour).add(&pulls(), 20 * MB).is_some(), is_unusual, "hour {hour}");
    }
}

#[test]
fn an_anomaly_has_its_value_and_range_and_is_repeated_when_it_has_doubled() {
    let mut run = Run::after(3 * WEEK + 12);
    let Excess { window, value, usual } = run.add(&pulls(), 100 * MB).unwrap().excess;
    assert_eq!((window, value), (Window::Hour, 100e6));
    assert!((usual.typical / 10e6 - 1.0).abs() < 0.001 && 10e6 < usual.high && usual.high < 100e6, "{usual:?}");
    assert_eq!(run.add(&pulls(), 99 * MB), None);
    assert_eq!(run.add(&pulls(), MB).unwrap().excess.value, 200e6);
    assert_eq!(run.pass(1, |_| 0), []);
    assert_eq!(run.pass(2 * WEEK, office), [], "it is over, and has not spoilt the model");
}

#[test]
fn somewhat_more_in_every_hour_shows_in_the_sum_of_a_day() {
    let mut run = Run::after(3 * WEEK);
    let anomalies = run.pass(5 * DAY, |hour| office(hour) + 5 * MB);
    assert!(!anomalies.is_empty() && anomalies.iter().all(|anomaly| anomaly.excess.window == Window::Day));
}

#[test]
fn a_holiday_and_a_change_of_clocks_are_not_unusual() {
    let mut run = Run::after(3 * WEEK);
    assert_eq!(run.pass(DAY, |_| 0), []);
    assert_eq!(run.pass(2 * WEEK, |hour| office(hour + 1)), []);
}

#[test]
fn what_is_marked_as_expected_may_come_again_at_that_time_of_day_but_not_much_larger() {
    let mut run = Run::after(3 * WEEK + 3);
    assert!(run.add(&pulls(), 100 * MB).is_some());
    assert_eq!((run.expect_now(), run.expect_now()), (true, false));
    assert_eq!(run.add(&pulls(), 400 * MB), None, "it may finish");
    assert_eq!(run.pass(DAY, office), []);
    assert_eq!(run.add(&pulls(), 500 * MB), None);
    assert_eq!(run.pass(DAY, office), []);
    assert!(run.add(&pulls(), 2000 * MB).is_some());
    run.pass(18, office);
    assert!(run.add(&pulls(), 500 * MB).is_some(), "in the evening");
}

#[test]
fn an_expected_change_that_goes_on_is_not_reported_again() {
    let mut run = Run::after(3 * WEEK + 3);
    assert!(run.add(&pulls(), 100 * MB).is_some() && run.expect_now());
    assert_eq!(run.pass(1, |_| 0), []);
    assert_eq!(run.pass(6 * WEEK, |_| 100 * MB), []);
}

#[test]
fn a_known_user_or_any_partner_on_a_known_topic_is_judged_at_once() {
    let mut run = Run::after(0);
    run.add(&series("User:alice", 2, Signal::ReadBytes), 1);
    run.pass(3 * WEEK, office);
    for (subject, topic, is_judged) in
        [("User:alice", 1, true), ("User:alice", 3, false), ("User:bob", 1, false), ("Org:initech", 1, true)]
    {
        let anomaly = run.add(&series(subject, topic, Signal::ReadBytes), 100 * MB);
        assert_eq!(anomaly.is_some(), is_judged, "{subject} on {topic}");
    }
    run.detector.restart(&pulls()).unwrap();
    assert_eq!(run.add(&pulls(), 100 * MB), None);
}

#[test]
fn sizes_are_judged_both_ways_and_delays_one_way_when_their_hour_ends() {
    for (signal, mean, is_unusual) in [
        (Signal::RecordBytes, 10_000, true),
        (Signal::RecordBytes, 1_000_000, true),
        (Signal::RecordBytes, 105_000, false),
        (Signal::ReceiveDelay, 10, false),
        (Signal::ReceiveDelay, 1_000_000, true),
    ] {
        let means = series("Topic", 1, signal);
        let past = (0..3 * WEEK).map(|hour| (hour * HOUR_MS, means.clone(), 100_000)).collect();
        let mut detector = Detector::from_history(THRESHOLD, past, 3 * WEEK * HOUR_MS).unwrap();
        for (hour, is_unusual) in [(3 * WEEK + 1, is_unusual), (3 * WEEK + 2, false)] {
            assert_eq!(detector.observe(&means, Tally { sum: mean * 10, count: 10 }), Ok(None));
            assert_eq!(detector.advance(hour * HOUR_MS).len(), usize::from(is_unusual), "{signal:?} {mean}");
            assert_eq!(detector.expect(&means, hour * HOUR_MS, hour * HOUR_MS), is_unusual);
        }
    }
}

#[test]
fn an_imported_history_judges_only_the_signals_that_it_has() {
    let past = (0..3 * WEEK).filter(|hour| office(*hour) > 0).map(|hour| (hour * HOUR_MS, pulls(), office(hour)));
    let mut detector = Detector::from_history(THRESHOLD, past.rev().collect(), (3 * WEEK + 3) * HOUR_MS).unwrap();
    assert!(detector.observe(&pulls(), Tally::of(20 * MB)).unwrap().is_some());
    assert_eq!(detector.observe(&series("Org:globex", 1, Signal::SentBytes), Tally::of(100 * MB)), Ok(None));
}

#[test]
fn an_outage_and_a_wrong_clock_keep_the_weeks_in_step() {
    let mut run = Run::after(3 * WEEK);
    for hour in [4 * WEEK + 5, 4 * WEEK + 3 * DAY + 17, 4 * WEEK + 9] {
        run.hour = hour;
        run.detector.advance(hour * HOUR_MS);
    }
    assert_eq!(run.pass(WEEK + 18, office), []);
    assert!(run.add(&pulls(), 20 * MB).is_some());
}

#[test]
fn memory_is_bounded_and_idle_series_make_room() {
    let mut detector = Detector::new(THRESHOLD, 0);
    let of = |number: usize| Series {
        subject: Subject::Partner(OrgId::new(&number.to_string()).unwrap()),
        topic: None,
        signal: Signal::KeyChanges,
    };
    (0..SERIES_MAX).for_each(|number| assert_eq!(detector.observe(&of(number), Tally::of(1)), Ok(None)));
    assert_eq!(detector.observe(&of(SERIES_MAX), Tally::of(1)), Err(Full));
    detector.retain(|series| *series == of(0));
    detector.advance((HISTORY_HOURS as u64 + 1) * HOUR_MS);
    assert_eq!(detector.statuses().count(), 0);

    let mut run = Run::after(0);
    run.pass(20 * WEEK, |hour| if hour % 5 == 0 { hour * hour * hour * 1000 } else { 1 });
    let mut state = Vec::new();
    run.detector.encode(&mut state);
    assert!(state.len() < 3500, "{} bytes", state.len());
}

#[test]
fn a_decoded_state_is_the_same_and_a_damaged_one_never_panics() {
    let mut run = Run::after(3 * WEEK + 3);
    assert!(run.add(&pulls(), 100 * MB).is_some() && run.expect_now());
    let mut state = Vec::new();
    run.detector.encode(&mut state);
    let decode = |state: Vec<u8>| Detector::decode(&mut Reader::new(state.into()), THRESHOLD);
    assert_eq!(decode(state.clone()), Ok(run.detector));
    let mut random = Random::new(1);
    for _ in 0..3000 {
        let mut damaged = state.clone();
        let at = random.below(state.len());
        damaged.iter_mut().skip(at).take(1 + random.below(8)).for_each(|byte| *byte = [0, 1, 255][random.below(3)]);
        if let Ok(mut detector) = decode(damaged) {
            let _ = detector.observe(&pulls(), Tally::of(u64::MAX));
            detector.advance((run.hour + 2) * HOUR_MS);
        }
    }
}

/// Nothing was tuned on these seeds. A change that does worse here has to show better figures in
/// `docs/reference/benchmarks.md`.
#[test]
fn the_model_keeps_its_results_on_synthetic_weeks() {
    let mut outcome = Outcome::default();
    for exchange in (1000..1004).map(Exchange::generate) {
        outcome.add(&exchange, &exchange.detect());
    }
    let found = Kind::ALL.map(|kind| outcome.found(kind));
    let told = format!("{found:?} of 8 each, {} false alarms a week", outcome.false_alarms_a_week());
    println!("{told}");
    assert!(found.iter().zip([7, 2, 2, 4, 8]).all(|(found, least)| *found >= least), "{told}");
    assert!(outcome.false_alarms_a_week() <= 2.0, "{told}");
}
