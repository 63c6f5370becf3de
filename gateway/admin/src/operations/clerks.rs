//! This module lists, adds and removes clerks, for `waybill clerk` and the web page.
//!
//! Without ACLs an ordinary user may do nearly everything. So the role is stored before the password, and a removed
//! clerk stays a clerk without partners: her open connections, and a sign-in through a provider, then give her nothing.

use crate::dispatch::{AdminCommand, Applying, Authorised, Call, CommandError, Question};
use crate::reply::Refused;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use waybill_broker::access::Session;
use waybill_broker::audit::Change;
use waybill_broker::broker::Broker;
use waybill_kafka::api::direct::{self, AdminChange, ChangeError};
use waybill_ledger::organisation::{self, AclOperation, Answer, Command, USER_NAME_BYTES_MAX};
use waybill_node::joining::terms;
use waybill_protocol::error::Failure;
use waybill_protocol::text::plain;
use waybill_types::OrgId;
use waybill_types::plural::enumerated;

/// Asks for the clerks, sorted by name.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct List {}

impl Question for List {
    type Answer = Vec<Clerk>;
}

/// A user who exchanges with chosen partners, and may do nothing else.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Clerk {
    /// The user's name.
    pub user: String,
    /// The user's partners. A removed clerk has none.
    pub partners: Vec<String>,
    /// Whether the user has a password.
    pub has_password: bool,
}

/// Changes a user's role as a clerk.
#[derive(Serialize, Deserialize)]
#[serde(tag = "action", rename_all = "kebab-case", deny_unknown_fields)]
pub enum SetClerk {
    /// Makes the user a clerk, or replaces a clerk's partners.
    Add {
        /// The user's name, without the prefix `User:`.
        user: String,
        /// The partners, which must be in the network or invited.
        partners: Vec<String>,
        /// The user's new password. With `None` any password stays as it is.
        password: Option<String>,
    },
    /// Takes all partners and the password from a clerk.
    Remove {
        /// The clerk's name.
        user: String,
    },
    /// Makes a clerk an ordinary user, to whom the ACLs apply.
    MakeOrdinary {
        /// The clerk's name.
        user: String,
    },
}

/// Why a clerk was not changed. The text is for the operator.
#[derive(Debug, thiserror::Error)]
pub enum ClerkError {
    /// The name cannot be a user's.
    #[error("a user's name must have 1 to {USER_NAME_BYTES_MAX} bytes")]
    InvalidName,
    /// The operator has given an empty password.
    #[error("the password is empty")]
    EmptyPassword,
    /// The operator has named no partner.
    #[error("a clerk needs at least one partner")]
    NoPartner,
    /// The operator has named an organisation that we do not know.
    #[error("there is no partner {0:?}, and none of that name is invited: see `waybill partner list`")]
    UnknownPartner(String),
    /// The role would have no effect.
    #[error("{0} is a super user, who may do everything: choose another name")]
    SuperUser(String),
    /// The operator has named themselves.
    #[error("you would lock yourself out: another administrator can make you a clerk")]
    Oneself,
    /// There is no such clerk.
    #[error("{0} is not a clerk: see `waybill clerk`")]
    NotAClerk(String),
    /// Under older rules, one of our nodes might treat the clerk as an ordinary user.
    #[error("clerks need rules 0.5, which the network does not follow yet: see `waybill network rules`")]
    RulesTooOld,
    /// The organisation's ledger has refused the role.
    #[error(transparent)]
    Refused(organisation::Refusal),
    /// The organisation's ledger did not answer. The change may still take effect.
    #[error("the organisation's ledger does not answer: start most of our nodes, and try again")]
    Unanswered,
    /// The role has changed, but the password has not.
    #[error("the role is changed, but the password is not: {0}")]
    Password(ChangeError),
}

impl Clerk {
    /// Returns all clerks, sorted by name.
    pub fn all(broker: &Broker) -> Vec<Self> {
        let organisation = broker.ledgers.organisation();
        let with_password = BTreeSet::from_iter(organisation.users().into_iter().map(|(user, _)| user));
        let clerks = organisation.clerks().into_iter().map(|(user, partners)| Clerk {
            has_password: with_password.contains(&user),
            partners: partners.iter().map(OrgId::to_string).collect(),
            user,
        });
        clerks.collect()
    }
}

impl Question for SetClerk {
    /// What has changed, in a sentence.
    type Answer = String;
}

