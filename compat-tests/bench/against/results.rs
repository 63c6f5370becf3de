//! The figures of all turns and their ratios: a table for people, JSON for programs.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::Serialize;
use serde_json::json;

use crate::options::Options;

/// One number of one turn.
pub struct Figure {
    /// Its unit, and whatever tells it from the workload's other figures.
    pub unit: &'static str,
    /// The number.
    pub value: f64,
    higher_is_better: bool,
}

impl Figure {
    /// One of which more is better.
    pub fn speed(unit: &'static str, value: f64) -> Self {
        Self { unit, value, higher_is_better: true }
    }

    /// One of which less is better.
    pub fn cost(unit: &'static str, value: f64) -> Self {
        Self { unit, value, higher_is_better: false }
    }
}

/// How numbers vary over the rounds.
#[derive(Clone, Copy, Serialize)]
pub struct Spread {
    /// The least.
    pub min: f64,
    /// The middle one, or the mean of the two in the middle.
    pub median: f64,
    /// The greatest.
    pub max: f64,
}

impl Spread {
    fn of(mut values: Vec<f64>) -> Option<Self> {
        values.sort_by(f64::total_cmp);
        let (min, max) = (*values.first()?, *values.last()?);
        Some(Self { min, median: values[(values.len() - 1) / 2].midpoint(values[values.len() / 2]), max })
    }
}

/// One figure of one workload, in all systems and rounds.
#[derive(Default)]
pub struct Row {
    /// The workload's name.
    pub workload: String,
    /// The figure's unit; empty if the workload has failed everywhere.
    pub unit: &'static str,
    /// Whether a ratio above 1 is in Waybill's favour.
    pub higher_is_better: bool,
    values: BTreeMap<String, Vec<f64>>,
}

/// Everything that was measured.
#[derive(Default)]
pub struct Results {
    /// Waybill is the first.
    systems: Vec<String>,
    rounds: usize,
    seconds: f64,
    rows: Vec<Row>,
    /// Workload and system.
    failures: BTreeSet<(String, String)>,
    notes: BTreeSet<String>,
}

impl Results {
    /// Nothing yet about these systems. The first is compared with each of the others.
    pub fn new(systems: Vec<String>, options: &Options) -> Self {
        Self { systems, rounds: options.rounds(), seconds: options.timing().length.as_secs_f64(), ..Self::default() }
    }

    /// Keeps a figure of a system's next round.
    pub fn add(&mut self, workload: &str, system: &str, Figure { unit, value, higher_is_better }: Figure) {
        self.rows.retain(|row| row.workload != workload || !row.unit.is_empty());
        let at = self.rows.iter().position(|row| row.workload == workload && row.unit == unit).unwrap_or_else(|| {
            self.rows.push(Row { workload: workload.into(), unit, higher_is_better, values: BTreeMap::new() });
            self.rows.len() - 1
        });
        self.rows[at].values.entry(system.into()).or_default().push(value);
    }

    /// Marks a workload as failed in a system, whatever its earlier rounds gave.
    pub fn fail(&mut self, workload: &str, system: &str, reason: &str) {
        if !self.rows.iter().any(|row| row.workload == workload) {
            self.rows.push(Row { workload: workload.into(), ..Row::default() });
        }
        self.failures.insert((workload.into(), system.into()));
        self.note(format!("{system} failed in {workload}: {reason}"));
    }

    /// Whether a workload has failed in a system.
    pub fn has_failed(&self, workload: &str, system: &str) -> bool {
        self.failures.contains(&(workload.into(), system.into()))
    }

    /// Keeps something that a reader of the figures should know.
    pub fn note(&mut self, note: String) {
        self.notes.insert(note);
    }

    /// The rows, in the order of their measurement.
    pub fn rows(&self) -> &[Row] {
        &self.rows
    }

    /// The systems that Waybill is compared with.
    pub fn others(&self) -> &[String] {
        &self.systems[1..]
    }

    /// Waybill's figure over the other's, round by round. A round in which the other's is zero has no ratio.
    pub fn ratio(&self, row: &Row, other: &str) -> Option<Spread> {
        let pairs = self.values(row, &self.systems[0])?.iter().zip(self.values(row, other)?);
        Spread::of(pairs.map(|(ours, theirs)| ours / theirs).filter(|ratio| ratio.is_finite()).collect())
    }

    /// The table's content, and the figures of each round.
    pub fn to_json(&self) -> String {
        let row = |row: &Row| {
            let medians: BTreeMap<_, _> = self.systems.iter().map(|name| (name, self.median(row, name))).collect();
            let ratios: BTreeMap<_, _> = self.others().iter().map(|name| (name, self.ratio(row, name))).collect();
            let failed: Vec<_> = self.systems.iter().filter(|name| self.has_failed(&row.workload, name)).collect();
            json!({
                "workload": row.workload, "unit": row.unit, "higher_is_better": row.higher_is_better,
                "values": row.values, "medians": medians, "ratios": ratios, "failed": failed,
            })
        };
        let results = json!({
            "systems": self.systems, "rounds": self.rounds, "seconds": self.seconds,
            "rows": self.rows.iter().map(row).collect::<Vec<_>>(), "notes": self.notes,
        });
        format!("{results:#}\n")
    }

    fn values<'row>(&self, row: &'row Row, system: &str) -> Option<&'row [f64]> {
        row.values.get(system).filter(|_| !self.has_failed(&row.workload, system)).map(Vec::as_slice)
    }

    fn median(&self, row: &Row, system: &str) -> Option<f64> {
        Some(Spread::of(self.values(row, system)?.to_vec())?.median)
    }

    fn cell(&self, row: &Row, system: &str) -> String {
        match self.median(row, system) {
            Some(median) if median < 100.0 => format!("{median:.2}"),
            Some(median) => format!("{median:.0}"),
            None if self.has_failed(&row.workload, system) => "failed".into(),
            None => "-".into(),
        }
    }
}

impl fmt::Display for Results {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ours = &self.systems[0];
        write!(f, "{:<39} {:<15} {ours:>8}", "", "")?;
        for other in self.others() {
            write!(f, " | {other:>8} {:>6} {:>6} {:>6}", "min", "ratio", "max")?;
        }
        for row in &self.rows {
            write!(f, "\n{:<39} {:<15} {:>8}", row.workload, row.unit, self.cell(row, ours))?;
            for other in self.others() {
                let ratio = self
                    .ratio(row, other)
                    .map(|Spread { min, median, max }| format!("{min:>6.2} {median:>6.2} {max:>6.2}"));
                write!(f, " | {:>8} {:20}", self.cell(row, other), ratio.unwrap_or_default())?;
            }
        }
        writeln!(
            f,
            "\n\nMedians of {} round(s) of {} s. A ratio is {ours} over the other system.",
            self.rounds, self.seconds
        )?;
        write!(f, "private: no partner may read the topic. prefetched: a partner pulls each batch as it is produced.")?;
        self.notes.iter().try_for_each(|note| write!(f, "\n{note}"))
    }
}
