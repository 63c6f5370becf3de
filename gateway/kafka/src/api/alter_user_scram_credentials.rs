//! This module serves AlterUserScramCredentials, version 0 (KIP-554).
//!
//! `kafka-configs` sends it to create, change and delete users. As in Kafka, deleting a user does not close that user's
//! connections.
//!
//! The client salts and hashes the password. The gateway derives the two SCRAM keys from the salted password, which it
//! does not store.

use kafka_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use kafka_protocol::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use kafka_protocol::messages::{AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse};
use kafka_protocol::protocol::StrBytes;
use std::collections::BTreeMap;
use waybill_auth::{Mechanism, NO_LOGIN, from_salted_password, is_anonymous};
use waybill_broker::access::Session;
use waybill_broker::audit::Change;
use waybill_broker::broker::Broker;
use waybill_ledger::organisation::{
    AclOperation, Answer, Command, DeleteCredential, SALT_BYTES_MAX, SCRAM_ITERATIONS_MAX, SCRAM_ITERATIONS_MIN,
    ScramMechanism, SetCredential, USER_NAME_BYTES_MAX, USERS_PER_COMMAND_MAX, UserChange, UserOutcome,
};
use waybill_node::ledgers::Ledgers;
use waybill_protocol::error::Refusal;

type Refused = (Refusal, &'static str);

/// One user's changes, or why they are refused.
type Wanted = Result<Vec<UserChange>, Refused>;

/// Applies the valid changes, atomically per user: one invalid change, or two for the same mechanism, leave that user
/// unchanged. (Kafka 4 brokers refuse two mechanisms in one request, but KIP-554 and the tools' manual allow it.)
pub async fn handle(
    session: &Session,
    Broker { ledgers, logins, .. }: &Broker,
    request: AlterUserScramCredentialsRequest,
) -> AlterUserScramCredentialsResponse {
    let permitted = session.cluster(AclOperation::Alter);
    // Normally a client on the node's own machine may set a super user's first password. That exception is off if users
    // can log in with a token or a certificate: such a super user may never have a password, so setting one would be a
    // way to take over the account.
    let is_first_free = !logins.has_users_without_passwords();
    let prefix = logins.provider.as_ref().map(|provider| &*provider.settings.prefix).filter(|it| !it.is_empty());
    let is_providers = |user: &str| prefix.is_some_and(|prefix| user.starts_with(prefix));
    let mut wanted: BTreeMap<String, Wanted> = BTreeMap::new();
    let deletions = request.deletions.into_iter().map(|wanted| (wanted.name.to_string(), deletion(&wanted)));
    let upsertions = request.upsertions.into_iter().map(|wanted| (wanted.name.to_string(), upsertion(wanted)));
    for (user, change) in deletions.chain(upsertions) {
        add(wanted.entry(user).or_insert_with(|| Ok(Vec::new())), change);
    }
    let mut outcomes: BTreeMap<String, Result<(), Refused>> = BTreeMap::new();
    let mut accepted = Vec::new();
    for (user, changes) in wanted {
        match changes {
            Ok(_) if permitted.is_err() => {
                outcomes.insert(user, Err((Refusal::ClusterDenied, "the organisation's ACLs do not allow it")));
            }
            Ok(_) if session.may_alter_user(&user, is_first_free).is_err() => {
                outcomes
                    .insert(user, Err((Refusal::ClusterDenied, "only super users change how a super user logs in")));
            }
            Ok(_)
                if is_providers(&user) && session.super_user("give a password to a user of the provider").is_err() =>
            {
                let reason = "this name belongs to the identity provider, so only super users can give it a password";
                outcomes.insert(user, Err((Refusal::ClusterDenied, reason)));
            }
            Ok(changes) => accepted.push(changes),
            Err(refused) => drop(outcomes.insert(user, Err(refused))),
        }
    }
    for changes in commands(accepted) {
        let begun: Vec<_> = changes.iter().map(|it| session.begin(described(it))).collect();
        for ((user, outcome), begun) in write(ledgers, changes).await.into_iter().zip(begun) {
            let known = outcomes.entry(user).or_insert(Ok(()));
            *known = known.and(begun.end(outcome));
        }
    }
    let results = outcomes.into_iter().map(|(user, outcome)| result(user, outcome));
    AlterUserScramCredentialsResponse::default().with_results(results.collect())
}

fn add(wanted: &mut Wanted, change: Result<UserChange, Refused>) {
    let twice = (Refusal::DuplicateUser, "A user credential cannot be altered twice in the same request");
    match (wanted.as_mut(), change) {
        (Err(_), _) => {}
        (Ok(changes), Ok(change)) if changes.iter().all(|other| mechanism(other) != mechanism(&change)) => {
            changes.push(change);
        }
        (Ok(_), Ok(_)) => *wanted = Err(twice),
        (Ok(_), Err(refused)) => *wanted = Err(refused),
    }
}

fn mechanism(change: &UserChange) -> ScramMechanism {
    match change {
        UserChange::Set(set) => set.mechanism,
        UserChange::Delete(delete) => delete.mechanism,
    }
}

fn described(change: &UserChange) -> Change {
    let action = if matches!(change, UserChange::Set(_)) { "set-password" } else { "delete-password" };
    Change::new("user", action, format!("User:{}", change.user()))
        .with("mechanism", Mechanism::Scram(mechanism(change)).name())
}

/// Groups changes into ledger commands. A user's changes stay in one command, since a command is atomic.
fn commands(accepted: Vec<Vec<UserChange>>) -> Vec<Vec<UserChange>> {
    /// A user has at most one change per mechanism.
    const USERS_AT_A_TIME: usize = USERS_PER_COMMAND_MAX / ScramMechanism::ALL.len();
    accepted.chunks(USERS_AT_A_TIME).map(<[_]>::concat).collect()
}

async fn write(ledgers: &Ledgers, changes: Vec<UserChange>) -> Vec<(String, Result<(), Refused>)> {
    let users: Vec<String> = changes.iter().map(|change| change.user().to_string()).collect();
    let failed = match ledgers.write_organisation(Command::AlterUsers(changes)).await {
        Ok(Answer::UsersAltered(outcomes)) if outcomes.len() == users.len() => {
            return users.into_iter().zip(outcomes.into_iter().map(of)).collect();
        }
        Ok(answer) => {
            tracing::error!(?answer, "the organisation's ledger did not alter the users");
            (Refusal::Internal, "see the node's log")
        }
        Err(refusal) => (refusal, "the organisation's ledger does not answer"),
    };
    users.into_iter().map(|user| (user, Err(failed))).collect()
}

fn deletion(wanted: &ScramCredentialDeletion) -> Result<UserChange, Refused> {
    let mechanism = check(&wanted.name, wanted.mechanism)?;
    Ok(UserChange::Delete(DeleteCredential { user: wanted.name.to_string(), mechanism }))
}

fn upsertion(wanted: ScramCredentialUpsertion) -> Result<UserChange, Refused> {
    let mechanism = check(&wanted.name, wanted.mechanism)?;
    let unacceptable = |reason| Err((Refusal::UnacceptableCredential, reason));
    if is_anonymous(&wanted.name) {
        return unacceptable(NO_LOGIN);
    }
    let iterations = match u32::try_from(wanted.iterations).unwrap_or_default() {
        ..SCRAM_ITERATIONS_MIN => return unacceptable("Too few iterations"),
        iterations if iterations > SCRAM_ITERATIONS_MAX => return unacceptable("Too many iterations"),
        iterations => iterations,
    };
    if !(1..=SALT_BYTES_MAX).contains(&wanted.salt.len()) {
        return unacceptable("The salt is empty or too long");
    }
    if wanted.salted_password.len() != mechanism.key_bytes() {
        return unacceptable("The salted password's length does not match the mechanism's hash");
    }
    let credential = from_salted_password(mechanism, wanted.salt, iterations, &wanted.salted_password);
    Ok(UserChange::Set(SetCredential { user: wanted.name.to_string(), mechanism, credential }))
}

fn check(user: &str, mechanism: i8) -> Result<ScramMechanism, Refused> {
    if user.is_empty() {
        return Err((Refusal::UnacceptableCredential, "Username must not be empty"));
    }
    // Such a user could never log in with PLAIN or SCRAM.
    if user.len() > USER_NAME_BYTES_MAX || user.contains('\0') {
        return Err((Refusal::UnacceptableCredential, "Username is too long or contains a NUL"));
    }
    ScramMechanism::from_number(mechanism).ok_or((Refusal::UnsupportedMechanism, "Unknown SCRAM mechanism"))
}

fn of(outcome: UserOutcome) -> Result<(), Refused> {
    match outcome {
        UserOutcome::Changed => Ok(()),
        UserOutcome::NotFound => {
            Err((Refusal::UnknownCredential, "Attempt to delete a user credential that does not exist"))
        }
        UserOutcome::Unacceptable => Err((Refusal::UnacceptableCredential, "The credential is out of bounds")),
        UserOutcome::TooManyUsers => Err((Refusal::LimitReached, "The organisation has reached its limit of users")),
    }
}

fn result(user: String, outcome: Result<(), Refused>) -> AlterUserScramCredentialsResult {
    let (code, reason) = outcome.map_or_else(|(refusal, reason)| (refusal.code(), Some(reason)), |()| (0, None));
    AlterUserScramCredentialsResult::default()
        .with_user(StrBytes::from_string(user))
        .with_error_code(code)
        .with_error_message(reason.map(StrBytes::from_static_str))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn delete(user: &str, mechanism: ScramMechanism) -> UserChange {
        UserChange::Delete(DeleteCredential { user: user.into(), mechanism })
    }

    #[test]
    fn no_user_is_divided_between_two_commands() {
        let both = |user: usize| ScramMechanism::ALL.map(|mechanism| delete(&user.to_string(), mechanism)).to_vec();
        let accepted: Vec<_> =
            std::iter::once(vec![delete("a", ScramMechanism::Sha256)]).chain((0..1_200).map(both)).collect();
        let commands = commands(accepted.clone());
        assert_eq!(commands.concat(), accepted.concat());
        for pair in commands.windows(2) {
            assert_ne!(pair[0].last().map(UserChange::user), pair[1].first().map(UserChange::user));
        }
        assert!(commands.iter().all(|changes| changes.len() <= USERS_PER_COMMAND_MAX));
    }
}
