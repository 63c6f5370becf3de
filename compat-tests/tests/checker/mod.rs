//! Runs a seeded workload under faults, in the manner of Jepsen.
//!
//! A verdict then checks that every acknowledged record is kept, and that every erased record is gone.
//!
//! | module | holds |
//! |---|---|
//! | `plan` | what a seed decides: nodes, stores, topics and faults |
//! | `cluster` | the processes and the servers of their stores |
//! | `faults` | what each fault does to those processes |
//! | `workload` | writers and erasures |
//! | `workers` | a share group |
//! | `consumers` | consumer groups |
//! | `files` | writers for topics of files |
//! | `reading` | a consumer that stays with one node |
//! | `verdict` | the verdict's access to the round's processes |
//! | `folders` | separate rounds for sources and sinks |
//!
//! The topics and the verdict are in `waybill-checker`, which the simulator uses too.
//!
//! A seed reproduces a round's plan, but not its timing. A plan contains only faults under which the manual promises to
//! keep every record.

mod cluster;
mod consumers;
mod faults;
mod files;
mod folders;
mod plan;
mod reading;
mod verdict;
mod workers;
mod workload;

use std::collections::BTreeMap;
use std::fmt::Write;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Instant;
use std::{env, thread};

use waybill_checker::finding::{Finding, Kind};
use waybill_compat_tests::turn;

use cluster::Cluster;
use plan::{Orderings, Plan};
use workload::Workload;

/// What rounds have done and found.
#[derive(Default)]
struct Report {
    counts: BTreeMap<String, usize>,
    findings: Vec<(u64, Finding)>,
}

impl Report {
    fn run(&mut self, seed: u64, orderings: Orderings) {
        let plan = Plan::new(seed, orderings);
        println!(
            "round {seed}: {:?}, globex a member: {}, hidden: {}",
            plan.sites, plan.has_member, plan.hides_members
        );
        let organisations = cluster::found(&plan);
        let mut findings = Vec::new();
        let round = catch_unwind(AssertUnwindSafe(|| {
            let mut cluster = Cluster::start(&plan, &organisations);
            let started = Instant::now();
            let workload = Workload::prepare(&plan, &organisations);
            thread::scope(|scope| {
                let _reading = workload.start_groups(scope);
                thread::scope(|scope| {
                    let _writing = workload.start(scope);
                    for (pause, fault) in &plan.faults {
                        thread::sleep(*pause);
                        println!("round {seed}, {:.0?}: {fault:?}", started.elapsed());
                        faults::inflict(fault, &mut cluster, &workload);
                        self.count(format!("faults: {}", fault.name()), 1);
                    }
                });
                findings = verdict::judge(&cluster, &workload);
            });
            let history = workload.history();
            let counts = history.folders.iter().flat_map(|folder| folder.counts()).chain(history.counts());
            counts.for_each(|(what, count)| self.count(what.into(), count));
            println!("round {seed}, {:.0?}: {} findings", started.elapsed(), findings.len());
        }));
        if let Err(panic) = round {
            findings.push(Kind::Stuck.at(panic.downcast_ref::<String>().map_or("a panic", String::as_str)));
        }
        if !findings.is_empty() {
            organisations.harness().keep_logs();
            findings.iter().for_each(|finding| println!("round {seed}: {finding}"));
        }
        self.count("rounds".into(), 1);
        self.findings.extend(findings.into_iter().map(|finding| (seed, finding)));
    }

    fn count(&mut self, what: String, more: usize) {
        *self.counts.entry(what).or_default() += more;
    }

    fn expect_no_findings(&self) {
        self.counts.iter().for_each(|(what, count)| println!("{count:>8}  {what}"));
        let mut seeds = BTreeMap::<Kind, Vec<u64>>::new();
        self.findings.iter().for_each(|(seed, finding)| seeds.entry(finding.kind).or_default().push(*seed));
        let mut told = String::new();
        for (kind, mut seeds) in seeds {
            seeds.dedup();
            let _ = write!(told, "\n{kind:?} in the rounds {seeds:?}");
        }
        assert!(told.is_empty(), "{told}");
    }
}

/// Its sites have three nodes on disks, and one with a bucket.
#[test]
#[ignore = "slow: takes about ten minutes"]
fn acknowledged_means_kept_and_erased_means_gone() {
    let _turn = turn::take();
    let mut report = Report::default();
    report.run(0, Orderings::Mixed);
    report.expect_no_findings();
}

mod full_run {
    use super::*;

    /// No round begins after the time is over.
    #[test]
    #[ignore = "takes an hour, and needs a PostgreSQL server's programs (Debian: postgresql): `just torture`"]
    fn rounds_follow_each_other() {
        let number = |name, default| env::var(name).map_or(default, |text| text.parse().expect("a whole number"));
        let minutes = number("WAYBILL_TORTURE_MINUTES", 60);
        let first = number("WAYBILL_TORTURE_SEED", 100);
        let orderings = match env::var("WAYBILL_COMPAT_ORDERING").as_deref() {
            Err(_) => Orderings::Mixed,
            Ok("network") => Orderings::Network,
            Ok("owner") => Orderings::Owner,
            Ok(other) => panic!("WAYBILL_COMPAT_ORDERING is '{other}': the checker knows network and owner"),
        };
        let mut report = Report::default();
        let started = Instant::now();
        for seed in (first..).take_while(|seed| *seed == first || started.elapsed().as_secs() < 60 * minutes) {
            report.run(seed, orderings);
        }
        report.expect_no_findings();
    }
}
