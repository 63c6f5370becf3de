//! This module resolves the topic names that people type into commands and pages.
//!
//! [`lookup::resolve`] decides what such a name means. The session remembers the result, so that the permission check
//! and the handler cannot mean different topics, and so that the answer can name the topic in full.

use super::{Authorised, Session};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use waybill_ledger::full_name::FullName;
use waybill_ledger::organisation::AclOperation;
use waybill_node::lookup::{self, Ambiguity, LookupError, Meant};
use waybill_node::names::NamedTopic;
use waybill_protocol::error::{Failure, Refusal};

/// The topic that each name of one request has meant.
#[derive(Default)]
pub(super) struct TypedNames(Mutex<BTreeMap<String, FullName>>);

impl Session {
    /// Marks the session as that of a command or a page, whose topic names a person has typed.
    pub fn with_typed_names(self) -> Self {
        Session { typed_names: Some(Arc::default()), ..self }
    }

    /// The topics that the request's names have meant so far.
    pub fn topics_meant(&self) -> BTreeSet<FullName> {
        self.typed_names.iter().flat_map(|typed| typed.0.lock().clone().into_values()).collect()
    }

    /// Finds the topic that a person means by a name or an id, without checking any permission. If the name is
    /// ambiguous, the error lists only the topics that the user may see.
    pub fn look_up(&self, name: &str) -> Result<Meant, LookupError> {
        let meant = lookup::resolve(&self.gate.naming, name).map_err(|mut error| {
            if let LookupError::Ambiguous(Ambiguity { topics, .. }) = &mut error {
                topics.retain(|known| self.may_on_known(&known.topic, AclOperation::Describe));
            }
            error
        })?;
        if let Some(typed_names) = &self.typed_names {
            typed_names.0.lock().insert(name.to_owned(), meant.topic().full_name());
        }
        Ok(meant)
    }

    /// Refuses a name that several partners' topics could mean, even if it means none of them to our clients.
    pub fn check_unambiguous(&self, name: &str) -> Result<(), Failure> {
        match self.look_up(name) {
            Err(LookupError::Ambiguous(ambiguity)) => Err(self.refuse_ambiguity(&ambiguity)),
            Ok(_) | Err(LookupError::Unknown(_)) => Ok(()),
        }
    }

    /// Resolves a name for a command that acts as a client, such as `topic consume`.
    pub(super) fn typed_topic(
        &self,
        typed_names: &TypedNames,
        name: &str,
        operation: AclOperation,
    ) -> Result<Authorised<NamedTopic>, Failure> {
        let names = self.names();
        let to_clients = names.find(name).ok().filter(NamedTopic::has_ledgers);
        let may_mislead = match (&to_clients, operation) {
            (Some(named), _) => lookup::is_open_to_other_partners(named),
            (None, AclOperation::Read) => true,
            (None, AclOperation::Create) => false,
            // A write would create a topic of our own, which would then answer for the partners' topics. Topics that
            // are not shared with us do not count, or any two organisations could keep us from using a name.
            (None, _) => !names.is_kept_for_us(name) && lookup::is_shared_by_several(&self.gate.naming, name),
        };
        // The check reads all topics, and a transfer resolves its name again for each piece.
        let is_checked = typed_names.0.lock().contains_key(name);
        if may_mislead && !is_checked {
            self.check_unambiguous(name)?;
        }
        let own = to_clients.is_none().then(|| lookup::own_by_full_name(&self.gate.naming, name)).flatten();
        let named = self.clients_topic(own.as_ref().map_or(name, |own| &own.name), operation)?;
        if named.has_ledgers() {
            typed_names.0.lock().insert(name.to_owned(), named.topic.full_name());
        }
        Ok(named)
    }

    /// Words the refusal of an ambiguous name. A user who may see none of its topics must not learn that they exist.
    pub(super) fn refuse_ambiguity(&self, ambiguity: &Ambiguity) -> Failure {
        if ambiguity.topics.is_empty() {
            return self.denied(AclOperation::Describe, super::ResourceKind::Topic, &ambiguity.name);
        }
        Failure::new(Refusal::InvalidRequest, ambiguity)
    }
}
