//! Runs a candidate once, and keeps its scores, so that thresholds can be tried afterwards.

use crate::candidates::{New, Point};
use crate::lowest;
use waybill_detector::replay::{Alarm, DAY, Exchange, HOURS, LEARNING_HOURS, Outcome};
use waybill_detector::{Shape, Tally};

/// Sizes vary far less than volumes, so they get a threshold of their own. Tuning tries these shares of the false alarms for them.
const SHARES_FOR_SIZES: [f64; 5] = [0.0, 0.05, 0.1, 0.2, 0.4];

#[derive(Clone, Copy, Debug)]
pub struct Thresholds {
    sizes: f64,
    others: f64,
}

pub struct Scores<'a>(Vec<(&'a Exchange, Vec<Score>)>);

struct Score {
    alarm: Alarm,
    is_size: bool,
    score: f64,
}

impl<'a> Scores<'a> {
    pub fn of(exchanges: &'a [Exchange], new: New) -> Self {
        let of_exchange = |exchange: &'a Exchange| {
            (exchange, (0..exchange.series.len()).flat_map(|series| of_series(exchange, series, new)).collect())
        };
        Scores(exchanges.iter().map(of_exchange).collect())
    }

    /// The thresholds that find the most within these false alarms.
    pub fn tune(&self, false_alarms_a_week: f64) -> Thresholds {
        let mut tried: Vec<_> = self.0.iter().flat_map(|(_, scores)| scores).map(|score| score.score).collect();
        tried.sort_by(f64::total_cmp);
        let with_share = |share: f64| {
            let only_sizes = |sizes| self.outcome(Thresholds { sizes, others: f64::INFINITY });
            let sizes = lowest(&tried, share * false_alarms_a_week, only_sizes);
            let others = lowest(&tried, false_alarms_a_week, |others| self.outcome(Thresholds { sizes, others }));
            Thresholds { sizes, others }
        };
        let found = |thresholds: &Thresholds| self.outcome(*thresholds).delays(None).len();
        SHARES_FOR_SIZES.map(with_share).into_iter().max_by_key(found).expect("there are shares")
    }

    pub fn outcome(&self, Thresholds { sizes, others }: Thresholds) -> Outcome {
        let mut outcome = Outcome::default();
        for (exchange, scores) in &self.0 {
            let high = scores.iter().filter(|score| score.score >= if score.is_size { sizes } else { others });
            outcome.add(exchange, &high.map(|score| score.alarm).collect::<Vec<_>>());
        }
        outcome
    }
}

/// A candidate sees what the node's detector sees: sums while their hour runs, and means at its end.
fn of_series(exchange: &Exchange, series: usize, new: New) -> Vec<Score> {
    let signal = exchange.series[series].signal;
    let (shape, mut model) = (signal.shape(), new());
    let level = |value: f64| (value / signal.floor()).ln_1p();
    let (mut scores, mut values, mut past) = (Vec::new(), Vec::new(), Vec::new());
    for hour in 0..HOURS {
        let before: f64 = values.iter().rev().take(DAY - 1).sum();
        let point = |value: f64| {
            let day_level = if shape == Shape::Volume { level(before + value) } else { 0.0 };
            Point { hour, level: level(value), day_level, is_two_sided: shape == Shape::Size }
        };
        let mut tally = Tally::default();
        for (minute, amounts) in exchange.amounts(series, hour) {
            tally.add(amounts);
            if let Some(value) = tally.value(shape).filter(|_| hour >= LEARNING_HOURS && amounts.sum > 0) {
                let score = model.score(&point(value), &past);
                let alarm = Alarm { series, minute };
                scores.extend((score > 0.0).then_some(Score { alarm, is_size: shape == Shape::Size, score }));
            }
        }
        let value = tally.value(shape);
        value.inspect(|value| model.learn(&point(*value)));
        values.push(value.unwrap_or(0.0));
        past.push(value.map(point));
    }
    scores
}
