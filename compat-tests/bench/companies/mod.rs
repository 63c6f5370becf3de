//! `--companies` measures what a record costs when many topics each get one now and then, as between companies.
//!
//! Acme sends records of 1 KiB to its topics in turn, and one consumer at globex reads them all. Figures are for each
//! record, and include what the processes use while they wait for the next.
//!
//! | `--only` | measures |
//! |---|---|
//! | `100-topics` | 50 records a second; also with each `--against`, which is another build or `kafka` with MirrorMaker |
//! | `1000-topics` | the same over ten times as many topics |
//! | `readers` | the ledger for one record a second, with one reader and with twelve |
//! | `record-roots` | only on request: the throughput with proofs of single records, over that without |
//! | `soak` | only on request: whether ledgers stop growing with `evidence.retention` |

mod load;
mod record_roots;
mod soak;
mod usage;
mod waybill;

use std::path::Path;
use std::time::Duration;

use waybill_compat_tests::binary;
use waybill_compat_tests::librdkafka::create_topics;

use crate::against::kafka::Flush;
use crate::against::mirror_maker::{Site, TwoKafkas};
use crate::against::results::rounded;
use crate::against::{Other, java};
use crate::options::Options;
use load::Load;
use usage::{Cost, Meter};
use waybill::Companies;

const PER_SECOND: u32 = 50;
const MANY_READERS: usize = 12;
/// Java compiles what it runs often, which would take it hours at the measured pace.
const WARM_UP_PER_SECOND: u32 = 2_000;

/// Prints a line for each measurement, and the ratios between them.
pub fn measure(options: &Options) -> Result<(), String> {
    if options.against.iter().any(|other| matches!(other, Other::Floor | Other::Kafka(Flush::EachBatch))) {
        return Err("--companies compares with `kafka`, or with another build".into());
    }
    let length = options.timing().length;
    let mut ours = None;
    if options.wants("100-topics") {
        let cost = *ours.insert(of_waybill("100 topics", binary::waybill(), 100, length));
        for other in &options.against {
            let (name, theirs) = match other {
                Other::Build(binary) => {
                    ("the other build", of_waybill("100 topics, the other build", binary, 100, length))
                }
                _ => ("Kafka with MirrorMaker", of_kafka(length)?),
            };
            print_ratio(&format!("processor time over that of {name}"), cost, theirs);
        }
    }
    if options.wants("1000-topics") {
        let cost = of_waybill("1,000 topics", binary::waybill(), 1_000, length);
        ours.inspect(|few| print_ratio("processor time over that with 100 topics", cost, *few));
    }
    if options.wants("readers") {
        let [one, many] = [1, MANY_READERS].map(|readers| {
            let load = Load::new(1, 1, length);
            Companies::start(binary::waybill(), &load, readers, "").exchange(&load).1[0]
        });
        let further = (many - one) / (MANY_READERS - 1) as f64;
        println!(
            "ledger: {one:.2} KB with one reader, {many:.2} with {MANY_READERS}, {further:.2} for each further one"
        );
    }
    if !options.only.is_empty() && options.wants("record-roots") {
        record_roots::run(options);
    }
    if !options.only.is_empty() && options.wants("soak") {
        soak::run(length);
    }
    Ok(())
}

fn of_waybill(name: &str, binary: &Path, topics: usize, length: Duration) -> Cost {
    let load = Load::new(topics, PER_SECOND, length);
    let (cost, [sender, reader]) = Companies::start(binary, &load, 1, "").exchange(&load);
    println!("{name}: {cost}; {sender:.2} + {reader:.2} KB of ledger");
    cost
}

/// MirrorMaker counts as the reader's.
fn of_kafka(length: Duration) -> Result<Cost, String> {
    java::install()?;
    let kafkas = TwoKafkas::start(Site::Near);
    let load = Load::new(100, PER_SECOND, length);
    create(&kafkas.acme, &load.topics());
    let mirror_maker = kafkas.mirror("acme", &load.topics());
    let mut clients = load.connect(&kafkas.acme, &kafkas.globex);
    clients.exchange(&Load::new(100, WARM_UP_PER_SECOND, 3 * length));
    clients.exchange(&Load::new(100, PER_SECOND, length / 2));
    let [sender, reader] = kafkas.pids();
    let meter = Meter::start(vec![sender], vec![reader, mirror_maker.process.pid()]);
    let cost = meter.stop(clients.exchange(&load));
    println!("100 topics, two Kafkas with MirrorMaker: {cost}");
    Ok(cost)
}

fn create(broker: &str, topics: &[&str]) {
    for some in topics.chunks(100) {
        let (results, _) = create_topics(broker, some, 1, &[]);
        assert!(results.iter().all(Result::is_ok), "{results:?}");
    }
}

fn print_ratio(name: &str, over: Cost, under: Cost) {
    println!("  {name}: {}", rounded(over.processor_ms() / under.processor_ms()));
}
