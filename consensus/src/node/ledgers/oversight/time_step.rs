//! Plans the step by which a root sets back the time of a ledger.
//!
//! The step is a takeover by the ledger's only replica, so receipts show it.

use std::sync::Arc;

use waybill_ledger::witness::CLOCK_TOLERANCE_MS;
use waybill_types::{Member, Membership, Signature, Takeover};

use super::takeover::certified;
use super::{Context, Obstacle, Oversight, Plan, quorumless};
use crate::replica::ReplicaHandle;

impl Oversight {
    /// See [`Node::ledgers_ahead`](crate::node::Node::ledgers_ahead).
    pub fn ahead(&self) -> Vec<ReplicaHandle> {
        let Context { network, replicas, liveness, .. } = &self.context;
        let latest_ms = liveness.clock().now_ms() + CLOCK_TOLERANCE_MS;
        let mut ahead = Vec::new();
        replicas.for_each(|replica| {
            if replica.reader.latest_certificate().is_some_and(|newest| newest.checkpoint.time_ms > latest_ms)
                && replica.reader.membership().is_only_of(network.org())
            {
                ahead.push(replica.clone());
            }
        });
        ahead
    }

    /// See [`Node::plan_time_steps`](crate::node::Node::plan_time_steps).
    pub fn plan_time_steps(&self) -> Vec<Plan> {
        self.ahead().iter().map(|replica| (replica.ledger, plan(&self.context, replica))).collect()
    }
}

fn plan(context: &Context, replica: &ReplicaHandle) -> Result<Takeover, Obstacle> {
    let now_ms = context.liveness.clock().now_ms();
    let time_ms = countersigned_ms(context, replica)?.clamp(now_ms, now_ms + CLOCK_TOLERANCE_MS);
    let (successor, replicas) = check(context, replica, time_ms)?;
    Ok(Takeover {
        cluster: replica.cluster,
        epoch: replicas.epoch + 1,
        root: context.network.roster().part(&successor.org).ok_or(Obstacle::NotAlone)?.org.root_key,
        successor,
        certified: certified(replica),
        last: quorumless::header_at(context, replica, replica.reader.executed_height()).ok_or(Obstacle::NoCopy)?,
        without: Vec::new(),
        skipped: 1,
        set_back_to_ms: Some(time_ms),
        signature: Signature([0; 64]),
        consents: Vec::new(),
    })
}

/// Checks that this node may set the ledger back to this time. Returns this node and the ledger's replicas.
pub(super) fn check(
    context: &Context,
    replica: &ReplicaHandle,
    time_ms: u64,
) -> Result<(Member, Arc<Membership>), Obstacle> {
    let replicas = replica.reader.membership();
    let me = replicas.members.first().filter(|only| replicas.size() == 1 && only.node == context.network.me());
    let me = me.ok_or(Obstacle::NotAlone)?.clone();
    if replica.lost_blocks().is_some() {
        return Err(Obstacle::NoCopy);
    }
    if !replica.reader.rules().is_some_and(|rules| rules.takeovers_have_options()) {
        return Err(Obstacle::NoOptions);
    }
    match countersigned_ms(context, replica)? {
        signed_ms if signed_ms > time_ms => Err(Obstacle::Countersigned(signed_ms)),
        _ => Ok((me, replicas)),
    }
}

fn countersigned_ms(context: &Context, replica: &ReplicaHandle) -> Result<u64, Obstacle> {
    Ok(context.network.global().last_countersigned_ms(replica.ledger).map_err(|_| Obstacle::NoCopy)?.unwrap_or(0))
}
