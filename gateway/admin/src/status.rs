//! This module builds the report that `waybill status` and the web page show.
//!
//! It says which nodes are connected, what is wrong, and which changes are waiting for whom.

use crate::partners::{Unanswered, unanswered};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use waybill_broker::broker::Broker;
use waybill_broker::settings::Weakness;
use waybill_node::backup::{Reopening, describe_grant};
use waybill_node::branches::BranchCost;
use waybill_node::health::{self, Kind, Peer};
use waybill_node::joining::{Issued, Pending, Usage};
use waybill_node::registry::forwarding;
use waybill_protocol::text::plain;
use waybill_types::access::PartnerOperation;
use waybill_types::calendar::utc;
use waybill_types::network::Role;

/// How long a used or expired invitation is still shown.
const SHOWN_FOR_MS: u64 = 24 * 60 * 60 * 1000;

/// A running node's view of itself and of the network.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Status {
    /// The node's organisation.
    pub organisation: String,
    /// The node's number.
    pub node: u32,
    /// `core`, `member` or `voter`. `None` if the organisation has left.
    pub role: Option<String>,
    /// The network's name.
    pub network: String,
    /// The number of organisations in the network.
    pub organisations: usize,
    /// Whether members see only the core and the parties of their topics. A hidden member then counts only those in
    /// `organisations`.
    #[serde(default)]
    pub hides_members: bool,
    /// Whether `/readyz` answers 200.
    pub ready: bool,
    /// Where Kafka clients connect.
    pub listeners: Vec<String>,
    /// The nodes to which it should be linked.
    pub links: Vec<Link>,
    /// Changes of the network that wait for signatures.
    pub approvals: Vec<Approval>,
    /// The codes that this node has issued.
    pub invitations: Vec<Invited>,
    /// Requests for access that are not answered, from and to this organisation.
    pub requests: Vec<Request>,
    /// What others grant this organisation, and it has neither accepted nor declined.
    #[serde(default)]
    pub unanswered: Vec<Unanswered>,
    /// This organisation's changes of access that are not in force everywhere.
    pub grants: Vec<PendingGrant>,
    /// Newer rules that this node knows, and that are not in force.
    pub upgrade: Option<Upgrade>,
    /// What `/readyz` reports, apart from links, and the consumers that a partner's topic may have stopped.
    pub problems: Vec<Problem>,
    /// The plain names under which writes reach a partner, although no operator has bound them.
    #[serde(default)]
    pub outgoing_names: Vec<OutgoingName>,
    /// What the loss of one disk would cost.
    #[serde(default)]
    pub disk_loss: Option<String>,
    /// Advice for the operator, if no other node has the system ledger.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub system_ledger: Option<String>,
    /// The grants that `waybill restore --confirm` would put into effect.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reopened_grants: Vec<String>,
    /// What `waybill recover` would cost, if the node has branches to leave.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub branch_cost: Option<BranchCost>,
    /// This node's last backup.
    #[serde(default)]
    pub last_backup: Option<LastBackup>,
    /// The last run of `waybill backup`, whether or not it has written a backup.
    #[serde(default)]
    pub last_backup_run: Option<BackupRun>,
    /// How many alerts that the caller may see are neither over nor marked as expected. `None` from a release before
    /// 0.5.
    #[serde(default)]
    pub open_alerts: Option<usize>,
    /// How many of those are of each kind.
    #[serde(default)]
    pub open_alerts_by_kind: BTreeMap<String, usize>,
    /// What is unsafe about its configuration.
    #[serde(default, rename = "unsafe")]
    pub weaknesses: Vec<Weakness>,
}

/// A finished backup.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LastBackup {
    /// The point in time that the backup captures.
    pub time: String,
    /// The backup's age in seconds.
    pub age_s: u64,
    /// The folder or bucket that holds the backup.
    pub destination: String,
}

/// A run of `waybill backup` that has ended.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BackupRun {
    /// When the run ended.
    pub time: String,
    /// The folder or bucket that it was given.
    pub destination: String,
    /// `complete`, `incomplete` or `failed`.
    pub result: String,
    /// Why the run has failed, or what the backup lacks. Empty for a complete one.
    pub reason: String,
}

