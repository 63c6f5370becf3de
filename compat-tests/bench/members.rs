//! This benchmark measures what a member and the core pay in a large network, for `docs/reference/sizing.md`.
//!
//! Each organisation is a process, set up with `init`, `invite`, `join` and `approve`. The core has four, of which the
//! first is the hub. The members have no address. Each reads a topic of the hub's, and owns one that the hub reads. The
//! network is measured with ten organisations, and again when it has grown. Then five in six members are killed, and
//! the rest trade anew.

use std::thread;
use std::time::{Duration, Instant};

use waybill_compat_tests::companies::Machine;
use waybill_compat_tests::librdkafka::{create_topic, read_all};
use waybill_compat_tests::process::{processor_time, resident_bytes, socket_count, written_bytes};

use crate::load::{Pace, Target, produce_paced};
use crate::options::Options;
use crate::timing::Timing;
use crate::traffic::{Connections, Links};

/// The size with which larger networks are compared.
pub const FEW: usize = 10;
const CORE: [&str; 4] = ["hub", "core-2", "core-3", "core-4"];
/// Long enough for evidence to be sequenced, and for connectors to close the connections that they no longer need.
const SETTLE: Duration = Duration::from_secs(10);
/// A node's archive gathers blocks for 30 s before it writes them.
pub const ARCHIVED: Duration = Duration::from_secs(35);
const SAMPLE_EVERY: Duration = Duration::from_millis(100);
const RECORDS_PER_SECOND: u32 = 100;

struct Network {
    core: Vec<Machine>,
    members: Vec<Machine>,
}

/// A node's counters at one moment.
struct Sample {
    processor: Duration,
    links: Links,
    written_bytes: u64,
}

/// What a node has used in a span of time.
#[derive(Clone, Copy)]
struct Cost {
    /// The most at any moment, listeners and clients' connections included.
    sockets: usize,
    /// Of one core.
    processor_percent: f64,
    wire_bytes_per_second: f64,
    written_bytes_per_second: f64,
    memory_bytes: u64,
}

/// Prints a row for each size, load and kind of node. Where a row stands for several nodes, it has the worst value of
/// each column.
pub fn measure(organisations: usize, options: &Options) {
    let mut network = Network::found();
    println!(
        "{:>13}  {:<14} {:<20} {:>7} {:>9} {:>12} {:>12} {:>10}",
        "organisations", "", "", "sockets", "CPU %", "traffic B/s", "written B/s", "memory MB"
    );
    for size in [FEW].into_iter().chain((organisations > FEW).then_some(organisations)) {
        while network.size() < size {
            network.add_member();
        }
        network.measure_idle(options.idle_length());
        network.measure_trade(options.timing());
    }
    network.trade_with_most_off();
}

impl Network {
    fn found() -> Self {
        let mut network = Network { core: vec![Machine::founder(CORE[0])], members: Vec::new() };
        for name in &CORE[1..] {
            let machine = network.admit(name, true);
            network.core.push(machine);
        }
        network
    }

    fn size(&self) -> usize {
        self.core.len() + self.members.len()
    }

    fn hub(&self) -> &Machine {
        &self.core[0]
    }

    /// The hub invites, and so many others approve that they are a majority of the core.
    fn admit(&self, name: &str, is_core: bool) -> Machine {
        let code = self.hub().invite(&format!("{name} {}", if is_core { "--core" } else { "" }));
        let mut machine = Machine::default();
        let joining = machine.spawn(&format!("join {code} {}", machine.flags(is_core)));
        for approver in &self.core[1..=self.core.len() / 2] {
            approver.approve(name);
        }
        joining.ends(0, "Joined");
        machine.start();
        machine
    }

    fn add_member(&mut self) {
        let number = self.members.len();
        let member = self.admit(&member_name(number), false);
        self.members.push(member);
        self.trade(number, ["orders", "invoices"]);
    }

    /// A new topic in each direction between the hub and a member, and a record in each.
    fn trade(&self, number: usize, [down, up]: [&str; 2]) {
        let member = &self.members[number];
        self.hub().trade(&member_name(number), member, &format!("{down}-{number}"));
        member.trade(CORE[0], self.hub(), &format!("{up}-{number}"));
    }

    fn measure_idle(&self, length: Duration) {
        thread::sleep(ARCHIVED);
        let costs = self.cost_of(|| thread::sleep(length));
        let (core, members) = costs.split_at(CORE.len());
        self.print("idle", &[("hub", &core[..1]), ("rest of the core", &core[1..]), ("members", members)]);
    }

