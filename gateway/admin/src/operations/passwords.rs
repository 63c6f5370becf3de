//! This module serves the request that `waybill password` sends.
//!
//! It needs the same permissions as Kafka's AlterUserScramCredentials.

use crate::dispatch::{Call, Question};
use crate::reply::Refused;
use serde::{Deserialize, Serialize};
use waybill_kafka::api::direct::{AdminChange, apply};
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

pub(super) async fn set(
    Call { broker, session, .. }: Call,
    SetPassword { user, password }: SetPassword,
) -> Result<(), Refused> {
    session.cluster(AclOperation::Alter).map_err(Refused::denied)?;
    apply(&broker, &session, AdminChange::SetPassword(user, password)).await.map_err(Refused::conflict)
}
