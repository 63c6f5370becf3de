//! This module serves DescribeTransactions, version 0, and ListTransactions, versions 0 to 2 (KIP-664).
//!
//! Both cover only the organisation's own transactional ids.

use crate::api::together::once;
use kafka_protocol::messages::describe_transactions_response::{TopicData, TransactionState as Described};
use kafka_protocol::messages::list_transactions_response::TransactionState as Listed;
use kafka_protocol::messages::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, ListTransactionsRequest, ListTransactionsResponse,
    ProducerId, TopicName, TransactionalId,
};
use std::collections::HashSet;
use waybill_broker::access::Session;
use waybill_broker::groups::coordinator::Coordinator;
use waybill_broker::txns::TxnCoordinator;
use waybill_ledger::organisation::{AclOperation, ResourceKind, Txn, TxnPhase};
use waybill_protocol::error::Refusal;
use waybill_protocol::pattern;
use waybill_types::txn::TxnOutcome;

/// Kafka's states. The last two do not occur here.
const STATES: [&str; 8] = [
    "Empty",
    "Ongoing",
    "PrepareCommit",
    "PrepareAbort",
    "CompleteCommit",
    "CompleteAbort",
    "PrepareEpochFence",
    "Dead",
];

fn state(txn: &Txn) -> &'static str {
    match (txn.phase, txn.marker.ending) {
        (TxnPhase::Empty, _) => "Empty",
        (TxnPhase::Ongoing, _) => "Ongoing",
        (TxnPhase::Prepare, TxnOutcome::Commit) => "PrepareCommit",
        (TxnPhase::Prepare, TxnOutcome::Abort) => "PrepareAbort",
        (TxnPhase::Complete, TxnOutcome::Commit) => "CompleteCommit",
        (TxnPhase::Complete, TxnOutcome::Abort) => "CompleteAbort",
    }
}

/// Describes each transactional id.
pub async fn describe(
    session: &Session,
    txns: &TxnCoordinator,
    request: DescribeTransactionsRequest,
) -> DescribeTransactionsResponse {
    let mut states = Vec::with_capacity(request.transactional_ids.len());
    for id in once(request.transactional_ids, Clone::clone) {
        let found = async { txns.describe(&session.txn_id(&id, AclOperation::Describe)?).await };
        let state = match found.await {
            Ok(txn) => described(session, &txn),
            Err(refusal) => Described::default().with_error_code(refusal.code()),
        };
        states.push(state.with_transactional_id(id));
    }
    DescribeTransactionsResponse::default().with_transaction_states(states)
}

fn described(session: &Session, txn: &Txn) -> Described {
    let ledgers = Vec::from_iter(&txn.partitions);
    let topics = ledgers.chunk_by(|one, next| one.topic == next.topic).filter_map(|ledgers| {
        let topic = session.visible_topic(ledgers[0].topic)?;
        let partitions = ledgers.iter().map(|ledger| ledger.partition as i32);
        Some(
            TopicData::default().with_topic(TopicName(topic.name.clone().into())).with_partitions(partitions.collect()),
        )
    });
    Described::default()
        .with_transaction_state(state(txn).into())
        .with_transaction_timeout_ms(txn.timeout_ms as i32)
        .with_transaction_start_time_ms(if txn.phase == TxnPhase::Empty { -1 } else { txn.since_ms as i64 })
        .with_producer_id(ProducerId(txn.producer.id))
        .with_producer_epoch(txn.producer.epoch)
        .with_topics(topics.collect())
}

/// Lists the transactional ids that match all filters. Clients ask every broker, so only the coordinator returns any.
pub async fn list(
    session: &Session,
    groups: &Coordinator,
    request: ListTransactionsRequest,
) -> ListTransactionsResponse {
    let unknown = request.state_filters.iter().filter(|state| !STATES.contains(&state.as_str()));
    let response = ListTransactionsResponse::default().with_unknown_state_filters(unknown.cloned().collect());
    match groups.loaded().await.and_then(|()| listed(session, groups, &request)) {
        Ok(listed) => response.with_transaction_states(listed),
        Err(Refusal::NotCoordinator) => response,
        Err(refusal) => response.with_error_code(refusal.code()),
    }
}

fn listed(session: &Session, groups: &Coordinator, request: &ListTransactionsRequest) -> Result<Vec<Listed>, Refusal> {
    let pattern = request
        .transactional_id_pattern
        .as_deref()
        .filter(|pattern| !pattern.is_empty())
        .map(pattern::compile)
        .transpose()?;
    let states: HashSet<_> = request.state_filters.iter().map(|state| state.as_str()).collect();
    let producers: HashSet<_> = request.producer_id_filters.iter().map(|id| id.0).collect();
    let now_ms = groups.now_ms();
    let passes = |txn: &Txn| {
        (states.is_empty() || states.contains(state(txn)))
            && (producers.is_empty() || producers.contains(&txn.producer.id))
            && (request.duration_filter < 0 || now_ms - txn.since_ms as i64 > request.duration_filter)
    };
    let row = |(id, txn): (&String, &Txn)| {
        Listed::default()
            .with_transactional_id(TransactionalId(id.clone().into()))
            .with_producer_id(ProducerId(txn.producer.id))
            .with_transaction_state(state(txn).into())
    };
    let mut rows: Vec<_> = groups.ledger().txns(|txns| txns.iter().filter(|(_, txn)| passes(txn)).map(row).collect());
    rows.retain(|Listed { transactional_id: id, .. }| {
        pattern.as_ref().is_none_or(|pattern| pattern.is_match(id))
            && session.may_see(ResourceKind::TransactionalId, id)
    });
    Ok(rows)
}
