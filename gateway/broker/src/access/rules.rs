//! This module presents both ACLs and grants as Kafka ACLs, and calls either a rule.
//!
//! Rules for the organisation's users are on its own ledger. Rules for partners have the principal `Org:NAME` and are
//! on the system ledger.

use super::Session;
use crate::audit::Change;
use std::collections::BTreeSet;
use tokio::time::Instant;
use waybill_ledger::organisation::{
    ACL_WILDCARD, Acl, AclOperation, AddressRange, AlterAcls, Answer, Command, PatternKind, ResourceKind,
};
use waybill_node::joining::terms;
use waybill_node::ledgers::Ledgers;
use waybill_node::names::events_topic;
use waybill_node::policy::reachability;
use waybill_node::registry;
use waybill_protocol::error::{Failure, Refusal};
use waybill_types::access::{AlterAccess, Grant, PartnerOperation, TopicPattern};
use waybill_types::calendar::utc;
use waybill_types::entry::SystemChange;
use waybill_types::{OrgId, Outcome};

/// The prefix of partners' principals.
pub const PARTNER: &str = "Org:";

/// Kafka's "any" in filters, which has the same value in every enum.
const ANY: i8 = 1;
/// Kafka's MATCH pattern type: finds every pattern that applies to the named resource.
const MATCH: i8 = 2;
const DENY: i8 = 2;
const ALLOW: i8 = 3;

/// A rule of either kind.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rule {
    /// For the organisation's users.
    User(Acl),
    /// For partners.
    Partner(Grant),
}

impl Rule {
    /// The rules for an ACL. `All` for a partner becomes two rules, read and write.
    pub fn of(acl: Acl) -> Result<Vec<Rule>, Failure> {
        let invalid = |reason: &str| Failure::new(Refusal::InvalidRequest, reason);
        // Kafka accepts other principal types. Such an ACL matches no one, and locks out every user without a rule.
        if !["User:", PARTNER].iter().any(|kind| acl.principal.strip_prefix(kind).is_some_and(|name| !name.is_empty()))
        {
            return Err(invalid("a principal is User:alice for a user, or Org:acme for a partner"));
        }
        if acl.host.contains('/') && AddressRange::parse(&acl.host).is_none() {
            return Err(invalid("a range of hosts is written like 10.1.0.0/16 or 2001:db8::/32"));
        }
        let Some(partner) = acl.principal.strip_prefix(PARTNER) else { return Ok(vec![Rule::User(acl)]) };
        if acl.resource != ResourceKind::Topic {
            return Err(invalid("partners can only be given access to topics"));
        }
        if acl.host != ACL_WILDCARD {
            return Err(invalid("partners have no hosts: leave the host out"));
        }
        let partner = match partner {
            ACL_WILDCARD => None,
            name => Some(OrgId::new(name).map_err(|error| invalid(&format!("{name}: {error}")))?),
        };
        let operations: &[PartnerOperation] = match acl.operation {
            AclOperation::All => &[PartnerOperation::Read, PartnerOperation::Write],
            AclOperation::Read => &[PartnerOperation::Read],
            AclOperation::Write => &[PartnerOperation::Write],
            _ => return Err(invalid("partners can be allowed to Read, to Write, or All")),
        };
        let topics = match acl.pattern {
            PatternKind::Literal => TopicPattern::Literal(acl.name),
            PatternKind::Prefixed => TopicPattern::Prefixed(acl.name),
        };
        let rule = |operation: &PartnerOperation| {
            let topics = topics.clone();
            let partner = partner.clone();
            Rule::Partner(Grant { topics, partner, operation: *operation, allow: acl.allow, until_ms: None })
        };
        Ok(operations.iter().map(rule).collect())
    }

    fn change(&self, action: &'static str) -> Change {
        let Acl { resource, pattern, name, principal, host, operation, allow } = self.to_acl();
        Change::new("acl", action, principal)
            .with("permission", if allow { "Allow" } else { "Deny" })
            .with("operation", format!("{operation:?}"))
            .with("resource", format!("{resource:?}"))
            .with("pattern", format!("{pattern:?}"))
            .with("name", name)
            .with("host", host)
    }

