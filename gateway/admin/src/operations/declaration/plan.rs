//! Plans the steps that take a node from its current state to the state that a file declares.

use super::TopicEntry;
use super::state::Current;
use super::wanted::{DEFAULT_ENTITY, DeclarationError, Wanted};
use crate::dispatch::{Encoded, Request};
use crate::operations::access::describe;
use crate::operations::feeds::FeedCommand;
use crate::operations::partners::PartnerCommand;
use crate::wire::Hex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use waybill_ledger::organisation::partners::Limit;
use waybill_ledger::organisation::{Acl, PatternKind, QuotaChange, QuotaEntity, QuotaKey};
use waybill_node::feeds::Expectation;
use waybill_protocol::text::{plain, size};
use waybill_types::OrgId;
use waybill_types::access::{Grant, TopicPattern};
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
    /// Sets a partner's budget, or resets it.
    Budget(PartnerCommand),
    /// Changes how we read a topic.
    Feed(FeedCommand),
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
    }
}

/// What applying a file does now.
#[derive(Debug, Default)]
pub struct Plan {
    /// The organisations to invite.
    pub invite: Vec<OrgId>,
    /// The organisations whose invitations are to be withdrawn.
    pub withdraw: Vec<String>,
    /// The steps, in stages. Steps within a stage may be taken in any order, but depend on the earlier stages.
    pub stages: [Vec<Step>; 5],
    /// What cannot be done yet, in words.
    pub waiting: Vec<String>,
    /// The parts of the file that cannot be applied as they are written, in words.
    pub refused: Vec<String>,
    /// The number of things that are not in the file, and that pruning would remove.
    pub unpruned: usize,
}

/// This constant and the next four are indices into [`Plan::stages`]. Denials come before the topics that they hide,
/// and removals come before the grants that they make possible.
const DENIALS: usize = 0;
const TOPICS: usize = 1;
const REMOVALS: usize = 2;
const GRANTS: usize = 3;
const FEEDS: usize = 4;

struct Planner<'a> {
    wanted: &'a Wanted,
    now: Wanted,
    current: &'a Current,
    prunes: bool,
    plan: Plan,
}

impl Plan {
    /// Plans the changes. With `prunes`, anything that is not in the file is removed, except topics and their settings.
    pub fn new(wanted: &Wanted, current: &Current, prunes: bool) -> Result<Self, DeclarationError> {
        let now = Wanted::of(&current.declaration)?;
        let mut planner = Planner { wanted, now, current, prunes, plan: Plan::default() };
        planner.partners();
        planner.topics();
        planner.grants();
        planner.feeds();
        planner.acls_and_quotas();
        Ok(planner.plan)
    }

    /// How many changes it has.
    pub fn count(&self) -> usize {
        self.invite.len() + self.withdraw.len() + self.stages.iter().map(Vec::len).sum::<usize>()
    }
}

