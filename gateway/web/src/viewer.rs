//! Decides what the person in front of the page may see and change.
//!
//! For a signed-in user, the gate that authorises Kafka requests decides. Pages ask at every refresh what to leave out,
//! so they use the checks that do not count as denials.

use super::local_time::LocalZone;
use super::sessions::SignedIn;
use axum::http::request::Parts;
use std::collections::BTreeSet;
use std::fmt::Display;
use std::net::SocketAddr;
use std::sync::Arc;
use waybill_admin::operations::alerts;
use waybill_auth::Principal;
use waybill_broker::access::{Acls, CLUSTER, EvidenceTopic, Session};
use waybill_broker::audit::Door;
use waybill_broker::broker::Broker;
use waybill_broker::files::FileError;
use waybill_broker::session::Context;
use waybill_ledger::organisation::alerts::Alert;
use waybill_ledger::organisation::{AclOperation, ResourceKind};
use waybill_node::lookup::{self, LookupError, Meant};
use waybill_node::names::{NamedTopic, Naming};
use waybill_types::{OrgId, TopicId};

pub(crate) struct Viewer {
    naming: Naming,
    /// The signed-in user, or `None` on the read-only page of the HTTP port. An operator there sees everything but
    /// records and files, and can change nothing.
    user: Option<User>,
    pub zone: LocalZone,
}

struct User {
    session: Session,
    acls: Acls,
    token: String,
}

impl Viewer {
    pub fn operator(naming: Naming, head: &Parts) -> Self {
        Viewer { naming, user: None, zone: LocalZone::of(&head.headers) }
    }

    pub fn user(broker: &Broker, signed_in: &SignedIn, address: SocketAddr, head: &Parts) -> Self {
        let principal = Principal::User(signed_in.user.clone());
        let acls = Acls::of(broker.gate.clone(), &principal, address.ip());
        let request = format!("{} {}", head.method, head.uri.path());
        let session = Session::new(broker.gate.clone(), Context::outside(principal, address, ""), Door::Web, request);
        let session = session.with_typed_names();
        let user = User { session, acls, token: signed_in.token.clone() };
        Viewer { naming: broker.naming.clone(), user: Some(user), zone: LocalZone::of(&head.headers) }
    }

    /// Returns the viewer's partners, or `None` if the viewer is not a clerk.
    pub fn partners_of_clerk(&self) -> Option<Arc<BTreeSet<OrgId>>> {
        self.user.as_ref()?.session.partners_of_clerk()
    }

    pub fn is_clerk(&self) -> bool {
        self.partners_of_clerk().is_some()
    }

    /// Chooses the words for a failure. A clerk gets `plain`, since she knows nothing of Kafka and cannot act on the
    /// details. Those go to the node's log, where her administrator finds them, so they must not name a file.
    pub fn explain(&self, plain: &str, details: impl Display) -> String {
        if !self.is_clerk() {
            return details.to_string();
        }
        tracing::info!(user = ?self.principal().map(Principal::user), %details, "a clerk's request has failed");
        plain.to_owned()
    }

    /// Says in a clause why a transfer has failed.
    pub fn explain_file(&self, error: &FileError) -> String {
        match error {
            FileError::NoTopic(_) | FileError::NotOfFiles(_) | FileError::Denied(_) => {
                self.explain("you may not do this. Ask your administrator", error)
            }
            FileError::Unavailable(_) => {
                self.explain("this is not possible at the moment. Try again later, or tell your administrator", error)
            }
            _ => error.to_string(),
        }
    }

    /// Whether a listing may show what concerns this topic, which may be gone.
    pub fn sees_known(&self, id: TopicId) -> bool {
        self.user.as_ref().is_none_or(|user| user.session.may_see_known(id))
    }

    pub fn principal(&self) -> Option<&Principal> {
        self.user.as_ref().map(|user| &user.session.context.principal)
    }

    /// The token that forms carry.
    pub fn token(&self) -> &str {
        self.user.as_ref().map_or("", |user| &user.token)
    }

    /// The topics with ledgers that the viewer may describe, in no order.
    pub fn topics(&self) -> Vec<NamedTopic> {
        let visible = self.naming.names().all().into_iter().filter(|topic| self.sees(topic));
        visible.map(|topic| lookup::listed_for_people(&self.naming, topic)).collect()
    }

