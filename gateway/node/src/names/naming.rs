//! The names of an organisation on a running node: snapshots of them, and their bindings on its ledger.

use super::{By, NamedTopic, Names, PlainNames, events_topic};
use crate::ledgers::Ledgers;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use waybill_ledger::contract::described_by;
use waybill_ledger::organisation::{Answer, BindName, Command, NameChange, NameTarget, PartnerTopic};
use waybill_protocol::error::Refusal;
use waybill_types::TopicId;

/// How long a Fetch waits for its names to be bound. After that it continues, and the next Fetch tries again.
const BINDING_TIMEOUT: Duration = Duration::from_millis(500);
/// How long binding is suspended after a failure.
const BINDING_PAUSE: Duration = Duration::from_secs(10);

/// What an organisation's clients call topics. Clones share their state.
#[derive(Clone)]
pub struct Naming {
    /// The ledgers that record topics and names.
    pub ledgers: Ledgers,
    plain: Arc<PlainNames>,
    /// After a failure, binding names of partners' topics is suspended until this time.
    unbound_until: Arc<Mutex<Option<Instant>>>,
}

impl Naming {
    /// The names on these ledgers.
    pub fn new(ledgers: Ledgers, plain: PlainNames) -> Self {
        Naming { ledgers, plain: Arc::new(plain), unbound_until: Arc::default() }
    }

    /// A snapshot of what topic names mean to this organisation's clients.
    pub fn names(&self) -> Names<'_> {
        let clients = (&self.ledgers.org, &*self.plain);
        Names::new(self.ledgers.system(), self.ledgers.organisation(), clients, self.ledgers.now_ms())
    }

    /// What clients call a topic, or called it last. Its id if this node does not know it.
    pub fn name_of(&self, id: TopicId) -> String {
        if id == events_topic::ID {
            return events_topic::NAME.into();
        }
        let known = self.ledgers.consensus.global().topic_by_id(id);
        known.map_or_else(|| id.to_string(), |known| self.names().last_name_of(&known.topic))
    }

    /// The schema topic of this name, with or without its owner before it. It is for operators: no client may reach one.
    pub fn schema_topic_named(&self, name: &str) -> Option<TopicId> {
        let system = self.ledgers.system();
        let described = system.topic(described_by(name.rsplit('.').next()?)?)?;
        Some(system.schema_topic(described)?.0.id)
    }

    /// Binds the names of partners' topics that clients read. A name that cannot be bound now still resolves, but a
    /// partner could change its meaning.
    pub async fn bind_names(&self, topics: impl Iterator<Item = &NamedTopic>) {
        let unbound = topics.filter(|topic| topic.by == By::Sharing).map(|topic| {
            let partner = PartnerTopic { owner: topic.topic.owner.clone(), name: topic.topic.name.clone() };
            NameChange::Bind(BindName { name: topic.name.clone(), topic: partner })
        });
        let changes: Vec<_> = unbound.collect();
        let rules = self.ledgers.system().rules();
        if changes.is_empty()
            || !rules.names_belong_to_organisations()
            || self.unbound_until.lock().is_some_and(|until| Instant::now() < until)
        {
            return;
        }
        let bound = self.ledgers.write_organisation(Command::AlterNames(changes));
        match tokio::time::timeout(BINDING_TIMEOUT, bound).await {
            Ok(Ok(Answer::NamesAltered(_))) => {}
            other => {
                tracing::warn!(answer = ?other, "names of partners' topics are not bound yet");
                *self.unbound_until.lock() = Some(Instant::now() + BINDING_PAUSE);
            }
        }
    }

    /// Whether a name is reserved for a topic of our own, even if that does not exist now.
    pub fn is_own_name(&self, name: &str) -> bool {
        let meaning = self.ledgers.organisation().meaning(name);
        matches!(meaning, Some(NameTarget::Partner(PartnerTopic { owner, .. })) if owner == self.ledgers.org)
    }

    /// Reserves the name of a topic of ours before it is deleted. Otherwise the name could resolve to a partner's
    /// topic, and consumers would continue there with their offsets from ours.
    pub async fn keep_name(&self, name: &str) -> Result<(), Refusal> {
        if self.names().first_shared(name).is_none() {
            return Ok(());
        }
        let topic = PartnerTopic { owner: self.ledgers.org.clone(), name: name.to_owned() };
        let change = NameChange::Bind(BindName { name: name.to_owned(), topic });
        self.ledgers.write_organisation(Command::AlterNames(vec![change])).await?;
        Ok(())
    }

    /// Removes a name's binding.
    pub async fn free_name(&self, name: &str) -> Result<(), Refusal> {
        if self.ledgers.organisation().meaning(name).is_none() {
            return Ok(());
        }
        self.ledgers.write_organisation(Command::AlterNames(vec![NameChange::Free(name.to_owned())])).await?;
        Ok(())
    }
}
