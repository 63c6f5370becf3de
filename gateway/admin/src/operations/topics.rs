//! This module serves the requests that `waybill topic` sends, except those for [records](super::records).
//!
//! They show what the web page shows. Changes need the same permissions as the equivalent Kafka requests.

pub use crate::topics::stored_size;

use super::kafka;
use crate::dispatch::{AdminCommand, Applying, Authorised, Call, Question};
use crate::reply::{Refused, refused};
use crate::topics::{self, Usage, Writability};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use waybill_broker::access::Session;
use waybill_broker::broker::Broker;
use waybill_kafka::api::direct::{AdminChange, ChangeError, apply};
use waybill_ledger::organisation::AclOperation;
use waybill_node::lookup::Meant;
use waybill_node::names::NamedTopic;
use waybill_node::policy::NewTopic;
use waybill_node::policy::settings::{TOPIC_SETTINGS, default_of, known_setting, no_effect};
use waybill_protocol::error::Refusal;
use waybill_tasks::blocking;
use waybill_types::Offset;
use waybill_types::access::PartnerOperation;

/// Asks for the topics that the user may describe, sorted by name.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct List {}

/// Asks for the description of one topic. Needs `Describe` on it.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Describe {
    /// The topic, by any of its names.
    pub topic: String,
}

/// Creates a topic. Needs `Create` on the topic or the cluster.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Create {
    /// The new topic's name.
    pub topic: String,
    /// The number of partitions, or `None` for the node's default.
    pub partitions: Option<i32>,
    /// The replication factor, or `None` for the node's default.
    pub replication_factor: Option<i16>,
    /// Names and values.
    pub settings: Vec<(String, String)>,
    /// Whether to succeed if the topic already exists. It is then left unchanged.
    pub may_exist: bool,
}

/// Changes some settings together. Needs `AlterConfigs` on the topic.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Configure {
    /// The topic's name.
    pub topic: String,
    /// The settings to change. A setting without a value returns to its default.
    pub settings: Vec<(String, Option<String>)>,
}

/// Adds partitions to a topic. Needs `Alter` on the topic.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AddPartitions {
    /// The topic's name.
    pub topic: String,
    /// The total number of partitions after the change.
    pub partitions: i32,
}

/// Deletes a topic, or our name for a partner's topic. Needs `Delete` on the topic.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Delete {
    /// The topic's name.
    pub topic: String,
    /// Whether to delete. If false, the answer only says what would be deleted.
    pub is_applied: bool,
}

/// A topic in a list.
#[derive(Serialize, Deserialize)]
pub struct Summary {
    /// The name by which the organisation's clients know the topic.
    pub topic: String,
    /// The topic's full name, such as `acme.orders`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub full_name: String,
    /// The topic's id, which a later topic of the same name does not share.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub id: String,
    /// The organisation that owns the topic.
    pub owner: String,
    /// `records` or `files`.
    pub content: String,
    /// The number of partitions.
    pub partition_count: usize,
    /// The size of the retained batches, wherever they are stored.
    pub stored_bytes: u64,
    /// Whether the node cannot read the ledger, so that `stored_bytes` is too low.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unreadable: bool,
    /// How many partitions `stored_bytes` leaves out, because this node does not follow them.
    #[serde(default)]
    pub partitions_elsewhere: usize,
    /// The organisations besides the owner that may read it.
    pub readers: Vec<String>,
    /// The organisations besides the owner that may write to the topic.
    pub writers: Vec<String>,
}

/// The full description of a topic.
#[derive(Serialize, Deserialize)]
pub struct Description {
    /// The fields that a list of topics also has.
    #[serde(flatten)]
    pub summary: Summary,
    /// When the topic was created, in milliseconds since 1970.
    pub created_ms: u64,
    /// The topic's ordering setting, and who actually sequences it, in words.
    pub ordering: String,
    /// The readers and writers that have not accepted the topic, each with the reason.
    pub unaccepted: BTreeMap<String, String>,
    /// In the order of their indices.
    pub partitions: Vec<Partition>,
    /// The settings, or `None` if the user lacks the permission `DescribeConfigs`.
    pub settings: Option<Vec<Setting>>,
}

/// One partition, as this node sees it.
#[derive(Serialize, Deserialize)]
pub struct Partition {
    /// The partition's index.
    pub partition: u32,
    /// Whether we can write to the partition, in the same words as on the web page.
    pub state: String,
    /// Why we cannot write, if the cause is a failure or a hold.
    pub obstacle: Option<String>,
    /// The log start offset. None if the partition is not on this node.
    pub first_offset: Option<Offset>,
    /// The high watermark.
    pub next_offset: Option<Offset>,
    /// The size of the retained batches.
    pub stored_bytes: u64,
    /// Whether the node cannot read the ledger, so that `stored_bytes` is too low.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unreadable: bool,
    /// The organisations that have its replicas.
    pub sequenced_by: BTreeSet<String>,
}

