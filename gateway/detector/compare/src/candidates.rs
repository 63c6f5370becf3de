//! The models that the node's own is compared with. Each series has a model of its own.

use augurs::ets::AutoETS;
use augurs::mstl::MSTLModel;
use augurs::{Fit, Predict};
use rcf3::{Forest, MStream, OnlineIForest};
use std::f64::consts::TAU;
use waybill_detector::replay::{DAY, LEARNING_HOURS, WEEK};

/// Every candidate remembers about as much as the node's model.
const MEMORY_HOURS: usize = 5 * WEEK;

/// As in the node's model, so many hours before and after count as the same time.
const SLACK_HOURS: usize = 2;

pub type New = fn() -> Box<dyn Model>;

pub const ALL: [(&str, New); 6] = [
    ("fixed thresholds", || Box::new(Thresholds { is_moving: false, limits: None })),
    ("moving thresholds", || Box::new(Thresholds { is_moving: true, limits: None })),
    ("rcf3 random cut forest", || {
        Box::new(Forest::builder(5).num_trees(30).capacity(512).seed(1).build().expect("valid settings"))
    }),
    ("rcf3 online isolation forest", || {
        let forest = OnlineIForest::builder(5).window_size(MEMORY_HOURS).max_leaf_samples(4);
        Box::new(forest.seed(1).build().expect("valid settings"))
    }),
    ("rcf3 mStream", || Box::new(MStream::builder(2, 1).seed(1).build().expect("valid settings"))),
    ("augurs MSTL", || Box::new(Mstl::default())),
];

/// A series in one hour. Levels are `ln(1 + value / floor)`, with the signal's floor.
#[derive(Clone, Copy)]
pub struct Point {
    pub hour: usize,
    pub level: f64,
    /// Of a volume's last 24 hours; else 0.
    pub day_level: f64,
    /// Whether a low level is unusual too.
    pub is_two_sided: bool,
}

pub trait Model {
    /// Higher is more unusual, and 0 or less never is. `past` has every earlier hour.
    fn score(&mut self, point: &Point, past: &[Option<Point>]) -> f64;

    fn learn(&mut self, _point: &Point) {}
}

impl Point {
    fn is_weekend(&self) -> bool {
        self.hour % WEEK >= 5 * DAY
    }

    /// Forests know no time, so it is given as coordinates.
    fn coordinates(&self) -> [f32; 5] {
        let angle = TAU * (self.hour % DAY) as f64 / DAY as f64;
        [self.level, self.day_level, angle.sin(), angle.cos(), f64::from(self.is_weekend())].map(|value| value as f32)
    }

    /// `rcf3` also scores a drop, such as a holiday, as unusual. That is not held against it: only a rise over the same
    /// time last week is scored.
    fn if_risen(&self, past: &[Option<Point>], score: impl FnOnce() -> rcf3::Result<f64>) -> f64 {
        let has_risen = past[self.hour - WEEK - SLACK_HOURS..=self.hour - WEEK + SLACK_HOURS]
            .iter()
            .flatten()
            .all(|before| self.level > before.level + 0.4);
        if self.is_two_sided || has_risen { score().expect("a finite point") } else { 0.0 }
    }
}

/// A multiple of the busiest hour and day, whatever the time. Fixed ones are set once, after two weeks. Moving ones are set each day, from
/// five weeks without their most extreme hours and days.
struct Thresholds {
    is_moving: bool,
    /// The day on which they were set; the lowest and highest level, and the highest of a day.
    limits: Option<(usize, [f64; 3])>,
}

impl Model for Thresholds {
    fn score(&mut self, point: &Point, past: &[Option<Point>]) -> f64 {
        let (day, hours, share) = match self.is_moving {
            true => (point.hour / DAY, &past[point.hour.saturating_sub(MEMORY_HOURS)..], 0.99),
            false => (0, &past[..LEARNING_HOURS], 1.0),
        };
        let quantile = |level: fn(&Point) -> f64, share: f64| {
            let mut levels: Vec<_> = hours.iter().flatten().map(level).collect();
            levels.sort_by(f64::total_cmp);
            levels.get((share * levels.len().saturating_sub(1) as f64) as usize).copied().unwrap_or(0.0)
        };
        let (_, [low, high, day_high]) =
            *self.limits.insert(self.limits.filter(|(set, _)| *set == day).unwrap_or_else(|| {
                let [low, high] = [1.0 - share, share].map(|share| quantile(|point| point.level, share));
                (day, [low, high, quantile(|point| point.day_level, share.powi(10))])
            }));
        let below = if point.is_two_sided { low - point.level } else { 0.0 };
        below.max(point.level - high).max(point.day_level - day_high)
    }
}

