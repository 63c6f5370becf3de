//! This module decides whose signatures count on one ledger of a receipt.
//!
//! A key counts if its organisation's root has certified it. Receipts from before rules 0.3 carry no such certificates.
//! In those receipts, a key also counts if the replicas that named it belong to several organisations, or to the key's
//! own, so that no other organisation can have invented it alone. A forger gains nothing by claiming old rules, since
//! one organisation's word never counts for another's key.
//!
//! From rules 0.3 on, a certified key counts even if no epoch names it, because replicas admit origins without starting
//! a new epoch.

use std::sync::Arc;
use waybill_ledger::keyring::Keyring;
use waybill_types::{Member, Membership, Rules};

pub(super) const UNCERTIFIED_KEY: &str = "it relies on a key that its organisation's root has not certified. If the receipt \
    was made before rules 0.3, export it again, or use a genesis file that has the network's changes (`waybill network sync`)";

/// The nodes that a ledger has named so far.
#[derive(Clone, Debug)]
pub(super) struct Signers {
    keyring: Arc<Keyring>,
    /// The named nodes, with those whose keys count first. The others are kept so that an error can say why a signature
    /// does not count.
    named: Vec<Member>,
    /// The uncertified keys that count because replicas vouch for them.
    vouched: Vec<Member>,
    rules: Rules,
}

impl Signers {
    /// The signers of the system ledger in its first epoch.
    pub fn of_genesis(keyring: Keyring, nodes: Vec<Member>, rules: Rules) -> Self {
        let named = if rules.know_admissions() { keyring.keys().cloned().collect() } else { nodes };
        Signers { keyring: Arc::new(keyring), named, vouched: Vec::new(), rules }
    }

    /// Returns an empty set of signers with the same keyring and rules, for a ledger that this ledger has created.
    pub fn of_new_ledger(&self) -> Self {
        Signers { keyring: self.keyring.clone(), named: Vec::new(), vouched: Vec::new(), rules: self.rules }
    }

    /// Adds the nodes that `orderers` have named, together with these rules.
    pub fn add(&mut self, nodes: impl IntoIterator<Item = Member>, orderers: &Membership, rules: Option<Rules>) {
        self.rules = rules.map_or(self.rules, |rules| rules.max(self.rules));
        if self.rules.keys_need_roots() {
            self.vouched.clear();
        }
        let mut counting = Vec::new();
        let mut others = Vec::new();
        for node in nodes {
            let may_vouch = orderers.organisations() > 1 || orderers.is_only_of(&node.org);
            if self.keyring.certifies(&node) {
                counting.push(node);
            } else if may_vouch && !self.rules.keys_need_roots() {
                self.vouched.push(node.clone());
                counting.push(node);
            } else {
                others.push(node);
            }
        }
        if self.rules.know_admissions() {
            self.named.retain(|named| !self.keyring.certifies(named));
            counting = self.keyring.keys().cloned().collect();
        }
        // Newer keys first. A node that rejoined with a different key may have signed with either.
        self.named.splice(0..0, counting);
        self.named.extend(others);
    }

    /// Returns every node that may have signed. The node that did sign must still pass [`check`](Self::check).
    pub fn named(&self) -> &[Member] {
        &self.named
    }

    /// Checks that a key counts.
    pub fn check(&self, member: &Member) -> Result<(), &'static str> {
        if self.keyring.certifies(member) || self.vouched.contains(member) { Ok(()) } else { Err(UNCERTIFIED_KEY) }
    }

    /// Whether only certified keys count.
    pub fn are_certified(&self) -> bool {
        self.vouched.is_empty()
    }

    pub fn keyring(&self) -> &Keyring {
        &self.keyring
    }
}
