//! This module serves ListGroups, versions 0 to 5.
//!
//! It lists the organisation's groups, optionally filtered by state (KIP-518) and by type (KIP-848).

use kafka_protocol::messages::list_groups_response::ListedGroup;
use kafka_protocol::messages::{GroupId, ListGroupsRequest, ListGroupsResponse};
use kafka_protocol::protocol::StrBytes;
use waybill_broker::access::{CLUSTER, Session};
use waybill_broker::groups::coordinator::Coordinator;
use waybill_ledger::organisation::ResourceKind;

/// Lists the groups. An empty filter matches all.
pub async fn handle(session: &Session, groups: &Coordinator, request: &ListGroupsRequest) -> ListGroupsResponse {
    let passes = |filter: &[StrBytes], value: &str| {
        filter.is_empty() || filter.iter().any(|wanted| wanted.eq_ignore_ascii_case(value))
    };
    let groups = match groups.list().await {
        Ok(groups) => groups,
        Err(refusal) => return ListGroupsResponse::default().with_error_code(refusal.code()),
    };
    // A client that may describe the cluster sees all groups. Others see those that they may describe.
    let sees_all = session.may_see(ResourceKind::Cluster, CLUSTER);
    let listed = groups
        .into_iter()
        .filter(|group| passes(&request.states_filter, group.state) && passes(&request.types_filter, group.kind))
        .filter_map(|group| {
            let name = GroupId(group.name.into());
            let visible = sees_all || session.may_see(ResourceKind::Group, &name);
            visible.then(|| {
                ListedGroup::default()
                    .with_group_id(name)
                    .with_protocol_type(group.protocol_type.into())
                    .with_group_state(StrBytes::from_static_str(group.state))
                    .with_group_type(StrBytes::from_static_str(group.kind))
            })
        });
    ListGroupsResponse::default().with_groups(listed.collect())
}
