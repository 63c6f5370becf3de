//! This module lists and changes what we expect of topics, for `waybill feed`.

use crate::dispatch::{AdminCommand, Applying, Authorised, Call, Question, Request, with_fields};
use crate::feeds::Feed;
use crate::operations::lookups::find_topic;
use crate::reply::Refused;
use serde::{Deserialize, Serialize};
use waybill_broker::audit::Change;
use waybill_broker::broker::Broker;
use waybill_node::feeds::{self, Expectation, SENDER_HEADER, ScheduleError};
use waybill_node::lookup::LookupError;
use waybill_protocol::error::Refusal;
use waybill_tasks::spawn_blocking;

/// Lists the topics that have an expectation or the header with the sender.
#[derive(Clone, Debug)]
pub struct ListFeeds;

impl Request for ListFeeds {}

impl Question for ListFeeds {
    type Answer = Vec<Feed>;
}

/// The command that changes how we read a topic. A field that is `None` leaves its setting unchanged.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FeedCommand {
    /// The topic, by a name that our clients use.
    pub topic: String,
    /// What we expect from now on. An empty expectation removes the current one.
    pub expects: Option<Expectation>,
    /// Whether consumers get the header with the sender.
    pub sender_header: Option<bool>,
}

/// Why a [`FeedCommand`] has failed. Its text is for the operator.
#[derive(Debug, thiserror::Error)]
pub enum FeedError {
    /// The operator has named a topic that this node does not know.
    #[error(transparent)]
    UnknownTopic(#[from] LookupError),
    /// The expectation is not a valid schedule.
    #[error(transparent)]
    Schedule(#[from] ScheduleError),
    /// The manifests of files have no headers.
    #[error("a topic of files has no headers: `waybill file log` shows each file's sender")]
    HasFiles,
    /// Under older rules, one of our nodes might ignore the change.
    #[error("this needs rules 0.4, which the network does not follow yet: see `waybill network rules`")]
    RulesTooOld,
    /// The organisation's ledger has no room.
    #[error("the organisation has reached its limit of groups and topics with settings of its own")]
    TooMany,
    /// The organisation's ledger did not answer. The change may still take effect.
    #[error("the organisation's ledger does not answer: start most of our nodes, and try again")]
    Unavailable,
}

impl From<Refusal> for FeedError {
    fn from(refusal: Refusal) -> Self {
        if refusal == Refusal::LimitReached { FeedError::TooMany } else { FeedError::Unavailable }
    }
}

impl AdminCommand for FeedCommand {
    type Done = String;
    type Error = FeedError;

    fn change(&self, _: &Broker) -> Option<Change> {
        Some(with_fields(Change::new("topic", "feed", &self.topic), self, &["expects", "sender_header"]))
    }

    fn apply(self, Authorised { broker, session, .. }: Authorised) -> Applying<Self::Error> {
        Box::pin(async move {
            let ledgers = &broker.ledgers;
            let topic = find_topic(&session, &self.topic)?;
            let expects = self.expects.map(|it| Some(it).filter(|it| *it != Expectation::default()));
            expects.iter().flatten().try_for_each(|it| it.schedule().map(drop))?;
            if !ledgers.system().rules().know_acceptance() {
                return Err(FeedError::RulesTooOld);
            }
            if self.sender_header == Some(true) && topic.has_files() {
                return Err(FeedError::HasFiles);
            }

            if let Some(is_wanted) = self.sender_header {
                feeds::set_sender_header(ledgers, topic.id, is_wanted).await?;
            }
            if let Some(expects) = expects {
                // Mark the topic as used. Otherwise, if it is beyond its owner's budget, this node would not follow it,
                // and it would seem silent.
                if expects.is_some() {
                    broker.exchange.note_use(&topic);
                }
                feeds::expect(ledgers, topic.id, expects).await?;
            }
            let expects = feeds::expecting(ledgers, topic.id).map(|it| format!("something {}", it.expectation));
            let header = match (feeds::has_sender_header(ledgers, topic.id), self.sender_header) {
                (true, _) => format!(", and its consumers get the header {SENDER_HEADER}"),
                (false, Some(_)) => format!(", and its consumers do not get the header {SENDER_HEADER}"),
                (false, None) => String::new(),
            };
            Ok(format!("{} expects {}{header}", self.topic, expects.as_deref().unwrap_or("nothing")))
        })
    }
}

pub(super) async fn list(call: Call) -> Result<Vec<Feed>, Refused> {
    call.check_sees_private_topics()?;
    let ledgers = call.ledgers().clone();
    Ok(spawn_blocking("http-request", move || Feed::all(&ledgers)).await?)
}
