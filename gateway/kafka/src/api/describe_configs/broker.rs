//! This module describes this broker's settings under Kafka's names.
//!
//! A node takes these settings from its configuration file.

use super::{Refused, Setting, Source};
use crate::api::brokers;
use waybill_broker::access::Session;
use waybill_broker::settings::Settings;
use waybill_ledger::organisation::{
    AclOperation, Configured, OFFSET_METADATA_BYTES_MAX, TRANSACTIONAL_ID_EXPIRATION_MS,
};
use waybill_ledger::state_machine::PRODUCER_EXPIRATION_MS;
use waybill_node::ledgers::Ledgers;
use waybill_node::policy::placement;
use waybill_node::policy::settings::{Kind, TOPIC_SETTINGS};
use waybill_protocol::error::{Failure, Refusal};
use waybill_protocol::wire::frame::FRAME_BYTES_LIMIT;
use waybill_types::{NodeId, OrgId};

/// Settings that clients may change, so that scripts which tune Kafka brokers still run. They have no effect, since
/// every write is synced and there is no Kerberos.
pub const WITHOUT_EFFECT: [&str; 3] = ["log.flush.interval.messages", "log.flush.interval.ms", KERBEROS_RELOGIN];
const KERBEROS_RELOGIN: &str = "sasl.kerberos.min.time.before.relogin";

/// Resolves a broker id to the resource that its settings are stored under. An empty id means all brokers, and the id
/// of any other node is refused.
pub fn resource(ledgers: &Ledgers, id: &str) -> Result<Configured, Failure> {
    let own = ledgers.node.0.to_string();
    if let Some((_, org)) = brokers::partner(ledgers, id) {
        let reason = format!("broker {id} is a node of {org}: only {org} can change its settings");
        return Err(Failure::new(Refusal::InvalidRequest, reason));
    }
    if !id.is_empty() && id != own {
        return Err(Failure::new(
            Refusal::InvalidRequest,
            format!("this is broker {own}: ask broker {id} for its own settings"),
        ));
    }
    Ok(Configured::Broker((id == own).then_some(ledgers.node)))
}

/// Returns every setting of the broker with this id. For an empty id, it returns only the settings that clients have
/// set for all brokers.
pub(super) fn describe(
    session: &Session,
    ledgers: &Ledgers,
    node: &Settings,
    id: &str,
) -> Result<Vec<Setting>, Refused> {
    session.cluster(AclOperation::DescribeConfigs).map_err(Failure::into_parts)?;
    // Tools ask any listed broker for the cluster's defaults, so we answer for partners' nodes with the settings that
    // apply here.
    let (resource, node_id, org) = match brokers::partner(ledgers, id) {
        Some((partner, org)) => (Configured::Broker(Some(partner)), partner, org),
        None => (resource(ledgers, id).map_err(Failure::into_parts)?, ledgers.node, ledgers.org.clone()),
    };
    let defaults = TOPIC_SETTINGS.iter().filter_map(|setting| {
        let name = setting.broker_name?;
        Some(Setting::fixed(name, setting.kind, setting.default.to_string(), Source::Default, setting.documentation))
    });
    let mut settings: Vec<Setting> =
        defaults.chain(of_node(ledgers, node, node_id, org)).chain(super::group::of_node(&node.groups)).collect();
    for setting in settings.iter_mut().filter(|setting| WITHOUT_EFFECT.contains(&setting.name)) {
        setting.override_by(&ledgers.organisation().settings(&Configured::Broker(None)), Source::AllBrokers);
        if !id.is_empty() {
            setting.override_by(&ledgers.organisation().settings(&resource), Source::ThisBroker);
        }
        if setting.source != Source::Default {
            setting.mark_no_effect();
        }
    }
    for setting in &mut settings {
        let is_idle = match setting.name {
            "log.cleaner.backoff.ms" => !ledgers.trades || node.connector.is_some(),
            "num.partitions" => !ledgers.trades,
            _ => false,
        };
        if is_idle {
            setting.mark_no_effect();
        }
    }
    settings.retain(|setting| !id.is_empty() || setting.source == Source::AllBrokers);
    settings.sort_by_key(|setting| setting.name);
    Ok(settings)
}

