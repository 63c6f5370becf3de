//! This module serves AlterClientQuotas, versions 0 and 1 (KIP-546).
//!
//! `kafka-configs` sends it to set the quotas of users, clients and IP addresses. Only byte rates are enforced. The
//! other quotas are stored and described, because operators such as Strimzi name them in every request.

use super::describe_client_quotas::{CLIENT_ID, IP, USER, is_of_ip, key_name};
use super::together::repeated;
use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::{AlterClientQuotasRequest, AlterClientQuotasResponse, alter_client_quotas_response};
use rustls::pki_types::ServerName;
use waybill_broker::access::Session;
use waybill_broker::audit::Change;
use waybill_ledger::organisation::{AclOperation, Answer, Command, QuotaChange, QuotaEntity, QuotaKey};
use waybill_node::ledgers::Ledgers;
use waybill_node::policy::settings::NEEDS_THIRD_RULES;
use waybill_protocol::error::{Failure, Refusal};

type Refused = (Refusal, String);

/// Applies each entry of the request independently, so refusing one does not affect the others.
pub async fn handle(
    session: &Session,
    ledgers: &Ledgers,
    request: AlterClientQuotasRequest,
) -> AlterClientQuotasResponse {
    let mut entries = Vec::with_capacity(request.entries.len());
    let repeated_entities = repeated(request.entries.iter().filter_map(|entry| entity(&entry.entity).ok()));
    let know_all = ledgers.system().rules().know_all_settings();
    for entry in request.entries {
        let permitted = session.cluster(AclOperation::AlterConfigs).map_err(Failure::into_parts);
        let altered = match permitted.and_then(|()| entity(&entry.entity)).and_then(|entity| {
            if repeated_entities.contains(&entity) {
                return Err((Refusal::InvalidRequest, "the request names this entity more than once".into()));
            }
            changes(entity, &entry.ops, know_all)
        }) {
            Ok(changes) if !request.validate_only && !changes.is_empty() => {
                session.begin(change(&entry)).end(alter(ledgers, changes).await)
            }
            checked => checked.map(drop),
        };
        let (code, reason) = match altered {
            Ok(()) => (0, None),
            Err((refusal, reason)) => (refusal.code(), Some(reason.into())),
        };
        let entity = entry.entity.into_iter().map(|part| {
            alter_client_quotas_response::EntityData::default()
                .with_entity_type(part.entity_type)
                .with_entity_name(part.entity_name)
        });
        entries.push(
            alter_client_quotas_response::EntryData::default()
                .with_error_code(code)
                .with_error_message(reason)
                .with_entity(entity.collect()),
        );
    }
    AlterClientQuotasResponse::default().with_entries(entries)
}

/// Describes an entry for the audit log. The entity is written as in `user=alice,client-id=<default>`, and a removed
/// quota has the value null.
fn change(entry: &EntryData) -> Change {
    let part =
        |it: &EntityData| format!("{}={}", it.entity_type.as_str(), it.entity_name.as_deref().unwrap_or("<default>"));
    let quotas = entry.ops.iter().map(|op| (op.key.as_str(), (!op.remove).then_some(op.value)));
    Change::new("quota", "set", entry.entity.iter().map(part).collect::<Vec<_>>().join(","))
        .with("quotas", quotas.collect::<serde_json::Value>())
}

async fn alter(ledgers: &Ledgers, changes: Vec<QuotaChange>) -> Result<(), Refused> {
    for change in changes.iter().filter(|change| !change.key.is_byte_rate() && change.limit.is_some()) {
        tracing::warn!(quota = key_name(change.key), "a client sets a quota that has no effect here");
    }
    match ledgers.write_organisation(Command::AlterQuotas(changes)).await {
        Ok(Answer::QuotasAltered(_)) => Ok(()),
        Ok(Answer::Refused(refusal)) => Err((Refusal::InvalidRequest, refusal.to_string())),
        Ok(_) => Err((Refusal::Internal, "see the node's log".into())),
        Err(refusal) => Err((refusal, "the organisation's ledger does not answer".into())),
    }
}