    /// The rule as an ACL.
    pub fn to_acl(&self) -> Acl {
        match self {
            Rule::User(acl) => acl.clone(),
            Rule::Partner(rule) => Acl {
                resource: ResourceKind::Topic,
                pattern: match rule.topics {
                    TopicPattern::Literal(_) => PatternKind::Literal,
                    TopicPattern::Prefixed(_) => PatternKind::Prefixed,
                },
                name: rule.topics.text().to_owned(),
                principal: format!("{PARTNER}{}", rule.partner.as_ref().map_or(ACL_WILDCARD, OrgId::as_str)),
                // Partner rules have no host, and Kafka's tools have no other field in which to show an expiry.
                host: rule.until_ms.map_or(ACL_WILDCARD.to_owned(), |until| format!("until {}", utc(until))),
                operation: match rule.operation {
                    PartnerOperation::Read => AclOperation::Read,
                    PartnerOperation::Write => AclOperation::Write,
                },
                allow: rule.allow,
            },
        }
    }
}

/// The filter of DescribeAcls and DeleteAcls, with Kafka's numeric codes.
#[derive(Clone, Debug, Default)]
pub struct Filter {
    /// The kind of resource.
    pub resource: i8,
    /// The resource name, or `None` for any.
    pub name: Option<String>,
    /// The kind of pattern.
    pub pattern: i8,
    /// The principal, or `None` for any.
    pub principal: Option<String>,
    /// The host, or `None` for any.
    pub host: Option<String>,
    /// Kafka's code for the operation, or its code for "any".
    pub operation: i8,
    /// Kafka's code for allow, deny or "any".
    pub permission: i8,
}

/// Kafka's permission code for allow or deny.
pub fn permission_code(allow: bool) -> i8 {
    if allow { ALLOW } else { DENY }
}

/// Whether a Kafka permission code means allow or deny.
pub fn allows(permission: i8) -> Option<bool> {
    match permission {
        ALLOW => Some(true),
        DENY => Some(false),
        _ => None,
    }
}

impl Filter {
    /// As in Kafka, unknown codes in a filter are an error, not an empty result.
    pub fn check(&self) -> Result<(), Failure> {
        let known = (self.resource == ANY || ResourceKind::from_code(self.resource).is_some())
            && ([ANY, MATCH].contains(&self.pattern) || PatternKind::from_code(self.pattern).is_some())
            && (self.operation == ANY || AclOperation::from_code(self.operation).is_some())
            && (self.permission == ANY || allows(self.permission).is_some());
        let reason = "the filter has a type of resource, pattern, operation or permission that does not exist";
        if known { Ok(()) } else { Err(Failure::new(Refusal::InvalidRequest, reason)) }
    }

    /// Whether the filter matches a rule. For partner rules, `All` matches both operations and the wildcard host
    /// matches any.
    pub fn finds(&self, rule: &Rule) -> bool {
        let Rule::Partner(_) = rule else { return self.passes(&rule.to_acl()) };
        let operation = if self.operation == AclOperation::All.code() { ANY } else { self.operation };
        let host = self.host.clone().filter(|host| host != ACL_WILDCARD);
        Filter { operation, host, ..self.clone() }.passes(&rule.to_acl())
    }

