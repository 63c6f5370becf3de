//! Stores our organisation's choices as the reader of a topic, whoever owns it. No partner learns of them.
//!
//! A choice about a partner's topic that has yet to come is stored under the topic's full name. It applies to whichever
//! topic has that name, from its first batch on.
//!
//! | module | holds |
//! |---|---|
//! | this one | the choices, on the organisation ledger |
//! | `schedule` | when a batch is expected |
//! | `silence` | the alert when an expected batch has not come |

mod schedule;
mod silence;

pub use schedule::{Expectation, Schedule, ScheduleError};
pub use silence::{last_batch_ms, overdue_since, run};

use crate::choices;
use crate::ledgers::Ledgers;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use waybill_ledger::full_name::FullName;
use waybill_ledger::organisation::terms::Term;
use waybill_ledger::organisation::{Choose, Configured};
use waybill_ledger::state_machine::Topic;
use waybill_protocol::error::Refusal;
use waybill_types::access::PartnerOperation;

/// The header in which consumers get the organisation that has sent a record.
pub const SENDER_HEADER: &str = "waybill.sender";

/// The names under which the choices are stored.
const HAS_SENDER: &str = "sender.header";
const EXPECTS: &str = "expects";

/// An expectation that is in force.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expecting {
    /// What is expected.
    pub expectation: Expectation,
    /// When the expectation was set, in milliseconds since 1970. Nothing was due before then.
    pub since_ms: u64,
}

/// The topic of a feed, which may have yet to come.
#[derive(Clone, Debug)]
pub struct FeedTopic {
    /// The topic's full name.
    pub name: FullName,
    /// The topic, or `None` if its owner has not created it, or does not share it with us.
    pub topic: Option<Arc<Topic>>,
}

impl From<&Arc<Topic>> for FeedTopic {
    fn from(topic: &Arc<Topic>) -> Self {
        FeedTopic { name: topic.full_name(), topic: Some(topic.clone()) }
    }
}

impl FeedTopic {
    /// Looks a topic up by its full name.
    pub fn named(ledgers: &Ledgers, name: FullName) -> Self {
        let system = ledgers.system();
        let topic = system.topic_of(&name.owner, &name.name);
        let readable = topic.filter(|topic| topic.allows(&ledgers.org, PartnerOperation::Read, ledgers.now_ms()));
        FeedTopic { topic: readable.cloned(), name }
    }

    /// Returns the topics that have a sender header or an expectation, sorted by their full names.
    pub fn all(ledgers: &Ledgers) -> Vec<Self> {
        let system = ledgers.system();
        let organisation = ledgers.organisation();
        let by_name = organisation.topics_read_by_name().into_iter().map(|name| FeedTopic::named(ledgers, name));
        let ids = [HAS_SENDER, EXPECTS].into_iter().flat_map(|name| organisation.readings(name));
        let by_id = ids.filter_map(|(id, _)| system.topic(id)).map(FeedTopic::from);
        BTreeMap::from_iter(by_name.chain(by_id).map(|feed| (feed.name.clone(), feed))).into_values().collect()
    }

    /// Whether consumers get the [`SENDER_HEADER`] with the topic's records.
    pub fn has_sender_header(&self, ledgers: &Ledgers) -> bool {
        self.choice(ledgers, HAS_SENDER).is_some()
    }

    /// Sets for all our nodes whether consumers get the sender header with the topic's records.
    pub async fn set_sender_header(&self, ledgers: &Ledgers, is_wanted: bool) -> Result<(), Refusal> {
        self.choose(ledgers, HAS_SENDER, is_wanted.then(|| true.to_string())).await
    }

    /// What we expect of the topic.
    pub fn expecting(&self, ledgers: &Ledgers) -> Option<Expecting> {
        serde_json::from_str(&self.choice(ledgers, EXPECTS)?).ok()
    }

    /// Sets or removes our expectation, for all our nodes. Repeating an expectation does not postpone its next
    /// deadline.
    pub async fn expect(&self, ledgers: &Ledgers, expectation: Option<Expectation>) -> Result<(), Refusal> {
        if self.expecting(ledgers).map(|it| it.expectation) == expectation {
            return Ok(());
        }
        let expecting = expectation.map(|expectation| Expecting { expectation, since_ms: ledgers.now_ms() });
        self.choose(ledgers, EXPECTS, expecting.as_ref().map(as_json)).await
    }

    fn choice(&self, ledgers: &Ledgers, choice: &str) -> Option<String> {
        let by_id = self.topic.as_ref().and_then(|topic| ledgers.organisation().reading(topic.id, choice));
        by_id.or_else(|| ledgers.organisation().reading(Configured::ReadingByName(self.name.clone()), choice))
    }

    /// Changes a choice where it is stored. A new one goes under the topic's id, if there is a topic.
    async fn choose(&self, ledgers: &Ledgers, choice: &str, value: Option<String>) -> Result<(), Refusal> {
        let by_name = Configured::ReadingByName(self.name.clone());
        let organisation = ledgers.organisation();
        let id = self.topic.as_ref().map(|topic| topic.id);
        if let Some(id) = id.filter(|_| organisation.reading(by_name.clone(), choice).is_none()) {
            return choices::set(ledgers, id, choice, value).await;
        }
        choices::set(ledgers, by_name, choice, value).await?;
        match id.filter(|id| organisation.reading(*id, choice).is_some()) {
            Some(id) => choices::set(ledgers, id, choice, None).await,
            None => Ok(()),
        }
    }
}

/// A feed's choice, as a [term](Term::Choice) of an invitation has it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FeedTerm {
    /// We expect batches at these times.
    Expects(Expectation),
    /// Consumers get the [`SENDER_HEADER`].
    SenderHeader,
}

impl FeedTerm {
    /// Returns the term that makes this choice about a topic, given the partner's name for the topic.
    pub fn about(&self, topic: &str) -> Term {
        let (name, value) = match self {
            FeedTerm::Expects(expectation) => (EXPECTS, as_json(expectation)),
            FeedTerm::SenderHeader => (HAS_SENDER, true.to_string()),
        };
        Term::Choice { topic: topic.to_owned(), name: name.to_owned(), value }
    }

    /// Reads a term's choice. Returns `None` if it is not a feed's, or is invalid.
    pub fn parse(name: &str, value: &str) -> Option<Self> {
        match name {
            EXPECTS => {
                serde_json::from_str(value).ok().filter(|it: &Expectation| it.schedule().is_ok()).map(Self::Expects)
            }
            HAS_SENDER => Some(FeedTerm::SenderHeader),
            _ => None,
        }
    }

    /// Returns the command that puts this choice in force from now on.
    pub(crate) fn command(self, ledgers: &Ledgers, topic: FullName) -> Choose {
        let (name, value) = match self {
            FeedTerm::Expects(expectation) => {
                (EXPECTS, as_json(&Expecting { expectation, since_ms: ledgers.now_ms() }))
            }
            FeedTerm::SenderHeader => (HAS_SENDER, true.to_string()),
        };
        let resource = Configured::ReadingByName(topic);
        let expected = ledgers.organisation().reading(resource.clone(), name);
        Choose { resource, name: name.to_owned(), expected, value: Some(value) }
    }
}

fn as_json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("an expectation is plain data")
}
