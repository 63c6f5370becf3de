//! The route `/v1/rules` serves `waybill network rules`.
//!
//! It shows which rules the network follows and which nodes hold back newer ones. An operator can also leave nodes that
//! are down out of the vote.

use crate::dispatch::{AdminCommand, Applying, Authorised, Call, Encoded, Format, Question, Request};
use crate::reply::{Refused, Reply, json, text};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt::Write;
use waybill_broker::audit::Change;
use waybill_broker::broker::Broker;
use waybill_consensus::node::{LeaveOutError, NodeStatus, RulesStatus};
use waybill_types::NodeId;
use waybill_types::columns::{Column, Columns};

const BODY_BYTES_MAX: usize = 64 << 10;

/// Shows which rules are in force, and which nodes hold newer ones back.
#[derive(Clone, Debug)]
pub struct ShowRules {
    /// Whether the node answers with a table or with JSON.
    pub format: Format,
}

impl Request for ShowRules {
    fn encode(&self) -> Encoded {
        Encoded::of::<Self>().query("format", self.format)
    }
}

/// The answer is in JSON only if the request asks for [`Format::Json`].
impl Question for ShowRules {
    type Answer = RulesInForce;
}

/// The part of the answer to [`ShowRules`] that commands act on, and that every release since 0.2 sends.
#[derive(Serialize, Deserialize)]
pub struct RulesInForce {
    /// The rules that the network follows, such as `0.4`.
    pub in_force: String,
}

/// Makes this node vote for newer rules without waiting for nodes that are down.
#[derive(Clone, Debug)]
pub struct LeaveOut {
    /// The numbers of those nodes.
    pub nodes: Vec<u32>,
}

impl Request for LeaveOut {
    fn encode(&self) -> Encoded {
        let nodes: Vec<String> = self.nodes.iter().map(u32::to_string).collect();
        Encoded::of::<Self>().body(nodes.join(","))
    }
}

impl AdminCommand for LeaveOut {
    type Done = String;
    type Error = LeaveOutError;

    fn change(&self, _: &Broker) -> Option<Change> {
        Some(Change::new("rules", "leave-out", "").with("nodes", self.nodes.clone()))
    }

    fn apply(self, Authorised { broker, .. }: Authorised) -> Applying<Self::Error> {
        Box::pin(async move {
            let node = &broker.ledgers.consensus;
            node.leave_out(self.nodes.into_iter().map(NodeId).collect())?;
            Ok(as_text(&node.rules()))
        })
    }
}

#[derive(Serialize)]
struct RulesReport {
    in_force: String,
    newest_known: String,
    /// The time after which newer rules come into force without waiting for members.
    members_awaited_until: Option<String>,
    nodes: Vec<NodeRules>,
}

#[derive(Serialize)]
struct NodeRules {
    node: u32,
    organisation: String,
    core: bool,
    orders_system_ledger: bool,
    /// The node's release, or `None` if we have not heard from that node since we started.
    release: Option<String>,
    knows_rules: Option<String>,
    connected: bool,
    left_out: bool,
    outdated: bool,
}

/// The state of the rules, as a table or as JSON.
pub(in crate::operations) async fn tell(call: Call) -> Reply {
    let status = call.ledgers().consensus.rules();
    if call.query().split('&').any(|part| part == "format=json") {
        json(&told(&status))
    } else {
        text(as_text(&status))
    }
}

/// Takes a comma-separated list of nodes that are down. This node then votes for newer rules without waiting for them.
pub(in crate::operations) async fn leave_out(mut call: Call) -> Reply {
    let body = call.read(BODY_BYTES_MAX, "too many nodes in one request").await?;
    let listed = String::from_utf8_lossy(&body);
    let numbers = listed.split(',').map(str::trim).filter(|number| !number.is_empty());
    let nodes: Result<BTreeSet<u32>, _> = numbers.map(|number| number.parse().map_err(|_| number)).collect();
    let nodes = nodes.map_err(|word| Refused::bad_request(format!("{word:?} is not the number of a node")))?;
    call.execute(LeaveOut { nodes: Vec::from_iter(nodes) }).await
}

fn told(status: &RulesStatus) -> RulesReport {
    let outdated: BTreeSet<NodeId> = status.outdated().map(|node| node.node).collect();
    let node = |known: &NodeStatus| NodeRules {
        node: known.node.0,
        organisation: known.org.to_string(),
        core: known.is_core,
        orders_system_ledger: known.orders_system_ledger,
        release: known.about.as_ref().map(|about| about.program.clone()),
        knows_rules: known.about.as_ref().map(|about| about.rules.to_string()),
        connected: known.is_there,
        left_out: known.is_left_out,
        outdated: outdated.contains(&known.node),
    };
    RulesReport {
        in_force: status.in_force.to_string(),
        newest_known: status.newest.to_string(),
        members_awaited_until: status.members_awaited_until_ms.map(waybill_types::calendar::utc),
        nodes: status.nodes.iter().map(node).collect(),
    }
}

fn as_text(status: &RulesStatus) -> String {
    let RulesReport { in_force, newest_known, members_awaited_until, nodes } = told(status);
    let mut out = format!("rules {in_force} are in force, and this node's program knows {newest_known}\n\n");
    let columns = Columns([
        Column::right("NODE", 10),
        Column::left("ORGANISATION", 24).close(),
        Column::left("RELEASE", 10).close(),
        Column::left("KNOWS", 8),
    ]);
    let _ = writeln!(out, "{}", columns.heading());
    for NodeRules { node, organisation, core, release, knows_rules, connected, left_out, outdated, .. } in &nodes {
        let remark = match (connected, left_out, outdated) {
            (false, true, _) => "is away, and left out",
            (.., true) if !core && in_force == newest_known => "was passed over, and has to be upgraded",
            (false, false, true) => "is away, and may have to be upgraded",
            (false, ..) => "is away",
            (true, _, true) => "has to be upgraded",
            (true, ..) if release.is_none() => "has not reported its release yet",
            (true, ..) => "",
        };
        let said = |word: &Option<String>| word.clone().unwrap_or_else(|| "-".into());
        let line = columns.row([node, organisation, &said(release), &said(knows_rules)]) + " " + remark;
        let _ = writeln!(out, "{}", line.trim_end());
    }
    if in_force == newest_known {
        return out;
    }
    if let Some(until) = members_awaited_until {
        let _ = writeln!(
            out,
            "\nall of the core knows rules {newest_known}; members that do not are passed over at {until}"
        );
    }
    let waits = nodes.iter().any(|node| node.outdated && !node.left_out || node.release.is_none() && node.connected);
    let _ = match (waits, nodes.iter().any(|node| node.left_out)) {
        (true, _) => writeln!(out, "\nrules {newest_known} come into force when all nodes know them"),
        (false, true) => writeln!(
            out,
            "\nthis node votes for rules {newest_known} without those that are left out; a quorum of the nodes that sequence the system\n\
             ledger has to: ask the operators of the others"
        ),
        (false, false) => writeln!(out, "\nrules {newest_known} are about to come into force"),
    };
    out
}
