//! Gathers everything that this node knows about one partner.
//!
//! `waybill partner show` and the partner's web page display the result.

use crate::feeds::Feed;
use crate::partners::{Partner, verb};
use crate::status;
use crate::terms::describe_term;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use waybill_broker::broker::Broker;
use waybill_ledger::state_machine::{SystemState, Topic, Visibility, described_by};
use waybill_node::feeds::FeedTopic;
use waybill_node::health::some_of;
use waybill_node::joining::terms;
use waybill_node::registry::forwarding;
use waybill_observe::alerts::{Alert, AlertView, Subject};
use waybill_observe::lag::Reader;
use waybill_protocol::text::plain;
use waybill_types::access::PartnerOperation::{Read, Write};
use waybill_types::calendar::utc;
use waybill_types::card::Card;
use waybill_types::plural::count;
use waybill_types::{OrgId, TopicId};

const DAY_MS: u64 = 24 * 3_600_000;
const MONTHS_MAX: usize = 12;

/// The report on one other organisation.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Profile {
    /// Our response to the partner's grants, and how much of this node it uses.
    #[serde(flatten)]
    pub partner: Partner,
    /// `core`, `member` or `voter`. `None` if it has left.
    pub role: Option<String>,
    /// Whether our own organisation has left the network. All others then count as removed.
    pub we_have_left: bool,
    /// The fingerprint of the partner's root, in hexadecimal. `None` if it has left.
    pub root_fingerprint: Option<String>,
    /// The partner's card, if it has published one.
    pub card: Option<CardDetails>,
    /// Whether one of its nodes is connected to this one.
    pub connected: bool,
    /// When this node last saw one of the partner's nodes connected.
    pub last_seen: Option<String>,
    /// The topics in which we can send to it.
    pub to_it: Vec<Feed>,
    /// The topics in which it can send to us.
    pub from_it: Vec<Feed>,
    /// The things that are waiting for us to act, in words.
    pub waits_for_us: Vec<String>,
    /// The things that are waiting for the partner to act, in words.
    pub waits_for_it: Vec<String>,
    /// The alerts about it that are not marked as expected, newest first.
    pub alerts: Vec<PartnerAlert>,
    /// The months, newest first, for which `waybill statement` may have something.
    pub statement_months: Vec<String>,
    /// What it can see of us, in words.
    pub sees: Vec<String>,
}

/// The contents of an organisation's card.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CardDetails {
    /// How many cards it has published.
    pub revision: u64,
    /// The organisation's legal name.
    pub legal_name: String,
    /// The organisation's postal address.
    pub address: String,
    /// The organisation's register number, or an empty string if it has none.
    pub register_number: String,
}

impl From<&Card> for CardDetails {
    fn from(card: &Card) -> Self {
        CardDetails {
            revision: card.revision,
            legal_name: card.legal_name.clone(),
            address: card.address.clone(),
            register_number: card.register_number.clone(),
        }
    }
}

impl std::fmt::Display for CardDetails {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let parts = [&self.legal_name, &self.address, &self.register_number].into_iter().filter(|it| !it.is_empty());
        f.write_str(&plain(&Vec::from_iter(parts.map(String::as_str)).join(", ")))
    }
}

/// The summary of an alert about the partner.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PartnerAlert {
    /// The alert's number.
    pub alert: u64,
    /// The name of the alert's kind.
    pub kind: String,
    /// The topic that the alert concerns, if any.
    pub topic: Option<String>,
    /// When it was last raised.
    pub last: String,
    /// What was found, in one sentence.
    pub summary: String,
}

/// The relationship between our organisation and one partner, at one moment.
struct Relation<'a> {
    broker: &'a Broker,
    system: &'a SystemState,
    us: &'a OrgId,
    them: &'a OrgId,
    now_ms: u64,
    /// Whether the viewer may know of a topic.
    is_visible: &'a dyn Fn(TopicId) -> bool,
}

impl Profile {
    /// Returns the partner's role, or the reason why it has none.
    pub fn standing(&self) -> &str {
        self.role.as_deref().unwrap_or(if self.we_have_left { "in a network that we have left" } else { "removed" })
    }

