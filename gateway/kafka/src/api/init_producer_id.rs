//! This module serves InitProducerId, versions 0 to 5.
//!
//! An idempotent producer gets a fresh id with epoch 0. The id is unique in the network, because it combines the
//! organisation's prefix with a counter on the organisation's ledger. A transactional producer gets the next epoch of
//! its transactional id.

use kafka_protocol::messages::{InitProducerIdRequest, InitProducerIdResponse, ProducerId};
use std::sync::Arc;
use waybill_broker::access::Session;
use waybill_broker::producer_ids::ProducerIds;
use waybill_broker::txns::TxnCoordinator;
use waybill_ledger::organisation::{AclOperation, ProducerEpoch};
use waybill_protocol::error::Refusal;
use waybill_protocol::wire::versions::Api;

/// Allocates an id. As in Kafka, an idempotent producer gets a new one even if it sends its previous id and epoch.
pub async fn handle(
    session: &Session,
    ids: &ProducerIds,
    txns: &Arc<TxnCoordinator>,
    request: InitProducerIdRequest,
) -> InitProducerIdResponse {
    let response = InitProducerIdResponse::default();
    let code = match init(session, ids, txns, &request).await {
        Ok(ProducerEpoch { id, epoch }) => return response.with_producer_id(ProducerId(id)).with_producer_epoch(epoch),
        // Keep this error's own code for a transactional producer, which reacts by looking for another coordinator.
        Err(refusal @ Refusal::CoordinatorUnavailable) if request.transactional_id.is_some() => refusal.code(),
        Err(refusal) => refusal.code_for(Api::InitProducerId, session.context.version),
    };
    response.with_error_code(code).with_producer_id(ProducerId(-1)).with_producer_epoch(-1)
}

async fn init(
    session: &Session,
    ids: &ProducerIds,
    txns: &Arc<TxnCoordinator>,
    request: &InitProducerIdRequest,
) -> Result<ProducerEpoch, Refusal> {
    let id = match &request.transactional_id {
        None => {
            session.may_be_idempotent()?;
            return Ok(ProducerEpoch { id: ids.next().await?, epoch: 0 });
        }
        Some(id) if id.is_empty() => return Err(Refusal::InvalidRequest),
        Some(id) => session.txn_id(id, AclOperation::Write)?,
    };
    let current = match (request.producer_id.0, request.producer_epoch) {
        (-1, -1) => None,
        (-1, _) | (_, -1) => return Err(Refusal::InvalidRequest),
        (id, epoch) => Some(ProducerEpoch { id, epoch }),
    };
    ids.skip_forgotten().await?;
    txns.init(&id, request.transaction_timeout_ms, current).await
}
