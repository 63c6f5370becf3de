//! This module scores a model's alarms against the labelled incidents.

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
    /// The kind of each incident that was found.
    found: Vec<Kind>,
    false_alarms: usize,
    weeks: usize,
}

impl Outcome {
    /// Adds one organisation. The alarms of each series must be in order of time.
    ///
    /// An incident is found by an alarm on one of its series, up to the end of its last hour. For a day after that,
    /// such an alarm is neither a find nor false.
    pub fn add(&mut self, exchange: &Exchange, alarms: &[Alarm]) {
        let is_about = |alarm: &Alarm, incident: &Incident, grace: usize| {
            let minutes = incident.minutes.start + 1..=incident.minutes.end.next_multiple_of(60) + grace;
            incident.series.contains(&alarm.series) && minutes.contains(&alarm.minute)
        };
        for incident in &exchange.incidents {
            if alarms.iter().any(|alarm| is_about(alarm, incident, 0)) {
                self.found.push(incident.kind);
            }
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

    /// How many incidents of this kind were found.
    pub fn found(&self, kind: Kind) -> usize {
        self.found.iter().filter(|found| **found == kind).count()
    }
}
