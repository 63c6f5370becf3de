//! This module reports the node's current state in the form of a file for `waybill apply`.

use super::steps::grants_per_step;
use super::wanted::{DEFAULT_ENTITY, USER_PREFIX};
use super::{Access, AclEntry, AskEntry, Budget, Declaration, FeedEntry, GrantEntry, QuotaEntry, TopicEntry};
use crate::dispatch::{Call, Question, Request};
use crate::feeds::lasting_name;
use crate::reply::Refused;
use crate::wire::Hex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use waybill_broker::access::Session;
use waybill_broker::access::rules::Rule;
use waybill_broker::broker::Broker;
use waybill_ledger::organisation::partners::Limit;
use waybill_ledger::organisation::terms::Term;
use waybill_ledger::organisation::{ACL_WILDCARD, Acl, PatternKind, QuotaKey};
use waybill_ledger::state_machine::{Topic, described_by};
use waybill_node::feeds::{Expectation, FeedTopic};
use waybill_node::joining::terms;
use waybill_node::ledgers::Ledgers;
use waybill_node::policy::settings;
use waybill_types::OrgId;
use waybill_types::access::{Grant, PartnerOperation, TopicContent};
use waybill_types::calendar::utc;

/// Shows the node's state in the form of a file for `waybill apply`.
#[derive(Clone, Debug)]
pub struct ShowDeclaration;

impl Request for ShowDeclaration {}

impl Question for ShowDeclaration {
    type Answer = Current;
}

/// What a plan needs to know of a node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Current {
    /// What is in force, in the form of a file.
    pub declaration: Declaration,
    /// The node's organisation.
    pub organisation: String,
    /// The node's time, in milliseconds since 1970.
    pub now_ms: u64,
    /// The other organisations in the network.
    pub in_network: BTreeSet<String>,
    /// The organisations that have left the network.
    pub removed: BTreeSet<String>,
    /// The organisations that have an open invitation from this node, or are waiting for approval.
    pub invited: BTreeSet<String>,
    /// The topics that can be feeds, by their names in a file.
    pub readable: BTreeSet<String>,
    /// How many grants the node changes in one [`Step::Grants`](super::Step::Grants). It is 0 for a release before 0.5,
    /// which does not know that step.
    #[serde(default)]
    pub grants_per_step: usize,
    /// Whether the network's rules allow terms, requests for unoffered topics, and feeds whose topics have yet to come.
    #[serde(default)]
    pub takes_terms: bool,
    /// The invited organisations to whose invitations this node can add terms.
    #[serde(default)]
    pub open_codes: BTreeSet<String>,
    /// What waits for each partner to join.
    #[serde(default)]
    pub terms: BTreeMap<String, Vec<Hex<Term>>>,
    /// For each partner, the topics and patterns that it lets us read by name.
    #[serde(default)]
    pub granted_to_us: BTreeMap<String, Vec<String>>,
    /// The full names of the topics for which our request has been declined.
    #[serde(default)]
    pub declined: BTreeSet<String>,
}

pub(in crate::operations) async fn show(call: Call) -> Result<Current, Refused> {
    call.check_sees_private_topics()?;
    let broker = call.broker.clone();
    broker.ledgers.organisation_loaded().await.map_err(|_| Refused::conflict("most of our nodes do not answer"))?;
    Ok(current(&broker, &call.session))
}

fn current(broker: &Broker, session: &Session) -> Current {
    let ledgers = &broker.ledgers;
    let system = broker.ledgers.system();
    let now_ms = broker.ledgers.now_ms();
    let roster = system.roster();
    let us = &ledgers.org;
    let others = roster.organisations_ever().filter(|org| *org != us);
    let (present, removed): (Vec<_>, Vec<_>) = others.partition(|org| roster.part(org).is_some());
    let codes = broker.invitations.all().into_iter().filter(|it| it.is_open(now_ms)).map(|it| it.invitation.org);
    let applications = broker.proposals.pending().into_iter().map(|it| it.filed.proposal.subject().clone());
    let open_codes = terms::open_codes(ledgers, &broker.invitations);
    let waiting = terms::waiting(ledgers, &broker.invitations);
    let invited = codes.chain(applications).chain(waiting.keys().cloned());
    let invited: BTreeSet<_> = invited.filter(|org| roster.part(org).is_none()).collect();

    let is_partner = |org: &&OrgId| system.response(us, org).is_some();
    let mut partners: BTreeMap<OrgId, Declaration> = present
        .iter()
        .copied()
        .filter(is_partner)
        .chain(&invited)
        .map(|org| (org.clone(), Declaration::default()))
        .collect();
    for (org, limit) in ledgers.organisation().partners().limits.iter().filter(|(org, _)| roster.part(org).is_some()) {
        partners.entry(org.clone()).or_default().budget = Some(limit.into());
    }
    let mut file = Declaration { feed: feed_entries(ledgers), quota: quota_entries(ledgers), ..Declaration::default() };
    for rule in session.rules() {
        match rule {
            Rule::User(acl) => add_acl(&mut file.acl, acl),
            Rule::Partner(grant) => {
                let entry = GrantEntry::from(&grant);
                grant.partner.map_or(&mut file.grant, |org| &mut partners.entry(org).or_default().grant).push(entry);
            }
        }
    }
    let mut declined = BTreeSet::new();
    for (_, request, made) in system.access_requests().filter(|(asker, ..)| *asker == us) {
        let Some(content) = made.unoffered.filter(|_| roster.part(&request.owner).is_some()) else { continue };
        let topic = format!("{}.{}", request.owner, request.topics);
        declined.extend(made.declined.as_ref().map(|_| topic.clone()));
        let entry = AskEntry { topic, label: made.purpose.clone(), files: content == TopicContent::Files };
        partners.entry(request.owner.clone()).or_default().ask.push(entry);
    }
    let lets_us_read = |grant: &Grant| {
        let is_in_force = grant.until_ms.is_none_or(|until_ms| now_ms < until_ms);
        grant.allow && grant.partner.as_ref() == Some(us) && grant.operation == PartnerOperation::Read && is_in_force
    };
    let granted_by = |owner| system.grants_of(owner).into_iter().filter(lets_us_read).map(|it| it.topics.to_string());
    let granted_to_us = present.iter().map(|owner| (owner.to_string(), granted_by(owner).collect())).collect();
    let topics = || system.topics().filter(|topic| described_by(&topic.name).is_none());
    file.topic = topics().filter(|topic| topic.owner == *us).map(|topic| topic_entry(topic)).collect();
    file.topic.sort_by(|left, right| left.name.cmp(&right.name));
    file.partner = partners.into_iter().map(|(org, own)| Declaration { name: Some(org.to_string()), ..own }).collect();

    let readable = topics().filter(|topic| topic.owner == *us || topic.parties().any(|org| org == us));
    Current {
        declaration: file,
        organisation: us.to_string(),
        now_ms,
        in_network: present.into_iter().map(OrgId::to_string).collect(),
        removed: removed.into_iter().map(OrgId::to_string).collect(),
        invited: invited.iter().map(OrgId::to_string).collect(),
        grants_per_step: grants_per_step(ledgers),
        readable: readable.map(|topic| lasting_name(ledgers, &topic.full_name())).collect(),
        takes_terms: system.rules().know_terms(),
        open_codes: open_codes.keys().map(OrgId::to_string).collect(),
        terms: waiting
            .iter()
            .map(|(org, it)| (org.to_string(), it.waiting.iter().cloned().map(Hex).collect()))
            .collect(),
        granted_to_us,
        declined,
    }
}

