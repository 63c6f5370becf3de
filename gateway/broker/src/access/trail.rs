//! This module writes the gate's logins, denials, accesses and changes to the [audit log](crate::audit).

use super::{Gate, Session};
use crate::audit::{Change, ChangeInProgress, Door, Entry, Event, Level, Noted, Outcome, Who};
use serde_json::{Map, Value};
use std::borrow::Cow;
use std::net::IpAddr;
use std::sync::Arc;
use waybill_auth::{Authenticated, Mechanism, OnLogin, Users};
use waybill_ledger::organisation::{AclOperation, ResourceKind};

/// The outcome of a login.
#[derive(Clone, Copy, Debug)]
pub enum Login<'a> {
    /// The user with this name has logged in.
    Done(&'a str),
    /// A login with a password has failed for this name.
    WrongPassword(&'a str),
    /// The login has failed in any other way. Neither field may contain a secret, because both are logged.
    Refused {
        /// Whose login it was, if that is known.
        user: Option<&'a str>,
        /// Why it has failed.
        reason: &'a str,
    },
}

impl<'a> Login<'a> {
    /// Builds the outcome from the name that the client claimed, if any, and either the authenticated user or the
    /// reason for the failure.
    pub fn of(mechanism: Mechanism, claimed: Option<&'a str>, outcome: Result<&'a Authenticated, &'a str>) -> Self {
        match (outcome, claimed) {
            (Ok(authenticated), _) => Login::Done(authenticated.user()),
            (Err(_), Some(name)) if mechanism.uses_password() => Login::WrongPassword(name),
            (Err(reason), user) => Login::Refused { user, reason },
        }
    }
}

/// What the audit log needs to know about the request that a session serves.
#[derive(Clone)]
pub(super) struct Trail {
    pub door: Door,
    request: Cow<'static, str>,
    noted: Arc<Noted>,
    /// The change that the request is attempting, which is logged as the details of each denial.
    attempt: Option<Arc<Map<String, Value>>>,
}

impl Trail {
    pub fn new(door: Door, request: Cow<'static, str>) -> Self {
        Trail { door, request, noted: Arc::default(), attempt: None }
    }
}

impl Gate {
    /// Returns the callback that writes logins at Kafka listeners to the audit log.
    pub(crate) fn login_noter(self: &Arc<Self>) -> OnLogin {
        let gate = self.clone();
        Box::new(move |attempt| {
            let (name, login) = match attempt.mechanism {
                Some(mechanism) => (mechanism.name(), Login::of(mechanism, attempt.claimed, attempt.outcome)),
                None => ("", Login::Refused { user: None, reason: attempt.outcome.err().unwrap_or_default() }),
            };
            gate.note_login(Door::Kafka, attempt.client.ip(), name, login);
        })
    }

    /// Writes a login to the audit log, whichever interface it came through.
    pub fn note_login(&self, door: Door, address: IpAddr, mechanism: &str, login: Login<'_>) {
        let exists = |user| Users::has(self.ledgers.organisation(), user);
        let (user, outcome, reason) = match login {
            Login::Done(user) => (Some(user), Outcome::Done, ""),
            Login::WrongPassword(user) if exists(user) => {
                (Some(user), Outcome::Failed, "the password is wrong, or is not accepted here")
            }
            Login::WrongPassword(_) => (None, Outcome::Failed, "no such user"),
            Login::Refused { user, reason } => (user, Outcome::Failed, reason),
        };
        let who = Who { user: user.map(Into::into), address, door, request: "".into(), client: Default::default() };
        let entry = Entry { action: mechanism, outcome: Some(outcome), reason, ..Entry::new(&who, Event::Login) };
        self.audit.fold(&entry, None);
    }
}

impl Session {
    /// Begins the audit record of a change or an export that has been authorised.
    /// `session.begin(change).end(work.await)` writes a line even if the work is cancelled.
    pub fn begin(&self, change: Change) -> ChangeInProgress {
        ChangeInProgress::new(self.gate.audit.clone(), self.who(), change)
    }

    /// Returns a copy of this session whose denials say in the audit log that `change` was attempted.
    pub fn attempting(&self, change: &Change) -> Session {
        let mut session = self.clone();
        session.trail.attempt = Some(Arc::new(change.to_attempt()));
        session
    }

    /// Writes a refusal that no ACL caused to the audit log.
    pub fn note_refusal(&self, resource: &'static str, name: &str, reason: &str) {
        let who = self.who();
        self.note(&Entry { resource, name, reason, ..Entry::new(&who, Event::Denied) });
    }

    /// Writes a denial to the audit log. An empty `reason` means that the ACLs denied the operation.
    pub(super) fn note_denial(&self, operation: AclOperation, resource: ResourceKind, name: &str, reason: &str) {
        let resource = match resource {
            ResourceKind::Topic => "topic",
            ResourceKind::Group => "group",
            ResourceKind::TransactionalId => "transactional-id",
            _ => "cluster",
        };
        let who = self.who();
        let action = &format!("{operation:?}");
        self.note(&Entry { resource, action, name, reason, ..Entry::new(&who, Event::Denied) });
    }

    /// Whether the audit log counts each access to a topic.
    pub fn counts_access(&self) -> bool {
        self.gate.audit.has(Level::Access)
    }

    pub(super) fn note_access(&self, operation: AclOperation, topic: &str) {
        let action = match operation {
            _ if !self.counts_access() => return,
            AclOperation::Read => "Read",
            AclOperation::Write => "Write",
            _ => return,
        };
        self.note(&Entry { resource: "topic", action, name: topic, ..Entry::new(&self.who(), Event::Access) });
    }

    pub(super) fn note_request(&self) {
        if self.gate.audit.has(Level::Requests) {
            self.gate.audit.fold(&Entry::new(&self.who(), Event::Request), None);
        }
    }

    fn note(&self, entry: &Entry<'_>) {
        self.gate.audit.fold(&Entry { details: self.trail.attempt.as_deref(), ..*entry }, Some(&self.trail.noted));
    }

    fn who(&self) -> Who {
        let context = &self.context;
        let Trail { door, request, .. } = &self.trail;
        let user = (!self.is_operator()).then(|| context.principal.shared_name());
        Who {
            user,
            address: context.address.ip(),
            door: *door,
            request: request.clone(),
            client: context.client_id.clone(),
        }
    }
}
