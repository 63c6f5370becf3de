//! Operators' commands. The HTTP port, users who have logged in and the web page all run them through [`execute`].
//!
//! Nothing here knows HTTP. This module has the commands that the web page takes too, and `http` has the others.

#[path = "../operations/access/mod.rs"]
mod access;
#[path = "../operations/alerts.rs"]
pub mod alerts;
#[path = "../operations/quarantine.rs"]
mod batches;
#[path = "../operations/access/error.rs"]
mod error;
#[path = "../operations/holds.rs"]
mod holds;
#[path = "../operations/invitations.rs"]
mod invitations;
#[path = "../operations/access/names.rs"]
mod names;
#[path = "../operations/partners.rs"]
mod partners;

pub use access::AccessChange;
pub use access::{describe, verb};
pub use alerts::{Expecting, ExpectingError};
pub use batches::{Deciding, DecidingError};
pub use error::AccessError;
pub use holds::{HoldCommand, HoldCommandError};
pub use invitations::{Draft, InvitationCommand, InvitationError, Inviter};
pub use partners::{PartnerCommand, PartnerError};

use serde::Serialize;
use serde_json::Value;
use std::error::Error;
use std::sync::Arc;
use waybill_broker::access::Session;
use waybill_broker::audit::{Change, Explain};
use waybill_broker::broker::Broker;
use waybill_ledger::state_machine::Topic;
use waybill_node::ledgers::Partition;
use waybill_node::lookup;
use waybill_node::names::Naming;
use waybill_protocol::error::Failure;
use waybill_tasks::BoxFuture;
use waybill_types::OrgId;

/// A change that an operator asks a node to make. [`execute`] runs it.
pub trait AdminCommand {
    /// Why it can fail once it is authorised. The text is for the operator. A [source](Error::source) is a cause within
    /// the node, which goes to the log.
    type Error: Error + Send + 'static;

    /// Asks the gate.
    fn authorise(&self, broker: &Broker, session: &Session) -> Result<(), Failure>;
    /// What the audit log says of it. It is not authorised or checked yet.
    fn change(&self, broker: &Broker) -> Change;
    /// Makes the change.
    fn apply(self, authorised: Authorised) -> Applying<Self::Error>;
}

/// A command under way. It ends with what has come of it, in words for the operator.
pub type Applying<E> = BoxFuture<'static, Result<String, E>>;

/// What a command is applied with. Only [`execute`] makes one, so no command gets round the gate or the audit log.
pub struct Authorised {
    pub(crate) broker: Arc<Broker>,
    pub(crate) session: Session,
    _private: (),
}

/// Why a command had no success.
#[derive(Debug, thiserror::Error)]
pub enum CommandError<E> {
    /// The session may not give it. Nothing was changed.
    #[error("{}", .0.explain())]
    Denied(Failure),
    /// It was authorised, and has failed.
    #[error(transparent)]
    Failed(E),
}

/// The operator has named a topic that this node does not know.
#[derive(Debug, thiserror::Error)]
#[error("there is no topic {0}")]
pub struct UnknownTopic(pub String);

/// The operator has named a partition that this node does not serve.
#[derive(Debug, thiserror::Error)]
#[error("there is no partition {index} of a topic {topic}")]
pub struct UnknownPartition {
    /// The topic, as it was named.
    pub topic: String,
    /// The partition.
    pub index: i32,
}

/// The operator has given a name that no organisation can have.
#[derive(Debug, thiserror::Error)]
#[error("{0:?} is not the name of an organisation")]
pub struct InvalidOrganisation(pub String);

/// Applies a command if the session may give it, and leaves a line in the audit log either way.
///
/// [`Session::of_operator`] makes a session that may give every command.
pub fn execute<C: AdminCommand>(
    broker: &Arc<Broker>,
    session: &Session,
    command: C,
) -> Applying<CommandError<C::Error>> {
    let change = command.change(broker);
    let under_way = command.authorise(broker, &session.attempting(&change)).map(|()| {
        let authorised = Authorised { broker: broker.clone(), session: session.clone(), _private: () };
        (session.begin(change), command.apply(authorised))
    });
    Box::pin(async move {
        let (begun, applying) = under_way.map_err(CommandError::Denied)?;
        begun.end_with_result(applying.await).map_err(|error| {
            if let Some(cause) = error.source() {
                tracing::info!(%error, %cause, "an operator's command has failed");
            }
            CommandError::Failed(error)
        })
    })
}

/// A topic with ledgers, by the name that our clients use.
pub(crate) fn find_topic(naming: &Naming, name: &str) -> Result<Arc<Topic>, UnknownTopic> {
    let found = lookup::current(naming, name);
    found.map(|found| found.topic.clone()).ok_or_else(|| UnknownTopic(name.to_owned()))
}

/// A partition that this node serves, by the name that our clients use for its topic.
pub(crate) fn find_partition(naming: &Naming, topic: &str, index: i32) -> Result<Partition, UnknownPartition> {
    let found = lookup::current(naming, topic).and_then(|found| naming.ledgers.partition(&found.topic, index).ok());
    found.ok_or_else(|| UnknownPartition { topic: topic.to_owned(), index })
}

pub(crate) fn parse_organisation(name: &str) -> Result<OrgId, InvalidOrganisation> {
    OrgId::new(name).map_err(|_| InvalidOrganisation(name.to_owned()))
}

/// Adds these fields of a command to its line, as far as it has them. A field that is not named here stays out of the log.
pub(crate) fn with_fields(change: Change, command: &impl Serialize, fields: &[&'static str]) -> Change {
    let command = serde_json::to_value(command).unwrap_or_default();
    // An enum without a tag is an object around its variant's fields.
    let variant = command.as_object().filter(|it| it.len() == 1).and_then(|it| it.values().find(|it| it.is_object()));
    let field = |name: &str| variant.unwrap_or(&command).get(name).cloned().unwrap_or(Value::Null);
    fields.iter().fold(change, |change, name| change.with(name, field(name)))
}