/// A setting that the topic was given, or a default that has an effect.
#[derive(Serialize, Deserialize)]
pub struct Setting {
    /// Kafka's name, or one that begins with `waybill.`.
    pub name: String,
    /// The value in force.
    pub value: String,
    /// Whether the value is the default, because the topic has none of its own.
    pub is_default: bool,
    /// Why it has no effect, if it has none.
    pub no_effect: Option<String>,
}

/// The outcome of [`Create`].
#[derive(Serialize, Deserialize)]
pub struct Created {
    /// False if it existed.
    pub is_new: bool,
    /// How many partitions a new one has.
    pub partition_count: Option<usize>,
    /// How many replicas each partition of a new one has.
    #[serde(default)]
    pub replica_count: Option<usize>,
    /// The given settings that have no effect, each with the reason, as in the answer to [`Configure`].
    pub without_effect: BTreeMap<String, String>,
}

/// What [`Delete`] removes.
#[derive(Serialize, Deserialize)]
pub enum Deleted {
    /// One of our own topics, with its records.
    Topic(Summary),
    /// Only a name: our binding for a topic of this partner or, with `None`, the name of a topic that clients are
    /// waiting for.
    Name(Option<String>),
}

impl Question for List {
    type Answer = Vec<Summary>;
}

impl Question for Describe {
    type Answer = Description;
}

impl Question for Create {
    type Answer = Created;
}

impl Question for Configure {
    /// The changed settings that have no effect, each with the reason.
    type Answer = BTreeMap<String, String>;
}

impl Question for AddPartitions {
    type Answer = ();
}

impl Question for Delete {
    type Answer = Deleted;
}

impl AdminCommand for Create {
    type Done = Created;
    type Error = ChangeError;

    fn apply(self, authorised: Authorised) -> Applying<ChangeError, Created> {
        Box::pin(create(authorised, self))
    }
}

impl AdminCommand for Configure {
    type Done = ();
    type Error = ChangeError;

    fn apply(self, authorised: Authorised) -> Applying<ChangeError, ()> {
        kafka::apply(authorised, AdminChange::ConfigureTopic(self.topic, self.settings))
    }
}

impl AdminCommand for AddPartitions {
    type Done = ();
    type Error = ChangeError;

    fn apply(self, authorised: Authorised) -> Applying<ChangeError, ()> {
        kafka::apply(authorised, AdminChange::AddPartitions(self.topic, self.partitions))
    }
}

impl AdminCommand for Delete {
    type Done = ();
    type Error = ChangeError;

    fn apply(self, authorised: Authorised) -> Applying<ChangeError, ()> {
        if !self.is_applied {
            return Box::pin(async { Ok(()) });
        }
        kafka::apply(authorised, AdminChange::DeleteTopic(self.topic))
    }
}

pub(super) async fn list(Call { broker, session, .. }: Call, List {}: List) -> Result<Vec<Summary>, Refused> {
    Ok(blocking(move || {
        let mut topics = session.topics(AclOperation::Describe);
        topics.sort_unstable_by(|left, right| left.name.cmp(&right.name));
        topics.iter().filter(|named| named.has_ledgers()).map(|named| summary(&broker, named)).collect()
    })
    .await)
}

pub(super) async fn describe(
    Call { broker, session, .. }: Call,
    Describe { topic }: Describe,
) -> Result<Description, Refused> {
    session.check_unambiguous(&topic).map_err(refused)?;
    let named = session.topic(&topic, AclOperation::Describe).map_err(refused)?;
    if named.is_awaited() {
        return Err(Refused::not_found(format!("there is no topic '{topic}' yet: a client has only asked for it")));
    }
    if named.is_events() {
        return Err(Refused::conflict(format!("'{topic}' is the log of events, which can only be consumed")));
    }
    Ok(blocking(move || description(&broker, &session, &named)).await)
}

async fn create(Authorised { broker, session, .. }: Authorised, asked: Create) -> Result<Created, ChangeError> {
    let Create { topic, partitions, replication_factor, settings, may_exist } = asked;
    let new = NewTopic {
        partitions: partitions.unwrap_or(-1),
        replication_factor: replication_factor.unwrap_or(-1),
        settings: settings.clone(),
        ..NewTopic::named(&topic)
    };
    let created = apply(&broker, &session, AdminChange::CreateTopic(new)).await;
    let found = session.look_up(&topic).into_iter().find_map(Meant::current);
    match created {
        Ok(()) => Ok(Created {
            is_new: true,
            partition_count: found.as_ref().map(|named| named.topic.partitions.len()),
            replica_count: found.and_then(|named| named.topic.partitions.first().map(Vec::len)),
            without_effect: without_effect(&session, &topic, settings.into_iter().map(|(name, _)| name)),
        }),
        Err(error) if may_exist && error.refusal == Refusal::TopicExists => {
            Ok(Created { is_new: false, partition_count: None, replica_count: None, without_effect: BTreeMap::new() })
        }
        Err(error) => Err(error),
    }
}

