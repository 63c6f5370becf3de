//! This benchmark measures organisations that are far apart: `--distance 80` puts a round trip of 80 ms between any two
//! of four.
//!
//! Each node has a network namespace of its own, and packets between them are delayed, so TCP's windows count. Clients
//! are next to their own organisation's node. Acme owns every topic and produces, and globex reads. For comparison
//! there is one Apache Kafka at each of the two, with a tuned MirrorMaker 2 between them ([`mirror`]).
//!
//! | `--only` | measures |
//! |---|---|
//! | `latency` | single records: until acknowledged, and until the partner's consumer has them |
//! | `stream` | the same at a thousand records a second |
//! | `java` | Java's producer with its defaults: under `owner` against no delay, under `network` on 100 partitions against one |
//! | `backlog` | how fast 1 GB (`--backlog-mb`) reaches a partner that was off |
//! | `lossy` | the same for a tenth of that, while one packet in a thousand is lost |
//! | `views` | view changes in ten minutes (`--minutes`) of load, at this distance and at 300 ms |
//!
//! Each name follows `owner-`, `network-` or `mirror-`, and `--only` takes any part of the whole. `--loss 0.1` drops
//! that percentage of packets in every measurement.

mod mirror;
mod table;
mod waybill;

use std::time::Duration;

use waybill_compat_tests::detour::Conditions;
use waybill_compat_tests::internet::{self, Internet};
use waybill_compat_tests::organisations::Organisations;

use crate::against::{caught, java};
use crate::load::fill;
use crate::options::Options;
use crate::report::percentile_ms;
use mirror::Mirror;
pub use table::Table;
use waybill::{Ordering, Waybill};

/// The round trip between continents, at which view changes are counted too.
const FARTHEST: Duration = Duration::from_millis(300);
/// The share of packets that the lossy backlog loses, unless `--loss` is higher.
const LOSS: f64 = 0.001;
/// With so many partitions, each node is likely to be the primary of one unless the owner leads them all.
const PARTITIONS: i32 = 8;
const RECORD_BYTES: usize = 1_000;

/// Measures in namespaces of its own, for which this program starts itself again.
pub fn measure(round_trip: Duration, options: &Options) -> Result<Table, String> {
    let wants_mirror =
        ["latency", "stream", "backlog", "lossy"].iter().any(|name| options.wants(&format!("mirror-{name}")));
    if wants_mirror || options.wants("owner-java") || options.wants("network-java") {
        // Inside, Maven could not reach its repository.
        java::install()?;
    }
    let internet = internet::enter();
    let far = Conditions { delay: round_trip / 2, loss: options.loss };
    let mut run = Run { internet: &internet, options, far, table: Table::new(round_trip, options.loss) };
    internet.slow_down(far);
    for ordering in [Ordering::Owner, Ordering::Network] {
        run.waybill(ordering);
    }
    if wants_mirror {
        run.mirror();
    }
    Ok(run.table)
}

struct Run<'a> {
    internet: &'a Internet,
    options: &'a Options,
    far: Conditions,
    table: Table,
}

/// Figures with their names.
type Figures = Vec<(String, f64)>;

