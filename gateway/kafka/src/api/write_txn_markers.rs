//! This module serves WriteTxnMarkers, versions 1 and 2, for `kafka-transactions abort` (KIP-664).
//!
//! It only aborts one of our own transactions that the coordinator does not know, as can happen after the loss of the
//! organisation's ledger. Any other marker could break a transaction's atomicity, and is refused. Version 2 adds the
//! version of the transaction protocol (KIP-1228), which we ignore: our markers name their transaction by number, so a
//! late marker cannot end the next transaction.

use kafka_protocol::messages::write_txn_markers_request::WritableTxnMarker;
use kafka_protocol::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use kafka_protocol::messages::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};
use waybill_broker::access::Session;
use waybill_broker::audit::Change;
use waybill_broker::exchange::Exchange;
use waybill_broker::exchange::publish::acknowledge;
use waybill_ledger::organisation::AclOperation;
use waybill_node::ledgers;
use waybill_protocol::error::Refusal;
use waybill_types::txn::{Marker, TxnOutcome};
use waybill_types::{LedgerEntry, Outcome, Rejection};

/// Tries the abort in each partition of each marker, and returns one result per partition.
pub async fn handle(
    session: &Session,
    exchange: &Exchange,
    request: WriteTxnMarkersRequest,
) -> WriteTxnMarkersResponse {
    let mut response = WriteTxnMarkersResponse::default();
    for marker in &request.markers {
        let mut topics = Vec::new();
        for topic in &marker.topics {
            let mut partitions = Vec::new();
            for index in &topic.partition_indexes {
                let aborted = async {
                    session.cluster(AclOperation::Alter)?;
                    let change =
                        Change::new("topic", "abort-transaction", topic.name.as_str()).with("partition", *index);
                    let begun = session.begin(change.with("producer", marker.producer_id.0));
                    begun.end(abort(session, exchange, marker, &topic.name, *index).await)
                };
                let code = aborted.await.err().map_or(0, Refusal::code);
                partitions.push(
                    WritableTxnMarkerPartitionResult::default().with_partition_index(*index).with_error_code(code),
                );
            }
            topics.push(
                WritableTxnMarkerTopicResult::default().with_name(topic.name.clone()).with_partitions(partitions),
            );
        }
        response
            .markers
            .push(WritableTxnMarkerResult::default().with_producer_id(marker.producer_id).with_topics(topics));
    }
    response
}

async fn abort(
    session: &Session,
    exchange: &Exchange,
    asked: &WritableTxnMarker,
    topic: &str,
    index: i32,
) -> Result<(), Refusal> {
    if asked.transaction_result || asked.producer_epoch < 0 {
        return Err(Refusal::InvalidRequest);
    }
    let ledgers = &exchange.ledgers;
    let producer_id = asked.producer_id.0;
    let replica = exchange.partition(&session.topic(topic, AclOperation::Describe)?, index)?.replica;
    let txn = replica.reader.pending_txns().of(&ledgers.org, producer_id).ok_or(Refusal::InvalidTxnState)?.0.clone();
    ledgers.organisation_loaded().await?;
    if ledgers.organisation().txns(|txns| txns.active().any(|(_, known)| known.marker.txn(&ledgers.org) == txn)) {
        return Err(Refusal::InvalidTxnState);
    }
    let marker =
        Marker { producer_id, producer_epoch: asked.producer_epoch, number: txn.number, ending: TxnOutcome::Abort };
    let outcome = ledgers::order(&replica, LedgerEntry::Marker(marker)).await.map_err(|error| {
        tracing::debug!(ledger = %replica.ledger, %error, "a client's abort marker has no outcome");
        Refusal::RequestTimedOut
    })?;
    match outcome {
        Outcome::Rejected(Rejection::TxnExpired) => Ok(()),
        outcome => acknowledge(outcome).map(drop),
    }
}
