//! Plans the steps that take a node from its current state to the state that a file declares.

use super::state::Current;
use super::terms::wanted_terms;
use super::wanted::{DeclarationError, Wanted};
use super::{ChangeTerms, Step, TopicEntry};
use crate::operations::feeds::FeedCommand;
use crate::operations::partners::PartnerCommand;
use crate::partners::describe;
use crate::wire::Hex;
use std::collections::{BTreeMap, BTreeSet};
use waybill_ledger::organisation::partners::Limit;
use waybill_ledger::organisation::terms::Term;
use waybill_ledger::organisation::{QuotaChange, QuotaEntity, QuotaKey};
use waybill_node::feeds::Expectation;
use waybill_node::policy::settings::{MIN_INSYNC, no_effect};
use waybill_types::access::{Grant, TopicPattern};
use waybill_types::digest::Hasher;
use waybill_types::{Digest, OrgId};

/// What applying a file does now.
#[derive(Debug, Default)]
pub struct Plan {
    /// The organisations to invite.
    pub invite: Vec<OrgId>,
    /// For some of those, the steps that give the new invitation its terms. They must be taken in their order.
    pub terms: BTreeMap<OrgId, Vec<Step>>,
    /// The organisations whose invitations are to be withdrawn.
    pub withdraw: Vec<String>,
    /// The steps, in stages. The [groups](Plan::groups) within a stage may be taken in any order, but depend on the
    /// earlier stages.
    pub stages: [Vec<Step>; 8],
    /// What cannot be done yet, in words.
    pub waiting: Vec<String>,
    /// The parts of the file that cannot be applied as they are written, in words.
    pub refused: Vec<String>,
    /// The settings that the steps give to topics although they change nothing, in words.
    pub without_effect: Vec<String>,
    /// The number of things that are not in the file, and that pruning would remove.
    pub unpruned: usize,
    /// The number of changes that are there only because of pruning.
    pub pruned: usize,
}

/// The stages, in their order. It keeps two things true between any two steps: a partner has all the access that both
/// the node and the file give it, and none that neither does.
#[derive(Clone, Copy)]
enum Stage {
    /// Denials come before the topics that they hide.
    Denials,
    Topics,
    /// What is taken away, apart from grants.
    Removals,
    /// Budgets, and new grants for every organisation, which may replace those of single partners.
    Openings,
    /// The grants of single partners.
    Partners,
    /// Grants for every organisation go once those that replace them are there.
    Closings,
    /// A denial goes only after the grants that it narrows.
    Lifts,
    Feeds,
}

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
        planner.requests();
        planner.terms();
        planner.acls_and_quotas();
        Ok(planner.plan)
    }

    /// Splits a stage into the steps that belong together: all changes of one partner's grants, with the additions
    /// first. Any other step is a group of its own.
    pub fn groups(stage: &[Step]) -> impl Iterator<Item = &[Step]> {
        stage.chunk_by(|left, right| {
            left.allowing_grant().zip(right.allowing_grant()).is_some_and(|(left, right)| left.partner == right.partner)
        })
    }

    /// Identifies these changes at this organisation.
    pub fn digest(&self, organisation: &str) -> Digest {
        let invited = Vec::from_iter(self.invite.iter().map(OrgId::as_str));
        let terms = Vec::from_iter(self.terms.values());
        let all = (organisation, invited, terms, &self.withdraw, &self.stages);
        let json = serde_json::to_vec(&all).expect("steps are plain data, as which they are sent");
        Hasher::digest(b"waybill-apply", &json)
    }

    /// How many changes it has.
    pub fn count(&self) -> usize {
        self.invite.len()
            + self.withdraw.len()
            + self.stages.iter().chain(self.terms.values()).map(Vec::len).sum::<usize>()
    }
}