/// An entity in the form that the organisation's ledger stores, and whether it is an IP address.
type Entity = (QuotaEntity, bool);

/// Converts one entity's operations into changes for the organisation's ledger. `know_all` says whether the network's
/// rules let that ledger store quotas other than byte rates.
fn changes((entity, is_ip): Entity, ops: &[OpData], know_all: bool) -> Result<Vec<QuotaChange>, Refused> {
    let invalid = |reason| Err((Refusal::InvalidRequest, reason));
    if !repeated(ops.iter().map(|op| &op.key)).is_empty() {
        return invalid("a quota is changed twice".into());
    }
    let keys = || QuotaKey::ALL.into_iter().filter(|key| is_of_ip(*key) == is_ip);
    let mut changes = Vec::new();
    for op in ops {
        let name = op.key.as_str();
        match keys().find(|key| key_name(*key) == name) {
            Some(key) if key.is_byte_rate() || know_all => {
                let limit = (!op.remove).then(|| limit(key, op.value)).transpose()?;
                changes.push(QuotaChange { entity: entity.clone(), key, limit });
            }
            // A quota that cannot be stored is not set, so removing it succeeds without a change.
            _ if op.remove => {}
            Some(_) => return invalid(format!("{name} has no effect here, and setting it {NEEDS_THIRD_RULES}")),
            None => {
                return invalid(format!(
                    "{name} is not one of {}",
                    keys().map(key_name).collect::<Vec<_>>().join(", ")
                ));
            }
        }
    }
    Ok(changes)
}

fn entity(parts: &[EntityData]) -> Result<Entity, Refused> {
    let invalid = |reason: &str| Err((Refusal::InvalidRequest, reason.to_owned()));
    let mut entity = QuotaEntity { user: None, client_id: None };
    let is_ip = parts.iter().any(|part| part.entity_type.as_str() == IP);
    for part in parts {
        let named = match part.entity_type.as_str() {
            IP if parts.len() > 1 => return invalid("an ip cannot be combined with a user or a client-id"),
            IP if part.entity_name.as_deref().is_some_and(|name| ServerName::try_from(name).is_err()) => {
                return invalid("an ip must be an address or a host name");
            }
            USER | IP => &mut entity.user,
            CLIENT_ID => &mut entity.client_id,
            other => return invalid(&format!("Unhandled client quota entity type: {other}")),
        };
        if part.entity_name.as_ref().is_some_and(|name| name.is_empty()) {
            return invalid(&format!("Empty {} not supported", part.entity_type.as_str()));
        }
        if named.replace(part.entity_name.as_ref().map(ToString::to_string)).is_some() {
            return invalid(&format!("Invalid client quota entity, duplicate entity {}", part.entity_type.as_str()));
        }
    }
    if parts.is_empty() { invalid("Invalid empty client quota entity") } else { Ok((entity, is_ip)) }
}

/// Checks a quota's value, and converts it to the stored form: a whole number for a byte rate, and the bits of the
/// `f64` for any other quota.
fn limit(key: QuotaKey, value: f64) -> Result<u64, Refused> {
    /// Kafka accepts a value as a whole number if its fractional part is at most this large.
    const FRACTION_MAX: f64 = 1e-6;
    let whole_max =
        if is_of_ip(key) { Some(f64::from(i32::MAX)) } else { key.is_byte_rate().then_some(i64::MAX as f64) };
    match whole_max {
        Some(most) if !(1.0..=most).contains(&value) || value.fract() > FRACTION_MAX => {
            Err((Refusal::InvalidRequest, format!("{} must be a whole number from 1 to {most}", key_name(key))))
        }
        None if value <= 0.0 => Err((Refusal::InvalidRequest, format!("{} must be above 0", key_name(key)))),
        _ => Ok(if key.is_byte_rate() { value as u64 } else { value.to_bits() }),
    }
}
