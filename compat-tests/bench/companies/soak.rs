//! This module checks whether the ledgers of a topic with retention stop growing: with `evidence.retention`, and with
//! only `ledger.retention`.

use std::thread;
use std::time::{Duration, Instant};

use waybill_compat_tests::binary;
use waybill_compat_tests::librdkafka::alter_topic;

use super::load::Load;
use super::waybill::Companies;
use crate::load::{Pace, Target, produce_paced};
use crate::timing::Timing;

const STEPS: usize = 12;
/// A cut executes its blocks again, and falls behind where the load leaves no processor time.
const PACE: Pace = Pace { per_second: 500, unbatched: true };
const SETTINGS: [&str; 2] = ["evidence.retention", "ledger.retention"];

/// Prints the archives' sizes after each step. Fails if they still grow with `evidence.retention`.
pub fn run(step: Duration) {
    let [with, without] = thread::scope(|scope| {
        SETTINGS.map(|it| scope.spawn(move || sizes(it, step))).map(|it| it.join().expect("a soak"))
    });
    println!("MB of ledger at the sender + at the reader, {} batches a second", PACE.per_second);
    println!("{:>8} {:>20} {:>20}", "seconds", SETTINGS[0], SETTINGS[1]);
    for (number, (with, without)) in (1..).zip(with.iter().zip(without)) {
        let [with, without] =
            [with, &without].map(|[sender, reader]| format!("{:.0} + {:.0}", sender / 1e6, reader / 1e6));
        println!("{:>8} {with:>20} {without:>20}", (step * number).as_secs());
    }
    // Compactions of the archive make its size go up and down.
    let peak = |some: &[[f64; 2]]| some.iter().map(|[sender, reader]| sender + reader).fold(0.0, f64::max);
    let (first_half, second_half) = with.split_at(STEPS / 2);
    assert!(peak(second_half) < 1.25 * peak(first_half), "the ledgers keep growing");
}

fn sizes(setting: &str, step: Duration) -> Vec<[f64; 2]> {
    let settings = format!("{setting} = '10s'\nlog.retention.check.interval.ms = 1000\n");
    let companies = Companies::start(binary::waybill(), &Load::new(1, 1, step), 1, &settings);
    let target = Target { broker: &companies.sender(), pids: &[], topic: "t0", partitions: 1 };
    alter_topic(target.broker, target.topic, &[("retention.ms", "5000"), ("file.delete.delay.ms", "1000")]);
    let size_after_step = |_| {
        produce_paced(target, PACE, Timing { warm_up: Duration::ZERO, length: step }, Instant::now());
        companies.archive_bytes()
    };
    (0..STEPS).map(size_after_step).collect()
}
