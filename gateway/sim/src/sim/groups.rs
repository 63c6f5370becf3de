//! Lets a scenario poll and commit as a member of a consumer group.

use super::Sim;
use crate::kafka::{Client, KafkaError, Member, Protocol, Reset};
use std::sync::Arc;
use tokio::sync::Mutex;

/// A member of a consumer group. Like a real consumer, it keeps its positions for as long as it stays a member.
pub struct GroupMember(Arc<Mutex<Member>>);

impl Sim {
    /// A member that uses these machines. It joins with its first poll.
    pub fn group_member(
        &self,
        machines: &[&str],
        protocol: Protocol,
        reset: Reset,
        group: &str,
        topic: &str,
    ) -> GroupMember {
        let member = Member::new(Client::new(machines.iter().copied()), protocol, reset, group, "member", topic);
        GroupMember(Arc::new(Mutex::new(member)))
    }

    /// One fetch, after a heartbeat if that is due. Returns the keys of the records.
    pub fn try_poll(&mut self, member: &GroupMember) -> Result<Vec<String>, KafkaError> {
        let member = member.0.clone();
        self.run(async move {
            let mut member = member.lock().await;
            member.keep_membership().await?;
            Ok(member.poll().await?.into_iter().map(|(_, record)| record.key).collect())
        })
    }

    /// Polls until the member has got as many records as there are keys here, which must be theirs. Without keys, it
    /// polls until it has a position.
    #[track_caller]
    pub fn polls(&mut self, member: &GroupMember, keys: &str) {
        let expected = Vec::from_iter(keys.split_whitespace());
        let mut got = Vec::new();
        self.eventually(&format!("a member gets {keys:?}"), |sim| {
            got.extend(sim.try_poll(member).map_err(|error| format!("{got:?}, and {error}"))?);
            let has_position = member.0.try_lock().is_ok_and(|member| !member.positions().is_empty());
            if has_position && got.len() >= expected.len() { Ok(()) } else { Err(format!("{got:?}")) }
        });
        assert_eq!(got, expected);
    }

    /// One attempt to commit all that a member has polled.
    pub fn try_commit(&mut self, member: &GroupMember) -> Result<(), KafkaError> {
        let member = member.0.clone();
        self.run(async move { member.lock().await.commit().await })
    }
}
