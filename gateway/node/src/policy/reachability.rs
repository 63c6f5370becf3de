//! Refuses grants under which no payload could flow.
//!
//! A reader pulls from each writer, and the owner is both reader and writer. Of any two nodes that exchange something,
//! one must be able to dial the other.
//!
//! An organisation *lacks an address* if partners cannot dial one of its nodes. That applies even to a node without a
//! connector, because each node also needs a link to the replicas of a ledger that the owner sequences.

use crate::ledgers::Ledgers;
use std::collections::BTreeSet;
use waybill_ledger::roster::Roster;
use waybill_types::access::{Grant, PartnerOperation, TopicPattern};
use waybill_types::{NodeEntry, OrgId};

/// A change would require two organisations that both lack an address to exchange a topic's batches.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{partner} and {other} cannot exchange {topics}: both have a node without an address that partners can dial, so neither could \
     pull from the other. One of them needs an address for each of its nodes{}",
    if *.is_by_wildcard { ". Org:* includes every organisation: name the partners instead, or deny this one first" } else { "" }
)]
pub struct NoPath {
    /// Who would get access.
    pub partner: OrgId,
    /// The owner, or another partner: a writer if `partner` is to read, and a reader if it is to write.
    pub other: OrgId,
    /// The topics that the two could not exchange.
    pub topics: TopicPattern,
    /// Whether the grant is for every organisation.
    pub is_by_wildcard: bool,
}

/// Whether partners cannot dial one of an organisation's nodes.
pub fn lacks_address(roster: &Roster, org: &OrgId) -> bool {
    !roster.nodes_of(org).iter().all(NodeEntry::is_reachable)
}

/// Checks a change of our organisation's grants for partners. One that only restricts always passes.
pub fn check(ledgers: &Ledgers, removed: &[Grant], added: &[Grant]) -> Result<(), NoPath> {
    let system = ledgers.system();
    let now_ms = ledgers.now_ms();
    let roster = system.roster();
    let without_address: BTreeSet<&OrgId> = roster.organisations().filter(|org| lacks_address(roster, org)).collect();
    let opened = added.iter().filter(|grant| grant.allow).chain(removed.iter().filter(|grant| !grant.allow));
    let opened: Vec<_> =
        opened.filter(|grant| grant.partner.as_ref().is_none_or(|org| without_address.contains(org))).collect();
    if without_address.len() < 2 || opened.is_empty() {
        return Ok(());
    }
    let before = system.grants_of(&ledgers.org);
    let after = before.iter().filter(|grant| !removed.contains(grant)).chain(added);
    let (allowing, denying) =
        after.filter(|grant| grant.until_ms.is_none_or(|until| now_ms < until)).partition(|grant| grant.allow);
    let access = Access { owner: &ledgers.org, without_address, allowing, denying };
    opened.into_iter().find_map(|grant| access.no_path(grant)).map_or(Ok(()), Err)
}

/// An owner's grants after a change.
struct Access<'a> {
    owner: &'a OrgId,
    without_address: BTreeSet<&'a OrgId>,
    allowing: Vec<&'a Grant>,
    denying: Vec<&'a Grant>,
}

impl Access<'_> {
    /// Looks only at the partners, topics and operation of the grant that has changed.
    fn no_path(&self, changed: &Grant) -> Option<NoPath> {
        let counterpart = match changed.operation {
            PartnerOperation::Read => PartnerOperation::Write,
            PartnerOperation::Write => PartnerOperation::Read,
        };
        let mut partners = self.granted(changed.operation, &changed.topics).filter(|(org, _)| concerns(changed, org));
        partners.find_map(|(partner, topics)| {
            let owner = self.without_address.get(self.owner).map(|owner| (*owner, topics));
            let mut others = owner.into_iter().chain(self.granted(counterpart, topics));
            let (other, topics) = others
                .find(|(other, topics)| *other != partner && !self.is_denied(partner, changed.operation, topics))?;
            let is_by_wildcard = changed.partner.is_none();
            Some(NoPath { partner: partner.clone(), other: other.clone(), topics: topics.clone(), is_by_wildcard })
        })
    }

    /// The partners without an address that may do this on some of these topics, each with those topics.
    fn granted<'b>(
        &'b self,
        operation: PartnerOperation,
        within: &'b TopicPattern,
    ) -> impl Iterator<Item = (&'b OrgId, &'b TopicPattern)> {
        let grants = self.allowing.iter().filter(move |grant| grant.operation == operation);
        let overlapping = grants.filter_map(move |grant| Some((*grant, grant.topics.intersection(within)?)));
        overlapping.flat_map(move |(grant, topics)| {
            let partners = self.without_address.iter().filter(move |org| **org != self.owner && concerns(grant, org));
            partners.filter(move |org| !self.is_denied(org, operation, topics)).map(move |org| (*org, topics))
        })
    }

    fn is_denied(&self, org: &OrgId, operation: PartnerOperation, topics: &TopicPattern) -> bool {
        self.denying
            .iter()
            .any(|grant| grant.operation == operation && concerns(grant, org) && grant.topics.covers(topics))
    }
}

