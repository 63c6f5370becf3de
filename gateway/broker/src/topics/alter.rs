//! This module carries out the changes that owners make to their topics: adding and moving partitions, altering
//! settings, and deletion.

use super::Topics;
use crate::access::Authorised;
use crate::access::Session;
use crate::audit::Change;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;
use waybill_ledger::state_machine::{
    Orderer, Ordering, SCHEMAS, Topic, Visibility, conditions, has_files, registry_in,
};
use waybill_node::names::NamedTopic;
use waybill_node::policy::by_hand;
use waybill_node::policy::placement::{self, Placer, check_ordering, orderer_of};
use waybill_node::policy::{PARTITIONS_MAX, ordering, settings};
use waybill_node::registry;
use waybill_protocol::error::{Failure, Refusal};
use waybill_sandbox::Module;
use waybill_types::access::AlterSettings;
use waybill_types::entry::{AddPartitions, MovePartitions, SystemChange};
use waybill_types::{NodeId, OrgId, Outcome, Rejection, Rules, TopicId};

/// How long a change of `waybill.ordering` waits for the new replicas to take over. The change succeeds even if they
/// take longer.
const MOVE_WAIT: Duration = Duration::from_secs(10);

/// Builds the error that names the partners who have yet to agree that the topic's owner sequences it alone, and says
/// how they can agree.
fn without_consent(refusal: Refusal, topic: &Topic, partners: &BTreeSet<&OrgId>) -> Failure {
    let partners = Vec::from_iter(partners.iter().map(|org| org.as_str())).join(", ");
    let owner = &topic.owner;
    let name = &topic.name;
    let reason = format!(
        "{name} leaves the network's ordering only with the consent of its readers and writers. It is missing from {partners}: \
         `waybill access consent {owner}.{name}` there gives it"
    );
    Failure::new(refusal, reason)
}

/// The topic, unless it is only awaited.
fn created(topic: &NamedTopic) -> Result<&Topic, Failure> {
    topic.check_not_events()?;
    if topic.is_awaited() {
        let reason = format!("there is no topic '{}' yet", topic.name);
        return Err(Failure::new(Refusal::UnknownTopicOrPartition, reason));
    }
    Ok(&topic.topic)
}

impl Topics {
    /// Deletes a topic of ours and waits until this node has applied that. For a partner's topic, only removes its
    /// local name.
    pub async fn delete(
        &self,
        session: &Session,
        topic: &Authorised<NamedTopic>,
        timeout: Duration,
    ) -> Result<(), Failure> {
        let (resource, action) =
            if topic.is_awaited() || topic.is_bound() { ("name", "free") } else { ("topic", "delete") };
        session.begin(Change::new(resource, action, &topic.name)).end(self.remove(topic, timeout).await)
    }

    async fn remove(&self, topic: &NamedTopic, timeout: Duration) -> Result<(), Failure> {
        let deadline = Instant::now() + timeout;
        if topic.is_awaited() {
            return self.naming.end_awaiting(&topic.name).await;
        }
        if topic.is_bound() {
            // Consumers that still read the topic bind the name again.
            return Ok(self.naming.free_name(&topic.name).await?);
        }
        self.naming.keep_name(&topic.name).await?;
        let topic = &topic.topic;
        match registry::order(&self.ledgers, SystemChange::DeleteTopic(topic.id), deadline).await? {
            Outcome::Rejected(Rejection::UnknownTopic) => return Err(Refusal::UnknownTopicOrPartition.into()),
            Outcome::Rejected(Rejection::NotAuthorised) => return Err(Refusal::TopicDenied.into()),
            Outcome::Rejected(_) => return Err(Refusal::InvalidRequest.into()),
            _ => {}
        }
        self.ledgers.wait_for(deadline, || self.ledgers.system().topic(topic.id).is_none().then_some(())).await?;
        tracing::info!(topic = %topic.name, id = %topic.id, "topic deleted");
        Ok(())
    }

