//! Holds on partners, for `waybill hold`: `GET /v1/partner-holds?format=json` lists them, and `POST` places or ends one.

use super::call::Call;
use super::query::{is_json, pairs};
use crate::reply::{Refused, Reply, json, text};
use serde::{Deserialize, Serialize};
use std::fmt::Write;
use std::sync::Arc;
use waybill_broker::broker::Broker;
use waybill_ledger::receipt::utc;
use waybill_node::holds::{self, Held, Reach};
use waybill_node::ledgers::Ledgers;
use waybill_protocol::text::plain;
use waybill_tasks::spawn_blocking;
use waybill_types::OrgId;

/// Who decides, as the log names it: nobody signs in at this port.
const BY: &str = "the HTTP port";

/// What an operator decides about a partner.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "action", rename_all = "lowercase", deny_unknown_fields)]
pub enum HoldOrder {
    /// Place a hold.
    Place {
        /// One of our topics.
        topic: String,
        /// Who is to be held.
        partner: String,
        /// `pulls`, `writes` or `both`.
        pause: String,
        /// Why. Every organisation can read it.
        reason: String,
    },
    /// End it, and let the partner go on.
    Release {
        /// One of our topics.
        topic: String,
        /// Who is held.
        partner: String,
        /// Why. Every organisation can read it.
        reason: String,
    },
    /// End it, and take away the access that it has paused.
    Revoke {
        /// One of our topics.
        topic: String,
        /// Who is held.
        partner: String,
        /// Why. Every organisation can read it.
        reason: String,
    },
}

impl HoldOrder {
    /// Where holds are listed, and orders taken.
    pub const PATH: &str = "/v1/partner-holds";
}

#[derive(Serialize)]
struct Row {
    topic: String,
    owner: String,
    partner: String,
    paused: &'static str,
    since: String,
    reason: String,
    partitions: Vec<Reach>,
}

/// Carries out an order, and says what came of it.
pub(super) async fn order(broker: Arc<Broker>, order: HoldOrder) -> Result<String, String> {
    let (HoldOrder::Place { topic, partner, reason, .. }
    | HoldOrder::Release { topic, partner, reason }
    | HoldOrder::Revoke { topic, partner, reason }) = &order;
    let (ledgers, topic) = (&broker.ledgers, super::delivery::find(&broker.naming, topic)?.id);
    let partner = OrgId::new(partner).map_err(|_| format!("{partner:?} is not the name of an organisation"))?;
    match &order {
        HoldOrder::Place { pause, .. } => holds::place(ledgers, topic, &partner, pause.parse()?, reason, BY).await,
        HoldOrder::Release { .. } => holds::release(ledgers, topic, &partner, reason, BY).await,
        HoldOrder::Revoke { .. } => holds::revoke(ledgers, topic, &partner, reason, BY).await,
    }
}

/// The holds in force, with how far each partner has the data.
pub(super) async fn tell(call: Call) -> Reply {
    let format = pairs(call.query()).try_fold(false, |_, (name, value)| match name {
        "format" => is_json(&value),
        _ => Err(format!("{name}: only format is known")),
    });
    let (is_json, ledgers) = (format.map_err(Refused::bad_request)?, call.ledgers().clone());
    let rows = spawn_blocking("http-request", move || rows(&ledgers)).await?.map_err(Refused::internal)?;
    if is_json { json(&rows) } else { text(table(&rows)) }
}

fn rows(ledgers: &Ledgers) -> Result<Vec<Row>, String> {
    let row = |Held { topic, partner, scope, reason, since_ms }| {
        Ok(Row {
            partitions: holds::reach(ledgers, &topic, &partner)?,
            topic: topic.name.clone(),
            owner: topic.owner.to_string(),
            partner: partner.to_string(),
            paused: scope.name(),
            since: utc(since_ms),
            reason,
        })
    };
    holds::list(ledgers).into_iter().map(row).collect()
}

fn table(rows: &[Row]) -> String {
    if rows.is_empty() {
        return "no partner is held\n".into();
    }
    let mut out = format!("{:<24} {:<16} {:<6}  {:<24}  REASON\n", "TOPIC", "PARTNER", "PAUSED", "SINCE (UTC)");
    for Row { topic, owner, partner, paused, since, reason, partitions } in rows {
        let topic = format!("{owner}.{topic}");
        let _ = writeln!(out, "{topic:<24} {partner:<16} {paused:<6}  {since:<24}  {}", plain(reason));
        for Reach { partition, last_offset, end_offset } in partitions {
            let has = last_offset.map_or("has pulled nothing".into(), |last| format!("has data up to offset {last}"));
            let _ =
                writeln!(out, "    partition {partition}: {partner} {has}; the next record gets offset {end_offset}");
        }
    }
    out
}
