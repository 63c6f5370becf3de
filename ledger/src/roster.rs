//! This module tracks the network's organisations and nodes, from the genesis through every change.
//!
//! A change is authorised only by signatures of root keys, which are kept offline. It does not matter which node
//! submits it.
//!
//! | change | required signatures |
//! |---|---|
//! | an organisation joins | its own root, and more than [`Founding::approval_percent`] of the core |
//! | it changes its nodes, keys or addresses | its own root, with the key that the network knows so far |
//! | a member gains nodes | its own root |
//! | it gains nodes in the core | the same as for joining, because each node votes in the global ledger's Raft group |
//! | it enters or leaves the core | the same as for joining |
//! | a member becomes a voter, or the reverse | its own root |
//! | it leaves | more than that same share of the core; if it is in the core, its own signature counts like any other |
//!
//! The same roster is maintained by the system ledger's state machine, by every reader of that ledger, and in the file
//! that a new node starts from ([`Agreement`](crate::genesis::Agreement)).

mod departure;
mod partial;
mod replays;
mod roles;
mod standing;

pub use departure::Departure;
pub use partial::changes_shown_to;
pub use standing::Standing;

use crate::full_name::FullName;
use departure::Former;
use partial::Extent;
use roles::Roles;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use waybill_types::address::check_addresses;
use waybill_types::codec::{Codec, DecodeError, Reader};
use waybill_types::network::{Founding, Role};
use waybill_types::{
    Digest, Member, Membership, NetworkChange, NodeEntry, NodeId, OrgId, OrganisationNodes, PublicKey, Rules,
};

/// How many organisations a network can have at a time. Before rules 0.4, those that have left count too.
pub fn organisations_max(rules: Rules) -> usize {
    if rules.fit_large_networks() { 4096 } else { 1024 }
}

/// How many organisations a network can have over its whole life. Their names and roots are remembered, since they stay
/// on ledgers.
pub const ORGANISATIONS_EVER_MAX: usize = 32_768;
/// The size of the core beyond which a change that names the role `Core` is refused. A core that has grown by changes
/// without a role may be larger.
pub const CORE_MAX: usize = 7;
/// How many nodes an organisation can have at a time.
pub const NODES_PER_ORGANISATION_MAX: usize = 64;
/// How many nodes an organisation can ever have had. Their ids are remembered, since they are never reassigned.
pub const NODES_EVER_PER_ORGANISATION_MAX: usize = 1024;
/// The longest CA certificate, in bytes.
pub const CERTIFICATE_BYTES_MAX: usize = 8192;

/// The revisions of approved changes that name a role start above this number.
///
/// That keeps them apart from the revisions of an organisation's own changes. If the two overlapped, an approved change
/// that added a node could be replayed after a later addition, and pass as the organisation's own change that removes
/// the later node.
const ROLE_REVISIONS_AFTER: u64 = 1_000_000_000;
/// Flag in the encoded revision. Without roles, a roster is encoded as under rules 0.1.
const ROLES_FOLLOW: u64 = 1 << 63;

/// Why a change to the network is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// The change's revision is wrong: the network has changed since it was signed, or an earlier change is still
    /// missing.
    #[error("it is change {found} of its kind, and the next one is {next}: it must be made and signed again")]
    Stale {
        /// The change's revision.
        found: u64,
        /// The expected revision.
        next: u64,
    },
    /// The change describes the organisation in a way that is not valid.
    #[error("{0}")]
    Invalid(String),
    /// Required signatures are missing.
    #[error("{missing} more must sign it, of: {}", names(of))]
    NotApproved {
        /// How many more are needed.
        missing: usize,
        /// The organisations that have not signed.
        of: Vec<OrgId>,
    },
}

/// The signatures that a change still needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissingSignatures {
    /// Whether the organisation that it is about must sign.
    pub own: bool,
    /// How many others must sign.
    pub others: usize,
    /// The organisations of the core that could still sign.
    pub of: Vec<OrgId>,
}

fn names(orgs: &[OrgId]) -> String {
    orgs.iter().map(OrgId::as_str).collect::<Vec<_>>().join(", ")
}

/// The organisations and nodes of a network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Roster {
    founding: Digest,
    approval_percent: u8,
    revision: u64,
    /// The number of changes that needed other organisations' approval.
    approved: u64,
    /// The number of changes that each organisation made alone.
    own: BTreeMap<OrgId, u64>,
    /// Every organisation that was ever a member. One without nodes has left.
    parts: BTreeMap<OrgId, Arc<OrganisationNodes>>,
    /// The organisation of every current or former node.
    owners: BTreeMap<NodeId, OrgId>,
    /// The core's nodes after each change that added or removed some, starting with the founders.
    generations: Vec<Vec<NodeId>>,
    roles: Roles,
    /// Derived: the current nodes, in ascending order.
    members: Vec<Member>,
    /// Derived: the core, in ascending order.
    core: Vec<OrgId>,
    former: Former,
    extent: Extent,
    standing: Standing,
    /// See [`unrecorded_parts`](Self::unrecorded_parts).
    unrecorded: Vec<Arc<OrganisationNodes>>,
}

