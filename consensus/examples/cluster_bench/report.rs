//! Prints the results: a row for each scenario, ratios where two builds took turns, and everything as JSON.

use crate::latencies::Latencies;
use crate::load::Senders;
use crate::protocol::{Measured, Setup};
use serde::Serialize;
use waybill_types::envelope::EnvelopeHeader;
use waybill_types::{ClusterId, Codec, Digest, Leaf, NodeId, Outcome};

/// One run.
pub struct Run {
    /// What each node saw under load.
    pub loaded: Vec<Measured>,
    /// What a backup saw with one entry at a time.
    pub idle_at_backup: Measured,
    /// The same of the primary.
    pub idle_at_primary: Measured,
}

/// What is compared of two runs.
type Figure = fn(&Figures) -> f64;

/// One run's figures.
#[derive(Clone, Debug, Serialize)]
struct Figures {
    blocks_per_second: f64,
    transactions_per_second: f64,
    transactions_per_block: f64,
    commit_p50_ms: f64,
    commit_p99_ms: f64,
    idle_p50_ms: f64,
    idle_p99_ms: f64,
    idle_at_primary_p50_ms: f64,
    idle_at_primary_p99_ms: f64,
    /// Of each process, the load's part included.
    cpu_seconds: Vec<f64>,
    /// Of all processes together.
    cpu_us_per_transaction: f64,
    syncs_per_second_and_node: f64,
    sync_ms: f64,
    journal_bytes_per_transaction_and_node: f64,
    resident_bytes_max: u64,
    view_changes: u64,
}

#[derive(Serialize)]
struct Scenario {
    #[serde(flatten)]
    setup: Setup,
    runs: Vec<Figures>,
    against: Vec<Figures>,
}

/// All of them.
#[derive(Serialize)]
pub struct Report {
    command: Vec<String>,
    transaction_bytes: usize,
    ledger_bytes_per_transaction: usize,
    scenarios: Vec<Scenario>,
}

impl Report {
    /// An empty one; prints the table's head.
    pub fn new(command: &[String]) -> Self {
        let (transaction_bytes, ledger_bytes_per_transaction) = sizes();
        println!(
            "a transaction has {transaction_bytes} bytes, and {ledger_bytes_per_transaction} as a leaf of the ledger"
        );
        println!(
            "{:>2} | {:>8} {:>9} {:>8} | {:>8} {:>8} | {:>7} {:>7} {:>9} | {:>6} {:>8} {:>7} {:>7} {:>6}",
            "n",
            "blocks/s",
            "tx/s",
            "tx/block",
            "p50 ms",
            "p99 ms",
            "idle50",
            "idle99",
            "primary50",
            "cores",
            "us/tx",
            "syncs/s",
            "sync ms",
            "MB"
        );
        Report { command: command.to_vec(), transaction_bytes, ledger_bytes_per_transaction, scenarios: Vec::new() }
    }

    /// Takes a run of this build, or of the other one.
    pub fn add(&mut self, setup: &Setup, is_other: bool, run: Run) {
        if self.scenarios.last().is_none_or(|last| last.setup != *setup) {
            self.scenarios.push(Scenario { setup: setup.clone(), runs: Vec::new(), against: Vec::new() });
        }
        if let Some(scenario) = self.scenarios.last_mut() {
            let runs = if is_other { &mut scenario.against } else { &mut scenario.runs };
            runs.push(Figures::of(&run));
        }
    }

    /// Prints the row of the scenario that ended.
    pub fn print_last(&self) {
        let Some(scenario) = self.scenarios.last() else { return };
        scenario.print_row("", &scenario.runs);
        if !scenario.against.is_empty() {
            scenario.print_row("other", &scenario.against);
            scenario.print_ratios();
        }
    }

    /// Everything.
    pub fn to_json(&self) -> Result<String, serde_json::Error> {
        serde_json::to_string_pretty(self)
    }
}

