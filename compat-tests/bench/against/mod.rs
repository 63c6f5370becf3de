//! This benchmark compares Waybill with Apache Kafka, its own [`floor`] or another build of itself, as ratios within
//! one run.
//!
//! Each [`setup`] has a system beside it for each `--against`. They take turns at each of the [`workloads`] (A B A B),
//! `--rounds` times (3) for `--seconds` (20), each time after warming up until the throughput is level. A turn ends
//! when its topics are deleted and the system is quiet. Each round gives one ratio. A workload in which a system fails
//! has a note instead of rows.
//!
//! `--json FILE` is written after each workload, and what it already has is not measured again. `--plot FILE` draws the
//! ratios. `--short` has two rounds of one second, and gives Java's compiler too little time: it only shows that
//! everything runs.

mod disk;
pub mod floor;
pub mod java;
pub mod kafka;
mod measure;
pub mod mirror_maker;
pub mod plot;
pub mod results;
pub mod setup;
mod system;
mod waybill;
mod workloads;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::{Duration, Instant};

use waybill_compat_tests::binary;
use waybill_compat_tests::process::is_running;

use crate::options::Options;
use crate::timing::Timing;
use floor::Floor;
use kafka::{Flush, Kafka};
use measure::Turn;
use results::{Against, Conditions, Figure, Results};
use setup::Setup;
use system::System;
use waybill::{Installation, Waybill};
use workloads::{Work, Workload};

/// A new JVM warms up so many times as long as a turn does, at least.
const FIRST_WARM_UP_FACTOR: u32 = 15;

/// What Waybill is compared with.
pub enum Other {
    /// Apache Kafka.
    Kafka(Flush),
    /// See [`floor`].
    Floor,
    /// This build of `waybill`.
    Build(PathBuf),
}

impl FromStr for Other {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match (text, std::fs::canonicalize(text)) {
            ("kafka", _) => Ok(Other::Kafka(Flush::Later)),
            ("kafka-sync", _) => Ok(Other::Kafka(Flush::EachBatch)),
            ("floor", _) => Ok(Other::Floor),
            (_, Ok(path)) if path.is_file() => Ok(Other::Build(path)),
            _ => Err(format!("{text} is not `kafka`, `kafka-sync`, `floor` or a file")),
        }
    }
}

impl Other {
    /// Its system's name in a setup. `place` tells several builds apart.
    fn name(&self, place: usize, setup: Setup) -> String {
        match self {
            Other::Kafka(flush) => Kafka::new(setup.brokers(), *flush).name(),
            Other::Floor => Floor::new(setup).name(),
            Other::Build(_) => format!("other-{}-{}", place + 1, setup.name()),
        }
    }

    fn saved(&self) -> Result<Against, String> {
        match self {
            Other::Kafka(Flush::Later) => Ok(Against::Kafka),
            Other::Kafka(Flush::EachBatch) => Ok(Against::KafkaSync),
            Other::Floor => Ok(Against::Floor),
            Other::Build(binary) => fingerprint(binary).map(Against::Build),
        }
    }
}

/// The systems that are compared in a setup, Waybill first.
fn names(others: &[Other], setup: Setup) -> Vec<String> {
    let others = others.iter().enumerate().map(|(place, other)| other.name(place, setup));
    [setup.name().into()].into_iter().chain(others).collect()
}

/// Runs the comparison. Every process has ended when it returns.
pub fn compare(options: &Options) -> Result<Results, String> {
    let mut workloads = workloads::chosen(options)?;
    let file = options.json.as_deref();
    let others = &options.against;
    let conditions = Conditions {
        build: fingerprint(binary::waybill())?,
        against: others.iter().map(Other::saved).collect::<Result<_, _>>()?,
        rounds: options.rounds(),
        seconds: options.timing().length.as_secs_f64(),
    };
    let results = Results::resume(file, conditions)?;
    results.save(file)?;
    workloads.iter_mut().for_each(|Workload { name, setups, .. }| setups.retain(|setup| !results.has(*setup, name)));
    workloads.retain(|workload| !workload.setups.is_empty());
    let has_kafka = others.iter().any(|other| matches!(other, Other::Kafka(_)));
    if workloads.iter().any(|workload| has_kafka || matches!(workload.work, Work::Java | Work::Share(..))) {
        java::install()?;
    }
    let mut installations = Vec::new();
    for setup in Setup::ALL.into_iter().filter(|setup| workloads.iter().any(|it| it.setups.contains(setup))) {
        installations.push(Installation::new(setup.name().into(), setup, binary::waybill()));
        for (place, other) in others.iter().enumerate() {
            if let Other::Build(binary) = other {
                installations.push(Installation::new(other.name(place, setup), setup, binary));
            }
        }
    }
    // Each starts with its first turn.
    let mut systems: Vec<Box<dyn System>> = installations.iter().map(|it| Box::new(Waybill::new(it)) as _).collect();
    for flush in [Flush::Later, Flush::EachBatch] {
        systems.extend([1, 3].map(|brokers| Box::new(Kafka::new(brokers, flush)) as _));
    }
    systems.extend(Setup::ALL.map(|setup| Box::new(Floor::new(setup)) as _));
    let mut run = Run { options, results, started: Instant::now() };
    for workload in &workloads {
        run.alternate(&mut systems, workload);
        run.results.save(file)?;
    }
    Ok(run.results)
}

