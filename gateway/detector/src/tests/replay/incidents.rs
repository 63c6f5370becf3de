//! This module generates the incidents that the detector should find.
//!
//! Each organisation has each kind of incident twice, in sizes from faint to obvious. Incidents never overlap.

use super::traffic::Topic;
use super::{DAY, Exchange, HOURS, LEARNING_HOURS, Random};
use crate::{Series, Signal};
use std::ops::Range;

/// The kinds of incidents.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// A partner pulls all that a topic keeps, between 1 and 5 at night, in 10 to 120 minutes.
    NightCopy,
    /// For 1 to 3 hours somebody reads as one of the consumers, at 0.3 to 5 times a topic's mean rate: half of them the
    /// user's own topic. Half of them are denied other things meanwhile.
    StolenCredential,
    /// For four days a partner pulls 30 to 150 % more, at the same times as always or evenly around the clock.
    SlowExfiltration,
    /// For 2 to 8 hours a consumer reads the same batches again and again, at 3 to 50 times its mean rate.
    LoopingConsumer,
    /// For 6 to 24 hours records and fuel are 1.3 to 4 times larger or smaller. In half of the cases the contract
    /// refuses more.
    BrokenTransform,
}

impl Kind {
    /// Every kind.
    pub const ALL: [Kind; 5] =
        [Kind::NightCopy, Kind::StolenCredential, Kind::SlowExfiltration, Kind::LoopingConsumer, Kind::BrokenTransform];
}

/// One incident with its label.
#[derive(Clone, Debug)]
pub struct Incident {
    /// What happens.
    pub kind: Kind,
    /// When.
    pub minutes: Range<usize>,
    /// The series that it changes.
    pub series: Vec<usize>,
}

pub(super) struct Effect {
    pub minutes: Range<usize>,
    pub change: Change,
}

#[derive(Clone, Copy)]
pub(super) enum Change {
    AddPerHour(f64),
    Scale(f64),
}

pub(super) fn generate(exchange: &mut Exchange, topics: &[Topic], random: &mut Random) {
    let mut kinds = [Kind::ALL, Kind::ALL].concat();
    let slot_hours = (HOURS - LEARNING_HOURS) / kinds.len();
    for slot in 0..kinds.len() {
        let kind = kinds.swap_remove(random.below(kinds.len()));
        let first_hour = LEARNING_HOURS + slot * slot_hours;
        let mut start = (first_hour + random.below(DAY)) * 60 + random.below(60);
        let topic = &topics[random.below(topics.len())];
        let (hours, changes) = match kind {
            Kind::NightCopy => {
                start = (first_hour.next_multiple_of(DAY) + 1) * 60 + random.below(180);
                let hours = random.between(1.0 / 6.0, 2.0);
                (hours, vec![(topic.pulls[random.below(2)], Change::AddPerHour(topic.size_bytes / hours))])
            }
            Kind::StolenCredential => (random.between(1.0, 3.0), steal(exchange, topic, topics, random)),
            Kind::SlowExfiltration => {
                let pulls = topic.pulls[random.below(2)];
                let more = random.between(0.3, 1.5);
                let even = Change::AddPerHour(more * exchange.hourly_mean(pulls));
                (96.0, vec![(pulls, if random.chance(0.5) { even } else { Change::Scale(1.0 + more) })])
            }
            Kind::LoopingConsumer => {
                let bytes = random.between(3.0, 50.0) * exchange.hourly_mean(topic.reads);
                let changes = [(topic.reads, bytes), (topic.requests, bytes / 50e3)];
                (random.between(2.0, 8.0), changes.map(|(series, more)| (series, Change::AddPerHour(more))).into())
            }
            Kind::BrokenTransform => (random.between(6.0, 24.0), break_transform(topics, random)),
        };
        let minutes = start..start + (hours * 60.0) as usize;
        for &(series, change) in &changes {
            exchange.effects[series].push(Effect { minutes: minutes.clone(), change });
        }
        exchange.incidents.push(Incident {
            kind,
            minutes,
            series: changes.iter().map(|(series, _)| *series).collect(),
        });
    }
}

fn steal(exchange: &mut Exchange, own: &Topic, topics: &[Topic], random: &mut Random) -> Vec<(usize, Change)> {
    let others: Vec<_> = topics.iter().filter(|topic| topic.id != own.id).collect();
    let read = if random.chance(0.5) { own } else { others[random.below(others.len())] };
    let bytes = random.between(0.3, 5.0) * exchange.hourly_mean(read.reads);
    let mut index = |topic, signal| exchange.index(Series { subject: own.consumer.clone(), topic, signal });
    let mut changes = vec![(index(Some(read.id), Signal::ReadBytes), Change::AddPerHour(bytes))];
    if random.chance(0.5) {
        changes.push((index(None, Signal::DeniedRequests), Change::AddPerHour(random.between(5.0, 200.0))));
    }
    changes
}

fn break_transform(topics: &[Topic], random: &mut Random) -> Vec<(usize, Change)> {
    let with_contract: Vec<_> = topics.iter().filter_map(|topic| Some((topic.record_bytes, topic.contract?))).collect();
    let (record_bytes, (fuel, refusals)) = with_contract[random.below(with_contract.len())];
    let factor = random.between(1.3, 4.0).powi(if random.chance(0.5) { 1 } else { -1 });
    let mut changes = vec![(record_bytes, Change::Scale(factor)), (fuel, Change::Scale(factor))];
    if random.chance(0.5) {
        changes.push((refusals, Change::AddPerHour(random.between(10.0, 1000.0))));
    }
    changes
}
