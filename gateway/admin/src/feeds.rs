//! This module reports what we expect of topics, and whether their consumers get a header that names the sender.

use serde::{Deserialize, Serialize};
use waybill_ledger::full_name::FullName;
use waybill_node::feeds::{self, Expectation, FeedTopic};
use waybill_node::ledgers::Ledgers;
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
    /// When the topic's newest batch was sequenced.
    pub last_batch: Option<String>,
    /// The deadline that the topic has missed, if no batch has arrived since.
    pub overdue_since: Option<String>,
    /// Whether the partner has yet to create the topic, or to share it with us.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_absent: bool,
    /// Why `last_batch` and `overdue_since` are unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

impl Feed {
    /// Returns the topics that have an expectation or the sender's header, sorted by name. This may read the disk.
    pub fn all(ledgers: &Ledgers) -> Vec<Self> {
        let mut all: Vec<_> = FeedTopic::all(ledgers).iter().map(|feed| Feed::of(ledgers, feed)).collect();
        all.sort_by(|left, right| left.topic.cmp(&right.topic));
        all
    }

    /// Describes one topic, whether or not anything is expected of it. This may read the disk.
    pub fn of(ledgers: &Ledgers, feed: &FeedTopic) -> Self {
        let expecting = feed.expecting(ledgers);
        let last_ms = feed.topic.as_ref().map_or(Ok(None), |topic| feeds::last_batch_ms(&ledgers.consensus, topic));
        let (last_ms, error) = match last_ms {
            Ok(last_ms) => (last_ms, None),
            Err(error) => (None, Some(format!("the ledger cannot be read: {error}"))),
        };
        Feed {
            topic: lasting_name(ledgers, &feed.name),
            is_absent: feed.topic.is_none(),
            sender_header: feed.has_sender_header(ledgers),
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

    /// Returns when the newest batch was sequenced, or why there is no such time.
    pub fn last_batch_in_words(&self) -> &str {
        self.last_batch.as_deref().or(self.error.as_deref()).unwrap_or(if self.is_absent {
            "none: not shared yet"
        } else {
            "none"
        })
    }

    /// Describes the expectation and whether it is met. The text is empty if nothing is expected.
    pub fn standing(&self) -> String {
        match (&self.expects, &self.overdue_since) {
            (Some(expects), Some(due)) => format!("SILENT since {due}: expects something {expects}"),
            (Some(expects), None) => format!("expects something {expects}"),
            (None, _) => String::new(),
        }
    }
}

/// Returns a name for the topic that does not depend on our bindings: the plain name of our own topic, or the full name
/// of a partner's.
pub(crate) fn lasting_name(ledgers: &Ledgers, topic: &FullName) -> String {
    if topic.owner == ledgers.org { topic.name.clone() } else { topic.to_string() }
}
