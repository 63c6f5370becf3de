//! This benchmark measures what partitions and data cost each kind of node in disk, memory and traffic, for
//! `docs/reference/sizing.md`.

use std::panic::{self, AssertUnwindSafe};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use waybill_compat_tests::disk::used_bytes;
use waybill_compat_tests::http::metric;
use waybill_compat_tests::librdkafka::{Record, create_topic, produce, read_all};
use waybill_compat_tests::network::{Data, Network, ORGANISATIONS};
use waybill_compat_tests::process::resident_bytes;
use waybill_compat_tests::wait::{LIMIT, eventually};

use crate::load::{Pace, Target, consume, fill, produce_paced};
use crate::timing::Timing;
use crate::traffic::Connections;

/// Of the first three organisations.
const ROLES: [&str; 3] = ["sender", "reader", "witness"];
const PARTITIONS: i32 = 1000;
const VALUE_BYTES: usize = 1000;
/// Long enough for evidence, checkpoints and the global ledger to follow.
const SETTLE: Duration = Duration::from_secs(5);
const SAMPLE_EVERY: Duration = Duration::from_millis(500);
const IDLE: Duration = Duration::from_secs(10);

/// Prints a row for each load and role. Each load has a new network.
pub fn measure() {
    println!(
        "{:<36} {:<8} {:>11} {:>10} {:>10} {:>10} {:>12}",
        "", "", "payload MB", "ledger MB", "memory MB", "sent MB", "received MB"
    );
    run("idle for 10 s", |_| thread::sleep(IDLE - SETTLE));
    run("1,000 partitions with a record each", |nodes| {
        let acme = nodes[0].kafka("acme");
        let partitions = Vec::from_iter(0..PARTITIONS);
        create_topic(acme, "wide", PARTITIONS, &[]).expect("a topic");
        let record = |partition: &i32| Record { partition: *partition, value: Some(vec![0]), ..Record::default() };
        produce(acme, "wide", &[], &Vec::from_iter(partitions.iter().map(record)));
        read_all(nodes[1].kafka("globex"), "wide", &partitions, partitions.len());
    });
    for (name, batch_bytes) in [("1 GB in batches of 1 MB", "1000000"), ("1 GB in batches of 16 KiB", "16384")] {
        run(name, |nodes| {
            let acme = nodes[0].kafka("acme");
            create_topic(acme, "bulk", 1, &[]).expect("a topic");
            let settings = [("batch.size", batch_bytes), ("linger.ms", "50")];
            fill(acme, "bulk", 1_000_000_000 / VALUE_BYTES, VALUE_BYTES, &settings);
            consume(Target { broker: nodes[1].kafka("globex"), pids: &[], topic: "bulk", partitions: 1 });
        });
    }
    run("1,000 single records, 50 a second", |nodes| {
        let target = Target { broker: nodes[0].kafka("acme"), pids: &[], topic: "single", partitions: 1 };
        create_topic(target.broker, target.topic, 1, &[]).expect("a topic");
        let timing = Timing { warm_up: Duration::ZERO, length: Duration::from_secs(20) };
        produce_paced(target, Pace { per_second: 50, unbatched: true }, timing, Instant::now());
        eventually("the reader has them", LIMIT, || {
            metric(nodes[1].http("globex"), "waybill_connector_pulled_payloads_total").filter(|count| *count >= 1000.0)
        });
    });
}

/// Disk and memory are totals afterwards. Traffic is that of the load, less what a connection carried after its last
/// sample.
fn run(name: &str, load: impl FnOnce(&[Network])) {
    let data = Data::new();
    let nodes = data.start_apart();
    thread::sleep(SETTLE);
    let links_of = |index: usize| {
        let node = &nodes[index];
        let organisation = ORGANISATIONS[index];
        Connections::now().links(node.pid(), [node.kafka(organisation), node.http(organisation)])
    };
    let before = [0, 1, 2].map(links_of);
    let is_over = AtomicBool::new(false);
    let after = thread::scope(|scope| {
        // Connectors close idle connections, and the kernel's counters go with them.
        let sampler = scope.spawn(|| {
            let mut latest = before.clone();
            while !is_over.load(Ordering::Relaxed) {
                thread::sleep(SAMPLE_EVERY);
                latest.iter_mut().enumerate().for_each(|(index, links)| links.update(links_of(index)));
            }
            latest
        });
        let loaded = panic::catch_unwind(AssertUnwindSafe(|| load(&nodes)));
        thread::sleep(SETTLE);
        is_over.store(true, Ordering::Relaxed);
        loaded.unwrap_or_else(|failure| panic::resume_unwind(failure));
        sampler.join().expect("the sampler")
    });
    let traffic = [0, 1, 2].map(|index| after[index].since(&before[index]));
    let memory = [0, 1, 2].map(|index| resident_bytes(nodes[index].pid()));
    // A clean stop writes what the archive still has in memory.
    nodes.into_iter().for_each(Network::terminate);
    for (index, role) in ROLES.into_iter().enumerate() {
        let used = |part: &str| used_bytes(&data.path().join(ORGANISATIONS[index]).join(part));
        let [payload, ledger, memory, sent, received] = [
            used("outbox") + used("inbox"),
            used("archive"),
            memory[index],
            traffic[index].sent_bytes,
            traffic[index].received_bytes,
        ]
        .map(|bytes| bytes as f64 / 1e6);
        println!("{name:<36} {role:<8} {payload:>11.0} {ledger:>10.2} {memory:>10.0} {sent:>10.2} {received:>12.2}");
    }
}