    /// Whether the filter matches an ACL.
    fn passes(&self, acl: &Acl) -> bool {
        let fits = |wanted: i8, code: i8| wanted == ANY || wanted == code;
        let same = |wanted: &Option<String>, text: &str| wanted.as_ref().is_none_or(|wanted| wanted == text);
        let named = match (&self.name, self.pattern) {
            (None, pattern) => [ANY, MATCH].contains(&pattern) || pattern == acl.pattern.code(),
            (Some(name), MATCH) => match acl.pattern {
                PatternKind::Literal => acl.name == *name || acl.name == ACL_WILDCARD,
                PatternKind::Prefixed => name.starts_with(&acl.name),
            },
            (Some(name), pattern) => acl.name == *name && fits(pattern, acl.pattern.code()),
        };
        named
            && fits(self.resource, acl.resource.code())
            && same(&self.principal, &acl.principal)
            && same(&self.host, &acl.host)
            && fits(self.operation, acl.operation.code())
            && fits(self.permission, permission_code(acl.allow))
    }
}

impl Session {
    /// All the organisation's unexpired rules.
    pub fn rules(&self) -> BTreeSet<Rule> {
        let ledgers = &self.gate.ledgers;
        let own = ledgers.organisation().acls().into_iter().map(Rule::User);
        let now_ms = ledgers.now_ms();
        let partners = ledgers.system().grants_of(&ledgers.org).into_iter();
        let in_force = partners.filter(|rule| rule.until_ms.is_none_or(|until| now_ms < until));
        own.chain(in_force.map(Rule::Partner)).collect()
    }

    /// Returns the [rules](Self::rules), and the grants that wait for a partner to join. Whoever removes rules must
    /// also find those, or the partner would get them later.
    pub fn removable_rules(&self) -> BTreeSet<Rule> {
        let mut rules = self.rules();
        rules.extend(terms::waiting_grants(&self.gate.ledgers).into_iter().map(Rule::Partner));
        rules
    }

    /// Changes rules. Only super users change those for partners.
    pub async fn alter_rules(&self, removed: Vec<Rule>, added: Vec<Rule>, deadline: Instant) -> Result<(), Failure> {
        for (rules, action) in [(&removed, "delete"), (&added, "create")] {
            if let Some(rule) = rules.iter().find(|rule| matches!(rule, Rule::Partner(_))) {
                self.attempting(&rule.change(action)).may_change_grants()?;
            }
        }
        let changes =
            removed.iter().map(|rule| rule.change("delete")).chain(added.iter().map(|it| it.change("create")));
        let begun: Vec<_> = changes.map(|change| self.begin(change)).collect();
        let stored = self.store_rules(removed, added, deadline).await;
        begun.into_iter().fold(stored, |stored, begun| begun.end(stored))
    }

    async fn store_rules(&self, removed: Vec<Rule>, added: Vec<Rule>, deadline: Instant) -> Result<(), Failure> {
        let ledgers = &self.gate.ledgers;
        if !ledgers.system().rules().policies_can_change() {
            let reason = "the network does not yet follow the rules that allow changing permissions: see `waybill network rules`";
            return Err(Failure::new(Refusal::AclsNotServed, reason));
        }
        let (removed_acls, removed_rules) = divided(removed);
        let (added_acls, added_rules) = divided(added);
        if added_acls.iter().any(|acl| acl.host.contains('/')) && !ledgers.system().rules().know_address_ranges() {
            let reason = "a range of hosts needs rules 0.4: see `waybill network rules`";
            return Err(Failure::new(Refusal::UnsupportedVersion, reason));
        }
        let removed_rules = cancel_waiting(ledgers, removed_rules).await?;
        if !removed_rules.is_empty() || !added_rules.is_empty() {
            added_rules.iter().filter(|rule| rule.allow).try_for_each(|rule| check_names(ledgers, rule))?;
            check_paths(ledgers, &removed_rules, &added_rules)?;
            let removed = removed_rules.into_iter().chain(replaced(ledgers, &added_rules)).collect();
            let change = AlterAccess { removed, added: added_rules };
            match registry::order(ledgers, SystemChange::AlterAccess(change.clone()), deadline).await? {
                Outcome::Rejected(_) => {
                    let reason = "the system ledger refused it: the topic name is invalid, or the organisation has too many grants";
                    return Err(Failure::new(Refusal::InvalidRequest, reason));
                }
                _ => {
                    let in_force = || {
                        let rules = ledgers.system().grants_of(&ledgers.org);
                        let all = change.added.iter().all(|rule| rules.contains(rule))
                            && change.removed.iter().all(|rule| !rules.contains(rule) || change.added.contains(rule));
                        all.then_some(())
                    };
                    ledgers.wait_for(deadline, in_force).await?;
                }
            }
        }
        if removed_acls.is_empty() && added_acls.is_empty() {
            return Ok(());
        }
        let change = AlterAcls { removed: removed_acls, added: added_acls };
        match ledgers.write_organisation(Command::AlterAcls(change)).await? {
            Answer::AclsAltered(_) => Ok(()),
            Answer::Refused(refusal) => Err(Failure::new(Refusal::InvalidRequest, refusal)),
            _ => Err(Refusal::Internal.into()),
        }
    }
}

