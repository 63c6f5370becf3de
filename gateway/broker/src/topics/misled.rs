//! This module notices producers that have chosen partitions by a placeholder, when the real topic has more.
//!
//! A producer divides its keys among the partitions that Metadata has shown it. Most keep that choice for the records
//! that they have queued, and keep the metadata for minutes. A broker must not move records, so all that it can do is
//! to make the producer refresh its metadata, and to raise an alert.
//!
//! Metadata and Produce often come on different connections, so a client is known by its host and client id. Each
//! gateway knows only what it has answered itself.

use crate::access::Session;
use crate::session::Context;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;
use tokio::time::Instant;
use waybill_ledger::findings::{Check, Finding, Subject};
use waybill_node::ledgers::Ledgers;
use waybill_node::names::NamedTopic;
use waybill_node::payloads::with_records;
use waybill_protocol::batch::{Canonical, WholeRecords};
use waybill_protocol::error::{Failure, Refusal};

/// The limit on the pairs of a name and a client. Beyond it, the half that was heard of longest ago is forgotten.
const VIEWS_MAX: usize = 10_000;
/// How long after a refused write its producer may send it again. KafkaJS has the longest pauses, of up to 30 s.
const RETRIED_WITHIN: Duration = Duration::from_secs(120);

/// What clients believe of the topics that they have seen as placeholders.
#[derive(Debug, Default)]
pub struct MisledClients(Mutex<Views>);

#[derive(Debug, Default)]
struct Views {
    by_name: BTreeMap<String, BTreeMap<Client, View>>,
    count: usize,
}

/// A host and a client id.
type Client = (IpAddr, String);

#[derive(Debug)]
struct View {
    /// How many partitions the placeholder had.
    partitions: usize,
    /// Whether the client has asked for the topic by name. A list of all topics then does not correct it: kafka-go's
    /// writer waits until the topic is listed, and then goes by the earlier answer.
    was_named: bool,
    /// Whether the client has been shown the real topic since, or told to ask for it.
    is_corrected: bool,
    /// The time of the last sign, such as a refused write, that the client still holds records for the placeholder's
    /// partitions.
    queued_at: Option<Instant>,
    heard_at: Instant,
}

impl View {
    fn new(placeholder: &NamedTopic) -> Self {
        let partitions = placeholder.topic.partitions.len();
        View { partitions, was_named: false, is_corrected: false, queued_at: None, heard_at: Instant::now() }
    }

    fn has_queued(&self) -> bool {
        self.queued_at.is_some_and(|at| at.elapsed() < RETRIED_WITHIN)
    }
}

impl MisledClients {
    /// Notes a topic in an answer to Metadata. `is_named` is false for a list of all topics.
    pub fn note_shown(&self, context: &Context, topic: &NamedTopic, is_named: bool) {
        let mut views = self.0.lock();
        if topic.is_awaited() {
            let view = views.of_placeholder(context, topic);
            view.was_named |= is_named;
            view.is_corrected = false;
        } else if let Some(view) = views.find(context, &topic.name).filter(|view| is_named || !view.was_named) {
            view.is_corrected = true;
            if !view.has_queued() {
                views.forget(context, &topic.name);
            }
        }
    }

    /// Notes a write that the client will retry. `placeholder` is what the name shows now, if that is not a real topic.
    pub fn note_refused(&self, context: &Context, name: &str, placeholder: Option<&NamedTopic>) {
        let mut views = self.0.lock();
        let view = match placeholder {
            // Another gateway may have shown it.
            Some(placeholder) => Some(views.of_placeholder(context, placeholder)),
            None => views.find(context, name),
        };
        if let Some(view) = view {
            view.queued_at = Some(Instant::now());
        }
    }

