//! Measures the throughput and latency of a cluster.
//!
//! Run it with `just cluster-bench`, or with `cargo run --release -p waybill-consensus --example cluster_bench --
//! [OPTIONS]` (`--help` lists them).
//!
//! Each node is a separate process, with mutual TLS links on loopback and a journal on disk. The load submits `Send`
//! entries to a one-partition topic through `ReplicaHandle::submit`. The nodes, the load and everything else on the
//! machine share its cores, so figures are only comparable within one run: `--against PROGRAM` alternates with another
//! build of this program and prints ratios.

mod cluster;
mod latencies;
mod load;
mod network;
mod node;
mod options;
mod protocol;
mod report;
mod usage;

use cluster::Cluster;
use options::Options;
use protocol::{Load, Measured, Setup};
use report::{Report, Run};
use std::path::Path;

/// Whatever ends a run.
type Failure = Box<dyn std::error::Error + Send + Sync>;

fn main() -> Result<(), Failure> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    if let Some(setup) = arguments.first().and_then(|first| first.strip_prefix("--node=")) {
        return node::run(serde_json::from_str(setup)?);
    }
    let Some(options) = Options::parse(&arguments)? else { return Ok(()) };
    let program = std::env::current_exe()?;
    let mut report = Report::new(&arguments);
    for scenario in options.scenarios() {
        for round in 0..options.rounds {
            let others = options.against.iter().map(|other| (other.as_path(), true));
            let both = std::iter::once((program.as_path(), false)).chain(others);
            // The second build may benefit from a warm machine, so alternate which goes first.
            let mut both: Vec<_> = both.collect();
            if round % 2 == 1 {
                both.reverse();
            }
            for (program, is_other) in both {
                let run = measure(program, &options, &scenario)?;
                report.add(&scenario, is_other, run);
            }
        }
        report.print_last();
    }
    if let Some(path) = &options.json {
        std::fs::write(path, report.to_json()?)?;
    }
    Ok(())
}

/// Runs one scenario on a fresh cluster: first one entry at a time, then the load from all nodes. In the other
/// order, the global ledger would still be working off the load's backlog.
fn measure(program: &Path, options: &Options, scenario: &Setup) -> Result<Run, Failure> {
    let mut cluster = Cluster::start(program, scenario, options.dir.as_deref())?;
    let loaders = options.loaders.unwrap_or(scenario.nodes).clamp(1, scenario.nodes);
    let in_flight = options.in_flight.div_ceil(loaders);
    let load = |in_flight, seconds: f64, warm_up: f64| Load {
        in_flight,
        pause_ms: 0,
        warm_up_ms: (warm_up * 1000.0) as u64,
        measured_ms: (seconds * 1000.0) as u64,
    };
    let quiet = vec![load(0, 0.0, 0.0); scenario.nodes];
    let primary = cluster.load(&quiet)?.iter().position(|node| node.primary).unwrap_or_default();
    let idle = |cluster: &mut Cluster, who: usize| -> Result<Measured, Failure> {
        let one = |index| {
            let load = load(usize::from(index == who), options.idle_seconds, 0.3);
            Load { pause_ms: options.idle_pause_ms, ..load }
        };
        let loads: Vec<Load> = (0..scenario.nodes).map(one).collect();
        Ok(cluster.load(&loads)?.swap_remove(who))
    };
    let idle_at_backup = idle(&mut cluster, (primary + 1) % scenario.nodes)?;
    let idle_at_primary = idle(&mut cluster, primary)?;
    let busy = |index| if index < loaders { in_flight } else { 0 };
    let loads: Vec<Load> =
        (0..scenario.nodes).map(|index| load(busy(index), options.seconds, options.warm_up)).collect();
    let loaded = cluster.load(&loads)?;
    cluster.stop()?;
    Ok(Run { loaded, idle_at_backup, idle_at_primary })
}
