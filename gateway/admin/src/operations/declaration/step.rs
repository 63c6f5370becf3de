//! Defines the steps of a plan for `waybill apply`, and puts them into words.

use super::wanted::DEFAULT_ENTITY;
use super::{ChangeTerms, TopicEntry};
use crate::dispatch::{Encoded, Request};
use crate::operations::feeds::FeedCommand;
use crate::operations::partners::PartnerCommand;
use crate::partners::describe;
use crate::terms::describe_budget;
use crate::wire::Hex;
use serde::{Deserialize, Serialize};
use std::fmt;
use waybill_ledger::full_name::FullName;
use waybill_ledger::organisation::partners::Limit;
use waybill_ledger::organisation::{Acl, PatternKind, QuotaChange, QuotaEntity, QuotaKey};
use waybill_node::feeds::Expectation;
use waybill_protocol::text::{plain, size};
use waybill_types::access::{AlterAccess, Grant, TopicContent};
use waybill_types::plural::count;

/// A single change. The node makes it just as it would for the equivalent command or Kafka request.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Step {
    /// Creates a topic.
    CreateTopic(TopicEntry),
    /// Gives a topic this many partitions.
    AddPartitions(String, u16),
    /// Gives a topic's setting this value.
    Configure(String, String, String),
    /// Adds a grant for a partner, or changes when the grant expires.
    Grant(Hex<Grant>),
    /// Removes a grant.
    Revoke(Hex<Grant>),
    /// Adds and removes grants in one entry of the ledger. No plan has this step: it [combines](Step::combining)
    /// others, for a node that [takes it](super::Current::grants_per_step).
    Grants(Hex<AlterAccess>),
    /// Sets a partner's budget, or resets it.
    Budget(PartnerCommand),
    /// Changes how we read a topic.
    Feed(FeedCommand),
    /// Asks a partner to share a topic, with this label, and says whether it is to carry files.
    Ask(Hex<FullName>, String, bool),
    /// Takes such a request back.
    TakeBack(Hex<FullName>),
    /// Changes what an invited partner gets when it joins.
    Terms(ChangeTerms),
    /// Adds an ACL.
    AddAcl(Hex<Acl>),
    /// Removes an ACL.
    RemoveAcl(Hex<Acl>),
    /// Sets or removes a quota.
    Quota(Hex<QuotaChange>),
}

impl Request for Step {
    fn encode(&self) -> Encoded {
        Encoded::of::<Self>().json(self)
    }
}

impl Step {
    /// Whether it takes access from a partner.
    pub fn restricts_partner(&self) -> bool {
        matches!(self, Step::Grant(Hex(Grant { allow: false, .. })) | Step::Revoke(Hex(Grant { allow: true, .. })))
            || matches!(self, Step::Terms(change) if change.restricts())
    }

    /// Whether it could give a partner more access than the file does, while a restriction is missing. A new topic
    /// could, since a prefix that should be gone may cover it.
    pub fn needs_restrictions(&self) -> bool {
        match self {
            Step::CreateTopic(_) | Step::AddPartitions(..) | Step::Configure(..) | Step::Grants(_) => true,
            Step::Grant(_) | Step::Revoke(_) => !self.restricts_partner(),
            Step::Terms(change) => change.widens(),
            Step::Budget(_) | Step::Feed(_) | Step::Ask(..) | Step::TakeBack(_) => false,
            Step::AddAcl(_) | Step::RemoveAcl(_) | Step::Quota(_) => false,
        }
    }

    /// Whether it adds a grant that allows something.
    pub fn is_addition(&self) -> bool {
        matches!(self, Step::Grant(Hex(Grant { allow: true, .. })))
    }

    /// Returns the grant that the step adds or removes, unless that is a denial.
    pub(super) fn allowing_grant(&self) -> Option<&Grant> {
        match self {
            Step::Grant(Hex(grant)) | Step::Revoke(Hex(grant)) if grant.allow => Some(grant),
            _ => None,
        }
    }

