//! This benchmark measures how fast `waybill dev` is on this machine, driven by librdkafka over loopback.
//!
//! `just bench` starts a network in a temporary directory and measures, one after the other: production as fast as
//! acknowledgements (by all) come, over sizes of records and batches ([`scenarios`]); consumption at the sender, and at
//! its partner, where the first reading finds what the partner's connector has pulled so far; latency of production,
//! and from a producer of one organisation to a consumer of the other, at a thousand records a second.
//!
//! `--only sealing` measures the same loads with each value of `waybill.sealing`, side by side.
//!
//! The load runs on the same cores: its processor time is printed beside the network's, and a figure says nothing about
//! another machine. Warm-up is not counted.
//!
//! `--seconds N` is the length of each measurement (10), `--only WORD,...` keeps those whose names contain one,
//! `--json FILE` writes the results too. `--starts 0:0,1:100000,5:1000000` measures something else instead: how long a
//! node takes to start again with so many gigabytes and so many small batches. `--soak 5` sends so many gigabytes
//! through a small topic ([`soak`]). `--sizing` measures disk, memory and traffic by the kind of node ([`sizing`]). The
//! environment's `WAYBILL_BIN` chooses another build of the binary.
//!
//! `--companies` measures what a record costs among many quiet topics: see [`companies`].
//!
//! `--balance` compares the values of `load.policy` in a network with slow nodes: see [`balance`].
//!
//! `--distance 80` measures with so many milliseconds of round trip between organisations: see [`distance`].
//!
//! `--organisations 100` measures what members and the core pay in a network of that size. `--only hub` keeps the
//! network that hides its members, and `--only open` the one that does not: see [`hub`] and [`members`].
//!
//! `--against kafka` compares with Apache Kafka instead, `--against kafka-sync` with one that has `flush.messages=1`,
//! `--against floor` with the least that Waybill must do, and `--against PATH` with another build of `waybill`. Several
//! may be named: see [`against`].

mod against;
mod balance;
mod companies;
mod distance;
mod files;
mod hub;
mod load;
mod members;
mod options;
mod report;
mod scenarios;
mod sizing;
mod soak;
mod starts;
mod timing;
mod traffic;

use std::path::Path;

use waybill_compat_tests::librdkafka::create_topic;
use waybill_compat_tests::network::{Data, Network};

use load::{Target, consume, latency, produce_bulk};
use options::{Options, USAGE};
use report::Report;
use scenarios::{CONSUMED, PRODUCTIONS, Production};
use timing::Timing;

fn main() {
    if let Ok(setup) = std::env::var(against::floor::VARIABLE) {
        return against::floor::serve(setup.parse().unwrap_or_else(|reason: String| fail(&reason)));
    }
    if std::env::args().any(|argument| argument == "--help") {
        return println!("{USAGE}");
    }
    let options = Options::parse(std::env::args().skip(1)).unwrap_or_else(|reason| {
        eprintln!("{reason}\n{USAGE}");
        std::process::exit(2);
    });
    options.json.iter().chain(&options.plot).for_each(|file| check_writable(file));
    if !options.starts.is_empty() {
        println!("{}", starts::measure(&options.starts));
        return;
    }
    if options.companies {
        return companies::measure(&options).unwrap_or_else(|reason| fail(&reason));
    }
    if options.files {
        return files::measure(&options);
    }
    if options.balance {
        return balance::compare(&options);
    }
    if let Some(round_trip) = options.distance {
        let table = distance::measure(round_trip, &options).unwrap_or_else(|reason| fail(&reason));
        println!("{table}");
        return write(options.json.as_deref(), || table.to_json());
    }
    if let Some(organisations) = options.organisations {
        if options.wants("hub") {
            hub::measure(organisations, &options);
        }
        if options.wants("open") {
            members::measure(organisations, &options);
        }
        return;
    }
    if options.sizing {
        return sizing::measure();
    }
    if options.soak_gigabytes > 0 {
        for (name, policy) in [("delete", soak::Policy::Delete), ("compact", soak::Policy::Compact)] {
            if options.wants(name) {
                println!("{}", soak::run(policy, options.soak_gigabytes));
            }
        }
        return;
    }
    if !options.against.is_empty() {
        let results = against::compare(&options).unwrap_or_else(|reason| fail(&reason));
        println!("{results}");
        write(options.plot.as_deref(), || against::plot::svg(&results));
        return;
    }
    let report = measure(&options);
    println!("{report}");
    write(options.json.as_deref(), || report.to_json());
}

