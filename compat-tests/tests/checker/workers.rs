//! Runs a share group at globex that processes acme's transactions while they are being written.

use std::io;
use std::sync::Mutex;
use std::thread::sleep;
use std::time::Duration;

use waybill_checker::groups::{Delivery, SHARE_SETTINGS};
use waybill_checker::history::Log;
use waybill_compat_tests::share_groups::{Acknowledgement, Group, Member, check};
use waybill_test_wire::batches::split;

use super::reading::identify;
use super::workload::{lock, now};

/// The topic, and the group's name.
pub const TOPIC: &str = "payments";
const GROUP: Group = Group { id: TOPIC, topic: "acme.payments", partition_count: 2 };

/// A member that goes to the next gateway after any failure, whichever leads.
pub struct Worker<'a> {
    id: String,
    brokers: Vec<String>,
    /// The topic's history, whose only group this is.
    log: &'a Mutex<Log>,
    member: Option<Member>,
}

impl<'a> Worker<'a> {
    /// Members with different numbers begin at different gateways.
    pub fn new(number: usize, brokers: &str, log: &'a Mutex<Log>) -> Self {
        let mut brokers: Vec<_> = brokers.split(',').map(String::from).collect();
        let first = number % brokers.len();
        brokers.rotate_left(first);
        Worker { id: format!("worker-{number}"), brokers, log, member: None }
    }

    /// Fetches once, and accepts what has come.
    pub fn step(&mut self) {
        let member = self.member.take().map_or_else(|| self.join(), Ok);
        self.member = member.and_then(|mut member| self.process(&mut member).map(|()| member)).ok();
        if self.member.is_none() {
            self.brokers.rotate_left(1);
        }
        sleep(Duration::from_millis(200));
    }

    fn join(&self) -> io::Result<Member> {
        GROUP.configure(&self.brokers[0], &SHARE_SETTINGS)?;
        GROUP.join(&self.brokers[0], &self.id)
    }

    fn process(&self, member: &mut Member) -> io::Result<()> {
        let asked_at = now();
        let partitions = member.fetch(4)?;
        let got_at = now();
        for partition in partitions.iter().filter(|partition| !partition.acquired_records.is_empty()) {
            let index = partition.partition_index;
            let acquired = Vec::from_iter(partition.acquired_records.iter().map(|it| it.first_offset..=it.last_offset));
            let records = partition.records.iter().flat_map(split).flat_map(|batch| batch.records());
            let mut seen: Vec<_> = records.map(|record| identify(&record, index)).collect();
            seen.retain(|record| acquired.iter().any(|offsets| offsets.contains(&record.offset)));
            seen.iter().for_each(|&record| lock(self.log).groups[0].deliver(Delivery { record, asked_at, got_at }));

            member.acknowledge(index, acquired, Acknowledgement::Accept)?;
            seen.iter().for_each(|record| lock(self.log).groups[0].confirm(record.number, now()));
        }
        partitions.iter().try_for_each(|partition| check(partition.error_code))
    }
}