    /// The first member and the hub send each other single records.
    fn measure_trade(&self, timing: Timing) {
        let hub = self.hub();
        let member = &self.members[0];
        let name = member_name(0);
        let routes = [(hub, CORE[0], member, name.as_str()), (member, name.as_str(), hub, CORE[0])];
        let routes = routes.map(|(sender, from, reader, to)| {
            let topic = format!("busy-{from}-{}", self.size());
            create_topic(&sender.kafka(), &topic, 1, &[]).expect("a topic");
            sender.trade(to, reader, &topic);
            (sender.kafka(), reader.kafka(), topic)
        });
        thread::sleep(SETTLE);
        let send = |(sender, reader, topic): &(String, String, String)| {
            let target = Target { broker: sender, pids: &[], topic, partitions: 1 };
            let pace = Pace { per_second: RECORDS_PER_SECOND, unbatched: true };
            let (acknowledged, _) = produce_paced(target, pace, timing, Instant::now());
            read_all(reader, topic, &[0], acknowledged.len());
        };
        let costs = self.cost_of(|| {
            thread::scope(|scope| routes.iter().for_each(|route| drop(scope.spawn(|| send(route)))));
        });
        let (core, members) = costs.split_at(CORE.len());
        let kinds = [
            ("hub", &core[..1]),
            ("rest of the core", &core[1..]),
            ("the trading member", &members[..1]),
            ("other members", &members[1..]),
        ];
        self.print("one trades", &kinds);
    }

    fn trade_with_most_off(&mut self) {
        let running = self.members.len().div_ceil(6);
        self.members[running..].iter_mut().for_each(Machine::kill);
        let started = Instant::now();
        (0..running).for_each(|number| self.trade(number, ["new-orders", "new-invoices"]));
        println!(
            "With {} members off, {running} and the hub created and shared {} topics, and read a record of each, in {:.1} s.",
            self.members.len() - running,
            2 * running,
            started.elapsed().as_secs_f64()
        );
    }

    /// For each node, the core first. Traffic leaves out connections that close before the end.
    fn cost_of(&self, load: impl FnOnce() + Send) -> Vec<Cost> {
        let nodes: Vec<&Machine> = self.core.iter().chain(&self.members).collect();
        let sample = || {
            let connections = Connections::now();
            let of = |node: &&Machine| Sample {
                processor: processor_time(node.node().pid()),
                links: connections.links(node.node().pid(), [&node.kafka(), &node.http()]),
                written_bytes: written_bytes(node.node().pid()),
            };
            nodes.iter().map(of).collect::<Vec<_>>()
        };
        let before = sample();
        let started = Instant::now();
        let mut sockets = vec![0; nodes.len()];
        thread::scope(|scope| {
            let loading = scope.spawn(load);
            while !loading.is_finished() {
                for (most, node) in sockets.iter_mut().zip(&nodes) {
                    *most = socket_count(node.node().pid()).max(*most);
                }
                thread::sleep(SAMPLE_EVERY);
            }
        });
        let after = sample();
        let seconds = started.elapsed().as_secs_f64();
        let cost = |index: usize| {
            let before = &before[index];
            let after = &after[index];
            Cost {
                sockets: sockets[index],
                processor_percent: 100.0 * (after.processor - before.processor).as_secs_f64() / seconds,
                wire_bytes_per_second: after.links.since(&before.links).wire_bytes() as f64 / seconds,
                written_bytes_per_second: (after.written_bytes - before.written_bytes) as f64 / seconds,
                memory_bytes: resident_bytes(nodes[index].node().pid()),
            }
        };
        (0..nodes.len()).map(cost).collect()
    }

    fn print(&self, load: &str, kinds: &[(&str, &[Cost])]) {
        for (kind, costs) in kinds {
            let worst = |column: fn(&Cost) -> f64| costs.iter().map(column).fold(0.0, f64::max);
            println!(
                "{:>13}  {load:<14} {kind:<20} {:>7.0} {:>9.2} {:>12.0} {:>12.0} {:>10.0}",
                self.size(),
                worst(|cost| cost.sockets as f64),
                worst(|cost| cost.processor_percent),
                worst(|cost| cost.wire_bytes_per_second),
                worst(|cost| cost.written_bytes_per_second),
                worst(|cost| cost.memory_bytes as f64 / 1e6),
            );
        }
    }
}

fn member_name(number: usize) -> String {
    format!("member-{number}")
}
