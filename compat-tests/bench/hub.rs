//! This benchmark measures what a buyer and its suppliers pay in a network that hides its members, for
//! `docs/reference/sizing.md`.
//!
//! Each organisation is a process. The buyer owns three topics for each supplier, and the supplier two. A record has
//! gone each way. Thirty suppliers run: the twenty first, and the ten newest, which are the ones that are measured.
//! There are two networks, one with a tenth of the suppliers. They are measured in turns, since the speed of a shared
//! machine drifts.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use waybill_compat_tests::companies::Machine;
use waybill_compat_tests::disk::used_bytes;
use waybill_compat_tests::librdkafka::{create_topics, produce_texts, read_all, topics};
use waybill_compat_tests::process::{processor_time, resident_bytes};
use waybill_compat_tests::wait::{LIMIT, eventually};

use crate::members::ARCHIVED;
use crate::options::Options;
use crate::traffic::Connections;

const BUYER: &str = "buyer";
const STAYING: usize = 20;
const MEASURED: usize = 10;
/// Rounds of `MEASURED` suppliers. One alone is too short to average out compactions of the archive.
const ROUNDS: usize = 3;
/// Suppliers that are not measured join so many at a time, since each mostly waits.
const AT_ONCE: usize = 4;

/// A line of the table, with its value at one size.
type Figure = (&'static str, f64);

/// Prints each figure at both sizes, and their ratio.
pub fn measure(suppliers: usize, options: &Options) {
    let few = (suppliers / 10).max(STAYING + ROUNDS * MEASURED);
    let many = suppliers.max(few);
    let mut hubs = [few, many].map(|size| Hub::grown_to(size - ROUNDS * MEASURED));
    for _ in 1..ROUNDS {
        // What the stopped suppliers have left to do is not the cost of the next.
        thread::sleep(ARCHIVED);
        for hub in &mut hubs {
            hub.add_measured().iter_mut().for_each(Machine::terminate);
        }
    }
    thread::sleep(ARCHIVED);
    let [small, large] = hubs.map(|hub| hub.figures(options));

    println!("{:<52} {few:>10} {many:>10} {:>7}", "suppliers", "ratio");
    for ((name, small), (_, large)) in small.into_iter().zip(large) {
        println!("{name:<52} {small:>10.2} {large:>10.2} {:>7.2}", large / small);
    }
}

/// One network.
struct Hub {
    buyer: Machine,
    _staying: Vec<Machine>,
    suppliers: usize,
    /// For each round, the buyer's processor seconds for one supplier.
    costs: Vec<f64>,
    /// For each measured supplier, its own processor seconds.
    first_starts: Vec<f64>,
}

impl Hub {
    fn grown_to(suppliers: usize) -> Self {
        let mut buyer = Machine::default();
        buyer.says(&format!("init {BUYER} --hide-members {}", buyer.flags(true)));
        buyer.start();
        let staying = (0..STAYING).map(|number| add_supplier(&buyer, number)).collect();

        let next = AtomicUsize::new(STAYING);
        let add_and_stop = || {
            let numbers = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
            for number in numbers.take_while(|number| *number < suppliers) {
                add_supplier(&buyer, number).terminate();
                if number % 100 == 0 {
                    eprintln!("{number} suppliers have joined");
                }
            }
        };
        thread::scope(|scope| (0..AT_ONCE).for_each(|_| drop(scope.spawn(add_and_stop))));
        Hub { buyer, _staying: staying, suppliers, costs: Vec::new(), first_starts: Vec::new() }
    }

    /// Measures one round, and returns its suppliers while they are still running.
    fn add_measured(&mut self) -> Vec<Machine> {
        let used_before = seconds_used(&self.buyer);
        let mut newest = Vec::new();
        for _ in 0..MEASURED {
            let supplier = add_supplier(&self.buyer, self.suppliers);
            self.suppliers += 1;
            self.first_starts.push(seconds_used(&supplier));
            newest.push(supplier);
        }
        let cost = (seconds_used(&self.buyer) - used_before) / MEASURED as f64;
        eprintln!("up to {} suppliers, one more has cost the buyer {cost:.2} s", self.suppliers);
        self.costs.push(cost);
        newest
    }

    /// Measures the last round, and then memory, the idle load and the buyer's restart.
    fn figures(mut self, options: &Options) -> Vec<Figure> {
        let newest = self.add_measured();
        thread::sleep(ARCHIVED);
        let (idle_percent, traffic) = idle(&self.buyer, &newest, options.idle_length());
        let of_newest = |figure: fn(&Machine) -> f64| mean(newest.iter().map(figure));
        let mut figures = vec![
            ("the buyer's processor seconds for one more supplier", mean(self.costs)),
            ("a supplier's first start, processor seconds", mean(self.first_starts)),
            ("a supplier's memory, MB", of_newest(megabytes_resident)),
            ("a supplier's disk, MB", of_newest(|supplier| used_bytes(&supplier.path("node")) as f64 / 1e6)),
            ("a supplier's idle traffic, B/s", traffic),
            ("the buyer's memory, MB", megabytes_resident(&self.buyer)),
            ("the buyer idle, % of a core", idle_percent),
        ];
        let start = restart(&mut self.buyer, self.suppliers - 1);
        figures.push(("the buyer's start until a record is taken, seconds", start));
        figures.push(("the buyer's memory after that start, MB", megabytes_resident(&self.buyer)));
        figures
    }
}

/// It joins, starts, shares its topics, and exchanges a record with the buyer in each direction.
fn add_supplier(buyer: &Machine, number: usize) -> Machine {
    let name = supplier_name(number);
    let supplier = Machine::guest(&buyer.invite(&name), false);
    let ours = ["orders", "plans", "replies"].map(|kind| format!("{name}-{kind}"));
    create(buyer, &ours.each_ref().map(String::as_str));
    buyer.says(&format!("access grant {name} {name}-*"));
    create(&supplier, &["invoices", "shipments"]);
    supplier.says(&format!("access grant {BUYER} *"));

    produce_texts(&buyer.kafka(), &ours[0], &["one book"]);
    produce_texts(&supplier.kafka(), "invoices", &["12 EUR"]);
    eventually("the supplier sees the topic", LIMIT, || topics(&supplier.kafka()).remove(&ours[0]));
    read_all(&supplier.kafka(), &ours[0], &[0], 1);
    read_all(&buyer.kafka(), &format!("{name}.invoices"), &[0], 1);
    supplier
}

fn create(owner: &Machine, names: &[&str]) {
    let (results, _) = create_topics(&owner.kafka(), names, 1, &[]);
    assert!(results.iter().all(Result::is_ok), "{results:?}");
}

/// The buyer's share of a core in percent, and a supplier's bytes on the wire for each second.
fn idle(buyer: &Machine, suppliers: &[Machine], length: Duration) -> (f64, f64) {
    let links = || {
        let connections = Connections::now();
        let of = |supplier: &Machine| connections.links(supplier.node().pid(), [&supplier.kafka(), &supplier.http()]);
        suppliers.iter().map(of).collect::<Vec<_>>()
    };
    let links_before = links();
    let used_before = seconds_used(buyer);
    let started = Instant::now();
    thread::sleep(length);
    let used = seconds_used(buyer) - used_before;
    let seconds = started.elapsed().as_secs_f64();
    let carried = links().into_iter().zip(links_before).map(|(now, before)| now.since(&before).wire_bytes() as f64);
    (100.0 * used / seconds, mean(carried) / seconds)
}

/// Seconds from the start of the process until it has acknowledged a record for this supplier.
fn restart(buyer: &mut Machine, number: usize) -> f64 {
    buyer.terminate();
    let started = Instant::now();
    buyer.start();
    produce_texts(&buyer.kafka(), &format!("{}-orders", supplier_name(number)), &["another book"]);
    started.elapsed().as_secs_f64()
}

fn supplier_name(number: usize) -> String {
    format!("supplier-{number:04}")
}

fn seconds_used(machine: &Machine) -> f64 {
    processor_time(machine.node().pid()).as_secs_f64()
}

fn megabytes_resident(machine: &Machine) -> f64 {
    resident_bytes(machine.node().pid()) as f64 / 1e6
}

fn mean(values: impl IntoIterator<Item = f64>) -> f64 {
    let values: Vec<f64> = values.into_iter().collect();
    values.iter().sum::<f64>() / values.len() as f64
}