fn concerns(grant: &Grant, org: &OrgId) -> bool {
    grant.partner.as_ref().is_none_or(|partner| partner == org)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `allow globex read orders`, with `*` for every organisation.
    fn grant(text: &str) -> Grant {
        let [allow, partner, operation, topics] = text.split(' ').collect::<Vec<_>>()[..] else { panic!("{text}") };
        let operation = if operation == "read" { PartnerOperation::Read } else { PartnerOperation::Write };
        let partner = OrgId::new(partner).ok();
        let allow = allow == "allow";
        Grant { topics: topics.into(), partner, operation, allow, until_ms: None }
    }

    /// Who could not exchange what after `changed`, under these grants. Globex and initech lack an address, and acme
    /// has one.
    fn refusal(owner: &str, grants: &[&str], changed: &str) -> Option<String> {
        let [owner, globex, initech] = [owner, "globex", "initech"].map(|name| OrgId::new(name).unwrap());
        let mut grants: Vec<_> = grants.iter().copied().map(grant).collect();
        let changed = grant(changed);
        grants.extend(changed.allow.then(|| changed.clone()));
        let (allowing, denying) = grants.iter().partition(|grant| grant.allow);
        let access = Access { owner: &owner, without_address: BTreeSet::from([&globex, &initech]), allowing, denying };
        access.no_path(&changed).map(|it| format!("{} {} {}", it.partner, it.other, it.topics))
    }

    #[test]
    fn an_owner_without_an_address_shares_with_nobody_who_lacks_one_too() {
        let cases: [(&[&str], &str, _); 7] = [
            (&[], "allow acme read orders", None),
            (&[], "allow initech read orders", Some("initech globex orders")),
            (&[], "allow initech write lab-*", Some("initech globex lab-*")),
            (&[], "allow * read orders", Some("initech globex orders")),
            (&["deny initech read *"], "allow * read orders", None),
            (&["deny initech read lab-1"], "allow * read lab-*", Some("initech globex lab-*")),
            // A denial is removed.
            (&["allow * read orders"], "deny initech read *", Some("initech globex orders")),
        ];
        for (grants, changed, expected) in cases {
            assert_eq!(refusal("globex", grants, changed).as_deref(), expected, "{grants:?} {changed}");
        }
    }

    #[test]
    fn hidden_partners_of_a_hub_may_all_read_or_all_write_but_not_read_each_other() {
        let cases: [(&[&str], &str, _); 9] = [
            (&["allow acme write orders"], "allow * read orders", None),
            (&[], "allow * write orders", None),
            (&["allow globex write orders"], "allow globex read orders", None),
            (&["allow globex write orders"], "allow initech read invoices", None),
            (&["allow globex write orders"], "allow initech read o*", Some("initech globex orders")),
            (&["allow globex read *"], "allow initech write lab-*", Some("initech globex lab-*")),
            (&["allow * write orders"], "allow * read orders", Some("globex initech orders")),
            (&["allow globex write lab-1", "deny initech read lab-1"], "allow initech read lab-*", None),
            (&["allow globex write lab-*", "deny globex write lab-1"], "allow initech read lab-1", None),
        ];
        for (grants, changed, expected) in cases {
            assert_eq!(refusal("acme", grants, changed).as_deref(), expected, "{grants:?} {changed}");
        }
    }
}
