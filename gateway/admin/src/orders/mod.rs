//! The operator's orders. The HTTP port, commands that have logged in and the web page all give them through [`obey`].
//!
//! Nothing here knows HTTP. This module has the orders that the web page takes too, and `http` has the others.

mod access;
pub(crate) mod alerts;
mod batches;
mod error;
mod holds;
mod invitations;
mod names;
mod partners;

pub use access::AccessChange;
pub(crate) use access::{describe, verb};
pub use alerts::Expecting;
pub use batches::Deciding;
pub(crate) use error::AccessError;
pub use holds::HoldOrder;
pub use invitations::{Draft, InvitationOrder, Inviter};
pub use partners::PartnerOrder;

use serde::Serialize;
use serde_json::Value;
use std::sync::Arc;
use waybill_broker::access::Session;
use waybill_broker::audit::{Change, Explain};
use waybill_broker::broker::Broker;
use waybill_ledger::state_machine::Topic;
use waybill_node::lookup;
use waybill_node::names::Naming;
use waybill_protocol::error::Failure;
use waybill_tasks::BoxFuture;

/// What has come of an order, or why it was not carried out, in words for whoever gave it.
pub(crate) type Told = BoxFuture<'static, Result<String, String>>;

pub(crate) trait Order {
    /// Asks the gate.
    fn authorise(&self, broker: &Broker, session: &Session) -> Result<(), Failure>;
    /// What the audit log says of it. It is not authorised or checked yet.
    fn change(&self, broker: &Broker) -> Change;
    /// Only [`obey`] calls this.
    fn carry_out(self, broker: Arc<Broker>, session: Session) -> Told;
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum OrderError {
    #[error("{0}")]
    Denied(String),
    #[error("{0}")]
    Failed(String),
}

/// Carries out an order if the session may give it, and leaves a line in the audit log either way.
pub(crate) fn obey(
    broker: &Arc<Broker>,
    session: &Session,
    order: impl Order,
) -> BoxFuture<'static, Result<String, OrderError>> {
    let change = order.change(broker);
    let begun = order.authorise(broker, &session.attempting(&change)).map(|()| session.begin(change));
    let under_way = begun.map(|begun| (begun, order.carry_out(broker.clone(), session.clone())));
    Box::pin(async move {
        let (begun, work) = under_way.map_err(|failure| OrderError::Denied(failure.explain()))?;
        begun.end(work.await).map_err(OrderError::Failed)
    })
}

/// A topic with ledgers, by the name that our clients use.
pub(crate) fn find_topic(naming: &Naming, name: &str) -> Result<Arc<Topic>, String> {
    let found = lookup::current(naming, name);
    found.map(|found| found.topic.clone()).ok_or_else(|| format!("there is no topic {name}"))
}

/// Adds these fields of an order to its line, as far as it has them. A field that is not named here stays out of the log.
pub(crate) fn with_fields(change: Change, order: &impl Serialize, fields: &[&'static str]) -> Change {
    let order = serde_json::to_value(order).unwrap_or_default();
    // An enum without a tag is an object around its variant's fields.
    let variant = order.as_object().filter(|it| it.len() == 1).and_then(|it| it.values().find(|it| it.is_object()));
    let field = |name: &str| variant.unwrap_or(&order).get(name).cloned().unwrap_or(Value::Null);
    fields.iter().fold(change, |change, name| change.with(name, field(name)))
}
