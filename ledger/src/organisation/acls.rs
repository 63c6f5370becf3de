//! This module stores and evaluates Kafka ACLs for the organisation's own users.
//!
//! The semantics are Kafka's. Deny rules take precedence over allow rules, and Read, Write, Delete and Alter each imply
//! Describe. Permissions between organisations are on the system ledger instead
//! ([`Grant`](waybill_types::access::Grant)).

use super::AddressRange;
use super::command::{Answer, Refusal};
use std::collections::{BTreeMap, BTreeSet};
use waybill_types::codec::{Codec, DecodeError, Reader};
use waybill_types::codec_struct;

/// How many rules an organisation can keep.
pub const ACLS_MAX: usize = 100_000;
/// The longest name of a resource, user or host, in bytes.
pub const ACL_NAME_BYTES_MAX: usize = 1024;
/// The name that stands for all resources of a kind, all users, or all hosts.
pub const ACL_WILDCARD: &str = "*";

/// Defines a Kafka enum with the numeric codes of Kafka's protocol.
macro_rules! kafka_enum {
    ($(#[$doc:meta])* $name:ident { $($(#[$variant_doc:meta])* $variant:ident = $code:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, strum::FromRepr)]
        #[repr(u8)]
        pub enum $name { $($(#[$variant_doc])* $variant = $code,)* }

        impl $name {
            /// All variants.
            pub const ALL: &[$name] = &[$($name::$variant),*];

            /// The variant with this code in Kafka's protocol.
            pub fn from_code(code: i8) -> Option<Self> {
                Self::from_repr(u8::try_from(code).ok()?)
            }

            /// Returns the variant's code in Kafka's protocol.
            pub const fn code(self) -> i8 {
                self as i8
            }
        }

        waybill_types::codec_enum!($name as u8);
    };
}

kafka_enum! {
    /// The type of resource that a rule applies to.
    ResourceKind {
        /// A topic, by the name that clients use.
        Topic = 2,
        /// A consumer group.
        Group = 3,
        /// The organisation's cluster as a whole, under the name `kafka-cluster`.
        Cluster = 4,
        /// A transactional producer.
        TransactionalId = 5,
        /// A delegation token.
        DelegationToken = 6,
        /// One of the organisation's users, as the resource that is acted on.
        User = 7,
    }
}

kafka_enum! {
    /// What a rule allows or denies.
    AclOperation {
        /// Everything.
        All = 2,
        /// Read.
        Read = 3,
        /// Write.
        Write = 4,
        /// Create.
        Create = 5,
        /// Delete.
        Delete = 6,
        /// Alter.
        Alter = 7,
        /// Describe.
        Describe = 8,
        /// Act as a broker.
        ClusterAction = 9,
        /// Describe settings.
        DescribeConfigs = 10,
        /// Alter settings.
        AlterConfigs = 11,
        /// Write as an idempotent producer.
        IdempotentWrite = 12,
        /// Create delegation tokens.
        CreateTokens = 13,
        /// Describe delegation tokens.
        DescribeTokens = 14,
        /// Take part in an externally coordinated two-phase commit.
        TwoPhaseCommit = 15,
    }
}

kafka_enum! {
    /// How a rule names its resources.
    PatternKind {
        /// By their whole name.
        Literal = 3,
        /// By a prefix of their names.
        Prefixed = 4,
    }
}

impl AclOperation {
    /// Whether allowing this operation also allows `other`.
    fn implies(self, other: AclOperation) -> bool {
        use AclOperation::*;
        self == other
            || match other {
                Describe => matches!(self, All | Read | Write | Delete | Alter),
                DescribeConfigs => matches!(self, All | AlterConfigs),
                _ => self == All,
            }
    }
}

/// One rule.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Acl {
    /// The resource type.
    pub resource: ResourceKind,
    /// How `name` is matched.
    pub pattern: PatternKind,
    /// The resource's name or prefix.
    pub name: String,
    /// The principal with its type: `User:alice`, or `User:*` for all users.
    pub principal: String,
    /// The client's address, or `*`.
    pub host: String,
    /// The operation that the rule allows or denies.
    pub operation: AclOperation,
    /// Whether it is allowed or denied.
    pub allow: bool,
}
codec_struct!(Acl { resource, pattern, name, principal, host, operation, allow });

/// An atomic change of ACLs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlterAcls {
    /// Rules to remove, if present.
    pub removed: Vec<Acl>,
    /// Rules to add.
    pub added: Vec<Acl>,
}
codec_struct!(AlterAcls { removed, added });

/// The client whose access is being checked.
#[derive(Clone, Copy, Debug)]
pub struct Actor<'a> {
    /// The principal as rules name it: `User:alice`.
    pub principal: &'a str,
    /// The address that the request comes from.
    pub host: &'a str,
}

/// The result of an ACL check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// A rule allows it, and none denies it.
    Allowed,
    /// A rule denies it, or the resource has rules and none of them allows it.
    Denied,
    /// No rule allows it, but the only rules that apply are those for `*`, which say nothing about this particular
    /// name.
    OnlyWildcard,
    /// No rule applies to this resource.
    NoRule,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    principal: String,
    host: String,
    operation: AclOperation,
    allow: bool,
}

