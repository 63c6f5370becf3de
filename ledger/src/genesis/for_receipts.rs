//! This module makes the genesis file that is handed on with receipts.
//!
//! A node's own file has every change of the network, so in a core it lists all hidden members. A verifier needs none
//! of them: from rules 0.3 on, a receipt carries the changes that certify its signers' keys. Only earlier receipts rely
//! on the file's changes, and at their time every organisation was in the core.

use super::{Agreement, GenesisError};
use std::collections::BTreeSet;
use waybill_types::{NetworkChange, OrgId, PublicKey};

impl Agreement {
    /// Returns the signed genesis with only those of the network's `changes` that receipts from before rules 0.3 can
    /// need. It names no organisation that has never been in the core.
    pub fn for_receipts(&self, changes: &[NetworkChange]) -> Result<Self, GenesisError> {
        if self.genesis.rules.keys_need_roots() {
            return Ok(self.unchanged());
        }
        // A change does not say under which rules it was made, but only rules 0.3 and later allow it to name a role.
        let early = changes.iter().take_while(|change| change.role.is_none());
        // Each change rests on those before it, so only the ones after the last new key can be left out.
        let mut keys: BTreeSet<PublicKey> = self.genesis.nodes.iter().map(|node| node.key).collect();
        let mut needed = 0;
        for (count, change) in (1..).zip(early) {
            let known = keys.len();
            keys.extend(change.part.nodes.iter().map(|node| node.key));
            if keys.len() > known {
                needed = count;
            }
        }
        self.with_changes(changes[..needed].to_vec())
    }

    /// The organisations that the approved changes name, apart from the founders.
    pub fn newcomers(&self) -> BTreeSet<&OrgId> {
        let is_founder = |org: &OrgId| self.genesis.organisations.iter().any(|founder| founder.id == *org);
        self.changes().iter().map(|change| &change.part.org.id).filter(|org| !is_founder(org)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::genesis::Genesis;
    use crate::roster::Roster;
    use crate::roster::tests::{founding, org, part, set, signed};
    use waybill_types::network::Role;
    use waybill_types::{OrganisationNodes, Rules};

    /// A network of a, b, c and d that began with these rules. `early` joins as every organisation did before rules
    /// 0.3, d leaves, and then a member and a further organisation of the core join.
    fn network(rules: Rules) -> Agreement {
        let mut roster = Roster::new(&founding());
        let mut without_role = |part: OrganisationNodes, by: &[&str]| {
            let change = signed(&roster, roster.change_to(part), by);
            roster.apply(&change);
            change
        };
        let changes = vec![
            without_role(part("early", &[5]), &["a", "b", "c", "early"]),
            without_role(part("d", &[]), &["a", "b", "c"]),
            set(&mut roster, part("supplier", &[6]), Role::Member, &["a", "b", "c", "supplier"]),
            set(&mut roster, part("late", &[7]), Role::Core, &["a", "b", "c", "late"]),
        ];
        let genesis = Genesis::of_parts("trade".into(), 1, founding().parts, false, 50).unwrap();
        Agreement::new(Genesis { rules, ..genesis }).with_changes(changes).unwrap()
    }

    #[test]
    fn a_network_that_began_with_rules_0_3_needs_only_its_founders() {
        let whole = network(Rules::THIRD);
        assert_eq!(whole.for_receipts(whole.changes()).unwrap().to_json(), whole.unchanged().to_json());
    }

    #[test]
    fn an_older_network_keeps_the_keys_from_before_its_first_member() {
        let whole = network(Rules::SECOND);
        assert_eq!(whole.changes().len(), 4);
        let handed_on = Agreement::parse(&whole.for_receipts(whole.changes()).unwrap().to_json()).unwrap();
        assert_eq!(handed_on.changes(), &whole.changes()[..1]);
        assert_eq!(handed_on.newcomers(), [&org("early")].into());
    }
}
