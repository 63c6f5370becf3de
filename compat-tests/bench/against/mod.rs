//! Waybill beside Apache Kafka, or beside another build of itself: ratios of one run.
//!
//! All systems run throughout, and take turns at each of the [`workloads`] (A B A B), `--rounds` times (3) for `--seconds` (5). A
//! turn has topics of its own, and ends when they are deleted and the system is quiet. Each round gives one ratio. A system that
//! fails is shown as failed in that workload, and starts anew without its data.
//!
//! `--short` has two rounds of one second, no single Kafka broker and, unless `--only` chooses, fewer workloads. It also gives
//! Java's compiler less time, so figures to publish come from the long form. `--plot FILE` draws the ratios.
//! With `--three-nodes`, the sender has three nodes in both builds.

mod disk;
pub mod java;
pub mod kafka;
mod measure;
pub mod plot;
mod results;
mod system;
mod three_nodes;
mod waybill;
mod workloads;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::str::FromStr;
use std::time::{Duration, Instant};

use waybill_compat_tests::binary;
use waybill_compat_tests::network::Data;
use waybill_compat_tests::process::is_running;

use crate::load::Timing;
use crate::options::Options;
use kafka::Kafka;
use measure::Turn;
use results::Results;
use system::System;
use three_nodes::ThreeNodes;
use waybill::Waybill;
use workloads::{Work, Workload};

/// What Waybill is compared with.
pub enum Other {
    /// Apache Kafka with three brokers, and with one.
    Kafka,
    /// This build of `waybill`.
    Build(PathBuf),
}

impl FromStr for Other {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text == "kafka" {
            return Ok(Other::Kafka);
        }
        let file = std::fs::canonicalize(text).ok().filter(|path| path.is_file());
        file.map(Other::Build).ok_or_else(|| format!("{text} is neither `kafka` nor a file"))
    }
}

/// Runs the comparison. Every process has ended when it returns.
pub fn compare(other: &Other, options: &Options) -> Result<Results, String> {
    let workloads = workloads::chosen(options)?;
    if matches!(other, Other::Kafka) || workloads.iter().any(|workload| matches!(workload.work, Work::Java)) {
        java::install()?;
    }
    let (data, other_data, networks);
    data = Data::run_by(binary::waybill());
    let mut systems: Vec<Box<dyn System>> = vec![Box::new(Waybill::new("waybill", &data))];
    match other {
        Other::Build(other) if options.three_nodes => {
            networks = [("waybill", binary::waybill()), ("other", other)]
                .map(|(name, binary)| (name, binary, ThreeNodes::found(binary)));
            systems = networks
                .iter()
                .map(|(name, binary, network)| Box::new(ThreeNodes::new(name, binary, network)) as _)
                .collect();
        }
        Other::Build(binary) => {
            other_data = Data::run_by(binary);
            systems.push(Box::new(Waybill::new("other", &other_data)));
        }
        Other::Kafka => {
            systems.push(Box::new(Kafka::new(3)));
            if !options.short {
                systems.push(Box::new(Kafka::new(1)));
            }
        }
    }
    let results = Results::new(systems.iter().map(|system| system.name()).collect(), options);
    let mut run = Run { options, results, started: Instant::now() };
    systems.iter_mut().for_each(|system| run.start(system.as_mut()));
    workloads.iter().for_each(|workload| run.alternate(&mut systems, workload));
    Ok(run.results)
}

struct Run<'a> {
    options: &'a Options,
    results: Results,
    started: Instant,
}

impl Run<'_> {
    fn alternate(&mut self, systems: &mut [Box<dyn System + '_>], workload: &Workload) {
        for _ in 0..self.options.rounds() {
            for system in systems.iter_mut() {
                if !self.results.has_failed(&workload.name, &system.name()) {
                    self.take_turn(system.as_mut(), workload);
                }
            }
        }
    }

    fn take_turn(&mut self, system: &mut dyn System, workload: &Workload) {
        let (name, mut is_measured) = (system.name(), false);
        let outcome = caught(|| {
            if system.pids().is_empty() {
                self.start(system);
            }
            let mut turn = Turn::new(system, workload, self.options.timing());
            let figures = turn.measure();
            // Both systems go on without one broker, but that is another measurement.
            assert!(system.pids().into_iter().all(is_running), "a broker has ended");
            for figure in figures {
                self.tell(&format!("{name}: {} {}: {:.2}", workload.name, figure.unit, figure.value));
                self.results.add(&workload.name, &name, figure);
            }
            is_measured = true;
            turn.delete_topics();
            if !system.settle(self.patience()) {
                self.results.note(format!("{name} was still busy {:?} after {}", self.patience(), workload.name));
            }
        });
        if let Err(reason) = outcome {
            system.stop();
            if is_measured {
                self.results.note(format!("{name} could not clean up after {}: {reason}", workload.name));
            } else {
                self.results.fail(&workload.name, &name, &reason);
            }
        }
    }

    fn start(&mut self, system: &mut dyn System) {
        self.tell(&format!("{} starts", system.name()));
        system.start();
        if system.needs_warm_up() {
            self.tell(&format!("{} warms up", system.name()));
            if self.options.short {
                self.results
                    .note("Java is still compiling Kafka after the short warm-up: that favours Waybill.".into());
            }
            for (workload, seconds) in workloads::warm_up() {
                let length = Duration::from_secs(if self.options.short { seconds } else { 4 * seconds });
                let mut turn = Turn::new(system, &workload, Timing { warm_up: Duration::ZERO, length });
                turn.measure();
                turn.delete_topics();
            }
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
