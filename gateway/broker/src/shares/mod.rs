//! This module lets members of share groups (KIP-932) get and acknowledge records.
//!
//! ```text
//! ShareFetch at any gateway -> the coordinator locks offsets, using its ledger -> the gateway reads their batches
//! acknowledgements          -> the coordinator -> the organisation's ledger -> confirmed
//! ```
//!
//! Kafka keeps the locks at a partition's leader. Here a leader is only the place to which clients are sent, and two
//! gateways can serve the same partition. So the groups' coordinator holds all locks, and they survive a move of the
//! leader.
//!
//! | module | holds |
//! |---|---|
//! | [`sessions`] | which partitions each member fetches from at this gateway |
//! | `calls` | a gateway's requests to the coordinator, and how they travel there |
//! | `coordinating` | the coordinator's answers |
//! | `log` | a partition's ledger, as the state machine sees it |
//! | [`dead_letters`] | writing the records that groups reject or give up to their dead-letter topics |
//! | [`reading`] | the batches of acquired records |

mod calls;
mod coordinating;
pub mod dead_letters;
mod log;
pub mod reading;
pub mod sessions;

pub use calls::{Acquisition, Demand, Wanted};

use crate::access::Authorised;
use crate::groups::coordinator::Coordinator;
use calls::{Call, Forwarder, Reply, Step};
use kafka_protocol::messages::GroupId;
use sessions::Sessions;
use std::sync::Arc;
use waybill_groups::share::{Acknowledgement, Holder, LockError, Unserved};
use waybill_node::coordination::CoordinatorState;
use waybill_node::ledgers::Ledgers;
use waybill_protocol::error::Refusal;
use waybill_tasks::Tasks;
use waybill_types::LedgerId;

/// One gateway's part in the organisation's share groups.
pub struct Shares {
    ledgers: Ledgers,
    groups: Arc<Coordinator>,
    sessions: Sessions,
    forwarder: Forwarder,
    tasks: Tasks,
}

/// A member of a group that the client may read with.
#[derive(Clone)]
pub struct Member {
    /// The share group, which the client is authorised to use.
    pub group: Authorised<GroupId>,
    /// The id that the member has made for itself.
    pub id: Arc<String>,
}

impl Shares {
    /// Begins to answer the organisation's other gateways.
    pub fn start(ledgers: Ledgers, groups: Arc<Coordinator>, sessions_max: usize, tasks: Tasks) -> Arc<Self> {
        let forwarder = Forwarder::start(ledgers.consensus.clone(), groups.state(), &tasks);
        let shares = Arc::new(Shares { ledgers, groups, sessions: Sessions::new(sessions_max), forwarder, tasks });
        calls::answer_siblings(&shares);
        shares
    }

    /// Locks records for a member. It does not wait for records to arrive.
    pub async fn acquire(&self, member: &Member, demand: Demand) -> Result<Acquisition, Refusal> {
        match self.call(member, Step::Acquire(demand)).await? {
            Reply::Acquired(acquisition) => Ok(acquisition),
            _ => Err(Refusal::Internal),
        }
    }

    /// Returns once the acknowledgements are durable, with the error of each partition.
    pub async fn acknowledge(
        &self,
        member: &Member,
        partitions: Vec<(LedgerId, Vec<Acknowledgement>)>,
    ) -> Result<Vec<Option<LockError>>, Refusal> {
        match self.call(member, Step::Acknowledge(partitions)).await? {
            Reply::Acknowledged(errors) => Ok(errors),
            _ => Err(Refusal::Internal),
        }
    }

    /// Gives back the records that were acquired but not delivered. If that fails, their locks expire.
    pub async fn report(&self, member: &Member, partitions: Vec<(LedgerId, Unserved)>) {
        if let Err(refusal) = self.call(member, Step::Report(partitions)).await {
            tracing::debug!(group = member.group.as_str(), ?refusal, "undelivered records stay locked");
        }
    }

    /// Releases what a member has acquired through this gateway. If that fails, the locks expire.
    async fn release(&self, member: &Member) {
        if let Err(refusal) = self.call(member, Step::Release).await {
            tracing::debug!(group = member.group.as_str(), ?refusal, "the records of a share session stay locked");
        }
    }

    async fn call(&self, member: &Member, step: Step) -> Result<Reply, Refusal> {
        let holder = Holder { member_id: member.id.clone(), node: self.ledgers.node };
        let call = Call { group: member.group.to_string(), holder, step };
        let is_elsewhere = matches!(*self.groups.state().borrow(), CoordinatorState::Elsewhere(_));
        match if is_elsewhere { self.forwarder.call(call).await } else { self.answer(call).await } {
            Reply::NoGroup => Err(Refusal::UnknownGroup),
            Reply::Unavailable => Err(Refusal::CoordinatorUnavailable),
            reply => Ok(reply),
        }
    }
}
