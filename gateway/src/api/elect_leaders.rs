//! ElectLeaders, versions 0 to 2 (KIP-460). A partition returns to its preferred gateway as soon as that serves clients, so an election
//! changes nothing: the answer says whether the partition is there.

use crate::access::Session;
use crate::broker::Ledgers;
use crate::error::Refusal;
use kafka_protocol::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use kafka_protocol::messages::{ElectLeadersRequest, ElectLeadersResponse, TopicName};
use waybill_ledger::organisation::AclOperation;

const PREFERRED: i8 = 0;

/// Answers for each partition. As in Kafka, a request for all is not told of those that need no election.
pub fn handle(session: &Session, ledgers: &Ledgers, request: ElectLeadersRequest) -> ElectLeadersResponse {
    let (serving, registered) = (ledgers.gateways(&session.context.listener), ledgers.organisation().gateways());
    let has_listeners =
        |node: &_| registered.iter().any(|gateway| gateway.node == *node && !gateway.listeners.is_empty());
    let check = |topic: &str, index| {
        session.cluster(AclOperation::Alter)?;
        let ledger = session.topic(topic, AclOperation::Describe)?.ledger(index)?;
        match ledgers.consensus.gateways(ledger).into_iter().find(has_listeners) {
            Some(preferred) if request.election_type == PREFERRED && preferred != ledgers.leader(ledger, &serving) => {
                Err(Refusal::PreferredLeaderAway)
            }
            _ => Ok(()),
        }
    };
    let not_needed = request.topic_partitions.is_some().then_some(Refusal::ElectionNotNeeded);
    let asked: Vec<(TopicName, Vec<i32>)> = match request.topic_partitions {
        Some(topics) => topics.into_iter().map(|topic| (topic.topic, topic.partitions)).collect(),
        None => {
            let all = session.topics(AclOperation::Describe).into_iter();
            all.map(|named| (TopicName(named.name.clone().into()), (0..named.topic.partitions.len() as i32).collect()))
                .collect()
        }
    };
    let results = asked.into_iter().map(|(topic, indexes)| {
        let partitions = indexes.into_iter().filter_map(|index| {
            let refusal = check(&topic, index).err().or(not_needed)?;
            Some(
                PartitionResult::default()
                    .with_partition_id(index)
                    .with_error_code(refusal.code())
                    .with_error_message(None),
            )
        });
        ReplicaElectionResult::default().with_partition_result(partitions.collect()).with_topic(topic)
    });
    ElectLeadersResponse::default().with_replica_election_results(results.collect())
}