impl Planner<'_> {
    fn add(&mut self, stage: usize, step: Step) {
        self.plan.stages[stage].push(step);
    }

    fn prune(&mut self, stage: usize, step: Step) {
        if self.prunes { self.add(stage, step) } else { self.plan.unpruned += 1 }
    }

    fn has_joined(&self, org: &OrgId) -> bool {
        self.current.in_network.contains(org.as_str())
    }

    fn partners(&mut self) {
        let wanted = self.wanted;
        let current = self.current;
        let now = self.now.partners.clone();
        let exceptions = exceptions(wanted);
        for org in wanted.partners.keys().filter(|org| !current.in_network.contains(org.as_str())) {
            if org.as_str() == current.organisation {
                self.plan.refused.push(format!("{org} is this organisation itself: take it out of the file"));
                continue;
            }
            if let Some(topics) = exceptions.get(org) {
                self.plan.refused.push(format!(
                    "{org} cannot be denied {topics} before it has joined, and a grant for every organisation would give it access \
                     until then: grant that to each partner instead"
                ));
                continue;
            }
            let reason = if current.invited.contains(org.as_str()) {
                format!("has not joined yet, so its grants wait. If its code is lost: waybill invite {org}")
            } else if current.removed.contains(org.as_str()) {
                format!(
                    "has been removed: take it out of the file, or run `waybill invite {org}`. If it has lost its root, \
                     give it a new name in the file"
                )
            } else {
                self.plan.invite.push(org.clone());
                "gets its grants when it has joined, and this is run again".to_owned()
            };
            self.plan.waiting.push(format!("{org} {reason}"));
        }
        let unlisted = current.invited.iter().filter(|name| wanted.partners.keys().all(|org| org.as_str() != *name));
        if self.prunes {
            self.plan.withdraw.extend(unlisted.cloned());
        } else {
            self.plan.unpruned += unlisted.count();
        }

        let budget = |org: &OrgId, Limit { bytes, partitions }, reset| {
            Step::Budget(PartnerCommand::Limit { partner: org.to_string(), bytes, partitions, reset })
        };
        let orgs: BTreeSet<_> = wanted.partners.keys().chain(now.keys()).collect();
        for org in orgs.into_iter().filter(|org| current.in_network.contains(org.as_str())) {
            let [limit, mut before] = [&wanted.partners, &now].map(|all| all.get(org).copied().unwrap_or_default());
            if limit.bytes.is_none() && before.bytes.is_some()
                || limit.partitions.is_none() && before.partitions.is_some()
            {
                self.prune(REMOVALS, budget(org, Limit::default(), true));
                before = if self.prunes { Limit::default() } else { before };
            }
            if (Limit { bytes: limit.bytes.or(before.bytes), partitions: limit.partitions.or(before.partitions) })
                != before
            {
                self.add(GRANTS, budget(org, limit, false));
            }
        }
    }

    fn topics(&mut self) {
        for (name, topic) in &self.wanted.topics {
            let Some(before) = self.now.topics.get(name).cloned() else {
                self.add(TOPICS, Step::CreateTopic(topic.clone()));
                continue;
            };
            if let Some(count) = topic.partitions.filter(|_| topic.partitions > before.partitions) {
                self.add(REMOVALS, Step::AddPartitions(name.clone(), count));
            }
            for (setting, value) in topic.settings.iter().filter(|(it, value)| before.settings.get(*it) != Some(value))
            {
                self.add(TOPICS, Step::Configure(name.clone(), setting.clone(), value.clone()));
            }
        }
    }

    fn grants(&mut self) {
        for (grant, until_ms) in &self.wanted.grants {
            let has_ended = until_ms.is_some_and(|until_ms| until_ms <= self.current.now_ms);
            let before = self.now.grants.get(grant).copied();
            let step = Hex(Grant { until_ms: *until_ms, ..grant.clone() });
            match before {
                Some(before) if has_ended && self.prunes => {
                    self.add(REMOVALS, Step::Revoke(Hex(Grant { until_ms: before, ..grant.clone() })));
                }
                Some(before) if has_ended && before.is_none_or(|until_ms| until_ms > self.current.now_ms) => {
                    let reason = "has ended by the file, and is still in force: only --prune revokes";
                    self.plan.refused.push(format!("\"{}\" {reason}", describe(grant)));
                }
                _ if has_ended || before == Some(*until_ms) => {}
                // The system ledger rejects a grant for an organisation that has not joined.
                _ if grant.partner.as_ref().is_some_and(|org| !self.has_joined(org)) => {}
                _ => self.add(if grant.allow { GRANTS } else { DENIALS }, Step::Grant(step)),
            }
        }
        for (grant, until_ms) in self.now.grants.clone() {
            if !self.wanted.grants.contains_key(&grant) {
                // Remove a denial only after the grants that it narrows, so that it never briefly widens a partner's
                // access.
                self.prune(if grant.allow { REMOVALS } else { GRANTS }, Step::Revoke(Hex(Grant { until_ms, ..grant })));
            }
        }
    }

    fn feeds(&mut self) {
        let step = |topic: &str, expects, sender_header| {
            Step::Feed(FeedCommand { topic: topic.to_owned(), expects, sender_header })
        };
        let wanted = self.wanted;
        let now = self.now.feeds.clone();
        let nothing = (Expectation::default(), false);
        let topics: BTreeSet<_> = wanted.feeds.keys().chain(now.keys()).collect();
        for topic in topics {
            let [(expects, has_header), before] = [&wanted.feeds, &now].map(|all| all.get(topic).unwrap_or(&nothing));
            let new = (
                Some(expects.clone()).filter(|it| ![&nothing.0, &before.0].contains(&it)),
                (*has_header && !before.1).then_some(true),
            );
            let gone = (
                (*expects == nothing.0 && before.0 != nothing.0).then(Expectation::default),
                (!has_header && before.1).then_some(false),
            );
            if gone != (None, None) {
                self.prune(REMOVALS, step(topic, gone.0, gone.1));
            }
            let exists = self.current.readable.contains(topic) || wanted.topics.contains_key(topic);
            let is_awaited = |org: &OrgId| !self.has_joined(org) && topic.split('.').next() == Some(org.as_str());
            match new {
                (None, None) => {}
                (expects, sender_header) if exists => self.add(FEEDS, step(topic, expects, sender_header)),
                _ if wanted.partners.keys().any(is_awaited) => {}
                _ if topic.split_once('.').is_some_and(|(owner, _)| !self.current.in_network.contains(owner)) => {
                    self.plan.refused.push(format!("feed {topic} is neither a topic of ours, nor a known partner's"));
                }
                _ => self
                    .plan
                    .waiting
                    .push(format!("feed {topic} waits until there is such a topic, and it is shared with us")),
            }
        }
    }

    fn acls_and_quotas(&mut self) {
        let wanted = self.wanted;
        let now = std::mem::take(&mut self.now);
        for acl in wanted.acls.difference(&now.acls) {
            self.add(DENIALS, Step::AddAcl(Hex(acl.clone())));
        }
        for acl in now.acls.difference(&wanted.acls) {
            self.prune(REMOVALS, Step::RemoveAcl(Hex(acl.clone())));
        }
        let quota = |(entity, key): &(QuotaEntity, QuotaKey), limit| {
            Step::Quota(Hex(QuotaChange { entity: entity.clone(), key: *key, limit }))
        };
        for (whose, rate) in wanted.quotas.iter().filter(|(whose, rate)| now.quotas.get(whose) != Some(rate)) {
            self.add(DENIALS, quota(whose, Some(*rate)));
        }
        for whose in now.quotas.keys().filter(|whose| !wanted.quotas.contains_key(whose)) {
            self.prune(REMOVALS, quota(whose, None));
        }
    }
}

/// Maps partners to one of their denials that overlaps a grant for every organisation.
fn exceptions(wanted: &Wanted) -> BTreeMap<&OrgId, &TopicPattern> {
    let for_all = Vec::from_iter(wanted.grants.keys().filter(|grant| grant.allow && grant.partner.is_none()));
    let is_exception = |denial: &&Grant| {
        for_all.iter().any(|it| it.operation == denial.operation && it.topics.intersection(&denial.topics).is_some())
    };
    let denials = wanted.grants.keys().filter(|grant| !grant.allow).filter(is_exception);
    denials.filter_map(|denial| Some((denial.partner.as_ref()?, &denial.topics))).collect()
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
            Step::Budget(PartnerCommand::Limit { partner, bytes, partitions, reset: false }) => {
                let parts = bytes.map(size).into_iter().chain(partitions.map(|limit| count(limit, "partition")));
                format!("set the budget of {partner} to {}", Vec::from_iter(parts).join(" and "))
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
