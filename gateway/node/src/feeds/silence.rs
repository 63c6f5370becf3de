//! Raises an alert when an expected batch has not arrived on a topic, and ends it when one has.
//!
//! A topic that has never come counts as one without batches. Only the leader of the organisation ledger does this.

use super::{EXPECTS, Expecting, FeedTopic, Schedule};
use crate::budgets::Uses;
use crate::health::Monitor;
use crate::ledgers::Ledgers;
use crate::own_batches;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use waybill_consensus::node::Node;
use waybill_ledger::evidence::SourceError;
use waybill_ledger::findings::{Check, Finding, Subject, Watch};
use waybill_ledger::full_name::FullName;
use waybill_ledger::pages::PagesBackwards;
use waybill_ledger::state_machine::Topic;
use waybill_storage::hint::Hint;
use waybill_tasks::blocking;
use waybill_types::calendar::utc;
use waybill_types::{LedgerId, Offset, TopicId};

const LOOK_EVERY: Duration = Duration::from_secs(5);
/// Repeats keep one alert current for as long as the silence lasts.
const REPEAT_AFTER_MS: u64 = 3_600_000;
/// How many markers and gaps at the end of a partition are passed over.
const SKIPPED_MAX: usize = 64;
/// The evidence that names a topic which has not come, and so has no id.
const TOPIC_NAME: &str = "topic name";

/// An expectation, and what is known of its topic.
struct Watched {
    /// The expectation as it is stored on the organisation ledger.
    text: String,
    /// The topic's id, or `None` if the topic has not come.
    topic: Option<TopicId>,
    expecting: Expecting,
    schedule: Schedule,
    /// The time of the newest batch. It is kept here too, since the ledger may be cut before the next check.
    last_ms: Option<u64>,
    look_at_ms: u64,
    raised_ms: Option<u64>,
    /// Whether the last look has found nothing overdue. It is false before the first.
    is_on_time: bool,
}

/// Runs until the node stops.
pub async fn run(ledgers: Ledgers, health: Monitor, uses: Arc<Uses>) {
    let mut all = BTreeMap::new();
    let mut _watch = None;
    loop {
        waybill_tasks::tick(LOOK_EVERY).await;
        // A node that is behind must not judge: the batches may be among those that it has yet to fetch.
        if !ledgers.consensus.organisation_status().current().leads() || !health.is_current() {
            // Another node may end an alert meanwhile, which this one must then be ready to raise again.
            all.values_mut().for_each(Watched::forget_verdict);
            _watch = None;
            continue;
        }
        let stored =
            FeedTopic::all(&ledgers).into_iter().filter_map(|feed| Some((feed.choice(&ledgers, EXPECTS)?, feed)));
        let stored = Vec::from_iter(stored);
        // Our nodes do not follow an unused topic that is beyond its owner's budget, so it would seem silent.
        stored.iter().flat_map(|(_, feed)| &feed.topic).for_each(|topic| uses.note(&ledgers, topic));
        let looking = ledgers.clone();
        all = if stored.is_empty() {
            BTreeMap::new()
        } else {
            blocking(move || look_at_all(&looking, all, stored)).await
        };
        _watch = Some(watch(&ledgers.consensus, &all));
    }
}

/// Ends the alerts about the topics that are on time, or of which nothing is expected any more.
fn watch(node: &Node, all: &BTreeMap<FullName, Watched>) -> Watch {
    let late = || all.iter().filter(|(_, watched)| !watched.is_on_time);
    let ids = BTreeSet::from_iter(late().filter_map(|(_, watched)| watched.topic));
    let absent = BTreeSet::from_iter(late().filter(|(_, it)| it.topic.is_none()).map(|(name, _)| name.to_string()));
    node.findings().watch(&[Check::FeedSilent], move |finding| match finding.topic {
        Some(id) => !ids.contains(&id),
        None => finding.value_of(TOPIC_NAME).is_some_and(|name| !absent.contains(name)),
    })
}

