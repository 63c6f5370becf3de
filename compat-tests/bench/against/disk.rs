//! This module measures what a small batch takes on the disk of a witness, which has the ledgers and no payload. The
//! partner's evidence is included.
//!
//! - *Kept* is the growth of the directory `archive`, from before the first batch until after a clean stop.
//! - *Journal* is what the node appends to its journals meanwhile, by `waybill_journal_bytes_total`. It is not kept:
//!   segments are removed once the archive has their blocks. The size of their files says nothing, since they are
//!   preallocated.
//!
//! Each measurement has a new network, in which no compaction of older rows can shrink the archive.

use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use waybill_compat_tests::disk::used_bytes;
use waybill_compat_tests::http::metric;
use waybill_compat_tests::librdkafka::create_topic;
use waybill_compat_tests::network::{Data, Network};

use super::results::Figure;
use crate::load::{Pace, Target, produce_paced};
use crate::timing::Timing;

const WITNESS: &str = "notary";
/// Evidence and checkpoints are gathered for about a second before they are written.
const GATHERING: Duration = Duration::from_millis(1_200);
/// With fewer, the file system's rounding to blocks would show.
const BATCHES_MIN: u64 = 1_000;

/// Measures this build with so many batches a second.
pub fn per_batch(binary: &Path, per_second: u32, length: Duration) -> Vec<Figure> {
    let data = Data::run_by(binary);
    let nodes = data.start_apart();
    let target = Target { broker: nodes[0].kafka("acme"), pids: &[], topic: "disk", partitions: 1 };
    create_topic(target.broker, target.topic, target.partitions, &[]).expect("a topic");
    let kept = || used_bytes(&data.path().join(WITNESS).join("archive")) as f64;
    let appended = || metric(nodes[0].http(WITNESS), "waybill_journal_bytes_total").expect("the journal's counter");
    thread::sleep(GATHERING);
    let kept_before = kept();
    let appended_before = appended();
    let timing = Timing { warm_up: Duration::ZERO, length: length.max(Duration::from_secs(BATCHES_MIN) / per_second) };
    let batches = produce_paced(target, Pace { per_second, unbatched: true }, timing, Instant::now()).0.len() as f64;
    thread::sleep(2 * GATHERING);
    let journal = Figure::cost("B/batch journal", (appended() - appended_before) / batches);
    nodes.into_iter().for_each(Network::terminate);
    vec![Figure::cost("B/batch kept", (kept() - kept_before) / batches), journal]
}