impl Roster {
    /// The roster at the network's founding.
    pub fn new(founding: &Founding) -> Self {
        let mut roster = Roster {
            founding: founding.digest(),
            approval_percent: founding.approval_percent,
            revision: 0,
            approved: 0,
            own: BTreeMap::new(),
            parts: founding.parts.iter().map(|part| (part.org.id.clone(), Arc::new(part.clone()))).collect(),
            owners: BTreeMap::new(),
            generations: Vec::new(),
            roles: Roles::default(),
            members: Vec::new(),
            core: Vec::new(),
            former: Former::default(),
            extent: Extent::Whole,
            standing: Standing::Recorded,
            unrecorded: Vec::new(),
        };
        roster.derive();
        roster
    }

    /// The number of changes so far.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// The organisations with their nodes, in ascending order.
    pub fn parts(&self) -> impl Iterator<Item = &OrganisationNodes> {
        self.parts.values().map(Arc::as_ref).filter(|part| !part.nodes.is_empty())
    }

    /// The organisations, in ascending order.
    pub fn organisations(&self) -> impl Iterator<Item = &OrgId> {
        self.parts().map(|part| &part.org.id)
    }

    /// The role of an organisation that is in the network.
    pub fn role(&self, org: &OrgId) -> Option<Role> {
        self.part(org).map(|_| self.roles.of(org))
    }

    /// Whether an organisation is in the core.
    pub fn is_core(&self, org: &OrgId) -> bool {
        self.core.binary_search(org).is_ok()
    }

    /// Whether an organisation is in the network, and outside the core.
    pub fn is_member(&self, org: &OrgId) -> bool {
        self.role(org).is_some_and(|role| role != Role::Core)
    }

    /// Whether an organisation is in the network with this root key.
    pub fn has_root(&self, org: &OrgId, root: PublicKey) -> bool {
        self.part(org).is_some_and(|part| part.org.root_key == root)
    }

    /// The root key of an organisation that is in the network, or ever was. Its name stays reserved for that root.
    pub fn last_root(&self, org: &OrgId) -> Option<PublicKey> {
        self.parts.get(org).map(|part| part.org.root_key)
    }

    /// The organisations of the core, in ascending order.
    pub fn core(&self) -> impl Iterator<Item = &OrgId> {
        self.core.iter()
    }

    /// Returns the organisations that may have a newer copy of the system ledger than `org`, and must therefore be
    /// heard before `org` re-creates that ledger. They are the rest of the core or, if `org` is the whole core, all
    /// other organisations.
    pub fn must_be_heard<'a>(&'a self, org: &'a OrgId) -> impl Iterator<Item = &'a OrgId> {
        let is_alone = self.core().all(|other| other == org);
        self.organisations().filter(move |other| *other != org && (is_alone || self.is_core(other)))
    }

    /// All organisations, including those that have left, in ascending order.
    pub fn organisations_ever(&self) -> impl Iterator<Item = &OrgId> {
        self.parts.keys()
    }

    /// Whether an organisation is in the network, or ever was.
    pub fn has_known(&self, org: &OrgId) -> bool {
        self.parts.contains_key(org)
    }

    /// Reads a text as a topic's full name, provided that its owner is in the network, or ever was.
    pub fn full_name(&self, text: &str) -> Option<FullName> {
        FullName::parse(text).filter(|full| self.has_known(&full.owner))
    }

    /// An organisation with its nodes.
    pub fn part(&self, org: &OrgId) -> Option<&OrganisationNodes> {
        self.parts.get(org).map(Arc::as_ref).filter(|part| !part.nodes.is_empty())
    }

    /// The nodes of an organisation, in ascending order.
    pub fn nodes_of(&self, org: &OrgId) -> &[NodeEntry] {
        self.part(org).map_or(&[], |part| &part.nodes)
    }

    /// Every node with its key, in ascending order.
    pub fn members(&self) -> &[Member] {
        &self.members
    }

    /// How many of these replicas are still in the network.
    pub fn count_among(&self, replicas: &Membership) -> usize {
        replicas.members.iter().filter(|member| self.member(member.node).is_some()).count()
    }

    /// Returns whether these replicas all belonged to one organisation, and too few of them are still in the network
    /// for a quorum.
    pub fn has_lost(&self, replicas: &Membership) -> bool {
        replicas.is_of_one_organisation() && self.count_among(replicas) < replicas.quorum()
    }

    /// A node of the network.
    pub fn member(&self, node: NodeId) -> Option<&Member> {
        let place = self.members.binary_search_by_key(&node, |member| member.node).ok()?;
        self.members.get(place)
    }

    /// A node's entry, as its organisation published it.
    pub fn node(&self, node: NodeId) -> Option<&NodeEntry> {
        self.part(&self.member(node)?.org)?.nodes.iter().find(|entry| entry.id == node)
    }

    /// The organisation of a current or former node. Node ids are never reassigned.
    pub fn owner(&self, node: NodeId) -> Option<&OrgId> {
        self.owners.get(&node)
    }

