//! `waybill s3 key`. Users manage their own access keys, and others' if they could change those users' passwords.

use super::Question;
use super::call::Call;
use crate::reply::Refused;
use axum::http::StatusCode;
use serde::{Deserialize, Serialize};
use waybill_broker::access::Session;
use waybill_broker::security::Principal;
use waybill_broker::security::access_keys::KeyError;
use waybill_ledger::organisation::AclOperation;
use waybill_ledger::organisation::access_keys::ANONYMOUS;

/// Makes a key.
#[derive(Serialize, Deserialize)]
pub struct Create {
    /// For whom, if not for the caller.
    pub user: Option<String>,
}

/// The only answer that has a secret.
#[derive(Serialize, Deserialize)]
pub struct Created {
    /// The key's id.
    pub id: String,
    /// Its secret.
    pub secret: String,
    /// Whose it is.
    pub user: String,
}

/// Lists keys, by user and age.
#[derive(Serialize, Deserialize)]
pub struct List {
    /// Whose, if not the caller's.
    pub user: Option<String>,
    /// Everybody's instead.
    pub all: bool,
}

/// A key in a list.
#[derive(Serialize, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
pub struct Listed {
    /// Whose it is.
    pub user: String,
    /// In milliseconds since 1970.
    pub created_ms: u64,
    /// Its id.
    pub id: String,
}

/// Removes a key. The answer is whose it was.
#[derive(Serialize, Deserialize)]
pub struct Revoke {
    /// Its id.
    pub id: String,
}

impl Question for Create {
    const PATH: &'static str = "/v1/keys/create";
    type Answer = Created;
}

impl Question for List {
    const PATH: &'static str = "/v1/keys/list";
    type Answer = Vec<Listed>;
}

impl Question for Revoke {
    const PATH: &'static str = "/v1/keys/revoke";
    type Answer = String;
}

pub(super) async fn create(Call { broker, session, .. }: Call, Create { user }: Create) -> Result<Created, Refused> {
    let by = &session.context.principal;
    let user = user.unwrap_or_else(|| by.user().to_owned());
    check_may_alter(&session, &user)?;
    if matches!(by, Principal::User(it) if !it.mechanism().uses_password())
        && check_cluster(&session, AclOperation::Alter).is_err()
    {
        let reason = "a key would outlast your token or certificate, so making one needs Alter on the cluster";
        return Err(Refused(StatusCode::FORBIDDEN, reason.into()));
    }
    let (id, secret) = broker.access_keys.create(&user).await?;
    tracing::info!(id, user, %by, "access key created");
    Ok(Created { id, secret, user })
}

pub(super) async fn list(Call { broker, session, .. }: Call, List { user, all }: List) -> Result<Vec<Listed>, Refused> {
    let own = session.context.principal.user();
    let user = user.as_deref().unwrap_or(own);
    if all || user != own {
        check_cluster(&session, AclOperation::Describe)?;
    }
    let _ = broker.ledgers.organisation_loaded().await;
    let list = broker.ledgers.organisation().access_keys();
    let keys = list.keys.iter().filter(|(_, key)| all || key.user == user);
    let mut keys: Vec<_> =
        keys.map(|(id, it)| Listed { user: it.user.clone(), created_ms: it.created_ms, id: id.clone() }).collect();
    keys.sort();
    Ok(keys)
}

pub(super) async fn revoke(Call { broker, session, .. }: Call, Revoke { id }: Revoke) -> Result<String, Refused> {
    let _ = broker.ledgers.organisation_loaded().await;
    let user = broker.access_keys.principal(&id)?.user().to_owned();
    check_may_alter(&session, &user)?;
    broker.access_keys.revoke(&id).await?;
    tracing::info!(id, user, by = %session.context.principal, "access key revoked");
    Ok(user)
}

fn check_may_alter(session: &Session, user: &str) -> Result<(), Refused> {
    if user == session.context.principal.user() || session.is_super_user() {
        return Ok(());
    }
    check_cluster(session, AclOperation::Alter)?;
    // ANONYMOUS is often a super user, and would pass as one that awaits its first password.
    if user == ANONYMOUS || !session.may_alter_user(user) {
        return Err(Refused(StatusCode::FORBIDDEN, format!("only super users manage the keys of User:{user}")));
    }
    Ok(())
}

fn check_cluster(session: &Session, operation: AclOperation) -> Result<(), Refused> {
    session.cluster(operation).map_err(|failure| Refused(StatusCode::FORBIDDEN, failure.reason.unwrap_or_default()))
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