/// Cancels those of the grants that wait for a partner to join, and returns those that must be removed from the system
/// ledger. That ledger must not learn the name of a partner that has only been invited.
pub async fn cancel_waiting(ledgers: &Ledgers, mut grants: Vec<Grant>) -> Result<Vec<Grant>, Failure> {
    let waiting = terms::waiting_grants(ledgers);
    if !grants.iter().any(|grant| waiting.contains(grant)) {
        return Ok(grants);
    }
    terms::cancel_grants(ledgers, &grants).await.map_err(|error| Failure::new(Refusal::RequestTimedOut, error))?;
    // A grant may have taken effect just before it was cancelled.
    let made = ledgers.system().after_queued().grants_of(&ledgers.org);
    grants.retain(|grant| made.contains(grant) || !waiting.contains(grant));
    Ok(grants)
}

/// The rules that `added` replaces: the same ones with another expiry, and all expired ones.
pub fn replaced(ledgers: &Ledgers, added: &[Grant]) -> Vec<Grant> {
    let now_ms = ledgers.now_ms();
    let has_ended = |rule: &Grant| rule.until_ms.is_some_and(|until| until <= now_ms);
    let ends_otherwise =
        |rule: &Grant| added.iter().any(|new| new != rule && Grant { until_ms: rule.until_ms, ..new.clone() } == *rule);
    ledgers
        .system()
        .grants_of(&ledgers.org)
        .into_iter()
        .filter(|rule| has_ended(rule) || ends_otherwise(rule))
        .collect()
}

/// Validates a grant: its partner exists, and could exchange the topics.
pub fn check_partner(ledgers: &Ledgers, rule: &Grant) -> Result<(), Failure> {
    check_names(ledgers, rule)?;
    check_paths(ledgers, &[], std::slice::from_ref(rule))
}

fn check_paths(ledgers: &Ledgers, removed: &[Grant], added: &[Grant]) -> Result<(), Failure> {
    reachability::check(ledgers, removed, added).map_err(|reason| Failure::new(Refusal::InvalidRequest, reason))
}

/// Validates the partner in a rule, with a more helpful message than the ledger's state machine gives.
fn check_names(ledgers: &Ledgers, rule: &Grant) -> Result<(), Failure> {
    if matches!(&rule.topics, TopicPattern::Literal(name) if name == events_topic::NAME) {
        return Err(events_topic::read_only(Refusal::InvalidRequest));
    }
    registry::check_in_network(ledgers)?;
    let Some(partner) = &rule.partner else { return Ok(()) };
    let system = ledgers.system();
    let nodes = system.roster().nodes_of(partner);
    let reason = if *partner == ledgers.org {
        format!("{partner} is the owner itself, and may do everything")
    } else if nodes.is_empty() {
        format!(
            "there is no organisation {partner} in the network. Your own users get ACLs, on the web page or with kafka-acls.sh"
        )
    } else if nodes.iter().all(|node| node.connector_address.is_none()) {
        format!("{partner} only witnesses: it has no connector, and can neither read nor write")
    } else {
        return Ok(());
    };
    Err(Failure::new(Refusal::InvalidRequest, reason))
}