impl Run<'_> {
    fn waybill(&mut self, ordering: Ordering) {
        let timing = self.options.timing();
        let far = self.far;
        let internet = self.internet;
        let near = Conditions::default();
        self.on_new_network(ordering, "latency", |network| {
            let partitions = if ordering == Ordering::Owner { 1 } else { PARTITIONS };
            let (acknowledged, arrived) = network.one_by_one("far", partitions, timing);
            let mut figures = [medians("acknowledged", acknowledged), medians("at the partner", arrived)].concat();
            if ordering == Ordering::Owner {
                internet.slow_down(near);
                figures.extend(medians("acknowledged without delay", network.one_by_one("near", 1, timing).0));
            }
            figures
        });
        self.on_new_network(ordering, "stream", |network| {
            let (acknowledged, arrived) = network.stream(timing);
            [percentiles("acknowledged", acknowledged), percentiles("at the partner", arrived)].concat()
        });
        self.on_new_network(ordering, "java", |network| {
            let one = ("MB/s".into(), network.java("one", 1, timing));
            if ordering == Ordering::Network {
                return vec![one, ("MB/s on 100 partitions".into(), network.java("hundred", 100, timing))];
            }
            internet.slow_down(near);
            vec![one, ("MB/s without delay".into(), network.java("near", 1, timing))]
        });
        for (name, megabytes, conditions) in self.backlogs() {
            self.on_new_network(ordering, name, |network| {
                vec![("MB/s".into(), network.backlog(megabytes, internet, conditions))]
            });
        }
        let length = self.options.load_length();
        self.on_new_network(ordering, "views", |network| {
            let mut round_trips = vec![far.delay * 2, FARTHEST];
            round_trips.dedup();
            let count = |round_trip: Duration| {
                internet.slow_down(Conditions { delay: round_trip / 2, ..far });
                let ms = round_trip.as_millis();
                let seconds = length.as_secs();
                let (changes, rate) = network.view_changes(&format!("load-{ms}"), 2 * PARTITIONS, length);
                [(format!("view changes in {seconds} s at {ms} ms"), changes), (format!("MB/s at {ms} ms"), rate)]
            };
            round_trips.into_iter().flat_map(count).collect()
        });
    }

    fn mirror(&mut self) {
        let timing = self.options.timing();
        let internet = self.internet;
        let mirror = Mirror::start();
        self.row("mirror-latency", || medians("at the partner", mirror.one_by_one(timing)));
        self.row("mirror-stream", || percentiles("at the partner", mirror.stream(timing)));
        for (name, megabytes, conditions) in self.backlogs() {
            self.row(&format!("mirror-{name}"), || {
                internet.slow_down(conditions);
                vec![("MB/s".into(), mirror.backlog(name, megabytes, 6 * timing.length))]
            });
        }
    }

    fn backlogs(&self) -> [(&'static str, usize, Conditions); 2] {
        let megabytes = self.options.backlog_megabytes();
        let lossy = Conditions { loss: self.far.loss.max(LOSS), ..self.far };
        [("backlog", megabytes, self.far), ("lossy", megabytes.div_ceil(10), lossy)]
    }

    /// Each measurement has a new network, so that none pays for what an earlier one has left to do.
    fn on_new_network(&mut self, ordering: Ordering, name: &str, measure: impl FnOnce(&mut Waybill) -> Figures) {
        let internet = self.internet;
        self.row(&format!("{}-{name}", ordering.name()), || {
            measure(&mut Waybill::start(&Organisations::on(internet), ordering))
        });
    }

    fn row(&mut self, name: &str, measure: impl FnOnce() -> Figures) {
        if self.options.wants(name) {
            self.internet.slow_down(self.far);
            let mut figures = Vec::new();
            let outcome = caught(|| figures = measure());
            eprintln!("{name}: {figures:.1?}");
            self.table.add(name, outcome.map(|()| figures));
        }
    }
}

/// The median of the slowest partition, and that of the quickest if there are several.
fn medians(what: &str, by_partition: Vec<Vec<Duration>>) -> Figures {
    let mut medians: Vec<_> = by_partition.into_iter().map(|mut times| percentile_ms(&mut times, 0.5)).collect();
    medians.sort_by(|left, right| right.total_cmp(left));
    let quickest = medians[1..].last().map(|ms| (format!("ms p50 {what}, quickest partition"), *ms));
    [(format!("ms p50 {what}"), medians[0])].into_iter().chain(quickest).collect()
}

fn percentiles(what: &str, mut times: Vec<Duration>) -> Figures {
    [50, 99].map(|rank| (format!("ms p{rank} {what}"), percentile_ms(&mut times, f64::from(rank) / 100.0))).into()
}

/// Produces a backlog in batches of 1 MB, and returns the number of its records.
fn fill_backlog(broker: &str, topic: &str, megabytes: usize) -> usize {
    let records = megabytes * 1_000_000 / RECORD_BYTES;
    fill(broker, topic, records, RECORD_BYTES, &[("batch.size", "1000000"), ("linger.ms", "50")]);
    records
}
