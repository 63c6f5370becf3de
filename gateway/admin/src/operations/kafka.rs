//! With these operations the web page changes topics, groups, passwords and ACLs, as Kafka's admin tools do.

use crate::dispatch::{AdminCommand, Applying, Authorised};
use waybill_broker::audit::Change;
use waybill_broker::broker::Broker;
use waybill_kafka::api::direct::{self, AdminChange, ChangeError};

/// The change runs the code of the matching Kafka request, which checks the permission and writes the audit line.
impl AdminCommand for AdminChange {
    type Error = ChangeError;

    fn change(&self, _: &Broker) -> Option<Change> {
        None
    }

    fn apply(self, Authorised { broker, session, .. }: Authorised) -> Applying<ChangeError> {
        Box::pin(async move { direct::apply(&broker, &session, self).await.map(|()| "done".into()) })
    }
}
