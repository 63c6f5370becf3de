//! This module lists, releases and rejects the batches that a contract has quarantined.

use crate::dispatch::query::only_format;
use crate::dispatch::{
    AdminCommand, Applying, Authorised, Call, Encoded, Format, Operation, Request, execute, with_fields,
};
use crate::missing_evidence::MissingEvidence;
use crate::operations::lookups::{UnknownPartition, find_partition};
use crate::reply::{Refused, Reply, check_not_withheld, json, text};
use serde::{Deserialize, Serialize};
use std::error::Error;
use std::fmt::Write;
use std::sync::Arc;
use waybill_auth::Principal;
use waybill_broker::access::Session;
use waybill_broker::audit::{Change, Door};
use waybill_broker::broker::{Broker, Proof};
use waybill_broker::session::Context;
use waybill_ledger::organisation::AclOperation;
use waybill_node::contracts::quarantine::{self, DecideError, Decided};
use waybill_protocol::error::Failure;
use waybill_protocol::text::plain;
use waybill_types::calendar::utc;
use waybill_types::columns::{Column, Columns};
use waybill_types::conditions::Ruling;

/// Lists the batches that a topic's contract quarantines.
#[derive(Clone, Debug)]
pub struct ListQuarantined {
    /// The topic, by a name that the organisation's clients use.
    pub topic: String,
    /// Whether the node answers with a table or with JSON.
    pub format: Format,
}

impl Request for ListQuarantined {
    fn encode(&self) -> Encoded {
        Encoded::of::<Self>().parameters([&self.topic]).query("format", self.format)
    }
}

/// A decision about the quarantined batches that overlap the offsets `first..=last`.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Deciding {
    /// The topic, by the name that our clients use.
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
    /// The first offset.
    pub first: i64,
    /// The last offset.
    pub last: i64,
    /// True to release the batches, false to reject them.
    pub release: bool,
    /// The reason. Partners can read it.
    #[serde(default)]
    pub reason: String,
    /// The Kafka user who decides, for a request to the HTTP port. `None` means an anonymous operator.
    pub user: Option<String>,
    /// That user's password.
    #[serde(default)]
    pub password: String,
}

impl Request for Deciding {
    fn encode(&self) -> Encoded {
        Encoded::of::<Self>().json(self)
    }
}

