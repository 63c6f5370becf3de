//! This module serves DescribeClientQuotas, versions 0 and 1 (KIP-546).
//!
//! It lists the quotas of users, clients and IP addresses. `kafka-configs` asks for a user's quotas and credentials
//! together, and shows neither unless both requests succeed.

use kafka_protocol::messages::describe_client_quotas_request::ComponentData;
use kafka_protocol::messages::describe_client_quotas_response::{EntityData, EntryData, ValueData};
use kafka_protocol::messages::{DescribeClientQuotasRequest, DescribeClientQuotasResponse};
use kafka_protocol::protocol::StrBytes;
use waybill_broker::access::Session;
use waybill_ledger::organisation::{AclOperation, QuotaEntity, QuotaKey};
use waybill_node::ledgers::Ledgers;
use waybill_protocol::error::Refusal;

pub(super) const USER: &str = "user";
pub(super) const CLIENT_ID: &str = "client-id";
pub(super) const IP: &str = "ip";

const MATCH_EXACT: i8 = 0;
const MATCH_DEFAULT: i8 = 1;
const MATCH_ANY_NAMED: i8 = 2;

type Refused = (Refusal, &'static str);

/// Kafka's name for a quota key.
pub(super) fn key_name(key: QuotaKey) -> &'static str {
    match key {
        QuotaKey::ProducerByteRate => "producer_byte_rate",
        QuotaKey::ConsumerByteRate => "consumer_byte_rate",
        QuotaKey::RequestPercentage => "request_percentage",
        QuotaKey::ControllerMutationRate => "controller_mutation_rate",
        QuotaKey::ConnectionCreationRate => "connection_creation_rate",
    }
}

/// Validates the filter as Kafka does, and returns the matching quotas.
pub fn handle(
    session: &Session,
    ledgers: &Ledgers,
    request: &DescribeClientQuotasRequest,
) -> DescribeClientQuotasResponse {
    let permitted = session.cluster(AclOperation::DescribeConfigs);
    let permitted = permitted.map_err(|failure| (failure.refusal, "the organisation's ACLs do not allow it"));
    match permitted.and_then(|()| check(&request.components)) {
        Ok(()) => {
            let found = found(&ledgers.organisation().quotas(), request);
            DescribeClientQuotasResponse::default().with_error_message(None).with_entries(Some(found))
        }
        Err((refusal, reason)) => DescribeClientQuotasResponse::default()
            .with_error_code(refusal.code())
            .with_error_message(Some(StrBytes::from_static_str(reason)))
            .with_entries(None),
    }
}

/// Returns whether this kind of quota applies to IP addresses, and not to users or clients.
pub(super) fn is_of_ip(key: QuotaKey) -> bool {
    key == QuotaKey::ConnectionCreationRate
}

/// The parts of an entity, each as its type and its name. A part without a name stands for the default of its type.
type Parts<'a> = Vec<(&'static str, &'a Option<String>)>;

/// One entry per matching entity that has quotas.
fn found(quotas: &[(QuotaEntity, QuotaKey, u64)], request: &DescribeClientQuotasRequest) -> Vec<EntryData> {
    let of_each = quotas.chunk_by(|one, next| one.0 == next.0 && is_of_ip(one.1) == is_of_ip(next.1));
    let found = of_each.filter_map(|quotas| {
        let (entity, key, _) = &quotas[0];
        let parts = [(if is_of_ip(*key) { IP } else { USER }, &entity.user), (CLIENT_ID, &entity.client_id)];
        let parts: Parts = parts.into_iter().filter_map(|(kind, name)| Some((kind, name.as_ref()?))).collect();
        passes(&parts, request).then(|| EntryData::default().with_entity(encoded(&parts)).with_values(values(quotas)))
    });
    found.collect()
}

fn encoded(parts: &Parts) -> Vec<EntityData> {
    let part = |(kind, name): &(&'static str, &Option<String>)| {
        EntityData::default().with_entity_type((*kind).into()).with_entity_name((*name).clone().map(Into::into))
    };
    parts.iter().map(part).collect()
}

fn values(quotas: &[(QuotaEntity, QuotaKey, u64)]) -> Vec<ValueData> {
    let value = |(_, key, limit): &(_, QuotaKey, u64)| {
        let value = if key.is_byte_rate() { *limit as f64 } else { f64::from_bits(*limit) };
        ValueData::default().with_key(key_name(*key).into()).with_value(value)
    };
    quotas.iter().map(value).collect()
}

/// Returns whether the entity matches every component of the filter. A strict filter also requires that the entity has
/// no further parts.
fn passes(parts: &Parts, request: &DescribeClientQuotasRequest) -> bool {
    let fits = |component: &ComponentData| {
        let mut of_type = parts.iter().filter(|(kind, _)| *kind == component.entity_type.as_str());
        of_type.any(|(_, name)| match component.match_type {
            MATCH_EXACT => component._match.as_deref() == name.as_deref(),
            MATCH_DEFAULT => name.is_none(),
            _ => true,
        })
    };
    request.components.iter().all(fits) && (!request.strict || request.components.len() == parts.len())
}

fn check(components: &[ComponentData]) -> Result<(), Refused> {
    let invalid = |reason| Err((Refusal::InvalidRequest, reason));
    let mut seen: Vec<&str> = Vec::new();
    for component in components {
        let kind = component.entity_type.as_str();
        if kind.is_empty() {
            return invalid("Invalid empty entity type.");
        }
        if seen.contains(&kind) {
            return invalid("An entity type cannot appear more than once in the filter.");
        }
        if ![USER, CLIENT_ID, IP].contains(&kind) {
            return Err((Refusal::UnsupportedVersion, "Unsupported entity type"));
        }
        match (component.match_type, &component._match) {
            (MATCH_EXACT, Some(_)) | (MATCH_DEFAULT | MATCH_ANY_NAMED, None) => {}
            (MATCH_EXACT | MATCH_DEFAULT | MATCH_ANY_NAMED, _) => {
                return invalid("A match string is required for an exact match, and not allowed for any other.");
            }
            _ => return invalid("Unknown match type"),
        }
        seen.push(kind);
    }
    if seen.contains(&IP) && seen.len() > 1 {
        return invalid("An IP filter component should not be used with a user or clientId filter component.");
    }
    Ok(())
}
