//! This module logs changes and exports. Each gets one line when it ends, whether it succeeds, fails or is cancelled.

use super::Audit;
use super::line::{Entry, Event, Line, Outcome, Who};
use serde_json::{Map, Value, json};
use std::error::Error;
use std::sync::Arc;
use waybill_auth::access_keys::KeyError;
use waybill_protocol::error::{Failure, Refusal};

/// A description of what a user is about to change or export. It must not contain a secret, a payload or a file's name.
#[derive(Clone, Debug)]
pub struct Change {
    event: Event,
    resource: &'static str,
    action: &'static str,
    name: String,
    details: Map<String, Value>,
}

impl Change {
    /// Describes a change, such as `("topic", "create", "orders")`. Each pair of `resource` and `action` has a row in
    /// `docs/reference/audit-log.md`.
    pub fn new(resource: &'static str, action: &'static str, name: impl Into<String>) -> Self {
        Change { event: Event::Change, resource, action, name: name.into(), details: Map::new() }
    }

    /// Describes an export, by which content leaves the node other than through a consumer.
    pub fn export(resource: &'static str, action: &'static str, name: impl Into<String>) -> Self {
        Change { event: Event::Export, ..Change::new(resource, action, name) }
    }

    /// Adds a detail, unless it is null.
    pub fn with(mut self, key: &'static str, value: impl Into<Value>) -> Self {
        self.add(key, value.into());
        self
    }

    fn add(&mut self, key: &'static str, value: Value) {
        self.details.extend((!value.is_null()).then(|| (key.to_owned(), value)));
    }

    /// Returns this change in the form in which it appears in the details of a denial.
    pub(crate) fn to_attempt(&self) -> Map<String, Value> {
        let Change { resource, action, name, details, .. } = self;
        let attempt = json!({"resource": resource, "action": action, "name": name, "details": details});
        Map::from_iter([("attempt".to_owned(), attempt)])
    }

    /// Adds the settings that the resource has afterwards.
    pub fn with_settings(self, settings: &[(String, String)]) -> Self {
        self.with("settings", settings.iter().cloned().collect::<Value>())
    }
}

/// A change that is under way. If this is dropped, the line says that the outcome is unknown.
#[must_use = "`end` tells the log what became of the change"]
pub struct ChangeInProgress {
    audit: Arc<Audit>,
    who: Who,
    change: Change,
    outcome: Outcome,
    reason: String,
}

impl ChangeInProgress {
    pub(crate) fn new(audit: Arc<Audit>, who: Who, change: Change) -> Self {
        ChangeInProgress { audit, who, change, outcome: Outcome::Unknown, reason: String::new() }
    }

    /// Adds a detail that was not known before.
    pub fn add(&mut self, key: &'static str, value: impl Into<Value>) {
        self.change.add(key, value.into());
    }

    /// Writes the line, and passes the result on.
    pub fn end<T, E: Explain>(self, result: Result<T, E>) -> Result<T, E> {
        self.end_with(result.as_ref().err().map(Explain::explain));
        result
    }

    /// Like [`Self::end`], for an error whose text is the reason.
    pub fn end_with_result<T, E: Error>(self, result: Result<T, E>) -> Result<T, E> {
        self.end_with(result.as_ref().err().map(ToString::to_string));
        result
    }

    /// Writes the line. The change counts as failed if `reason` is given.
    pub fn end_with(mut self, reason: Option<String>) {
        (self.outcome, self.reason) = reason.map_or((Outcome::Done, String::new()), |it| (Outcome::Failed, it));
    }
}

impl Drop for ChangeInProgress {
    fn drop(&mut self) {
        let Change { event, resource, action, name, details } = &self.change;
        let details = Some(details);
        let outcome = Some(self.outcome);
        let reason = &*self.reason;
        let entry = Entry { who: &self.who, event: *event, resource, action, name, details, outcome, reason };
        match self.outcome {
            // Repeated failures are only counted, because many applications try to create their topics at each start.
            Outcome::Failed => self.audit.fold(&entry, None),
            Outcome::Done | Outcome::Unknown => self.audit.write(&Line::of(&entry)),
        }
    }
}

/// An error that can say why a change has failed.
pub trait Explain {
    /// Returns the reason in words, for the audit log.
    fn explain(&self) -> String;
}

impl Explain for String {
    fn explain(&self) -> String {
        self.clone()
    }
}

impl Explain for KeyError {
    fn explain(&self) -> String {
        self.to_string()
    }
}

impl Explain for Refusal {
    fn explain(&self) -> String {
        format!("{self:?}")
    }
}

impl Explain for Failure {
    fn explain(&self) -> String {
        self.reason.clone().unwrap_or_else(|| self.refusal.explain())
    }
}

impl<S: AsRef<str>> Explain for (Refusal, S) {
    fn explain(&self) -> String {
        self.1.as_ref().to_owned()
    }
}