    /// Plans the ledger entry that brings a topic of ours to `count` partitions.
    pub fn plan_partitions(
        &self,
        topic: &Authorised<NamedTopic>,
        count: i32,
        assigned: Option<Vec<Vec<NodeId>>>,
    ) -> Result<AddPartitions, Failure> {
        let topic = created(topic)?;
        if topic.has_files() {
            return Err(super::one_partition());
        }
        let now = topic.partitions.len();
        let invalid = |reason: String| Failure::new(Refusal::InvalidPartitions, reason);
        let partitions = waybill_types::plural::count(now, "partition");
        let count = match usize::try_from(count) {
            Ok(count) if count > PARTITIONS_MAX as usize => {
                return Err(invalid(format!("a topic has at most {PARTITIONS_MAX} partitions")));
            }
            Ok(count) if count > now => count,
            Ok(count) if count == now => return Err(invalid(format!("Topic already has {partitions}."))),
            _ => {
                let name = &topic.name;
                let reason = format!("The topic {name} currently has {partitions}; {count} would not be an increase.");
                return Err(invalid(reason));
            }
        };
        let system = self.ledgers.system();
        let on = |placements: Vec<_>| {
            let beginnings = system.beginnings(&topic.owner, Some(topic), &placements);
            topic.with_added_partitions(placements, beginnings)
        };
        if let Some(assigned) = assigned {
            let added = count - now;
            if assigned.len() != added {
                let reason = format!("{added} partitions are added, and {} are assigned", assigned.len());
                return Err(Failure::new(Refusal::InvalidReplicaAssignment, reason));
            }
            assigned.iter().try_for_each(|nodes| check_ordering(&system, topic, nodes))?;
            return Ok(on(assigned));
        }
        let orderer = orderer_of(&system, topic);
        let first = system.planned(topic, 0);
        let added = now as u32..count as u32;
        let is_on_its_way = system.due_orderer(topic).is_some() && system.are_of_one_organisation(first);
        let placements: Vec<_> =
            if orderer == Orderer::Network && topic.visibility() == Visibility::Parties && !is_on_its_way {
                // Use the nodes that already see the topic's other partitions.
                added.map(|partition| placement::like_the_first(&self.ledgers, topic, partition)).collect()
            } else {
                // As many replicas as its other partitions have.
                let factor = if orderer == Orderer::Network { first.len() as i16 } else { -1 };
                let placer = Placer::new(&self.ledgers, topic, orderer, factor)?;
                added.map(|partition| placer.place(partition)).collect()
            };
        Ok(on(placements))
    }

    /// Adds partitions to a topic of ours, and waits until this node serves them.
    pub async fn add_partitions(&self, planned: AddPartitions, timeout: Duration) -> Result<(), Failure> {
        let deadline = Instant::now() + timeout;
        let id = planned.topic.id;
        let count = planned.topic.partitions.len();
        // Once the organisation has three nodes, only an operator places a partition on a single node. Record that
        // choice, so that the partition does not grow to three replicas.
        if let Some(topic) = self.ledgers.system().topic(id).filter(|_| self.ledgers.consensus.organisation_size() >= 3)
        {
            let added: Vec<_> = (0..).zip(planned.topic.partitions.clone()).skip(topic.partitions.len()).collect();
            by_hand::note(&self.ledgers, topic, &added, deadline).await?;
        }
        match registry::order(&self.ledgers, SystemChange::AddPartitions(planned), deadline).await? {
            Outcome::Rejected(Rejection::UnknownTopic) => return Err(Refusal::UnknownTopicOrPartition.into()),
            Outcome::Rejected(Rejection::NotAuthorised) => return Err(self.not_authorised(id)),
            // Use a code that clients retry.
            Outcome::Rejected(Rejection::StaleVersion) => {
                return Err(Failure::new(Refusal::RequestTimedOut, "the network is changing: try again"));
            }
            Outcome::Rejected(_) => {
                let reason = "the system ledger refused it: the topic has changed meanwhile, or the \
                          organisation has too many partitions";
                return Err(Failure::new(Refusal::InvalidPartitions, reason));
            }
            _ => {}
        }
        let enlarged = || {
            let topic = self.ledgers.system().topic(id).cloned();
            topic.filter(|topic| topic.partitions.len() >= count)
        };
        let topic = self.ledgers.wait_for(deadline, enlarged).await?;
        self.wait_until_started(&topic, deadline).await?;
        tracing::info!(topic = %topic.name, id = %topic.id, partitions = topic.partitions.len(), "partitions added");
        Ok(())
    }

