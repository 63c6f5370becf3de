//! This module defines the commands that change something, and the function that authorises and audits them. The HTTP
//! port, users who have logged in and the web page all use that function.

use super::{Needs, Operation};
use crate::reply::Refused;
use serde::Serialize;
use serde_json::Value;
use std::error::Error;
use std::sync::Arc;
use waybill_broker::access::Session;
use waybill_broker::audit::{Change, Explain};
use waybill_broker::broker::Broker;
use waybill_protocol::error::Failure;
use waybill_tasks::BoxFuture;

/// A change that an operator asks a node to make. [`execute`] runs it.
pub trait AdminCommand: Operation {
    /// The result of the command, which is often a sentence for the operator.
    type Done: Send + 'static;

    /// Why the command can fail once it is authorised. The error's text is for the operator. Its
    /// [source](Error::source), if any, is a cause within the node, and goes to the log.
    type Error: Error + Send + 'static;

    /// Checks a permission that depends on the command's fields. A command whose row in the table says
    /// [`Needs::ByCommand`] does not compile without this method.
    fn authorise(&self, _: &Broker, _: &Session) -> Result<(), Failure> {
        const { assert!(!matches!(Self::ROUTE.needs, Needs::ByCommand(_)), "this command must implement `authorise`") };
        Ok(())
    }

    /// Returns the command's line for the audit log. The command has not been authorised or checked yet.
    ///
    /// A command that runs the code of a Kafka or S3 request leaves this method out, since that code writes the line.
    /// Such a command compiles only if its row in the table [names the line](super::Route::own_lines).
    fn change(&self, _: &Broker) -> Option<Change> {
        const { assert!(!Self::ROUTE.own_lines.is_empty(), "this command must implement `change`") };
        None
    }

    /// Makes the change.
    fn apply(self, authorised: Authorised) -> Applying<Self::Error, Self::Done>;
}

/// A command in progress. It resolves to the command's [result](AdminCommand::Done).
pub type Applying<E, Done = String> = BoxFuture<'static, Result<Done, E>>;

/// The proof that a command is authorised, which is needed to apply it. Only [`execute`] creates one, so no command can
/// bypass the gate or the audit log.
pub struct Authorised {
    pub(crate) broker: Arc<Broker>,
    pub(crate) session: Session,
    _private: (),
}

/// Why a command did not succeed.
#[derive(Debug, thiserror::Error)]
pub enum CommandError<E> {
    /// The session may not give this command. Nothing was changed.
    #[error("{}", .0.explain())]
    Denied(Failure),
    /// The command was authorised, but failed.
    #[error(transparent)]
    Failed(E),
}

impl<E: Error> CommandError<E> {
    /// Converts a denial into status 403, and any other failure into status 409.
    pub(crate) fn into_conflict(self) -> Refused {
        match self {
            CommandError::Denied(failure) => Refused::denied(failure),
            CommandError::Failed(error) => Refused::conflict(error),
        }
    }
}

/// Applies a command if the session may give it, and leaves a line in the audit log either way.
///
/// [`Session::of_operator`] makes a session that may give every command.
pub fn execute<C: AdminCommand>(
    broker: &Arc<Broker>,
    session: &Session,
    command: C,
) -> Applying<CommandError<C::Error>, C::Done> {
    let change = command.change(broker);
    let attempting = change.as_ref().map_or_else(|| session.clone(), |change| session.attempting(change));
    let permitted = C::ROUTE.needs.check(&attempting, None).and_then(|()| command.authorise(broker, &attempting));
    let under_way = permitted.map(|()| {
        let authorised = Authorised { broker: broker.clone(), session: session.clone(), _private: () };
        (change.map(|change| session.begin(change)), command.apply(authorised))
    });
    Box::pin(async move {
        let (begun, applying) = under_way.map_err(CommandError::Denied)?;
        let outcome = applying.await;
        let Some(begun) = begun else { return outcome.map_err(CommandError::Failed) };
        begun.end_with_result(outcome).map_err(|error| {
            if let Some(cause) = error.source() {
                tracing::info!(%error, %cause, "an operator's command has failed");
            }
            CommandError::Failed(error)
        })
    })
}

/// Adds the named fields of a command, where it has them, to its line in the audit log. All other fields stay out of
/// the log.
pub(crate) fn with_fields(change: Change, command: &impl Serialize, fields: &[&'static str]) -> Change {
    let command = serde_json::to_value(command).unwrap_or_default();
    // Serde writes an enum without a `tag` attribute as an object that wraps the variant's fields.
    let variant = command.as_object().filter(|it| it.len() == 1).and_then(|it| it.values().find(|it| it.is_object()));
    let field = |name: &str| variant.unwrap_or(&command).get(name).cloned().unwrap_or(Value::Null);
    fields.iter().fold(change, |change, name| change.with(name, field(name)))
}
