//! The checks at the end, when all nodes run and nothing is written any more.

use super::{Flow, Workload, workers};
use crate::http;
use crate::kafka::{Client, Consumed, Fetched};
use crate::sim::organisation_of;
use crate::system::{Machine, disk, trace};
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use waybill_checker::history::{Confirmations, Finding, Kind, Outcome, Seen, marker};
use waybill_checker::receipts;
use waybill_checker::topics::Deletion;

/// How long the network may take for each promise.
const LIMIT: Duration = Duration::from_secs(180);
const PAUSE: Duration = Duration::from_secs(2);

/// `storeless` are the gateways that keep their payloads at another machine.
pub async fn judge(workload: Arc<Workload>, machines: Vec<&'static Machine>, storeless: Vec<String>) -> Vec<Finding> {
    let flows = workload.flows();
    let stuck = flows.iter().filter(|flow| flow.log.lock().is_stuck);
    let mut findings: Vec<_> =
        stuck.map(|flow| Kind::Stuck.at(format!("{} takes no changes", flow.topic.name))).collect();
    let kept: Vec<_> = flows.iter().filter(|flow| !flow.log.lock().is_deleted).cloned().collect();
    // Before the consumers, whose reads could make up for what a node has not done by itself.
    // Plans with receipt archives have `evidence.retention`.
    let may_forget = !workload.archives.lock().is_empty();
    let Confirmations { signed, owed, .. } = confirmations(&kept, may_forget).await;
    findings.extend(owed);
    findings.extend(search_disks(&flows, &machines, &signed).await);
    let mut storing = machines.clone();
    storing.retain(|machine| !storeless.iter().any(|name| name == machine.name));
    findings.extend(count_copies(&kept, &storing).await);
    findings.extend(workers::judge(&workload, LIMIT).await);
    // Side by side, since a node sends consumers to a partition's leader for a while before it serves them itself.
    let mut consumers = Vec::new();
    for flow in &kept {
        let parties = flow.owners.iter().chain(&flow.readers);
        consumers.extend(parties.map(|machine| tokio::spawn(consume(flow.clone(), machine))));
    }
    for consumer in consumers {
        findings.extend(consumer.await.expect("the clients' machine does not crash"));
    }
    if findings.is_empty() {
        findings.extend(search_disks(&flows, &machines, &signed).await);
        findings.extend(compare_ledgers(&kept, may_forget).await);
        findings.extend(unproved(&kept).await);
        findings.extend(unarchived(&workload, &kept).await);
    }
    let allowed = workload.allowed_alerts.lock().clone();
    for machine in machines {
        findings.extend(accusations(machine, &allowed).await);
    }
    findings
}

/// Waits until no organisation owes an answer to an erasure.
async fn confirmations(flows: &[Arc<Flow>], may_forget: bool) -> Confirmations {
    let deadline = Instant::now() + LIMIT;
    loop {
        let mut confirmations = Confirmations { may_forget, ..Confirmations::default() };
        for flow in flows {
            let listed = http::get(flow.owners[0], format!("/v1/erasures/{}?format=json", flow.topic.name)).await;
            confirmations.add(&flow.log.lock(), &listed.map(|(_, json)| json).unwrap_or_default());
        }
        if confirmations.owed.is_empty() || Instant::now() >= deadline {
            return confirmations;
        }
        sleep(PAUSE).await;
    }
}