fn of_node(ledgers: &Ledgers, settings: &Settings, id: NodeId, org: OrgId) -> Vec<Setting> {
    let groups = &settings.groups;
    let joined = |texts: Vec<String>| texts.join(",");
    let advertised = settings.listeners.iter().map(|listener| format!("{}://{}", listener.name, listener.address));
    let advertised = joined(advertised.collect());
    let protocols = settings.listeners.iter().map(|listener| format!("{}:{}", listener.name, listener.protocol));
    let protocols = joined(protocols.collect());
    let mechanisms = joined(settings.logins.mechanisms.iter().map(ToString::to_string).collect());
    let set = |name, kind, value: &dyn ToString, documentation| {
        Setting::fixed(name, kind, value.to_string(), Source::Broker, documentation)
    };
    let fixed = |name, kind, value: &dyn ToString, documentation| {
        Setting::fixed(name, kind, value.to_string(), Source::Default, documentation)
    };
    vec![
        set("advertised.listeners", Kind::String, &advertised, "Where clients are told to connect to."),
        set("listener.security.protocol.map", Kind::String, &protocols, "The security protocol of each listener."),
        fixed(
            "sasl.enabled.mechanisms",
            Kind::List,
            &mechanisms,
            "The SASL mechanisms offered on listeners with authentication.",
        ),
        set(
            "auto.create.topics.enable",
            Kind::Boolean,
            &settings.auto_create_topics,
            "Whether a topic that a client asks for is created.",
        ),
        set(
            "allow.everyone.if.no.acl.found",
            Kind::Boolean,
            &settings.permissions.allow_without_acl,
            "Whether users may access resources that have no ACL.",
        ),
        set(
            "super.users",
            Kind::String,
            &settings.permissions.super_users.join(";"),
            "Users who may do everything, and who alone change what partners may do.",
        ),
        set("broker.id", Kind::Int, &id.0, "The node's number in the network."),
        set("broker.rack", Kind::String, &org, "The node's organisation."),
        set("node.id", Kind::Int, &id.0, "The node's number in the network."),
        set(
            "connections.max.idle.ms",
            Kind::Long,
            &settings.connection_idle_max.as_millis(),
            "How long a client may be idle before its connection is closed.",
        ),
        set(
            "connections.max.reauth.ms",
            Kind::Long,
            &settings.logins.session_max.unwrap_or_default().as_millis(),
            "How long a SASL session lasts until the client must log in again. 0 means no limit.",
        ),
        set("max.connections", Kind::Int, &settings.connections_max, "Clients that may be connected at a time."),
        set(
            "queued.max.request.bytes",
            Kind::Long,
            &settings.queued_requests_bytes_max,
            "Bytes of large requests that are being received; beyond it clients wait.",
        ),
        set("num.partitions", Kind::Int, &settings.default_partitions, "The default number of partitions of a topic."),
        set(
            "group.initial.rebalance.delay.ms",
            Kind::Int,
            &groups.initial_rebalance_delay_ms,
            "How long an empty group waits for more members.",
        ),
        set(
            "group.max.session.timeout.ms",
            Kind::Int,
            &groups.session_timeout_ms_max,
            "The longest allowed session time-out.",
        ),
        set("group.max.size", Kind::Int, &groups.members_max, "The most members in a consumer group."),
        set(
            "group.min.session.timeout.ms",
            Kind::Int,
            &groups.session_timeout_ms_min,
            "The shortest allowed session time-out.",
        ),
        fixed(
            "default.replication.factor",
            Kind::Int,
            &placement::default_replication_factor(ledgers, settings.default_ordering),
            "The default and minimum number of replicas of a partition.",
        ),
        fixed("delete.topic.enable", Kind::Boolean, &true, "Owners may delete their topics."),
        fixed(
            "max.incremental.fetch.session.cache.slots",
            Kind::Int,
            &settings.connections_max,
            "Each connection can have one fetch session.",
        ),
        fixed(
            "offset.metadata.max.bytes",
            Kind::Int,
            &OFFSET_METADATA_BYTES_MAX,
            "The largest metadata string of a committed offset.",
        ),
        set(
            "offsets.retention.minutes",
            Kind::Int,
            &(groups.offsets_retention_ms / 60_000),
            "How long an unused consumer group is kept, with its offsets.",
        ),
        set(
            "log.retention.check.interval.ms",
            Kind::Long,
            &settings.retention_check_interval.as_millis(),
            "How often retention is enforced.",
        ),
        set(
            "log.cleaner.backoff.ms",
            Kind::Long,
            &settings.cleaner_backoff.as_millis(),
            "How often the cleaner looks for partitions to compact.",
        ),
        fixed(
            "producer.id.expiration.ms",
            Kind::Int,
            &PRODUCER_EXPIRATION_MS,
            "How long an inactive producer id is kept.",
        ),
        set("transaction.max.timeout.ms", Kind::Int, &settings.txn_timeout_ms_max, "The longest transaction."),
        fixed(
            "transactional.id.expiration.ms",
            Kind::Int,
            &TRANSACTIONAL_ID_EXPIRATION_MS,
            "How long an unused transactional id is kept.",
        ),
        fixed(KERBEROS_RELOGIN, Kind::Long, &60_000, "No effect here: there is no Kerberos."),
        fixed("socket.request.max.bytes", Kind::Int, &FRAME_BYTES_LIMIT, "The largest request."),
    ]
}