pub(super) async fn configure(call: Call, command: Configure) -> Result<BTreeMap<String, String>, Refused> {
    let topic = command.topic.clone();
    let names: Vec<_> = command.settings.iter().map(|(name, _)| name.clone()).collect();
    // Refuse unknown settings here. Kafka lets one be deleted, and the command would then report a change.
    names.iter().try_for_each(|name| known_setting(name).map(drop)).map_err(Refused::bad_request)?;
    call.run(command).await?;
    Ok(without_effect(&call.session, &topic, names.into_iter()))
}

pub(super) async fn delete(call: Call, command: Delete) -> Result<Deleted, Refused> {
    let named = call.session.topic(&command.topic, AclOperation::Delete).map_err(refused)?;
    let deleted = if named.is_awaited() || named.is_bound() {
        Deleted::Name(named.is_bound().then(|| named.topic.owner.to_string()))
    } else {
        let broker = call.broker.clone();
        Deleted::Topic(blocking(move || summary(&broker, &named)).await)
    };
    call.run(command).await?;
    Ok(deleted)
}

/// Summarises a topic. This reads from the disk.
fn summary(Broker { ledgers, .. }: &Broker, NamedTopic { name, topic, .. }: &NamedTopic) -> Summary {
    let system = ledgers.system();
    let partners =
        |operation| topics::partners(&system, topic, operation, ledgers.now_ms()).map(ToString::to_string).collect();
    let usage = Usage::of(ledgers, topic.ledgers());
    Summary {
        topic: name.clone(),
        full_name: topic.full_name().to_string(),
        id: topic.id.to_string(),
        owner: topic.owner.to_string(),
        content: if topic.has_files() { "files" } else { "records" }.into(),
        partition_count: topic.partitions.len(),
        stored_bytes: usage.stored_bytes,
        is_unreadable: usage.is_unreadable,
        partitions_elsewhere: usage.partitions_elsewhere,
        readers: partners(PartnerOperation::Read),
        writers: partners(PartnerOperation::Write),
    }
}

fn description(broker: &Broker, session: &Session, named: &NamedTopic) -> Description {
    let ledgers = &broker.ledgers;
    let topic = &*named.topic;
    let system = ledgers.system();
    let in_sync = broker.health.in_sync();
    let partitions = topic.ledgers().map(|ledger| {
        let state = Writability::of(broker, topic, ledger, &in_sync);
        let replica = ledgers.consensus.replica(ledger);
        let orderers = replica.iter().flat_map(|replica| replica.membership().members.clone());
        let usage = Usage::of(ledgers, [ledger]);
        Partition {
            partition: ledger.partition,
            state: state.name().into(),
            obstacle: state.obstacle().map(Into::into),
            first_offset: replica.as_ref().map(|replica| replica.reader.log_start_offset()),
            next_offset: replica.as_ref().map(|replica| replica.reader.high_watermark()),
            stored_bytes: usage.stored_bytes,
            is_unreadable: usage.is_unreadable,
            sequenced_by: orderers.map(|member| member.org.to_string()).collect(),
        }
    });
    let granted = [PartnerOperation::Read, PartnerOperation::Write]
        .into_iter()
        .flat_map(|operation| topics::partners(&system, topic, operation, ledgers.now_ms()));
    let unaccepted = granted.filter_map(|org| Some((org.to_string(), system.why_unaccepted(topic, org)?.to_string())));
    Description {
        summary: summary(broker, named),
        created_ms: topic.created_ms,
        ordering: topics::ordering(ledgers, topic),
        unaccepted: unaccepted.collect(),
        partitions: partitions.collect(),
        settings: session.may_use(named, AclOperation::DescribeConfigs).then(|| settings(&topic.policy.settings)),
    }
}

fn settings(given: &[(String, String)]) -> Vec<Setting> {
    let shown = TOPIC_SETTINGS.iter().filter_map(|setting| {
        let own = given.iter().find(|(name, _)| name == setting.name).map(|(_, value)| &**value);
        (own.is_some() || setting.obeyed && !setting.is_internal()).then(|| Setting {
            name: setting.name.into(),
            value: own.unwrap_or(default_of(given, setting)).into(),
            is_default: own.is_none(),
            no_effect: no_effect(given, setting.name).map(Into::into),
        })
    });
    shown.collect()
}

/// Returns those of a topic's settings that have no effect, each with the reason.
pub(super) fn without_effect(
    session: &Session,
    topic: &str,
    names: impl Iterator<Item = String>,
) -> BTreeMap<String, String> {
    let Ok(meant) = session.look_up(topic) else { return BTreeMap::new() };
    names.filter_map(|name| no_effect(&meant.topic().policy.settings, &name).map(|why| (name, why.into()))).collect()
}
