//! Releasing and rejecting the batches that a contract quarantines.

use super::{Order, Told, with_fields};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use waybill_broker::access::Session;
use waybill_broker::audit::Change;
use waybill_broker::broker::Broker;
use waybill_ledger::organisation::AclOperation;
use waybill_node::contracts::quarantine;
use waybill_node::lookup;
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

impl Order for Deciding {
    fn authorise(&self, _: &Broker, session: &Session) -> Result<(), Failure> {
        session.known_topic(&self.topic, AclOperation::Alter)
    }

    fn change(&self, _: &Broker) -> Change {
        let change = Change::new("batch", if self.release { "release" } else { "reject" }, &self.topic);
        with_fields(change, self, &["partition", "first", "last", "reason"])
    }

    fn carry_out(self, broker: Arc<Broker>, session: Session) -> Told {
        Box::pin(decide(broker, session, self))
    }
}

/// Answers with a line for each batch. It is an error if one of them stays quarantined.
async fn decide(broker: Arc<Broker>, session: Session, wanted: Deciding) -> Result<String, String> {
    let Deciding { topic: name, partition: index, first, last, release, reason, .. } = wanted;
    let unknown = || format!("there is no partition {index} of a topic {name}");
    let topic = lookup::current(&broker.naming, &name).ok_or_else(unknown)?;
    let partition = broker.ledgers.partition(&topic.topic, index).map_err(|_| unknown())?;
    let (ruling, done) = if release { (Ruling::Release, "released") } else { (Ruling::Reject, "rejected") };
    let decided = quarantine::decide(
        &broker.ledgers,
        &partition,
        first..=last,
        ruling,
        session.context.principal.logged_in(),
        &reason,
    )
    .await?;
    let lines = decided.iter().map(|(offsets, result)| match result {
        Ok(()) => format!("offsets {} to {} are {done}", offsets.start(), offsets.end()),
        Err(why) => format!("offsets {} to {} are not {done}: {}", offsets.start(), offsets.end(), plain(why)),
    });
    let lines = lines.collect::<Vec<_>>().join("\n");
    if decided.iter().all(|(_, result)| result.is_ok()) { Ok(lines) } else { Err(lines) }
}