/// Why some or all of the batches are still quarantined.
#[derive(Debug, thiserror::Error)]
pub enum DecidingError {
    /// The operator has named a partition that this node does not serve.
    #[error(transparent)]
    UnknownPartition(#[from] UnknownPartition),
    /// No decision was submitted.
    #[error(transparent)]
    NotSubmitted(#[from] DecideError),
    /// At least one of these decisions has not taken effect. The text has a line for each.
    #[error("{}", describe(*.0, .1))]
    Incomplete(Ruling, Vec<Decided>),
}

impl AdminCommand for Deciding {
    type Done = String;
    type Error = DecidingError;

    fn authorise(&self, _: &Broker, session: &Session) -> Result<(), Failure> {
        session.known_topic(&self.topic, AclOperation::Alter)
    }

    fn change(&self, _: &Broker) -> Option<Change> {
        let change = Change::new("batch", if self.release { "release" } else { "reject" }, &self.topic);
        Some(with_fields(change, self, &["partition", "first", "last", "reason"]))
    }

    fn apply(self, Authorised { broker, session, .. }: Authorised) -> Applying<Self::Error> {
        Box::pin(decide(broker, session, self))
    }
}

/// Submits the decisions, and returns a line for each batch. Fails if any batch stays quarantined.
async fn decide(broker: Arc<Broker>, session: Session, wanted: Deciding) -> Result<String, DecidingError> {
    let Deciding { topic, partition, first, last, release, reason, .. } = wanted;
    let partition = find_partition(&broker.ledgers, &session, &topic, partition)?;
    let ruling = if release { Ruling::Release } else { Ruling::Reject };
    let user = session.context.principal.logged_in();
    let decided = quarantine::decide(&broker.ledgers, &partition, first..=last, ruling, user, &reason).await?;

    let mut failures = decided.iter().filter_map(|(_, result)| result.as_ref().err()).peekable();
    if failures.peek().is_none() {
        return Ok(describe(ruling, &decided));
    }
    if let Some(cause) = failures.find_map(Error::source) {
        tracing::info!(topic, %cause, "a decision on quarantined batches has no outcome");
    }
    Err(DecidingError::Incomplete(ruling, decided))
}

fn describe(ruling: Ruling, decided: &[Decided]) -> String {
    let done = if ruling == Ruling::Release { "released" } else { "rejected" };
    let lines = decided.iter().map(|(offsets, result)| {
        let first = offsets.start();
        let last = offsets.end();
        match result {
            Ok(()) => format!("offsets {first} to {last} are {done}"),
            Err(why) => format!("offsets {first} to {last} are not {done}: {}", plain(&why.to_string())),
        }
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// Releases or rejects quarantined batches. At the HTTP port, the command may carry a user's name and password, and is
/// then run as that user.
pub(super) async fn decide_as_named_user(mut call: Call) -> Reply {
    let wanted: Deciding = call.command().await?;
    let broker = call.broker.clone();
    let Some(user) = &wanted.user else { return call.execute(wanted).await };
    let address = call.connection.address;
    if !call.session.is_operator() {
        return Err(Refused::bad_request("the decision is made as the logged-in user: leave out --user"));
    }
    let signed_in = broker.log_in(Door::Http, address.ip(), Proof::Password(user, &wanted.password)).await;
    let user = signed_in.ok_or_else(|| Refused::conflict(format!("there is no user {user:?} with this password")))?;
    let context = Context::outside(Principal::User(user), address, "");
    let session = Session::new(broker.gate.clone(), context, Door::Http, format!("POST {}", Deciding::ROUTE.path));
    call.session.check_unambiguous(&wanted.topic).map_err(Refused::denied)?;
    text(execute(&broker, &session, wanted).await.map_err(Refused::conflict)?)
}

#[derive(Serialize)]
struct Quarantined {
    partition: u32,
    first: i64,
    last: i64,
    sender: String,
    deadline: String,
    reason: String,
}

/// The quarantined batches of a topic.
pub(super) async fn quarantined(call: Call) -> Reply {
    let ledgers = call.ledgers();
    let topic = call.topic()?.unwrap_or_default();
    let known = ledgers.consensus.global().topic(&topic);
    let known = known.ok_or_else(|| Refused::not_found(format!("there is no topic {topic}")))?;
    check_not_withheld(ledgers, &topic, None)?;
    let mut quarantined = Vec::new();
    for replica in known.topic.ledgers().filter_map(|ledger| ledgers.consensus.replica(ledger)) {
        quarantined.extend(replica.reader.quarantine().iter().map(|(first, batch)| Quarantined {
            partition: replica.ledger.partition,
            first,
            last: batch.last,
            sender: batch.sender.to_string(),
            deadline: utc(batch.deadline_ms),
            reason: batch.reason.clone(),
        }));
    }
    let is_json = only_format(call.query()).map_err(Refused::bad_request)?;
    let response = if is_json { json(&quarantined) } else { text(as_text(&quarantined)) };
    Ok(MissingEvidence::of_unfollowed(&ledgers.consensus, &known.topic).attach(response?))
}

fn as_text(quarantined: &[Quarantined]) -> String {
    if quarantined.is_empty() {
        // Scripts rely on this exact line to mean that nothing is quarantined.
        return "nothing is held\n".into();
    }
    let columns = Columns([
        Column::left("PARTITION", 9).close(),
        Column::left("OFFSETS", 16).close(),
        Column::left("SENDER", 16).close(),
        Column::left("DEADLINE (UTC)", 24),
        Column::rest("REASON"),
    ]);
    let mut out = columns.heading() + "\n";
    for Quarantined { partition, first, last, sender, deadline, reason } in quarantined {
        let offsets = format!("{first}-{last}");
        let _ = writeln!(out, "{}", columns.row([partition, &offsets, sender, deadline, &plain(reason)]));
    }
    out
}
