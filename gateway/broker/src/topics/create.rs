//! This module creates topics, with an entry on the system ledger or, for a private topic, on the organisation's
//! ledger. A topic is usable once this node's replicas of it have started.

use super::Topics;
use crate::access::Session;
use crate::audit::Change;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use waybill_ledger::organisation::NameTarget;
use waybill_ledger::state_machine::{DEFAULT_ORDERING, Ordering, Topic, described_by, has_files};
use waybill_node::names::{Use, events_topic, is_own_state};
use waybill_node::policy::by_hand;
use waybill_node::policy::placement::{Placer, check_ordering, orderer_of};
use waybill_node::policy::reachability;
use waybill_node::policy::{INTERNAL, NewTopic, PARTITIONS_MAX, check_name, random_id, settings};
use waybill_node::registry;
use waybill_protocol::error::{Failure, Refusal};
use waybill_types::access::{AlterAccess, Grant, PartnerOperation, TopicPattern};
use waybill_types::entry::{CreateTopic, SystemChange};
use waybill_types::{OrgId, Outcome, Rejection};

/// The pause before planning a topic again after the network has changed.
const STALE_PAUSE: Duration = Duration::from_millis(50);

impl Topics {
    /// Plans the ledger entry that creates this topic: validated, placed, and with a fresh id.
    pub fn plan(&self, new: &NewTopic) -> Result<CreateTopic, Failure> {
        self.plan_with(new, true).map(|(create, _)| create)
    }

    /// Plans a topic. If the system ledger cannot be reached, a topic that may be private starts out as a private
    /// topic. The second value then lists the readers that still have to be granted access.
    fn plan_with(&self, new: &NewTopic, reaches_system: bool) -> Result<(CreateTopic, Option<Vec<OrgId>>), Failure> {
        self.check_new_name(&new.name)?;
        self.naming.names().check_free(&new.name, use_of(new))?;
        self.check_conditions(&new.settings)?;
        self.check_schemas(None, &new.settings)?;
        let chosen = new.assigned.as_ref().map(|assigned| i32::try_from(assigned.len()).unwrap_or(i32::MAX));
        let partitions = match new.partitions {
            -1 if has_files(&new.settings) => chosen.unwrap_or(1),
            -1 => chosen.unwrap_or(self.settings.default_partitions),
            given => given,
        };
        if !(1..=PARTITIONS_MAX).contains(&partitions) {
            let reason = format!("number of partitions must be 1 to {PARTITIONS_MAX}, or -1 for the default");
            return Err(Failure::new(Refusal::InvalidPartitions, reason));
        }
        if partitions > 1 && has_files(&new.settings) {
            return Err(super::one_partition());
        }
        let id = match self.ledgers.organisation().meaning(&new.name).as_ref().and_then(NameTarget::awaited) {
            // Clients know it by this id already, and their groups may have committed.
            Some(awaited) => awaited.id,
            None => random_id()?,
        };
        let mut readers: Vec<OrgId> =
            if is_own_state(&new.name, &new.settings) { Vec::new() } else { self.default_readers(&new.name).collect() };
        let system = self.ledgers.system();
        let mut settings = settings::stored(&[], new.settings.clone(), self.copy_rule.is_in_force());
        // An explicit assignment to other organisations' nodes overrides our default ordering.
        let is_ours = new.assigned.iter().flatten().all(|nodes| system.are_own(&self.ledgers.org, nodes));
        let usual = if system.roster().are_we_removed() { Ordering::Auto } else { self.settings.default_ordering };
        let default = (is_ours && system.rules().know_owner_ordering()).then_some(usual);
        let ordering = Ordering::of(&settings).or(default).filter(|ordering| *ordering != Ordering::Network);
        settings.extend(ordering.map(|ordering| (DEFAULT_ORDERING.to_owned(), ordering.to_string())));
        let by_hand = by_hand::after("", (0..).zip(new.assigned.iter().flatten()))
            .filter(|_| system.rules().know_manual_placement());
        settings.extend(by_hand.map(|flags| (settings::PLACED_BY_HAND.to_owned(), flags)));
        let begins_private = !reaches_system && default.and(ordering).is_some();
        let later_readers = begins_private.then(|| std::mem::take(&mut readers));
        let name = new.name.clone();
        let writers = Vec::new();
        let beginnings = Vec::new();
        let mut create = CreateTopic { name, id, partitions: Vec::new(), readers, writers, settings, beginnings };
        let topic = Topic::new(self.ledgers.org.clone(), &create, 0, 0);
        let topic = if begins_private { topic } else { system.as_granted(topic) };
        create.partitions = match &new.assigned {
            Some(assigned) => {
                assigned.iter().try_for_each(|nodes| check_ordering(&system, &topic, nodes))?;
                assigned.clone()
            }
            None => {
                let placer = Placer::new(&self.ledgers, &topic, orderer_of(&system, &topic), new.replication_factor)?;
                (0..partitions as u32).map(|partition| placer.place(partition)).collect()
            }
        };
        create.beginnings = system.beginnings(&self.ledgers.org, None, &create.partitions);
        Ok((create, later_readers))
    }