impl Entry {
    fn is_about(&self, actor: &Actor) -> bool {
        (self.principal == actor.principal || self.principal == "User:*")
            && (self.host == ACL_WILDCARD
                || self.host == actor.host
                || self.is_at_ipv6(actor.host)
                || self.has_in_range(actor.host))
    }

    fn has_in_range(&self, host: &str) -> bool {
        AddressRange::parse(&self.host).is_some_and(|range| host.parse().is_ok_and(|host| range.contains(host)))
    }

    /// Compares IPv6 addresses by value, since one address has many spellings. Kafka's is `0:0:0:0:0:0:0:1`, with a
    /// zone after `%` if the address has one.
    fn is_at_ipv6(&self, host: &str) -> bool {
        let address = |text: &str| text.trim_matches(['[', ']']).split('%').next()?.parse::<std::net::Ipv6Addr>().ok();
        host.contains(':') && address(host).is_some_and(|host| address(&self.host) == Some(host))
    }

    fn denies(&self, actor: &Actor, operation: AclOperation) -> bool {
        !self.allow && self.is_about(actor) && (self.operation == AclOperation::All || self.operation == operation)
    }

    fn allows(&self, actor: &Actor, operation: AclOperation) -> bool {
        self.allow && self.is_about(actor) && self.operation.implies(operation)
    }
}

type ByName = BTreeMap<String, BTreeSet<Entry>>;

/// All rules, indexed by resource.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Acls {
    by_resource: BTreeMap<(ResourceKind, PatternKind), ByName>,
    count: usize,
}

impl Acls {
    /// Applies all changes or none.
    pub fn alter(&mut self, change: AlterAcls) -> Result<Answer, Refusal> {
        let is_short = |text: &String| (1..=ACL_NAME_BYTES_MAX).contains(&text.len());
        if !change.added.iter().all(|acl| [&acl.name, &acl.principal, &acl.host].into_iter().all(is_short)) {
            return Err(Refusal::InvalidAcl);
        }
        if !change.added.is_empty() && self.count + change.added.len() > ACLS_MAX {
            return Err(Refusal::TooManyAcls);
        }
        let removed = change.removed.into_iter().map(|acl| u32::from(self.remove(acl))).sum();
        change.added.into_iter().for_each(|acl| self.add(acl));
        Ok(Answer::AclsAltered(removed))
    }

    fn add(&mut self, acl: Acl) {
        let Acl { resource, pattern, name, principal, host, operation, allow } = acl;
        let entries = self.by_resource.entry((resource, pattern)).or_default().entry(name).or_default();
        self.count += usize::from(entries.insert(Entry { principal, host, operation, allow }));
    }

