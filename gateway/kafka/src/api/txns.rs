//! This module serves the requests of a transactional producer.
//!
//! Those are AddPartitionsToTxn, versions 0 to 5, AddOffsetsToTxn 0 to 4, TxnOffsetCommit 0 to 6 and EndTxn 0 to 5. A
//! producer that uses transaction protocol 2 (KIP-890) does not send the first two, and gets a new epoch for each
//! transaction.

use crate::api::offsets::{self, Entries};
use crate::api::produce;
use kafka_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnTopicResult,
};
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::txn_offset_commit_request::TxnOffsetCommitRequestTopic;
use kafka_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, AddOffsetsToTxnResponse, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse,
    EndTxnRequest, EndTxnResponse, ProducerId, TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};
use std::sync::Arc;
use uuid::Uuid;
use waybill_broker::access::Session;
use waybill_broker::groups::coordinator::{Coordinator, NO_TOKEN};
use waybill_broker::groups::topics;
use waybill_broker::topics::Topics;
use waybill_broker::txns::TxnCoordinator;
use waybill_groups::group::{Commit, Identity};
use waybill_ledger::organisation::{AclOperation, AddToTxn, CommitOffsets, EndTxn, OffsetCommit, ProducerEpoch};
use waybill_protocol::error::codes::Retriability;
use waybill_protocol::error::{GroupError, Refusal};
use waybill_protocol::wire::versions::Api;
use waybill_types::txn::TxnOutcome;

/// The first version of TxnOffsetCommit and EndTxn in protocol 2.
const PROTOCOL_2_SINCE: i16 = 5;
/// The first version of TxnOffsetCommit with topic ids, and with the errors of OffsetCommit (KIP-1319).
const BY_ID_SINCE: i16 = 6;
/// From this version on, AddPartitionsToTxn is only for one Kafka broker to ask another. We refuse it to clients, as
/// Kafka does.
const BETWEEN_BROKERS_SINCE: i16 = 4;

fn code<T>(session: &Session, api: Api, result: Result<T, Refusal>) -> i16 {
    result.err().map_or(0, |refusal| refusal.code_for(api, session.context.version))
}

/// Adds all of the request's partitions to the transaction, or none if any of them is refused.
pub async fn add_partitions(
    session: &Session,
    topics: &Topics,
    txns: &Arc<TxnCoordinator>,
    request: AddPartitionsToTxnRequest,
) -> AddPartitionsToTxnResponse {
    if session.context.version >= BETWEEN_BROKERS_SINCE {
        return AddPartitionsToTxnResponse::default().with_error_code(Refusal::ClusterDenied.code());
    }
    let id = session.txn_id(&request.v3_and_below_transactional_id, AclOperation::Write);
    let mut ledgers = Vec::new();
    for topic in &request.v3_and_below_topics {
        let known = match &id {
            Ok(_) => produce::writable(session, topics, &topic.name, Uuid::nil()).await.map_err(Refusal::from),
            Err(refusal) => Err(*refusal),
        };
        // The topic is being created. Use a code that every client retries.
        let known = known.as_ref().map_err(|refusal| {
            if refusal.retriability() == Retriability::Retriable { Refusal::CoordinatorLoading } else { *refusal }
        });
        ledgers.extend(topic.partitions.iter().map(|index| known?.ledger(*index)));
    }
    let producer = ProducerEpoch { id: request.v3_and_below_producer_id.0, epoch: request.v3_and_below_producer_epoch };
    let partitions: Result<Vec<_>, _> = ledgers.iter().copied().collect();
    let added = match (id, partitions) {
        (Ok(id), Ok(partitions)) => {
            txns.add(&id, AddToTxn { producer, may_begin: true, partitions, offsets: None }).await
        }
        _ => Err(Refusal::NotAttempted),
    };
    let mut codes = ledgers.into_iter().map(|ledger| code(session, Api::AddPartitionsToTxn, ledger.and(added)));
    let results = request.v3_and_below_topics.into_iter().map(|topic| {
        let partitions = topic.partitions.into_iter().zip(&mut codes).map(|(index, code)| {
            AddPartitionsToTxnPartitionResult::default().with_partition_index(index).with_partition_error_code(code)
        });
        AddPartitionsToTxnTopicResult::default().with_name(topic.name).with_results_by_partition(partitions.collect())
    });
    AddPartitionsToTxnResponse::default().with_results_by_topic_v3_and_below(results.collect())
}

/// Serves AddOffsetsToTxn, which only has to begin the transaction. Offsets are stored on the same ledger as
/// transactions, so they need no marker.
pub async fn add_offsets(
    session: &Session,
    txns: &Arc<TxnCoordinator>,
    request: AddOffsetsToTxnRequest,
) -> AddOffsetsToTxnResponse {
    let added = async {
        let id = session.txn_id(&request.transactional_id, AclOperation::Write)?;
        session.group(&request.group_id, AclOperation::Read)?;
        let producer = ProducerEpoch { id: request.producer_id.0, epoch: request.producer_epoch };
        txns.add(&id, AddToTxn { producer, may_begin: true, partitions: Vec::new(), offsets: None }).await
    };
    AddOffsetsToTxnResponse::default().with_error_code(code(session, Api::AddOffsetsToTxn, added.await))
}

