//! Holds a model's alarms against the labels.

use super::{DAY, Exchange, HOURS, Incident, Kind, LEARNING_HOURS, WEEK};
use std::collections::BTreeMap;

/// False alarms on one series within this time are one, as they are one alert to an operator.
const FOLD_MINUTES: usize = DAY * 60;

/// A model has found a series unusual.
#[derive(Clone, Copy, Debug)]
pub struct Alarm {
    /// Its index.
    pub series: usize,
    /// When.
    pub minute: usize,
}

/// How a model has done, over any number of organisations.
#[derive(Clone, Debug, Default)]
pub struct Outcome {
    /// Each incident, with the minutes until it was found, if it was.
    pub incidents: Vec<(Kind, Option<usize>)>,
    false_alarms: usize,
    weeks: usize,
}

impl Outcome {
    /// Adds one organisation. The alarms of each series must be in order of time.
    ///
    /// An incident is found by an alarm on one of its series, up to the end of its last hour. For a day after that, such an alarm is
    /// neither a find nor false.
    pub fn add(&mut self, exchange: &Exchange, alarms: &[Alarm]) {
        let is_about = |alarm: &Alarm, incident: &Incident, grace: usize| {
            let minutes = incident.minutes.start + 1..=incident.minutes.end.next_multiple_of(60) + grace;
            incident.series.contains(&alarm.series) && minutes.contains(&alarm.minute)
        };
        for incident in &exchange.incidents {
            let first = alarms.iter().filter(|alarm| is_about(alarm, incident, 0)).map(|alarm| alarm.minute).min();
            self.incidents.push((incident.kind, first.map(|minute| minute - incident.minutes.start)));
        }
        let mut counted_at = BTreeMap::new();
        for alarm in alarms.iter().filter(|alarm| alarm.minute > LEARNING_HOURS * 60) {
            if counted_at.get(&alarm.series).is_none_or(|minute| alarm.minute >= minute + FOLD_MINUTES)
                && !exchange.incidents.iter().any(|incident| is_about(alarm, incident, FOLD_MINUTES))
            {
                counted_at.insert(alarm.series, alarm.minute);
                self.false_alarms += 1;
            }
        }
        self.weeks += (HOURS - LEARNING_HOURS) / WEEK;
    }

    /// For one organisation.
    pub fn false_alarms_a_week(&self) -> f64 {
        self.false_alarms as f64 / self.weeks as f64
    }

    /// The minutes until each incident of this kind, or of any, was found: ascending, and without those that were missed.
    pub fn delays(&self, kind: Option<Kind>) -> Vec<usize> {
        let of_kind = self.incidents.iter().filter(|(other, _)| kind.is_none_or(|kind| kind == *other));
        let mut delays: Vec<_> = of_kind.filter_map(|(_, delay)| *delay).collect();
        delays.sort_unstable();
        delays
    }
}