    fn remove(&mut self, acl: Acl) -> bool {
        let Acl { resource, pattern, name, principal, host, operation, allow } = acl;
        let Some(by_name) = self.by_resource.get_mut(&(resource, pattern)) else { return false };
        let Some(entries) = by_name.get_mut(&name) else { return false };
        let removed = entries.remove(&Entry { principal, host, operation, allow });
        if entries.is_empty() {
            by_name.remove(&name);
        }
        if by_name.is_empty() {
            self.by_resource.remove(&(resource, pattern));
        }
        self.count -= usize::from(removed);
        removed
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    pub fn iter(&self) -> impl Iterator<Item = Acl> {
        self.by_resource.iter().flat_map(|((resource, pattern), by_name)| {
            by_name.iter().flat_map(|(name, entries)| {
                entries.iter().cloned().map(|Entry { principal, host, operation, allow }| Acl {
                    resource: *resource,
                    pattern: *pattern,
                    name: name.clone(),
                    principal,
                    host,
                    operation,
                    allow,
                })
            })
        })
    }

    /// The rules that apply to one resource.
    fn about(&self, resource: ResourceKind, name: &str) -> impl Iterator<Item = &Entry> {
        let literal = self.by_resource.get(&(resource, PatternKind::Literal));
        let literal = literal.into_iter().flat_map(move |names| [names.get(name), names.get(ACL_WILDCARD)]);
        let prefixed = self.by_resource.get(&(resource, PatternKind::Prefixed));
        let ends = (0..=name.len()).filter(|end| name.is_char_boundary(*end));
        let prefixed = prefixed.into_iter().flat_map(move |names| ends.clone().map(|end| names.get(&name[..end])));
        literal.chain(prefixed).flatten().flatten()
    }

    /// Checks one operation on one resource.
    pub fn decide(&self, actor: &Actor, operation: AclOperation, resource: ResourceKind, name: &str) -> Verdict {
        let mut known = false;
        let mut allowed = false;
        for entry in self.about(resource, name) {
            known = true;
            if entry.denies(actor, operation) {
                return Verdict::Denied;
            }
            allowed |= entry.allows(actor, operation);
        }
        match (known, allowed) {
            (_, true) => Verdict::Allowed,
            (true, false) if self.about(resource, name).count() == self.about(resource, "").count() => {
                Verdict::OnlyWildcard
            }
            (true, false) => Verdict::Denied,
            (false, false) => Verdict::NoRule,
        }
    }

    /// Whether the operation is allowed on at least one resource of a kind, by a rule that no deny rule cancels
    /// entirely.
    pub fn allows_any(&self, actor: &Actor, operation: AclOperation, resource: ResourceKind) -> bool {
        [PatternKind::Literal, PatternKind::Prefixed].into_iter().any(|pattern| {
            let names = self.by_resource.get(&(resource, pattern)).into_iter().flatten();
            let mut allowing = names.filter(|(_, entries)| entries.iter().any(|entry| entry.allows(actor, operation)));
            allowing.any(|(name, _)| !self.about(resource, name).any(|entry| entry.denies(actor, operation)))
        })
    }
}

/// Encoded as a sorted list.
impl Codec for Acls {
    fn encode(&self, out: &mut Vec<u8>) {
        (self.count as u32).encode(out);
        self.iter().for_each(|acl| acl.encode(out));
    }
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let mut acls = Acls::default();
        BTreeSet::decode(input)?.into_iter().for_each(|acl| acls.add(acl));
        Ok(acls)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use AclOperation::*;
    use PatternKind::{Literal, Prefixed};
    use Verdict::{Allowed, Denied, NoRule, OnlyWildcard};

    fn rule(pattern: PatternKind, name: &str, principal: &str, operation: AclOperation, allow: bool) -> Acl {
        let name = name.into();
        let principal = principal.into();
        let host = ACL_WILDCARD.into();
        Acl { resource: ResourceKind::Topic, pattern, name, principal, host, operation, allow }
    }

    fn acls(added: Vec<Acl>) -> Acls {
        let mut acls = Acls::default();
        acls.alter(AlterAcls { removed: Vec::new(), added }).unwrap();
        acls
    }

    fn decide(acls: &Acls, user: &str, operation: AclOperation, topic: &str) -> Verdict {
        let actor = Actor { principal: user, host: "10.0.0.1" };
        acls.decide(&actor, operation, ResourceKind::Topic, topic)
    }

