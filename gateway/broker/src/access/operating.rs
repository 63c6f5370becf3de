//! This module checks the permissions for operators' commands.
//!
//! These commands also concern topics that have been deleted, or that the organisation only witnesses. So only the
//! organisation's own ACLs decide, and partners' grants do not.

use super::{Authorised, CLUSTER, Session};
use std::sync::Arc;
use waybill_ledger::organisation::Verdict;
use waybill_ledger::organisation::{AclOperation, ResourceKind};
use waybill_ledger::state_machine::{Topic, described_by};
use waybill_node::lookup::{LookupError, Meant};
use waybill_node::names::{Naming, QUOTED_MAX};
use waybill_protocol::error::{Failure, Refusal};
use waybill_types::TopicId;

/// A topic of which this node has evidence. It may be deleted, or no longer shared with us.
#[derive(Clone, Debug)]
pub struct EvidenceTopic {
    /// The name by which the user's clients know the topic, or last knew it.
    pub name: String,
    /// The topic as it is now or, once it is deleted, as it was created.
    pub topic: Arc<Topic>,
}

impl EvidenceTopic {
    /// Gives a topic that a person has named the name by which clients know it, or last knew it.
    pub fn of(naming: &Naming, meant: Meant) -> Self {
        match meant {
            Meant::Current(named) => EvidenceTopic { name: named.name, topic: named.topic },
            Meant::Known(known) => {
                let topic = naming.ledgers.system().topic(known.topic.id).cloned();
                let topic = topic.unwrap_or_else(|| Arc::new(known.topic.clone()));
                EvidenceTopic { name: naming.names().last_name_of(&topic), topic }
            }
        }
    }
}

impl Session {
    /// Resolves a topic's name or id for a command that works on evidence, and checks `operation` against our own ACLs
    /// alone.
    ///
    /// This gives no access to any batch: [`disclose`](crate::exchange::disclose) decides on each batch separately.
    pub fn evidence_topic(&self, name: &str, operation: AclOperation) -> Result<Authorised<EvidenceTopic>, Failure> {
        let unknown =
            || Failure::new(Refusal::UnknownTopicOrPartition, format!("there is no topic '{name:.QUOTED_MAX$}'"));
        // A schema topic is hidden here: clients get schemas only through the topic that they describe.
        let meant = self.permitted_topic(name, operation)?.filter(|meant| described_by(&meant.topic().name).is_none());
        let EvidenceTopic { name, topic } = EvidenceTopic::of(&self.gate.naming, meant.ok_or_else(unknown)?);
        self.note_access(operation, &name);
        Ok(Authorised(EvidenceTopic { name, topic }))
    }

    /// Whether our own ACLs allow `operation` on a topic that may be gone. A refusal does not count as a denial.
    pub fn may_on_known(&self, topic: &Topic, operation: AclOperation) -> bool {
        self.may_under_last_name(operation, topic)
    }

    /// Checks `operation` on the topic that the ledgers know by this name or id.
    pub fn known_topic(&self, name: &str, operation: AclOperation) -> Result<(), Failure> {
        self.permitted_topic(name, operation).map(drop)
    }

    /// Checks `operation` on a name, and returns the topic that it means, if there is one.
    fn permitted_topic(&self, name: &str, operation: AclOperation) -> Result<Option<Meant>, Failure> {
        let meant = match self.look_up(name) {
            Ok(meant) => Some(meant),
            Err(LookupError::Unknown(_)) => None,
            Err(LookupError::Ambiguous(ambiguity)) => return Err(self.refuse_ambiguity(&ambiguity)),
        };
        let may = self.is_super_user()
            || match &meant {
                Some(Meant::Current(named)) => self.acls.may_use(operation, named),
                Some(Meant::Known(known)) => self.may_under_last_name(operation, &known.topic),
                None => self.acls.may(operation, ResourceKind::Topic, name),
            };
        if may { Ok(meant) } else { Err(self.denied(operation, ResourceKind::Topic, name)) }
    }

    /// Like [`Self::group`], with a reason in words.
    pub fn known_group(&self, name: &str, operation: AclOperation) -> Result<(), Failure> {
        let may = self.acls.may(operation, ResourceKind::Group, name);
        if may { Ok(()) } else { Err(self.denied(operation, ResourceKind::Group, name)) }
    }

    /// Whether a listing may show what concerns this topic.
    pub fn may_see_known(&self, id: TopicId) -> bool {
        let known = self.gate.ledgers.consensus.global().topic_by_id(id);
        known.is_none_or(|known| self.may_under_last_name(AclOperation::Describe, &known.topic))
    }

    /// Checks that the user may describe the cluster and every topic, including deleted ones.
    pub fn every_topic(&self) -> Result<(), Failure> {
        self.cluster(AclOperation::Describe)?;
        if self.sees_every_topic() {
            return Ok(());
        }
        let failure = self.denied(AclOperation::Describe, ResourceKind::Topic, "*");
        Err(Failure::new(
            failure.refusal,
            format!("this lists all topics, and {} may not Describe all", self.context.principal),
        ))
    }

    /// Whether the user may describe every topic, including deleted ones. A refusal does not count as a denial.
    pub fn sees_every_topic(&self) -> bool {
        // The empty name appears in no ACL, so it stands for every topic that no ACL names.
        let mut acls = self.gate.ledgers.organisation().acls();
        acls.retain(|acl| acl.resource == ResourceKind::Topic);
        acls.iter().map(|acl| acl.name.as_str()).chain([""]).all(|name| self.may_see(ResourceKind::Topic, name))
    }

    /// Checks that the user may act for the whole organisation. `what` names the action, and follows "may not" in the
    /// error message.
    pub fn super_user(&self, what: &str) -> Result<(), Failure> {
        if self.may_share() {
            return Ok(());
        }
        self.count_denial();
        self.note_refusal("cluster", CLUSTER, &format!("only super users may {what}"));
        let principal = &self.context.principal;
        let reason = format!("{principal} may not {what}: only super.users of the node's configuration may");
        Err(Failure::new(Refusal::ClusterDenied, reason))
    }

    fn denies(&self, operation: AclOperation, name: &str) -> bool {
        let verdict = self.gate.ledgers.organisation().decide(&self.acls.actor(), operation, ResourceKind::Topic, name);
        verdict == Verdict::Denied
    }

    fn may_under_last_name(&self, operation: AclOperation, topic: &Topic) -> bool {
        let names = self.names();
        let system = self.gate.ledgers.system();
        // No ACL names a schema topic, so check the topic that it describes.
        let topic = system.described_topic(topic).map_or(topic, |described| described);
        let last = names.last_name_of(topic);
        let qualified = topic.full_name().to_string();
        match names.find(&last) {
            Ok(named) => self.acls.may_use(operation, &named),
            // Rules that denied the topic under its plain name still apply when it has lost that name.
            Err(_) if !self.is_super_user() && self.denies(operation, &topic.name) => false,
            Err(_) => {
                let is_partners = topic.owner != self.gate.ledgers.org;
                let names = [&*last].into_iter().chain(is_partners.then_some(&*qualified));
                self.acls.may_as(operation, ResourceKind::Topic, names, Some(topic.id))
            }
        }
    }
}
