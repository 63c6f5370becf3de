//! Provides the organisation's names on a running node.
//!
//! It hands out snapshots for resolving names, and records bindings on the organisation ledger.

use super::pauses::BindingPauses;
use super::rules::{Sharing, Use};
use super::{NamedTopic, Names, PlainNames, ShownIds, UnresolvedName, events_topic};
use crate::ledgers::Ledgers;
use crate::log_limiter::LogLimiter;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use waybill_ledger::findings::{Check, Finding, Subject};
use waybill_ledger::full_name::FullName;
use waybill_ledger::organisation::{Answer, Command, NameChange};
use waybill_ledger::state_machine::described_by;
use waybill_protocol::error::{Failure, Refusal};
use waybill_types::TopicId;
use waybill_types::access::PartnerOperation;

/// How long a Fetch waits for its names to be bound. After that it continues, and the next Fetch tries again.
const BINDING_TIMEOUT: Duration = Duration::from_millis(500);
/// Errors quote at most this many characters of a name, since they may be repeated for each partition.
pub const QUOTED_MAX: usize = 300;

/// What an organisation's clients call topics. Clones share their state.
#[derive(Clone)]
pub struct Naming {
    /// The ledgers that record topics and names.
    pub ledgers: Ledgers,
    plain: Arc<PlainNames>,
    binding_pauses: Arc<BindingPauses>,
    /// Limits the reports of refused writes, by name.
    refused: Arc<LogLimiter<String>>,
    shown_ids: Arc<ShownIds>,
}

impl Naming {
    /// The names on these ledgers.
    pub fn new(ledgers: Ledgers, plain: PlainNames) -> Self {
        Naming {
            ledgers,
            plain: Arc::new(plain),
            binding_pauses: Arc::default(),
            refused: Arc::default(),
            shown_ids: Arc::default(),
        }
    }

