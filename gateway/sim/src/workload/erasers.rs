//! Operators who erase records and delete topics.

use super::{Flow, Workload};
use crate::http;
use crate::system::{random, trace};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use waybill_checker::history::{Erasure, Outcome, Write};
use waybill_checker::topics::{Deletion, Writer};

/// How long an operator keeps trying. Longer than any fault.
const RETRY_FOR: Duration = Duration::from_secs(300);

pub(super) async fn keep_erasing(workload: Arc<Workload>) {
    while workload.goes_on() {
        sleep(random(|random| random.millis(300, 3_000))).await;
        let flows = workload.flows();
        let flow = &flows[random(|random| random.below(flows.len()))];
        if let Some(_erasing) = flow.erasing.try_lock().ok().filter(|_| flow.topic.writer != Writer::Once) {
            erase_one(flow).await;
        }
    }
}

pub(super) async fn erase_and_delete(flow: Arc<Flow>) {
    let (_erasing, deadline) = (flow.erasing.lock().await, Instant::now() + RETRY_FOR);
    while !erase_one(&flow).await && Instant::now() < deadline {
        sleep(Duration::from_secs(1)).await;
    }
    let deleted = flow.client().delete_topic(flow.topic.name).await;
    trace::note(format_args!("{} is deleted: {deleted:?}", flow.topic.name));
    let mut log = flow.log.lock();
    (log.is_deleted, log.is_stuck) = (true, deleted.is_err() || Instant::now() >= deadline);
}

/// Erases one of the newest records, through any of its owner's nodes. True if the node has confirmed the erasure.
async fn erase_one(flow: &Flow) -> bool {
    let Some((number, partition, offset)) = choose(flow) else { return false };
    let (name, machine) = (flow.topic.name, flow.owners[random(|random| random.below(flow.owners.len()))]);
    let command =
        json!({"topic": name, "partition": partition, "first": offset, "last": offset, "reason": "asked for"});
    let answer = http::post(machine, "/v1/erasures".into(), command.to_string()).await;
    // An earlier attempt may have taken effect although it got no answer.
    let is_erased = answer.as_ref().is_some_and(|(status, body)| *status == 200 || body.contains("are erased already"));
    let status = answer.map(|(status, _)| status);
    trace::note(format_args!("{name}/{partition} {number} at {offset} is erased through {}: {status:?}", machine.name));
    if !is_erased {
        return false;
    }
    flow.log.lock().writes[number].erasure = Erasure::Ordered;
    if flow.topic.deletion == Deletion::BehindErasures {
        // The log start that consumers are told says whether it has worked.
        let _ = flow.client().try_delete_records(name, offset + 1).await;
    }
    true
}

/// A record's number, partition and offset.
fn choose(flow: &Flow) -> Option<(usize, i32, i64)> {
    let is_open = |it: &Write| it.outcome == Outcome::Kept && !it.is_tombstone && it.erasure != Erasure::Ordered;
    let mut log = flow.log.lock();
    let newest = log.writes.iter_mut().enumerate().rev().filter(|(_, write)| is_open(write) && write.offset.is_some());
    let (number, write) = newest.take(1 + random(|random| random.below(12))).last()?;
    write.erasure = Erasure::Tried;
    Some((number, write.partition, write.offset?))
}