/// The state of the link to another node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Link {
    /// The other node's organisation.
    pub organisation: String,
    /// The other node's number.
    pub node: u32,
    /// The role of the other node's organisation.
    pub role: String,
    /// Whether the link is up, and the node responds.
    pub connected: bool,
    /// Whether the network needs the other node, because it belongs to the core, to a voter or to us. Members' nodes
    /// may be switched off.
    pub needed: bool,
    /// Why it is not connected.
    pub reason: Option<String>,
}

/// A change of the network that is not in force yet.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Approval {
    /// The organisation that it is about.
    pub organisation: String,
    /// What it does.
    pub change: String,
    /// The words that the operator compares with that organisation's.
    pub words: String,
    /// The organisation that has proposed it.
    pub proposed_by: String,
    /// When the change was proposed.
    pub proposed: String,
    /// What it waits for.
    pub waits_for: String,
    /// Whether this organisation is asked to sign.
    pub needs_us: bool,
}

/// An invitation that this node has issued.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Invited {
    /// Who is invited.
    pub organisation: String,
    /// `open`, `used` or `expired`.
    pub state: String,
    /// When it expires, was used or has expired.
    pub time: String,
    /// The words that the operator compares with the guest's.
    pub words: String,
}

/// A request for access.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Request {
    /// Who asks.
    pub partner: String,
    /// Whose topics they are.
    pub owner: String,
    /// The requested topics, as a name or a pattern.
    pub topics: String,
    /// Whether it asks to write.
    pub write: bool,
    /// What the access is needed for or, if the topic is not offered, the asker's label for it.
    pub purpose: String,
    /// `files` or `records` if the topic is not offered. Approving the request then also creates the topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content: Option<String>,
}

/// A grant, revocation or hold that is not yet in force everywhere.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PendingGrant {
    /// What it does.
    pub change: String,
    /// What it waits for.
    pub waits_for: String,
}

/// Rules that are not in force yet.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Upgrade {
    /// The newer rules.
    pub rules: String,
    /// The organisations with a node that is not known to support them.
    pub waits_for: Vec<String>,
}

/// A plain name that leads writes to a partner.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct OutgoingName {
    /// The plain name that our clients use.
    pub name: String,
    /// The full name of the partner's topic.
    pub topic: String,
    /// `core` if the partner is in the core, or `upgrade` if the name was bound before rules 0.4.
    pub reason: String,
}

/// Something that is wrong.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Problem {
    /// The name of the problem's kind, as in metrics and the log.
    pub kind: String,
    /// Whether it makes this node unready.
    pub fault: bool,
    /// What is wrong.
    pub text: String,
}

impl Status {
    /// Builds the status from memory alone. The weaknesses and the alerts are left empty, for the caller to fill in.
    pub(crate) fn of(broker: &Broker) -> Self {
        let ledgers = &broker.ledgers;
        let health = broker.health.check();
        let node = &ledgers.consensus;
        let system = ledgers.system();
        let roster = ledgers.consensus.roster();
        let link = |peer: Peer| Link {
            role: roster
                .role(&peer.org)
                .filter(|_| !roster.are_we_removed())
                .map(|role| role.to_string())
                .unwrap_or_default(),
            reason: node.why_unlinked(peer.node).filter(|_| !peer.connected).map(|reason| plain(&reason)),
            needed: peer.org == ledgers.org || roster.role(&peer.org) != Some(Role::Member),
            organisation: peer.org.to_string(),
            node: peer.node.0,
            connected: peer.connected,
        };
        let open = system.access_requests().filter(|(.., made)| made.declined.is_none());
        let ours = open.filter(|(partner, request, _)| [*partner, &request.owner].contains(&&ledgers.org));
        let requests = ours.map(|(partner, request, made)| Request {
            partner: partner.to_string(),
            owner: request.owner.to_string(),
            topics: request.topics.to_string(),
            write: request.operation == PartnerOperation::Write,
            purpose: plain(&made.purpose),
            content: made.unoffered.map(|content| content.to_string()),
        });
        let grant = |pending: forwarding::Pending| PendingGrant {
            change: pending.change,
            waits_for: if pending.is_forwarded { "the topics' other writers" } else { "the system ledger" }.into(),
        };
        let problem = |problem: &health::Problem| Problem {
            kind: problem.kind.to_string(),
            fault: health.faults.contains(problem),
            text: problem.to_string(),
        };
        let problems = health.problems().filter(|problem| problem.kind != Kind::PeersAway).map(problem);
        let last_backup = broker.backups.results.last_backup.get();
        Status {
            organisation: ledgers.org.to_string(),
            node: ledgers.node.0,
            role: roster.role(&ledgers.org).filter(|_| !roster.are_we_removed()).map(|role| role.to_string()),
            network: node.global().genesis().name.clone(),
            organisations: roster.organisations().count(),
            hides_members: system.hides_members(),
            ready: health.is_ready(),
            listeners: broker.settings.listeners.iter().map(|listener| listener.address.to_string()).collect(),
            links: health::peers(node).into_iter().filter(|peer| !peer.is_self).map(link).collect(),
            approvals: approvals(broker),
            invitations: invitations(broker),
            requests: requests.collect(),
            unanswered: unanswered(ledgers),
            grants: forwarding::pending(&system).into_iter().map(grant).collect(),
            upgrade: upgrade(broker),
            outgoing_names: outgoing_names(broker),
            reopened_grants: Reopening::find(node, &broker.restore_catch_up)
                .grants
                .iter()
                .map(describe_grant)
                .collect(),
            branch_cost: broker.branches.cost(),
            disk_loss: Some(health::cost_of_a_lost_disk(node, last_backup.is_some())),
            system_ledger: health::risk_to_system_ledger(node, last_backup.as_ref().map(|last| last.time_ms)),
            last_backup: last_backup.as_ref().map(|last| LastBackup {
                time: utc(last.time_ms),
                age_s: ledgers.now_ms().saturating_sub(last.time_ms) / 1000,
                destination: plain(&last.destination),
            }),
            last_backup_run: broker.backups.results.last_run().map(|run| BackupRun {
                time: utc(run.time_ms),
                destination: plain(&run.destination),
                result: run.outcome.to_string(),
                reason: plain(&run.reason),
            }),
            open_alerts: None,
            open_alerts_by_kind: BTreeMap::new(),
            weaknesses: Vec::new(),
            problems: problems.chain(stopped_readers(broker)).collect(),
        }
    }
}

