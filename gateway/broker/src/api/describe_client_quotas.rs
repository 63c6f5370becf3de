//! DescribeClientQuotas, versions 0 and 1 (KIP-546): the byte rates of users and clients. `kafka-configs` asks for a
//! user's quotas and credentials together, and shows neither unless both requests succeed.

use crate::access::Session;
use kafka_protocol::messages::describe_client_quotas_request::ComponentData;
use kafka_protocol::messages::describe_client_quotas_response::{EntityData, EntryData, ValueData};
use kafka_protocol::messages::{DescribeClientQuotasRequest, DescribeClientQuotasResponse};
use kafka_protocol::protocol::StrBytes;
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

/// One entry per matching entity that has quotas.
fn found(quotas: &[(QuotaEntity, QuotaKey, u64)], request: &DescribeClientQuotasRequest) -> Vec<EntryData> {
    let of_each = quotas.chunk_by(|(one, ..), (next, ..)| one == next);
    let found = of_each.filter(|quotas| passes(&quotas[0].0, request));
    found.map(|quotas| EntryData::default().with_entity(parts(&quotas[0].0)).with_values(values(quotas))).collect()
}

fn parts(entity: &QuotaEntity) -> Vec<EntityData> {
    let parts = [(USER, &entity.user), (CLIENT_ID, &entity.client_id)].into_iter();
    let parts = parts.filter_map(|(kind, name)| {
        let part = EntityData::default().with_entity_type(StrBytes::from_static_str(kind));
        name.as_ref().map(|name| part.with_entity_name(name.clone().map(StrBytes::from_string)))
    });
    parts.collect()
}

fn values(quotas: &[(QuotaEntity, QuotaKey, u64)]) -> Vec<ValueData> {
    let value = |(_, key, limit): &(_, QuotaKey, u64)| {
        ValueData::default().with_key(StrBytes::from_static_str(key_name(*key))).with_value(*limit as f64)
    };
    quotas.iter().map(value).collect()
}

/// Whether the entity matches every component of the filter and, if that is strict, has no others.
fn passes(entity: &QuotaEntity, request: &DescribeClientQuotasRequest) -> bool {
    let asked = |kind: &str| request.components.iter().find(|component| component.entity_type.as_str() == kind);
    let fits = |(kind, name): (&str, &Option<Option<String>>)| match (asked(kind), name) {
        (None, None) => true,
        (None, Some(_)) => !request.strict,
        (Some(_), None) => false,
        (Some(component), Some(name)) => match component.match_type {
            MATCH_EXACT => component._match.as_deref() == name.as_deref(),
            MATCH_DEFAULT => name.is_none(),
            _ => true,
        },
    };
    asked(IP).is_none() && [(USER, &entity.user), (CLIENT_ID, &entity.client_id)].into_iter().all(fits)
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