/// What an organisation has `signed` for must be gone at once. The rest must go in time.
async fn search_disks(flows: &[Arc<Flow>], machines: &[&Machine], signed: &BTreeSet<(String, String)>) -> Vec<Finding> {
    let erased: BTreeSet<_> = flows.iter().flat_map(|flow| flow.log.lock().erased_markers()).collect();
    let sealed: BTreeSet<_> = flows.iter().flat_map(|flow| flow.log.lock().sealed_markers()).collect();
    let deadline = Instant::now() + LIMIT;
    loop {
        let (mut at_once, mut in_time) = (Vec::new(), Vec::new());
        for machine in machines {
            for (marker, file) in markers_on(machine) {
                let copy = format!("{marker} in {file}");
                if sealed.contains(&marker) {
                    at_once.push(Kind::Unsealed.at(copy));
                } else if signed.contains(&(organisation_of(machine.name).into(), marker.clone())) {
                    at_once.push(Kind::SignedButStored.at(copy));
                } else if erased.contains(&marker) {
                    in_time.push(Kind::ErasedButStored.at(copy));
                }
            }
        }
        if !at_once.is_empty() {
            return at_once;
        }
        if in_time.is_empty() || Instant::now() >= deadline {
            return in_time;
        }
        sleep(PAUSE).await;
    }
}

/// Waits until no reader with several nodes has a received record on only one.
async fn count_copies(flows: &[Arc<Flow>], machines: &[&Machine]) -> Vec<Finding> {
    let organisations: BTreeSet<_> = machines.iter().map(|machine| organisation_of(machine.name)).collect();
    let deadline = Instant::now() + LIMIT;
    loop {
        let mut findings = Vec::new();
        for reader in &organisations {
            let is_its = |machine: &Machine| organisation_of(machine.name) == *reader;
            let store = |machine: &&Machine| markers_on(machine).into_iter().map(|(marker, _)| marker).collect();
            let stores: Vec<_> = machines.iter().filter(|machine| is_its(machine)).map(store).collect();
            let read = flows.iter().filter(|flow| flow.readers.iter().any(|machine| is_its(machine)));
            findings.extend(read.filter_map(|flow| flow.log.lock().uncopied(reader, &stores)));
        }
        if findings.is_empty() || Instant::now() >= deadline {
            return findings;
        }
        sleep(PAUSE).await;
    }
}

/// Waits until each receipt archive has its organisation's records.
async fn unarchived(workload: &Workload, flows: &[Arc<Flow>]) -> Vec<Finding> {
    let (archives, deadline) = (workload.archives.lock().clone(), Instant::now() + LIMIT);
    loop {
        let mut findings = Vec::new();
        for (party, folder) in &archives {
            let archive = markers_below(folder).into_iter().map(|(marker, _)| marker).collect();
            findings.extend(flows.iter().filter_map(|flow| flow.log.lock().unarchived(party, &archive)));
        }
        if findings.is_empty() || Instant::now() >= deadline {
            return findings;
        }
        sleep(PAUSE).await;
    }
}

fn markers_on(machine: &Machine) -> BTreeSet<(String, String)> {
    markers_below(machine.name.as_ref())
}

/// The record markers in a folder, each with the file that holds it.
fn markers_below(folder: &Path) -> BTreeSet<(String, String)> {
    let mut found = BTreeSet::new();
    for file in disk::files_below(folder) {
        for (_, bytes) in disk::extents(&file) {
            for start in memchr::memmem::find_iter(&bytes, b"marker-") {
                let length = memchr::memmem::find(&bytes[start..], b"-end").map_or(0, |end| end + 4);
                let marker = String::from_utf8_lossy(&bytes[start..start + length]).into_owned();
                found.insert((marker, file.display().to_string()));
            }
        }
    }
    found
}