    /// Creates a private topic, and queues the grants that will publish it.
    async fn create_at_home(&self, create: CreateTopic, readers: Vec<OrgId>) -> Result<Outcome, Failure> {
        let topics = TopicPattern::Literal(create.name.clone());
        let outcome = registry::order_at_home(&self.ledgers, SystemChange::CreateTopic(create)).await?;
        if readers.is_empty() || matches!(outcome, Outcome::Rejected(_)) {
            return Ok(outcome);
        }
        let operation = PartnerOperation::Read;
        let grant = |org| Grant { topics: topics.clone(), partner: Some(org), operation, allow: true, until_ms: None };
        let grants = AlterAccess { removed: Vec::new(), added: readers.into_iter().map(grant).collect() };
        if let Outcome::Rejected(rejection) =
            registry::order_at_home(&self.ledgers, SystemChange::AlterAccess(grants)).await?
        {
            tracing::warn!(%topics, ?rejection, "a new topic is not shared with default.readers: grant them access");
        }
        Ok(outcome)
    }

    /// Returns the organisations in `default.readers` that are in the network and could pull this topic's batches.
    fn default_readers(&self, topic: &str) -> impl Iterator<Item = OrgId> {
        let system = self.ledgers.system();
        let own = &self.ledgers.org;
        let partners = self.settings.default_readers.iter();
        let is_removed = system.roster().are_we_removed();
        let partners = partners.filter(move |org| *org != own && !is_removed);
        let in_network = partners.filter(move |org| {
            let is_there = system.roster().part(org).is_some();
            if !is_there {
                tracing::warn!(organisation = %org, "default.readers names an organisation that is not in the network: the new topic \
                    is not shared with it");
            }
            is_there
        });
        let can_pull = in_network.filter(move |org| {
            let topics = TopicPattern::Literal(topic.to_owned());
            let partner = Some((*org).clone());
            let grant = Grant { topics, partner, operation: PartnerOperation::Read, allow: true, until_ms: None };
            let refused =
                |reason: &_| tracing::warn!("a new topic is not shared with one of default.readers: {reason}");
            reachability::check(&self.ledgers, &[], &[grant]).inspect_err(refused).is_ok()
        });
        can_pull.cloned()
    }

    /// Checks that a name is valid, and collides with no topic of ours.
    pub fn check_new_name(&self, name: &str) -> Result<(), Failure> {
        check_name(name)?;
        if !self.ledgers.trades {
            // Without a connector, nothing could be written to the topic.
            let reason = format!("{} has no connector: it only witnesses, and owns no topics", self.ledgers.org);
            return Err(Failure::new(Refusal::TopicDenied, reason));
        }
        if name == events_topic::NAME {
            return Err(events_topic::read_only(Refusal::InvalidTopic));
        }
        if described_by(name).is_some() {
            return Err(Failure::new(Refusal::InvalidTopic, format!("{name} is reserved for a topic's schemas")));
        }
        if INTERNAL.contains(&name) {
            let reason = format!(
                "{name} is internal to Kafka, and does not exist here: `waybill group` describes consumer groups"
            );
            return Err(Failure::new(Refusal::InvalidTopic, reason));
        }
        let system = self.ledgers.system();
        let collides = |other: &Topic| match other.name == name {
            true => Failure::new(Refusal::TopicExists, format!("topic '{name}' already exists")),
            // Kafka's metrics could not tell them apart.
            false => {
                Failure::new(Refusal::InvalidTopic, format!("topic '{name}' collides with topic '{}'", other.name))
            }
        };
        if let Some(own) = system.colliding_topic(&self.ledgers.org, name) {
            return Err(collides(own));
        }
        if system.rules().names_belong_to_organisations() {
            return Ok(());
        }
        let flat = |name: &str| name.replace('.', "_");
        match system.topics().find(|topic| flat(&topic.name) == flat(name)) {
            Some(other) => Err(collides(other)),
            None => Ok(()),
        }
    }

