//! What a buyer and its suppliers pay in a network that hides its members, for `docs/reference/sizing.md`.
//!
//! Each organisation is a process. The buyer owns three topics for each supplier, and the supplier two. A record has gone each way.
//! Thirty suppliers run: the twenty first, and the ten newest, which are the ones that are measured. The network is measured with a
//! tenth of its suppliers, and again with all.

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
/// Suppliers that are not measured join so many at a time, since each mostly waits.
const AT_ONCE: usize = 4;

/// A line of the table, with its value at one size.
type Figure = (&'static str, f64);

/// Prints each figure at both sizes, and their ratio.
pub fn measure(suppliers: usize, options: &Options) {
    let mut buyer = Machine::default();
    buyer.says(&format!("init {BUYER} --hide-members {}", buyer.flags(true)));
    buyer.start();

    let least = STAYING + MEASURED;
    let few = (suppliers / 10).max(least);
    let many = suppliers.max(few + MEASURED);
    let _staying: Vec<_> = (0..STAYING).map(|number| add_supplier(&buyer, number)).collect();
    let before = grow_and_measure(&mut buyer, STAYING, few, options);
    let after = grow_and_measure(&mut buyer, few, many, options);

    println!("{:<52} {few:>10} {many:>10} {:>7}", "suppliers", "ratio");
    for ((name, before), (_, after)) in before.into_iter().zip(after) {
        println!("{name:<52} {before:>10.2} {after:>10.2} {:>7.2}", after / before);
    }
}

fn grow_and_measure(buyer: &mut Machine, from: usize, to: usize, options: &Options) -> Vec<Figure> {
    let (next, first_measured) = (AtomicUsize::new(from), to - MEASURED);
    let add_and_stop = || {
        let numbers = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        for number in numbers.take_while(|number| *number < first_measured) {
            add_supplier(buyer, number).terminate();
            if number % 100 == 0 {
                eprintln!("{number} suppliers have joined");
            }
        }
    };
    thread::scope(|scope| (0..AT_ONCE).for_each(|_| drop(scope.spawn(add_and_stop))));
    // What the stopped suppliers have left to do is not the cost of the next.
    thread::sleep(ARCHIVED);

    let used_before = seconds_used(buyer);
    let with_first_start = |supplier: Machine| (seconds_used(&supplier), supplier);
    let (first_starts, newest): (Vec<_>, Vec<_>) =
        (first_measured..to).map(|number| with_first_start(add_supplier(buyer, number))).unzip();
    let each = (seconds_used(buyer) - used_before) / MEASURED as f64;

    thread::sleep(ARCHIVED);
    let (idle_percent, traffic) = idle(buyer, &newest, options.idle_length());
    let of_newest = |figure: fn(&Machine) -> f64| mean(newest.iter().map(figure));
    let mut figures = vec![
        ("the buyer's processor seconds for one more supplier", each),
        ("a supplier's first start, processor seconds", mean(first_starts)),
        ("a supplier's memory, MB", of_newest(megabytes_resident)),
        ("a supplier's disk, MB", of_newest(|supplier| used_bytes(&supplier.path("node")) as f64 / 1e6)),
        ("a supplier's idle traffic, B/s", traffic),
        ("the buyer's memory, MB", megabytes_resident(buyer)),
        ("the buyer idle, % of a core", idle_percent),
    ];
    figures.push(("the buyer's start until a record is taken, seconds", restart(buyer, to - 1)));
    figures.push(("the buyer's memory after that start, MB", megabytes_resident(buyer)));
    figures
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
    let (links_before, used_before, started) = (links(), seconds_used(buyer), Instant::now());
    thread::sleep(length);
    let (used, seconds) = (seconds_used(buyer) - used_before, started.elapsed().as_secs_f64());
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
