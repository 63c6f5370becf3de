//! A proposal is a change of the network that is waiting for signatures.
//!
//! Proposals are not stored on any ledger. A node, the *sponsor*, signs a proposal, and nodes pass it on and add roots'
//! signatures and nodes' refusals to it. Each addition is signed, so it does not matter who passes it on, and copies
//! [merge](Docket::merge) in any order. Only the fully signed change goes to the system ledger.

mod docket;
#[cfg(test)]
mod tests;

pub use docket::{Docket, Filed, MergeError};

use crate::invitation::Words;
use bytes::Bytes;
use std::collections::BTreeMap;
use waybill_ledger::roster::{MissingSignatures, Roster};
use waybill_types::address::place_of;
use waybill_types::digest::Hasher;
use waybill_types::network::Role;
use waybill_types::{Codec, Digest, NetworkChange, NetworkId, NodeEntry, NodeId, OrgId, Signature, codec_struct};

/// A proposal lapses after this time.
pub const LIFETIME_MS: u64 = 30 * 24 * 60 * 60 * 1000;

/// A change with the signatures that it has so far.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proposal {
    /// The proposed change, with the roots' signatures collected so far.
    pub change: NetworkChange,
    /// The node that proposed the change.
    pub sponsor: NodeId,
    /// When the change was proposed, in milliseconds since 1970.
    pub made_ms: u64,
    /// A node in the change that needs a certificate from its organisation's root.
    pub admission: Option<Admission>,
    /// The certificate (DER) for the node in `admission`, with the root's signature over [`Admission::signed`].
    pub certificate: Option<(Bytes, Signature)>,
    /// The sponsor's signature over [`Proposal::id`].
    signature: Signature,
    /// The organisations that have declined, each with the node that signed the refusal and its signature.
    declines: BTreeMap<OrgId, (NodeId, Signature)>,
}
codec_struct!(Proposal { change, sponsor, made_ms, admission, certificate, signature, declines });

/// A request to certify a further node that joins by invitation, on a machine that does not have the root.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Admission {
    /// The number of the node that joins.
    pub node: NodeId,
    /// The node's public TLS key, for the root to certify.
    pub tls_key: Bytes,
}
codec_struct!(Admission { node, tls_key });

impl Admission {
    /// Returns the digest that the root signs to authenticate a certificate while other nodes relay it to the new node.
    pub fn signed(&self, certificate: &Bytes) -> Digest {
        Hasher::digest(b"waybill-admission-v1", &(self.clone(), certificate.clone()).to_bytes())
    }
}

/// The status of a proposal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProposalStatus {
    /// The proposal needs more signatures. Organisations that have declined are not listed.
    Open(MissingSignatures),
    /// The proposal has all the signatures that it needs.
    Signed,
    /// The proposal cannot pass, because these organisations have declined or withdrawn it.
    Declined(Vec<OrgId>),
    /// The change is in force, or another change has superseded it.
    Past,
}

impl Proposal {
    /// Creates a proposal. `sign` must sign with the sponsor's key.
    pub fn new(
        roster: &Roster,
        sponsor: NodeId,
        made_ms: u64,
        change: NetworkChange,
        admission: Option<Admission>,
        sign: impl FnOnce(&[u8]) -> Signature,
    ) -> Self {
        let signature = Signature([0; 64]);
        let declines = BTreeMap::new();
        let unsigned = Proposal { change, sponsor, made_ms, admission, certificate: None, signature, declines };
        Proposal { signature: sign(&unsigned.id(roster).0), ..unsigned }
    }

    /// Returns the proposal's id, which does not change as signatures, refusals or a certificate are added.
    pub fn id(&self, roster: &Roster) -> Digest {
        let made = ((self.sponsor, self.made_ms), self.admission.clone());
        Hasher::digest(b"waybill-proposal-v1", &(roster.to_sign(&self.change), made).to_bytes())
    }

    /// The organisation that the change is about.
    pub fn subject(&self) -> &OrgId {
        &self.change.part.org.id
    }

    /// Whether an organisation's root has signed it.
    pub fn is_signed_by(&self, org: &OrgId) -> bool {
        self.change.consents.iter().any(|(signer, _)| signer == org)
    }

    /// Adds a node's refusal for its organisation. The sponsor's organisation withdraws the proposal in this way.
    pub fn decline(&mut self, roster: &Roster, org: OrgId, node: NodeId, sign: impl FnOnce(&[u8]) -> Signature) {
        self.declines.insert(org, (node, sign(&declined(&self.id(roster)).0)));
    }

    /// Computes the proposal's status. This assumes that the change fits the roster, and that its signatures are valid.
    fn status(&self, roster: &Roster) -> ProposalStatus {
        let mut missing = roster.missing_signatures(&self.change);
        missing.of.retain(|org| !self.declines.contains_key(org));
        let is_needed = |org: &OrgId| {
            roster.owner(self.sponsor) == Some(org) || org == self.subject() && !self.change.part.nodes.is_empty()
        };
        if missing.of.len() < missing.others || self.declines.keys().any(is_needed) {
            ProposalStatus::Declined(self.declines.keys().cloned().collect())
        } else if missing.own || missing.others > 0 {
            ProposalStatus::Open(missing)
        } else {
            ProposalStatus::Signed
        }
    }
}

fn declined(id: &Digest) -> Digest {
    Hasher::digest(b"waybill-decline-v1", &id.0)
}

/// Returns the words that an approver compares with the applicant's, to check that the change contains the applicant's
/// keys and addresses.
pub fn words(network: NetworkId, change: &NetworkChange) -> Words {
    Words::of(b"change", &(network.0, (change.part.clone(), change.role)).to_bytes())
}

/// Says what a change does, such as `globex joins as a member, with node 7 at globex.example:9094`.
pub fn describe(roster: &Roster, change: &NetworkChange) -> String {
    let org = &change.part.org.id;
    let after = &change.part.nodes;
    let listed = |nodes: Vec<&NodeEntry>| {
        nodes.iter().map(|node| format!("node {} {}", node.id, place_of(node))).collect::<Vec<_>>().join(" and ")
    };
    let role = |role| match role {
        Role::Core => "part of the core",
        Role::Member => "a member",
        Role::Voter => "a voting member",
    };
    let Some(before) = roster.part(org) else {
        let role = role(change.role.unwrap_or(Role::Core));
        return format!("{org} joins as {role}, with {}", listed(after.iter().collect()));
    };
    if after.is_empty() {
        return format!("{org} leaves the network");
    }
    let is_among = |node: &NodeEntry, nodes: &[NodeEntry]| nodes.iter().any(|other| other.id == node.id);
    let (kept, added): (Vec<_>, Vec<_>) = after.iter().partition(|node| is_among(node, &before.nodes));
    let altered = kept.into_iter().filter(|node| !before.nodes.contains(node)).collect();
    let removed = before.nodes.iter().filter(|node| !is_among(node, after)).collect();
    let of_nodes = [("adds", added), ("removes", removed), ("changes the key or address of", altered)];
    let of_nodes = of_nodes.into_iter().filter(|(_, nodes)| !nodes.is_empty());
    let mut deeds: Vec<_> = of_nodes.map(|(verb, nodes)| format!("{verb} {}", listed(nodes))).collect();
    deeds.extend((before.org != change.part.org).then(|| "replaces its root".to_owned()));
    let new_role = change.role.filter(|role| roster.role(org) != Some(*role));
    deeds.extend(new_role.map(|new| format!("becomes {}", role(new))));
    format!("{org} {}", deeds.join(", and "))
}
