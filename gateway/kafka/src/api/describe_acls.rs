//! This module serves DescribeAcls, versions 1 to 3 (KIP-290).
//!
//! It lists the ACLs of the organisation's own users and, as principals that begin with `Org:`, the grants to its
//! partners.

use kafka_protocol::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use kafka_protocol::messages::{DescribeAclsRequest, DescribeAclsResponse};
use waybill_broker::access::Session;
use waybill_broker::access::rules::{Filter, Rule, permission_code};
use waybill_ledger::organisation::{Acl, AclOperation};
use waybill_protocol::error::Failure;

/// Lists the ACLs that match the filter, by resource.
pub fn handle(session: &Session, request: DescribeAclsRequest) -> DescribeAclsResponse {
    let filter = Filter {
        resource: request.resource_type_filter,
        name: request.resource_name_filter.map(|name| name.to_string()),
        pattern: request.pattern_type_filter,
        principal: request.principal_filter.map(|name| name.to_string()),
        host: request.host_filter.map(|name| name.to_string()),
        operation: request.operation,
        permission: request.permission_type,
    };
    let permitted = session.cluster(AclOperation::Describe).and_then(|()| filter.check());
    if let Err(Failure { refusal, reason }) = permitted {
        return DescribeAclsResponse::default()
            .with_error_code(refusal.code())
            .with_error_message(reason.map(Into::into));
    }
    let mut found: Vec<Acl> = session.rules().iter().filter(|rule| filter.finds(rule)).map(Rule::to_acl).collect();
    found.sort();
    let same =
        |one: &Acl, next: &Acl| (one.resource, one.pattern, &one.name) == (next.resource, next.pattern, &next.name);
    let resources = found.chunk_by(same).map(|acls| {
        DescribeAclsResource::default()
            .with_resource_type(acls[0].resource.code())
            .with_pattern_type(acls[0].pattern.code())
            .with_resource_name(acls[0].name.clone().into())
            .with_acls(acls.iter().map(described).collect())
    });
    DescribeAclsResponse::default().with_error_message(None).with_resources(resources.collect())
}

fn described(acl: &Acl) -> AclDescription {
    AclDescription::default()
        .with_principal(acl.principal.clone().into())
        .with_host(acl.host.clone().into())
        .with_operation(acl.operation.code())
        .with_permission_type(permission_code(acl.allow))
}
