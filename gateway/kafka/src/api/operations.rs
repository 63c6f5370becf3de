//! This module reports a client's authorised operations as the bit fields of KIP-430.

use kafka_protocol::messages::GroupId;
use waybill_broker::access::{Authorised, CLUSTER, Session};
use waybill_ledger::organisation::{AclOperation, ResourceKind};
use waybill_node::names::NamedTopic;

/// The value of the field when the client has not asked for its authorised operations.
pub(super) const NOT_ASKED: i32 = i32::MIN;

/// Returns the operations that the client may perform on a consumer group.
pub(super) fn on_group(session: &Session, group: &GroupId) -> i32 {
    use AclOperation::{Delete, Describe, Read};
    session.operations(ResourceKind::Group, group, &[Read, Delete, Describe])
}

/// Returns the operations that the client may perform on the organisation's cluster. A node without a connector allows
/// no writes and no topic creation.
pub(super) fn on_cluster(session: &Session) -> i32 {
    use AclOperation::{Alter, AlterConfigs, ClusterAction, Create, Describe, DescribeConfigs, IdempotentWrite};
    let trades = session.trades();
    let all = [Describe, DescribeConfigs, Alter, AlterConfigs, ClusterAction, Create, IdempotentWrite];
    session.operations(ResourceKind::Cluster, CLUSTER, if trades { &all } else { &all[..5] })
}

/// Returns the operations that the client may perform on a visible topic. Both the user's ACLs and the owner's grant to
/// our organisation must allow an operation.
pub(super) fn on_topic(session: &Session, topic: &Authorised<NamedTopic>) -> i32 {
    use AclOperation::{Alter, AlterConfigs, Create, Delete, Describe, DescribeConfigs, Read, Write};
    let allowed =
        [Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs].into_iter().filter(|operation| {
            let trades = session.trades() || !matches!(operation, Read | Write);
            // Deleting a partner's topic only unbinds its name, which does not count.
            let deletes = *operation != Delete || !topic.is_bound();
            trades && deletes && session.may_use(topic, *operation)
        });
    allowed.fold(0, |bits, operation| bits | 1 << operation.code())
}
