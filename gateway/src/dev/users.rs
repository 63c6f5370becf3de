//! Parses and creates the users that `waybill dev --user` names.

use super::DevError;

use waybill_ledger::organisation::{Answer, Command, ScramMechanism, SetCredential, UserChange, UserOutcome};
use waybill_node::ledgers::Ledgers;
use waybill_tasks::spawn_blocking;

/// A user to create at start-up, parsed from `ORG:NAME:PASSWORD`. The password may contain colons.
#[derive(Clone, PartialEq, Eq, derive_more::Debug)]
#[debug("User({name} at {organisation}, password not shown)")]
pub struct User {
    /// The user's organisation.
    pub organisation: String,
    /// The user's login name.
    pub name: String,
    password: String,
}

/// The argument is not `ORG:NAME:PASSWORD`. The message does not repeat it, as it may contain a password.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("--user takes ORG:NAME:PASSWORD, and none of them empty")]
pub struct NotAUser;

impl std::str::FromStr for User {
    type Err = NotAUser;

    fn from_str(text: &str) -> Result<Self, NotAUser> {
        let mut parts = text.splitn(3, ':').filter(|part| !part.is_empty());
        let (Some(organisation), Some(name), Some(password)) = (parts.next(), parts.next(), parts.next()) else {
            return Err(NotAUser);
        };
        Ok(User { organisation: organisation.into(), name: name.into(), password: password.into() })
    }
}

/// Writes the organisation's users to its ledger, for both SCRAM mechanisms and with fresh salts. Even with no users to
/// write, the ledger has caught up on return, so existing users can log in.
pub(super) async fn write(ledgers: &Ledgers, users: &[User]) -> Result<(), DevError> {
    let failed = |reason: String| DevError::Users { org: ledgers.org.clone(), reason };
    let own: Vec<User> = users.iter().filter(|user| user.organisation == ledgers.org.as_str()).cloned().collect();
    if own.iter().any(|user| waybill_auth::is_anonymous(&user.name)) {
        return Err(failed(waybill_auth::NO_LOGIN.into()));
    }
    let derived = spawn_blocking("log-in", move || own.iter().flat_map(changes).collect::<Result<Vec<_>, _>>());
    let changes = derived.await.map_err(|error| failed(error.to_string()))?;
    let changes = changes.map_err(|error| failed(error.to_string()))?;
    match ledgers.write_organisation(Command::AlterUsers(changes)).await {
        Ok(Answer::UsersAltered(outcomes)) if outcomes.iter().all(|outcome| *outcome == UserOutcome::Changed) => Ok(()),
        Ok(Answer::UsersAltered(_)) => Err(failed("a name is too long, or there are too many users".into())),
        Ok(other) => Err(failed(format!("{other:?}"))),
        Err(refusal) => Err(failed(format!("the organisation's ledger does not answer ({refusal:?})"))),
    }
}

fn changes(user: &User) -> impl Iterator<Item = Result<UserChange, waybill_auth::NoRandomness>> {
    ScramMechanism::ALL.into_iter().map(|mechanism| {
        let credential = waybill_auth::derive(mechanism, &user.password)?;
        Ok(UserChange::Set(SetCredential { user: user.name.clone(), mechanism, credential }))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_is_read_and_the_password_never_shown() {
        let user: User = "acme:alice:open:sesame".parse().unwrap();
        assert_eq!((&*user.organisation, &*user.name, &*user.password), ("acme", "alice", "open:sesame"));
        assert!(!format!("{user:?}").contains("sesame"));
        for refused in ["", "acme", "acme:alice", "acme:alice:", "acme::secret", ":alice:secret", "::"] {
            assert_eq!(refused.parse::<User>(), Err(NotAUser), "{refused}");
        }
        assert!(!NotAUser.to_string().contains("secret"));
    }
}
