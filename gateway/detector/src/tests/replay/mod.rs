//! This module generates synthetic weeks of one organisation's exchange, with labelled incidents.
//!
//! Each seed gives one organisation. The shapes and sizes are invented, and not fitted to a real exchange. The
//! constants of the model were chosen on seeds below 30.

mod incidents;
mod outcome;
mod traffic;

pub use incidents::{Incident, Kind};
pub use outcome::{Alarm, Outcome};

use crate::{Detector, HOUR_MS, Series, THRESHOLD, Tally};
use incidents::{Change, Effect};

/// Hours in a week.
pub const WEEK: usize = 7 * DAY;
/// Hours in a day.
pub const DAY: usize = 24;
/// Models only learn in the first hours, which have no incidents.
pub const LEARNING_HOURS: usize = 2 * WEEK;
/// The length of a replay.
pub const HOURS: usize = 10 * WEEK;

/// One organisation's weeks. Time is counted from a Monday's midnight.
pub struct Exchange {
    /// Everything that is measured. Other types name a series by its index here.
    pub series: Vec<Series>,
    /// What should be found.
    pub incidents: Vec<Incident>,
    /// For each series and hour, without incidents.
    harmless: Vec<Vec<Tally>>,
    /// For each series.
    effects: Vec<Vec<Effect>>,
}

impl Exchange {
    /// The organisation of this seed.
    pub fn generate(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let mut exchange =
            Exchange { series: Vec::new(), incidents: Vec::new(), harmless: Vec::new(), effects: Vec::new() };
        let topics = traffic::generate(&mut exchange, &mut random);
        incidents::generate(&mut exchange, &topics, &mut random);
        exchange
    }

    /// A series' amounts in an hour, each with the minute by which it has come. They come minute by minute during an
    /// incident, and else at the hour's end.
    pub fn amounts(&self, series: usize, hour: usize) -> Vec<(usize, Tally)> {
        let mut whole = self.harmless[series][hour];
        let minutes = hour * 60..(hour + 1) * 60;
        let overlaps = |effect: &&Effect| effect.minutes.start < minutes.end && minutes.start < effect.minutes.end;
        let Some(effect) = self.effects[series].iter().find(overlaps) else { return vec![(minutes.end, whole)] };
        match effect.change {
            Change::Scale(factor) => {
                let share = minutes.clone().filter(|minute| effect.minutes.contains(minute)).count() as f64 / 60.0;
                whole.sum = (whole.sum as f64 * (1.0 + share * (factor - 1.0))) as u64;
                vec![(minutes.end, whole)]
            }
            Change::AddPerHour(amount) => {
                let mut sum = 0.0;
                let mut given = 0;
                let step = |minute| {
                    sum += (whole.sum as f64 + if effect.minutes.contains(&minute) { amount } else { 0.0 }) / 60.0;
                    let new = sum as u64 - given;
                    given += new;
                    (minute + 1, Tally::of(new))
                };
                minutes.map(step).collect()
            }
        }
    }

    /// What the [`Detector`] reports. Nobody marks anything as expected.
    pub fn detect(&self) -> Vec<Alarm> {
        let mut detector = Detector::new(THRESHOLD, 0);
        let mut alarms = Vec::new();
        for hour in 0..HOURS {
            for (index, series) in self.series.iter().enumerate() {
                for (minute, tally) in self.amounts(index, hour).into_iter().filter(|(_, tally)| tally.sum > 0) {
                    if let Ok(Some(_)) = detector.observe(series, tally) {
                        alarms.push(Alarm { series: index, minute });
                    }
                }
            }
            let ended = detector.advance((hour as u64 + 1) * HOUR_MS);
            let ended = ended.iter().filter_map(|anomaly| self.series.iter().position(|one| *one == anomaly.series));
            alarms.extend(ended.map(|series| Alarm { series, minute: (hour + 1) * 60 }));
        }
        alarms
    }

    /// The index of a series. A new one has no traffic.
    fn index(&mut self, series: Series) -> usize {
        self.series.iter().position(|known| *known == series).unwrap_or_else(|| {
            self.series.push(series);
            self.harmless.push(vec![Tally::default(); HOURS]);
            self.effects.push(Vec::new());
            self.series.len() - 1
        })
    }

    /// A series' harmless sum in a mean hour.
    fn hourly_mean(&self, series: usize) -> f64 {
        self.harmless[series].iter().map(|tally| tally.sum as f64).sum::<f64>() / HOURS as f64
    }
}

/// SplitMix64, so that a seed gives the same weeks whatever versions of libraries are around.
pub(crate) struct Random(u64);

impl Random {
    pub fn new(seed: u64) -> Self {
        Random(seed)
    }

    /// From 0 up to 1.
    fn unit(&mut self) -> f64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ (mixed >> 31)) >> 11) as f64 / (1u64 << 53) as f64
    }

    pub fn below(&mut self, end: usize) -> usize {
        (self.unit() * end as f64) as usize
    }

    fn chance(&mut self, probability: f64) -> bool {
        self.unit() < probability
    }

    /// Between two positive numbers, every order of magnitude being as likely.
    fn between(&mut self, low: f64, high: f64) -> f64 {
        low * (high / low).powf(self.unit())
    }

    /// A log-normal factor around 1.
    fn noise(&mut self, sigma: f64) -> f64 {
        let normal = (-2.0 * (1.0 - self.unit()).ln()).sqrt() * (std::f64::consts::TAU * self.unit()).cos();
        (sigma * normal).exp()
    }
}
