//! This module lists and changes what we expect of topics, for `waybill feed`.

use crate::dispatch::{AdminCommand, Applying, Authorised, Call, Question, Request, with_fields};
use crate::feeds::Feed;
use crate::operations::lookups::find_topic;
use crate::reply::Refused;
use serde::{Deserialize, Serialize};
use waybill_broker::access::Session;
use waybill_broker::audit::Change;
use waybill_broker::broker::Broker;
use waybill_ledger::state_machine::check_topic_name;
use waybill_node::feeds::{Expectation, FeedTopic, SENDER_HEADER, ScheduleError};
use waybill_node::ledgers::Ledgers;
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
    /// The topic, by a name that our clients use. A partner's topic that has yet to come needs its full name.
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
            let feed = find_feed(ledgers, &session, &self.topic)?;
            let expects = self.expects.map(|it| Some(it).filter(|it| *it != Expectation::default()));
            expects.iter().flatten().try_for_each(|it| it.schedule().map(drop))?;
            if !ledgers.system().rules().know_acceptance() {
                return Err(FeedError::RulesTooOld);
            }
            if self.sender_header == Some(true) && feed.topic.as_ref().is_some_and(|topic| topic.has_files()) {
                return Err(FeedError::HasFiles);
            }

            if let Some(is_wanted) = self.sender_header {
                feed.set_sender_header(ledgers, is_wanted).await?;
            }
            if let Some(expects) = expects {
                // Mark the topic as used. Otherwise, if it is beyond its owner's budget, this node would not follow it,
                // and it would seem silent.
                if let Some(topic) = feed.topic.as_ref().filter(|_| expects.is_some()) {
                    broker.exchange.note_use(topic);
                }
                feed.expect(ledgers, expects).await?;
            }
            let expects = feed.expecting(ledgers).map(|it| format!("something {}", it.expectation));
            let header = match (feed.has_sender_header(ledgers), self.sender_header) {
                (true, _) => format!(", and its consumers get the header {SENDER_HEADER}"),
                (false, Some(_)) => format!(", and its consumers do not get the header {SENDER_HEADER}"),
                (false, None) => String::new(),
            };
            let absent = match (&feed.topic, &expects) {
                (None, Some(_)) => {
                    format!("\n{} does not share this topic with us yet, which counts as silence", feed.name.owner)
                }
                _ => String::new(),
            };
            Ok(format!("{} expects {}{header}{absent}", self.topic, expects.as_deref().unwrap_or("nothing")))
        })
    }
}

/// Finds the topic that an operator has named or, failing that, takes the name for a partner's topic that has yet to
/// come.
fn find_feed(ledgers: &Ledgers, session: &Session, name: &str) -> Result<FeedTopic, LookupError> {
    let unknown = match find_topic(session, name) {
        Ok(topic) => return Ok(FeedTopic::from(&topic)),
        Err(unknown @ LookupError::Unknown(_)) => unknown,
        Err(ambiguous) => return Err(ambiguous),
    };
    let system = ledgers.system();
    let full_name = system.roster().full_name(name).filter(|_| system.rules().know_terms());
    let of_partner = full_name.filter(|it| it.owner != ledgers.org && check_topic_name(&it.name).is_ok());
    of_partner.map(|name| FeedTopic { name, topic: None }).ok_or(unknown)
}

pub(super) async fn list(call: Call) -> Result<Vec<Feed>, Refused> {
    call.check_sees_private_topics()?;
    let ledgers = call.ledgers().clone();
    Ok(spawn_blocking("http-request", move || Feed::all(&ledgers)).await?)
}
