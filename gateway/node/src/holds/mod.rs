//! A hold lets a topic's owner pause a partner's pulls, writes or both, until it releases or revokes the partner.
//!
//! Batches that a contract quarantines are a different matter: see
//! [`contracts::quarantine`](crate::contracts::quarantine).
//!
//! ```text
//! operator or alert -> system ledger -> every sender's connector refuses the partner's pulls
//!                                    -> each partition's configuration -> its state machine rejects the partner's
//!                                    batches and claims
//!                                    -> the partner's own gateways tell their clients to try again
//! ```
//!
//! Only the last step relies on the partner. This module also says who may pull ahead of consumers, because a hold on
//! pulls is of use only where no partner does that.

mod commands;
mod error;
mod on_alert;

pub use commands::{place, release, revoke};
pub use error::HoldError;
pub use on_alert::run;
pub use waybill_types::holds::HoldScope;

use crate::ledgers::Ledgers;
use crate::participation;
use std::sync::Arc;
use waybill_consensus::node::Node;
use waybill_consensus::replica::ReplicaHandle;
use waybill_ledger::global::StoreError;
use waybill_ledger::state_machine::Topic;
use waybill_types::access::PartnerOperation;
use waybill_types::entry::Config;
use waybill_types::{LedgerId, Offset, OrgId};

/// The refusal under rules that know no holds.
pub const NEEDS_NEWER_RULES: &str =
    "lazy topics and holds on partners need rules that the network does not follow yet: see `waybill network rules`";

/// A hold that is in force.
#[derive(Clone, Debug)]
pub struct Held {
    /// The topic, whose owner has placed the hold.
    pub topic: Arc<Topic>,
    /// The partner that is on hold.
    pub partner: OrgId,
    /// What is paused.
    pub scope: HoldScope,
    /// The owner's reason.
    pub reason: String,
    /// When it was placed or last widened, in milliseconds since 1970.
    pub since_ms: u64,
}

/// How far a partner already has a partition's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
pub struct Reach {
    /// The partition's number.
    pub partition: u32,
    /// The highest offset that the partner was served or has signed for. It may have skipped lower offsets.
    pub last_offset: Option<Offset>,
    /// The offset that the partition's next record gets, or `None` if this node does not follow it.
    pub end_offset: Option<Offset>,
}

/// The holds that our organisation has placed and those placed on it, newest first.
pub fn list(ledgers: &Ledgers) -> Vec<Held> {
    let mut listed = Vec::new();
    // A schema topic only repeats the holds of the topic that it describes.
    for topic in
        ledgers.system().topics().filter(|topic| waybill_ledger::state_machine::described_by(&topic.name).is_none())
    {
        let ours = topic.holds().filter(|(partner, _)| topic.owner == ledgers.org || **partner == ledgers.org);
        listed.extend(ours.map(|(partner, hold)| Held {
            topic: topic.clone(),
            partner: partner.clone(),
            scope: hold.scope,
            reason: hold.reason.clone(),
            since_ms: hold.since_ms,
        }));
    }
    listed.sort_by_key(|held| std::cmp::Reverse(held.since_ms));
    listed
}

/// How far a partner has each partition of a topic, by certified evidence. Reads from the disk.
pub fn reach(ledgers: &Ledgers, topic: &Topic, partner: &OrgId) -> Result<Vec<Reach>, StoreError> {
    let node = &ledgers.consensus;
    let of_partition = |ledger: LedgerId| {
        let last_offset = node.global().last_obtained(ledger, partner)?;
        let end_offset = node.replica(ledger).map(|replica| replica.reader.log_end_offset());
        Ok(Reach { partition: ledger.partition, last_offset, end_offset })
    };
    topic.ledgers().map(of_partition).collect()
}

/// Whether a hold pauses an organisation's operation on a partition. It begins as soon as the system ledger has it, and
/// lasts until the partition's state machine has the release, too.
pub fn pauses(topic: &Topic, config: &Config, org: &OrgId, operation: PartnerOperation) -> bool {
    topic.is_held(org, operation) || config.is_held(org, operation)
}

/// Whether the owner of this partition has paused our pulls.
pub fn pauses_our_pulls(node: &Node, replica: &ReplicaHandle) -> bool {
    let system = node.global().system();
    let config = replica.reader.config();
    let known = system.topic(replica.ledger.topic).zip(config);
    known.is_some_and(|(topic, config)| pauses(topic, &config, node.org(), PartnerOperation::Read))
}

/// Whether we are a partner on a lazy topic. An owner always pulls what partners write to its topic.
pub fn pulls_lazily(node: &Node, ledger: LedgerId) -> bool {
    node.global().system().topic(ledger.topic).is_some_and(|topic| topic.owner != *node.org() && topic.is_lazy())
}

/// Whether we may pull others' batches that no consumer has asked for, as far as their senders [have
/// room](waybill_connector::Tally::has_room).
pub fn pulls_ahead(node: &Node, replica: &ReplicaHandle) -> bool {
    participation::reads(node, replica) && !pulls_lazily(node, replica.ledger) && !pauses_our_pulls(node, replica)
}
