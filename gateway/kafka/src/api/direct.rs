//! This module makes the changes of Kafka's admin tools on behalf of the web page and commands.
//!
//! Each change runs the handler of the matching Kafka request, so it needs the same permissions, passes the same checks
//! and writes the same line to the audit log. [`records`] does likewise for producing and consuming.

mod positions;
pub mod records;

pub use positions::{Adjustment, InvalidPosition, Located, Position};

use super::create_acls::TIMEOUT;
use super::{
    alter_configs, alter_user_scram_credentials, create_partitions, create_topics, delete_groups, find_coordinator,
    offsets,
};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::{
    AlterUserScramCredentialsRequest, DeleteGroupsRequest, GroupId, OffsetCommitRequest, TopicName,
};
use std::collections::BTreeMap;
use tokio::time::Instant;
use waybill_auth::salt_anew;
use waybill_broker::access::Session;
use waybill_broker::access::rules::Rule;
use waybill_broker::audit::Change;
use waybill_broker::broker::Broker;
use waybill_broker::exchange::deliver::Isolation;
use waybill_ledger::organisation::{Acl, AclOperation, SCRAM_ITERATIONS_MIN, ScramMechanism};
use waybill_node::coordination::CoordinatorState;
use waybill_node::listener::Address;
use waybill_node::names::{Use, is_own_state};
use waybill_node::policy::NewTopic;
use waybill_observe::detector::Signal;
use waybill_protocol::error::{Failure, Refusal};
use waybill_tasks::{BoxFuture, blocking};
use waybill_types::{LedgerId, Offset};

/// A change that one of Kafka's tools would ask for. The first field names what is changed.
pub enum AdminChange {
    /// Creates a topic. Any assignment of replicas in it is ignored, and the replicas are placed as usual.
    CreateTopic(NewTopic),
    /// Changes several of a topic's settings in one step. A value of `None` restores the default.
    ConfigureTopic(String, Vec<(String, Option<String>)>),
    /// Adds partitions to a topic. The number is the total that the topic has afterwards.
    AddPartitions(String, i32),
    /// Deletes a topic with all its records.
    DeleteTopic(String),
    /// Deletes a group that has no members.
    DeleteGroup(String),
    /// Sets a user's password for both SCRAM mechanisms. Without a password, the user is deleted.
    SetPassword(String, Option<String>),
    /// Creates an ACL for a user or, if the principal begins with `Org:`, a grant for a partner.
    CreateAcl(Acl),
    /// Deletes the ACL that equals this one. It is not treated as a filter.
    DeleteAcl(Acl),
}

/// A request to move a group's offsets in one topic.
pub struct OffsetReset {
    /// The group, which must have no members.
    pub group: String,
    /// The topic's name, as the session's clients know it.
    pub topic: String,
    /// The only partition to reset, or `None` for all of them.
    pub partition: Option<i32>,
    /// Where the group is to continue.
    pub to: Position,
    /// An offset for each of some partitions. If there are any, they replace `partition` and `to`.
    pub offsets: BTreeMap<i32, Offset>,
    /// Whether the group must be a share group, and is created as one if it does not exist.
    pub is_share_group: bool,
}

/// Why a change was not made.
#[derive(Debug, thiserror::Error)]
#[error("{reason}")]
pub struct ChangeError {
    /// What kind of failure it is.
    pub refusal: Refusal,
    /// An explanation for the operator. It is present even where Kafka's response would have only a code.
    reason: String,
}

/// Makes the change, if the session is permitted to.
pub fn apply<'a>(
    broker: &'a Broker,
    session: &'a Session,
    change: AdminChange,
) -> BoxFuture<'a, Result<(), ChangeError>> {
    Box::pin(async move { dispatch(broker, session, change).await.map_err(|failure| explained(broker, failure)) })
}

/// Returns where a reset of its offsets would put a group in each partition. If `is_applied` is true, it also
/// moves the group there.
pub fn reset<'a>(
    broker: &'a Broker,
    session: &'a Session,
    reset: OffsetReset,
    is_applied: bool,
) -> BoxFuture<'a, Result<Vec<Located>, ChangeError>> {
    let resetting = reset_offsets(broker, session, reset, is_applied);
    Box::pin(async move { resetting.await.map_err(|failure| explained(broker, failure)) })
}