    /// Builds the profile, or returns `None` if `name` is not a past or present other organisation of the network. This
    /// may read the disk.
    pub fn of(
        broker: &Broker,
        name: &str,
        is_visible: &dyn Fn(TopicId) -> bool,
        sees_alert: &dyn Fn(&Alert) -> bool,
    ) -> Option<Self> {
        let ledgers = &broker.ledgers;
        let system = &*broker.ledgers.system();
        let them = &OrgId::new(name).ok()?;
        let us = &ledgers.org;
        let roster = system.roster();
        let now_ms = ledgers.now_ms();
        let partner = Partner::matching(broker, |org| org == them).pop()?;
        let relation = Relation { broker, system, us, them, now_ms, is_visible };
        let connected = roster.nodes_of(them).iter().any(|node| ledgers.consensus.responds(node.id));
        let (waits_for_us, waits_for_it) = relation.waiting(&partner);
        Some(Profile {
            role: roster.role(them).map(|role| role.to_string()),
            we_have_left: roster.are_we_removed(),
            root_fingerprint: roster.part(them).map(|part| part.org.root_key.fingerprint().0.to_string()),
            card: system.card(them).map(|signed| CardDetails::from(&signed.card)),
            connected,
            last_seen: connected.then_some(now_ms).or(broker.last_seen.of(them)).map(utc),
            to_it: relation.feeds(us, them),
            from_it: relation.feeds(them, us),
            waits_for_us,
            waits_for_it,
            alerts: relation.alerts(sees_alert),
            statement_months: relation.months().into_iter().take(MONTHS_MAX).collect(),
            sees: relation.sees(),
            partner,
        })
    }
}

/// Returns all months, newest first, for which the statement about a partner may have something in the visible topics.
pub fn statement_months(broker: &Broker, partner: &OrgId, is_visible: &dyn Fn(TopicId) -> bool) -> Vec<String> {
    let ledgers = &broker.ledgers;
    Relation {
        broker,
        system: &ledgers.system(),
        us: &ledgers.org,
        them: partner,
        now_ms: ledgers.now_ms(),
        is_visible,
    }
    .months()
}

