//! This module reports the figures of all turns and their ratios, as tables for people and in a file that a later run
//! adds to.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::Path;
use std::{fmt, fs};

use serde::{Deserialize, Serialize};

use super::setup::Setup;
use super::workloads;

/// One number of one turn.
pub struct Figure {
    /// Its unit, and whatever tells it from the workload's other figures.
    pub unit: &'static str,
    /// The number.
    pub value: f64,
    kind: Kind,
}

/// How to read a figure.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// More is better.
    Speed,
    /// Less is better.
    Cost,
    /// It explains the others, and is not drawn.
    Detail,
}

impl Figure {
    /// See [`Kind::Speed`].
    pub fn speed(unit: &'static str, value: f64) -> Self {
        Self { unit, value, kind: Kind::Speed }
    }

    /// See [`Kind::Cost`].
    pub fn cost(unit: &'static str, value: f64) -> Self {
        Self { unit, value, kind: Kind::Cost }
    }

    /// See [`Kind::Detail`].
    pub fn detail(unit: &'static str, value: f64) -> Self {
        Self { unit, value, kind: Kind::Detail }
    }
}

/// How numbers vary over the rounds.
#[derive(Clone, Copy)]
pub struct Spread {
    /// The least.
    pub min: f64,
    /// The middle one, or the mean of the two in the middle.
    pub median: f64,
    /// The greatest.
    pub max: f64,
}

impl Spread {
    /// None without any value.
    pub fn of(values: &[f64]) -> Option<Self> {
        let mut values = values.to_vec();
        values.sort_by(f64::total_cmp);
        let min = *values.first()?;
        let max = *values.last()?;
        Some(Self { min, median: values[(values.len() - 1) / 2].midpoint(values[values.len() / 2]), max })
    }

    /// One system's figures over another's, round by round. A round in which the other's is zero has no ratio.
    pub fn of_ratios(values: &[f64], others: &[f64]) -> Option<Self> {
        let ratios = values.iter().zip(others).map(|(value, other)| value / other);
        Spread::of(&ratios.filter(|ratio| ratio.is_finite()).collect::<Vec<_>>())
    }
}

impl fmt::Display for Spread {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({} to {})", rounded(self.median), rounded(self.min), rounded(self.max))
    }
}

/// With no more digits than a measurement has.
pub fn rounded(value: f64) -> String {
    let decimals = usize::from(value < 2.0) + usize::from(value < 20.0);
    format!("{value:.decimals$}")
}

/// One figure of one workload in one setup.
#[derive(Serialize, Deserialize)]
pub struct Row {
    /// How Waybill ran.
    pub setup: Setup,
    /// The workload's name.
    pub workload: String,
    /// The figure's unit.
    pub unit: String,
    /// How to read it.
    pub kind: Kind,
    /// Waybill's, round by round.
    pub ours: Vec<f64>,
    /// Each other system's in the same rounds. Empty for one that does not have this figure.
    pub theirs: Vec<Vec<f64>>,
}

/// What all rows of one file have in common.
#[derive(PartialEq, Serialize, Deserialize)]
pub struct Conditions {
    /// The beginning of the binary's SHA-256.
    pub build: String,
    /// The other systems.
    pub against: Vec<Against>,
    /// How often each system does each workload.
    pub rounds: usize,
    /// How long each turn is measured.
    pub seconds: f64,
}

/// An [`Other`](super::Other) as it is saved.
#[derive(PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Against {
    Kafka,
    KafkaSync,
    Floor,
    /// The beginning of its SHA-256.
    Build(String),
}

impl Against {
    /// What it is called in a column's heading.
    pub fn name(&self) -> &str {
        match self {
            Against::Kafka => "Kafka",
            Against::KafkaSync => "Kafka that syncs",
            Against::Floor => "floor",
            Against::Build(build) => build,
        }
    }
}

impl fmt::Display for Conditions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Conditions { build, against, rounds, seconds } = self;
        let others = Vec::from_iter(against.iter().map(Against::name)).join(" and ");
        write!(f, "build {build} against {others}, rounds: {rounds} of {seconds} s")
    }
}

/// Everything that was measured.
#[derive(Serialize, Deserialize)]
pub struct Results {
    conditions: Conditions,
    rows: Vec<Row>,
    notes: BTreeSet<String>,
}