impl SetClerk {
    /// Returns the user's name.
    pub fn user(&self) -> &str {
        let (Self::Add { user, .. } | Self::Remove { user } | Self::MakeOrdinary { user }) = self;
        user.strip_prefix("User:").unwrap_or(user)
    }
}

impl AdminCommand for SetClerk {
    type Done = String;
    type Error = ClerkError;

    fn authorise(&self, _: &Broker, session: &Session) -> Result<(), Failure> {
        session.cluster(AclOperation::Alter)
    }

    fn change(&self, _: &Broker) -> Option<Change> {
        Some(match self {
            Self::Add { partners, .. } => Change::new("clerk", "add", self.user()).with("partners", partners.clone()),
            Self::Remove { .. } => Change::new("clerk", "remove", self.user()),
            Self::MakeOrdinary { .. } => Change::new("clerk", "make-ordinary", self.user()),
        })
    }

    fn apply(self, Authorised { broker, session, .. }: Authorised) -> Applying<ClerkError> {
        Box::pin(async move {
            let user = self.user().to_owned();
            let shown = plain(&user);
            let organisation = broker.ledgers.organisation();
            let set_password = async |password| {
                let change = AdminChange::SetPassword(user.clone(), password);
                direct::apply(&broker, &session, change).await.map_err(ClerkError::Password)
            };
            match self {
                Self::Add { partners, password, .. } => {
                    check_new(&session, &user, password.as_deref())?;
                    let known = known_partners(&broker, &partners)?;
                    let names = enumerated(&known);
                    set_role(&broker, &user, Some(known)).await?;
                    if password.is_some() {
                        set_password(password).await?;
                    }
                    Ok(format!("{shown} is a clerk for {names}, and may do nothing else."))
                }
                _ if organisation.partners_of_clerk(&user).is_none() => Err(ClerkError::NotAClerk(shown)),
                Self::Remove { .. } => {
                    set_role(&broker, &user, Some(BTreeSet::new())).await?;
                    if organisation.users().iter().any(|(other, _)| *other == user) {
                        set_password(None).await?;
                    }
                    Ok(format!("{shown} has no partners and no password any more."))
                }
                Self::MakeOrdinary { .. } => {
                    set_role(&broker, &user, None).await?;
                    Ok(format!("{shown} is an ordinary user now, to whom the ACLs apply."))
                }
            }
        })
    }
}

pub(super) async fn list(call: Call, List {}: List) -> Result<Vec<Clerk>, Refused> {
    call.session.cluster(AclOperation::Describe).map_err(Refused::denied)?;
    Ok(Clerk::all(&call.broker))
}

pub(super) async fn set(call: Call, command: SetClerk) -> Result<String, Refused> {
    call.run(command).await.map_err(CommandError::into_conflict)
}

fn check_new(session: &Session, user: &str, password: Option<&str>) -> Result<(), ClerkError> {
    if !(1..=USER_NAME_BYTES_MAX).contains(&user.len()) {
        return Err(ClerkError::InvalidName);
    }
    if session.names_super_user(user) {
        return Err(ClerkError::SuperUser(plain(user)));
    }
    if session.context.principal.to_string() == format!("User:{user}") {
        return Err(ClerkError::Oneself);
    }
    if password == Some("") { Err(ClerkError::EmptyPassword) } else { Ok(()) }
}

/// Checks the partners' names, so that a typing mistake does not leave a clerk without work, or wait for a stranger.
fn known_partners(broker: &Broker, names: &[String]) -> Result<BTreeSet<OrgId>, ClerkError> {
    let ledgers = &broker.ledgers;
    let invited = terms::open_codes(ledgers, &broker.invitations);
    let is_known =
        |org: &OrgId| *org != ledgers.org && (ledgers.system().roster().has_known(org) || invited.contains_key(org));
    let known =
        |name: &String| OrgId::new(name).ok().filter(is_known).ok_or_else(|| ClerkError::UnknownPartner(name.clone()));
    if names.is_empty() { Err(ClerkError::NoPartner) } else { names.iter().map(known).collect() }
}

async fn set_role(broker: &Broker, user: &str, partners: Option<BTreeSet<OrgId>>) -> Result<(), ClerkError> {
    if !broker.ledgers.system().rules().know_clerks() {
        return Err(ClerkError::RulesTooOld);
    }
    match broker.ledgers.write_organisation(Command::Clerk((user.to_owned(), partners))).await {
        Ok(Answer::Refused(refusal)) => Err(ClerkError::Refused(refusal)),
        Ok(_) => Ok(()),
        Err(_) => Err(ClerkError::Unanswered),
    }
}
