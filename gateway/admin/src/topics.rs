//! Describes a topic for the web page and `waybill topic`, from this node's ledgers.

use std::collections::BTreeSet;
use waybill_broker::broker::Broker;
use waybill_ledger::state_machine::{Ordering, SystemState, Topic};
use waybill_node::health::InSync;
use waybill_node::ledgers::Ledgers;
use waybill_protocol::text::size;
use waybill_types::access::PartnerOperation;
use waybill_types::{LedgerId, OrgId};

/// Throughput is the mean over this many seconds.
pub const RECENT_SECONDS: u64 = 60;

/// The size and recent throughput of partitions. The figures come from the ledgers, so they cover all writers and are
/// the same on every node.
#[derive(Default)]
pub struct Usage {
    /// The size of the retained batches, wherever they are stored.
    pub stored_bytes: u64,
    /// The bytes written in the last [`RECENT_SECONDS`].
    pub recent_bytes: u64,
    /// The records written in the same period as `recent_bytes`.
    pub recent_records: u64,
    /// Whether a ledger cannot be read, so that the other figures are too low.
    pub is_unreadable: bool,
    /// How many of the partitions this node does not follow. The other figures leave them out.
    pub partitions_elsewhere: usize,
}

/// Whether a producer of our organisation with `acks=all` could write to a partition at this node.
#[derive(PartialEq, Eq)]
pub enum Writability {
    /// The producer's batches would be accepted.
    Writable,
    /// The owner does not let us write.
    ReadOnly,
    /// The node has no replica of the partition.
    NotHere,
    /// A failure or a hold prevents writing, and the text says which.
    Blocked(String),
}

impl Usage {
    /// The sum over these partitions.
    pub fn of(node: &Ledgers, ledgers: impl IntoIterator<Item = LedgerId>) -> Self {
        let mut sum = Usage::default();
        let since_ms = node.now_ms().saturating_sub(RECENT_SECONDS * 1000);
        for ledger in ledgers {
            let Some(replica) = node.consensus.replica(ledger) else {
                sum.partitions_elsewhere += 1;
                continue;
            };
            match replica.reader.log_bytes().and_then(|stored| Ok((stored, replica.reader.sent_since(since_ms)?))) {
                Ok((stored, (records, bytes))) => {
                    sum.stored_bytes += stored;
                    sum.recent_records += records;
                    sum.recent_bytes += bytes;
                }
                Err(error) => {
                    tracing::error!(ledger = %replica.ledger, %error, "the size of a partition cannot be read");
                    sum.is_unreadable = true;
                }
            }
        }
        sum
    }

    /// The stored size in words.
    pub fn stored(&self) -> String {
        stored_size(self.stored_bytes, self.is_unreadable, self.partitions_elsewhere)
    }
}

/// A stored size in words. It is unknown, or too low, if a ledger cannot be read or is not on this node.
pub fn stored_size(bytes: u64, is_unreadable: bool, partitions_elsewhere: usize) -> String {
    match (bytes, partitions_elsewhere) {
        _ if is_unreadable => "UNREADABLE".to_owned(),
        (_, 0) => size(bytes),
        (0, _) => "unknown".to_owned(),
        _ => format!("at least {}", size(bytes)),
    }
}

impl Writability {
    /// Determines whether one of a topic's partitions can be written.
    pub fn of(broker: &Broker, topic: &Topic, ledger: LedgerId, in_sync: &InSync) -> Self {
        let Broker { ledgers, reconciler, .. } = broker;
        let Some(replica) = ledgers.consensus.replica(ledger) else { return Writability::NotHere };
        Writability::Blocked(if replica.progress().borrow().halted {
            "this node's replica has halted".to_owned()
        } else if let Some(stall) = in_sync.stall(&replica) {
            format!("waits for {}", stall.waits_for)
        } else if !topic.allows(&ledgers.org, PartnerOperation::Write, ledgers.now_ms()) {
            return Writability::ReadOnly;
        } else if topic.is_held(&ledgers.org, PartnerOperation::Write) {
            format!("{} has put our writes on hold", topic.owner)
        } else if reconciler.as_ref().is_some_and(|it| it.lacks_copies(&topic.policy.settings)) {
            "too few of our nodes are up for acks=all".to_owned()
        } else {
            return Writability::Writable;
        })
    }

    /// Describes the state in a few words.
    pub fn name(&self) -> &'static str {
        match self {
            Writability::Writable => "writable",
            Writability::ReadOnly => "read-only for us",
            Writability::NotHere => "not on this node",
            Writability::Blocked(_) => "cannot be written",
        }
    }

    /// Why it is blocked, if it is.
    pub fn obstacle(&self) -> Option<&str> {
        if let Writability::Blocked(why) = self { Some(why) } else { None }
    }
}

/// Returns the organisations besides the owner that are currently granted `operation`.
pub fn partners<'a>(
    system: &'a SystemState,
    topic: &'a Topic,
    operation: PartnerOperation,
    now_ms: u64,
) -> impl Iterator<Item = &'a OrgId> {
    system.roster().organisations().filter(move |org| **org != topic.owner && topic.grants(org, operation, now_ms))
}

/// Describes the topic's ordering setting, and who actually sequences the topic.
pub fn ordering(ledgers: &Ledgers, topic: &Topic) -> String {
    let global = ledgers.consensus.global();
    let system = ledgers.system();
    let replicas: Vec<_> = topic.ledgers().filter_map(|ledger| global.membership_of(ledger)).collect();
    let alone = replicas.iter().filter(|replicas| replicas.is_of_one_organisation()).count();
    let setting = Ordering::of(&topic.policy.settings).unwrap_or_default();
    match replicas.first().and_then(|replicas| replicas.members.first()) {
        None => setting.to_string(),
        Some(_) if alone == 0 => {
            let agreed = topic.parties().filter(|org| system.has_consented(topic.id, org));
            let agreed: BTreeSet<_> =
                agreed.map(|org| format!("; {org} has agreed that its owner may do so alone")).collect();
            format!("{setting}: several organisations sequence it{}", String::from_iter(agreed))
        }
        Some(_) if alone < replicas.len() => {
            format!("{setting}: one organisation alone sequences {alone} of its partitions")
        }
        Some(member) if topic.is_at_home() => {
            format!("{setting}: {} sequences it, and nobody else knows of it", member.org)
        }
        Some(member) if setting != Ordering::Owner && system.orderers(topic).nth(3).is_none() => {
            format!("{setting}: {} sequences it alone, since fewer than four organisations can sequence it", member.org)
        }
        Some(member) => format!("{setting}: {} sequences it alone", member.org),
    }
}
