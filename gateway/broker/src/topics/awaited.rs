//! Topics that clients have asked for, and that are created when somebody writes to them.

use super::Topics;
use crate::access::{Authorised, Session};
use std::time::Duration;
use tokio::time::Instant;
use waybill_ledger::organisation::{AclOperation, Answer, AwaitName, AwaitedTopic, Command, NameChange};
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

    /// Marks a name as awaited, so that it appears as an empty topic.
    pub async fn await_topic(&self, name: &str, timeout: Duration) -> Result<(), Failure> {
        self.check_new_name(name)?;
        let deadline = Instant::now() + timeout;
        let topic = AwaitedTopic { id: random_id()?, partitions: self.settings.default_partitions as u32 };
        let change = NameChange::Await(AwaitName { name: name.to_owned(), topic });
        match self.ledgers.write_organisation(Command::AlterNames(vec![change])).await? {
            Answer::NamesAltered(_) => {}
            Answer::Refused(refusal) => return Err(Failure::new(Refusal::InvalidTopic, refusal)),
            _ => return Err(Refusal::Internal.into()),
        }
        // A topic that has taken the name meanwhile may not have reached this node.
        Ok(self.ledgers.wait_for(deadline, || self.naming.names().find(name).ok().map(drop)).await?)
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
