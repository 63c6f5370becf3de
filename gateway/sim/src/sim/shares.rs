//! Lets a scenario fetch and acknowledge records as a member of a share group.

use super::Sim;
use crate::kafka::{Client, Delivered, KafkaError, Verdict, Worker};
use std::sync::Arc;
use tokio::sync::Mutex;

/// A member of a share group that reads partition 0 of one topic.
pub struct SharingMember(Arc<Mutex<Worker>>);

impl Sim {
    /// A member of a group with the default settings, which begins at the end. It uses one machine.
    pub fn sharing_member_at_latest(&self, name: &str, group: &str, topic: &str) -> SharingMember {
        SharingMember(Arc::new(Mutex::new(Worker::new(Client::new([name]), group, name, topic, &[]))))
    }

    /// A member that uses one machine, and is named like it. Its group is named like the topic, and begins at its
    /// start.
    pub fn sharing_member(&self, name: &str, topic: &str) -> SharingMember {
        let worker = Worker::new(Client::new([name]), topic, name, topic, &[("share.auto.offset.reset", "earliest")]);
        SharingMember(Arc::new(Mutex::new(worker)))
    }

    /// What one fetch gets, like `0#1 2#3`: each offset with its delivery count.
    pub fn try_acquire(&mut self, member: &SharingMember, records_max: i32) -> Result<String, KafkaError> {
        let worker = member.0.clone();
        let delivered = self.run(async move { worker.lock().await.fetch(records_max).await })?;
        let text = |Delivered { record, count, .. }| format!("{}#{count}", record.offset);
        Ok(delivered.into_iter().map(text).collect::<Vec<_>>().join(" "))
    }

    /// Fetches until there are records, which must be these.
    #[track_caller]
    pub fn acquires(&mut self, member: &SharingMember, records_max: i32, expected: &str) {
        let acquired = self.eventually("records are acquired", |sim| match sim.try_acquire(member, records_max) {
            Ok(acquired) if !acquired.is_empty() => Ok(acquired),
            other => Err(format!("{other:?}")),
        });
        self.note(format_args!("{acquired} is acquired"));
        assert_eq!(acquired, expected);
    }

    /// One attempt.
    pub fn acknowledge(&mut self, member: &SharingMember, verdicts: &[(i64, Verdict)]) -> Result<(), KafkaError> {
        let worker = member.0.clone();
        let verdicts = verdicts.to_vec();
        self.run(async move { worker.lock().await.acknowledge(0, &verdicts).await })
    }

    /// The machine that coordinates a member's group.
    #[track_caller]
    pub fn coordinator_of(&mut self, member: &SharingMember) -> &'static str {
        let worker = member.0.clone();
        let address = self.run(async move { worker.lock().await.coordinator().await }).expect("a coordinator");
        self.machines().into_iter().find(|name| address.starts_with(&format!("{name}:"))).expect("one of the machines")
    }
}
