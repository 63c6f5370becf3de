//! This module serves DeleteGroups, versions 0 to 3.
//!
//! It deletes groups that have no members, together with their offsets. The error message that version 3 adds is left
//! unset, since no error needs it.

use kafka_protocol::messages::delete_groups_response::DeletableGroupResult;
use kafka_protocol::messages::{DeleteGroupsRequest, DeleteGroupsResponse};
use waybill_broker::access::Session;
use waybill_broker::audit::Change;
use waybill_broker::groups::coordinator::Coordinator;
use waybill_ledger::organisation::AclOperation;
use waybill_protocol::error::Refusal;

/// Deletes the groups, one after the other.
pub async fn handle(session: &Session, groups: &Coordinator, request: DeleteGroupsRequest) -> DeleteGroupsResponse {
    let mut results = Vec::with_capacity(request.groups_names.len());
    for name in request.groups_names {
        let deleted = match session.group(&name, AclOperation::Delete) {
            Ok(group) => {
                session.begin(Change::new("group", "delete", name.as_str())).end(match groups.delete(&group).await {
                    Ok(Ok(true)) => Ok(()),
                    Ok(Ok(false)) => Err(Refusal::UnknownGroup),
                    Ok(Err(error)) => Err(Refusal::from(error)),
                    Err(refusal) => Err(refusal),
                })
            }
            Err(refusal) => Err(refusal),
        };
        let result = DeletableGroupResult::default().with_error_code(deleted.err().map_or(0, Refusal::code));
        results.push(result.with_group_id(name));
    }
    DeleteGroupsResponse::default().with_results(results)
}