/// Returns the address of the groups' coordinator on the session's listener, or `None` if this node is the coordinator.
/// Groups can be changed only there.
pub fn coordinator<'a>(
    broker: &'a Broker,
    session: &'a Session,
) -> BoxFuture<'a, Result<Option<Address>, ChangeError>> {
    Box::pin(async move {
        let elected = find_coordinator::elected(&broker.ledgers, &broker.groups, &session.context.listener);
        let elected = tokio::time::timeout(find_coordinator::ELECTION_TIMEOUT, elected).await.ok().flatten();
        let (node, address) = elected.ok_or_else(|| explained(broker, Refusal::CoordinatorUnavailable.into()))?;
        Ok((node != broker.ledgers.node).then_some(address))
    })
}

fn explained(broker: &Broker, Failure { refusal, reason }: Failure) -> ChangeError {
    ChangeError { refusal, reason: reason.unwrap_or_else(|| meaning(broker, refusal.kafka())) }
}

async fn dispatch(broker: &Broker, session: &Session, change: AdminChange) -> Result<(), Failure> {
    let topics = &broker.topics;
    match change {
        AdminChange::CreateTopic(NewTopic { name, partitions, replication_factor, settings, .. }) => {
            // CreateTopics binds a name that a partner has granted, which would settle an ambiguous one by chance.
            let wanted = Use::Create { is_state: is_own_state(&name, &settings) };
            if session.names().check_free(&name, wanted).is_err() {
                session.check_unambiguous(&name)?;
            }
            let configs = settings.into_iter().map(|(name, value)| {
                CreatableTopicConfig::default().with_name(name.into()).with_value(Some(value.into()))
            });
            let topic = CreatableTopic::default().with_name(TopicName(name.into())).with_configs(configs.collect());
            let topic = topic.with_num_partitions(partitions).with_replication_factor(replication_factor);
            create_topics::create(session, topics, &topic, false, TIMEOUT).await.map(drop)
        }
        AdminChange::ConfigureTopic(topic, settings) => alter_configs::set(session, topics, &topic, &settings).await,
        AdminChange::AddPartitions(topic, count) => {
            let wanted = CreatePartitionsTopic::default().with_name(TopicName(topic.into())).with_count(count);
            create_partitions::add_partitions(session, topics, &wanted.with_assignments(None), false, TIMEOUT).await
        }
        AdminChange::DeleteTopic(name) => {
            topics.delete(session, &session.topic(&name, AclOperation::Delete)?, TIMEOUT).await
        }
        AdminChange::DeleteGroup(name) => {
            session.known_group(&name, AclOperation::Delete)?;
            let request = DeleteGroupsRequest::default().with_groups_names(vec![GroupId(name.into())]);
            let results = delete_groups::handle(session, &broker.groups, request).await.results;
            results.iter().try_for_each(|result| check(broker, result.error_code))
        }
        AdminChange::SetPassword(user, password) => set_password(broker, session, user, password).await,
        AdminChange::CreateAcl(acl) => alter_acls(session, Vec::new(), Rule::of(acl)?).await,
        AdminChange::DeleteAcl(acl) => {
            let found = session.removable_rules().into_iter().filter(|rule| rule.to_acl() == acl);
            alter_acls(session, found.collect(), Vec::new()).await
        }
    }
}

async fn alter_acls(session: &Session, removed: Vec<Rule>, added: Vec<Rule>) -> Result<(), Failure> {
    session.count(None, Signal::PermissionChanges, 1);
    session.may_alter_rules()?;
    if removed.is_empty() && added.is_empty() {
        return Err(Failure::new(Refusal::InvalidRequest, "there is no such ACL"));
    }
    session.alter_rules(removed, added, Instant::now() + TIMEOUT).await
}