    /// Gives a partner's topic its full name. A plain name that serves for reading may not lead there for a write.
    pub fn with_full_name(&self, named: NamedTopic) -> NamedTopic {
        if named.topic.owner == self.naming.ledgers.org {
            return named;
        }
        let in_full = self.naming.names().find(&named.topic.full_name().to_string());
        in_full.into_iter().find(|found| found.topic.id == named.topic.id).unwrap_or(named)
    }

    /// Finds a topic by name. A topic that the viewer may not describe looks like one that does not exist.
    pub fn topic(&self, name: &str) -> Result<NamedTopic, String> {
        self.look_up(name)?.current().ok_or_else(|| unknown(name))
    }

    /// Like [`topic`](Self::topic), but also finds a topic that is deleted or no longer shared. Only the evidence of
    /// such a topic may be shown.
    pub fn evidence_topic(&self, name: &str) -> Result<EvidenceTopic, String> {
        Ok(EvidenceTopic::of(&self.naming, self.look_up(name)?))
    }

    fn look_up(&self, name: &str) -> Result<Meant, String> {
        let session = self.user.as_ref().map(|user| &user.session);
        match session.map_or_else(|| lookup::resolve(&self.naming, name), |session| session.look_up(name)) {
            Err(LookupError::Ambiguous(ambiguity)) if !ambiguity.topics.is_empty() => Err(format!("{ambiguity}.")),
            meant => {
                let may = session.is_none_or(|session| session.known_topic(name, AclOperation::Describe).is_ok());
                meant.into_iter().find(|_| may).ok_or_else(|| unknown(name))
            }
        }
    }

    /// The topics that clients can no longer use, in which the organisation has sent or signed for something. The
    /// newest comes first.
    pub fn former_topics(&self) -> impl Iterator<Item = EvidenceTopic> {
        let visible = lookup::former(&self.naming).filter(|known| self.sees_known(known.topic.id));
        visible
            .map(|known| EvidenceTopic { name: self.naming.name_of(known.topic.id), topic: known.topic.clone().into() })
    }

    /// Checks that the viewer may read content that the organisation has sent or signed for. That needs `Read` by our
    /// own ACLs, but no grant.
    pub fn may_read_evidence(&self, topic: &EvidenceTopic) -> Result<&Session, String> {
        let session =
            &self.user.as_ref().ok_or("Records and files are shown only to users who have signed in.")?.session;
        let refusal = || format!("{} needs the permission Read on {}.", session.context.principal, topic.name);
        session.may_on_known(&topic.topic, AclOperation::Read).then_some(session).ok_or_else(refusal)
    }

    pub fn topic_by_id(&self, id: TopicId) -> Option<NamedTopic> {
        // For an unknown id, `find_by_id` would search all topics.
        self.naming.ledgers.system().topic(id)?;
        let found = self.naming.names().find_by_id(id).filter(|topic| self.sees(topic));
        found.map(|topic| lookup::listed_for_people(&self.naming, topic))
    }

    /// Returns the name under which lists show a topic, if the viewer may see the topic.
    pub fn usual_name(&self, name: &str) -> Option<String> {
        let names = self.naming.names();
        names.find(name).ok().filter(|topic| self.sees(topic)).map(|named| names.last_name_of(&named.topic))
    }

    fn sees(&self, topic: &NamedTopic) -> bool {
        topic.has_ledgers() && self.user.as_ref().is_none_or(|user| user.acls.may_use(AclOperation::Describe, topic))
    }

    /// Grants, ACLs, requests, nodes and alerts need `Describe` on the cluster, as DescribeAcls does.
    pub fn sees_cluster(&self) -> Result<(), String> {
        self.user.as_ref().map_or(Ok(()), |user| user.on_cluster(AclOperation::Describe))
    }

    /// Checks that the viewer may read a topic's records, or the names of its files. Both need `Read`.
    pub fn may_read(&self, topic: &NamedTopic) -> Result<&Session, String> {
        let session =
            &self.user.as_ref().ok_or("Records and files are shown only to users who have signed in.")?.session;
        let refusal = || format!("{} needs the permission Read on {}.", session.context.principal, topic.name);
        session.may_read(topic).then_some(session).ok_or_else(refusal)
    }

