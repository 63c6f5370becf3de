//! This module serves the requests that `waybill s3 key` sends.
//!
//! Users manage their own access keys. They may also manage the keys of any user whose password they could change.

use crate::dispatch::{Call, Question};
use crate::reply::Refused;
use axum::http::StatusCode;
use serde::{Deserialize, Serialize};
use waybill_auth::Principal;
use waybill_auth::access_keys::KeyError;
use waybill_broker::access::Session;
use waybill_broker::audit::Change;
use waybill_ledger::organisation::AclOperation;
use waybill_ledger::organisation::access_keys::ANONYMOUS;

/// Makes a key.
#[derive(Serialize, Deserialize)]
pub struct Create {
    /// The user who gets the key, or `None` for the caller.
    pub user: Option<String>,
}

/// A new access key. No other answer contains a key's secret.
#[derive(Serialize, Deserialize)]
pub struct Created {
    /// The key's id.
    pub id: String,
    /// The key's secret.
    pub secret: String,
    /// The user who owns the key.
    pub user: String,
}

/// Lists keys, by user and age.
#[derive(Serialize, Deserialize)]
pub struct List {
    /// The user whose keys are listed, or `None` for the caller.
    pub user: Option<String>,
    /// Whether to list the keys of all users instead.
    pub all: bool,
}

/// A key in a list.
#[derive(Serialize, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
pub struct Listed {
    /// The user who owns the key.
    pub user: String,
    /// When the key was created, in milliseconds since 1970.
    pub created_ms: u64,
    /// The key's id.
    pub id: String,
}

/// Removes a key. The answer is the user who owned it.
#[derive(Serialize, Deserialize)]
pub struct Revoke {
    /// The key's id.
    pub id: String,
}

impl Question for Create {
    type Answer = Created;
}

impl Question for List {
    type Answer = Vec<Listed>;
}

impl Question for Revoke {
    type Answer = String;
}

pub(super) async fn create(Call { broker, session, .. }: Call, Create { user }: Create) -> Result<Created, Refused> {
    let by = &session.context.principal;
    let user = user.unwrap_or_else(|| by.user().to_owned());
    check_may_alter(&session, &user)?;
    if matches!(by, Principal::User(it) if !it.mechanism().uses_password())
        && session.cluster(AclOperation::Alter).is_err()
    {
        let reason = "an access key would outlast your token or certificate, so making one needs Alter on the cluster";
        return Err(Refused(StatusCode::FORBIDDEN, reason.into()));
    }
    let mut begun = session.begin(Change::new("user", "create-key", format!("User:{user}")));
    let created = broker.access_keys.create(&user).await;
    begun.add("id", created.as_ref().ok().map(|(id, _)| id.clone()));
    let (id, secret) = begun.end(created)?;
    tracing::info!(id, user, %by, "access key created");
    Ok(Created { id, secret, user })
}

pub(super) async fn list(Call { broker, session, .. }: Call, List { user, all }: List) -> Result<Vec<Listed>, Refused> {
    let own = session.context.principal.user();
    let user = user.as_deref().unwrap_or(own);
    if all || user != own {
        session.cluster(AclOperation::Describe).map_err(Refused::denied)?;
    }
    // A node that has not caught up would list keys that are revoked, and leave out new ones.
    broker.ledgers.organisation_loaded().await.map_err(|_| {
        Refused(
            StatusCode::SERVICE_UNAVAILABLE,
            "too few of the organisation's nodes answer: see `waybill status`".into(),
        )
    })?;
    let list = broker.ledgers.organisation().access_keys();
    let keys = list.keys.iter().filter(|(_, key)| all || key.user == user);
    let mut keys: Vec<_> =
        keys.map(|(id, it)| Listed { user: it.user.clone(), created_ms: it.created_ms, id: id.clone() }).collect();
    keys.sort();
    let is_known = || user == own || broker.ledgers.organisation().users().iter().any(|(known, _)| known == user);
    if keys.is_empty() && !all && !is_known() {
        return Err(Refused::not_found(format!("there is no user {user:?} with a password or a key")));
    }
    Ok(keys)
}

pub(super) async fn revoke(Call { broker, session, .. }: Call, Revoke { id }: Revoke) -> Result<String, Refused> {
    let _ = broker.ledgers.organisation_loaded().await;
    let user = broker.access_keys.principal(&id)?.user().to_owned();
    check_may_alter(&session, &user)?;
    let begun = session.begin(Change::new("user", "revoke-key", format!("User:{user}")).with("id", &*id));
    begun.end(broker.access_keys.revoke(&id).await)?;
    tracing::info!(id, user, by = %session.context.principal, "access key revoked");
    Ok(user)
}

fn check_may_alter(session: &Session, user: &str) -> Result<(), Refused> {
    if user == session.context.principal.user() || session.is_super_user() {
        return Ok(());
    }
    session.cluster(AclOperation::Alter).map_err(Refused::denied)?;
    let reason = format!("only super users manage the access keys of User:{user}");
    if user == ANONYMOUS {
        session.note_refusal("user", &format!("User:{user}"), &reason);
        return Err(Refused::forbidden(reason));
    }
    session.may_alter_user(user, false).map_err(|_| Refused::forbidden(reason))
}

impl From<KeyError> for Refused {
    fn from(error: KeyError) -> Self {
        let status = match error {
            KeyError::Unknown | KeyError::NoUser => StatusCode::NOT_FOUND,
            KeyError::TooMany | KeyError::OldRules => StatusCode::CONFLICT,
            KeyError::Unavailable(_) => StatusCode::SERVICE_UNAVAILABLE,
        };
        Refused(status, error.to_string())
    }
}
