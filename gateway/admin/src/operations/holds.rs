//! This module places, ends and lists holds on partners, for `waybill hold`.

use crate::dispatch::query::only_format;
use crate::dispatch::{AdminCommand, Applying, Authorised, Call, Encoded, Format, Request, with_fields};
use crate::operations::lookups::{InvalidOrganisation, find_topic, parse_organisation};
use crate::reply::{Refused, Reply, json, text};
use serde::{Deserialize, Serialize};
use std::fmt::Write;
use std::sync::Arc;
use waybill_broker::access::Session;
use waybill_broker::audit::Change;
use waybill_broker::broker::Broker;
use waybill_ledger::global::StoreError;
use waybill_node::holds::{self, Held, HoldError, Reach};
use waybill_node::ledgers::Ledgers;
use waybill_node::lookup::LookupError;
use waybill_observe::detector::Signal;
use waybill_protocol::text::plain;
use waybill_tasks::spawn_blocking;
use waybill_types::calendar::utc;
use waybill_types::columns::{Column, Columns};

/// Lists the holds in force.
#[derive(Clone, Debug)]
pub struct ListHolds {
    /// Whether the node answers with a table or with JSON.
    pub format: Format,
}

impl Request for ListHolds {
    fn encode(&self) -> Encoded {
        Encoded::of::<Self>().query("format", self.format)
    }
}

/// An operator's command about a hold on a partner.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "action", rename_all = "lowercase", deny_unknown_fields)]
pub enum HoldCommand {
    /// Place a hold.
    Place {
        /// One of our topics.
        topic: String,
        /// The partner to pause.
        partner: String,
        /// `pulls`, `writes` or `both`.
        pause: String,
        /// The reason for the hold. Every organisation can read it.
        reason: String,
    },
    /// End the hold, and let the partner continue.
    Release {
        /// One of our topics.
        topic: String,
        /// The partner that is on hold.
        partner: String,
        /// The reason for the release. Every organisation can read it.
        reason: String,
    },
    /// End the hold, and revoke the access that it paused.
    Revoke {
        /// One of our topics.
        topic: String,
        /// The partner that is on hold.
        partner: String,
        /// The reason for the revocation. Every organisation can read it.
        reason: String,
    },
}

/// Why a [`HoldCommand`] has failed.
#[derive(Debug, thiserror::Error)]
pub enum HoldCommandError {
    /// The operator has named a topic that this node does not know.
    #[error(transparent)]
    UnknownTopic(#[from] LookupError),
    /// The partner's name is not a valid name for an organisation.
    #[error(transparent)]
    InvalidOrganisation(#[from] InvalidOrganisation),
    /// The operator has named something that cannot be paused.
    #[error("{0:?} is not one of pulls, writes, both")]
    InvalidScope(String),
    /// The command is well formed, but the hold could not be placed or ended.
    #[error(transparent)]
    Hold(#[from] HoldError),
}

impl AdminCommand for HoldCommand {
    type Done = String;
    type Error = HoldCommandError;

    fn change(&self, _: &Broker) -> Option<Change> {
        let (action, topic) = match self {
            HoldCommand::Place { topic, .. } => ("place", topic),
            HoldCommand::Release { topic, .. } => ("release", topic),
            HoldCommand::Revoke { topic, .. } => ("revoke", topic),
        };
        Some(with_fields(Change::new("hold", action, topic), self, &["partner", "pause", "reason"]))
    }

    fn apply(self, Authorised { broker, session, .. }: Authorised) -> Applying<Self::Error> {
        Box::pin(apply(broker, session, self))
    }
}

async fn apply(broker: Arc<Broker>, session: Session, command: HoldCommand) -> Result<String, HoldCommandError> {
    let (HoldCommand::Place { topic, partner, reason, .. }
    | HoldCommand::Release { topic, partner, reason }
    | HoldCommand::Revoke { topic, partner, reason }) = &command;
    let ledgers = &broker.ledgers;
    let topic = find_topic(&session, topic)?.id;
    let partner = parse_organisation(partner)?;
    let by = &if session.is_operator() { "the HTTP port".into() } else { session.context.principal.to_string() };
    match &command {
        HoldCommand::Place { pause, .. } => {
            let scope = pause.parse().map_err(|_| HoldCommandError::InvalidScope(pause.clone()))?;
            Ok(holds::place(ledgers, topic, &partner, scope, reason, by).await?)
        }
        HoldCommand::Release { .. } => Ok(holds::release(ledgers, topic, &partner, reason, by).await?),
        HoldCommand::Revoke { .. } => {
            let revoked = holds::revoke(ledgers, topic, &partner, reason, by).await?;
            session.count(None, Signal::PermissionChanges, 1);
            Ok(revoked)
        }
    }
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

/// Lists the holds in force, with the offset up to which each partner has the data.
pub(super) async fn tell(call: Call) -> Reply {
    let is_json = only_format(call.query()).map_err(Refused::bad_request)?;
    let ledgers = call.ledgers().clone();
    let rows = spawn_blocking("http-request", move || rows(&ledgers)).await?;
    let rows = rows.map_err(|error| Refused::internal(format!("the ledger cannot be read: {error}")))?;
    if is_json { json(&rows) } else { text(as_text(&rows)) }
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

fn as_text(rows: &[Row]) -> String {
    if rows.is_empty() {
        // Scripts rely on this exact line to mean that no partner is on hold.
        return "no partner is held\n".into();
    }
    let columns = Columns([
        Column::left("TOPIC", 24).close(),
        Column::left("PARTNER", 16).close(),
        Column::left("PAUSED", 6),
        Column::left("SINCE (UTC)", 24),
        Column::rest("REASON"),
    ]);
    let mut out = columns.heading() + "\n";
    for Row { topic, owner, partner, paused, since, reason, partitions } in rows {
        let topic = format!("{owner}.{topic}");
        let _ = writeln!(out, "{}", columns.row([&topic, partner, paused, since, &plain(reason)]));
        for Reach { partition, last_offset, end_offset } in partitions {
            let has = last_offset.map_or("has pulled nothing".into(), |last| format!("has data up to offset {last}"));
            let next = end_offset
                .map_or("the next offset is not known here".into(), |end| format!("the next record gets offset {end}"));
            let _ = writeln!(out, "    partition {partition}: {partner} {has}; {next}");
        }
    }
    out
}