    #[test]
    fn rules_decide_as_in_kafka() {
        let acls = acls(vec![
            rule(Literal, "orders", "User:alice", Read, true),
            rule(Prefixed, "lab-", "User:*", Write, true),
            rule(Literal, "lab-secret", "User:bob", All, false),
            rule(Literal, "*", "User:admin", All, true),
            Acl { host: "10.0.0.9".into(), ..rule(Literal, "hosts", "User:alice", Read, true) },
        ]);
        for (user, operation, topic, verdict) in [
            ("User:alice", Read, "orders", Allowed),
            ("User:alice", Describe, "orders", Allowed),
            ("User:alice", Write, "orders", Denied),
            ("User:bob", Read, "orders", Denied),
            ("User:bob", Write, "lab-results", Allowed),
            ("User:bob", Read, "lab-results", Denied),
            ("User:bob", Write, "lab-secret", Denied),
            ("User:bob", Describe, "lab-secret", Denied),
            ("User:alice", Write, "lab-secret", Allowed),
            ("User:admin", Delete, "anything", Allowed),
            ("User:alice", Read, "hosts", Denied),
            ("User:alice", Read, "anything", OnlyWildcard),
        ] {
            assert_eq!(decide(&acls, user, operation, topic), verdict, "{user} {operation:?} {topic}");
        }
        assert_eq!(decide(&super::Acls::default(), "User:alice", Read, "orders"), NoRule);
    }

    #[test]
    fn an_ipv6_host_matches_however_it_is_spelled() {
        for (host, verdict) in
            [("0:0:0:0:0:0:0:1", Allowed), ("::1", Allowed), ("[::1]", Allowed), ("::2", Denied), ("0.0.0.1", Denied)]
        {
            let acls = acls(vec![Acl { host: host.into(), ..rule(Literal, "t", "User:bob", Read, true) }]);
            let actor = Actor { principal: "User:bob", host: "0:0:0:0:0:0:0:1" };
            assert_eq!(acls.decide(&actor, Read, ResourceKind::Topic, "t"), verdict, "{host}");
        }
    }

    #[test]
    fn any_resource_is_one_that_is_not_denied_again() {
        let any =
            |acls: &Acls| acls.allows_any(&Actor { principal: "User:bob", host: "h" }, Write, ResourceKind::Topic);
        assert!(!any(&acls(vec![rule(Literal, "orders", "User:bob", Read, true)])));
        assert!(any(&acls(vec![rule(Literal, "orders", "User:bob", Write, true)])));
        let denied = rule(Prefixed, "ord", "User:*", Write, false);
        assert!(!any(&acls(vec![rule(Literal, "orders", "User:bob", Write, true), denied])));
    }

    #[test]
    fn rules_come_and_go_and_are_stored() {
        let first = rule(Literal, "a", "User:x", Read, true);
        let second = rule(Prefixed, "a", "User:x", Read, false);
        let mut acls = acls(vec![first.clone(), second.clone(), first.clone()]);
        assert_eq!(acls.iter().collect::<Vec<_>>(), [first.clone(), second.clone()]);
        assert_eq!(Acls::from_bytes(&acls.to_bytes()).as_ref(), Ok(&acls));
        let removed = AlterAcls { removed: vec![first.clone(), first], added: Vec::new() };
        assert_eq!(acls.alter(removed), Ok(Answer::AclsAltered(1)));
        assert_eq!(acls.iter().collect::<Vec<_>>(), [second]);
        let nameless = AlterAcls { removed: Vec::new(), added: vec![rule(Literal, "", "User:x", Read, true)] };
        assert_eq!(acls.alter(nameless), Err(Refusal::InvalidAcl));
    }

    #[test]
    fn golden_rule() {
        let golden = b"\x02\x04\0\0\0\x03lab\0\0\0\x06User:*\0\0\0\x01*\x04\x01";
        assert_eq!(rule(Prefixed, "lab", "User:*", Write, true).to_bytes().as_ref(), golden);
    }
}