impl Model for Forest {
    fn score(&mut self, point: &Point, past: &[Option<Point>]) -> f64 {
        point.if_risen(past, || Forest::score(self, &point.coordinates()))
    }

    fn learn(&mut self, point: &Point) {
        self.update(&point.coordinates()).expect("a finite point");
    }
}

impl Model for OnlineIForest {
    fn score(&mut self, point: &Point, past: &[Option<Point>]) -> f64 {
        point.if_risen(past, || OnlineIForest::score(self, &point.coordinates()))
    }

    fn learn(&mut self, point: &Point) {
        self.update(&point.coordinates()).expect("a finite point");
    }
}

/// Its one category is the hour of the day, apart for weekends.
fn record(point: &Point) -> ([f64; 2], [i64; 1], u64) {
    let category = point.hour % DAY + if point.is_weekend() { DAY } else { 0 };
    ([point.level, point.day_level], [category as i64], point.hour as u64 + 1)
}

impl Model for MStream {
    fn score(&mut self, point: &Point, past: &[Option<Point>]) -> f64 {
        let (numbers, category, tick) = record(point);
        point.if_risen(past, || MStream::score(self, &numbers, &category, tick))
    }

    fn learn(&mut self, point: &Point) {
        let (numbers, category, tick) = record(point);
        self.update(&numbers, &category, tick).expect("a finite point");
    }
}

/// Fitted once a week, with daily and weekly seasons. Its own intervals are too narrow around jobs that start late, so
/// only sizes use them. Everything else gets the slack and the margins of the node's model.
#[derive(Default)]
struct Mstl {
    week: usize,
    /// For each hour of the week, the forecast and the width.
    forecast: Vec<(f64, f64)>,
}

impl Model for Mstl {
    fn score(&mut self, point: &Point, past: &[Option<Point>]) -> f64 {
        if self.week != point.hour / WEEK {
            self.week = point.hour / WEEK;
            let end = self.week * WEEK;
            self.forecast = forecast(&past[end.saturating_sub(MEMORY_HOURS)..end]);
        }
        let (level, width) = self.forecast[point.hour % WEEK];
        if point.is_two_sided {
            return (point.level - level).abs() / (width + 0.04);
        }
        let highest = |hours: std::ops::RangeInclusive<usize>| {
            hours.map(|hour| self.forecast[hour % WEEK].0).fold(0.0, f64::max).exp_m1()
        };
        let (typical, peak) = (highest(point.hour - SLACK_HOURS..=point.hour + SLACK_HOURS), highest(1..=WEEK));
        (point.level.exp_m1() - typical) / (typical / 2.0 + peak / 2.0 + 1.0)
    }
}

fn forecast(past: &[Option<Point>]) -> Vec<(f64, f64)> {
    let known: Vec<_> = past.iter().flatten().map(|point| point.level).collect();
    let mean = known.iter().sum::<f64>() / known.len().max(1) as f64;
    let levels: Vec<_> = past.iter().map(|point| point.map_or(mean, |point| point.level)).collect();
    if known.iter().all(|level| *level == known[0]) {
        return vec![(mean, 0.0); WEEK];
    }
    let trend = AutoETS::non_seasonal().into_trend_model();
    let fitted = MSTLModel::new(vec![DAY, WEEK], trend).fit(&levels);
    let forecast = fitted.and_then(|fitted| fitted.predict(WEEK, 0.95)).expect("a series that varies can be fitted");
    let width = forecast.intervals.map_or(0.0, |intervals| intervals.upper[0] - forecast.point[0]);
    forecast.point.iter().map(|level| (*level, if width.is_finite() { width } else { 0.0 })).collect()
}
