//! This module serves DeleteAcls, versions 1 to 3 (KIP-290).
//!
//! It deletes the ACLs and grants that match the request's filters.

use super::create_acls::TIMEOUT;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::delete_acls_response::{DeleteAclsFilterResult, DeleteAclsMatchingAcl};
use kafka_protocol::messages::{DeleteAclsRequest, DeleteAclsResponse};
use tokio::time::Instant;
use waybill_broker::access::Session;
use waybill_broker::access::rules::{Filter, Rule, permission_code};
use waybill_protocol::error::Failure;

/// Applies each filter independently. If a filter also matches grants to partners and the user may not change those,
/// that filter deletes nothing.
pub async fn handle(session: &Session, request: DeleteAclsRequest) -> DeleteAclsResponse {
    let deadline = Instant::now() + TIMEOUT;
    let mut results = Vec::with_capacity(request.filters.len());
    for filter in request.filters {
        results.push(match delete(session, filter, deadline).await {
            Ok(deleted) => DeleteAclsFilterResult::default().with_error_message(None).with_matching_acls(deleted),
            Err(Failure { refusal, reason }) => DeleteAclsFilterResult::default()
                .with_error_code(refusal.code())
                .with_error_message(reason.map(Into::into)),
        });
    }
    DeleteAclsResponse::default().with_filter_results(results)
}

async fn delete(
    session: &Session,
    filter: DeleteAclsFilter,
    deadline: Instant,
) -> Result<Vec<DeleteAclsMatchingAcl>, Failure> {
    let filter = Filter {
        resource: filter.resource_type_filter,
        name: filter.resource_name_filter.map(|name| name.to_string()),
        pattern: filter.pattern_type_filter,
        principal: filter.principal_filter.map(|name| name.to_string()),
        host: filter.host_filter.map(|name| name.to_string()),
        operation: filter.operation,
        permission: filter.permission_type,
    };
    session.may_alter_rules()?;
    filter.check()?;
    let found: Vec<Rule> = session.removable_rules().into_iter().filter(|rule| filter.finds(rule)).collect();
    if !found.is_empty() {
        session.alter_rules(found.clone(), Vec::new(), deadline).await?;
    }
    let deleted = found.iter().map(Rule::to_acl).map(|acl| {
        DeleteAclsMatchingAcl::default()
            .with_error_message(None)
            .with_resource_type(acl.resource.code())
            .with_resource_name(acl.name.into())
            .with_pattern_type(acl.pattern.code())
            .with_principal(acl.principal.into())
            .with_host(acl.host.into())
            .with_operation(acl.operation.code())
            .with_permission_type(permission_code(acl.allow))
    });
    Ok(deleted.collect())
}