fn look_at_all(
    ledgers: &Ledgers,
    mut before: BTreeMap<FullName, Watched>,
    stored: Vec<(String, FeedTopic)>,
) -> BTreeMap<FullName, Watched> {
    let system = ledgers.system();
    let now_ms = ledgers.now_ms();
    let look = |(text, feed): (String, FeedTopic)| {
        // Nothing is expected of an organisation that has left.
        system.roster().part(&feed.name.owner)?;
        let id = feed.topic.as_ref().map(|topic| topic.id);
        let known = before.remove(&feed.name).filter(|it| it.text == text && it.topic == id);
        let mut watched = known.or_else(|| Watched::new(text, id))?;
        if watched.look_at_ms <= now_ms {
            watched.look(&ledgers.consensus, &feed, now_ms);
        }
        Some((feed.name, watched))
    };
    stored.into_iter().filter_map(look).collect()
}

impl Watched {
    fn new(text: String, topic: Option<TopicId>) -> Option<Self> {
        let expecting: Expecting = serde_json::from_str(&text).ok()?;
        let schedule = expecting.expectation.schedule().ok()?;
        Some(Watched {
            text,
            topic,
            expecting,
            schedule,
            last_ms: None,
            look_at_ms: 0,
            raised_ms: None,
            is_on_time: false,
        })
    }

    fn forget_verdict(&mut self) {
        self.look_at_ms = 0;
        self.raised_ms = None;
        self.is_on_time = false;
    }

    fn look(&mut self, node: &Node, feed: &FeedTopic, now_ms: u64) {
        let last_ms = feed.topic.as_ref().map_or(Ok(None), |topic| last_batch_ms(node, topic));
        let Some(last_ms) = last_ms.or_log("no partner is blamed for a silent feed") else { return };
        self.last_ms = self.last_ms.max(last_ms);
        let deadline_ms = self.schedule.next_deadline(self.expecting.since_ms, self.last_ms).unwrap_or(u64::MAX);
        self.is_on_time = now_ms < deadline_ms;
        if self.is_on_time {
            self.look_at_ms = deadline_ms.min(now_ms + REPEAT_AFTER_MS);
            self.raised_ms = None;
            return;
        }
        if self.raised_ms.is_some_and(|raised_ms| now_ms < raised_ms + REPEAT_AFTER_MS) {
            return;
        }
        self.raised_ms = Some(now_ms);
        let owner = &feed.name.owner;
        let subject = match feed.topic.as_ref().map(|topic| &topic.policy.writers[..]) {
            _ if owner != node.org() => Subject::Partner(owner.clone()),
            Some([writer]) => Subject::Partner(writer.clone()),
            _ => Subject::Topic,
        };
        let finding = Finding { topic: self.topic, ..Finding::failed(Check::FeedSilent, subject) }
            .with("expected", &self.expecting.expectation)
            .with("due", utc(deadline_ms))
            .with("last batch", self.last_ms.map_or("none".into(), utc));
        node.findings().raise(match self.topic {
            Some(_) => finding,
            None => finding
                .with(TOPIC_NAME, &feed.name)
                .with("reason", format!("{owner} does not share this topic with us")),
        });
    }
}

/// The deadline that a topic whose newest batch is from `last_ms` has missed, if it has. Both are in milliseconds since
/// 1970.
pub fn overdue_since(expecting: &Expecting, last_ms: Option<u64>, now_ms: u64) -> Option<u64> {
    let deadline_ms = expecting.expectation.schedule().ok()?.next_deadline(expecting.since_ms, last_ms);
    deadline_ms.filter(|deadline_ms| *deadline_ms <= now_ms)
}

/// Returns when a topic's newest batch was sequenced, in milliseconds since 1970. It may read the disk.
pub fn last_batch_ms(node: &Node, topic: &Topic) -> Result<Option<u64>, SourceError> {
    topic.ledgers().try_fold(None, |newest_ms: Option<u64>, ledger| Ok(newest_ms.max(last_of_partition(node, ledger)?)))
}

fn last_of_partition(node: &Node, ledger: LedgerId) -> Result<Option<u64>, SourceError> {
    let end = node.replica(ledger).map_or(0, |replica| replica.reader.log_end_offset());
    let read = |window: Range<Offset>| own_batches::pages(node, ledger, window.start..).page_size(1).next_page();
    for entry in PagesBackwards::new(0..end, read).batches().take(SKIPPED_MAX) {
        let entry = entry?;
        if !entry.is_marker() && !entry.is_aborted() {
            return Ok(Some(entry.time_ms));
        }
    }
    Ok(None)
}