fn fingerprint(binary: &Path) -> Result<String, String> {
    let bytes = std::fs::read(binary).map_err(|error| format!("cannot read {}: {error}", binary.display()))?;
    Ok(ring::digest::digest(&ring::digest::SHA256, &bytes).as_ref()[..6]
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect())
}

struct Run<'a> {
    options: &'a Options,
    results: Results,
    started: Instant,
}

/// One system's turns at one workload.
struct Series<'a> {
    system: &'a mut dyn System,
    topics: Vec<String>,
    /// None after a failure.
    figures: Option<Vec<Figure>>,
}

impl Run<'_> {
    fn alternate(&mut self, systems: &mut [Box<dyn System + '_>], workload: &Workload) {
        let groups: Vec<_> = workload.setups.iter().map(|setup| names(&self.options.against, *setup)).collect();
        let order = groups.concat();
        let mut all: Vec<_> = systems
            .iter_mut()
            .filter(|system| order.contains(&system.name()))
            .map(|system| Series { system: system.as_mut(), topics: Vec::new(), figures: Some(Vec::new()) })
            .collect();
        // Those that are compared take their turns next to each other.
        all.sort_by_key(|series| order.iter().position(|name| *name == series.system.name()));
        for rounds_left in (0..self.options.rounds()).rev() {
            all.iter_mut().for_each(|series| self.take_turn(series, workload, rounds_left == 0));
        }
        let figures = |name: String| all.iter().find(|series| series.system.name() == name)?.figures.as_deref();
        for (setup, names) in workload.setups.iter().zip(groups) {
            if let Some([ours, theirs @ ..]) = names.into_iter().map(figures).collect::<Option<Vec<_>>>().as_deref() {
                self.results.add(*setup, workload.name, ours, theirs);
            }
        }
    }

    fn take_turn(&mut self, Series { system, topics, figures }: &mut Series, workload: &Workload, is_last: bool) {
        let name = system.name();
        let Some(mut earlier) = figures.take() else { return };
        let outcome = caught(|| {
            if system.pids().is_empty() {
                self.start(*system);
            }
            let mut turn = Turn::new(*system, workload.work, self.options.timing(), topics);
            let measured = turn.measure();
            // Both systems go on without one broker, but that is another measurement.
            assert!(system.pids().into_iter().all(is_running), "a broker has ended");
            let told: Vec<_> = measured.iter().map(|figure| format!("{:.2} {}", figure.value, figure.unit)).collect();
            self.tell(&format!("{name}: {}: {}", workload.name, told.join(", ")));
            earlier.extend(measured);
            *figures = Some(earlier);
            turn.end(is_last);
            if !system.settle(self.patience()) {
                self.results.note(format!("{name} was still busy {:?} after {}", self.patience(), workload.name));
            }
        });
        if let Err(reason) = outcome {
            system.stop();
            topics.clear();
            let what = if figures.is_some() { "could not clean up after" } else { "failed in" };
            self.results.note(format!("{name} {what} {}: {reason}", workload.name));
        }
    }

    fn start(&mut self, system: &mut dyn System) {
        self.tell(&format!("{} starts", system.name()));
        system.start();
        if system.compiles_while_running() {
            self.tell(&format!("{} warms up", system.name()));
            if self.options.cuts_warm_up() {
                self.results
                    .note("Java is still compiling Kafka after so short a warm-up: that favours Waybill.".into());
            }
            let warm_up = self.options.timing().warm_up * FIRST_WARM_UP_FACTOR;
            let mut topics = Vec::new();
            let timing = Timing { warm_up, length: Duration::from_secs(1) };
            let mut turn = Turn::new(system, workloads::warm_up(), timing, &mut topics);
            turn.measure();
            turn.end(true);
        }
        system.settle(self.patience());
    }

    /// How long a system may take to become quiet.
    fn patience(&self) -> Duration {
        Duration::from_secs(if self.options.short { 5 } else { 60 })
    }

    fn tell(&self, progress: &str) {
        eprintln!("{:>5} s  {progress}", self.started.elapsed().as_secs());
    }
}

/// Clients and waits fail by panicking: this makes an error of the panic's first line.
pub fn caught(work: impl FnOnce()) -> Result<(), String> {
    catch_unwind(AssertUnwindSafe(work)).map_err(|panic| {
        let words = panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref().copied());
        words.and_then(|words| words.lines().next()).unwrap_or("a panic").to_owned()
    })
}
