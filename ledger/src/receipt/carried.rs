//! The changes of the network that go into a receipt: those that certify its signers, and no others. So a receipt does not grow with the
//! network.

use crate::keyring::Keyring;
use std::collections::BTreeSet;
use waybill_types::{Leaf, LedgerEntry, Membership, NetworkChange, NodeId, OrgId, Rules};

/// Collects the organisations whose signatures a receipt has.
pub(super) struct Carried {
    keyring: Keyring,
    rules: Rules,
    signers: BTreeSet<OrgId>,
}

impl Carried {
    /// `rules` are those of the system ledger.
    pub fn new(keyring: Keyring, rules: Rules) -> Self {
        Carried { keyring, rules, signers: BTreeSet::new() }
    }

    pub fn keyring(&self) -> &Keyring {
        &self.keyring
    }

    pub fn has(&self, org: &OrgId) -> bool {
        self.signers.contains(org)
    }

    pub fn add<'a>(&mut self, organisations: impl IntoIterator<Item = &'a OrgId>) {
        self.signers.extend(organisations.into_iter().cloned());
    }

    /// Adds all, for a receipt whose signers are not looked up.
    pub fn add_all(&mut self) {
        self.signers.extend(self.keyring.keys().map(|member| member.org.clone()));
    }

    pub fn add_replicas(&mut self, replicas: &Membership) {
        self.add(replicas.members.iter().map(|member| &member.org));
    }

    pub fn add_leaf(&mut self, leaf: &Leaf) {
        leaf.origin.iter().for_each(|(header, _)| self.add_entry(header.origin, &leaf.entry));
    }

    /// Adds whoever has signed an entry, and a request within it.
    pub fn add_entry(&mut self, origin: NodeId, entry: &LedgerEntry) {
        self.signers.extend(self.keyring.keys_of(origin).next().map(|member| member.org.clone()));
        if let LedgerEntry::Retrieve(retrieve) = entry {
            self.add([&retrieve.receiver]);
        }
    }

    /// Under older rules a partner may run a release that cannot read any.
    pub fn changes(&self) -> Vec<NetworkChange> {
        if self.rules.keys_need_roots() { self.keyring.changes_for(&self.signers) } else { Vec::new() }
    }

    /// The changes that a verifier must have besides.
    pub fn expected(&self) -> &[NetworkChange] {
        if self.rules.keys_need_roots() { &[] } else { self.keyring.changes() }
    }
}
