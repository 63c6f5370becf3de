//! Works out which of the viewer's topics lead to which partners, and from which.

use super::Direction;
use crate::viewer::Viewer;
use std::collections::BTreeSet;
use waybill_broker::access::Parties;
use waybill_node::ledgers::Ledgers;
use waybill_node::names::NamedTopic;
use waybill_types::OrgId;

/// A topic that we share with partners, or once did.
pub(super) struct Channel {
    pub named: NamedTopic,
    /// The partners that get what we send there, or did.
    to: BTreeSet<OrgId>,
    /// The partners whose records we get there.
    from: BTreeSet<OrgId>,
}

impl Channel {
    /// Returns the channels that the viewer may see, sorted by name.
    pub fn all(ledgers: &Ledgers, viewer: &Viewer) -> Vec<Self> {
        let channel = |named: NamedTopic| {
            let Parties { mut readers, mut writers } = Parties::of(ledgers, named.topic.id);
            let we_read = readers.remove(&ledgers.org);
            let we_write = writers.remove(&ledgers.org);
            let to = if we_write { readers } else { BTreeSet::new() };
            let from = if we_read { writers } else { BTreeSet::new() };
            Channel { named: viewer.with_full_name(named), to, from }
        };
        let mut all =
            Vec::from_iter(viewer.topics().into_iter().map(channel).filter(|it| it.partners().next().is_some()));
        all.sort_by(|left, right| left.named.name.cmp(&right.named.name));
        all
    }

    /// Lists the channel's partners. One may appear twice.
    pub fn partners(&self) -> impl Iterator<Item = &OrgId> {
        self.to.iter().chain(&self.from)
    }

    pub fn leads(&self, direction: Direction, partner: &OrgId) -> bool {
        if direction == Direction::Sent { self.to.contains(partner) } else { self.from.contains(partner) }
    }
}

/// Returns what these pages call a topic: its owner's name for it. They already say who the partner is.
pub(super) fn label(named: &NamedTopic) -> &str {
    &named.topic.name
}
