//! This module measures what the proofs of single records cost: a producer at acme sends as fast as a consumer at its
//! partner reads, on topics with and without `waybill.record.proofs` in turn.

use std::time::Instant;

use rdkafka::consumer::Consumer;
use waybill_compat_tests::librdkafka::{create_topics, topics};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{binary, http};

use super::load::Load;
use super::waybill::Companies;
use crate::against::results::rounded;
use crate::load::{Target, eager_reader, produce_and_read};
use crate::options::Options;
use crate::report::{await_quiet, megabytes, processor_time_of};
use crate::scenarios::Production;
use crate::timing::Timing;

/// Java's producer has batches of 16 KiB and five requests in flight by default.
const JAVAS_DEFAULTS: &str = "produce-1KiB-16KiB-five-requests";
const BACKLOG: &str = "waybill_record_roots_backlog_blocks";

/// Prints a line for each kind of load, with the medians of all rounds.
pub fn run(options: &Options) {
    let java = || Production { ..*Production::named(JAVAS_DEFAULTS) };
    let large = || Production { ..*Production::named("produce-1KiB-1MB") };
    let loads = [
        ("1 KiB in batches of 16 KiB", java()),
        ("1 KiB in batches of 1 MB", large()),
        ("100 B in batches of 16 KiB", Production { record_bytes: 100, ..java() }),
        ("100 B in batches of 1 MB", Production { record_bytes: 100, ..large() }),
        ("1 KiB in batches of 16 KiB, zstd", Production { codec: Some("zstd"), ..java() }),
        ("1 KiB in batches of 1 MB, zstd", Production { codec: Some("zstd"), ..large() }),
    ];
    let timing = Timing { length: options.timing().length / 4, ..options.timing() };
    for (name, production) in loads {
        let mut rates = [Vec::new(), Vec::new()];
        for _ in 0..options.rounds() {
            for (has_proofs, rates) in [false, true].into_iter().zip(&mut rates) {
                rates.push(mb_per_second(&production, has_proofs, timing));
            }
        }
        let [without, with] = rates.map(|mut rates| {
            rates.sort_by(f64::total_cmp);
            rates[rates.len() / 2]
        });
        println!(
            "{name}: {without:.1} MB/s without record roots, {with:.1} with them, ratio {}",
            rounded(with / without)
        );
    }
}

/// Measures one load on new nodes, from its first record on. Roots lag behind by some seconds, since their entries are
/// deferred. The processor time for those that are left at the end counts as if it had been spent during the load.
fn mb_per_second(production: &Production, has_proofs: bool, timing: Timing) -> f64 {
    let topic = "traded";
    let companies = Companies::start(binary::waybill(), &Load::new(1, 1, timing.length), 1, "");
    let [acme, reader] = companies.ends();
    let (created, _) = create_topics(&acme.kafka(), &[topic], 1, &[("waybill.record.proofs", &has_proofs.to_string())]);
    assert!(created.iter().all(Result::is_ok), "{created:?}");
    eventually("the reader sees the topic", LIMIT, || {
        topics(&reader.kafka()).keys().any(|it| it.ends_with(topic)).then_some(())
    });
    let pids = [acme, reader].map(|machine| machine.node().pid());
    assert!(await_quiet(&pids, LIMIT), "the nodes do not come to rest");

    let began = Instant::now();
    let target = Target { broker: &acme.kafka(), pids: &pids, topic, partitions: 1 };
    produce_and_read(target, &reader.kafka(), production, timing);
    let loaded_for = began.elapsed();
    let before = processor_time_of(&pids);
    let is_behind =
        || [acme, reader].iter().any(|it| http::metric(&it.http(), BACKLOG).is_some_and(|blocks| blocks > 0.0));
    eventually("the nodes have caught up with their roots", 10 * LIMIT, || (!is_behind()).then_some(()));
    let processors = std::thread::available_parallelism().map_or(1, |count| count.get() as u32);
    let catching_up = (processor_time_of(&pids) - before) / processors;
    let (_, records) = eager_reader(&acme.kafka(), topic).fetch_watermarks(topic, 0, LIMIT).expect("the topic's end");
    megabytes(records as u64 * production.record_bytes as u64) / (loaded_for + catching_up).as_secs_f64()
}