    /// Returns the one step that does what these do. There is none unless they all add or remove grants that allow.
    pub fn combining(steps: &[Step]) -> Option<Step> {
        let mut change = AlterAccess { removed: Vec::new(), added: Vec::new() };
        for step in steps {
            let list = if step.is_addition() { &mut change.added } else { &mut change.removed };
            list.push(step.allowing_grant()?.clone());
        }
        Some(Step::Grants(Hex(change)))
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let acl = |acl: &Acl| {
            let may = if acl.allow { "may" } else { "must not" };
            let rest = if acl.pattern == PatternKind::Prefixed { "*" } else { "" };
            let host = if acl.host == "*" { String::new() } else { format!(" from {}", acl.host) };
            format!("{} {may} {:?} {:?} {}{rest}{host}", acl.principal, acl.operation, acl.resource, acl.name)
        };
        f.write_str(&plain(&match self {
            Step::CreateTopic(topic) => format!("create topic {}", topic.name),
            Step::AddPartitions(topic, count) => format!("grow topic {topic} to {count} partitions"),
            Step::Configure(topic, setting, value) => format!("set {setting}={value} on topic {topic}"),
            Step::Grant(Hex(grant)) if !grant.allow => format!("deny: {}", describe(grant)),
            Step::Revoke(Hex(grant)) if !grant.allow => format!("lift the denial: {}", describe(grant)),
            Step::Grant(Hex(grant)) => format!("grant: {}", describe(grant)),
            Step::Revoke(Hex(grant)) => format!("revoke: {}", describe(grant)),
            Step::Grants(Hex(change)) => {
                format!("change {}", count(change.added.len() + change.removed.len(), "grant"))
            }
            Step::Budget(PartnerCommand::Limit { partner, bytes, partitions, reset: false }) => {
                format!(
                    "set the budget of {partner} to {}",
                    describe_budget(&Limit { bytes: *bytes, partitions: *partitions })
                )
            }
            Step::Budget(command) => format!("reset the budget of {}", command.action_and_partner().1),
            Step::Feed(FeedCommand { topic, expects, sender_header }) => {
                let expects = expects.as_ref().map(|it| match *it == Expectation::default() {
                    true => "expects nothing".to_owned(),
                    false => format!("expects something {it}"),
                });
                let header =
                    sender_header.map(|has| format!("{} the sender's header", if has { "gets" } else { "loses" }));
                format!("feed {topic} {}", Vec::from_iter(expects.into_iter().chain(header)).join(", and "))
            }
            Step::Ask(Hex(FullName { owner, name }), label, has_files) => {
                format!("ask {owner} to share {name}, for {} (\"{label}\")", TopicContent::files_if(*has_files))
            }
            Step::TakeBack(Hex(topic)) => format!("take back the request for {topic}"),
            Step::Terms(change) => change.to_string(),
            Step::AddAcl(Hex(it)) => format!("add ACL: {}", acl(it)),
            Step::RemoveAcl(Hex(it)) => format!("remove ACL: {}", acl(it)),
            Step::Quota(Hex(QuotaChange { entity, key, limit })) => {
                let rate = limit.map_or("none".into(), |rate| format!("{}/s", size(rate)));
                format!("set the quota {} of {} to {rate}", rate_name(*key), entity_name(entity))
            }
        }))
    }
}

pub(super) fn rate_name(key: QuotaKey) -> &'static str {
    if key == QuotaKey::ProducerByteRate { "producer_byte_rate" } else { "consumer_byte_rate" }
}

/// Formats a quota's entity, as in `user=alice,client-id=<default>`.
pub(super) fn entity_name(QuotaEntity { user, client_id }: &QuotaEntity) -> String {
    let parts = [("user", user), ("client-id", client_id)].into_iter();
    let named = parts
        .filter_map(|(kind, name)| Some(format!("{kind}={}", name.as_ref()?.as_deref().unwrap_or(DEFAULT_ENTITY))));
    Vec::from_iter(named).join(",")
}