    /// The core's nodes after each change that added or removed some, starting with the founders.
    pub fn generations(&self) -> &[Vec<NodeId>] {
        &self.generations
    }

    /// Whether a node is or was one of the core's.
    pub fn was_in_core(&self, node: NodeId) -> bool {
        self.generations.iter().any(|nodes| nodes.contains(&node))
    }

    /// Returns an organisation's nodes after each change that added or removed some. Changes that left it without nodes
    /// are omitted.
    pub fn generations_of(&self, org: &OrgId) -> Vec<Vec<NodeId>> {
        if let Some(generations) = self.roles.generations_of(org) {
            return generations.to_vec();
        }
        let own = |nodes: &Vec<NodeId>| nodes.iter().copied().filter(|node| self.owner(*node) == Some(org)).collect();
        let mut generations: Vec<Vec<NodeId>> = self.generations.iter().map(own).collect();
        generations.retain(|nodes| !nodes.is_empty());
        generations.dedup();
        generations
    }

    /// An unsigned change that sets an organisation and its nodes to `part`. It keeps its role, and a newcomer joins
    /// the core.
    pub fn change_to(&self, part: OrganisationNodes) -> NetworkChange {
        self.numbered(NetworkChange { revision: 0, part, role: None, consents: Vec::new() })
    }

    /// Returns an unsigned change that also sets the organisation's role. It stays valid whatever other organisations
    /// change before it is submitted.
    pub fn change_with_role(&self, part: OrganisationNodes, role: Role) -> NetworkChange {
        self.numbered(NetworkChange { revision: 0, part, role: Some(role), consents: Vec::new() })
    }

    fn numbered(&self, change: NetworkChange) -> NetworkChange {
        NetworkChange { revision: self.next_of(&change), ..change }
    }

    /// An unsigned change that removes an organisation.
    pub fn change_without(&self, org: &OrgId) -> Option<NetworkChange> {
        let part = OrganisationNodes { nodes: Vec::new(), ..self.part(org)?.clone() };
        Some(self.change_to(part))
    }

    /// Whether the organisation can make this change without approval.
    fn is_own(&self, change: &NetworkChange) -> bool {
        let org = &change.part.org.id;
        let nodes = change.part.nodes.len();
        match (self.role(org), self.role_after(change)) {
            (Some(Role::Core), Role::Core) => (1..=self.nodes_of(org).len()).contains(&nodes),
            (Some(Role::Member | Role::Voter), Role::Member | Role::Voter) => nodes > 0,
            _ => false,
        }
    }

    fn role_after(&self, change: &NetworkChange) -> Role {
        change.role.or(self.role(&change.part.org.id)).unwrap_or(Role::Core)
    }

    fn next_of(&self, change: &NetworkChange) -> u64 {
        let org = &change.part.org.id;
        1 + match change.role {
            _ if self.is_own(change) => self.own.get(org).copied().unwrap_or(0),
            Some(_) => self.roles.approved(org).max(ROLE_REVISIONS_AFTER),
            None => self.approved,
        }
    }

    /// The digest that root keys sign.
    pub fn to_sign(&self, change: &NetworkChange) -> Digest {
        change.signed(&self.founding)
    }

    /// The digest that binds what roots sign to this network.
    pub fn founding_digest(&self) -> Digest {
        self.founding
    }

    /// Checks that a change is valid and fully signed in the current state. It may have been made under any rules.
    pub fn check(&self, change: &NetworkChange) -> Result<(), ChangeError> {
        self.check_content(Rules::NEWEST, change)?;
        self.check_signatures(change)
    }

    /// Like [`check`](Self::check), in a network that follows these rules.
    pub fn check_under(&self, rules: Rules, change: &NetworkChange) -> Result<(), ChangeError> {
        self.check_content(rules, change)?;
        if !rules.know_members() && (change.role.is_some() || !change.part.nodes.iter().all(NodeEntry::is_reachable)) {
            return Err(ChangeError::Invalid(format!(
                "roles, and nodes without an address, need rules 0.3, and {rules} are in force: see `waybill network rules`"
            )));
        }
        self.check_replay(rules, change)?;
        self.check_signatures(change)
    }

    fn check_signatures(&self, change: &NetworkChange) -> Result<(), ChangeError> {
        let invalid = |reason: &str| Err(ChangeError::Invalid(reason.into()));
        // Verifying signatures is expensive, so bound their number first.
        if !change.consents.is_sorted_by(|left, right| left.0 < right.0) || change.consents.len() > self.parts.len() + 1
        {
            return invalid("its signatures are repeated or not in the order of organisations");
        }
        let signed = self.to_sign(change);
        let valid = |(org, signature): &(OrgId, _)| {
            let root = self.root_of(org, change);
            root.is_some_and(|root| crate::signatures::verify(&root, &signed.0, signature))
        };
        if !change.consents.iter().all(valid) {
            return invalid("a signature is not that of its organisation's root");
        }
        match self.missing_signatures(change) {
            MissingSignatures { own: true, .. } => {
                Err(ChangeError::NotApproved { missing: 1, of: vec![change.part.org.id.clone()] })
            }
            MissingSignatures { others: 0, .. } => Ok(()),
            MissingSignatures { others, of, .. } => Err(ChangeError::NotApproved { missing: others, of }),
        }
    }

