//! This module authorises every request.
//!
//! A request goes through a [`Session`], which turns the names in it into an [`Authorised`] topic, group or cluster.
//! Every operation on such a resource requires that type, so a handler cannot forget the check.
//!
//! | question | who decides |
//! |---|---|
//! | which topic is meant | [`waybill_node::names`] |
//! | what may this user do | a clerk's role, or ACLs as in Kafka ([`Permissions`] has the defaults) |
//! | what may this organisation do with a partner's topic | the owner's grants on the system ledger |
//!
//! Each batch is checked again when it is served, against its partition's own configuration.
//!
//! Checks that return a `Result` write their denials to the audit log. Checks that return a `bool` log nothing, because
//! they only decide what a listing shows.

mod acls;
mod clerks;
mod operating;
pub mod rules;
mod stopped;
mod trail;
mod typed_names;

pub use acls::Acls;
pub use clerks::Parties;
pub(crate) use clerks::departed_readers;
pub use operating::EvidenceTopic;
pub use stopped::StoppedReaders;
pub use trail::Login;

use crate::audit::{Audit, Door};
use crate::session::Context;
use dashmap::DashMap;
use kafka_protocol::messages::{GroupId, TransactionalId};
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::ops::Deref;
use std::sync::Arc;
use stopped::RefusedReaders;
use tokio::time::Instant;
use trail::Trail;
use typed_names::TypedNames;
use waybill_auth::Principal;
use waybill_ledger::organisation::{AclOperation, NameTarget, ResourceKind};
use waybill_node::acceptance;
use waybill_node::ledgers::Ledgers;
use waybill_node::log_limiter::LogLimiter;
use waybill_node::names::{NamedTopic, Names, Naming, QUOTED_MAX, UnresolvedName, Use};
use waybill_node::policy::{self, NewTopic};
use waybill_observe::detector::{Detection, Signal};
use waybill_protocol::error::{Failure, Refusal};
use waybill_types::access::PartnerOperation;
use waybill_types::{OrgId, TopicId};

/// Kafka's name for the cluster in ACLs.
pub const CLUSTER: &str = "kafka-cluster";

/// The limit on cached names of topic ids. Above it the cache is cleared.
const NAMES_BY_ID_MAX: usize = 100_000;

/// A resource that this client may use. Only a [`Session`] can create one.
#[derive(Clone, Debug)]
pub struct Authorised<T>(T);

impl<T> Deref for Authorised<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

/// Authorisation settings that apply alongside the organisation's ACLs.
#[derive(Clone, Debug)]
pub struct Permissions {
    /// Kafka's `super.users`. They may do everything, and only they may change partners' permissions.
    pub super_users: Vec<String>,
    /// Whether everyone may change ACLs and partners' permissions, as in `waybill dev`.
    pub anyone_shares: bool,
    /// Kafka's `allow.everyone.if.no.acl.found`. Unlike in Kafka it is on by default, so that networks without ACLs
    /// keep working.
    pub allow_without_acl: bool,
}

impl Default for Permissions {
    fn default() -> Self {
        Permissions { super_users: Vec::new(), anyone_shares: false, allow_without_acl: true }
    }
}

/// The authorisation state that all sessions of a node share.
pub struct Gate {
    ledgers: Ledgers,
    naming: Naming,
    permissions: Permissions,
    detection: Arc<Detection>,
    audit: Arc<Audit>,
    /// Limits logging of refused writes to partners' topics, by topic name.
    unwritable: LogLimiter<String>,
    /// Caches the name under which clients last used each topic id. A miss may scan all topics.
    names_by_id: DashMap<uuid::Uuid, String>,
    refused_readers: RefusedReaders,
}

impl Gate {
    /// Creates the gate, which reports clients' actions and denials to `detection` and `audit`.
    pub fn new(naming: Naming, permissions: Permissions, detection: Arc<Detection>, audit: Arc<Audit>) -> Self {
        let ledgers = naming.ledgers.clone();
        let unwritable = LogLimiter::default();
        let names_by_id = DashMap::new();
        let refused_readers = RefusedReaders::default();
        Gate { ledgers, naming, permissions, detection, audit, unwritable, names_by_id, refused_readers }
    }
}

