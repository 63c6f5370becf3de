//! This module handles rosters that lack the changes of some members, as a hidden member's roster does.
//!
//! Each organisation's own changes have a counter of their own, so they have no gaps in any roster. Removals share one
//! counter, in which a hidden member sees gaps. Because changes may be missing, the total number of changes does not
//! say which of two rosters is newer.

use super::Roster;
use std::collections::BTreeSet;
use waybill_types::network::Role;
use waybill_types::{NetworkChange, OrgId};

/// Which changes a roster may lack. That depends on where it comes from, so it is neither encoded nor compared.
#[derive(Clone, Debug)]
pub(super) enum Extent {
    /// The roster lacks no change, because it is the system ledger's.
    Whole,
    /// The roster may lack the changes of any member, since it comes from a file or a message.
    Unknown,
    /// The roster is this hidden member's, and lacks the changes of the members that it does not know.
    SeenBy(OrgId),
}

impl PartialEq for Extent {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Extent {}

impl Roster {
    /// Returns this roster, made to accept a list of changes that may have gaps, as a hidden member's list does.
    pub fn allowing_gaps(self) -> Self {
        Roster { extent: Extent::Unknown, ..self }
    }

    pub(crate) fn seen_by(self, member: OrgId) -> Self {
        Roster { extent: Extent::SeenBy(member), ..self }
    }

    /// The hidden member whose extract of the system ledger this comes from.
    pub fn viewer(&self) -> Option<&OrgId> {
        if let Extent::SeenBy(member) = &self.extent { Some(member) } else { None }
    }

    /// Whether `other` has a change that this roster should have, and lacks. For a hidden member, only its own and the
    /// core's count.
    pub fn is_behind(&self, other: &Roster) -> bool {
        let Some(member) = self.viewer() else { return self.revision < other.revision };
        self.generations.len() < other.generations.len()
            || other.core().chain([member]).any(|org| self.lacks_changes_of(org, other))
    }

    /// Whether `other` has a later change of this organisation, apart from its removal.
    pub fn lacks_changes_of(&self, org: &OrgId, other: &Roster) -> bool {
        self.own.get(org) < other.own.get(org) || self.roles.approved(org) < other.roles.approved(org)
    }

    /// Whether the changes that come before this one in its numbering may be those of unknown members.
    pub(super) fn may_skip_to(&self, change: &NetworkChange) -> bool {
        !matches!(self.extent, Extent::Whole) && change.role.is_none() && !self.is_own(change)
    }
}

/// Selects the network's changes that every hidden member gets: its own, and those of every organisation that is or was
/// in the core. `founders` is the roster before the first change.
pub fn changes_shown_to(member: &OrgId, founders: &Roster, changes: &[NetworkChange]) -> Vec<NetworkChange> {
    let mut shown: BTreeSet<&OrgId> = founders.organisations().chain([member]).collect();
    let mut present: BTreeSet<&OrgId> = founders.organisations().collect();
    for change in changes {
        let org = &change.part.org.id;
        if change.part.nodes.is_empty() {
            present.remove(org);
            continue;
        }
        let is_newcomer = present.insert(org);
        if change.role.map_or(is_newcomer, |role| role == Role::Core) {
            shown.insert(org);
        }
    }
    changes.iter().filter(|change| shown.contains(&change.part.org.id)).cloned().collect()
}
