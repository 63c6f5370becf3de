//! This module serves the routes behind `waybill network limit`, which sets the limits of members.
//!
//! `GET /v1/member-limits?format=json` lists the limits, and `POST` states how much our organisation allows a member.

use crate::dispatch::query::only_format;
use crate::dispatch::{AdminCommand, Applying, Authorised, Call, Encoded, Format, Request, with_fields};
use crate::operations::lookups::{InvalidOrganisation, parse_organisation};
use crate::reply::{Refused, Reply, json, text};
use serde::{Deserialize, Serialize};
use std::fmt::Write;
use std::time::Duration;
use tokio::time::Instant;
use waybill_broker::audit::Change;
use waybill_broker::broker::Broker;
use waybill_ledger::state_machine::Usage;
use waybill_node::ledgers::Ledgers;
use waybill_node::registry::{self, member_limits};
use waybill_protocol::error::Failure;
use waybill_protocol::text::grouped;
use waybill_types::columns::{Column, Columns};
use waybill_types::entry::SystemChange;
use waybill_types::limits::{LimitMember, Measure};
use waybill_types::{OrgId, Outcome};

const TIMEOUT: Duration = Duration::from_secs(20);

/// Lists what members use of their limits.
#[derive(Clone, Debug)]
pub struct ListLimits {
    /// Whether the node answers with a table or with JSON.
    pub format: Format,
}

impl Request for ListLimits {
    fn encode(&self) -> Encoded {
        Encoded::of::<Self>().query("format", self.format)
    }
}

/// The limit that an organisation of the core allows a member.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Limiting {
    /// The name of the member organisation.
    pub member: String,
    /// `partitions`, `system-bytes` or `ledger-bytes`.
    pub measure: String,
    /// The new limit, or `None` for the default.
    pub limit: Option<u64>,
}

/// Why a member's limit was not set.
#[derive(Debug, thiserror::Error)]
pub enum LimitingError {
    /// The member's name is not a valid name for an organisation.
    #[error(transparent)]
    InvalidOrganisation(#[from] InvalidOrganisation),
    /// The operator has named an unknown measure. The text lists the known ones.
    #[error("{0}")]
    UnknownMeasure(&'static str),
    /// The operator has named an organisation that has no limits.
    #[error("{0} is not a member outside the core: `waybill network limit` lists those")]
    NotAMember(OrgId),
    /// The operator has given the number that stands for no limit at all.
    #[error("that number is too large: give a smaller one, or `default`")]
    TooLarge,
    /// Our organisation is not in the core. The field lists the organisations that are.
    #[error("only the core sets limits: ask {}", .0.iter().map(OrgId::as_str).collect::<Vec<_>>().join(", "))]
    NotCore(Vec<OrgId>),
    /// Some nodes have yet to be upgraded.
    #[error("members have limits from rules 0.4 on: see `waybill network rules`")]
    RulesTooOld,
    /// The system ledger has rejected the limit, because the network changed at the same time.
    #[error("the network has changed at the same time: try again")]
    Overtaken,
    /// The system ledger did not take it, or did not answer. After a timeout it may still take effect.
    #[error("{}", .0.reason.as_deref().unwrap_or_default())]
    NotOrdered(Failure),
    /// The change is sequenced, but this node has not caught up with it.
    #[error("the change is sequenced, but not yet visible on this node")]
    NotVisibleYet,
}

impl AdminCommand for Limiting {
    type Done = String;
    type Error = LimitingError;

    fn change(&self, _: &Broker) -> Option<Change> {
        Some(with_fields(Change::new("network", "limit", &self.member), self, &["measure", "limit"]))
    }

    fn apply(self, Authorised { broker, .. }: Authorised) -> Applying<Self::Error> {
        Box::pin(async move { set(&broker.ledgers, self).await })
    }
}

async fn set(ledgers: &Ledgers, Limiting { member, measure, limit }: Limiting) -> Result<String, LimitingError> {
    let member = parse_organisation(&member)?;
    let measure: Measure = measure.parse().map_err(LimitingError::UnknownMeasure)?;
    if limit == Some(Usage::UNSTATED) {
        return Err(LimitingError::TooLarge);
    }
    let us = &ledgers.org;
    let system = ledgers.system();
    if !system.rules().bound_organisations() {
        return Err(LimitingError::RulesTooOld);
    }
    if !system.roster().is_core(us) {
        return Err(LimitingError::NotCore(system.roster().core().cloned().collect()));
    }
    let no_member = || LimitingError::NotAMember(member.clone());
    system.usage(&member, measure).ok_or_else(no_member)?;

    let deadline = Instant::now() + TIMEOUT;
    let change = SystemChange::LimitMember(LimitMember { member: member.clone(), measure, limit });
    if registry::order(ledgers, change, deadline).await.map_err(LimitingError::NotOrdered)? != Outcome::Recorded {
        return Err(LimitingError::Overtaken);
    }
    ledgers.system_loaded(deadline).await.map_err(|_| LimitingError::NotVisibleYet)?;

    let system = ledgers.system();
    let in_force = system.usage(&member, measure).ok_or_else(no_member)?.limit;
    let mut told = format!("{member}'s limit of {measure} is {}", amount(in_force));
    if system.allowed_by(us, &member, measure) != in_force {
        let allows = |core| format!("{core} allows {}", amount(system.allowed_by(core, &member, measure)));
        let all: Vec<String> = system.roster().core().map(allows).collect();
        let _ = write!(told, ", which is what most of the core allows: {}", all.join("; "));
    }
    Ok(told)
}

#[derive(Serialize)]
struct Row {
    member: String,
    measure: &'static str,
    used: u64,
    limit: Option<u64>,
}

/// Reports how much of their limits the members use.
pub(in crate::operations) async fn tell(call: Call) -> Reply {
    let is_json = only_format(call.query()).map_err(Refused::bad_request)?;
    let all = member_limits::concerning(&call.ledgers().system(), &call.ledgers().org);
    let row = |Usage { member, measure, used, limit }| Row {
        member: member.to_string(),
        measure: measure.into(),
        used,
        limit: (limit != Usage::UNSTATED).then_some(limit),
    };
    match is_json {
        true => json(&Vec::from_iter(all.into_iter().map(row))),
        false => text(as_text(&all)),
    }
}

fn as_text(all: &[Usage]) -> String {
    if all.is_empty() {
        return "no organisation has limits: they apply to members, from rules 0.4 on\n".into();
    }
    let columns = Columns([
        Column::left("MEMBER", 20).close(),
        Column::left("MEASURE", 13).close(),
        Column::right("USED", 18),
        Column::rest("LIMIT"),
    ]);
    let mut out = columns.heading() + "\n";
    for usage @ Usage { member, measure, used, limit } in all {
        let used = if (*measure, *used) == (Measure::LedgerBytes, 0) { "little".into() } else { grouped(*used) };
        let state = if usage.is_over() { " (exceeded)" } else { "" };
        let limit = amount(*limit) + state;
        let _ = writeln!(out, "{}", columns.row([&member.as_str(), measure, &used, &limit]));
    }
    out
}

fn amount(limit: u64) -> String {
    if limit == Usage::UNSTATED { "a quarter of the core's disk".into() } else { grouped(limit) }
}