impl Relation<'_> {
    fn topics(&self) -> impl Iterator<Item = &Arc<Topic>> {
        self.system.topics().filter(|topic| described_by(&topic.name).is_none() && (self.is_visible)(topic.id))
    }

    /// Returns our topics that are granted to the partner, and the partner's topics that are granted to us.
    fn shared(&self) -> impl Iterator<Item = &Arc<Topic>> {
        let is_between = |topic: &Topic, owner: &OrgId, other: &OrgId| {
            topic.owner == *owner && topic.grantees().any(|org| org == other)
        };
        self.topics()
            .filter(move |topic| is_between(topic, self.us, self.them) || is_between(topic, self.them, self.us))
    }

    fn feeds(&self, sender: &OrgId, reader: &OrgId) -> Vec<Feed> {
        // Go by the grants. An owner can read and write all of its topics, so its own access says nothing about their
        // direction.
        let is_meant = |topic: &&Arc<Topic>| match &topic.owner {
            owner if owner == sender => topic.grants(reader, Read, self.now_ms),
            _ => topic.grants(sender, Write, self.now_ms),
        };
        let ledgers = &self.broker.ledgers;
        let mut topics = Vec::from_iter(self.shared().filter(is_meant).map(FeedTopic::from));
        let expected = ledgers.organisation().topics_read_by_name().into_iter().filter(|name| name.owner == *sender);
        let absent = Vec::from_iter(expected.filter(|name| self.shared().all(|topic| topic.full_name() != *name)));
        topics.extend(absent.into_iter().map(|name| FeedTopic { name, topic: None }));
        let mut feeds: Vec<_> = topics.iter().map(|topic| Feed::of(ledgers, topic)).collect();
        feeds.sort_by(|left, right| left.topic.cmp(&right.topic));
        feeds
    }

    fn waiting(&self, partner: &Partner) -> (Vec<String>, Vec<String>) {
        let Relation { broker, system, us, them, .. } = *self;
        let mut for_us = Vec::new();
        let mut for_it = Vec::new();
        for approval in status::approvals(broker).into_iter().filter(|it| it.organisation == them.as_str()) {
            let line = format!("{}: waits for {}", approval.change, approval.waits_for);
            if approval.needs_us { &mut for_us } else { &mut for_it }.push(line);
        }
        let unanswered = partner.topics.iter().filter(|(_, state)| *state == "unanswered");
        for_us.extend(unanswered.map(|(topic, _)| format!("its grant of {topic}: `waybill partner accept {them}`")));
        for (asker, request, _) in system.access_requests().filter(|(.., made)| made.declined.is_none()) {
            let what = format!("request to {} {}", verb(request.operation), request.topics);
            for_us.extend((asker == them && request.owner == *us).then(|| format!("its {what}")));
            for_it.extend((asker == us && request.owner == *them).then(|| format!("our {what}")));
        }
        let terms = terms::waiting(&broker.ledgers, &broker.invitations).remove(them);
        let terms = terms.iter().flat_map(|terms| &terms.waiting);
        for_it.extend(terms.map(|term| format!("from its invitation: {}", describe_term(them, term))));
        let pending = forwarding::pending(system).into_iter().map(|pending| pending.change);
        for_it.extend(pending.filter(|change| change.split([' ', '\'', '.']).any(|word| word == them.as_str())));

        for topic in self.shared() {
            let (held, list) = if topic.owner == *us { (them, &mut for_us) } else { (us, &mut for_it) };
            let hold = topic.hold_on(held).filter(|hold| hold.ended_ms.is_none());
            list.extend(hold.map(|hold| format!("the hold on {held} in {}: {}", topic.name, plain(&hold.reason))));
            if topic.owner == *us && system.why_unaccepted(topic, them).is_some() {
                for_it.push(format!("our grant of {}, which it has not accepted", topic.name));
            }
        }
        let is_theirs = |id| system.topic(id).is_some_and(|it| it.owner == *them || it.policy.writers.contains(them));
        for backlog in broker.lag.snapshot().backlogs.iter().filter(|it| it.records > 0 && (self.is_visible)(it.topic))
        {
            let what = format!("{} of {}", count(backlog.records, "record"), backlog.topic_name);
            match &backlog.reader {
                Reader::Partner(org) if org == them => for_it.push(format!("{what}, which it has not pulled")),
                Reader::Group(_) if is_theirs(backlog.topic) => {
                    for_us.push(format!("{what}, which a group has not read"))
                }
                _ => {}
            }
        }
        (for_us, for_it)
    }

    fn alerts(&self, sees_alert: &dyn Fn(&Alert) -> bool) -> Vec<PartnerAlert> {
        let is_about = |alert: &Alert| match &alert.finding.subject {
            Subject::Partner(org) => org == self.them,
            Subject::Node(node) => self.system.org_of(*node) == Some(self.them),
            Subject::User(_) | Subject::Topic => false,
        };
        let noted = |alert: Alert| PartnerAlert {
            topic: AlertView::of(&alert, &self.broker.ledgers.consensus, &self.broker.naming.names()).topic,
            alert: alert.id,
            last: utc(alert.last_ms),
            summary: plain(&alert.finding.summary),
            kind: alert.finding.kind,
        };
        let all = self.broker.alerts.list().into_iter();
        all.filter(|alert| alert.is_open() && is_about(alert) && sees_alert(alert)).map(noted).collect()
    }

    /// Returns the months that may have a statement. Statements also cover topics whose grants have ended, so the
    /// months start with the oldest topic that may ever have been shared.
    fn months(&self) -> Vec<String> {
        let may_have_been = |topic: &&Arc<Topic>| {
            !topic.is_at_home() && [self.us, self.them].iter().all(|org| self.system.shows_topic(org, topic.id))
        };
        let candidates =
            self.topics().filter(|topic| [self.us, self.them].contains(&&topic.owner)).filter(may_have_been);
        let Some(first_ms) = candidates.map(|topic| topic.created_ms).min() else { return Vec::new() };
        let days = (first_ms.min(self.now_ms) / DAY_MS..=self.now_ms / DAY_MS).rev();
        let mut months: Vec<_> = days.map(|day| utc(day * DAY_MS)[.."2027-01".len()].to_owned()).collect();
        months.dedup();
        months
    }

    fn sees(&self) -> Vec<String> {
        let Relation { system, us, them, .. } = *self;
        if system.roster().part(them).is_none() {
            return vec!["nothing new. It keeps what it has received, and its copies of the ledgers".into()];
        }
        let known: Vec<_> = self.topics().filter(|it| it.owner == *us && !it.is_at_home()).collect();
        let names = |is_meant: &dyn Fn(&Topic) -> bool| {
            let names: Vec<_> = known.iter().filter(|it| is_meant(it)).map(|it| it.name.clone()).collect();
            if names.is_empty() { "no topic".into() } else { some_of(names) }
        };
        let has_ledger = |topic: &Topic| {
            topic.grantees().any(|org| org == them)
                || topic.partitions.iter().flatten().any(|node| system.org_of(*node) == Some(them))
                || system.roster().is_core(them) && topic.visibility() == Visibility::Network
        };
        let is_with_both =
            |topic: &&Arc<Topic>| [us, them].iter().all(|org| topic.parties().any(|party| party == *org));
        let joint = self.topics().filter(|topic| topic.owner != *us && topic.owner != *them).filter(is_with_both);
        let joint: Vec<_> = joint.map(|topic| topic.full_name().to_string()).collect();
        let joint = (!joint.is_empty()).then(|| format!("what we send and receive in: {}", some_of(joint)));
        let others = system.roster().organisations().filter(|org| ![us, them].contains(org));
        let others: BTreeSet<_> =
            others.filter(|org| system.shows_organisation(them, org)).map(OrgId::to_string).collect();
        let all = [
            "our name, card, nodes, addresses and public keys".into(),
            format!("the records of: {}", names(&|topic| topic.grants(them, Read, self.now_ms))),
            format!("who has sent and received how much, and when, in: {}", names(&has_ledger)),
            format!("the names, settings and grants of: {}", names(&|topic| system.shows_topic(them, topic.id))),
            match others.is_empty() {
                true => "no other organisation that we know".into(),
                false => format!("these other organisations: {}", some_of(others.into_iter().collect())),
            },
        ];
        all.into_iter().chain(joint).collect()
    }
}