    /// Moves partitions of a topic of ours to other nodes. Returns once the move is sequenced, without waiting for
    /// those nodes to copy the ledgers.
    pub async fn relocate(
        &self,
        topic: &Authorised<NamedTopic>,
        placements: Vec<(u32, Vec<NodeId>)>,
        timeout: Duration,
    ) -> Result<(), Failure> {
        let system = self.ledgers.system();
        placements.iter().try_for_each(|(_, nodes)| check_ordering(&system, &topic.topic, nodes))?;
        if placements.iter().all(|(partition, _)| (*partition as usize) < topic.topic.partitions.len()) {
            by_hand::note_moves(&self.ledgers, &topic.topic, &placements, Instant::now() + timeout).await?;
        }
        let moves = MovePartitions { topic: topic.topic.id, placements };
        match registry::order(&self.ledgers, SystemChange::MovePartitions(moves), Instant::now() + timeout).await? {
            Outcome::Rejected(Rejection::UnknownTopic) => Err(Refusal::UnknownTopicOrPartition.into()),
            Outcome::Rejected(Rejection::NotAuthorised) => Err(self.not_authorised(topic.topic.id)),
            Outcome::Rejected(_) => Err(Refusal::InvalidReplicaAssignment.into()),
            _ => {
                tracing::info!(topic = %topic.name, "partition reassignment accepted");
                Ok(())
            }
        }
    }

    /// Why the system ledger does not let us place partitions of a topic.
    fn not_authorised(&self, id: TopicId) -> Failure {
        let system = self.ledgers.system();
        let Some(topic) = system.topic(id).filter(|topic| topic.owner == self.ledgers.org) else {
            return Refusal::TopicDenied.into();
        };
        without_consent(Refusal::InvalidReplicaAssignment, topic, &system.without_consent(topic, self.ledgers.now_ms()))
    }

    /// Checks that a topic's partners agree to the ordering in these settings.
    pub fn check_consent(&self, topic: &Topic, settings: &[(String, String)]) -> Result<(), Failure> {
        let lacking = self.ledgers.system().lacking_consent(topic, settings, self.ledgers.now_ms());
        if lacking.is_empty() { Ok(()) } else { Err(without_consent(Refusal::InvalidConfig, topic, &lacking)) }
    }

    /// Replaces the settings of a topic of ours, and waits until this node has applied that.
    pub async fn alter_settings(
        &self,
        topic: &Authorised<NamedTopic>,
        settings: Vec<(String, String)>,
        deadline: Instant,
    ) -> Result<(), Failure> {
        self.replace_settings(created(topic)?, settings, deadline).await
    }

    /// Checks that the network supports what a topic's settings require.
    pub fn check_conditions(&self, settings: &[(String, String)]) -> Result<(), Failure> {
        if settings::need_partner_holds(settings) && !self.ledgers.system().rules().know_partner_holds() {
            return Err(Failure::new(Refusal::InvalidConfig, waybill_node::holds::NEEDS_NEWER_RULES));
        }
        if conditions(settings, Rules::NEWEST).is_empty() {
            return Ok(());
        }
        self.check_rules_know_conditions()?;
        if !self.ledgers.system().has_contract_of(&self.ledgers.org, settings) {
            let reason = "waybill.contract names no contract of this organisation: `waybill contract install` installs one, and prints the setting";
            return Err(Failure::new(Refusal::InvalidConfig, reason));
        }
        let bound = conditions(settings, Rules::NEWEST).contract.filter(|_| has_files(settings));
        let module =
            bound.and_then(|it| Module::load(it.runtime, self.ledgers.system().modules().get(&it.module)?).ok());
        module.as_ref().map_or(Ok(()), super::install::check_for_files)
    }

