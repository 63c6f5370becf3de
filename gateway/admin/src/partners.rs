//! Reports whether we accept each other organisation, and how much of this node it uses.
//!
//! `waybill partner`, `waybill status` and the web page show these reports.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use waybill_broker::broker::Broker;
use waybill_consensus::node::Following;
use waybill_ledger::full_name::FullName;
use waybill_ledger::state_machine::described_by;
use waybill_node::budgets;
use waybill_node::ledgers::Ledgers;
use waybill_protocol::text::{grouped, size};
use waybill_types::OrgId;
use waybill_types::acceptance::Response;
use waybill_types::access::{Grant, PartnerOperation};
use waybill_types::calendar::utc;

/// Another organisation, with our response to its grants and its use of its budget.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Partner {
    /// The organisation's name.
    pub organisation: String,
    /// Whether it is no longer in the network.
    pub removed: bool,
    /// `accepted`, `declined` or `unanswered`.
    pub state: String,
    /// Why it is accepted or declined.
    pub reason: Option<String>,
    /// The bytes of its batches that this node stores. `None` on a node without a connector.
    pub bytes: Option<u64>,
    /// The organisation's budget of bytes. `None` before rules 0.4.
    pub bytes_limit: Option<u64>,
    /// Whether its budget or the disk has no room for more.
    pub full: bool,
    /// The partitions that count against its budget.
    pub partitions: usize,
    /// The organisation's budget of partitions.
    pub partitions_limit: u32,
    /// The partitions of its topics that run on this node, whether or not they count against the budget.
    pub replicas: usize,
    /// The states of some of its topics, by full name: `unanswered`, `dormant`, or `accepted` or `declined` if we have
    /// responded to that topic individually.
    pub topics: BTreeMap<String, String>,
}

/// The topics that one organisation grants us, and that we have neither accepted nor declined.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Unanswered {
    /// The organisation that owns the topics.
    pub owner: String,
    /// The topics' full names, sorted.
    pub topics: Vec<String>,
}

impl Partner {
    /// Returns the other organisations, sorted by name. A removed one is listed for as long as this node has its bytes
    /// or replicas. This does not read the disk.
    pub fn all(broker: &Broker) -> Vec<Self> {
        let mut all = Self::matching(broker, |_| true);
        all.retain(|partner| !partner.removed || partner.bytes > Some(0) || partner.replicas > 0);
        all
    }

    /// Returns the other organisations, past or present, that `is_meant` accepts, sorted by name.
    pub(crate) fn matching(broker: &Broker, is_meant: impl Fn(&OrgId) -> bool) -> Vec<Self> {
        let Ledgers { org, consensus: node, .. } = &broker.ledgers;
        let system = broker.ledgers.system();
        let following = node.following();
        let counted = Following::counted(&node.global().system(), &node.organisation().partners(), org);
        let tally = broker.exchange.tally();
        let stored = tally.map(|tally| tally.totals());
        let waiting: BTreeMap<_, _> = unanswered(&broker.ledgers).into_iter().map(|it| (it.owner, it.topics)).collect();
        let mut replicas = BTreeMap::<&OrgId, usize>::new();
        for topic in node.replicas().iter().filter_map(|replica| system.topic(replica.ledger.topic)) {
            *replicas.entry(&topic.owner).or_default() += 1;
        }
        let describe = |other: &OrgId| {
            let response = system.response(org, other);
            let answered = system.topic_responses(org, other).map(|(name, it)| (name, state(Some(it))));
            let excess = following.excess.get(other).into_iter().flatten().filter_map(|id| system.topic(*id));
            let dormant = excess.filter(|it| described_by(&it.name).is_none()).map(|it| (it.name.as_str(), "dormant"));
            let named = answered.chain(dormant).map(|(name, state)| (FullName::new(other, name).to_string(), state));
            let waiting = waiting.get(other.as_str()).into_iter().flatten().map(|name| (name.clone(), state(None)));
            Partner {
                organisation: other.to_string(),
                removed: system.roster().role(other).is_none(),
                state: state(response).into(),
                reason: response.map(|response| reason(response).into()),
                bytes: stored.as_ref().map(|stored| stored.get(other).copied().unwrap_or(0)),
                bytes_limit: budgets::bytes_max(node, other),
                full: tally.is_some_and(|tally| tally.room(other) == 0),
                partitions: counted.get(other).copied().unwrap_or(0),
                partitions_limit: node.organisation().partners().partitions_max(other),
                replicas: replicas.get(other).copied().unwrap_or(0),
                topics: named.chain(waiting).map(|(name, state)| (name, state.to_owned())).collect(),
            }
        };
        system.roster().organisations_ever().filter(|other| *other != org && is_meant(other)).map(describe).collect()
    }

    /// Formats the partner's state, bytes and partitions as cells of a table.
    pub fn cells(&self) -> [String; 3] {
        let reason = self.reason.as_ref().map(|reason| format!(" ({reason})")).unwrap_or_default();
        let limit = self.bytes_limit.map(|limit| format!(" of {}", size(limit))).unwrap_or_default();
        [
            format!("{}{reason}{}", self.state, if self.removed { ", removed" } else { "" }),
            format!("{}{limit}{}", self.bytes.map_or("-".into(), size), if self.full { ", FULL" } else { "" }),
            format!("{} of {}", grouped(self.partitions as u64), grouped(self.partitions_limit.into())),
        ]
    }
}

/// Returns the grants that we have neither accepted nor declined, sorted by owner.
pub fn unanswered(ledgers: &Ledgers) -> Vec<Unanswered> {
    let system = ledgers.system();
    let mut by_owner = BTreeMap::<String, Vec<String>>::new();
    for topic in system.unanswered(&ledgers.org, ledgers.now_ms()).filter(|it| described_by(&it.name).is_none()) {
        by_owner.entry(topic.owner.to_string()).or_default().push(topic.full_name().to_string());
    }
    by_owner.values_mut().for_each(|topics| topics.sort());
    by_owner.into_iter().map(|(owner, topics)| Unanswered { owner, topics }).collect()
}

fn state(response: Option<Response>) -> &'static str {
    response.map_or("unanswered", |response| if response.accepts() { "accepted" } else { "declined" })
}

fn reason(response: Response) -> &'static str {
    match response {
        Response::Accepted | Response::Declined => "command",
        Response::Core => "core",
        Response::Invited => "invited",
        Response::Configured => "configured",
        Response::Granted => "granted",
        Response::Asked => "asked",
        Response::Used => "used",
        Response::Earlier => "earlier",
    }
}

/// Returns the word that operators use for a partner's operation.
pub fn verb(operation: PartnerOperation) -> &'static str {
    match operation {
        PartnerOperation::Read => "read",
        PartnerOperation::Write => "write",
    }
}

/// A rule in words, such as `globex may read lab-*`.
pub fn describe(rule: &Grant) -> String {
    let partner = rule.partner.as_ref().map_or("every partner", OrgId::as_str);
    let until = rule.until_ms.map(|until_ms| format!(" until {}", utc(until_ms))).unwrap_or_default();
    format!("{partner} {} {} {}{until}", if rule.allow { "may" } else { "must not" }, verb(rule.operation), rule.topics)
}
