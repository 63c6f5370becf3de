//! Runs consumer groups and share groups that read topics while they are written, and notes what they receive and when.

use super::{Flow, Workload, one_in};
use crate::kafka::{Client, Consumed, Member, Protocol, Reset, Verdict, Worker};
use crate::sim::organisation_of;
use crate::system::{elapsed, random, trace};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::sleep;
use waybill_checker::groups::{Delivery, Group, GroupType, SHARE_SETTINGS};
use waybill_checker::history::Seen;

/// What a member needs to note its work.
#[derive(Clone)]
struct Notebook {
    workload: Arc<Workload>,
    flow: Arc<Flow>,
    /// The group's place in the topic's history.
    index: usize,
}

/// Starts a group with so many members, which use these machines of one organisation.
pub async fn begin(
    workload: Arc<Workload>,
    flow: Arc<Flow>,
    mut machines: Vec<&'static str>,
    group_type: GroupType,
    reset: Reset,
    members: usize,
) {
    let organisation = organisation_of(machines[0]);
    let (topic, index) = {
        let mut log = flow.log.lock();
        log.groups.push(match reset {
            Reset::Earliest => Group::new(organisation, group_type),
            Reset::Latest => Group::at_latest(organisation, group_type),
        });
        (log.name_at(organisation), log.groups.len() - 1)
    };
    let notebook = Notebook { workload, flow, index };
    let protocol = if one_in(2) { Protocol::Classic } else { Protocol::Consumer };
    let group = format!("group-{index}-of-{topic}");
    let is_kept = |(name, _): &(&str, &str)| reset == Reset::Earliest || *name != "share.auto.offset.reset";
    let settings = Vec::from_iter(SHARE_SETTINGS.into_iter().filter(is_kept));
    for number in 0..members {
        let client = Client::new(machines.iter().copied());
        let id = format!("member-{number}");
        match group_type {
            GroupType::Share => {
                tokio::spawn(work(notebook.clone(), Worker::new(client, &group, &id, &topic, &settings)))
            }
            GroupType::Consumer => {
                let member = Member::new(client, protocol, reset, &group, &id, &topic);
                tokio::spawn(consume(notebook.clone(), member))
            }
        };
        machines.rotate_left(1);
    }
}

/// Polls, commits now and then, and sometimes starts again from what its group has committed.
async fn consume(notebook: Notebook, mut member: Member) {
    while !notebook.is_judged() {
        let has_joined = member.keep_membership().await.is_ok();
        let asked_at = elapsed();
        let polled = member.poll().await;
        let is_idle = !polled.as_ref().is_ok_and(|records| !records.is_empty());
        for (partition, record) in polled.iter().flatten() {
            notebook.deliver(*partition, record, asked_at);
        }
        if is_idle && notebook.flow.is_deleted() {
            return;
        }
        let positions = member.positions();
        let is_beginning =
            positions.iter().any(|(partition, _)| notebook.with_group(|it| it.lacks_position(*partition)));
        if is_beginning || !is_idle && one_in(3) {
            let committed = member.commit().await;
            for (partition, offset) in positions.into_iter().filter(|_| committed.is_ok()) {
                notebook.with_group(|group| group.note_position(partition, offset));
            }
            trace::note(format_args!("a consumer of {} commits: {committed:?}", notebook.flow.topic.name));
        }
        if !is_idle && one_in(40) {
            member.restart();
        }
        let pause_ms_max = if has_joined && polled.is_ok() { 800 } else { 1_500 };
        sleep(random(|random| random.millis(100, pause_ms_max))).await;
    }
}

/// Releases some records at their first delivery, and accepts all others.
async fn work(notebook: Notebook, mut worker: Worker) {
    while !notebook.is_judged() {
        let asked_at = elapsed();
        // A fetch that fails has delivered nothing, and the verdict notices a group that gets no further.
        let delivered = worker.fetch(4).await.unwrap_or_default();
        for it in &delivered {
            // A share group's position is stored before it delivers its first record.
            notebook.with_group(|group| group.note_position(it.partition, it.record.offset));
            notebook.deliver(it.partition, &it.record, asked_at);
        }
        sleep(random(|random| random.millis(100, 1_000))).await;
        for of_partition in delivered.chunk_by(|one, next| one.partition == next.partition) {
            let verdict = |count| if count == 1 && one_in(6) { Verdict::Release } else { Verdict::Accept };
            let verdicts = Vec::from_iter(of_partition.iter().map(|it| (it.record.offset, verdict(it.count))));
            let name = notebook.flow.topic.name;
            let partition = of_partition[0].partition;
            let answer = worker.acknowledge(partition, &verdicts).await;
            trace::note(format_args!("a worker says {verdicts:?} of {name}/{partition}: {answer:?}"));
            let accepted = of_partition.iter().zip(verdicts).filter(|(_, (_, verdict))| *verdict == Verdict::Accept);
            for (delivered, _) in accepted.filter(|_| answer.is_ok()) {
                notebook.flow.log.lock().groups[notebook.index].confirm(delivered.record.number, elapsed());
            }
        }
    }
}

impl Notebook {
    fn deliver(&self, partition: i32, &Consumed { offset, number, .. }: &Consumed, asked_at: Duration) {
        let group = &mut self.flow.log.lock().groups[self.index];
        let name = self.flow.topic.name;
        trace::note(format_args!("a group at {} gets {name}/{partition} {number} at {offset}", group.organisation));
        group.deliver(Delivery { record: Seen { partition, offset, number }, asked_at, got_at: elapsed() });
    }

    fn with_group<T>(&self, use_it: impl FnOnce(&mut Group) -> T) -> T {
        use_it(&mut self.flow.log.lock().groups[self.index])
    }

    fn is_judged(&self) -> bool {
        self.workload.is_judged.load(Ordering::Relaxed)
    }
}