    /// Checks the registry that settings name, for a topic that exists or a new one.
    pub fn check_schemas(&self, topic: Option<&Topic>, settings: &[(String, String)]) -> Result<(), Failure> {
        let has_pattern = |(name, list): &&(String, String)| name.starts_with(SCHEMAS) && list.contains('*');
        if let Some((name, _)) = settings.iter().find(has_pattern) {
            return Err(Failure::new(Refusal::InvalidConfig, format!("{name} takes full names, not patterns")));
        }
        let Some((_, value)) = settings.iter().find(|(name, value)| name == SCHEMAS && !value.is_empty()) else {
            return Ok(());
        };
        let system = self.ledgers.system();
        let own = &self.ledgers.org;
        let before = topic.and_then(|topic| system.schema_topic(topic)).map(|(_, registry)| registry);
        let reason = match (registry_in(settings), before) {
            (Some(registry), Some(before)) if registry == before => return Ok(()),
            (_, Some(before)) => {
                format!(
                    "is not possible: the registry of {before} has served this topic, and records may have its ids. Create another topic"
                )
            }
            _ if has_files(settings) || topic.is_some_and(Topic::has_files) => "is not for a topic of files".into(),
            (Some(registry), None) if system.roster().part(&registry).is_some() => return Ok(()),
            _ => format!("names no organisation of the network: for your own registry, set {SCHEMAS}={own}"),
        };
        Err(Failure::new(Refusal::InvalidConfig, format!("{SCHEMAS}={value} {reason}")))
    }

    pub(crate) fn check_rules_know_conditions(&self) -> Result<(), Failure> {
        let reason = "contracts, sealing and deadlines need rules that the network does not follow yet: see `waybill network rules`";
        if self.ledgers.system().rules().know_conditions() {
            Ok(())
        } else {
            Err(Failure::new(Refusal::InvalidConfig, reason))
        }
    }

    /// [`Topics::alter_settings`] for an operator, to whom ACLs do not apply.
    pub(crate) async fn replace_settings(
        &self,
        topic: &Topic,
        settings: Vec<(String, String)>,
        deadline: Instant,
    ) -> Result<(), Failure> {
        let now = &topic.policy.settings;
        let gone = now.iter().filter(|(name, _)| !settings.iter().any(|(other, _)| other == name));
        let set = settings.iter().filter(|setting| !now.contains(setting));
        let changes: Vec<_> = gone
            .map(|(name, _)| (name.clone(), None))
            .chain(set.map(|(name, value)| (name.clone(), Some(value.clone()))))
            .collect();
        if changes.is_empty() {
            return Ok(());
        }
        if !self.ledgers.system().rules().policies_can_change() {
            let reason =
                "the network does not yet follow the rules that allow changing settings: see `waybill network rules`";
            return Err(Failure::new(Refusal::InvalidRequest, reason));
        }
        let change = AlterSettings { topic: topic.id, changes };
        match registry::order(&self.ledgers, SystemChange::AlterSettings(change.clone()), deadline).await? {
            Outcome::Rejected(Rejection::UnknownTopic) => return Err(Refusal::UnknownTopicOrPartition.into()),
            Outcome::Rejected(Rejection::NotAuthorised) => {
                return Err(Failure { refusal: Refusal::InvalidConfig, ..self.not_authorised(topic.id) });
            }
            Outcome::Rejected(_) => {
                let reason = "the system ledger refused it: waybill.visibility is decided when a topic is created, and the settings of all topics together have a limit";
                return Err(Failure::new(Refusal::InvalidConfig, reason));
            }
            _ => {}
        }
        settings::warn_of_no_effect(&topic.name, now, &settings, self.ledgers.system().rules());
        let in_force = || {
            let topic = self.ledgers.system().topic(change.topic).cloned()?;
            let set = |(name, value): &(String, Option<String>)| {
                topic.policy.settings.iter().find(|(known, _)| known == name).map(|(_, value)| value) == value.as_ref()
            };
            change.changes.iter().all(set).then_some(())
        };
        self.ledgers.wait_for(deadline, in_force).await?;
        if Ordering::of(&settings) != Ordering::of(now) {
            Box::pin(ordering::on_changed(&self.ledgers, topic, deadline.min(Instant::now() + MOVE_WAIT))).await?;
        }
        Ok(())
    }
}
