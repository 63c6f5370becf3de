//! `/v1/feeds`, for `waybill feed`: what we expect of topics, and whether their consumers get a header with the sender.

use crate::commands::{AdminCommand, Applying, Authorised, UnknownTopic, find_topic, with_fields};
use serde::{Deserialize, Serialize};
use waybill_broker::access::Session;
use waybill_broker::audit::Change;
use waybill_broker::broker::Broker;
use waybill_ledger::state_machine::Topic;
use waybill_node::feeds::{self, Expectation, SENDER_HEADER, ScheduleError};
use waybill_node::ledgers::Ledgers;
use waybill_protocol::error::{Failure, Refusal};
use waybill_types::calendar::utc;

/// A topic as we read it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Feed {
    /// Our own topic's name, or a partner's full name.
    pub topic: String,
    /// What we expect.
    pub expects: Option<Expectation>,
    /// Whether consumers get the header with the sender.
    pub sender_header: bool,
    /// When its newest batch was ordered.
    pub last_batch: Option<String>,
    /// The deadline that it has missed, if nothing has come since.
    pub overdue_since: Option<String>,
    /// Why `last_batch` and `overdue_since` are unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

impl Feed {
    /// Where feeds are listed, and commands taken.
    pub const PATH: &str = "/v1/feeds";

    /// The topics with an expectation or the header, by name. It may read the disk.
    pub(crate) fn all(ledgers: &Ledgers) -> Vec<Self> {
        let system = ledgers.system();
        let topics = feeds::all(ledgers).into_iter().filter_map(|id| system.topic(id));
        let mut all: Vec<_> = topics.map(|topic| Feed::of(ledgers, topic)).collect();
        all.sort_by(|left, right| left.topic.cmp(&right.topic));
        all
    }

    pub(crate) fn of(ledgers: &Ledgers, topic: &Topic) -> Self {
        let expecting = feeds::expecting(ledgers, topic.id);
        let (last_ms, error) = match feeds::last_batch_ms(&ledgers.consensus, topic) {
            Ok(last_ms) => (last_ms, None),
            Err(error) => (None, Some(format!("the ledger cannot be read: {error}"))),
        };
        Feed {
            topic: lasting_name(ledgers, topic),
            sender_header: feeds::has_sender_header(ledgers, topic.id),
            last_batch: last_ms.map(utc),
            overdue_since: expecting
                .as_ref()
                .filter(|_| error.is_none())
                .and_then(|it| feeds::overdue_since(it, last_ms, ledgers.now_ms()))
                .map(utc),
            expects: expecting.map(|it| it.expectation),
            error,
        }
    }

    /// When its newest batch was ordered, or why there is no such time.
    pub fn last_batch_in_words(&self) -> &str {
        self.last_batch.as_deref().or(self.error.as_deref()).unwrap_or("none")
    }

    /// What it expects and whether that is met, in words. Empty if it expects nothing.
    pub fn standing(&self) -> String {
        match (&self.expects, &self.overdue_since) {
            (Some(expects), Some(due)) => format!("SILENT since {due}: expects something {expects}"),
            (Some(expects), None) => format!("expects something {expects}"),
            (None, _) => String::new(),
        }
    }
}

/// The name of a topic that does not depend on which plain names are bound.
pub(crate) fn lasting_name(ledgers: &Ledgers, topic: &Topic) -> String {
    if topic.owner == ledgers.org { topic.name.clone() } else { format!("{}.{}", topic.owner, topic.name) }
}

/// Changes how we read a topic. What it leaves out stays as it is.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FeedCommand {
    /// By a name that our clients use.
    pub topic: String,
    /// What we expect from now on. An empty one means nothing.
    pub expects: Option<Expectation>,
    /// Whether consumers get the header with the sender.
    pub sender_header: Option<bool>,
}

/// Why a [`FeedCommand`] has failed. Its text is for the operator.
#[derive(Debug, thiserror::Error)]
pub enum FeedError {
    /// The operator's mistake.
    #[error(transparent)]
    UnknownTopic(#[from] UnknownTopic),
    /// The operator's mistake.
    #[error(transparent)]
    Schedule(#[from] ScheduleError),
    /// The manifests of files have no headers.
    #[error("a topic of files has no headers: `waybill file log` shows each file's sender")]
    HasFiles,
    /// One of our nodes may ignore it.
    #[error("this needs rules 0.4, which the network does not follow yet: see `waybill network rules`")]
    RulesTooOld,
    /// The organisation's ledger has no room.
    #[error("the organisation has reached its limit of groups and topics with settings of its own")]
    TooMany,
    /// It may still take effect.
    #[error("the organisation's ledger does not answer: start most of our nodes, and try again")]
    Unavailable,
}

impl From<Refusal> for FeedError {
    fn from(refusal: Refusal) -> Self {
        if refusal == Refusal::LimitReached { FeedError::TooMany } else { FeedError::Unavailable }
    }
}

impl AdminCommand for FeedCommand {
    type Error = FeedError;

    fn authorise(&self, _: &Broker, session: &Session) -> Result<(), Failure> {
        session.super_user("change how the organisation reads a topic")
    }

    fn change(&self, _: &Broker) -> Change {
        with_fields(Change::new("topic", "feed", &self.topic), self, &["expects", "sender_header"])
    }

    fn apply(self, Authorised { broker, .. }: Authorised) -> Applying<Self::Error> {
        Box::pin(async move {
            let ledgers = &broker.ledgers;
            let topic = find_topic(&broker.naming, &self.topic)?;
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
                // A topic beyond its owner's budget has no replica here, and would seem silent.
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