/// Lists the proposed changes to the network that still wait for an organisation's approval.
pub fn approvals(broker: &Broker) -> Vec<Approval> {
    let approval = |Pending { filed, what, sponsor, waits_for, needs_us }| Approval {
        organisation: filed.proposal.subject().to_string(),
        change: what,
        words: filed.words.to_string(),
        proposed_by: sponsor.to_string(),
        proposed: utc(filed.proposal.made_ms),
        waits_for,
        needs_us,
    };
    broker.proposals.pending().into_iter().map(approval).collect()
}

/// Lists this organisation's open invitations, and those that were used or have expired recently.
pub fn invitations(broker: &Broker) -> Vec<Invited> {
    let now_ms = broker.ledgers.now_ms();
    let invited = |issued: Issued| {
        let (state, time_ms) = match issued.usage {
            Usage::Withdrawn => return None,
            Usage::Used { at_ms, .. } => ("used", at_ms),
            Usage::Unused => (if issued.is_open(now_ms) { "open" } else { "expired" }, issued.invitation.expires_ms),
        };
        let organisation = issued.invitation.org.to_string();
        let state = state.to_owned();
        (now_ms < time_ms + SHOWN_FOR_MS).then(|| Invited {
            organisation,
            state,
            time: utc(time_ms),
            words: issued.words,
        })
    };
    broker.invitations.all().into_iter().filter_map(invited).collect()
}

/// These are problems of applications, so `/readyz` and the metrics do not have them.
fn stopped_readers(broker: &Broker) -> impl Iterator<Item = Problem> {
    let stopped = broker.gate.stopped_readers().into_iter();
    stopped.map(|readers| Problem { kind: "topic-withdrawn".into(), fault: false, text: readers.to_string() })
}

fn outgoing_names(broker: &Broker) -> Vec<OutgoingName> {
    let outgoing = broker.naming.names().outgoing().into_iter().map(|outgoing| OutgoingName {
        name: outgoing.name,
        topic: outgoing.topic.to_string(),
        reason: if outgoing.is_from_earlier_rules { "upgrade" } else { "core" }.into(),
    });
    outgoing.collect()
}

fn upgrade(broker: &Broker) -> Option<Upgrade> {
    let rules = broker.ledgers.consensus.rules();
    let outdated = rules.outdated().filter(|node| !node.is_left_out);
    let mut waits_for: Vec<_> = outdated.map(|node| node.org.to_string()).collect();
    waits_for.sort();
    waits_for.dedup();
    (rules.in_force < rules.newest).then(|| Upgrade { rules: rules.newest.to_string(), waits_for })
}