    /// Who must still sign a change. The signatures that it has are not verified here.
    pub fn missing_signatures(&self, change: &NetworkChange) -> MissingSignatures {
        let mut signers: BTreeSet<&OrgId> = change.consents.iter().map(|(org, _)| org).collect();
        // Count the organisation's own required signature as given. If it is in the core, that signature counts towards
        // the majority too, and must not be asked for twice.
        let own = !change.part.nodes.is_empty() && signers.insert(&change.part.org.id);
        if self.is_own(change) {
            return MissingSignatures { own, others: 0, of: Vec::new() };
        }
        let (approving, of): (Vec<OrgId>, Vec<OrgId>) = self.core().cloned().partition(|org| signers.contains(org));
        MissingSignatures { own, others: self.approvals_needed().saturating_sub(approving.len()), of }
    }

    /// How many organisations of the core make a decision.
    pub fn approvals_needed(&self) -> usize {
        (self.core.len() * usize::from(self.approval_percent) / 100 + 1).min(self.core.len())
    }

    /// Returns whether the only changes since an earlier roster are that new organisations have joined as plain
    /// members.
    pub(crate) fn only_adds_members_to(&self, earlier: &Roster) -> bool {
        let mut known = earlier.parts.iter().peekable();
        let is_kept_or_new = |(org, part): (&OrgId, &Arc<OrganisationNodes>)| match known.next_if(|it| it.0 == org) {
            Some((_, before)) => before == part,
            None => self.role(org) == Some(Role::Member),
        };
        // A change of role alone shows only in the revision.
        self.revision + earlier.parts.len() as u64 == earlier.revision + self.parts.len() as u64
            && self.standing == earlier.standing
            && self.parts.iter().all(is_kept_or_new)
            && known.next().is_none()
    }

    /// Applies a change that has passed [`check`](Self::check).
    pub fn apply(&mut self, change: &NetworkChange) {
        self.revision += 1;
        let org = &change.part.org.id;
        let role = self.role_after(change);
        let is_own = self.is_own(change);
        if change.role.is_some() {
            self.roles.begin(org, self.generations_of(org));
        }
        match change.role {
            _ if is_own => *self.own.entry(org.clone()).or_default() = change.revision,
            Some(_) => self.roles.note_approved(org, change.revision),
            None => self.approved = change.revision,
        }
        self.roles.follow(&change.part, role);
        let before = self.parts.insert(org.clone(), Arc::new(change.part.clone()));
        let is_new_member = before.is_none() && self.roles.of(org) != Role::Core;
        self.former.note(org, before.filter(|_| change.part.nodes.is_empty()));
        if self.are_we_alone() {
            self.unrecorded.push(Arc::new(change.part.clone()));
        }
        if !is_new_member {
            return self.derive();
        }
        // Update the derived fields directly. A node replays every join when it starts, so a join must not cost a pass
        // over all organisations.
        for member in change.part.nodes.iter().map(NodeEntry::member) {
            self.owners.insert(member.node, member.org.clone());
            self.members.insert(self.members.partition_point(|other| other.node < member.node), member);
        }
    }

    /// The root key that verifies an organisation's signature. It is the key that the network knows, even if the
    /// organisation has left, since its name stays on ledgers forever. Only a newcomer's key comes from the change
    /// itself.
    fn root_of(&self, org: &OrgId, change: &NetworkChange) -> Option<PublicKey> {
        let newcomer = (*org == change.part.org.id).then_some(&change.part);
        self.parts.get(org).map(Arc::as_ref).or(newcomer).map(|part| part.org.root_key)
    }