    /// Checks that the viewer may see the file log. `Read` by our own ACLs is enough, since an organisation that may
    /// only write still sees its own files there.
    pub fn may_see_file_log(&self, topic: &NamedTopic) -> Result<&Session, String> {
        match &self.user {
            Some(user) if user.acls.may_use(AclOperation::Read, topic) => Ok(&user.session),
            _ => self.may_read(topic),
        }
    }

    /// Whether to offer writing a file to one of our sinks again.
    pub fn may_rewrite_files(&self, topic: &NamedTopic) -> bool {
        self.user.as_ref().is_some_and(|user| user.acls.may_use(AclOperation::Alter, topic))
    }

    /// Whether to offer a change of one of our own topics.
    pub fn may_change(&self, topic: &NamedTopic, operation: AclOperation) -> bool {
        topic.topic.owner == self.naming.ledgers.org && self.session().is_ok_and(|it| it.may_use(topic, operation))
    }

    pub fn sees_settings(&self, topic: &NamedTopic) -> bool {
        self.user.as_ref().is_none_or(|user| user.acls.may_use(AclOperation::DescribeConfigs, topic))
    }

    pub fn may_change_group(&self, name: &str, operation: AclOperation) -> bool {
        self.session().is_ok_and(|session| session.operations(ResourceKind::Group, name, &[operation]) != 0)
    }

    /// Passwords and ACLs need `Alter` on the cluster.
    pub fn may_change_users(&self) -> bool {
        self.user.as_ref().is_some_and(|user| user.on_cluster(AclOperation::Alter).is_ok() || user.session.may_share())
    }

    /// Whether the viewer may see a group, by the same rule as for OffsetFetch.
    pub fn sees_group(&self, name: &str) -> bool {
        self.user.as_ref().is_none_or(|user| user.session.may_see(ResourceKind::Group, name))
    }

    pub fn sees_alert(&self, alert: &Alert) -> bool {
        self.user.as_ref().is_none_or(|user| alerts::is_visible(&user.session, alert))
    }

    pub fn may_mark_expected(&self, alert: &Alert) -> bool {
        self.user.as_ref().is_some_and(|user| {
            let is_other = !alerts::is_about(&user.session, alert);
            user.on_cluster(AclOperation::Alter).is_ok() && (is_other || user.session.is_super_user())
        })
    }

    /// Checks that the viewer may decide for partners, by the same rule as for changing ACLs with an `Org:` principal.
    pub fn may_decide_for_partners(&self) -> Result<&Principal, String> {
        let session = &self.signed_in()?.session;
        let principal = &session.context.principal;
        let refusal = || format!("{principal} may not change what partners may do: only the node's super.users may.");
        session.may_share().then_some(principal).ok_or_else(refusal)
    }

    /// Releasing or rejecting a quarantined batch needs `Alter` on its topic.
    pub fn may_decide_batches(&self, topic: &NamedTopic) -> bool {
        self.user.as_ref().is_some_and(|user| user.acls.may_use(AclOperation::Alter, topic))
    }

    /// Returns the session with which commands are executed, or an error on the read-only page.
    pub fn session(&self) -> Result<&Session, String> {
        self.signed_in().map(|user| &user.session)
    }

    /// Tells the audit log that a whole page or a download was refused.
    pub fn note_refusal(&self, resource: &'static str, name: &str, reason: &str) {
        self.user.iter().for_each(|user| user.session.note_refusal(resource, name, reason));
    }

    fn signed_in(&self) -> Result<&User, String> {
        self.user.as_ref().ok_or_else(|| "This page is read-only.".into())
    }
}

fn unknown(name: &str) -> String {
    format!("There is no topic “{name}” that you may see.")
}

impl User {
    fn on_cluster(&self, operation: AclOperation) -> Result<(), String> {
        match self.session.operations(ResourceKind::Cluster, CLUSTER, &[operation]) {
            0 => Err(format!("{} needs the permission {operation:?} on the cluster.", self.session.context.principal)),
            _ => Ok(()),
        }
    }
}
