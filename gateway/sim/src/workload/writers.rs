//! Writes records to one topic until the workload is over, and notes each of them in the history.

use super::{Activity, Flow, Workload, one_in};
use crate::kafka::{Batch, KafkaError, Producer};
use crate::system::{random, trace};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::time::sleep;
use waybill_checker::history::{Erasure, Outcome, Write, marker};
use waybill_checker::topics::Writer;

const KEYS: usize = 6;
const TRANSACTIONAL_ID: &str = "till";
/// How many producers in a row may fail before a topic counts as stuck.
const FAILURES_MAX: usize = 5;

/// A record that is about to be sent.
struct Planned {
    key: String,
    is_tombstone: bool,
}

/// Writes until the workload is over, or the topic is deleted.
pub(super) async fn write(workload: Arc<Workload>, flow: Arc<Flow>) {
    let writer = flow.topic.writer;
    let mut producer = None;
    let mut failures = 0;
    let transactional_id = (writer == Writer::Transactional).then_some(TRANSACTIONAL_ID);
    while workload.goes_on() && failures < FAILURES_MAX {
        let writing = workload.enter(Activity::Writing, flow.owner()).await;
        let Some(changing) = flow.begin_change().await else { return };
        let written = async {
            let mut producer = match producer.take() {
                Some(producer) => producer,
                None => Producer::new(flow.client(), transactional_id).await?,
            };
            match writer {
                Writer::Transactional => transact(&flow, &mut producer).await?,
                _ => {
                    let partitions = flow.log.lock().partitions as usize;
                    let partition = random(|random| random.below(partitions)) as i32;
                    send(&flow, &mut producer, partition, any_records(&flow, partition), None).await?
                }
            }
            Ok::<_, KafkaError>(producer)
        };
        match written.await {
            Ok(_) if writer == Writer::Once => return,
            Ok(used) => {
                let is_replaced = writer == Writer::Newcomer || one_in(16);
                producer = (!is_replaced).then_some(used);
                failures = 0;
            }
            Err(error) => {
                trace::note(format_args!("the producer of {} has failed: {error}", flow.topic.name));
                // A retriable error has been retried for minutes already.
                failures += if error.is_retriable() { FAILURES_MAX } else { 1 };
            }
        }
        drop((changing, writing));
        // A pause of two seconds ends the flow during which nodes defer evidence.
        let pause_ms_max = if writer == Writer::Trickle { 1_500 } else { 2_500 };
        sleep(random(|random| random.millis(100, pause_ms_max))).await;
    }
    // A new producer ends the transaction that an error may have left open.
    let is_left_open = transactional_id.is_some() && Producer::new(flow.client(), transactional_id).await.is_err();
    flow.log.lock().is_stuck |= failures >= FAILURES_MAX || is_left_open;
}

/// Sends one batch to partition 0: a record for each key, or a tombstone for one that begins with `-`.
pub async fn write_keys(flow: Arc<Flow>, keys: &str) -> Result<(), KafkaError> {
    let record =
        |key: &str| Planned { key: key.trim_start_matches('-').to_owned(), is_tombstone: key.starts_with('-') };
    let records = keys.split(' ').map(record).collect();
    send(&flow, &mut Producer::new(flow.client(), None).await?, 0, records, None).await
}

/// The records of the next batch. Each key stays in one partition, since compaction goes by partition.
fn any_records(flow: &Flow, partition: i32) -> Vec<Planned> {
    let count = if flow.topic.writer == Writer::Trickle { 1 } else { 1 + random(|random| random.below(4)) };
    let record = |_| Planned {
        key: format!("key-{partition}-{}", random(|random| random.below(KEYS))),
        is_tombstone: flow.topic.is_compacted && one_in(3),
    };
    (0..count).map(record).collect()
}

/// Writes to two partitions, and aborts one time in four.
async fn transact(flow: &Flow, producer: &mut Producer) -> Result<(), KafkaError> {
    let first = flow.log.lock().writes.len();
    for partition in 0..flow.topic.partitions() {
        send(flow, producer, partition, any_records(flow, partition), Some(first)).await?;
        sleep(random(|random| random.millis(0, 600))).await;
    }
    let numbers = first..flow.log.lock().writes.len();
    let commits = random(|random| random.below(4) > 0);
    if commits {
        set_outcome(flow, numbers.clone(), Outcome::Unknown);
    }
    producer.end_transaction(commits).await?;
    trace::note(format_args!("{} {numbers:?} {}", flow.topic.name, if commits { "committed" } else { "aborted" }));
    set_outcome(flow, numbers, if commits { Outcome::Kept } else { Outcome::Aborted });
    Ok(())
}

/// The records of a transaction count as aborted until its commit is sent.
async fn send(
    flow: &Flow,
    producer: &mut Producer,
    partition: i32,
    planned: Vec<Planned>,
    transaction: Option<usize>,
) -> Result<(), KafkaError> {
    let name = flow.topic.name;
    let first = flow.log.lock().writes.len();
    let numbers = first..first + planned.len();
    let mut records = Vec::new();
    for (number, Planned { key, is_tombstone }) in numbers.clone().zip(planned) {
        records.push((key.clone(), (!is_tombstone).then(|| marker(name, number)), number));
        let outcome = if transaction.is_some() { Outcome::Aborted } else { Outcome::Unknown };
        let write = Write { partition, key, is_tombstone, transaction, outcome, offset: None, erasure: Erasure::None };
        flow.log.lock().writes.push(write);
    }
    let first_offset = producer.send(&Batch { topic: name.into(), partition, records, timestamp_ms: None }).await?;
    trace::note(format_args!("{name}/{partition} {numbers:?} acknowledged at {first_offset:?}"));
    for (write, delta) in flow.log.lock().writes[numbers.clone()].iter_mut().zip(0..) {
        write.offset = first_offset.filter(|offset| *offset >= 0).map(|offset| offset + delta);
    }
    if transaction.is_none() {
        set_outcome(flow, numbers, Outcome::Kept);
    }
    flow.acknowledged_batches.fetch_add(1, Ordering::Relaxed);
    Ok(())
}

fn set_outcome(flow: &Flow, numbers: Range<usize>, outcome: Outcome) {
    flow.log.lock().writes[numbers].iter_mut().for_each(|write| write.outcome = outcome);
}