    fn check_content(&self, rules: Rules, change: &NetworkChange) -> Result<(), ChangeError> {
        let next = self.next_of(change);
        if change.revision != next && !(change.revision > next && self.may_skip_to(change)) {
            return Err(ChangeError::Stale { found: change.revision, next });
        }
        let org = &change.part.org.id;
        let nodes = &change.part.nodes;
        let invalid = |reason: String| Err(ChangeError::Invalid(reason));
        if self.part(org) == Some(&change.part) && self.role(org) == Some(self.role_after(change)) {
            return invalid(format!("nothing of {org} would change"));
        }
        if nodes.is_empty() && self.part(org).is_none() {
            return invalid(format!("{org} is not in the network, and would bring no node"));
        }
        let is_full = match rules.fit_large_networks() {
            true => {
                let is_near = self.parts.len() >= organisations_max(rules);
                is_near && self.part(org).is_none() && self.parts().count() >= organisations_max(rules)
            }
            false => !self.has_known(org) && self.parts.len() >= organisations_max(rules),
        };
        if is_full {
            return invalid(format!("the network cannot have more than {} organisations", organisations_max(rules)));
        }
        if !self.has_known(org) && self.parts.len() >= ORGANISATIONS_EVER_MAX {
            return invalid(format!(
                "the network has had {ORGANISATIONS_EVER_MAX} organisations, and takes no new name"
            ));
        }
        if nodes.len() > NODES_PER_ORGANISATION_MAX || change.part.org.ca_certificate.len() > CERTIFICATE_BYTES_MAX {
            return invalid(format!("{org} has too many nodes, or too long a CA certificate"));
        }
        if !nodes.is_sorted_by(|left, right| left.id < right.id) {
            return invalid(format!("the nodes of {org} are repeated or not in ascending order"));
        }
        let owned = if self.has_known(org) { self.owners.values().filter(|owner| *owner == org).count() } else { 0 };
        let new = nodes.iter().filter(|node| !self.owners.contains_key(&node.id)).count();
        if owned + new > NODES_EVER_PER_ORGANISATION_MAX {
            return invalid(format!("{org} has had too many nodes"));
        }
        nodes.iter().try_for_each(|node| self.check_node(org, node))?;
        check_addresses(nodes).and_then(|()| self.check_role(change)).map_err(ChangeError::Invalid)
    }

    fn check_role(&self, change: &NetworkChange) -> Result<(), String> {
        let org = &change.part.org.id;
        let nodes = &change.part.nodes;
        let role = self.role_after(change);
        if nodes.is_empty() && change.role.is_some() {
            return Err(format!("{org} cannot both leave and get a role"));
        }
        if role != Role::Member
            && let Some(node) = nodes.iter().find(|node| !node.is_reachable())
        {
            return Err(format!(
                "node {} of {org} has no address, so {org} can only be a member: the core and voters must be reachable",
                node.id
            ));
        }
        let others = self.core().filter(|other| *other != org).count();
        if change.role == Some(Role::Core) && !self.is_core(org) && others >= CORE_MAX {
            return Err(format!(
                "the core has {others} organisations, and takes no more than {CORE_MAX}: let {org} be a member"
            ));
        }
        let leaves_core = self.is_core(org) && (nodes.is_empty() || role != Role::Core);
        if leaves_core && others == 0 && (!nodes.is_empty() || self.organisations().count() > 1) {
            return Err(format!(
                "{org} is the only organisation in the core: add another organisation to the core first"
            ));
        }
        Ok(())
    }

    fn check_node(&self, org: &OrgId, node: &NodeEntry) -> Result<(), ChangeError> {
        let invalid = |reason: String| Err(ChangeError::Invalid(reason));
        if node.org != *org || self.owner(node.id).is_some_and(|owner| owner != org) {
            return invalid(format!("node {} is not one of {org}: it is or was another organisation's", node.id));
        }
        if i32::try_from(node.id.0).is_err() {
            return invalid(format!("node id {} is above 2147483647, Kafka's largest broker id", node.id));
        }
        if self.members.iter().any(|member| member.key == node.key && member.node != node.id) {
            return invalid(format!("node {} has the key of another node", node.id));
        }
        Ok(())
    }

    /// Recomputes the derived fields.
    fn derive(&mut self) {
        let nodes = self.parts.values().flat_map(|part| &part.nodes);
        self.members = nodes.map(NodeEntry::member).collect();
        self.members.sort_by_key(|member| member.node);
        self.owners.extend(self.members.iter().map(|member| (member.node, member.org.clone())));
        self.core = self.organisations().filter(|org| self.roles.of(org) == Role::Core).cloned().collect();
        let core = self.members.iter().filter(|member| self.roles.of(&member.org) == Role::Core);
        let nodes: Vec<NodeId> = core.map(|member| member.node).collect();
        if !self.are_we_removed() && self.generations.last() != Some(&nodes) {
            self.generations.push(nodes);
        }
    }
}

/// The encoding holds only what has changed since the founding, which is known from elsewhere: see [`Roster::restore`].
impl Roster {
    pub(crate) fn encode_changes(&self, out: &mut Vec<u8>) {
        let mark = if self.roles.is_empty() { 0 } else { ROLES_FOLLOW };
        (self.revision | mark).encode(out);
        if mark != 0 {
            self.roles.encode(out);
        }
        if self.revision > 0 {
            self.approved.encode(out);
            self.own.iter().map(|(org, count)| (org.clone(), *count)).collect::<Vec<_>>().encode(out);
            self.parts.values().cloned().collect::<Vec<_>>().encode(out);
            self.owners.iter().map(|(node, org)| (*node, org.clone())).collect::<Vec<_>>().encode(out);
            self.generations.encode(out);
        }
    }