/// Reads a topic to its end at one node.
async fn consume(flow: Arc<Flow>, machine: &'static Machine) -> Vec<Finding> {
    let (name, place) = (flow.name_at(machine), format!("{} at {}", flow.topic.name, machine.name));
    let (mut client, deadline) = (Client::new([machine.name]), Instant::now() + LIMIT);
    let (mut seen, mut log_start) = (Vec::new(), 0);
    for partition in 0..flow.topic.partitions() {
        let (end, mut fetched) = (flow.log.lock().end_of(partition), Fetched::default());
        loop {
            let read = client.read(&name, partition, &mut fetched).await;
            let (next, end) = (fetched.next_offset, fetched.high_watermark.max(end));
            if read.is_ok() && next >= end {
                break;
            }
            if Instant::now() >= deadline {
                return vec![
                    Kind::Unreadable.at(format!("{place}, partition {partition}: at {next} of {end}, {read:?}")),
                ];
            }
            sleep(PAUSE / 4).await;
        }
        for Consumed { offset, value, number, .. } in fetched.records {
            assert!(value.is_none_or(|value| value == marker(flow.topic.name, number)), "{place}: {offset} is altered");
            seen.push(Seen { partition, offset, number });
        }
        log_start = fetched.log_start;
    }
    let log = flow.log.lock();
    let acknowledged = log.writes.iter().filter(|write| write.outcome == Outcome::Kept).count();
    trace::note(format_args!("{place}: records left: {} of {acknowledged}", seen.len()));
    log.findings(&seen, log_start, machine.name)
}

/// Waits until all parties' audits agree on what was sent and who received it.
async fn compare_ledgers(flows: &[Arc<Flow>], may_forget: bool) -> Vec<Finding> {
    let (mut findings, deadline) = (Vec::new(), Instant::now() + LIMIT);
    for flow in flows.iter().filter(|flow| !flow.topic.is_private()) {
        loop {
            let mut audits = Vec::new();
            for machine in flow.owners.iter().chain(&flow.readers) {
                audits.push(http::get(machine, format!("/v1/audit/{}?format=json", flow.name_at(machine))).await);
            }
            let texts: Vec<_> = audits.iter().flatten().filter(|it| it.0 == 200).map(|(_, text)| text).collect();
            // A node cuts only where it has a certificate, so each may have removed the evidence of other deleted batches.
            let may_begin_later = may_forget && flow.topic.deletion != Deletion::Never;
            let agree = |left: &String, right: &String| {
                left == right || may_begin_later && (left.ends_with(right) || right.ends_with(left))
            };
            if texts.len() == audits.len() && texts.iter().all(|left| texts.iter().all(|right| agree(left, right))) {
                break;
            }
            if Instant::now() >= deadline {
                let sizes: Vec<_> =
                    audits.iter().map(|it| it.as_ref().map(|(status, text)| (status, text.len()))).collect();
                findings.push(Kind::Diverged.at(format!("the audits of {} have {sizes:?} bytes", flow.topic.name)));
                break;
            }
            sleep(PAUSE).await;
        }
    }
    findings
}

/// Exports some of the receipts at each topic's owner.
async fn unproved(flows: &[Arc<Flow>]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for flow in flows.iter().filter(|flow| !flow.topic.is_private()) {
        let (owner, name) = (flow.owners[0], flow.topic.name);
        let audit = http::get(owner, format!("/v1/audit/{name}?format=json")).await.unwrap_or_default().1;
        for delivery in receipts::sample(name, &audit) {
            findings.extend(delivery.finding(http::get(owner, delivery.path.clone()).await));
        }
    }
    findings
}

async fn accusations(machine: &'static Machine, allowed: &[&str]) -> Vec<Finding> {
    let Some((200, page)) = http::get(machine, "/v1/alerts?format=json".into()).await else {
        return vec![Kind::Stuck.at(format!("{} does not list its alerts", machine.name))];
    };
    let alerts = page.lines().map(|line| serde_json::from_str::<Value>(line).expect("an alert on each line"));
    let undue = alerts.filter(|alert| allowed.iter().all(|kind| alert["kind"] != *kind));
    undue.map(|alert| Kind::Accused.at(format!("at {}: {alert}", machine.name))).collect()
}

impl Flow {
    /// What the clients of a machine call the topic.
    fn name_at(&self, machine: &Machine) -> String {
        match organisation_of(machine.name) == self.owner() {
            true => self.topic.name.into(),
            false => format!("{}.{}", self.owner(), self.topic.name),
        }
    }
}
