//! This module serves FindCoordinator, versions 0 to 6.
//!
//! One of the organisation's nodes coordinates all its groups, including share groups, and all its transactions. The
//! key type for the coordinator of a share group's state is used only by Kafka's brokers, so it is refused here, as
//! Kafka refuses it to a client.

use kafka_protocol::messages::find_coordinator_response::Coordinator;
use kafka_protocol::messages::{BrokerId, FindCoordinatorRequest, FindCoordinatorResponse, GroupId, TransactionalId};
use kafka_protocol::protocol::StrBytes;
use std::time::Duration;
use waybill_auth::is_loopback;
use waybill_broker::access::Session;
use waybill_broker::groups::coordinator;
use waybill_broker::txns;
use waybill_ledger::organisation::AclOperation;
use waybill_node::coordination::CoordinatorState;
use waybill_node::ledgers::Ledgers;
use waybill_node::listener::{Address, Listener};
use waybill_protocol::error::Refusal;
use waybill_protocol::wire::versions::Api;
use waybill_types::NodeId;

const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;
const SHARE: i8 = 2;

/// The first version with the key type [`SHARE`] (KIP-932).
const SHARE_SINCE: i16 = 6;
/// The first version with batched keys in request and response.
const SEVERAL_SINCE: i16 = 4;
/// How long a request waits for a coordinator to be elected. Waiting is better than failing: after three errors in a
/// row, librdkafka's `send_offsets_to_transaction` asks again only when one of its connections opens or closes.
pub(super) const ELECTION_TIMEOUT: Duration = Duration::from_secs(8);
/// Once there has been no coordinator for this long, requests fail at once instead of waiting. A waiting request holds
/// up those behind it, and librdkafka keeps asking on the connection that it also fetches with.
const OUTAGE_AFTER: Duration = Duration::from_secs(24);

const OUT_OF_REACH: &str = "the coordinator is on another machine, and accepts only clients of that machine: run `waybill secure` on \
                            each node, or set advertised.listeners";

/// Returns the coordinating node.
pub async fn handle(
    session: &Session,
    ledgers: &Ledgers,
    groups: &coordinator::Coordinator,
    request: FindCoordinatorRequest,
) -> FindCoordinatorResponse {
    let context = &session.context;
    let refused = match request.key_type {
        GROUP => None,
        TRANSACTION if txns::are_served(ledgers) => None,
        TRANSACTION => Some((
            Refusal::TransactionsNotServed,
            StrBytes::from_static_str("transactions need rules 0.2: upgrade every node of the network"),
        )),
        SHARE if context.version >= SHARE_SINCE => {
            Some((Refusal::ClusterDenied, StrBytes::from_static_str("only brokers ask for a share coordinator")))
        }
        _ => Some((Refusal::InvalidRequest, StrBytes::from_static_str("no such kind of coordinator"))),
    };
    let left = groups.missing_since().map_or(OUTAGE_AFTER, |since| OUTAGE_AFTER.saturating_sub(since.elapsed()));
    let elected = elected(ledgers, groups, &context.listener);
    let there = tokio::time::timeout(ELECTION_TIMEOUT.min(left), elected).await.ok().flatten();
    // If another node coordinates and advertises the same loopback address as ours, the client would come back here and
    // be redirected for ever. Refuse with an authorisation error, because clients pass that on to their user.
    let is_out_of_reach = there.as_ref().is_some_and(|(node, address)| {
        *node != ledgers.node && *address == context.listener.address && is_loopback(&address.host)
    });
    let refused =
        refused.or(is_out_of_reach.then(|| (Refusal::ClusterDenied, StrBytes::from_static_str(OUT_OF_REACH))));
    let unavailable =
        || (Refusal::CoordinatorUnavailable, StrBytes::from_static_str("the organisation's nodes have no leader now"));
    let found = match refused.map_or_else(|| there.ok_or_else(unavailable), Err) {
        Ok((node, address)) => Coordinator::default()
            .with_error_message(None)
            .with_node_id(BrokerId(node.0 as i32))
            .with_host(StrBytes::from_string(address.host))
            .with_port(i32::from(address.port)),
        Err((refusal, reason)) => Coordinator::default()
            .with_node_id(BrokerId(-1))
            .with_port(-1)
            .with_error_code(refusal.code_for(Api::FindCoordinator, context.version))
            .with_error_message(Some(reason)),
    };
    let denial = |key: &StrBytes| match request.key_type {
        GROUP => session.group(&GroupId(key.clone()), AclOperation::Describe).err(),
        TRANSACTION => session.txn_id(&TransactionalId(key.clone()), AclOperation::Describe).err(),
        _ => None,
    };
    let of_key = |key: &StrBytes| match denial(key) {
        Some(refusal) => Coordinator::default()
            .with_node_id(BrokerId(-1))
            .with_port(-1)
            .with_error_code(refusal.code())
            .with_error_message(Some(StrBytes::from_static_str("the organisation's ACLs do not allow it"))),
        None => found.clone(),
    };
    if context.version >= SEVERAL_SINCE {
        let coordinators = request.coordinator_keys.iter().map(|key| of_key(key).with_key(key.clone()));
        return FindCoordinatorResponse::default().with_coordinators(coordinators.collect());
    }
    let found = of_key(&request.key);
    FindCoordinatorResponse::default()
        .with_error_code(found.error_code)
        .with_error_message(found.error_message)
        .with_node_id(found.node_id)
        .with_host(found.host)
        .with_port(found.port)
}

/// Waits until the coordinator is a node that serves clients on this listener, and returns its id and address. Returns
/// `None` if this node stops.
pub(super) async fn elected(
    ledgers: &Ledgers,
    groups: &coordinator::Coordinator,
    listener: &Listener,
) -> Option<(NodeId, Address)> {
    let mut coordinator_state = groups.state();
    let mut siblings = ledgers.consensus.siblings();
    loop {
        let coordinator = match *coordinator_state.borrow_and_update() {
            CoordinatorState::Unknown => None,
            CoordinatorState::Elsewhere(node) => Some(node),
            CoordinatorState::Loading | CoordinatorState::Active(_) => Some(ledgers.node),
        };
        if let Some(found) = ledgers.gateways(listener).into_iter().find(|(node, _)| Some(*node) == coordinator) {
            return Some(found);
        }
        tokio::select! {
            changed = coordinator_state.changed() => changed.ok()?,
            changed = siblings.changed() => changed.ok()?,
        }
    }
}
