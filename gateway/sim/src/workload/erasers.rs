//! Acts as operators who erase records while they are written and read.

use super::operators::{self, Act, Means};
use super::{Activity, Flow, RETRY_FOR, Workload, any_of};
use crate::http;
use crate::system::{random, trace};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use waybill_checker::history::{Erasure, Outcome, Write};
use waybill_checker::topics::{Deletion, Writer};

/// An erasure takes one of so many newest records.
const NEWEST: usize = 12;

/// Erases a record of any topic now and then, until the workload is over.
pub async fn begin(workload: Arc<Workload>) {
    workload.clone().spawn(async move {
        while workload.goes_on() {
            sleep(random(|random| random.millis(300, 3_000))).await;
            let flows = workload.flows().into_iter().filter(|flow| flow.topic.writer != Writer::Once);
            let Some(flow) = any_of(flows.filter(|flow| !flow.is_deleted())) else { continue };
            // The other organisations' erasures must not wait for one that is paused.
            let Ok(_erasing) = workload.gate(Activity::Erasing, flow.owner()).try_read_owned() else { continue };
            let Some(_changing) = flow.begin_change().await else { continue };
            if !workload.would_lose_changes(&flow) {
                erase_any(&flow).await;
            }
        }
    });
}

/// Begins to erase one of a topic's records, and then to delete the topic.
pub async fn doom(workload: Arc<Workload>, flow: Arc<Flow>) {
    let operating = workload.enter(Activity::Operating, flow.owner()).await;
    workload.clone().spawn(async move {
        let deadline = Instant::now() + RETRY_FOR;
        while !erase_any(&flow).await && Instant::now() < deadline {
            sleep(Duration::from_secs(1)).await;
        }
        flow.log.lock().is_stuck |= Instant::now() >= deadline;
        operators::carry_out(&workload, &flow, Act::Delete, Means::Directly).await;
        drop(operating);
    });
}

/// Erases one of the newest records. True if a node has confirmed the erasure.
async fn erase_any(flow: &Flow) -> bool {
    let is_open = |it: &Write| it.outcome == Outcome::Kept && !it.is_tombstone && it.erasure != Erasure::Ordered;
    let chosen = {
        let log = flow.log.lock();
        let newest = log.writes.iter().enumerate().rev().filter(|(_, write)| is_open(write) && write.offset.is_some());
        any_of(newest.take(NEWEST).map(|(number, _)| number))
    };
    let Some(number) = chosen else { return false };
    erase(flow, number).await
}

/// Erases an acknowledged record through any of its owner's nodes. True if the node has confirmed the erasure.
pub async fn erase(flow: &Flow, number: usize) -> bool {
    let (partition, offset) = {
        let write = &mut flow.log.lock().writes[number];
        write.erasure = Erasure::Tried;
        (write.partition, write.offset.expect("a record is erased by its offset"))
    };
    let name = flow.topic.name;
    let machine = *any_of(&flow.owners).expect("the owner has a node");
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
