//! Ends every run by removing globex from the network. Whatever its nodes have been through, they must keep running,
//! prove the records that they hold, and be able to erase them.

use super::Plan;
use crate::Sim;
use waybill_checker::history::Log;

/// Beyond every offset of a run, gaps included.
const LAST_OFFSET: i64 = 1 << 50;

/// A record that a consumer at globex has read.
struct Sample {
    topic: String,
    partition: i32,
    offset: String,
    value: String,
}

impl Plan {
    pub(super) fn remove_globex(&self, sim: &mut Sim) {
        let ours = sim.machines_of("globex");
        let history = sim.history();
        let is_traded = |log: &&Log| log.readers.contains(if log.owner == "globex" { "acme" } else { "globex" });
        let stays = |log: &&Log| !log.is_deleted && !log.is_expiring();
        let samples: Vec<_> =
            history.logs.iter().filter(is_traded).filter(stays).flat_map(|it| samples(sim, it)).collect();

        sim.note("globex is removed");
        sim.propose("acme", "leave", "globex", &["acme", "notary", "observer"]);
        sim.submit("acme", "");
        for name in &ours {
            sim.shows(name, "/readyz", "has been removed from the network");
        }
        sim.kill_and_restart(&ours);

        for (sample, name) in samples.iter().zip(ours.iter().cycle()) {
            let Sample { topic, partition, offset, value } = sample;
            let record = format!("--topic {topic} --partition {partition} --offset {offset}");
            sim.waybill(name, &format!("receipt export {record} --with-content --whole-batches -o last.receipt"));
            let said = sim.offline("receipt explain last.receipt --genesis genesis.json");
            assert!(said.contains(value), "{name} does not prove {value}: {said}");
        }
        for Sample { topic, partition, .. } in &samples {
            let all = format!("--topic {topic} --partition {partition} --offsets 0-{LAST_OFFSET}");
            sim.waybill("globex", &format!("payload erase {all} --reason removed"));
        }
        for Sample { value, .. } in &samples {
            sim.eventually(&format!("globex has no copy of {value}"), |sim| {
                let holder = ours.iter().find(|name| sim.is_on_disk(name, value));
                holder.map_or(Ok(()), |name| Err(format!("{name} has one")))
            });
        }
    }
}

/// The last record with a value in each partition.
fn samples(sim: &mut Sim, log: &Log) -> Vec<Sample> {
    let name = log.name_at("globex");
    let last_of = |partition| {
        let read = sim.eventually(&format!("globex reads {name}"), |sim| {
            sim.read_partition("globex", &name, partition).map_err(|error| format!("{error:?}"))
        });
        let (place, value) = read.rsplit(' ').find_map(|record| record.split_once('='))?;
        let (offset, _) = place.split_once(':')?;
        Some(Sample { topic: name.clone(), partition, offset: offset.to_owned(), value: value.to_owned() })
    };
    (0..log.partitions).filter_map(last_of).collect()
}
