//! AlterClientQuotas, versions 0 and 1 (KIP-546): the byte rates of users and clients. `kafka-configs` sets them.
//!
//! Quotas on request, connection and topic mutation rates are refused, because nothing here would enforce them.

use super::describe_client_quotas::{CLIENT_ID, IP, USER, key_name};
use crate::access::Session;
use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::{AlterClientQuotasRequest, AlterClientQuotasResponse, alter_client_quotas_response};
use waybill_ledger::organisation::{AclOperation, Answer, Command, QuotaChange, QuotaEntity, QuotaKey};
use waybill_node::ledgers::Ledgers;
use waybill_protocol::error::{Failure, Refusal};

type Refused = (Refusal, String);

/// Entries are independent: refusing one does not affect the others.
pub async fn handle(
    session: &Session,
    ledgers: &Ledgers,
    request: AlterClientQuotasRequest,
) -> AlterClientQuotasResponse {
    let mut entries = Vec::with_capacity(request.entries.len());
    for entry in request.entries {
        let permitted = session.cluster(AclOperation::AlterConfigs).map_err(Failure::into_parts);
        let altered = match permitted.and_then(|()| changes(&entry)) {
            Ok(changes) if !request.validate_only => alter(ledgers, changes).await,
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

async fn alter(ledgers: &Ledgers, changes: Vec<QuotaChange>) -> Result<(), Refused> {
    match ledgers.write_organisation(Command::AlterQuotas(changes)).await {
        Ok(Answer::QuotasAltered(_)) => Ok(()),
        Ok(Answer::Refused(refusal)) => Err((Refusal::InvalidRequest, refusal.to_string())),
        Ok(_) => Err((Refusal::Internal, "see the node's log".into())),
        Err(refusal) => Err((refusal, "the organisation's ledger does not answer".into())),
    }
}

fn changes(entry: &EntryData) -> Result<Vec<QuotaChange>, Refused> {
    let entity = entity(&entry.entity)?;
    entry.ops.iter().map(|op| change(entity.clone(), op)).collect()
}

fn entity(parts: &[EntityData]) -> Result<QuotaEntity, Refused> {
    let invalid = |reason: &str| Err((Refusal::InvalidRequest, reason.to_owned()));
    let mut entity = QuotaEntity { user: None, client_id: None };
    for part in parts {
        let named = match part.entity_type.as_str() {
            USER => &mut entity.user,
            CLIENT_ID => &mut entity.client_id,
            IP => return invalid("quotas per IP address are not supported"),
            other => return invalid(&format!("Unhandled client quota entity type: {other}")),
        };
        if part.entity_name.as_ref().is_some_and(|name| name.is_empty()) {
            return invalid(&format!("Empty {} not supported", part.entity_type.as_str()));
        }
        if named.replace(part.entity_name.as_ref().map(ToString::to_string)).is_some() {
            return invalid(&format!("Invalid client quota entity, duplicate entity {}", part.entity_type.as_str()));
        }
    }
    if parts.is_empty() { invalid("Invalid empty client quota entity") } else { Ok(entity) }
}

fn change(entity: QuotaEntity, op: &OpData) -> Result<QuotaChange, Refused> {
    /// Above this a double cannot represent every integer.
    const LIMIT_MAX: f64 = (1_u64 << 53) as f64;
    let name = op.key.as_str();
    let Some(key) = QuotaKey::ALL.into_iter().find(|key| key_name(*key) == name) else {
        let known = QuotaKey::ALL.map(key_name).join(" and ");
        return Err((Refusal::InvalidRequest, format!("{name} is not supported: the supported quotas are {known}")));
    };
    let is_limit = (1.0..=LIMIT_MAX).contains(&op.value) && op.value.fract() == 0.0;
    if !op.remove && !is_limit {
        return Err((Refusal::InvalidRequest, format!("{name} must be a whole number of bytes a second above 0")));
    }
    Ok(QuotaChange { entity, key, limit: (!op.remove).then_some(op.value as u64) })
}
