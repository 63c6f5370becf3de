//! Runs seeded rounds for sources and sinks.
//!
//! Writers at acme and importers at globex behave like real applications, while nodes are killed and disks fill up or
//! disappear. The rules that a round must satisfy are in [`waybill_checker::folders`].
//!
//! | module | holds |
//! |---|---|
//! | `plan` | what a seed decides: settings, habits and faults |
//! | `settings` | the configuration tables of sources and sinks |
//! | `sites` | the two nodes and their file shares |
//! | `writer` | the habits of applications that write files |
//! | `importer` | an application that takes files out of a sink |
//! | `round` | the faults, which run while the writers are at work |
//! | `verdict` | the checks at the end |

mod importer;
mod plan;
mod round;
mod settings;
mod sites;
mod verdict;
mod writer;

use std::env;

use waybill_compat_tests::internet;
use waybill_compat_tests::share::Mount;

use super::Report;
use crate::matrix::debian;

#[test]
#[ignore = "needs rsync, iproute2, and root or user namespaces"]
fn files_arrive_whole_once_and_in_order_on_a_local_disk() {
    check("files_arrive_whole_once_and_in_order_on_a_local_disk", Mount::Local, &[0]);
}

#[test]
#[ignore = "needs sshfs, openssh-sftp-server, rsync, iproute2, and root or user namespaces"]
fn files_arrive_whole_once_and_in_order_on_sshfs() {
    check("files_arrive_whole_once_and_in_order_on_sshfs", Mount::Sshfs, &[1]);
}

#[test]
#[ignore = "needs root, debootstrap and iproute2"]
fn files_arrive_whole_once_and_in_order_on_installed_nodes() {
    let test = "checker::folders::files_arrive_whole_once_and_in_order_on_installed_nodes";
    debian::story(test, || run_rounds(Mount::Local, &[10]));
}

mod full_run {
    use super::*;

    #[test]
    #[ignore = "slow: four rounds"]
    fn more_seeds_on_a_local_disk() {
        check("full_run::more_seeds_on_a_local_disk", Mount::Local, &[2, 3, 4, 5]);
    }

    #[test]
    #[ignore = "slow: four rounds"]
    fn more_seeds_on_sshfs() {
        check("full_run::more_seeds_on_sshfs", Mount::Sshfs, &[6, 7, 8, 9]);
    }
}

fn check(test: &str, mount: Mount, seeds: &[u64]) {
    internet::story(&format!("checker::folders::{test}"), |_| run_rounds(mount, seeds));
}

/// Runs a round for each of the seeds, or only for `WAYBILL_SEED`.
fn run_rounds(mount: Mount, seeds: &[u64]) {
    let seeds = env::var("WAYBILL_SEED").map_or(seeds.to_vec(), |seed| vec![seed.parse().expect("a whole number")]);
    let mut report = Report::default();
    for seed in seeds {
        round::run(seed, mount, &mut report);
    }
    report.expect_no_findings();
}
