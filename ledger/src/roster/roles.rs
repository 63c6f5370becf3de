//! This module holds what the roster keeps about organisations whose role a change has named.
//!
//! Every other organisation is in the core.

use std::collections::BTreeMap;
use std::sync::Arc;
use waybill_types::network::Role;
use waybill_types::{NodeId, OrgId, OrganisationNodes, codec_struct};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Roles {
    named: BTreeMap<OrgId, Named>,
}
codec_struct!(Roles { named });

#[derive(Clone, Debug, PartialEq, Eq)]
struct Named {
    role: Role,
    /// The revision of the last approved change that named its role, or 0.
    approved: u64,
    /// The organisation's nodes after each change to them. The roster's own list of generations covers only the core.
    generations: Arc<Vec<Vec<NodeId>>>,
}
codec_struct!(Named { role, approved, generations });

impl Roles {
    pub fn is_empty(&self) -> bool {
        self.named.is_empty()
    }

    pub fn of(&self, org: &OrgId) -> Role {
        self.named.get(org).map_or(Role::Core, |named| named.role)
    }

    pub fn approved(&self, org: &OrgId) -> u64 {
        self.named.get(org).map_or(0, |named| named.approved)
    }

    pub fn generations_of(&self, org: &OrgId) -> Option<&[Vec<NodeId>]> {
        self.named.get(org).map(|named| &named.generations[..])
    }

    /// Starts to track an organisation, given its generations of nodes so far, unless it is already tracked.
    pub fn begin(&mut self, org: &OrgId, generations: Vec<Vec<NodeId>>) {
        self.named.entry(org.clone()).or_insert(Named {
            role: Role::Core,
            approved: 0,
            generations: generations.into(),
        });
    }

    pub fn note_approved(&mut self, org: &OrgId, revision: u64) {
        if let Some(named) = self.named.get_mut(org) {
            named.approved = revision;
        }
    }

    /// Takes note of an organisation's nodes and role after a change.
    pub fn follow(&mut self, part: &OrganisationNodes, role: Role) {
        let Some(named) = self.named.get_mut(&part.org.id) else { return };
        let nodes: Vec<NodeId> = part.nodes.iter().map(|node| node.id).collect();
        named.role = role;
        if !nodes.is_empty() && named.generations.last() != Some(&nodes) {
            Arc::make_mut(&mut named.generations).push(nodes);
        }
    }
}
