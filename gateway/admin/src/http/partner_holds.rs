//! Holds on partners, for `waybill hold`: `GET /v1/partner-holds?format=json` lists them, and `POST` places or ends one.

use super::call::Call;
use super::query::{is_json, pairs};
use crate::reply::{Refused, Reply, json, text};
use serde::Serialize;
use std::fmt::Write;
use waybill_ledger::global::StoreError;
use waybill_ledger::receipt::utc;
use waybill_node::holds::{self, Held, Reach};
use waybill_node::ledgers::Ledgers;
use waybill_protocol::text::plain;
use waybill_tasks::spawn_blocking;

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

/// The holds in force, with how far each partner has the data.
pub(super) async fn tell(call: Call) -> Reply {
    let format = pairs(call.query()).try_fold(false, |_, (name, value)| match name {
        "format" => is_json(&value),
        _ => Err(format!("{name}: unknown parameter; use format")),
    });
    let is_json = format.map_err(Refused::bad_request)?;
    let ledgers = call.ledgers().clone();
    let rows = spawn_blocking("http-request", move || rows(&ledgers)).await?;
    let rows = rows.map_err(|error| Refused::internal(format!("the ledger cannot be read: {error}")))?;
    if is_json { json(&rows) } else { text(table(&rows)) }
}

fn rows(ledgers: &Ledgers) -> Result<Vec<Row>, StoreError> {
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
        // Scripts take this exact line for the all-clear.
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
