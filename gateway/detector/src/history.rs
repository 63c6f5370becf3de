//! This module stores five weeks of one series' hourly values, and computes their medians.

use std::collections::VecDeque;
use waybill_types::codec::{Codec, DecodeError, Reader};

pub(crate) const DAY_HOURS: usize = 24;
pub(crate) const WEEK_HOURS: usize = 7 * DAY_HOURS;
/// How many weeks are compared. The median of five weeks is not affected by two odd ones.
const WEEKS: usize = 5;
/// The fewest weeks from which a median is taken. With only one, a single odd hour would become the standard.
const WEEKS_MIN: usize = 2;
pub(crate) const HOURS_MAX: usize = WEEKS * WEEK_HOURS + DAY_HOURS;
/// How many hours before and after an hour count as the same time of the week. A job may be late just when the clocks
/// have changed.
const SLACK_HOURS: usize = 2;

/// A value is stored as `ln(1 + value)`, in steps of 0.1 %.
const STEPS_PER_UNIT: f64 = 1024.0;
/// The marker for an hour in which no detector ran, or whose mean had too few amounts.
const UNKNOWN: u16 = u16::MAX;

/// The values of past hours, the newest last.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct History(VecDeque<u16>);

/// The extremes of a typical week.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Extremes {
    pub lowest_hour: f64,
    pub highest_hour: f64,
    pub highest_day: f64,
}

impl History {
    /// Creates a history of this many hours in which nothing happened.
    pub fn of_zeros(hours: usize) -> Self {
        History(vec![0; hours.min(HOURS_MAX)].into())
    }

    pub fn hours(&self) -> usize {
        self.0.len()
    }

    /// Returns whether the history has its full length and shows no activity at all, so that the series can be
    /// forgotten.
    pub fn has_lapsed(&self) -> bool {
        self.hours() == HOURS_MAX && self.0.iter().rev().all(|step| matches!(*step, 0 | UNKNOWN))
    }

    pub fn push(&mut self, value: Option<f64>) {
        if self.hours() == HOURS_MAX {
            self.0.pop_front();
        } else if self.hours() == self.0.capacity() {
            self.0.reserve_exact(WEEK_HOURS.min(HOURS_MAX - self.hours()));
        }
        self.0.push_back(value.map_or(UNKNOWN, |value| (value.ln_1p() * STEPS_PER_UNIT).round() as u16));
    }

    /// Forgets the newest hours.
    pub fn rewind(&mut self, hours: usize) {
        self.0.truncate(self.hours().saturating_sub(hours));
    }

    /// The highest value around the coming hour in a typical week. None while there are too few weeks.
    pub fn typical_hour(&self) -> Option<f64> {
        median(|ago| (ago - SLACK_HOURS..=ago + SLACK_HOURS).filter_map(|ago| self.step(ago)).max().map(value))
    }

    /// Returns the typical sum of the 24 hours that end with the coming one, widened by one hour at each end. It is
    /// `None` while there are too few weeks.
    pub fn typical_day(&self) -> Option<f64> {
        median(|ago| {
            let known = (ago - 1..=ago + DAY_HOURS).filter_map(|ago| self.step(ago));
            let (hours, sum) = known.fold((0, 0.0), |(hours, sum), step| (hours + 1, sum + value(step)));
            (hours >= DAY_HOURS).then_some(sum)
        })
    }

    /// Returns the extremes of a typical week, from the weeks that ended at the last midnight, `since_midnight` hours
    /// ago.
    pub fn extremes(&self, since_midnight: usize) -> Option<Extremes> {
        let known =
            |ago: usize, hours: usize| (0..hours).filter_map(move |hour| self.step(since_midnight + ago - hour));
        let highest_day = |ago: usize| {
            known(ago, WEEK_HOURS).next()?;
            let hours: Vec<_> =
                (0..WEEK_HOURS).map(|hour| self.step(since_midnight + ago - hour).map_or(0.0, value)).collect();
            let first: f64 = hours[..DAY_HOURS].iter().sum();
            let slide =
                |(sum, highest): (f64, f64), (old, new): (&f64, &f64)| (sum - old + new, highest.max(sum - old + new));
            Some(hours.iter().zip(&hours[DAY_HOURS..]).fold((first, first), slide).1)
        };
        Some(Extremes {
            lowest_hour: -median(|ago| known(ago, WEEK_HOURS).min().map(|step| -value(step)))?,
            highest_hour: median(|ago| known(ago, WEEK_HOURS).max().map(value))?,
            highest_day: median(highest_day)?,
        })
    }

    /// Each hour's value, if it is known.
    pub fn newest_first(&self) -> impl Iterator<Item = Option<f64>> {
        (1..=self.hours()).map(|ago| self.step(ago).map(value))
    }

    /// Returns the stored value from `ago` hours back, if it is known. The newest hour is 1.
    fn step(&self, ago: usize) -> Option<u16> {
        self.0.get(self.hours().checked_sub(ago)?).copied().filter(|step| *step != UNKNOWN)
    }
}

fn value(step: u16) -> f64 {
    (f64::from(step) / STEPS_PER_UNIT).exp_m1()
}

/// Returns the median over the past weeks for which `of_week` has a value. `of_week` is given the number of hours since
/// a week began. Of two middle values, the higher is taken.
fn median(of_week: impl Fn(usize) -> Option<f64>) -> Option<f64> {
    let mut values = [0.0; WEEKS];
    let mut weeks = 0;
    for value in (1..=WEEKS).filter_map(|weeks_ago| of_week(weeks_ago * WEEK_HOURS)) {
        values[weeks] = value;
        weeks += 1;
    }
    values[..weeks].sort_unstable_by(f64::total_cmp);
    (weeks >= WEEKS_MIN).then(|| values[weeks / 2])
}

impl Codec for History {
    fn encode(&self, out: &mut Vec<u8>) {
        Vec::from(self.0.clone()).encode(out);
    }
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let steps = Vec::<u16>::decode(input)?;
        if steps.len() > HOURS_MAX {
            return Err(DecodeError::Invalid("a history is too long"));
        }
        Ok(History(steps.into()))
    }
}
