//! This module serves ShareAcknowledge, versions 1 and 2.
//!
//! It also applies the acknowledgements that a ShareFetch request carries. Acknowledgements are durable by the time
//! that the response confirms them.

use super::{error, member};
use kafka_protocol::messages::share_acknowledge_response::{
    LeaderIdAndEpoch, PartitionData, ShareAcknowledgeTopicResponse,
};
use kafka_protocol::messages::{ShareAcknowledgeRequest, ShareAcknowledgeResponse};
use std::collections::BTreeMap;
use std::iter::empty;
use waybill_broker::access::Session;
use waybill_broker::groups::coordinator::Coordinator;
use waybill_broker::shares::sessions::{CLOSING, Key, OPENING, PARTITIONS_MAX};
use waybill_broker::shares::{Member, Shares};
use waybill_groups::share::{Acknowledgement, Outcome};
use waybill_ledger::organisation::AclOperation;
use waybill_protocol::error::{Failure, Refusal};
use waybill_types::{LedgerId, Offset};

/// The first version with renewals (KIP-1222), and with the locks' duration in its response.
const RENEWALS_SINCE: i16 = 2;

/// An acknowledgement batch of either request.
pub(super) struct Sent<'a> {
    pub first: Offset,
    pub last: Offset,
    /// The acknowledgement types: either a single type for all offsets, or one type for each offset.
    pub types: &'a [i8],
}

/// The failure of each partition, if it has one.
pub(super) type Results = BTreeMap<Key, Option<Failure>>;

/// Applies the acknowledgements, and closes the session if the request says so.
pub async fn handle(
    session: &Session,
    groups: &Coordinator,
    shares: &Shares,
    request: ShareAcknowledgeRequest,
) -> ShareAcknowledgeResponse {
    answer(session, groups, shares, request).await.unwrap_or_else(|failure| {
        let (code, message) = error(Some(&failure));
        ShareAcknowledgeResponse::default().with_error_code(code).with_error_message(message)
    })
}

async fn answer(
    session: &Session,
    groups: &Coordinator,
    shares: &Shares,
    request: ShareAcknowledgeRequest,
) -> Result<ShareAcknowledgeResponse, Failure> {
    let member = member(session, request.group_id.as_ref(), request.member_id.as_ref())?;
    if request.share_session_epoch == OPENING {
        return Err(Refusal::ShareSessionEpoch.into());
    }
    shares.continue_session(&member, request.share_session_epoch, empty(), empty())?;
    let mut sent = BTreeMap::<Key, Vec<Sent>>::new();
    for topic in &request.topics {
        for partition in &topic.partitions {
            let batches = partition.acknowledgement_batches.iter();
            let batches =
                batches.map(|it| Sent { first: it.first_offset, last: it.last_offset, types: &it.acknowledge_types });
            sent.entry((topic.topic_id, partition.partition_index)).or_default().extend(batches);
        }
    }
    let results = apply(session, shares, &member, sent, request.is_renew_ack).await?;
    if request.share_session_epoch == CLOSING {
        shares.close_session(&member).await;
    }
    let results = Vec::from_iter(results);
    let topics = results.chunk_by(|((one, _), _), ((next, _), _)| one == next).map(|of_topic| {
        let partitions = of_topic.iter().map(|((_, index), failure)| {
            let (code, message) = error(failure.as_ref());
            PartitionData::default()
                .with_partition_index(*index)
                .with_error_code(code)
                .with_error_message(message)
                .with_current_leader(LeaderIdAndEpoch::default().with_leader_id(-1).with_leader_epoch(-1))
        });
        ShareAcknowledgeTopicResponse::default().with_topic_id(of_topic[0].0.0).with_partitions(partitions.collect())
    });
    let mut response = ShareAcknowledgeResponse::default().with_responses(topics.collect());
    if session.context.version >= RENEWALS_SINCE {
        response.acquisition_lock_timeout_ms = groups.share_settings(&member.group).lock_duration_ms as i32;
    }
    Ok(response)
}