/// Fails now instead of after hours of measuring, and leaves the file as it was.
fn check_writable(file: &Path) {
    let is_new = file.symlink_metadata().is_err();
    let opened = std::fs::File::options().append(true).create(true).open(file);
    if let Err(error) = opened.and_then(|_| if is_new { std::fs::remove_file(file) } else { Ok(()) }) {
        fail(&format!("cannot write {}: {error}", file.display()));
    }
}

fn write(file: Option<&Path>, content: impl FnOnce() -> String) {
    if let Some(file) = file
        && let Err(error) = std::fs::write(file, content())
    {
        fail(&format!("cannot write {}: {error}", file.display()));
    }
}

fn fail(reason: &str) -> ! {
    eprintln!("{reason}");
    std::process::exit(1);
}

fn measure(options: &Options) -> Report {
    let wanted = |name: &str| options.wants(name);
    let timing = options.timing();
    let data = Data::new();
    let network = data.start();
    let acme = network.kafka("acme");
    let globex = network.kafka("globex");
    let pid = network.pid();
    let pids = &[pid];
    let target = |broker, topic| Target { broker, pids, topic, partitions: 1 };
    let mut report = Report::new(pid);
    let consumptions = [
        ("consume-1KiB-at-partner-first", globex),
        ("consume-1KiB-at-partner-again", globex),
        ("consume-1KiB-at-sender", acme),
    ];
    let consumed = consumptions.iter().any(|(name, _)| wanted(name));
    for production in &PRODUCTIONS {
        let needed = consumed && production.name == CONSUMED;
        if wanted(production.name) || needed {
            create_topic(acme, production.name, 1, &[]).expect("a topic");
            report.rate(production.name, produce_bulk(target(acme, production.name), production, timing));
        }
    }
    for (name, broker) in consumptions {
        if wanted(name) {
            report.rate(name, consume(target(broker, CONSUMED)));
        }
    }
    if wanted("latency") {
        create_topic(acme, "latency", 1, &[]).expect("a topic");
        let (produced, end_to_end) = latency(target(acme, "latency"), globex, "latency", timing);
        report.latency("latency-produce-1000/s", produced);
        report.latency("latency-end-to-end-1000/s", end_to_end);
    }
    // Only on request: it would double the length of a run.
    for sealing in ["none", "key-on-pull", "key-on-receipt"] {
        let name = format!("sealing-{sealing}");
        if !options.only.is_empty() && wanted(&name) {
            measure_sealing(&network, &name, sealing, timing, &mut report);
        }
    }
    report.finish();
    network.terminate();
    report
}

fn measure_sealing(network: &Network, name: &str, sealing: &str, timing: Timing, report: &mut Report) {
    let acme = network.kafka("acme");
    let globex = network.kafka("globex");
    let pids = &[network.pid()];
    let create = |topic: &str| create_topic(acme, topic, 1, &[("waybill.sealing", sealing)]).expect("a topic");
    for batches in ["1MB", "16KiB"] {
        let topic = &format!("{name}-{batches}");
        let target = |broker| Target { broker, pids, topic, partitions: 1 };
        create(topic);
        let production = Production::named(&format!("produce-1KiB-{batches}"));
        report.rate(&format!("{topic}-produce"), produce_bulk(target(acme), production, timing));
        report.rate(&format!("{topic}-consume"), consume(target(globex)));
    }
    create(name);
    let (produced, end_to_end) =
        latency(Target { broker: acme, pids, topic: name, partitions: 1 }, globex, name, timing);
    report.latency(&format!("{name}-produce"), produced);
    report.latency(&format!("{name}-end-to-end"), end_to_end);
}