    /// A snapshot of what topic names mean to this organisation's clients.
    pub fn names(&self) -> Names<'_> {
        Names::new(
            self.ledgers.system(),
            self.ledgers.organisation(),
            &self.ledgers.org,
            &self.plain,
            self.ledgers.now_ms(),
            &self.shown_ids,
        )
    }

    /// The setting `plain.names.of.partners`.
    pub fn plain_names(&self) -> &PlainNames {
        &self.plain
    }

    /// What clients call a topic, or called it last. Its id if this node does not know it.
    pub fn name_of(&self, id: TopicId) -> String {
        if id == events_topic::ID {
            return events_topic::NAME.into();
        }
        let known = self.ledgers.consensus.global().topic_by_id(id);
        known.map_or_else(|| id.to_string(), |known| self.names().last_name_of(&known.topic))
    }

    /// The schema topic of this name, with or without its owner before it. It is for operators: no client may reach
    /// one.
    pub fn schema_topic_named(&self, name: &str) -> Option<TopicId> {
        let system = self.ledgers.system();
        let described = system.topic(described_by(name.rsplit('.').next()?)?)?;
        Some(system.schema_topic(described)?.0.id)
    }

    /// Binds the names of partners' topics that clients read. A name that cannot be bound now still resolves, but a
    /// partner could change its meaning.
    pub async fn bind_names(&self, topics: impl Iterator<Item = &NamedTopic>) {
        let is_due = |topic: &&NamedTopic| topic.is_unbound() && !self.binding_pauses.has(&topic.name, Instant::now());
        let due = Vec::from_iter(topics.filter(is_due));
        let changes: Vec<_> = due.iter().filter_map(|topic| self.names().bind_used(topic)).collect();
        if changes.is_empty() {
            return;
        }
        match tokio::time::timeout(BINDING_TIMEOUT, self.alter(changes)).await {
            Ok(Ok(())) => {}
            other => {
                tracing::warn!(answer = ?other, "names of partners' topics are not bound yet");
                self.binding_pauses.begin(due.iter().map(|topic| topic.name.as_str()), Instant::now());
            }
        }
    }

    /// Reserves the name of a topic of ours before it is deleted. Otherwise its producers and consumers could go on at
    /// a partner's.
    pub async fn keep_name(&self, name: &str) -> Result<(), Failure> {
        if !self.ledgers.system().rules().names_belong_to_organisations() {
            return Ok(());
        }
        let changes = self.names().reserve(name);
        self.alter(changes).await
    }

    /// Takes away the empty topic under a name.
    pub async fn end_awaiting(&self, name: &str) -> Result<(), Failure> {
        let change = self.names().end_awaiting(name);
        self.alter(Vec::from_iter(change)).await
    }

    /// Removes a name's binding or reservation.
    pub async fn free_name(&self, name: &str) -> Result<(), Refusal> {
        let change = self.ledgers.organisation().meaning(name).map(|_| NameChange::Free(name.to_owned()));
        Ok(self.alter(Vec::from_iter(change)).await?)
    }

    /// Sequences the changes that [`Names`] has planned.
    pub async fn alter(&self, changes: Vec<NameChange>) -> Result<(), Failure> {
        alter(&self.ledgers, changes).await
    }

    /// The error for a client that has used a name. Operators are told of a refused write, since only they can mend it.
    pub fn refuse(&self, name: &str, unresolved: UnresolvedName) -> Failure {
        let (refusal, reason) = match unresolved {
            UnresolvedName::Unknown => {
                (Refusal::UnknownTopicOrPartition, format!("there is no topic '{name:.QUOTED_MAX$}'"))
            }
            // Producers retry this, and ask for the topic's partitions again.
            UnresolvedName::NotGranted(owner) => (
                Refusal::NotLeader,
                format!("{owner} has not granted us writing to '{name:.QUOTED_MAX$}', or has not created it yet"),
            ),
            UnresolvedName::Withdrawn(owner) => {
                (Refusal::TopicDenied, format!("{owner} no longer shares topic '{name}'"))
            }
            UnresolvedName::Declined(FullName { owner, name: theirs }) => (
                Refusal::TopicDenied,
                format!("topic '{name}' is declined: `waybill partner accept {owner} --topic {theirs}` undoes that"),
            ),
            UnresolvedName::Suspended(bound) => {
                let reason = format!(
                    "'{name}' was bound to a topic of {}, whose full name is {bound}: `waybill access free {name}` frees the name",
                    bound.owner
                );
                (Refusal::TopicDenied, reason)
            }
            UnresolvedName::NotForWrites(topic) => (Refusal::TopicDenied, self.report_refused_write(name, &topic)),
        };
        Failure::new(refusal, reason)
    }

    fn report_refused_write(&self, name: &str, topic: &FullName) -> String {
        let owner = &topic.owner;
        let to_partner = format!("write to {topic}");
        let at_home = format!("run `waybill access reserve {name}`");
        let reason = format!(
            "'{name}' is a topic of {owner}. To send to {owner}, {to_partner}. For a topic of your own, {at_home}"
        );
        if self.refused.due(name.to_owned(), Instant::now()).is_some() {
            tracing::warn!(topic = name, %owner, "a write is refused: {reason}");
            let finding = self.names().finding(Check::NameRefused, name, topic);
            self.ledgers.consensus.findings().raise(finding.with("to send it", to_partner).with("to keep it", at_home));
        }
        reason
    }

    /// Tells operators if the topic that a write is about to create hides one to which a partner lets us write.
    pub fn report_hiding(&self, name: &str) {
        let names = self.names();
        let found = names.look_up(name, Use::Write);
        let is_writable = matches!(found.facts.sharing, Sharing::Shared { writes: true, .. });
        let shared = found.topic.filter(|_| is_writable).map(|topic| topic.full_name());
        let hidden = shared.or_else(|| names.exact_grant(name, None, Some(PartnerOperation::Write)));
        if let Some(topic) = hidden.filter(|_| !found.facts.is_reserved) {
            let remedy = format!("to send to {}, write to {topic}", topic.owner);
            self.ledgers
                .consensus
                .findings()
                .raise(names.finding(Check::NameHidden, name, &topic).with("remedy", remedy));
        }
    }
}

impl Names<'_> {
    /// An alert about a name and a partner's topic.
    pub(super) fn finding(&self, check: Check, name: &str, about: &FullName) -> Finding {
        let topic = self.system.topic_of(&about.owner, &about.name).map(|topic| topic.id);
        Finding { topic, ..Finding::failed(check, Subject::Partner(about.owner.clone())) }.with("name", name)
    }
}

/// Sequences changes of names on the organisation ledger.
pub(crate) async fn alter(ledgers: &Ledgers, changes: Vec<NameChange>) -> Result<(), Failure> {
    if changes.is_empty() {
        return Ok(());
    }
    match ledgers.write_organisation(Command::AlterNames(changes)).await {
        Ok(Answer::NamesAltered(_)) => Ok(()),
        Ok(Answer::Refused(refusal)) => Err(Failure::new(Refusal::InvalidTopic, refusal)),
        Ok(_) => Err(Refusal::Internal.into()),
        Err(refusal) => Err(Failure::new(refusal, "the organisation's ledger does not answer")),
    }
}