/// The authorisation context of one request.
#[derive(Clone)]
pub struct Session {
    /// The request's header and connection details.
    pub context: Context,
    gate: Arc<Gate>,
    acls: Acls,
    trail: Trail,
    /// What the request's names have turned out to mean, if a person has typed them.
    typed_names: Option<Arc<TypedNames>>,
    /// Whether the request is a consumer's fetch.
    is_reading: bool,
    /// Whether partners' deleted topics appear as empty ones.
    shows_deleted: bool,
}

impl Session {
    /// Creates the session for one request, which the audit log calls `request`.
    pub fn new(gate: Arc<Gate>, context: Context, door: Door, request: impl Into<Cow<'static, str>>) -> Self {
        let acls = Acls::of(gate.clone(), &context.principal, context.address.ip());
        let trail = Trail::new(door, request.into());
        let session =
            Session { context, gate, acls, trail, typed_names: None, is_reading: false, shows_deleted: false };
        session.note_request();
        session
    }

    /// Creates the session for a request to the HTTP port. The session may do everything, because that port admits
    /// requests by their address.
    pub fn of_operator(gate: Arc<Gate>, address: SocketAddr, request: String) -> Self {
        let session = Session::new(gate, Context::outside(Principal::Anonymous, address, ""), Door::Http, request);
        Session { acls: session.acls.unlimited(), ..session }
    }

    /// Whether this session was created by [`Self::of_operator`], and so belongs to no user.
    pub fn is_operator(&self) -> bool {
        self.trail.door == Door::Http && self.context.principal == Principal::Anonymous
    }

    /// Whether the client goes to a partition's new leader when it is told to. Commands stay with their node.
    pub fn follows_leaders(&self) -> bool {
        self.trail.door == Door::Kafka
    }

    /// Makes partners' deleted topics appear as empty ones in this request.
    pub fn showing_deleted(self) -> Self {
        Session { shows_deleted: true, ..self }
    }