fn divided(rules: Vec<Rule>) -> (Vec<Acl>, Vec<Grant>) {
    let mut acls = Vec::new();
    let mut partners = Vec::new();
    for rule in rules {
        match rule {
            Rule::User(acl) => acls.push(acl),
            Rule::Partner(rule) => partners.push(rule),
        }
    }
    (acls, partners)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn acl(principal: &str, operation: AclOperation) -> Acl {
        Acl {
            resource: ResourceKind::Topic,
            pattern: PatternKind::Prefixed,
            name: "lab-".into(),
            principal: principal.into(),
            host: "*".into(),
            operation,
            allow: true,
        }
    }

    #[test]
    fn a_partners_rule_is_an_acl_and_back() {
        let rules = Rule::of(acl("Org:globex", AclOperation::All)).unwrap();
        let operations: Vec<_> = rules.iter().map(|rule| rule.to_acl().operation).collect();
        assert_eq!(operations, [AclOperation::Read, AclOperation::Write]);
        assert_eq!(rules[0].to_acl(), acl("Org:globex", AclOperation::Read));
        let all = Rule::of(acl("Org:*", AclOperation::Read)).unwrap();
        assert!(matches!(&all[0], Rule::Partner(rule) if rule.partner.is_none()));
        assert_eq!(
            Rule::of(acl("User:alice", AclOperation::Alter)).unwrap(),
            [Rule::User(acl("User:alice", AclOperation::Alter))]
        );
        for wrong in [
            acl("alice", AclOperation::Read),
            acl("Org:a b", AclOperation::Read),
            acl("Org:globex", AclOperation::Delete),
            Acl { host: "10.0.0.1".into(), ..acl("Org:globex", AclOperation::Read) },
            Acl { resource: ResourceKind::Group, ..acl("Org:globex", AclOperation::Read) },
        ] {
            assert_eq!(Rule::of(wrong.clone()).unwrap_err().refusal, Refusal::InvalidRequest, "{wrong:?}");
        }
    }

    #[test]
    fn filters_find_what_kafkas_do() {
        let any = Filter { resource: ANY, pattern: ANY, operation: ANY, permission: ANY, ..Filter::default() };
        let prefixed = acl("User:alice", AclOperation::Read);
        let all = Acl { pattern: PatternKind::Literal, name: "*".into(), ..prefixed.clone() };
        let found = |filter: &Filter| [filter.passes(&prefixed), filter.passes(&all)];
        let named = |name: &str, pattern| Filter { name: Some(name.into()), pattern, ..any.clone() };
        assert_eq!(found(&any), [true, true]);
        assert_eq!(found(&named("lab-results", MATCH)), [true, true]);
        assert_eq!(found(&named("orders", MATCH)), [false, true]);
        assert_eq!(found(&named("lab-", ANY)), [true, false]);
        assert_eq!(found(&named("lab-", PatternKind::Literal.code())), [false, false]);
        assert_eq!(found(&Filter { principal: Some("User:bob".into()), ..any.clone() }), [false, false]);
        assert_eq!(found(&Filter { permission: DENY, ..any.clone() }), [false, false]);
        let partner = |until_ms| {
            let rule = Rule::of(acl("Org:globex", AclOperation::Read)).unwrap().remove(0);
            let Rule::Partner(rule) = rule else { panic!("{rule:?}") };
            Rule::Partner(Grant { until_ms, ..rule })
        };
        // As `kafka-acls --remove` asks where no operation is named.
        let all = Filter { operation: AclOperation::All.code(), host: Some("*".into()), ..any.clone() };
        assert!([None, Some(5)].into_iter().all(|until| all.finds(&partner(until))));
        assert!(!all.finds(&Rule::User(prefixed)));
        assert!(any.check().is_ok());
        assert_eq!(Filter { operation: 0, ..any }.check().unwrap_err().refusal, Refusal::InvalidRequest);
    }
}