    /// Raises the alert if a batch has keys, and its partition was chosen by a placeholder.
    ///
    /// If the producer still has that metadata and `is_retried`, the batch is first refused once. That makes it refresh
    /// the metadata for its later records, and KafkaJS also divides this batch anew.
    pub async fn check(
        &self,
        session: &Session,
        ledgers: &Ledgers,
        topic: &NamedTopic,
        index: i32,
        batch: &Canonical,
        is_retried: bool,
    ) -> Result<(), Failure> {
        let context = &session.context;
        if !self.is_suspect(context, topic, index) || !Box::pin(with_records(batch, has_keys)).await? {
            return Ok(());
        }
        let mut views = self.0.lock();
        let Some(view) = views.find(context, &topic.name) else { return Ok(()) };
        if !view.is_corrected && is_retried {
            view.is_corrected = true;
            view.queued_at = Some(Instant::now());
            return Err(Failure::new(Refusal::NotLeader, "the topic now exists, and has other partitions"));
        }
        let finding = Finding { topic: Some(topic.topic.id), ..Finding::failed(Check::KeysMisplaced, Subject::Topic) }
            .with("name", &topic.name)
            .with("client", format_args!("{} at {}", context.short_client_id(), context.address.ip().to_canonical()))
            .with("user", &context.principal)
            .with("partitions that it saw", view.partitions)
            .with("partitions", topic.topic.partitions.len())
            .with("written to partition", index);
        views.forget(context, &topic.name);
        ledgers.consensus.findings().raise(finding);
        Ok(())
    }

    /// Whether the client may have chosen this partition by a placeholder. A client that cannot have is forgotten.
    fn is_suspect(&self, context: &Context, topic: &NamedTopic, index: i32) -> bool {
        let mut views = self.0.lock();
        let Some(view) = views.find(context, &topic.name) else { return false };
        let is_of_placeholder = usize::try_from(index).is_ok_and(|index| index < view.partitions);
        if !is_of_placeholder && !view.is_corrected {
            // The client has learnt the partitions elsewhere, but its earlier records may still be on their way.
            view.is_corrected = true;
            view.queued_at = Some(Instant::now());
        }
        if view.partitions == topic.topic.partitions.len() || view.is_corrected && !view.has_queued() {
            views.forget(context, &topic.name);
            return false;
        }
        is_of_placeholder
    }
}

impl Views {
    fn find(&mut self, context: &Context, name: &str) -> Option<&mut View> {
        self.by_name.get_mut(name)?.get_mut(&client(context))
    }

    fn of_placeholder(&mut self, context: &Context, placeholder: &NamedTopic) -> &mut View {
        if self.count >= VIEWS_MAX {
            self.forget_older_half();
        }
        let clients = self.by_name.entry(placeholder.name.clone()).or_default();
        let view = clients.entry(client(context)).or_insert_with(|| {
            self.count += 1;
            View::new(placeholder)
        });
        view.heard_at = Instant::now();
        view
    }

    fn forget(&mut self, context: &Context, name: &str) {
        let Some(clients) = self.by_name.get_mut(name) else { return };
        self.count -= usize::from(clients.remove(&client(context)).is_some());
        if clients.is_empty() {
            self.by_name.remove(name);
        }
    }

    fn forget_older_half(&mut self) {
        let mut times = Vec::from_iter(self.by_name.values().flat_map(BTreeMap::values).map(|view| view.heard_at));
        let median = *times.select_nth_unstable(self.count / 2).1;
        self.by_name.retain(|_, clients| {
            clients.retain(|_, view| view.heard_at > median);
            !clients.is_empty()
        });
        self.count = self.by_name.values().map(BTreeMap::len).sum();
    }
}

fn client(context: &Context) -> Client {
    (context.address.ip().to_canonical(), context.short_client_id())
}

/// The batch has been checked before, so it is unreadable only if it is very large. It then counts as having keys.
fn has_keys(batch: &Canonical) -> bool {
    let Ok(mut records) = WholeRecords::of(batch) else { return true };
    records.any(|record| !record.is_ok_and(|record| record.key().is_none()))
}
