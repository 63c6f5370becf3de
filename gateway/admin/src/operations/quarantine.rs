//! Releasing and rejecting the batches that a contract quarantines.

use super::{AdminCommand, Applying, Authorised, UnknownPartition, find_partition, with_fields};
use serde::{Deserialize, Serialize};
use std::error::Error;
use std::sync::Arc;
use waybill_broker::access::Session;
use waybill_broker::audit::Change;
use waybill_broker::broker::Broker;
use waybill_ledger::organisation::AclOperation;
use waybill_node::contracts::quarantine::{self, DecideError, Decided};
use waybill_protocol::error::Failure;
use waybill_protocol::text::plain;
use waybill_types::conditions::Ruling;

/// A decision about the quarantined batches that have some of the offsets `first..=last`.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Deciding {
    /// The topic.
    pub topic: String,
    /// Its partition.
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
    /// At the HTTP port: the Kafka user who decides, if it is not an anonymous operator.
    pub user: Option<String>,
    /// That user's password.
    #[serde(default)]
    pub password: String,
}

impl Deciding {
    /// The route to post it to.
    pub const PATH: &str = "/v1/holds";
}

/// Why some or all of the batches are still quarantined.
#[derive(Debug, thiserror::Error)]
pub enum DecidingError {
    /// The operator's mistake.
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
    type Error = DecidingError;

    fn authorise(&self, _: &Broker, session: &Session) -> Result<(), Failure> {
        session.known_topic(&self.topic, AclOperation::Alter)
    }

    fn change(&self, _: &Broker) -> Change {
        let change = Change::new("batch", if self.release { "release" } else { "reject" }, &self.topic);
        with_fields(change, self, &["partition", "first", "last", "reason"])
    }

    fn apply(self, Authorised { broker, session, .. }: Authorised) -> Applying<Self::Error> {
        Box::pin(decide(broker, session, self))
    }
}

/// Answers with a line for each batch. It is an error if one of them stays quarantined.
async fn decide(broker: Arc<Broker>, session: Session, wanted: Deciding) -> Result<String, DecidingError> {
    let Deciding { topic, partition, first, last, release, reason, .. } = wanted;
    let partition = find_partition(&broker.naming, &topic, partition)?;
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
