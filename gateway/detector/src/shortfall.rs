//! This module finds a regular feed that has stopped, or has fallen far below its usual level.
//!
//! The last hours are compared with the same hours of earlier weeks. Earlier stretches of the history are compared in
//! the same way, and the scatter of those comparisons shows whether the feed is regular enough for a lull to mean
//! anything.

use crate::history::{DAY_HOURS, History, WEEK_HOURS};

/// The windows in which a shortfall is sought. Each has a number of hours in which something usually arrives, and
/// further hours of slack before and after them, because a job may be early or late, as when the clocks change.
const WINDOWS: [Window; 3] =
    [Window { hours: 1, slack: 1 }, Window { hours: 4, slack: 2 }, Window { hours: 24, slack: 2 }];
/// A shortfall is below this share of the usual amount.
const SHARE_MAX: f64 = 1.0 / 3.0;
/// A shortfall must also lie this many times as far below the median as the lowest tenth of all comparisons does. The
/// distances are measured between square roots, which scatter alike for few and for many batches.
const SCATTERS: f64 = 5.5;
/// Quiet times are not judged: those that usually have less than this share of the feed's mean.
const BUSY_SHARE: f64 = 0.5;
const COMPARISONS_MIN: usize = 12;
/// The shortest history in which shortfalls are sought. An earlier hour must be compared with at least two other weeks.
const HOURS_MIN: usize = 3 * WEEK_HOURS;

/// A finding that a feed has delivered too little in the last hours.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Shortfall {
    /// The number of hours that the finding covers.
    pub hours: usize,
    /// The amount that arrived in those hours, in the signal's unit.
    pub value: f64,
    /// The amount that usually arrives in those hours.
    pub typical: f64,
}

impl Shortfall {
    /// Whether a later hour with this amount shows that the feed is back. That no shortfall is found any more does not
    /// show it, because none is sought in quiet times, or after a whole day that was low.
    pub fn is_ended_by(&self, hour: f64) -> bool {
        hour > 0.0 && hour * self.hours as f64 >= SHARE_MAX * self.typical
    }
}

#[derive(Clone, Copy)]
struct Window {
    hours: usize,
    slack: usize,
}

impl Window {
    fn span(self) -> usize {
        self.hours + 2 * self.slack
    }
}

/// Running totals of a history's values and of its unknown hours, from the newest hour back.
struct Totals(Vec<(f64, usize)>);

/// Returns the shortfall that ends with the newest hour, if there is one. It is not reported if the day before it was
/// already that low.
pub(crate) fn find(history: &History) -> Option<Shortfall> {
    if history.hours() < HOURS_MIN {
        return None;
    }
    let totals = Totals::of(history);
    let found = WINDOWS.into_iter().find_map(|window| totals.shortfall(window))?;
    let day = Window { hours: DAY_HOURS, slack: 0 };
    let was_low = totals.compare(found.hours, day).is_some_and(|(value, usual)| value < SHARE_MAX * usual);
    (!was_low).then_some(found)
}

impl Totals {
    fn of(history: &History) -> Self {
        let running = history.newest_first().scan((0.0, 0), |(sum, unknown), value| {
            *sum += value.unwrap_or(0.0);
            *unknown += usize::from(value.is_none());
            Some((*sum, *unknown))
        });
        Totals([(0.0, 0)].into_iter().chain(running).collect())
    }

    fn shortfall(&self, window: Window) -> Option<Shortfall> {
        let (value, usual) = self.compare(0, window).filter(|(value, usual)| value < usual)?;
        let earlier = (window.span()..self.hours()).filter_map(|ago| self.compare(ago, window));
        let mut ratios: Vec<f64> = earlier.map(|(value, usual)| value / usual).collect();
        if ratios.len() < COMPARISONS_MIN {
            return None;
        }
        ratios.sort_unstable_by(f64::total_cmp);
        let median = ratios[ratios.len() / 2];
        let low = ratios[ratios.len() / 10];
        let now = value / usual;
        let is_short = now < SHARE_MAX * median && now.sqrt() < median.sqrt() - SCATTERS * (median.sqrt() - low.sqrt());
        is_short.then_some(Shortfall { hours: window.span(), value, typical: median * usual })
    }

    /// Returns the amount in the window that ended `ago` hours back, and the median of the same window, without its
    /// slack, in the other weeks. Returns `None` if that time is usually quiet, or if too little is known.
    fn compare(&self, ago: usize, window: Window) -> Option<(f64, f64)> {
        let value = self.sum(ago, window.span())?;
        let weeks = (ago % WEEK_HOURS..self.hours()).step_by(WEEK_HOURS).filter(|other| *other != ago);
        let mut others: Vec<f64> = weeks.filter_map(|other| self.sum(other + window.slack, window.hours)).collect();
        others.sort_unstable_by(f64::total_cmp);
        // Take the lower of two middle values, so that one busy week does not become the standard.
        let usual = *others.get(others.len().saturating_sub(1) / 2).filter(|_| others.len() >= 2)?;
        let (total, unknown) = self.0[self.hours()];
        let mean = total / (self.hours() - unknown) as f64 * window.hours as f64;
        (usual > BUSY_SHARE * mean).then_some((value, usual))
    }

    /// `None` unless all these hours are known.
    fn sum(&self, ago: usize, hours: usize) -> Option<f64> {
        let end = self.0.get(ago)?;
        let start = self.0.get(ago + hours)?;
        (start.1 == end.1).then_some(start.0 - end.0)
    }

    fn hours(&self) -> usize {
        self.0.len() - 1
    }
}