    /// Creates a topic, and waits until this node serves its partitions.
    pub async fn create(&self, new: &NewTopic, timeout: Duration) -> Result<Arc<Topic>, Failure> {
        let deadline = Instant::now() + timeout;
        let binding = self.naming.names().bind_existing(&new.name, use_of(new));
        self.naming.alter(Vec::from_iter(binding)).await?;
        let (id, outcome) = loop {
            let (planned, later_readers) = self.plan_with(new, registry::reaches_system(&self.ledgers))?;
            let id = planned.id;
            let awaited = self.ledgers.organisation().meaning(&new.name).is_some_and(|it| it.awaited().is_some());
            if new.is_implicit {
                self.naming.report_hiding(&new.name);
            }
            let outcome = match later_readers {
                Some(readers) => self.create_at_home(planned, readers).await?,
                None => registry::order(&self.ledgers, SystemChange::CreateTopic(planned), deadline).await?,
            };
            match outcome {
                // Another organisation may have used the id. Retry with a fresh one: if that fails too, the cause is
                // something else.
                Outcome::Rejected(Rejection::Invalid) if awaited && Instant::now() < deadline => {
                    self.naming.end_awaiting(&new.name).await?;
                    self.ledgers.organisation_loaded().await?;
                }
                // The network changed after we planned the topic.
                Outcome::Rejected(Rejection::StaleVersion) if Instant::now() < deadline => {
                    tokio::time::sleep(STALE_PAUSE).await;
                }
                outcome => break (id, outcome),
            }
        };
        match outcome {
            Outcome::Rejected(Rejection::TopicExists) => {
                return Err(Failure::new(Refusal::TopicExists, format!("topic '{}' already exists", new.name)));
            }
            Outcome::Rejected(Rejection::NotAuthorised) => return Err(Refusal::ClusterDenied.into()),
            Outcome::Rejected(_) => {
                // Catch up and check the name again, because it may collide with a topic that was sequenced a moment
                // earlier.
                self.ledgers.system_loaded(deadline).await?;
                self.check_new_name(&new.name)?;
                let reason = "the system ledger refused it: see the topic's settings and the limits of partitions";
                return Err(Failure::new(Refusal::InvalidConfig, reason));
            }
            _ => {}
        }
        let topic = self.ledgers.wait_for(deadline, || self.ledgers.system().topic(id).cloned()).await?;
        self.wait_until_started(&topic, deadline).await?;
        // The name is no longer awaited. Otherwise it would reappear as an empty topic when this one is deleted.
        self.naming.free_name(&topic.name).await?;
        tracing::info!(topic = %topic.name, id = %topic.id, partitions = topic.partitions.len(), "topic created");
        settings::warn_of_no_effect(&topic.name, &[], &topic.policy.settings, self.ledgers.system().rules());
        Ok(topic)
    }

    /// Like [`create`](Self::create), but for a user who has been authorised. The creation is written to the audit log.
    pub async fn create_for(
        &self,
        session: &Session,
        new: &NewTopic,
        timeout: Duration,
    ) -> Result<Arc<Topic>, Failure> {
        let change = Change::new("topic", "create", &new.name).with_settings(&new.settings);
        let begun = session.begin(change.with("partitions", Some(new.partitions).filter(|count| *count > 0)));
        begun.end(self.create(new, timeout).await)
    }

    /// Makes a name that a client asked for resolve: to an awaited topic or, under older rules, to a new topic of our
    /// own with the defaults.
    pub async fn ensure(&self, session: &Session, name: &str, timeout: Duration) -> Result<(), Failure> {
        let deadline = Instant::now() + timeout;
        if self.ledgers.system().rules().names_belong_to_organisations() && self.await_topic(name, timeout).await? {
            return Ok(());
        }
        // A partner's topic may be shared, or created again.
        self.naming.names().check_free(name, Use::Write)?;
        match self.create_for(session, &NewTopic::named(name), timeout).await {
            Err(Failure { refusal: Refusal::TopicExists, .. }) => {
                // Another creation was sequenced before ours, and this node may not know that topic yet.
                let found = || self.naming.names().find(name).ok().map(|found| found.topic);
                let topic = self.ledgers.wait_for(deadline, found).await?;
                self.wait_until_started(&topic, deadline).await?;
                Ok(())
            }
            created => created.map(drop),
        }
    }

    /// Waits until this node serves every partition of a topic.
    pub(super) async fn wait_until_started(&self, topic: &Arc<Topic>, deadline: Instant) -> Result<(), Refusal> {
        for index in 0..topic.partitions.len() {
            let started = || {
                let partition = self.ledgers.partition(topic, index as i32).ok()?;
                (partition.replica.progress().borrow().executed > 0).then_some(())
            };
            self.ledgers.wait_for(deadline, started).await?;
        }
        Ok(())
    }
}

fn use_of(new: &NewTopic) -> Use {
    if new.is_implicit { Use::Write } else { Use::Create { is_state: is_own_state(&new.name, &new.settings) } }
}