    /// Decodes a roster. `founding` must be the one that it was created from.
    pub(crate) fn restore(founding: &Founding, input: &mut Reader) -> Result<Self, DecodeError> {
        let mut roster = Roster::new(founding);
        let revision = u64::decode(input)?;
        roster.revision = revision & !ROLES_FOLLOW;
        if revision & ROLES_FOLLOW != 0 {
            roster.roles = Codec::decode(input)?;
            if roster.roles.is_empty() || roster.revision == 0 {
                return Err(DecodeError::Invalid("roles must be left out until a change has named one"));
            }
        }
        if roster.revision == 0 {
            return Ok(roster);
        }
        roster.approved = Codec::decode(input)?;
        let own: Vec<(OrgId, u64)> = Codec::decode(input)?;
        let parts: Vec<OrganisationNodes> = Codec::decode(input)?;
        let owners: Vec<(NodeId, OrgId)> = Codec::decode(input)?;
        roster.generations = Codec::decode(input)?;
        if !parts.is_sorted_by(|left, right| left.org.id < right.org.id)
            || !owners.is_sorted_by(|left, right| left.0 < right.0)
            || !own.is_sorted_by(|left, right| left.0 < right.0)
        {
            return Err(DecodeError::Invalid("organisations or nodes are not in ascending order"));
        }
        roster.parts = parts.into_iter().map(|part| (part.org.id.clone(), Arc::new(part))).collect();
        roster.owners = owners.into_iter().collect();
        roster.own = own.into_iter().collect();
        let owned = roster.owners.len();
        let generations = roster.generations.len();
        roster.derive();
        if (owned, generations) != (roster.owners.len(), roster.generations.len()) {
            return Err(DecodeError::Invalid("the nodes of the network contradict its history"));
        }
        Ok(roster)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use ring::signature::{Ed25519KeyPair, KeyPair};
    use waybill_types::{OrgEntry, Signature};

    pub(crate) fn org(name: &str) -> OrgId {
        OrgId::new(name).unwrap()
    }

    /// An organisation's root key, derived deterministically from the name and number.
    pub(crate) fn root(name: &str, number: u8) -> Ed25519KeyPair {
        let mut seed = [number; 32];
        seed[..name.len()].copy_from_slice(name.as_bytes());
        Ed25519KeyPair::from_seed_unchecked(&seed).unwrap()
    }

    pub(crate) fn part(name: &str, nodes: &[u32]) -> OrganisationNodes {
        let root_key = PublicKey(root(name, 0).public_key().as_ref().try_into().unwrap());
        let node = |id: &u32| NodeEntry {
            id: NodeId(*id),
            org: org(name),
            key: PublicKey([*id as u8; 32]),
            peer_address: format!("{name}.example:{id}"),
            connector_address: None,
        };
        let entry = OrgEntry { id: org(name), ca_certificate: b"der"[..].into(), root_key };
        OrganisationNodes { org: entry, nodes: nodes.iter().map(node).collect() }
    }

    pub(crate) fn founding() -> Founding {
        let parts = [("a", 1), ("b", 2), ("c", 3), ("d", 4)].map(|(name, node)| part(name, &[node]));
        Founding { parts: parts.to_vec(), approval_percent: 50 }
    }

    pub(crate) fn signed(roster: &Roster, mut change: NetworkChange, by: &[&str]) -> NetworkChange {
        let digest = roster.to_sign(&change).0;
        let sign = |name: &&str| Signature(root(name, 0).sign(&digest).as_ref().try_into().unwrap());
        change.consents = by.iter().map(|name| (org(name), sign(name))).collect();
        change.consents.sort_by(|left, right| left.0.cmp(&right.0));
        change
    }

    fn missing(error: Result<(), ChangeError>) -> Option<usize> {
        match error {
            Err(ChangeError::NotApproved { missing, .. }) => Some(missing),
            _ => None,
        }
    }

    #[test]
    fn an_organisation_joins_when_it_and_a_majority_have_signed() {
        let mut roster = Roster::new(&founding());
        let join = |by: &[&str]| signed(&roster, roster.change_to(part("new", &[7, 8])), by);
        assert_eq!(missing(roster.check(&join(&["a", "b", "c"]))), Some(1), "it has to want it itself");
        assert_eq!(missing(roster.check(&join(&["a", "b", "new"]))), Some(1), "two of four are no majority");
        let change = join(&["a", "c", "d", "new"]);
        roster.check(&change).unwrap();
        let mut altered = change.clone();
        altered.part.nodes.pop();
        assert!(matches!(roster.check(&altered), Err(ChangeError::Invalid(_))), "they have signed something else");
        roster.apply(&change);
        assert_eq!((roster.members().len(), roster.owner(NodeId(8))), (6, Some(&org("new"))));
        assert!(roster.check(&change).is_err(), "it counts once");
    }

    #[test]
    fn organisations_that_have_left_make_room_under_rules_0_4() {
        let founding = founding();
        let like_a = |number: u32| {
            let mut part = founding.parts[0].clone();
            let id = org(&format!("left-{number:04}"));
            part.org.id = id;
            part.org.root_key.0[0] = 0;
            part.nodes = Vec::new();
            part
        };
        let left: Vec<_> = (0..organisations_max(Rules::THIRD) as u32).map(like_a).collect();
        let mut roster = Roster::new(&founding);
        left.into_iter().for_each(|part| roster.apply(&roster.change_with_role(part, Role::Member)));

        let join = signed(&roster, roster.change_with_role(part("new", &[7]), Role::Member), &["a", "b", "c", "new"]);
        let refusal = roster.check_under(Rules::THIRD, &join).unwrap_err().to_string();
        assert!(refusal.contains("more than 1024 organisations"), "{refusal}");
        roster.check_under(Rules::NEWEST, &join).unwrap();
    }

    /// Applies a change that names a role, signed by these roots.
    pub(crate) fn set(roster: &mut Roster, part: OrganisationNodes, role: Role, by: &[&str]) -> NetworkChange {
        let change = signed(roster, roster.change_with_role(part, role), by);
        roster.check(&change).unwrap();
        roster.apply(&change);
        change
    }

    #[test]
    fn only_the_core_approves_and_one_join_does_not_invalidate_another() {
        let mut roster = Roster::new(&founding());
        let waiting = signed(&roster, roster.change_with_role(part("x", &[9]), Role::Member), &["a", "b", "c", "x"]);
        for (name, node) in [("m", 5), ("n", 6), ("o", 7)] {
            set(&mut roster, part(name, &[node]), Role::Member, &["a", "b", "c", name]);
        }
        roster.check(&waiting).unwrap();
        assert!(matches!(roster.check_under(Rules::SECOND, &waiting), Err(ChangeError::Invalid(_))));
        let promoted = NetworkChange { role: Some(Role::Core), ..waiting };
        assert!(matches!(roster.check(&promoted), Err(ChangeError::Invalid(_))), "they have signed another role");
        let lacks =
            |part, role, by: &[&str]| missing(roster.check(&signed(&roster, roster.change_with_role(part, role), by)));
        assert_eq!(lacks(part("y", &[8]), Role::Member, &["a", "m", "n", "o", "y"]), Some(2));
        assert_eq!(lacks(part("m", &[5]), Role::Core, &["m"]), Some(3));
        assert_eq!(lacks(part("a", &[1]), Role::Member, &["a"]), Some(2));
        set(&mut roster, part("m", &[5, 15, 16]), Role::Voter, &["m"]);
        assert_eq!(roster.generations().len(), 1, "the core's Raft group is as it was");
        assert_eq!(roster.generations_of(&org("m")).iter().map(Vec::len).collect::<Vec<_>>(), [1, 3]);
    }

    #[test]
    fn the_core_has_one_to_seven_organisations_with_addresses() {
        let mut roster = Roster::new(&Founding { parts: vec![part("a", &[1])], approval_percent: 0 });
        let refusal = |roster: &Roster, change| roster.check(&change).unwrap_err().to_string();
        assert!(
            refusal(&roster, roster.change_with_role(part("a", &[1]), Role::Member))
                .contains("only organisation in the core")
        );
        let mut hidden = part("h", &[20]);
        hidden.nodes[0].peer_address.clear();
        assert!(refusal(&roster, roster.change_to(hidden.clone())).contains("can only be a member"));
        set(&mut roster, hidden, Role::Member, &["a", "h"]);
        assert!(refusal(&roster, roster.change_without(&org("a")).unwrap()).contains("only organisation in the core"));
        for node in 2..=7 {
            let name = format!("c{node}");
            set(&mut roster, part(&name, &[node]), Role::Core, &["a", &name]);
        }
        assert!(refusal(&roster, roster.change_with_role(part("c8", &[8]), Role::Core)).contains("no more than 7"));
        roster.check(&signed(&roster, roster.change_to(part("c8", &[8])), &["a", "c8"])).unwrap();
    }

    #[test]
    fn an_approved_change_cannot_be_replayed_as_the_organisations_own() {
        let mut roster = Roster::new(&founding());
        let second = set(&mut roster, part("a", &[1, 5]), Role::Core, &["a", "b", "c"]);
        set(&mut roster, part("a", &[1, 5, 6]), Role::Core, &["a", "b", "c"]);
        assert!(matches!(roster.check(&second), Err(ChangeError::Stale { .. })));
    }

    #[test]
    fn the_founders_choose_how_many_must_agree() {
        // Four organisations, not counting the one that joins.
        for (percent, needed) in [(0, 1), (25, 2), (50, 3), (75, 4), (100, 4)] {
            let roster = Roster::new(&Founding { approval_percent: percent, ..founding() });
            let join = |by: &[&str]| signed(&roster, roster.change_to(part("new", &[7])), &[by, &["new"]].concat());
            let all = ["a", "b", "c", "d"];
            assert_eq!(missing(roster.check(&join(&all[..needed - 1]))), Some(1), "{percent} %");
            roster.check(&join(&all[..needed])).unwrap();
        }
    }

    #[test]
    fn its_nodes_and_keys_are_an_organisations_own_business() {
        let mut roster = Roster::new(&founding());
        let mut renewed = part("a", &[1]);
        renewed.nodes[0].key = PublicKey([77; 32]);
        renewed.org.root_key = PublicKey(root("a", 1).public_key().as_ref().try_into().unwrap());
        let change = roster.change_to(renewed);
        assert_eq!(missing(roster.check(&signed(&roster, change.clone(), &["b", "c", "d"]))), Some(1));
        let change = signed(&roster, change, &["a"]);
        roster.check(&change).unwrap();
        roster.apply(&change);
        assert_eq!(roster.member(NodeId(1)).unwrap().key, PublicKey([77; 32]));
        let old_root = signed(&roster, roster.change_to(part("a", &[1])), &["a"]);
        assert!(matches!(roster.check(&old_root), Err(ChangeError::Invalid(_))), "the old root has nothing to say now");
    }

    #[test]
    fn nobody_gets_in_the_way_of_the_others_by_changing_itself_or_grows_alone() {
        let mut roster = Roster::new(&founding());
        let leave = signed(&roster, roster.change_without(&org("d")).unwrap(), &["a", "b", "c"]);
        let moved = |address: &str| {
            let mut own = part("d", &[4]);
            own.nodes[0].peer_address = address.into();
            own
        };
        for address in ["d.example:5", "d.example:6"] {
            let own = signed(&roster, roster.change_to(moved(address)), &["d"]);
            roster.check(&own).unwrap();
            roster.apply(&own);
            assert!(matches!(roster.check(&own), Err(ChangeError::Invalid(_) | ChangeError::Stale { .. })));
        }
        let grown = signed(&roster, roster.change_to(part("d", &[4, 5])), &["d"]);
        assert_eq!(missing(roster.check(&grown)), Some(2), "each node has a voice");
        let mut leave = leave;
        leave.part.nodes.clear();
        roster.check(&leave).unwrap();
        roster.apply(&leave);
        let mut taken = part("d", &[4]);
        taken.org.root_key = PublicKey([9; 32]);
        let taken = signed(&roster, roster.change_to(taken), &["a", "b", "c", "d"]);
        roster.check(&taken).unwrap();
        let mut other = taken;
        other.consents.retain(|(signer, _)| *signer != org("d"));
        assert_eq!(missing(roster.check(&other)), Some(1), "the name belongs to the old root");
    }

    #[test]
    fn a_majority_can_do_without_one_that_does_not_sign_and_its_nodes_numbers_stay_its_own() {
        let mut roster = Roster::new(&founding());
        let leave = roster.change_without(&org("d")).unwrap();
        assert_eq!(missing(roster.check(&signed(&roster, leave.clone(), &["a", "d"]))), Some(1));
        let leave = signed(&roster, leave, &["a", "b", "c"]);
        roster.check(&leave).unwrap();
        roster.apply(&leave);
        assert_eq!((roster.part(&org("d")), roster.member(NodeId(4))), (None, None));
        assert_eq!(roster.organisations().count(), 3);
        let taken = signed(&roster, roster.change_to(part("a", &[4])), &["a"]);
        assert!(roster.check(&taken).unwrap_err().to_string().contains("another organisation's"));
        assert_eq!(roster.change_without(&org("d")), None, "nobody leaves twice");
        let nodes = |generation: &Vec<NodeId>| generation.len();
        assert_eq!(roster.generations().iter().map(nodes).collect::<Vec<_>>(), [4, 3]);
    }

    #[test]
    fn what_cannot_be_is_refused_whoever_signs() {
        let roster = Roster::new(&founding());
        let refused = |alter: &dyn Fn(&mut OrganisationNodes)| {
            let mut own = part("a", &[1, 5]);
            alter(&mut own);
            match roster.check(&signed(&roster, roster.change_to(own), &["a"])) {
                Err(ChangeError::Invalid(reason)) => reason,
                other => panic!("{other:?}"),
            }
        };
        assert!(refused(&|part| part.nodes.reverse()).contains("ascending"));
        assert!(refused(&|part| part.nodes[1].org = org("b")).contains("not one of a"));
        assert!(refused(&|part| part.nodes[1].key = PublicKey([2; 32])).contains("key of another"));
        assert!(refused(&|part| part.nodes[1].peer_address = "nowhere".into()).contains("host:port"));
        assert!(refused(&|part| part.nodes[1].id = NodeId(u32::MAX)).contains("2147483647"));
    }

    #[test]
    fn a_roster_comes_back_as_it_was() {
        let mut roster = Roster::new(&founding());
        for (change, by) in [
            (roster.change_to(part("new", &[7, 8])), &["a", "b", "c", "new"][..]),
            (NetworkChange { revision: 2, ..roster.change_without(&org("b")).unwrap() }, &["a", "c", "d"]),
        ] {
            let mut bytes = Vec::new();
            roster.encode_changes(&mut bytes);
            let mut input = Reader::new(bytes.into());
            assert_eq!(Roster::restore(&founding(), &mut input).as_ref(), Ok(&roster));
            input.finish().unwrap();
            let change = signed(&roster, change, by);
            roster.check(&change).unwrap();
            roster.apply(&change);
        }
        let mut bytes = Vec::new();
        roster.encode_changes(&mut bytes);
        assert_eq!(Roster::restore(&founding(), &mut Reader::new(bytes.into())), Ok(roster));
    }
}
