//! This module keeps anybody who has a copy of a signed change from replaying it.
//!
//! Approved changes and an organisation's own changes have separate counters. Unless a change names a role, its
//! signatures do not say which counter is meant. The approved change that gave an organisation its second node could
//! therefore also pass as its own change that dismisses a third node, or that brings back a replaced key. The roster
//! does not keep earlier changes, so rules 0.4 refuse every change that could be such a copy. A change that names a
//! role can never be one.

use super::{ChangeError, Roster};
use waybill_types::{NetworkChange, NodeId, OrganisationNodes, Rules};

impl Roster {
    /// Like [`change_to`](Self::change_to), but names the role if the change could otherwise be taken for a replay. The
    /// network must follow at least these rules.
    pub fn change_under(&self, rules: Rules, part: OrganisationNodes) -> NetworkChange {
        let knows_roles = rules.know_members() || !self.roles.is_empty();
        let role = self.role(&part.org.id);
        let change = self.change_to(part);
        // Do not rely on the counters' current values, because they may have moved by the time that the change is
        // submitted.
        match role.filter(|_| knows_roles && self.repeats_nodes(&change)) {
            Some(role) => self.change_with_role(change.part, role),
            None => change,
        }
    }

    /// Fails if these rules refuse the change because it may have been made before, under the other counter.
    pub fn check_replay(&self, rules: Rules, change: &NetworkChange) -> Result<(), ChangeError> {
        let org = &change.part.org.id;
        let Some(role) = self.role(org).filter(|_| rules.refuse_replays() && change.role.is_none()) else {
            return Ok(());
        };
        let other_counter = if self.is_own(change) { self.approved } else { self.own.get(org).copied().unwrap_or(0) };
        if change.revision > other_counter || !self.repeats_nodes(change) {
            return Ok(());
        }
        Err(ChangeError::Invalid(format!(
            "it names no role, so it could be a copy of an earlier change: make it again with `waybill network join --role {role}`"
        )))
    }

    /// Returns whether an earlier change without a role, under the other counter, may have given the organisation
    /// exactly these node ids.
    fn repeats_nodes(&self, change: &NetworkChange) -> bool {
        let org = &change.part.org.id;
        let nodes: Vec<NodeId> = change.part.nodes.iter().map(|node| node.id).collect();
        if !self.is_own(change) {
            return self.generations_of(org).contains(&nodes);
        }
        // Unless it removed the organisation, an approved change without a role has added nodes to the core. Look for
        // such a step in the core's history.
        let its = |core: &[NodeId]| Vec::from_iter(core.iter().copied().filter(|node| self.owner(*node) == Some(org)));
        self.generations.windows(2).any(|pair| its(&pair[1]) == nodes && its(&pair[0]).len() < nodes.len())
    }
}

#[cfg(test)]
mod tests {
    use super::super::Departure;
    use super::super::tests::{founding, org, part, signed};
    use super::*;
    use waybill_types::PublicKey;
    use waybill_types::network::{Founding, Role};

    /// Applies a change as release 0.3 makes it.
    fn make(roster: &mut Roster, part: OrganisationNodes, by: &[&str]) -> NetworkChange {
        let change = signed(roster, roster.change_to(part), by);
        roster.check_under(Rules::THIRD, &change).unwrap();
        roster.apply(&change);
        change
    }

    fn with_another_key(mut part: OrganisationNodes) -> OrganisationNodes {
        part.nodes[0].key = PublicKey([77; 32]);
        part
    }

    /// The copy is refused from rules 0.4 on, while its organisation can still have the same nodes.
    fn assert_needs_a_new_signature(roster: &Roster, copy: &NetworkChange) {
        roster.check_under(Rules::THIRD, copy).unwrap();
        roster.check(copy).expect("earlier blocks and files stay valid");
        let refusal = roster.check_under(Rules::NEWEST, copy).unwrap_err().to_string();
        assert!(refusal.contains("--role core"), "{refusal}");

        let meant = roster.change_under(Rules::THIRD, copy.part.clone());
        let forged = NetworkChange { consents: copy.consents.clone(), ..meant.clone() };
        assert!(roster.check(&forged).is_err());
        let meant = signed(roster, meant, &[copy.part.org.id.as_str()]);
        roster.check_under(Rules::THIRD, &meant).unwrap();
        roster.check_under(Rules::NEWEST, &meant).unwrap();
    }

    #[test]
    fn the_change_that_added_a_second_node_does_not_dismiss_the_third() {
        let mut roster = Roster::new(&founding());
        let second = make(&mut roster, part("a", &[1, 5]), &["a", "b", "c"]);
        make(&mut roster, part("a", &[1, 5, 6]), &["a", "b", "c"]);
        assert_needs_a_new_signature(&roster, &second);
    }

    #[test]
    fn a_join_does_not_bring_back_a_replaced_key() {
        let mut roster = Roster::new(&founding());
        make(&mut roster, part("e", &[5]), &["a", "b", "c", "e"]);
        let join = make(&mut roster, part("f", &[6]), &["a", "b", "c", "f"]);
        make(&mut roster, with_another_key(part("f", &[6])), &["f"]);
        assert_needs_a_new_signature(&roster, &join);
    }

    #[test]
    fn an_own_change_of_the_whole_core_does_not_bring_back_a_dismissed_node() {
        let mut roster = Roster::new(&Founding { parts: vec![part("a", &[1, 2, 3])], approval_percent: 50 });
        let two = make(&mut roster, part("a", &[1, 2]), &["a"]);
        make(&mut roster, part("a", &[1]), &["a"]);
        assert_needs_a_new_signature(&roster, &two);
    }

    #[test]
    fn a_removed_organisation_takes_no_copy_for_its_own_change() {
        let mut roster = Roster::new(&founding());
        let [second, third, removal] =
            [&[1, 5][..], &[1, 5, 6], &[]].map(|nodes| make(&mut roster, part("a", nodes), &["a", "b", "c"]));
        let told = [second.clone(), third, removal, second];
        let departure = Departure::find(Roster::new(&founding()), &org("a"), &told).unwrap();
        assert_eq!(departure.roster.members().len(), 3);
    }

    #[test]
    fn a_role_is_named_only_where_it_is_needed_and_known() {
        let mut roster = Roster::new(&founding());
        make(&mut roster, part("e", &[5]), &["a", "b", "c", "e"]);
        for unlike_any in [with_another_key(part("a", &[1])), part("e", &[6]), part("e", &[5, 6]), part("e", &[])] {
            let change = roster.change_under(Rules::NEWEST, unlike_any);
            assert_eq!((change.role, roster.check_replay(Rules::NEWEST, &change)), (None, Ok(())));
        }
        let role_under = |rules| roster.change_under(rules, with_another_key(part("e", &[5]))).role;
        assert_eq!([Rules::SECOND, Rules::THIRD].map(role_under), [None, Some(Role::Core)]);
    }
}
