//! Members' limits, for `waybill network limit`: `GET /v1/member-limits?format=json` lists them, and `POST` says what we allow.

use super::call::Call;
use super::query::{is_json, pairs};
use crate::orders::{Order, Told, with_fields};
use crate::reply::{Refused, Reply, json, text};
use serde::{Deserialize, Serialize};
use std::fmt::Write;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use waybill_broker::access::Session;
use waybill_broker::audit::Change;
use waybill_broker::broker::Broker;
use waybill_ledger::state_machine::Usage;
use waybill_node::ledgers::Ledgers;
use waybill_node::registry::{self, member_limits};
use waybill_protocol::error::Failure;
use waybill_protocol::text::grouped;
use waybill_types::entry::SystemChange;
use waybill_types::limits::{LimitMember, Measure};
use waybill_types::{OrgId, Outcome};

const TIMEOUT: Duration = Duration::from_secs(20);

/// What an operator of the core allows a member.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Limiting {
    /// The member.
    pub member: String,
    /// `partitions`, `system-bytes` or `ledger-bytes`.
    pub measure: String,
    /// `None` for the default.
    pub limit: Option<u64>,
}

impl Limiting {
    /// Where limits are listed, and orders taken.
    pub const PATH: &str = "/v1/member-limits";
}

impl Order for Limiting {
    fn authorise(&self, _: &Broker, session: &Session) -> Result<(), Failure> {
        session.may_change_grants()
    }

    fn change(&self, _: &Broker) -> Change {
        with_fields(Change::new("network", "limit", &self.member), self, &["measure", "limit"])
    }

    fn carry_out(self, broker: Arc<Broker>, _: Session) -> Told {
        Box::pin(async move { set(&broker.ledgers, self).await })
    }
}

async fn set(ledgers: &Ledgers, Limiting { member, measure, limit }: Limiting) -> Result<String, String> {
    let member = OrgId::new(&member).map_err(|_| format!("{member:?} is not the name of an organisation"))?;
    let measure: Measure = measure.parse()?;
    let us = &ledgers.org;
    let system = ledgers.system();
    if !system.rules().bound_organisations() {
        return Err("members have limits from rules 0.4 on: see `waybill network rules`".into());
    }
    if !system.roster().is_core(us) {
        let core: Vec<&str> = system.roster().core().map(OrgId::as_str).collect();
        return Err(format!("only the core sets limits: ask {}", core.join(", ")));
    }
    let no_member = || format!("{member} is not a member outside the core: `waybill network limit` lists those");
    system.usage(&member, measure).ok_or_else(no_member)?;

    let deadline = Instant::now() + TIMEOUT;
    let change = SystemChange::LimitMember(LimitMember { member: member.clone(), measure, limit });
    if registry::order(ledgers, change, deadline).await.map_err(|failure| failure.into_parts().1)? != Outcome::Recorded
    {
        return Err("the network has changed at the same time: try again".into());
    }
    ledgers.system_loaded(deadline).await.map_err(|_| "the change is ordered, but not yet visible on this node")?;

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

/// What members use of their limits.
pub(super) async fn tell(call: Call) -> Reply {
    let format = pairs(call.query()).try_fold(false, |_, (name, value)| match name {
        "format" => is_json(&value),
        _ => Err(format!("{name}: unknown parameter; use format")),
    });
    let all = member_limits::concerning(&call.ledgers().system(), &call.ledgers().org);
    let row = |Usage { member, measure, used, limit }| Row {
        member: member.to_string(),
        measure: measure.into(),
        used,
        limit: (limit != Usage::UNSTATED).then_some(limit),
    };
    match format.map_err(Refused::bad_request)? {
        true => json(&Vec::from_iter(all.into_iter().map(row))),
        false => text(table(&all)),
    }
}

fn table(all: &[Usage]) -> String {
    if all.is_empty() {
        return "no organisation has limits: they apply to members, from rules 0.4 on\n".into();
    }
    let mut out = format!("{:<20} {:<13} {:>18}  LIMIT\n", "MEMBER", "MEASURE", "USED");
    for usage @ Usage { member, measure, used, limit } in all {
        let used = if (*measure, *used) == (Measure::LedgerBytes, 0) { "little".into() } else { grouped(*used) };
        let state = if usage.is_over() { " (exceeded)" } else { "" };
        let _ = writeln!(out, "{:<20} {measure:<13} {used:>18}  {}{state}", member.as_str(), amount(*limit));
    }
    out
}

fn amount(limit: u64) -> String {
    if limit == Usage::UNSTATED { "a quarter of the core's disk".into() } else { grouped(limit) }
}
