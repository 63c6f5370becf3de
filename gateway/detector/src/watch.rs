//! This module follows a single series.
//!
//! It knows what is usual for the series in the current hour, and what operators have marked as expected.

use crate::history::{DAY_HOURS, HOURS_MAX, History};
use crate::outlook::{Context, Outlook, Range};
use crate::{Shape, Signal, Tally};
use std::ops::RangeInclusive;
use waybill_types::codec_struct;

/// The factor by which a value that was marked as expected may be exceeded when it comes again.
const EXPECTED_MARGIN: f64 = 1.5;
/// How many unusual hours are remembered.
const UNUSUAL_HOURS_MAX: usize = 48;

/// A value outside of its usual range.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Excess {
    /// What the value covers.
    pub window: Window,
    /// In the signal's unit.
    pub value: f64,
    /// What would have been usual.
    pub usual: Range,
}

/// The time that a value covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Window {
    /// One hour of the clock, or as much of it as has passed.
    Hour,
    /// That hour and the 23 before it.
    Day,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Watch {
    pub history: History,
    /// The current hour so far.
    pub current: Tally,
    /// For a volume, how much each of the last 23 hours contributes to the day's sum.
    recent: Vec<u64>,
    /// The remembered unusual hours, oldest first.
    unusual: Vec<UnusualHour>,
    /// The current hour's value when it was last reported.
    reported: u64,
    /// The ranges that follow from the history alone. [`Watch::prepare`] derives this field and the next from the
    /// others.
    learned: Outlook,
    /// The learned ranges, widened by what operators have marked as expected.
    usual: Outlook,
}
codec_struct!(Watch { history, current, reported, recent, unusual; ..Watch::default() });

#[derive(Clone, Copy, Debug, PartialEq)]
struct UnusualHour {
    hour: u64,
    value: u64,
    day_value: u64,
    is_expected: bool,
}
codec_struct!(UnusualHour { hour, value, day_value, is_expected });

impl Watch {
    pub fn new(history: History, context: Context) -> Self {
        let mut watch = Watch { history, ..Watch::default() };
        watch.prepare(context);
        watch
    }

    pub fn usual(&self) -> Option<Range> {
        self.usual.hour
    }

    /// Adds amounts to the current hour. A sum is reported as soon as it is too high for the whole hour, and again each
    /// time it has doubled.
    pub fn add(&mut self, tally: Tally, context: Context) -> Option<Excess> {
        self.current.add(tally);
        if context.signal.shape().is_mean() || tally.sum == 0 || self.current.sum / 2 < self.reported {
            return None;
        }
        let excess = self.judge(self.current.sum as f64, context)?;
        self.reported = self.current.sum;
        Some(excess)
    }

    /// Ends the current hour and adds it to the history. Returns an excess if the hour's mean was unusual.
    /// [`Watch::prepare`] must be called next.
    pub fn close(&mut self, context: Context) -> Option<Excess> {
        let shape = context.signal.shape();
        let value = self.current.value(shape);
        let excess = value.filter(|_| shape.is_mean()).and_then(|value| self.judge(value, context));
        if let Some(value) = value {
            self.follow_unusual(value, context);
        }
        self.push(value, context.signal);
        excess
    }

    /// Passes over hours in which no detector ran.
    pub fn skip(&mut self, hours: u64, signal: Signal) {
        (0..hours.min(HOURS_MAX as u64)).for_each(|_| self.push(None, signal));
    }

    /// Marks what was unusual in these hours as expected. False if that changes nothing.
    pub fn expect(&mut self, hours: RangeInclusive<u64>, context: Context) -> bool {
        let mut changed = false;
        for unusual in self.unusual.iter_mut().filter(|unusual| hours.contains(&unusual.hour)) {
            changed |= !std::mem::replace(&mut unusual.is_expected, true);
        }
        if changed {
            self.prepare(context);
        }
        changed
    }

