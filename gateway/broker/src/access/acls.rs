//! This module evaluates the organisation's ACLs for one user at one host.
//!
//! For a [clerk](super::clerks), the role takes the place of the ACLs that allow. Those that deny still apply.

use super::{Gate, clerks};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use waybill_auth::Principal;
use waybill_ledger::organisation::{AclOperation, Actor, ResourceKind, Verdict};
use waybill_node::names::NamedTopic;
use waybill_types::{OrgId, TopicId};

/// The ACLs as they apply to one user at one host.
#[derive(Clone)]
pub struct Acls {
    gate: Arc<Gate>,
    /// The user's principal, as written in ACLs.
    principal: String,
    host: String,
    is_super_user: bool,
}

impl Acls {
    /// The ACLs for this user and host.
    pub fn of(gate: Arc<Gate>, principal: &Principal, host: IpAddr) -> Self {
        let principal = principal.to_string();
        let is_super_user = gate.permissions.super_users.contains(&principal);
        Acls { gate, principal, host: host.to_canonical().to_string(), is_super_user }
    }

    /// Returns these ACLs with the powers of a super user, so that nothing is denied.
    pub(super) fn unlimited(self) -> Self {
        Acls { is_super_user: true, ..self }
    }

    /// Whether the user may do everything.
    pub fn is_super_user(&self) -> bool {
        self.is_super_user
    }

    /// Returns the user's partners, or `None` if the user is not a clerk. A super user never is.
    pub(super) fn partners_of_clerk(&self) -> Option<Arc<BTreeSet<OrgId>>> {
        let user = self.principal.strip_prefix("User:").filter(|_| !self.is_super_user)?;
        self.gate.ledgers.organisation().partners_of_clerk(user)
    }

    pub(super) fn actor(&self) -> Actor<'_> {
        Actor { principal: &self.principal, host: &self.host }
    }

    /// Whether the organisation's ACLs let the user do this.
    pub(super) fn may(&self, operation: AclOperation, resource: ResourceKind, name: &str) -> bool {
        self.may_as(operation, resource, std::iter::once(name), None)
    }

    /// Like `may`, for a resource with several names. A denial under any name wins. `topic` is the topic that the
    /// names mean, if there is one.
    pub(super) fn may_as<'a>(
        &self,
        operation: AclOperation,
        resource: ResourceKind,
        names: impl Iterator<Item = &'a str>,
        topic: Option<TopicId>,
    ) -> bool {
        let ledgers = &self.gate.ledgers;
        let mut verdicts = names.map(|name| ledgers.organisation().decide(&self.actor(), operation, resource, name));
        match self.partners_of_clerk() {
            Some(partners) => {
                topic.is_some_and(|topic| clerks::may_use(ledgers, &partners, operation, topic))
                    && verdicts.all(|verdict| verdict != Verdict::Denied)
            }
            None => self.is_super_user() || allow(verdicts, self.gate.permissions.allow_without_acl),
        }
    }

    /// Like `may`, for a topic under all its names.
    pub fn may_use(&self, operation: AclOperation, topic: &NamedTopic) -> bool {
        // One of our own topics may have taken the plain name. Rules that denied the partner's topic under that name
        // still apply.
        let plain = &topic.topic.name;
        let organisation = self.gate.ledgers.organisation();
        let denied = || organisation.decide(&self.actor(), operation, ResourceKind::Topic, plain) == Verdict::Denied;
        self.may_as(operation, ResourceKind::Topic, topic.acl_names(), Some(topic.topic.id))
            && (topic.known_as == *plain || self.is_super_user() || !denied())
    }
}

/// Combines the verdicts for the names of one resource.
fn allow(verdicts: impl Iterator<Item = Verdict>, mut by_default: bool) -> bool {
    let mut is_allowed = false;
    for verdict in verdicts {
        match verdict {
            Verdict::Denied => return false,
            Verdict::Allowed => is_allowed = true,
            Verdict::OnlyWildcard => by_default = false,
            Verdict::NoRule => {}
        }
    }
    is_allowed || by_default
}

#[cfg(test)]
mod tests {
    use super::Verdict::{Allowed, Denied, NoRule, OnlyWildcard};

    #[test]
    fn another_users_rule_for_all_topics_takes_no_access_away_and_gives_none() {
        for (verdicts, by_default, expected) in [
            ([Allowed, OnlyWildcard], false, true),
            ([OnlyWildcard, OnlyWildcard], true, false),
            ([Allowed, Denied], true, false),
            ([NoRule, Allowed], false, true),
            ([NoRule, NoRule], true, true),
            ([NoRule, NoRule], false, false),
        ] {
            assert_eq!(super::allow(verdicts.into_iter(), by_default), expected, "{verdicts:?}");
        }
    }
}
