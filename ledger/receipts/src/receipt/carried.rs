//! This module selects the changes of the network and the cards that a receipt carries.
//!
//! A receipt carries only those of its own signers, so that its size does not grow with the network.

use std::collections::BTreeSet;
use waybill_ledger::evidence::SystemSource;
use waybill_ledger::keyring::Keyring;
use waybill_types::card::SignedCard;
use waybill_types::{Leaf, LedgerEntry, Membership, NetworkChange, NodeId, OrgId, Rules};

/// Collects the organisations whose signatures a receipt has.
pub(super) struct Carried {
    keyring: Keyring,
    rules: Rules,
    signers: BTreeSet<OrgId>,
    /// The signers that have signed an entry or a request, rather than only a checkpoint.
    parties: BTreeSet<OrgId>,
}

impl Carried {
    /// `rules` are those of the system ledger.
    pub fn new(keyring: Keyring, rules: Rules) -> Self {
        Carried { keyring, rules, signers: BTreeSet::new(), parties: BTreeSet::new() }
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

    /// Adds every organisation, for a receipt whose signers are not looked up.
    pub fn add_all(&mut self) {
        self.signers.extend(self.keyring.keys().map(|member| member.org.clone()));
    }

    pub fn add_replicas(&mut self, replicas: &Membership) {
        self.add(replicas.members.iter().map(|member| &member.org));
    }

    pub fn add_leaf(&mut self, leaf: &Leaf) {
        leaf.origin.iter().for_each(|(header, _)| self.add_entry(header.origin, &leaf.entry));
    }

    /// Adds the organisation that signed an entry, and the organisation that signed any request within it.
    pub fn add_entry(&mut self, origin: NodeId, entry: &LedgerEntry) {
        let actor = self.keyring.keys_of(origin).next().map(|member| &member.org);
        let requester = if let LedgerEntry::Retrieve(retrieve) = entry { Some(&retrieve.receiver) } else { None };
        for org in actor.into_iter().chain(requester) {
            self.signers.insert(org.clone());
            self.parties.insert(org.clone());
        }
    }

    /// Returns the cards that the parties had at `sent_ms`, the time when the first batch was sent, in milliseconds
    /// since 1970.
    pub fn cards(&self, system: &dyn SystemSource, sent_ms: u64) -> Vec<SignedCard> {
        self.parties.iter().filter_map(|org| system.card_at(org, sent_ms)).collect()
    }

    /// Returns the changes that certify the signers' keys. Under older rules there are none, because a partner may run
    /// a release that cannot read them.
    pub fn changes(&self) -> Vec<NetworkChange> {
        if self.rules.keys_need_roots() { self.keyring.changes_for(&self.signers) } else { Vec::new() }
    }

    /// Returns the changes that a verifier must get from elsewhere, because the receipt cannot carry them.
    pub fn expected(&self) -> &[NetworkChange] {
        if self.rules.keys_need_roots() { &[] } else { self.keyring.changes() }
    }
}