/// Checks each partition's acknowledgements, and asks the coordinator to apply the valid ones.
pub(super) async fn apply(
    session: &Session,
    shares: &Shares,
    member: &Member,
    sent: BTreeMap<Key, Vec<Sent<'_>>>,
    may_renew: bool,
) -> Result<Results, Failure> {
    if sent.len() > PARTITIONS_MAX {
        return Err(Refusal::InvalidRequest.into());
    }
    let mut results = Results::new();
    let mut keys = Vec::new();
    let mut partitions = Vec::new();
    for (key, batches) in sent {
        let checked = runs(&batches, may_renew).map_err(|reason| Failure::new(Refusal::InvalidRequest, reason));
        let checked = checked.and_then(|runs| Ok((ledger(session, key)?, runs)));
        results.insert(key, checked.as_ref().err().cloned());
        if let Some((ledger, runs)) = checked.ok().filter(|(_, runs)| !runs.is_empty()) {
            keys.push(key);
            partitions.push((ledger, runs));
        }
    }
    if partitions.is_empty() {
        return Ok(results);
    }
    let failures = match shares.acknowledge(member, partitions).await {
        Ok(errors) => errors.iter().map(|error| error.map(|error| Failure::new(Refusal::NotAcquired, error))).collect(),
        Err(Refusal::UnknownGroup) => {
            vec![Some(Failure::new(Refusal::NotAcquired, "there is no such share group")); keys.len()]
        }
        Err(refusal) => vec![Some(Failure::from(refusal)); keys.len()],
    };
    if failures.len() != keys.len() {
        return Err(Refusal::Internal.into());
    }
    results.extend(keys.into_iter().zip(failures));
    Ok(results)
}

fn ledger(session: &Session, (topic, index): Key) -> Result<LedgerId, Failure> {
    let named = super::topic(session, topic, AclOperation::Read)?;
    if named.has(index) {
        Ok(LedgerId::new(named.topic.id, index as u32))
    } else {
        Err(Refusal::UnknownTopicOrPartition.into())
    }
}

/// Validates one partition's acknowledgements, and merges adjacent offsets of the same type into runs.
fn runs(batches: &[Sent], may_renew: bool) -> Result<Vec<Acknowledgement>, &'static str> {
    let mut runs = Vec::<Acknowledgement>::new();
    for Sent { first, last, types } in batches {
        if *first < runs.last().map_or(0, |before| before.end) || !(*first..Offset::MAX).contains(last) {
            return Err("acknowledgements must ascend, and not overlap");
        }
        let count = last - first + 1;
        if types.len() != 1 && types.len() as Offset != count {
            return Err("a batch of acknowledgements needs one type, or one for each offset");
        }
        let each = if types.len() == 1 { count } else { 1 };
        for (place, code) in (0..).zip(*types) {
            let outcome = Outcome::from_repr(*code as u8).ok_or("unknown type of acknowledgement")?;
            if outcome == Outcome::Renew && !may_renew {
                return Err("a request that renews locks must say so");
            }
            #[cfg(feature = "misbehave")]
            let outcome = if waybill_node::misbehave::releases_accepted() { Outcome::Release } else { outcome };
            let start = first + place;
            match runs.last_mut() {
                Some(before) if (before.end, before.outcome) == (start, outcome) => before.end += each,
                _ => runs.push(Acknowledgement { start, end: start + each, outcome }),
            }
        }
    }
    Ok(runs)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checked(batches: &[(Offset, Offset, &[i8])]) -> Option<Vec<(Offset, Offset, u8)>> {
        let sent: Vec<_> = batches.iter().map(|&(first, last, types)| Sent { first, last, types }).collect();
        Some(runs(&sent, false).ok()?.into_iter().map(|it| (it.start, it.end, it.outcome as u8)).collect())
    }

    #[test]
    fn neighbours_of_one_type_become_one_run() {
        let joined = checked(&[(0, 4, &[1]), (5, 7, &[1, 2, 2]), (9, Offset::MAX - 1, &[2])]);
        assert_eq!(joined, Some(vec![(0, 6, 1), (6, 8, 2), (9, Offset::MAX, 2)]));
    }

    #[test]
    fn what_no_client_would_send_is_refused() {
        let mistakes: [&[(Offset, Offset, &[i8])]; 9] = [
            &[(-1, 0, &[1])],
            &[(1, 0, &[1])],
            &[(0, Offset::MAX, &[1])],
            &[(0, 1, &[1]), (1, 2, &[1])],
            &[(0, 1, &[])],
            &[(0, 2, &[1, 1])],
            &[(0, 0, &[5])],
            &[(0, 0, &[-1])],
            &[(0, 0, &[4])],
        ];
        mistakes.iter().for_each(|batches| assert_eq!(checked(batches), None, "{batches:?}"));
    }
}
