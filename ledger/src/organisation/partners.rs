//! This module stores each partner's budget, which limits how much that partner can make our nodes hold.
//!
//! It also records which partners' topics we use or have dropped.

use super::Organisation;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use waybill_types::{NodeId, OrgId, TopicId, codec_enum, codec_struct};

/// The default budget for copies of one partner's batches, at each node.
pub const BYTES_DEFAULT: u64 = 100_000_000_000;
/// The default budget for partitions of one partner's topics. That many partitions take about 100 MB of memory.
pub const PARTITIONS_DEFAULT: u32 = 1_000;

/// What an organisation's ledger records about its partners. Which partners it accepts is recorded on the system ledger
/// instead, where senders can see it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Partners {
    /// The budgets that operators have set.
    pub limits: BTreeMap<OrgId, Limit>,
    /// For each partner, the most bytes that any of our nodes stored when budgets came into force.
    at_upgrade: BTreeMap<OrgId, u64>,
    /// The nodes that have reported how many bytes they stored when budgets came into force.
    pub measured: BTreeSet<NodeId>,
    /// Partners' topics that our clients have read or written. All our nodes follow them, whatever the budget.
    pub used: BTreeSet<TopicId>,
    /// Partners' topics of which no node keeps copies for as long as we are not a party to them.
    pub dropped: BTreeSet<TopicId>,
}
codec_struct!(Partners { limits, at_upgrade, measured, used, dropped });

/// A partner's budget, as far as it differs from the default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Limit {
    /// Bytes of its batches that each node stores.
    pub bytes: Option<u64>,
    /// Partitions of its topics that our nodes follow before a client uses them.
    pub partitions: Option<u32>,
}
codec_struct!(Limit { bytes, partitions });

/// A change of [`Partners`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PartnerChange {
    /// Sets those parts of a budget that are given.
    Limit((OrgId, Limit)),
    /// Returns a budget to the default.
    Reset(OrgId),
    /// Reports how many bytes a node stored of each partner when budgets came into force. Only a node's first report
    /// counts.
    Measured((NodeId, BTreeMap<OrgId, u64>)),
    /// Clients have used these topics.
    Use(BTreeSet<TopicId>),
    /// The copies of these topics must go.
    Drop(BTreeSet<TopicId>),
    /// These topics are wanted again.
    Keep(BTreeSet<TopicId>),
}
codec_enum!(PartnerChange { 1 => Limit(it), 2 => Reset(it), 3 => Measured(it), 4 => Use(it), 5 => Drop(it), 6 => Keep(it) });

impl Organisation {
    /// Returns the budgets, and the partners' topics that are used or dropped. A later change copies them, so the
    /// caller's view stays as it is.
    pub fn partners(&self) -> Arc<Partners> {
        self.state.read().partners.clone()
    }
}

impl Partners {
    /// Returns a partner's budget in bytes. Unless an operator has set one, it is at least twice what we stored of that
    /// partner when budgets came into force.
    pub fn bytes_max(&self, partner: &OrgId) -> u64 {
        let default = self.at_upgrade.get(partner).map_or(0, |bytes| bytes.saturating_mul(2)).max(BYTES_DEFAULT);
        self.limits.get(partner).and_then(|limit| limit.bytes).unwrap_or(default)
    }

    /// A partner's budget of partitions.
    pub fn partitions_max(&self, partner: &OrgId) -> u32 {
        self.limits.get(partner).and_then(|limit| limit.partitions).unwrap_or(PARTITIONS_DEFAULT)
    }

    pub(super) fn apply(&mut self, change: PartnerChange) {
        match change {
            PartnerChange::Limit((partner, Limit { bytes, partitions })) => {
                let limit = self.limits.entry(partner).or_default();
                *limit = Limit { bytes: bytes.or(limit.bytes), partitions: partitions.or(limit.partitions) };
            }
            PartnerChange::Reset(partner) => _ = self.limits.remove(&partner),
            PartnerChange::Measured((node, stored)) => {
                if self.measured.insert(node) {
                    for (partner, bytes) in stored {
                        let most = self.at_upgrade.entry(partner).or_default();
                        *most = bytes.max(*most);
                    }
                }
            }
            PartnerChange::Use(topics) => self.used.extend(topics),
            PartnerChange::Drop(topics) => self.dropped.extend(topics),
            PartnerChange::Keep(topics) => self.dropped.retain(|topic| !topics.contains(topic)),
        }
    }

    pub(super) fn forget(self: &mut Arc<Self>, deleted: TopicId) {
        if self.used.contains(&deleted) || self.dropped.contains(&deleted) {
            let partners = Arc::make_mut(self);
            partners.used.remove(&deleted);
            partners.dropped.remove(&deleted);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::organisation::Command;
    use waybill_types::Codec;

    #[test]
    fn a_budget_is_what_was_set_or_else_above_what_the_partner_had_at_the_upgrade_and_survives_a_snapshot() {
        let ledger = Organisation::new(1).unwrap();
        let globex = OrgId::new("globex").unwrap();
        let after = |change| {
            ledger.apply(&Command::Partners(change).to_bytes());
            let copy = Organisation::new(1).unwrap();
            copy.install(&ledger.snapshot()).unwrap();
            (copy.partners().bytes_max(&globex), copy.partners().partitions_max(&globex))
        };
        let measured = |node, bytes| PartnerChange::Measured((NodeId(node), [(globex.clone(), bytes)].into()));
        let limit = |bytes, partitions| PartnerChange::Limit((globex.clone(), Limit { bytes, partitions }));
        assert_eq!(after(measured(1, 5)), (BYTES_DEFAULT, PARTITIONS_DEFAULT));
        assert_eq!(after(measured(2, 3 * BYTES_DEFAULT)).0, 6 * BYTES_DEFAULT);
        assert_eq!(after(measured(2, 6 * BYTES_DEFAULT)).0, 6 * BYTES_DEFAULT);
        assert_eq!(after(limit(Some(7), None)), (7, PARTITIONS_DEFAULT));
        assert_eq!(after(limit(None, Some(0))), (7, 0));
        assert_eq!(after(PartnerChange::Reset(globex.clone())), (6 * BYTES_DEFAULT, PARTITIONS_DEFAULT));
    }
}
