//! Stores our organisation's choices as the reader of a topic, whoever owns it. No partner learns of them.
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
use std::collections::BTreeSet;
use waybill_protocol::error::Refusal;
use waybill_types::TopicId;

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

/// Whether consumers get the [`SENDER_HEADER`] with this topic's records.
pub fn has_sender_header(ledgers: &Ledgers, topic: TopicId) -> bool {
    ledgers.organisation().reading(topic, HAS_SENDER).is_some()
}

/// Sets for all our nodes whether consumers get the sender header with a topic's records.
pub async fn set_sender_header(ledgers: &Ledgers, topic: TopicId, is_wanted: bool) -> Result<(), Refusal> {
    choices::set(ledgers, topic, HAS_SENDER, is_wanted.then(|| true.to_string())).await
}

/// What we expect of a topic.
pub fn expecting(ledgers: &Ledgers, topic: TopicId) -> Option<Expecting> {
    serde_json::from_str(&ledgers.organisation().reading(topic, EXPECTS)?).ok()
}

/// Sets or removes our expectation of a topic, for all our nodes. Repeating an expectation does not postpone its next
/// deadline.
pub async fn expect(ledgers: &Ledgers, topic: TopicId, expectation: Option<Expectation>) -> Result<(), Refusal> {
    if expecting(ledgers, topic).map(|it| it.expectation) == expectation {
        return Ok(());
    }
    let expecting = expectation.map(|expectation| Expecting { expectation, since_ms: ledgers.now_ms() });
    let stored = expecting.as_ref().map(serde_json::to_string).transpose().map_err(|_| Refusal::Internal)?;
    choices::set(ledgers, topic, EXPECTS, stored).await
}

/// Returns the topics that have a sender header or an expectation.
pub fn all(ledgers: &Ledgers) -> BTreeSet<TopicId> {
    let chosen = [HAS_SENDER, EXPECTS].into_iter().flat_map(|name| ledgers.organisation().readings(name));
    chosen.map(|(topic, _)| topic).collect()
}
