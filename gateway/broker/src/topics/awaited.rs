//! This module handles *awaited* topics: names that clients have asked for, which appear as empty topics and are
//! created only when somebody writes to them.

use super::Topics;
use crate::access::{Authorised, Session};
use std::time::Duration;
use tokio::time::Instant;
use waybill_ledger::organisation::{AclOperation, AwaitedTopic};
use waybill_node::names::NamedTopic;
use waybill_node::policy::{NewTopic, random_id};
use waybill_protocol::error::{Failure, Refusal};

/// How long a request waits until an awaited topic has been created.
const CREATE_TIMEOUT: Duration = Duration::from_secs(10);

impl Topics {
    /// Creates the topic if it is only awaited. Clients see such a topic as existing, and may write to it or alter it.
    pub async fn created(
        &self,
        session: &Session,
        topic: Authorised<NamedTopic>,
        operation: AclOperation,
    ) -> Result<Authorised<NamedTopic>, Failure> {
        if !topic.is_awaited() {
            return Ok(topic);
        }
        self.create_awaited(session, &topic, CREATE_TIMEOUT).await?;
        session.topic(&topic.name, operation)
    }

    /// Marks a name as awaited, so that it appears as an empty topic. False if the organisation's ledger has another
    /// use for it.
    pub(super) async fn await_topic(&self, name: &str, timeout: Duration) -> Result<bool, Failure> {
        self.check_new_name(name)?;
        let deadline = Instant::now() + timeout;
        // A full name gets only one partition. The partner's topic may have fewer than our default, and some clients
        // cannot cope with partitions that vanish.
        let partitions =
            if self.naming.names().is_full_name(name) { 1 } else { self.settings.default_partitions as u32 };
        let topic = AwaitedTopic { id: random_id()?, partitions };
        let Some(change) = self.naming.names().begin_awaiting(name, topic) else { return Ok(false) };
        self.naming.alter(vec![change]).await?;
        // Wait until the name resolves, because a topic that has just taken the name may not have reached this node
        // yet.
        Ok(self.ledgers.wait_for(deadline, || self.naming.names().find(name).ok().map(|_| true)).await?)
    }

    /// Creates an awaited topic as the organisation's own, with the id that clients already know.
    async fn create_awaited(&self, session: &Session, awaited: &NamedTopic, timeout: Duration) -> Result<(), Failure> {
        let new = NewTopic { partitions: awaited.topic.partitions.len() as i32, ..NewTopic::named(&awaited.name) };
        match self.create_for(session, &new, timeout).await {
            // Another client may have created it concurrently.
            Ok(_) | Err(Failure { refusal: Refusal::TopicExists, .. }) => Ok(()),
            Err(failure) => Err(failure),
        }
    }
}