impl Results {
    /// Continues with the rows in a file, if it exists.
    pub fn resume(file: Option<&Path>, conditions: Conditions) -> Result<Self, String> {
        let (file, read) = match file.map(|file| (file.display(), fs::read(file))) {
            Some((file, Ok(bytes))) if !bytes.is_empty() => (file, serde_json::from_slice::<Results>(&bytes)),
            Some((file, Err(error))) if error.kind() != ErrorKind::NotFound => {
                return Err(format!("cannot read {file}: {error}"));
            }
            _ => return Ok(Self { conditions, rows: Vec::new(), notes: BTreeSet::new() }),
        };
        match read {
            Ok(results) if results.conditions == conditions => Ok(results),
            Ok(Results { conditions: earlier, .. }) => {
                Err(format!("{file} has {earlier}, but this run has {conditions}: name another file"))
            }
            Err(error) => Err(format!("{file} has no results of `--against` ({error}): name another file")),
        }
    }

    /// Replaces the file in one step, so that an interrupted run loses no earlier row.
    pub fn save(&self, file: Option<&Path>) -> Result<(), String> {
        let Some(file) = file else { return Ok(()) };
        let json = serde_json::to_string_pretty(self).expect("plain data");
        let next = file.with_added_extension("next");
        let saved = fs::write(&next, json + "\n").and_then(|()| fs::rename(&next, file));
        saved.map_err(|error| format!("cannot write {}: {error}", file.display()))
    }

    /// Whether a workload has been measured in a setup.
    pub fn has(&self, setup: Setup, workload: &str) -> bool {
        self.rows.iter().any(|row| row.setup == setup && row.workload == workload)
    }

    /// Keeps all systems' figures of all rounds.
    pub fn add(&mut self, setup: Setup, workload: &str, ours: &[Figure], theirs: &[&[Figure]]) {
        for &Figure { unit, kind, .. } in &ours[..ours.len() / self.conditions.rounds] {
            let values = |all: &[Figure]| all.iter().filter(|it| it.unit == unit).map(|it| it.value).collect();
            let ours = values(ours);
            let theirs = theirs.iter().copied().map(values).collect();
            self.rows.push(Row { setup, workload: workload.into(), unit: unit.into(), kind, ours, theirs });
        }
        let order = workloads::all();
        self.rows.sort_by_key(|row| (row.setup, order.iter().position(|known| known.name == row.workload)));
    }

    /// Keeps something that a reader of the figures should know.
    pub fn note(&mut self, note: String) {
        self.notes.insert(note);
    }

    /// The rows of each setup, with their heading.
    pub fn sections(&self) -> impl Iterator<Item = (String, &[Row])> {
        self.rows.chunk_by(|left, right| left.setup == right.setup).map(|rows| {
            let other = match (&self.others()[0], rows[0].setup.brokers()) {
                (Against::Floor, _) => "its floor",
                (Against::Build(_), _) => "the other build",
                (Against::Kafka, 1) => "one Kafka broker",
                (Against::Kafka, _) => "three Kafka brokers",
                (Against::KafkaSync, 1) => "one Kafka broker that syncs",
                (Against::KafkaSync, _) => "three Kafka brokers that sync",
            };
            (format!("{}, against {other}", rows[0].setup.title()), rows)
        })
    }

    /// The other systems, in the order of [`Row::theirs`].
    pub fn others(&self) -> &[Against] {
        &self.conditions.against
    }
}

impl fmt::Display for Results {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cell = |spread: Option<Spread>| format!("{:22} ", spread.map_or("-".into(), |spread| spread.to_string()));
        let names: String = self.others().iter().map(|other| format!("{:22} {:22} ", other.name(), "ratio")).collect();
        for (heading, rows) in self.sections() {
            writeln!(f, "{heading}\n{:44} {:22} {}", "", "Waybill", names.trim_end())?;
            for Row { workload, unit, ours, theirs, .. } in rows {
                let others = theirs.iter().flat_map(|theirs| [Spread::of(theirs), Spread::of_ratios(ours, theirs)]);
                let cells: String = [Spread::of(ours)].into_iter().chain(others).map(cell).collect();
                writeln!(f, "{workload:25} {unit:18} {}", cells.trim_end())?;
            }
            writeln!(f)?;
        }
        writeln!(f, "Only the topics of `read` and `backlog` rows are shared with the partner.")?;
        write!(f, "Medians, with the least and the greatest round: {}.", self.conditions)?;
        self.notes.iter().try_for_each(|note| write!(f, "\n{note}"))
    }
}