    /// Works out the usual ranges of the current hour.
    pub fn prepare(&mut self, context: Context) {
        let shape = context.signal.shape();
        self.unusual
            .retain(|unusual| context.hour.checked_sub(unusual.hour).is_some_and(|ago| ago <= HOURS_MAX as u64));
        self.learned.update(&self.history, context);
        self.usual = self.learned;
        for expected in self.unusual.iter().filter(|unusual| unusual.is_expected) {
            let is_near = matches!((context.hour - expected.hour) % DAY_HOURS as u64, 0 | 1 | 23);
            if let Some(usual) = self.usual.hour.as_mut().filter(|_| is_near || shape == Shape::Size) {
                usual.low = usual.low.min(expected.value as f64 / EXPECTED_MARGIN);
                usual.high = usual.high.max(expected.value as f64 * EXPECTED_MARGIN);
            }
            if let Some(usual) = &mut self.usual.day {
                usual.high = usual.high.max(expected.day_value as f64 * EXPECTED_MARGIN);
            }
        }
    }

    fn judge(&mut self, value: f64, context: Context) -> Option<Excess> {
        let last = self.unusual.last().filter(|last| last.hour == context.hour);
        // If an operator has marked the current hour as expected, do not report anything more until the hour ends.
        if last.is_some_and(|last| last.is_expected) {
            return None;
        }
        let is_new = last.is_none();
        let usual = self.usual.hour?;
        let day_value = self.day_value(value);
        let excess = if value > usual.high || context.signal.shape() == Shape::Size && value < usual.low {
            Excess { window: Window::Hour, value, usual }
        } else {
            let usual = self.usual.day.filter(|usual| day_value > usual.high)?;
            Excess { window: Window::Day, value: day_value, usual }
        };
        if is_new {
            let value = value as u64;
            let day_value = day_value as u64;
            self.remember(UnusualHour { hour: context.hour, value, day_value, is_expected: false });
        }
        Some(excess)
    }

    /// Records the final value of an unusual hour. If an expected excess continues, its mark carries over to the next
    /// hour, but with the original value, so that the allowance cannot creep upwards.
    fn follow_unusual(&mut self, value: f64, context: Context) {
        let day_value = self.day_value(value) as u64;
        let goes_on = self.learned.hour.is_some_and(|learned| value > learned.high);
        match self.unusual.last_mut() {
            Some(last) if last.hour == context.hour => (last.value, last.day_value) = (value as u64, day_value),
            Some(&mut last) if last.is_expected && last.hour + 1 == context.hour && goes_on => {
                // Once such hours are learned, they count in full towards the day.
                let whole_day = day_value.saturating_add(last.value.saturating_mul(DAY_HOURS as u64));
                let day_value = last.day_value.saturating_add(last.value).min(whole_day);
                self.remember(UnusualHour { hour: context.hour, day_value, ..last });
            }
            _ => {}
        }
    }

    fn remember(&mut self, unusual: UnusualHour) {
        if self.unusual.len() >= UNUSUAL_HOURS_MAX {
            self.unusual.remove(self.unusual.iter().position(|old| !old.is_expected).unwrap_or(0));
        }
        self.unusual.push(unusual);
    }

    fn day_value(&self, value: f64) -> f64 {
        self.recent.iter().map(|hour| *hour as f64).sum::<f64>() + self.share_of_day(value)
    }

    /// Returns how much an hour with this value contributes to the day's sum.
    ///
    /// A burst has an alert of its own, and counts only as a typical hour, so that it is not reported again for a whole
    /// day. Other hours count up to half of their margin, so that it takes several high hours to make a day unusual.
    fn share_of_day(&self, value: f64) -> f64 {
        match self.learned.hour {
            Some(Range { high, typical, .. }) if value > high => typical,
            Some(Range { high, typical, .. }) => value.min((typical + high) / 2.0),
            None => value,
        }
    }

    fn push(&mut self, value: Option<f64>, signal: Signal) {
        self.history.push(value);
        if signal.shape() == Shape::Volume {
            self.recent.push(self.share_of_day(value.unwrap_or(0.0)) as u64);
            self.recent.drain(..self.recent.len().saturating_sub(DAY_HOURS - 1));
        }
        self.current = Tally::default();
        self.reported = 0;
    }
}