impl From<&Grant> for GrantEntry {
    fn from(Grant { topics, operation, allow, until_ms, .. }: &Grant) -> Self {
        let access = if *operation == PartnerOperation::Read { Access::Read } else { Access::Write };
        GrantEntry { topics: topics.to_string(), access, until: until_ms.map(utc), deny: !allow }
    }
}

impl From<&Limit> for Budget {
    fn from(limit: &Limit) -> Self {
        Budget { bytes: limit.bytes.map(|bytes| bytes.to_string()), partitions: limit.partitions }
    }
}

impl FeedEntry {
    pub(super) fn new(topic: String, expectation: Expectation, sender_header: bool) -> Self {
        let Expectation { every, by, from, zone, days, holidays } = expectation;
        FeedEntry { topic, every, by, from, zone, days, holidays, sender_header }
    }
}

fn topic_entry(topic: &Topic) -> TopicEntry {
    // Earlier releases have stored values that no request could give today.
    let is_valid =
        |(name, value): &(String, String)| settings::topic_setting(name).is_some_and(|it| it.parse(value).is_ok());
    TopicEntry {
        name: topic.name.clone(),
        partitions: u16::try_from(topic.partitions.len()).ok(),
        settings: settings::visible(&topic.policy.settings).into_iter().filter(is_valid).collect(),
    }
}

fn feed_entries(ledgers: &Ledgers) -> Vec<FeedEntry> {
    let entry = |feed: FeedTopic| {
        let expectation = feed.expecting(ledgers).map(|it| it.expectation).unwrap_or_default();
        FeedEntry::new(lasting_name(ledgers, &feed.name), expectation, feed.has_sender_header(ledgers))
    };
    let mut all: Vec<_> = FeedTopic::all(ledgers).into_iter().map(entry).collect();
    all.sort_by(|left, right| left.topic.cmp(&right.topic));
    all
}

/// Adds an ACL to the entries. ACLs arrive sorted, so ACLs that differ only in their operation are adjacent, and are
/// merged into one entry.
fn add_acl(entries: &mut Vec<AclEntry>, acl: Acl) {
    let mut entry = AclEntry {
        user: acl.principal.strip_prefix(USER_PREFIX).unwrap_or(&acl.principal).to_owned(),
        resource: format!("{:?}", acl.resource),
        name: Some(acl.name),
        prefixed: acl.pattern == PatternKind::Prefixed,
        operations: vec![format!("{:?}", acl.operation)],
        host: Some(acl.host).filter(|host| host != ACL_WILDCARD),
        deny: !acl.allow,
    };
    match entries.last_mut() {
        Some(last) if *last == (AclEntry { operations: last.operations.clone(), ..entry.clone() }) => {
            last.operations.append(&mut entry.operations);
        }
        _ => entries.push(entry),
    }
}

/// Lists the quotas. Only byte rates have any effect, so a file contains no other quotas.
fn quota_entries(ledgers: &Ledgers) -> Vec<QuotaEntry> {
    let mut all = BTreeMap::<_, QuotaEntry>::new();
    for (entity, key, rate) in ledgers.organisation().quotas().into_iter().filter(|(_, key, _)| key.is_byte_rate()) {
        let [user, client_id] =
            [&entity.user, &entity.client_id].map(|it| it.clone().map(|it| it.unwrap_or(DEFAULT_ENTITY.into())));
        let entry = all.entry(entity).or_insert(QuotaEntry { user, client_id, ..QuotaEntry::default() });
        let field = if key == QuotaKey::ProducerByteRate {
            &mut entry.producer_byte_rate
        } else {
            &mut entry.consumer_byte_rate
        };
        *field = Some(rate.to_string());
    }
    all.into_values().collect()
}