/// Serves TxnOffsetCommit. The offsets are kept with the transaction until it ends.
pub async fn commit_offsets(
    session: &Session,
    groups: &Coordinator,
    txns: &Arc<TxnCoordinator>,
    request: TxnOffsetCommitRequest,
) -> TxnOffsetCommitResponse {
    let topics: Vec<_> = request.topics.iter().map(as_plain_commit).collect();
    let is_by_id = session.context.version >= BY_ID_SINCE;
    let Entries { entries, placed, names } = offsets::entries(session, groups.now_ms(), &topics, is_by_id);
    let kept = keep_offsets(session, groups, txns, &request, entries, &names).await;
    let topics = topics.into_iter().zip(placed).map(|(topic, placed)| {
        let partitions = placed.into_iter().map(|(index, place)| {
            TxnOffsetCommitResponsePartition::default().with_partition_index(index).with_error_code(code(
                session,
                Api::TxnOffsetCommit,
                kept.and(place),
            ))
        });
        TxnOffsetCommitResponseTopic::default()
            .with_name(topic.name)
            .with_topic_id(topic.topic_id)
            .with_partitions(partitions.collect())
    });
    TxnOffsetCommitResponse::default().with_topics(topics.collect())
}

fn as_plain_commit(topic: &TxnOffsetCommitRequestTopic) -> OffsetCommitRequestTopic {
    let partitions = topic.partitions.iter().map(|partition| {
        OffsetCommitRequestPartition::default()
            .with_partition_index(partition.partition_index)
            .with_committed_offset(partition.committed_offset)
            .with_committed_leader_epoch(partition.committed_leader_epoch)
            .with_committed_metadata(partition.committed_metadata.clone())
    });
    OffsetCommitRequestTopic::default()
        .with_name(topic.name.clone())
        .with_topic_id(topic.topic_id)
        .with_partitions(partitions.collect())
}

async fn keep_offsets(
    session: &Session,
    groups: &Coordinator,
    txns: &Arc<TxnCoordinator>,
    request: &TxnOffsetCommitRequest,
    mut entries: Vec<OffsetCommit>,
    names: &[String],
) -> Result<(), Refusal> {
    let id = session.txn_id(&request.transactional_id, AclOperation::Write)?;
    let group = session.group(&request.group_id, AclOperation::Read)?;
    let identity = Identity {
        member_id: request.member_id.to_string(),
        instance_id: request.group_instance_id.as_ref().map(ToString::to_string),
        generation: request.generation_id_or_member_epoch,
    };
    let check_member = || async {
        match groups.may_commit(&group, Commit { token: NO_TOKEN, identity: identity.clone() }).await? {
            // Producers that predate KIP-447 do not name a group member, so there is nothing to check.
            Err(GroupError::UnknownMember) if identity.is_anonymous() => Ok(()),
            Err(GroupError::UnknownMember) if session.context.version >= BY_ID_SINCE => {
                Err(groups.describe(&group).await?.map_or(Refusal::UnknownGroup, |_| GroupError::UnknownMember.into()))
            }
            Ok(()) | Err(GroupError::RebalanceInProgress) => Ok(()),
            Err(error) => Err(Refusal::from(error)),
        }
    };
    check_member().await?;
    if identity.generation < 0 {
        groups.lower_late_commit(&group, &mut entries);
    }
    let add = AddToTxn {
        producer: ProducerEpoch { id: request.producer_id.0, epoch: request.producer_epoch },
        may_begin: session.context.version >= PROTOCOL_2_SINCE,
        partitions: Vec::new(),
        offsets: (!entries.is_empty()).then(|| CommitOffsets { group: group.to_string(), entries }),
    };
    txns.add(&id, add).await?;
    let note = topics::committed(session, &group, names.iter().map(String::as_str));
    groups.note(note).await;
    // Check the member again. If the group rebalanced while the offsets were being stored, the partitions' next owner
    // may have read the old offsets, and the producer must abort.
    check_member().await
}

/// Commits or aborts the producer's transaction.
pub async fn end(session: &Session, txns: &Arc<TxnCoordinator>, request: EndTxnRequest) -> EndTxnResponse {
    let end = EndTxn {
        producer: ProducerEpoch { id: request.producer_id.0, epoch: request.producer_epoch },
        ending: if request.committed { TxnOutcome::Commit } else { TxnOutcome::Abort },
        bumps_epoch: session.context.version >= PROTOCOL_2_SINCE,
    };
    let ended = async { txns.end(&session.txn_id(&request.transactional_id, AclOperation::Write)?, end).await };
    match ended.await {
        Ok(ProducerEpoch { id, epoch }) if end.bumps_epoch => {
            EndTxnResponse::default().with_producer_id(ProducerId(id)).with_producer_epoch(epoch)
        }
        ended => EndTxnResponse::default().with_error_code(code(session, Api::EndTxn, ended)),
    }
}
