//! Compares the values of `load.policy`. Each gets a network of its own, of two organisations with three nodes each,
//! and the same faults in turn, each at another node ([`faults`]). Both organisations write to all partitions of one
//! topic, and read it ([`clients`]).
//!
//! `--seconds` is the length of each fault, `--rounds` (3) how often each policy runs, and `--only` chooses policies.
//! `--pause-ms` must be long enough that the machine is not
//! saturated: then all nodes are slow, and no choice helps.

mod clients;
mod faults;

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use waybill_compat_tests::harness::Process;
use waybill_compat_tests::librdkafka::create_topic;
use waybill_compat_tests::organisations::{Organisations, take};
use waybill_compat_tests::wire;

use crate::options::Options;
use clients::{Clients, PARTITIONS, Sample, TOPIC};
use faults::Distance;

const POLICIES: [&str; 4] = ["fixed", "round-robin", "two-choices", "cost"];
const NODES: [(&str, &str); 6] = [
    ("acme", "acme"),
    ("globex", "globex"),
    ("acme-2", "acme"),
    ("globex-2", "globex"),
    ("acme-3", "acme"),
    ("globex-3", "globex"),
];
const NO_FAULT: &str = "none";
const SLOWED: &str = "acme";
const FAR: &str = "globex";
const RESTARTED: &str = "acme-2";
const OVERLOADED: &str = "globex-2";

/// One part of a run.
struct Phase {
    name: &'static str,
    from: Instant,
    to: Instant,
    moves: usize,
    handed_over: usize,
}

/// The phases of a policy, and the times until records were acknowledged and until the other organisation had read
/// them.
type Measured = (Vec<Phase>, Vec<Sample>, Vec<Sample>);

/// Prints a table over all rounds. Each has new networks: where primaries and replicas happen to be matters as much as
/// the policy.
pub fn compare(options: &Options) {
    let policies = POLICIES.into_iter().filter(|policy| options.wants(policy));
    let mut policies: Vec<_> = policies.map(|policy| (policy, Measured::default())).collect();
    for round in 1..=options.rounds() {
        for (policy, all) in &mut policies {
            let (phases, produced, delivered) = run(policy, options.timing().length, options.pause());
            for phase in &phases {
                eprintln!("round {round} | {policy} | {} | {}", phase.name, figures(&[phase], &produced, &delivered));
            }
            all.0.extend(phases);
            all.1.extend(produced);
            all.2.extend(delivered);
        }
    }
    println!(
        "| policy | fault | p50 ms | p99 ms | p99 ms, second half | end to end p99 ms | moves/min | views handed over |"
    );
    println!("|---|---|--:|--:|--:|--:|--:|--:|");
    for (policy, (phases, produced, delivered)) in policies {
        let print =
            |name, chosen: Vec<_>| println!("| {policy} | {name} | {} |", figures(&chosen, &produced, &delivered));
        for Phase { name, .. } in &phases[..phases.len() / options.rounds()] {
            print(*name, phases.iter().filter(|phase| phase.name == *name).collect());
        }
        print("all four", phases.iter().filter(|phase| phase.name != NO_FAULT).collect());
    }
}

fn run(policy: &str, length: Duration, pause: Duration) -> Measured {
    let organisations = Organisations::with_nodes(&NODES);
    let settings = format!("load.policy = \"{policy}\"\nsuper.users = \"User:ANONYMOUS\"");
    NODES.iter().for_each(|(name, _)| organisations.configure(name, &settings));
    let distance = Distance::before(&organisations, FAR);
    let spawn = |name| organisations.spawn_with(name, &if name == FAR { distance.environment() } else { Vec::new() });
    let mut nodes = Vec::from(NODES.map(|(name, _)| spawn(name)));
    nodes.iter().for_each(Process::wait_until_ready);
    create_topic(&organisations.brokers("acme"), TOPIC, PARTITIONS, &[]).expect("a topic");
    wire::set_write_acl(&organisations.kafka("acme"), "Org:globex", TOPIC, true);
    let clients = Clients::start(["acme", "globex"].map(|name| organisations.brokers(name)), pause);
    thread::sleep(length / 3);

    let slowed = take(&mut nodes, SLOWED);
    let overloaded = take(&mut nodes, OVERLOADED);
    let measure = |name, length, fault: &mut (dyn FnMut(&AtomicBool) + Send)| {
        let before = counts(&organisations);
        let from = Instant::now();
        let stop = AtomicBool::new(false);
        thread::scope(|scope| {
            scope.spawn(|| fault(&stop));
            thread::sleep(length);
            stop.store(true, Ordering::Relaxed);
        });
        let after = counts(&organisations);
        Phase { name, from, to: from + length, moves: after[0] - before[0], handed_over: after[1] - before[1] }
    };
    let phases = vec![
        measure(NO_FAULT, length / 2, &mut |_| {}),
        measure("slowed", length, &mut |stop| slowed.stutter_until(stop)),
        measure("far away", length, &mut |stop| distance.keep_until(stop)),
        measure("restarted", length, &mut |_| {
            take(&mut nodes, RESTARTED).kill();
            thread::sleep(length / 4);
            nodes.push(organisations.spawn(RESTARTED));
        }),
        // Last, because only root could give the node its priority back.
        measure("overloaded", length, &mut |stop| faults::overload_until(overloaded.pid(), stop)),
    ];
    let (produced, delivered) = clients.stop();
    (phases, produced, delivered)
}

/// Moves and hand-overs so far. The logs have them across a restart, unlike the metrics.
fn counts(organisations: &Organisations) -> [usize; 2] {
    let logs = NODES.map(|(name, _)| fs::read_to_string(organisations.log(name)).expect("a log")).concat();
    ["the partition has a new leader", "hands over its view"].map(|line| logs.matches(line).count())
}

/// A sample belongs to the phase in which its record was sent.
fn figures(phases: &[&Phase], produced: &[Sample], delivered: &[Sample]) -> String {
    let times = |samples: &[Sample], skipped: f64| {
        let is_within = |sample: &&Sample| {
            phases
                .iter()
                .any(|Phase { from, to, .. }| (*from + (*to - *from).mul_f64(skipped)..*to).contains(&sample.sent))
        };
        let mut times: Vec<_> = samples.iter().filter(is_within).map(|sample| sample.took).collect();
        times.sort_unstable();
        times
    };
    let percentile = |times: &[Duration], percent: usize| {
        times.get(times.len() * percent / 100).map_or("none".into(), |time| time.as_millis().to_string())
    };
    let seconds: f64 = phases.iter().map(|phase| (phase.to - phase.from).as_secs_f64()).sum();
    let all = times(produced, 0.0);
    [
        percentile(&all, 50),
        percentile(&all, 99),
        percentile(&times(produced, 0.5), 99),
        percentile(&times(delivered, 0.0), 99),
        format!("{:.0}", phases.iter().map(|phase| phase.moves).sum::<usize>() as f64 * 60.0 / seconds),
        phases.iter().map(|phase| phase.handed_over).sum::<usize>().to_string(),
    ]
    .join(" | ")
}
