//! This module is the detector's model: it derives the usual ranges of the coming hour from a series' history.
//!
//! Its constants were chosen on the traffic generator's tuning seeds.

use crate::history::{DAY_HOURS, Extremes, History};
use crate::{Shape, Signal};

/// The weight of the week's peak in an hour's margin. The rest of the weight goes to what is typical at this time.
/// Counting the peak leaves room for a reader that catches up, or a job that runs at another time.
const PEAK_SHARE: f64 = 0.5;
/// The factor for a day's margin, which is smaller because days vary less than hours.
const DAY_MARGIN: f64 = 1.0 / 3.0;
const DAY_FLOORS: f64 = 4.0;
/// The factor for the margin of a size. Sizes vary far less than sums, and do not depend on the time.
const SIZE_MARGIN: f64 = 0.05;

/// Usual values, in the signal's unit.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Range {
    /// The lowest usual value. It is 0 for every signal except sizes.
    pub low: f64,
    /// The highest usual value.
    pub high: f64,
    /// The typical value in past weeks. The rest of the range is margin.
    pub typical: f64,
}

/// What the model needs to know besides the history.
#[derive(Clone, Copy)]
pub(crate) struct Context {
    pub signal: Signal,
    /// The current hour, counted from 1970.
    pub hour: u64,
    pub threshold: f64,
}

/// The usual ranges of one series for the current hour and day. A range is `None` while the history is too short for
/// it.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Outlook {
    pub hour: Option<Range>,
    /// The usual range of the sum over 24 hours. Only volumes have one.
    pub day: Option<Range>,
    /// The history's extremes, cached with the day for which they hold, since finding them takes a walk over the whole
    /// history.
    extremes: Option<(u64, Option<Extremes>)>,
}

impl Outlook {
    pub fn update(&mut self, history: &History, Context { signal, hour, threshold }: Context) {
        let today = hour / DAY_HOURS as u64;
        let since_midnight = hour as usize % DAY_HOURS;
        let known = self.extremes.filter(|(day, _)| *day == today);
        let extremes = known.map_or_else(|| history.extremes(since_midnight), |(_, extremes)| extremes);
        *self = Outlook { hour: None, day: None, extremes: Some((today, extremes)) };
        let Some(Extremes { lowest_hour, highest_hour, highest_day }) = extremes else { return };
        let up_to = |typical: f64, margin: f64| Range { low: 0.0, high: typical + threshold * margin, typical };
        let floor = signal.floor();
        if signal.shape() == Shape::Size {
            let factor = 1.0 + threshold * SIZE_MARGIN;
            let low = (lowest_hour / factor - floor).max(0.0);
            let high = highest_hour * factor + floor;
            let range = Range { low, high, typical: (lowest_hour + highest_hour) / 2.0 };
            self.hour = (history.hours() >= 14 * DAY_HOURS).then_some(range);
            return;
        }
        let margin = |typical: f64| (1.0 - PEAK_SHARE) * typical + PEAK_SHARE * highest_hour + floor;
        self.hour = history.typical_hour().map(|typical| up_to(typical, margin(typical)));
        if signal.shape() == Shape::Volume {
            let margin = DAY_MARGIN * (highest_day + DAY_FLOORS * floor);
            self.day = history.typical_day().map(|typical| up_to(typical, margin));
        }
    }
}
