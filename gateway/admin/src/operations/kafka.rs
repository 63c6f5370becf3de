//! The commands for topics, groups, passwords and ACLs make their changes with the code of Kafka's admin requests. That
//! code checks the permission and writes the audit line, so that a command and a Kafka request behave alike.

use crate::dispatch::{Applying, Authorised, CommandError};
use crate::reply::Refused;
use waybill_kafka::api::direct::{self, AdminChange, ChangeError};

/// Makes a change as the matching Kafka request would.
pub(super) fn apply(Authorised { broker, session, .. }: Authorised, change: AdminChange) -> Applying<ChangeError, ()> {
    Box::pin(async move { direct::apply(&broker, &session, change).await })
}

impl From<CommandError<ChangeError>> for Refused {
    fn from(error: CommandError<ChangeError>) -> Self {
        match error {
            CommandError::Denied(failure) => Refused::denied(failure),
            CommandError::Failed(error) => error.into(),
        }
    }
}
