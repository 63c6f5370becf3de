//! The dispatcher authorises, audits and runs the [operations](crate::operations).
//!
//! ```text
//! the HTTP port ----------+
//!                         +--> dispatch --> the entry's handler --+
//! commands after a login -+                                       +--> execute --> AdminCommand::apply
//! the web page's buttons -----------------------------------------+
//! ```
//!
//! Each way in only finds out who asks, and makes a [`Session`](waybill_broker::access::Session) for them. What that
//! session may do is decided here, from the operation's [`Route`].
//!
//! | module | holds |
//! |---|---|
//! | `route` | what the table says about an operation: where it is served, and which permission it needs |
//! | `request` | the traits through which the command line sends an operation |
//! | `command` | [`AdminCommand`], and [`execute`], which writes a change to the audit log |
//! | `call` | one HTTP request, as a handler gets it |
//! | `query` | parsers for the parameters of a query |

mod call;
mod command;
pub(crate) mod query;
mod request;
pub(crate) mod route;

pub(crate) use call::{Call, Login, Port, Way};
pub(crate) use command::with_fields;
pub use command::{AdminCommand, Applying, Authorised, CommandError, execute};
pub use request::{Encoded, Format, Question, Request};
pub use route::{Needs, Operation, Permission, Route, Served};

use crate::missing_evidence::MissingEvidence;
use crate::reply::{Refused, Reply};
use axum::http::HeaderValue;
use waybill_tasks::BoxFuture;

/// A response has this header once for each topic that its request has named. Its value is the topic's full name.
pub const TOPIC_HEADER: &str = "waybill-topic";
/// This header repeats those of the topics that are the node's own, and whose names no partner's topic has.
pub const UNMISTAKABLE_TOPIC_HEADER: &str = "waybill-unmistakable-topic";

/// One row of the [table](crate::operations::table).
pub(crate) struct Entry {
    pub route: Route,
    pub handler: Handler,
}

/// The code that answers an HTTP request for an operation.
pub(crate) enum Handler {
    /// Decodes an [`AdminCommand`] and passes it to [`execute`]. The permission is checked there, after decoding, so
    /// that the audit log can say which change a denied user has attempted.
    Command(fn(Call) -> BoxFuture<'static, Reply>),
    /// Any other handler. It runs only once the route's permission has been checked.
    Checked(fn(Call) -> BoxFuture<'static, Reply>),
}

/// Answers an HTTP request that has been admitted at the HTTP port or after a login.
pub(crate) async fn dispatch(entry: &Entry, call: Call) -> Reply {
    let session = call.session.clone();
    let ledgers = call.ledgers().clone();
    let mut response = run_handler(entry, call).await?;
    for topic in session.topics_meant() {
        // The names of organisations and topics consist of ASCII letters, digits and punctuation.
        let value = HeaderValue::try_from(topic.to_string()).map_err(Refused::internal)?;
        if topic.owner == ledgers.org && ledgers.system().topics_named(&topic.name).all(|it| it.owner == ledgers.org) {
            response.headers_mut().append(UNMISTAKABLE_TOPIC_HEADER, value.clone());
        }
        response.headers_mut().append(TOPIC_HEADER, value);
    }
    Ok(response)
}

async fn run_handler(entry: &Entry, mut call: Call) -> Reply {
    let route = &entry.route;
    let handler = match entry.handler {
        Handler::Command(handler) => return handler(call).await,
        Handler::Checked(handler) => handler,
    };
    // The HTTP port has no users: it has admitted the request by its address and its token.
    if !call.session.is_operator() {
        if route.served == Served::AtPort {
            return Err(call::only_at_port());
        }
        route.needs.check(&call.session, call.parameter(0)).map_err(Refused::denied)?;
    }
    let missing = match route.awaits {
        Some((about, awaited)) => call.await_evidence(about, awaited).await,
        None => MissingEvidence::default(),
    };

    // The global ledger knows a topic by its id, but a refusal must use the name that the caller gave.
    let session = call.session.clone();
    let name = call.parameter(0).map(str::to_owned);
    let response = handler(call).await.map_err(|Refused(status, reason)| {
        let renamed =
            name.and_then(|name| Some(reason.replace(&session.look_up(&name).ok()?.topic().id.to_string(), &name)));
        Refused(status, renamed.unwrap_or(reason))
    })?;
    Ok(missing.attach(response))
}