    /// A snapshot of what topic names mean to this organisation's clients.
    pub fn names(&self) -> Names<'_> {
        self.gate.naming.names().showing_deleted(self.shows_deleted)
    }

    /// Tells the detector of something that the user has done.
    pub fn count(&self, topic: Option<TopicId>, signal: Signal, amount: u64) {
        if !self.is_operator() {
            self.detection().count(&self.context.principal, topic, signal, amount);
        }
    }

    /// Returns the detector, for counting signals that are not attributed to the user.
    pub fn detection(&self) -> &Arc<Detection> {
        &self.gate.detection
    }

    /// Whether this organisation stores payloads. A pure witness neither reads nor writes.
    pub fn trades(&self) -> bool {
        self.gate.ledgers.trades
    }

    /// Whether the user may do everything.
    pub fn is_super_user(&self) -> bool {
        self.acls.is_super_user()
    }

    /// Returns the user's partners, or `None` if the user is not a clerk.
    pub fn partners_of_clerk(&self) -> Option<Arc<BTreeSet<OrgId>>> {
        self.acls.partners_of_clerk()
    }

    /// Whether the client may unbind a name whose partner topic is deleted or no longer shared.
    pub fn may_free(&self, name: &str) -> bool {
        let ledgers = &self.gate.ledgers;
        let target = ledgers.organisation().meaning(name);
        target.as_ref().and_then(NameTarget::topic).is_some_and(|bound| bound.owner != ledgers.org)
            && self.names().find(name).is_err()
            && self.acls.may(AclOperation::Delete, ResourceKind::Topic, name)
    }

    /// Resolves a topic name, and checks that the client may perform `operation` on it.
    pub fn topic(&self, name: &str, operation: AclOperation) -> Result<Authorised<NamedTopic>, Failure> {
        match &self.typed_names {
            Some(typed_names) => self.typed_topic(typed_names, name, operation),
            None => self.clients_topic(name, operation),
        }
    }

    fn clients_topic(&self, name: &str, operation: AclOperation) -> Result<Authorised<NamedTopic>, Failure> {
        let found = self.names().find_for(name, Use::from(operation));
        let may = match &found {
            Ok(topic) => self.acls.may_use(operation, topic),
            Err(_) => self.acls.may(operation, ResourceKind::Topic, name),
        };
        if !may {
            return Err(self.denied(operation, ResourceKind::Topic, name));
        }
        let admitted = match found {
            Ok(topic) => self.admit(topic, operation),
            Err(unresolved) => {
                let failure = self.gate.naming.refuse(name, unresolved);
                if failure.refusal == Refusal::TopicDenied {
                    self.note_denial(
                        operation,
                        ResourceKind::Topic,
                        name,
                        failure.reason.as_deref().unwrap_or_default(),
                    );
                }
                Err(failure)
            }
        };
        if self.is_reading && admitted.is_err() {
            self.note_stopped(name);
        }
        admitted
    }

    /// Accepts the partner whose topic has this full name, if the ACLs let the client read or write it.
    pub async fn accept_by_use(&self, name: &str) -> Result<(), Failure> {
        let Some(topic) = self.names().unanswered(name) else { return Ok(()) };
        let may =
            |operation| [name, &topic.name].into_iter().any(|name| self.acls.may(operation, ResourceKind::Topic, name));
        if self.may_see(ResourceKind::Topic, name) && (may(AclOperation::Read) || may(AclOperation::Write)) {
            Box::pin(acceptance::on_use(&self.gate.naming, name)).await?;
        }
        Ok(())
    }

    /// Like `topic`, for a topic id.
    pub fn topic_by_id(&self, id: uuid::Uuid, operation: AclOperation) -> Result<Authorised<NamedTopic>, Failure> {
        let topic = self.names().find_by_id(TopicId(*id.as_bytes())).ok_or(Refusal::UnknownTopicId)?;
        if !self.acls.may_use(operation, &topic) {
            self.note_denial(operation, ResourceKind::Topic, &topic.name, "");
            // A client that may not see a topic gets the same error as if it did not exist.
            return Err(Refusal::UnknownTopicId.into());
        }
        self.admit(topic, operation)
    }

    /// Returns the topic with this id, if a listing may show it to the client.
    pub fn visible_topic(&self, id: TopicId) -> Option<Authorised<NamedTopic>> {
        self.names().find_by_id(id).filter(|topic| self.may_use(topic, AclOperation::Describe)).map(Authorised)
    }

    /// Returns the topic that has `name` as one of its names, if a listing may show it to the client.
    pub fn visible_name(&self, name: &str) -> Option<Authorised<NamedTopic>> {
        self.names().find(name).ok().filter(|topic| self.may_use(topic, AclOperation::Describe)).map(Authorised)
    }

    /// Resolves a topic in Produce or Fetch, whose newer versions send an id instead of a name. A denial is reported as
    /// it would be by name.
    pub fn topic_by_name_or_id(
        &self,
        name: &str,
        id: uuid::Uuid,
        operation: AclOperation,
    ) -> Result<Authorised<NamedTopic>, Failure> {
        if id.is_nil() {
            return self.topic(name, operation);
        }
        let remembered = &self.gate.names_by_id;
        let shown = TopicId(id.into_bytes());
        if let Some(name) = remembered.get(&id) {
            match self.topic(&name, operation) {
                Ok(topic) if topic.id() == shown => return Ok(topic),
                // The name may have come to mean another topic.
                Err(failure) => match self.names().find(&name) {
                    Ok(topic) if topic.id() != shown => {}
                    Err(UnresolvedName::Unknown) => {}
                    _ => return Err(failure),
                },
                Ok(_) => {}
            }
        }
        let topic = self.names().find_by_shown_id(shown).ok_or(Refusal::UnknownTopicId)?;
        if remembered.len() >= NAMES_BY_ID_MAX {
            remembered.clear();
        }
        remembered.insert(id, topic.name.clone());
        self.topic(&topic.name, operation)
    }

    /// Every topic on which the client may perform `operation`.
    pub fn topics(&self, operation: AclOperation) -> Vec<Authorised<NamedTopic>> {
        self.names().all().into_iter().filter(|topic| self.may_use(topic, operation)).map(Authorised).collect()
    }

    /// Checks that the client may erase from a topic. Like deleting records, that needs `Delete`.
    pub fn may_erase(&self, topic: &NamedTopic) -> Result<(), Failure> {
        self.check_own_acls(topic, AclOperation::Delete)
    }

    /// Checks the organisation's ACLs, whatever the topic's owner allows.
    pub fn check_own_acls(&self, topic: &NamedTopic, operation: AclOperation) -> Result<(), Failure> {
        let may = self.acls.may_use(operation, topic);
        if may { Ok(()) } else { Err(self.denied(operation, ResourceKind::Topic, &topic.name)) }
    }

    /// Whether [`Self::topic`] would let the client read. A refusal does not count as a denial.
    pub fn may_read(&self, topic: &NamedTopic) -> bool {
        self.may_use(topic, AclOperation::Read)
    }

    /// Whether both our ACLs and the topic's owner allow `operation`. A refusal does not count as a denial.
    pub fn may_use(&self, topic: &NamedTopic, operation: AclOperation) -> bool {
        self.acls.may_use(operation, topic) && self.among_partners(topic, operation).is_ok()
    }

    /// Finishes a check that has passed the ACLs: checks what the topic's owner allows, and notes the access or the
    /// denial in the audit log.
    fn admit(&self, topic: NamedTopic, operation: AclOperation) -> Result<Authorised<NamedTopic>, Failure> {
        let name = &topic.name;
        let owner = &topic.topic.owner;
        let Err(failure) = self.among_partners(&topic, operation) else {
            self.note_access(operation, name);
            return Ok(Authorised(topic));
        };
        self.note_denial(operation, ResourceKind::Topic, name, failure.reason.as_deref().unwrap_or_default());
        if operation == AclOperation::Write
            && *owner != self.gate.ledgers.org
            && self.gate.unwritable.due(name.clone(), Instant::now()).is_some()
        {
            tracing::warn!(topic = %name, %owner, "a client may not write to a partner's topic: for one of your own, run \
                `waybill access reserve {name}`");
        }
        Err(failure)
    }

    /// Checks an operation on a partner's topic against what its owner allows.
    fn among_partners(&self, topic: &NamedTopic, operation: AclOperation) -> Result<(), Failure> {
        if !matches!(operation, AclOperation::Describe | AclOperation::DescribeConfigs | AclOperation::Read) {
            topic.check_not_events()?;
        }
        let org = &self.gate.ledgers.org;
        let owner = &topic.topic.owner;
        if owner == org {
            return Ok(());
        }
        let now_ms = self.gate.ledgers.access_ms();
        let allows = |operation| topic.topic.allows(org, operation, now_ms);
        let denied = |what: &str| {
            let reason = format!("topic '{}' belongs to {owner}, which does not let {org} {what}", topic.name);
            Err(Failure::new(Refusal::TopicDenied, reason))
        };
        match operation {
            AclOperation::Describe | AclOperation::DescribeConfigs => Ok(()),
            AclOperation::Read if allows(PartnerOperation::Read) => Ok(()),
            AclOperation::Read => denied("read it"),
            AclOperation::Write if allows(PartnerOperation::Write) => Ok(()),
            AclOperation::Write => denied("write to it: for a topic of your own, see `waybill access reserve`"),
            // Deleting a partner's topic only unbinds its name.
            AclOperation::Delete if topic.is_bound() => Ok(()),
            _ => denied("change it"),
        }
    }

    /// Checks that the new topic's name is valid and that the client may create it.
    pub fn new_topic(&self, new: NewTopic) -> Result<Authorised<NewTopic>, Failure> {
        policy::check_name(&new.name)?;
        let may = self.acls.may(AclOperation::Create, ResourceKind::Cluster, CLUSTER)
            || self.acls.may(AclOperation::Create, ResourceKind::Topic, &new.name);
        if may { Ok(Authorised(new)) } else { Err(self.denied(AclOperation::Create, ResourceKind::Topic, &new.name)) }
    }

    /// Checks that the client may perform `operation` on a consumer group.
    pub fn group(&self, group: &GroupId, operation: AclOperation) -> Result<Authorised<GroupId>, Refusal> {
        Ok(self.known_group(group, operation).map(|()| Authorised(group.clone()))?)
    }

    /// Checks that the client may perform `operation` on a transactional id.
    pub fn txn_id(
        &self,
        id: &TransactionalId,
        operation: AclOperation,
    ) -> Result<Authorised<TransactionalId>, Refusal> {
        let may = self.acls.may(operation, ResourceKind::TransactionalId, id);
        if may {
            Ok(Authorised(id.clone()))
        } else {
            Err(self.denied(operation, ResourceKind::TransactionalId, id).refusal)
        }
    }

    /// Checks that the client may perform `operation` on the organisation's cluster.
    pub fn cluster(&self, operation: AclOperation) -> Result<(), Failure> {
        let may = self.acls.may(operation, ResourceKind::Cluster, CLUSTER);
        if may { Ok(()) } else { Err(self.denied(operation, ResourceKind::Cluster, CLUSTER)) }
    }

    /// Whether a listing may show a resource. What it leaves out does not count as a denial.
    pub fn may_see(&self, resource: ResourceKind, name: &str) -> bool {
        self.acls.may(AclOperation::Describe, resource, name)
    }

    /// Checks that the client may produce idempotently. That needs `IdempotentWrite`, or permission to write to some
    /// topic (KIP-679).
    pub fn may_be_idempotent(&self) -> Result<(), Failure> {
        /// No topic has this name. Kafka uses the same trick to ask whether topics without ACLs are writable.
        const SOME_TOPIC: &str = "";
        let organisation = self.gate.ledgers.organisation();
        let may = self.acls.may(AclOperation::IdempotentWrite, ResourceKind::Cluster, CLUSTER)
            || self.acls.may(AclOperation::Write, ResourceKind::Topic, SOME_TOPIC)
            || self.partners_of_clerk().is_some_and(|partners| !partners.is_empty())
            || organisation.allows_any(&self.acls.actor(), AclOperation::Write, ResourceKind::Topic);
        if may { Ok(()) } else { Err(self.denied(AclOperation::IdempotentWrite, ResourceKind::Cluster, CLUSTER)) }
    }

    /// Whether the client may change the organisation's ACLs.
    pub fn may_alter_rules(&self) -> Result<(), Failure> {
        // Without super users, no one could undo a rule that locks everyone out.
        if self.shares_as_anyone() { Ok(()) } else { self.cluster(AclOperation::Alter) }
    }

    /// Checks that the client may change this user's credentials. Changing a super user's password would amount to
    /// being one.
    pub fn may_alter_user(&self, name: &str, is_first_free: bool) -> Result<(), Failure> {
        let is_super_user = self.names_super_user(name);
        // The first password may be exempt, so that the operator who sets up the node can create it.
        let is_first_free = is_first_free && self.context.is_own_machine();
        let has_password = || self.gate.ledgers.organisation().users().iter().any(|(user, _)| user == name);
        if self.is_super_user() || !is_super_user || is_first_free && !has_password() {
            return Ok(());
        }
        let reason = "only super users change how a super user logs in";
        self.note_refusal("user", &format!("User:{name}"), reason);
        Err(Failure::new(Refusal::ClusterDenied, reason))
    }

    /// Whether the user with this name, which need not be the client, is a super user.
    pub fn names_super_user(&self, name: &str) -> bool {
        self.gate.permissions.super_users.iter().any(|user| user.strip_prefix("User:") == Some(name))
    }

    /// What [`Self::may_change_grants`] decides, without counting a denial.
    pub fn may_share(&self) -> bool {
        self.shares_as_anyone() || self.is_super_user()
    }

    fn shares_as_anyone(&self) -> bool {
        self.gate.permissions.anyone_shares && self.partners_of_clerk().is_none()
    }

    /// Only super users change what partners may do.
    pub fn may_change_grants(&self) -> Result<(), Failure> {
        self.super_user("change what partners may do")
    }

    fn denied(&self, operation: AclOperation, resource: ResourceKind, name: &str) -> Failure {
        self.count_denial();
        self.note_denial(operation, resource, name, "");
        let (refusal, what) = match resource {
            ResourceKind::Topic => (Refusal::TopicDenied, format!("topic '{name:.QUOTED_MAX$}'")),
            ResourceKind::Group => (Refusal::GroupDenied, format!("group '{name:.QUOTED_MAX$}'")),
            ResourceKind::TransactionalId => (Refusal::TxnIdDenied, format!("transactional id '{name:.QUOTED_MAX$}'")),
            _ => (Refusal::ClusterDenied, "the cluster".to_owned()),
        };
        let principal = &self.context.principal;
        let host = self.context.address.ip().to_canonical();
        let is_unnamed = self.trail.door == Door::Command && *principal == Principal::Anonymous;
        let remedy = if is_unnamed { ": log in with --command-config" } else { "" };
        let by = if self.partners_of_clerk().is_some() { "as a clerk" } else { "by the organisation's ACLs" };
        Failure::new(refusal, format!("{principal} from {host} may not {operation:?} {what}, {by}{remedy}"))
    }

    fn count_denial(&self) {
        self.count(None, Signal::DeniedRequests, 1);
    }

    /// The client's authorised operations on a resource, as the bit field of KIP-430.
    pub fn operations(&self, resource: ResourceKind, name: &str, all: &[AclOperation]) -> i32 {
        let allowed = all.iter().filter(|operation| self.acls.may(**operation, resource, name));
        allowed.fold(0, |bits, operation| bits | 1 << operation.code())
    }
}
