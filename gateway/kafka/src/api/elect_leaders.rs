//! This module serves ElectLeaders, versions 0 to 2 (KIP-460).
//!
//! A preferred election moves a partition's leadership to its preferred gateway. An unclean election is never needed,
//! because the gateway that receives the request can itself lead the partition.

use kafka_protocol::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use kafka_protocol::messages::{ElectLeadersRequest, ElectLeadersResponse, TopicName};
use std::collections::BTreeMap;
use waybill_broker::access::Session;
use waybill_broker::audit::Change;
use waybill_broker::leaders;
use waybill_ledger::organisation::AclOperation;
use waybill_node::ledgers::Ledgers;
use waybill_protocol::error::Refusal;

const PREFERRED: i8 = 0;

/// Responds for each partition. As in Kafka, a request for all partitions omits those that need no election.
pub async fn handle(session: &Session, ledgers: &Ledgers, request: ElectLeadersRequest) -> ElectLeadersResponse {
    let serving = ledgers.gateways(&session.context.listener);
    let registered = ledgers.organisation().gateways();
    let permitted = session.cluster(AclOperation::Alter).map_err(Refusal::from);
    let election = |topic: &str, index| {
        permitted?;
        let ledger = session.topic(topic, AclOperation::Describe)?.ledger(index)?;
        let preferred = leaders::eligible(ledgers, ledger, &registered).first().copied();
        match preferred.filter(|node| request.election_type == PREFERRED && *node != ledgers.leader(ledger, &serving)) {
            None => Err(Refusal::ElectionNotNeeded),
            // If no leader has been assigned, the preferred gateway leads whenever it can. It does not lead now, so it
            // must be away.
            Some(_) if ledgers.organisation().assignment(ledger).is_none() => Err(Refusal::PreferredLeaderAway),
            Some(node) if serving.iter().any(|(there, _)| *there == node) => Ok((ledger, node)),
            Some(_) => Err(Refusal::PreferredLeaderAway),
        }
    };
    let asks_all = request.topic_partitions.is_none();
    let asked: Vec<(TopicName, Vec<i32>)> = match request.topic_partitions {
        Some(topics) => topics.into_iter().map(|topic| (topic.topic, topic.partitions)).collect(),
        None => {
            let all = session.topics(AclOperation::Describe).into_iter();
            all.map(|named| (TopicName(named.name.clone().into()), (0..named.topic.partitions.len() as i32).collect()))
                .collect()
        }
    };
    let of_topic = |(topic, indexes): (TopicName, Vec<i32>)| {
        let elections: Vec<_> = indexes.into_iter().map(|index| (index, election(&topic, index))).collect();
        (topic, elections)
    };
    let planned: Vec<_> = asked.into_iter().map(of_topic).collect();
    let wanted: BTreeMap<_, _> =
        planned.iter().flat_map(|(_, elections)| elections).filter_map(|(_, election)| election.ok()).collect();
    let change = || Change::new("cluster", "elect-leaders", "").with("partitions", wanted.len());
    let begun = permitted.is_ok().then(|| session.begin(change()));
    let count = wanted.len();
    let elected = leaders::elect(ledgers, wanted).await;
    if let Some(begun) = begun {
        begun.end_with((elected.len() < count).then(|| format!("only {} have moved", elected.len())));
    }
    let results = planned.into_iter().map(|(topic, elections)| {
        let partitions = elections.into_iter().filter_map(|(index, election)| {
            let code = match election {
                Err(Refusal::ElectionNotNeeded) if asks_all => return None,
                Err(refusal) => refusal.code(),
                Ok((ledger, _)) if elected.contains(&ledger) => 0,
                // The organisation's ledger did not answer, or the partition moved during the election. Clients retry
                // after this error.
                Ok(_) => Refusal::RequestTimedOut.code(),
            };
            Some(PartitionResult::default().with_partition_id(index).with_error_code(code).with_error_message(None))
        });
        ReplicaElectionResult::default().with_partition_result(partitions.collect()).with_topic(topic)
    });
    ElectLeadersResponse::default().with_replica_election_results(results.collect())
}
