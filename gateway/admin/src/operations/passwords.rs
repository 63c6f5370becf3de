//! This module serves the request that `waybill password` sends.
//!
//! It needs the same permissions as Kafka's AlterUserScramCredentials.

use super::kafka;
use crate::dispatch::{AdminCommand, Applying, Authorised, Call, Question};
use crate::reply::Refused;
use serde::{Deserialize, Serialize};
use waybill_kafka::api::direct::{AdminChange, ChangeError};
use waybill_ledger::organisation::AclOperation;

/// Creates, changes or deletes a user.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SetPassword {
    /// The user's name, without the prefix `User:`.
    pub user: String,
    /// The new password, or `None` to delete the user.
    pub password: Option<String>,
}

impl Question for SetPassword {
    type Answer = ();
}

impl AdminCommand for SetPassword {
    type Done = ();
    type Error = ChangeError;

    fn apply(self, authorised: Authorised) -> Applying<ChangeError, ()> {
        kafka::apply(authorised, AdminChange::SetPassword(self.user, self.password))
    }
}

pub(super) async fn set(call: Call, command: SetPassword) -> Result<(), Refused> {
    // Check the permission first, so that a denial has status 403 and every other failure has 409.
    call.session.cluster(AclOperation::Alter).map_err(Refused::denied)?;
    call.run(command).await.map_err(Refused::conflict)
}
