//! The route `/v1/hidden-members` serves `waybill network hide-members`.
//!
//! `GET` explains what hiding the members would mean, and `POST` casts or withdraws our vote.

use crate::dispatch::query::asks_for_json;
use crate::dispatch::{AdminCommand, Applying, Authorised, Call, Encoded, Format, Request, with_fields};
use crate::reply::{Reply, json, text};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::fmt::Write;
use std::time::Duration;
use tokio::time::Instant;
use waybill_broker::audit::Change;
use waybill_broker::broker::Broker;
use waybill_ledger::state_machine::SystemState;
use waybill_node::ledgers::Ledgers;
use waybill_node::names::PlainNames;
use waybill_node::registry;
use waybill_protocol::error::Failure;
use waybill_types::entry::SystemChange;
use waybill_types::{OrgId, Outcome, Rejection};

const TIMEOUT: Duration = Duration::from_secs(20);

/// Shows the votes for hiding members so far, and the topics that bring members together.
#[derive(Clone, Debug)]
pub struct ShowHiding {
    /// Whether the node answers with a table or with JSON.
    pub format: Format,
}

impl Request for ShowHiding {
    fn encode(&self) -> Encoded {
        Encoded::of::<Self>().query("format", self.format)
    }
}

/// Our organisation's vote to hide the members from each other.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Hiding {
    /// Whether an earlier vote is taken back instead.
    #[serde(default)]
    pub withdraw: bool,
}

/// Why a vote was not cast or withdrawn.
#[derive(Debug, thiserror::Error)]
pub enum HidingError {
    /// Our organisation is not in the core. The field names the organisations that are.
    #[error("only the core decides that: ask {0}")]
    NotCore(String),
    /// Some nodes have yet to be upgraded.
    #[error("members can be hidden from rules 0.4 on: see `waybill network rules`")]
    RulesTooOld,
    /// The members are already hidden, so the vote can no longer be withdrawn.
    #[error("the network hides its members, and that cannot be undone")]
    Decided,
    /// The node is configured to hide members, so it would cast the withdrawn vote again at once.
    #[error("this node's configuration has hide.members = true: remove that, and restart it first")]
    Configured,
    /// The system ledger has rejected the vote, because the network changed at the same time.
    #[error("the network has changed at the same time: try again")]
    Overtaken,
    /// The system ledger did not take it, or did not answer. After a timeout it may still take effect.
    #[error("{}", .0.reason.as_deref().unwrap_or_default())]
    NotOrdered(Failure),
    /// The vote is sequenced, but this node has not caught up with it.
    #[error("the vote is sequenced, but not yet visible on this node")]
    NotVisibleYet,
}

impl AdminCommand for Hiding {
    type Done = String;
    type Error = HidingError;

    fn change(&self, broker: &Broker) -> Option<Change> {
        let network = &broker.ledgers.consensus.global().genesis().name;
        Some(with_fields(Change::new("network", "hide-members", network), self, &["withdraw"]))
    }

    fn apply(self, Authorised { broker, .. }: Authorised) -> Applying<Self::Error> {
        Box::pin(async move {
            if self.withdraw && broker.settings.hides_members && !broker.ledgers.system().hides_members() {
                return Err(HidingError::Configured);
            }
            vote(&broker.ledgers, !self.withdraw).await?;
            let mut told = describe(&broker.ledgers.system());
            // Only advise the operator. Changing this setting automatically would take names away from running
            // consumers.
            if !self.withdraw && *broker.naming.plain_names() == PlainNames::Unset {
                told += "One partner's topic is listed here under its plain name, so a consumer with a pattern such as .*\\.invoices \
                         would miss it. Set plain.names.of.partners = [] in node.toml to list all under their full names.\n";
            }
            Ok(told)
        })
    }
}

async fn vote(ledgers: &Ledgers, is_given: bool) -> Result<(), HidingError> {
    let system = ledgers.system();
    let deadline = Instant::now() + TIMEOUT;
    if !system.rules().can_hide_members() {
        return Err(HidingError::RulesTooOld);
    }
    if !system.roster().is_core(&ledgers.org) {
        return Err(HidingError::NotCore(names(system.roster().core())));
    }
    if system.hides_members() {
        return if is_given { Ok(()) } else { Err(HidingError::Decided) };
    }
    match registry::order(ledgers, SystemChange::HideMembers(is_given), deadline).await {
        Ok(Outcome::Recorded | Outcome::Rejected(Rejection::AlreadyRecorded)) => {}
        Ok(_) => return Err(HidingError::Overtaken),
        Err(failure) => return Err(HidingError::NotOrdered(failure)),
    }
    ledgers.system_loaded(deadline).await.map_err(|_| HidingError::NotVisibleYet)
}

pub(in crate::operations) async fn tell(call: Call) -> Reply {
    let system = call.ledgers().system();
    let system = system.on_ledger();
    if !asks_for_json(call.query()) {
        return text(describe(system));
    }
    let shared = system
        .topics_with_several_members()
        .map(|(topic, members)| json!({ "topic": topic.full_name().to_string(), "members": listed(members) }));
    json(&json!({
        "hidden": system.hides_members(),
        "votes": listed(system.votes_to_hide()),
        "votes_needed": system.roster().approvals_needed(),
        "shared_topics": Vec::from_iter(shared),
    }))
}

fn describe(system: &SystemState) -> String {
    let mut out = if system.hides_members() {
        "The network hides its members. What they saw before the decision stays with them.\n".to_owned()
    } else {
        let voters = Some(names(system.votes_to_hide())).filter(|voters| !voters.is_empty());
        format!(
            "Members see each other. Hiding them cannot be undone, and takes the votes of {} of the core ({}). So far {} has voted.\n",
            system.roster().approvals_needed(),
            names(system.roster().core()),
            voters.as_deref().unwrap_or("nobody"),
        )
    };
    let shared = system.topics_with_several_members();
    let mut lines: Vec<_> =
        shared.map(|(topic, members)| format!("  {}: {}", topic.full_name(), names(members))).collect();
    lines.sort();
    let _ = match lines.is_empty() {
        true => writeln!(out, "No topic brings members together."),
        false => {
            writeln!(out, "These topics keep working, and their members keep seeing each other:\n{}", lines.join("\n"))
        }
    };
    out
}

fn names<'a>(orgs: impl IntoIterator<Item = &'a OrgId>) -> String {
    listed(orgs).join(", ")
}

fn listed<'a>(orgs: impl IntoIterator<Item = &'a OrgId>) -> Vec<&'a str> {
    orgs.into_iter().map(OrgId::as_str).collect()
}