impl Figures {
    fn of(run: &Run) -> Self {
        let nodes = run.loaded.len() as f64;
        let sum = |value: fn(&Measured) -> f64| run.loaded.iter().map(value).sum::<f64>();
        let seconds = sum(|node| node.seconds) / nodes;
        let committed = sum(|node| node.committed as f64);
        let blocks = sum(|node| node.blocks as f64) / nodes;
        let syncs = sum(|node| node.syncs as f64);
        let mut latencies = Latencies::default();
        run.loaded.iter().for_each(|node| latencies.merge(&node.latencies));
        let quantile = |latencies: &Latencies, part| latencies.quantile_ms(part).unwrap_or(f64::NAN);
        let idle = &run.idle_at_backup.latencies;
        let primary = &run.idle_at_primary.latencies;
        Figures {
            blocks_per_second: blocks / seconds,
            transactions_per_second: committed / seconds,
            transactions_per_block: committed / blocks,
            commit_p50_ms: quantile(&latencies, 0.5),
            commit_p99_ms: quantile(&latencies, 0.99),
            idle_p50_ms: quantile(idle, 0.5),
            idle_p99_ms: quantile(idle, 0.99),
            idle_at_primary_p50_ms: quantile(primary, 0.5),
            idle_at_primary_p99_ms: quantile(primary, 0.99),
            cpu_seconds: run.loaded.iter().map(|node| node.cpu_seconds).collect(),
            cpu_us_per_transaction: sum(|node| node.cpu_seconds) * 1e6 / committed,
            syncs_per_second_and_node: syncs / nodes / seconds,
            sync_ms: sum(|node| node.sync_seconds) * 1000.0 / syncs.max(1.0),
            journal_bytes_per_transaction_and_node: sum(|node| node.journal_bytes as f64) / nodes / committed,
            resident_bytes_max: run.loaded.iter().map(|node| node.resident_bytes).max().unwrap_or_default(),
            view_changes: run.loaded.iter().map(|node| node.view_changes).sum(),
        }
    }
}

impl Scenario {
    fn print_row(&self, what: &str, runs: &[Figures]) {
        let setup = &self.setup;
        let of = |value: fn(&Figures) -> f64| median(runs.iter().map(value).collect());
        println!(
            "{:>2} | {:>8.0} {:>9.0} {:>8.1} | {:>8.2} {:>8.2} | {:>7.2} {:>7.2} {:>9.2} | {:>6.2} {:>8.2} {:>7.0} {:>7.2} {:>6.0} {what}{}",
            setup.nodes,
            of(|run| run.blocks_per_second),
            of(|run| run.transactions_per_second),
            of(|run| run.transactions_per_block),
            of(|run| run.commit_p50_ms),
            of(|run| run.commit_p99_ms),
            of(|run| run.idle_p50_ms),
            of(|run| run.idle_p99_ms),
            of(|run| run.idle_at_primary_p50_ms),
            of(|run| run.cpu_us_per_transaction * run.transactions_per_second / 1e6),
            of(|run| run.cpu_us_per_transaction),
            of(|run| run.syncs_per_second_and_node),
            of(|run| run.sync_ms),
            of(|run| run.resident_bytes_max as f64 / 1e6),
            if runs.iter().any(|run| run.view_changes > 0) { " (with view changes)" } else { "" },
        );
    }

    /// This build over the other, of runs that followed each other.
    fn print_ratios(&self) {
        let ratios: [(&str, Figure); 5] = [
            ("tx/s", |run| run.transactions_per_second),
            ("CPU per tx", |run| run.cpu_us_per_transaction),
            ("p50", |run| run.commit_p50_ms),
            ("idle p50", |run| run.idle_p50_ms),
            ("syncs/s", |run| run.syncs_per_second_and_node),
        ];
        let text = ratios.map(|(name, value)| {
            let pairs = self.runs.iter().zip(&self.against);
            let mut ratios: Vec<f64> = pairs.map(|(run, other)| value(run) / value(other)).collect();
            ratios.sort_by(f64::total_cmp);
            let least = ratios.first().copied();
            let most = ratios.last().copied();
            let least = least.unwrap_or(f64::NAN);
            let most = most.unwrap_or(f64::NAN);
            format!("{name} {:.2} ({least:.2} to {most:.2})", median(ratios))
        });
        println!("   this / other: {}", text.join(", "));
    }
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied().unwrap_or(f64::NAN)
}

/// What an entry takes in a body, and as a leaf of the ledger.
fn sizes() -> (usize, usize) {
    let entry = Senders::new(NodeId(1)).next();
    let body = entry.to_bytes().len();
    let cluster = ClusterId(Digest::ZERO);
    let root = Digest::ZERO;
    let header = EnvelopeHeader { cluster, origin: NodeId(1), incarnation: 0, number: 0, count: 1, root };
    let outcome = Outcome::Appended { base_offset: 0 };
    let leaf = Leaf { height: 1, time_ms: 1, origin: Some((header, 0)), entry, outcome };
    (body, leaf.to_bytes().len())
}
