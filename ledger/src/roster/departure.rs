//! This module builds the network as an organisation sees it after its removal.
//!
//! In that view its own nodes are the only ones left, and its copy of the system ledger ends at the removal. Its root
//! can still replace its nodes, by changes that are on no ledger and that only those nodes know of.

use super::{Roster, Standing};
use std::collections::BTreeMap;
use std::sync::Arc;
use waybill_types::network::Role;
use waybill_types::{NetworkChange, OrgId, OrganisationNodes, PublicKey, Rules};

/// An organisation's removal, and what its root has changed since.
#[derive(Clone, Debug)]
pub struct Departure {
    /// The network's changes up to the removal, and then the organisation's own.
    pub changes: Vec<NetworkChange>,
    /// The number of leading `changes` that are the network's.
    pub network_changes: usize,
    /// The roster after all of them, in which [we are removed](Roster::are_we_removed).
    pub roster: Roster,
}

impl Departure {
    /// Looks for the removal of `org` in `changes`, which begin at the network's founding, and verifies them. Returns
    /// `None` unless they remove `org` and do not admit it again.
    pub fn find(founders: Roster, org: &OrgId, changes: &[NetworkChange]) -> Option<Self> {
        let removes = |change: &NetworkChange| change.part.org.id == *org && change.part.nodes.is_empty();
        let (until_removal, later) = changes.split_at(changes.iter().rposition(removes)? + 1);
        let mut network = founders.allowing_gaps();
        if !until_removal.iter().all(|change| network.try_apply(change)) {
            return None;
        }
        let mut roster = network.alone(org)?;
        let mut kept = until_removal.to_vec();
        for change in later {
            if !network.try_apply(change) && roster.try_apply(change) {
                kept.push(change.clone());
            }
        }
        network.part(org).is_none().then_some(Departure { changes: kept, network_changes: until_removal.len(), roster })
    }
}

/// The last nodes of each organisation that has been removed.
///
/// They can be learned only by applying the changes, so they are neither encoded nor compared.
#[derive(Clone, Debug, Default)]
pub(super) struct Former(BTreeMap<OrgId, Arc<OrganisationNodes>>);

impl Former {
    pub fn note(&mut self, org: &OrgId, last: Option<Arc<OrganisationNodes>>) {
        match last {
            Some(last) => self.0.insert(org.clone(), last),
            None => self.0.remove(org),
        };
    }
}

impl PartialEq for Former {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Former {}

impl Roster {
    /// Returns the roster that a removed organisation works with: it has its last nodes, all other organisations have
    /// left, and there is no core. Returns `None` unless `org` is known to have been removed.
    pub fn alone(&self, org: &OrgId) -> Option<Roster> {
        let ours = self.former.0.get(org)?;
        let unrecorded = vec![ours.clone()];
        let mut alone = Roster { former: Former::default(), standing: Standing::Removed, unrecorded, ..self.clone() };
        for part in alone.parts.values_mut() {
            *part = Arc::new(OrganisationNodes { org: part.org.clone(), nodes: Vec::new() });
        }
        alone.parts.insert(org.clone(), ours.clone());
        alone.roles.begin(org, self.generations_of(org));
        alone.roles.follow(ours, Role::Member);
        alone.derive();
        Some(alone)
    }

    /// Returns whether our organisation has been removed from the network. Such a roster comes from
    /// [`alone`](Self::alone).
    pub fn are_we_removed(&self) -> bool {
        self.standing == Standing::Removed
    }

    /// Whether an organisation was in the network, and is not any more.
    pub fn has_left(&self, org: &OrgId) -> bool {
        self.has_known(org) && self.part(org).is_none()
    }

    /// The removed organisation that had this root key.
    pub fn removed_with_root(&self, root: PublicKey) -> Option<&OrgId> {
        self.former.0.iter().find(|(_, part)| part.org.root_key == root).map(|(org, _)| org)
    }

    /// Applies a change if it is valid, and returns whether it was. A removed organisation's roster accepts only that
    /// organisation's own changes.
    fn try_apply(&mut self, change: &NetworkChange) -> bool {
        let is_valid = match self.are_we_removed() {
            true => self.is_own(change) && self.check_under(Rules::NEWEST, change).is_ok(),
            false => self.check(change).is_ok(),
        };
        if is_valid {
            self.apply(change);
        }
        is_valid
    }
}