async fn reset_offsets(
    broker: &Broker,
    session: &Session,
    reset: OffsetReset,
    is_applied: bool,
) -> Result<Vec<Located>, Failure> {
    let OffsetReset { group, topic, partition: only, to, offsets, is_share_group } = reset;
    session.known_group(&group, AclOperation::Read)?;
    let named = session.topic(&topic, AclOperation::Read)?;
    let was_share_group = broker.groups.is_share_group(&group);
    if is_share_group && !was_share_group && broker.groups.ledger().groups().contains(&group) {
        let reason = format!("{group} is a consumer group: delete it, or give the share group another name");
        return Err(Failure::new(Refusal::InvalidRequest, reason));
    }
    let isolation = Isolation::ReadUncommitted;
    let mut located = Vec::new();
    if offsets.is_empty() {
        located = positions::locate(broker, session, &named, only.as_slice(), to, isolation).await?;
        positions::check_not_unix_time(to, &located, broker.ledgers.now_ms())?;
    }
    for (partition, offset) in offsets {
        located.extend(
            positions::locate(broker, session, &named, &[partition], Position::Offset(offset), isolation).await?,
        );
    }
    if !is_applied {
        return Ok(located);
    }
    let change = Change::new("group", "reset-offsets", &group).with("topic", topic.clone()).with("partition", only);
    let begun = session.begin(change.with("offsets", Vec::from_iter(located.iter().map(|it| it.offset))));
    if is_share_group || was_share_group {
        let group = session.group(&GroupId(group.into()), AclOperation::Read)?;
        let starts = located.iter().map(|it| (LedgerId::new(named.topic.id, it.partition as u32), it.offset));
        let reset = broker.groups.reset_shares(&group, starts.collect()).await;
        return begun.end(reset.or_else(|refusal| check(broker, refusal.code()))).map(|()| located);
    }
    for it in &located {
        let ledger = LedgerId::new(named.topic.id, it.partition as u32);
        broker.groups.note_informed(&group, ledger);
    }
    let partitions = located.iter().map(|it| {
        OffsetCommitRequestPartition::default().with_partition_index(it.partition).with_committed_offset(it.offset)
    });
    let topic =
        OffsetCommitRequestTopic::default().with_name(TopicName(topic.into())).with_partitions(partitions.collect());
    let request = OffsetCommitRequest::default().with_group_id(GroupId(group.into())).with_topics(vec![topic]);
    let answers = offsets::commit(session, &broker.groups, &broker.commits, request).await.topics;
    let committed = answers.iter().flat_map(|topic| &topic.partitions).try_for_each(|it| check(broker, it.error_code));
    begun.end(committed).map(|()| located)
}

async fn set_password(
    broker: &Broker,
    session: &Session,
    user: String,
    password: Option<String>,
) -> Result<(), Failure> {
    session.count(None, Signal::KeyChanges, 1);
    session.cluster(AclOperation::Alter)?;
    if password.is_none() && session.is_super_user() && session.context.principal.logged_in() == Some(&user) {
        return Err(Failure::new(
            Refusal::InvalidRequest,
            "you would lock yourself out: another super user can delete you",
        ));
    }
    if password.as_ref().is_some_and(String::is_empty) {
        return Err(Failure::new(Refusal::UnacceptableCredential, "the password is empty"));
    }
    let mut request = AlterUserScramCredentialsRequest::default();
    for mechanism in ScramMechanism::ALL {
        let name = user.clone().into();
        let number = mechanism as i8;
        if let Some(password) = password.clone() {
            let (salt, salted) =
                blocking(move || salt_anew(mechanism, &password)).await.map_err(|_| Refusal::Internal)?;
            let set = ScramCredentialUpsertion::default().with_name(name).with_mechanism(number).with_salt(salt);
            request
                .upsertions
                .push(set.with_iterations(SCRAM_ITERATIONS_MIN as i32).with_salted_password(salted.into()));
        } else if broker.ledgers.organisation().credential(&user, mechanism).is_some() {
            request.deletions.push(ScramCredentialDeletion::default().with_name(name).with_mechanism(number));
        }
    }
    let result = alter_user_scram_credentials::handle(session, broker, request).await.results.pop();
    let refusal = result.map_or(Some("there is no such user".into()), |result| result.error_message);
    refusal.map_or(Ok(()), |reason| Err(Failure::new(Refusal::InvalidRequest, reason)))
}

fn check(broker: &Broker, code: i16) -> Result<(), Failure> {
    let error = ResponseError::try_from_code(code);
    error.map_or(Ok(()), |error| Err(Failure::new(Refusal::InvalidRequest, meaning(broker, error))))
}

/// Explains a Kafka error to the operator, for responses that carry only a code.
fn meaning(broker: &Broker, error: ResponseError) -> String {
    use ResponseError::{GroupIdNotFound, NonEmptyGroup, NotCoordinator, RequestTimedOut};
    use ResponseError::{RebalanceInProgress, UnknownMemberId, UnknownTopicOrPartition};
    match (error, *broker.groups.state().borrow()) {
        (NotCoordinator, CoordinatorState::Elsewhere(node)) => {
            format!("node {node} coordinates the groups: make this change there")
        }
        (NonEmptyGroup | UnknownMemberId | RebalanceInProgress, _) => {
            "the group has members: stop its consumers first".into()
        }
        (GroupIdNotFound, _) => "there is no such group".into(),
        (UnknownTopicOrPartition, _) => "there is no such topic or partition".into(),
        (RequestTimedOut, _) => "a ledger did not answer in time, so the change may still take effect".into(),
        _ if error.is_retriable() => format!("the node cannot do this now ({error}): try again"),
        _ => format!("the node refused with Kafka's error {error}"),
    }
}