impl Planner<'_> {
    fn add(&mut self, stage: Stage, step: Step) {
        self.plan.stages[stage as usize].push(step);
    }

    fn prune(&mut self, stage: Stage, step: Step) {
        if self.prunes {
            self.plan.pruned += 1;
            self.add(stage, step);
        } else {
            self.plan.unpruned += 1;
        }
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
            let reason = if current.takes_terms && current.open_codes.contains(org.as_str()) {
                format!("has not joined yet. If its code is lost: waybill invite {org}, and then run this again")
            } else if current.invited.contains(org.as_str()) {
                format!("has not joined yet, so its grants wait. If its code is lost: waybill invite {org}")
            } else if current.removed.contains(org.as_str()) {
                format!(
                    "has been removed: take it out of the file, or run `waybill invite {org}`. If it has lost its root, \
                     give it a new name in the file"
                )
            } else {
                self.plan.invite.push(org.clone());
                if current.takes_terms {
                    continue;
                }
                "gets its grants when it has joined, and this is run again".to_owned()
            };
            self.plan.waiting.push(format!("{org} {reason}"));
        }
        let unlisted = current.invited.iter().filter(|name| wanted.partners.keys().all(|org| org.as_str() != *name));
        if self.prunes {
            self.plan.withdraw.extend(unlisted.cloned());
            self.plan.pruned += self.plan.withdraw.len();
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
                self.prune(Stage::Removals, budget(org, Limit::default(), true));
                before = if self.prunes { Limit::default() } else { before };
            }
            if (Limit { bytes: limit.bytes.or(before.bytes), partitions: limit.partitions.or(before.partitions) })
                != before
            {
                self.add(Stage::Openings, budget(org, limit, false));
            }
        }
    }

    fn topics(&mut self) {
        for (name, topic) in &self.wanted.topics {
            self.note_without_effect(topic);
            let Some(before) = self.now.topics.get(name).cloned() else {
                self.add(Stage::Topics, Step::CreateTopic(topic.clone()));
                continue;
            };
            if let Some(count) = topic.partitions.filter(|_| topic.partitions > before.partitions) {
                self.add(Stage::Removals, Step::AddPartitions(name.clone(), count));
            }
            for (setting, value) in topic.settings.iter().filter(|(it, value)| before.settings.get(*it) != Some(value))
            {
                self.add(Stage::Topics, Step::Configure(name.clone(), setting.clone(), value.clone()));
            }
        }
    }

    fn note_without_effect(&mut self, topic: &TopicEntry) {
        let before = self.now.topics.get(&topic.name).map(|before| before.settings.clone()).unwrap_or_default();
        let mut after = before.clone();
        after.extend(topic.settings.clone());
        let after = Vec::from_iter(after);
        for (setting, _) in topic.settings.iter().filter(|(setting, value)| before.get(*setting) != Some(value)) {
            // The node marks a new `min.insync.replicas` as meant, which these settings do not show yet.
            if let Some(why) = no_effect(&after, setting).filter(|_| setting != MIN_INSYNC) {
                self.plan.without_effect.push(format!("{setting} has no effect on topic {}. {why}", topic.name));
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
                    self.prune(removal_stage(grant), Step::Revoke(Hex(Grant { until_ms: before, ..grant.clone() })));
                }
                Some(before) if has_ended && before.is_none_or(|until_ms| until_ms > self.current.now_ms) => {
                    let reason = "has ended by the file, and is still in force: only --prune revokes";
                    self.plan.refused.push(format!("\"{}\" {reason}", describe(grant)));
                }
                _ if has_ended || before == Some(*until_ms) => {}
                // The system ledger rejects a grant for an organisation that has not joined.
                _ if grant.partner.as_ref().is_some_and(|org| !self.has_joined(org)) => {}
                _ => self.add(addition_stage(grant), Step::Grant(step)),
            }
        }
        for (grant, until_ms) in self.now.grants.clone() {
            if !self.wanted.grants.contains_key(&grant) {
                self.prune(removal_stage(&grant), Step::Revoke(Hex(Grant { until_ms, ..grant })));
            }
        }
        self.sort_by_partner();
    }

    /// Brings each partner's steps together. The partners that only lose access come first, since a revocation need not
    /// wait for the system ledger, and must not wait behind additions that do.
    fn sort_by_partner(&mut self) {
        fn partner(step: &Step) -> Option<&OrgId> {
            step.allowing_grant()?.partner.as_ref()
        }
        let steps = &mut self.plan.stages[Stage::Partners as usize];
        let gaining = BTreeSet::from_iter(steps.iter().filter(|step| step.is_addition()).filter_map(partner).cloned());
        steps.sort_by_cached_key(|step| {
            (partner(step).is_some_and(|org| gaining.contains(org)), partner(step).cloned(), !step.is_addition())
        });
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
                self.prune(Stage::Removals, step(topic, gone.0, gone.1));
            }
            let is_partners = topic.split_once('.').is_some_and(|(owner, _)| self.current.in_network.contains(owner));
            let exists = self.current.readable.contains(topic) || wanted.topics.contains_key(topic);
            let can_be_set = exists || is_partners && self.current.takes_terms;
            let is_awaited = |org: &OrgId| !self.has_joined(org) && topic.split('.').next() == Some(org.as_str());
            match new {
                (None, None) => {}
                (expects, sender_header) if can_be_set => self.add(Stage::Feeds, step(topic, expects, sender_header)),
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

    fn requests(&mut self) {
        let Planner { wanted, current, .. } = *self;
        let now = std::mem::take(&mut self.now.asks);
        for (topic, asked @ (label, has_files)) in &wanted.asks {
            let granted = current.granted_to_us.get(topic.owner.as_str()).into_iter().flatten();
            let is_shared = granted.into_iter().any(|topics| TopicPattern::from(&**topics).matches(&topic.name));
            if !current.takes_terms {
                self.plan
                    .waiting
                    .push(format!("the request for {topic} waits for rules 0.5: see `waybill network rules`"));
            } else if now.get(topic) == Some(asked) && current.declined.contains(&topic.to_string()) {
                self.plan
                    .waiting
                    .push(format!("{} has declined to share {}: see `waybill access`", topic.owner, topic.name));
            } else if self.has_joined(&topic.owner) && !is_shared && now.get(topic) != Some(asked) {
                self.add(Stage::Feeds, Step::Ask(Hex(topic.clone()), label.clone(), *has_files));
            }
        }
        for topic in now.into_keys().filter(|topic| !wanted.asks.contains_key(topic)) {
            self.prune(Stage::Removals, Step::TakeBack(Hex(topic)));
        }
    }

    /// Plans the terms of invitations. A partner that has just joined may still have some, which only pruning concerns:
    /// the other steps replace those that the file has.
    fn terms(&mut self) {
        let Planner { wanted, current, .. } = *self;
        if !current.takes_terms {
            return;
        }
        let invited = BTreeSet::from_iter(self.plan.invite.iter().cloned());
        let excepted = exceptions(wanted);
        let open = current.open_codes.iter().chain(current.terms.keys()).flat_map(|name| OrgId::new(name));
        let open = Vec::from_iter(open.filter(|org| !self.plan.withdraw.contains(&org.to_string())));
        for (partner, terms) in wanted_terms(wanted, invited.iter().chain(&open), current.now_ms) {
            let before = current.terms.get(partner.as_str()).into_iter().flatten();
            let before = BTreeSet::from_iter(before.map(|Hex(term)| term.clone()));
            let steps = |terms, cancels| ChangeTerms::of(&partner, terms, cancels).into_iter().map(Step::Terms);
            let subjects = BTreeSet::from_iter(terms.iter().map(Term::subject));
            let unlisted = before.iter().filter(|term| !subjects.contains(&term.subject())).cloned();
            let (lifted, cancelled): (Vec<_>, Vec<_>) = unlisted.partition(Term::is_denial);
            steps(cancelled, true).for_each(|step| self.prune(Stage::Denials, step));
            steps(lifted, true).for_each(|step| self.prune(Stage::Lifts, step));

            let added = Vec::from_iter(terms.difference(&before).cloned());
            if invited.contains(&partner) {
                self.plan.terms.insert(partner.clone(), steps(added, false).collect());
            } else if !self.has_joined(&partner) && !excepted.contains_key(&partner) {
                let (denials, others): (Vec<_>, Vec<_>) = added.into_iter().partition(Term::is_denial);
                steps(denials, false).for_each(|step| self.add(Stage::Denials, step));
                steps(others, false).for_each(|step| self.add(Stage::Partners, step));
            }
        }
    }

    fn acls_and_quotas(&mut self) {
        let wanted = self.wanted;
        let now = std::mem::take(&mut self.now);
        for acl in wanted.acls.difference(&now.acls) {
            self.add(Stage::Denials, Step::AddAcl(Hex(acl.clone())));
        }
        for acl in now.acls.difference(&wanted.acls) {
            self.prune(Stage::Removals, Step::RemoveAcl(Hex(acl.clone())));
        }
        let quota = |(entity, key): &(QuotaEntity, QuotaKey), limit| {
            Step::Quota(Hex(QuotaChange { entity: entity.clone(), key: *key, limit }))
        };
        for (whose, rate) in wanted.quotas.iter().filter(|(whose, rate)| now.quotas.get(whose) != Some(rate)) {
            self.add(Stage::Denials, quota(whose, Some(*rate)));
        }
        for whose in now.quotas.keys().filter(|whose| !wanted.quotas.contains_key(whose)) {
            self.prune(Stage::Removals, quota(whose, None));
        }
    }
}

fn addition_stage(grant: &Grant) -> Stage {
    match (grant.allow, &grant.partner) {
        (false, _) => Stage::Denials,
        (true, None) => Stage::Openings,
        (true, Some(_)) => Stage::Partners,
    }
}

fn removal_stage(grant: &Grant) -> Stage {
    match (grant.allow, &grant.partner) {
        (true, Some(_)) => Stage::Partners,
        (true, None) => Stage::Closings,
        (false, _) => Stage::Lifts,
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
