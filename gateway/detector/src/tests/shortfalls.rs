//! These tests check which shortfalls are reported when a partner's feed runs for five weeks and then stops or shrinks.

use super::replay::Random;
use super::{DAY, MB, WEEK, office, series};
use crate::*;

const CHANGE: u64 = 5 * WEEK;

/// The ends of the hours at which a shortfall is reported, counted from the change, which is on a Monday's midnight.
fn reported(hours: u64, mut bytes: impl FnMut(u64) -> u64) -> Vec<i64> {
    let mut detector = Detector::new(THRESHOLD, 0);
    let feed = series("Org:globex", 1, Signal::SentBytes);
    let run = |hour: &u64| {
        detector.observe(&feed, Tally::of(bytes(*hour))).unwrap();
        detector.advance((hour + 1) * HOUR_MS);
        detector.shortfalls().next().is_some()
    };
    (0..hours).filter(run).map(|hour| hour as i64 + 1 - CHANGE as i64).collect()
}

fn nightly(hour: u64, at: u64) -> u64 {
    if hour % DAY == at { 50 * MB } else { 0 }
}

#[test]
fn a_feed_that_stops_is_reported_within_hours_and_not_every_day() {
    let steady = reported(CHANGE + WEEK, |hour| if hour < CHANGE { MB } else { 0 });
    assert_eq!(steady.first(), Some(&3));
    assert!(steady.last() < Some(&48), "{steady:?}");

    let in_office = reported(CHANGE + DAY, |hour| if hour < CHANGE { office(hour) } else { 0 });
    assert_eq!(in_office.first(), Some(&11));
    let job = reported(CHANGE + DAY, |hour| if hour < CHANGE { nightly(hour, 2) } else { 0 });
    assert_eq!(job.first(), Some(&4));
}

#[test]
fn a_feed_is_back_when_it_delivers_again_and_not_when_it_is_no_longer_reported() {
    let mut detector = Detector::new(THRESHOLD, 0);
    let feed = series("Org:globex", 1, Signal::SentBytes);
    let mut found = None;
    let mut is_back = |hour: &u64| {
        let is_stopped = (CHANGE..CHANGE + 3 * DAY).contains(hour);
        detector.observe(&feed, Tally::of(if is_stopped { MB / 100 } else { MB })).unwrap();
        detector.advance((hour + 1) * HOUR_MS);
        found = detector.shortfalls().next().map(|(_, shortfall)| shortfall).or(found);
        found.zip(detector.last_hours().next()).is_some_and(|(shortfall, (_, amount))| shortfall.is_ended_by(amount))
    };
    assert_eq!((0..CHANGE + WEEK).find(&mut is_back), Some(CHANGE + 3 * DAY));
}

#[test]
fn a_feed_that_falls_to_a_tenth_is_reported_and_one_that_halves_is_not() {
    let shrunk = |divisor: u64| reported(CHANGE + DAY, |hour| office(hour) / if hour < CHANGE { 1 } else { divisor });
    assert!(!shrunk(10).is_empty());
    assert_eq!(shrunk(2), [0; 0]);
}

#[test]
fn weekends_and_a_change_of_the_clocks_are_no_shortfall() {
    assert_eq!(reported(CHANGE + WEEK, |hour| office(hour + u64::from(hour >= CHANGE))), [0; 0]);
    for at in [1, 3] {
        assert_eq!(reported(CHANGE + WEEK, |hour| nightly(hour, if hour < CHANGE { 2 } else { at })), [0; 0]);
    }
}

#[test]
fn a_feed_that_comes_at_random_is_not_reported_for_its_lulls() {
    let mut random = Random::new(1);
    // From one batch a week to sixty an hour.
    for one_in in [10_000, 1_500, 300, 100, 30, 10, 3, 1] {
        let batches = |_| (0..60).filter(|_| random.below(one_in) == 0).count() as u64 * 1_000;
        assert_eq!(reported(8 * WEEK, batches), [0; 0], "one minute in {one_in}");
    }
}

#[test]
fn hours_in_which_no_detector_ran_are_no_shortfall() {
    let mut detector = Detector::new(THRESHOLD, 0);
    let feed = series("Org:globex", 1, Signal::SentBytes);
    for hour in (0..CHANGE).chain([CHANGE + 9]) {
        detector.advance(hour * HOUR_MS);
        detector.observe(&feed, Tally::of(MB)).unwrap();
    }
    assert_eq!(detector.shortfalls().count(), 0);
}
