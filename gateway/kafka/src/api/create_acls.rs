//! This module serves CreateAcls, versions 1 to 3 (KIP-290).
//!
//! It creates ACLs for the organisation's own users and, for principals that begin with `Org:`, grants for its
//! partners.

use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::create_acls_response::AclCreationResult;
use kafka_protocol::messages::{CreateAclsRequest, CreateAclsResponse};
use std::time::Duration;
use tokio::time::Instant;
use waybill_broker::access::rules::{PARTNER, Rule, allows};
use waybill_broker::access::{CLUSTER, Session};
use waybill_ledger::organisation::{Acl, AclOperation, PatternKind, ResourceKind};
use waybill_protocol::error::{Failure, Refusal};

/// How long a request may take to change ACLs. The request carries no time-out, so this is the Java client's default.
pub(super) const TIMEOUT: Duration = Duration::from_secs(30);

/// Creates each ACL independently, so refusing one does not affect the others.
pub async fn handle(session: &Session, request: CreateAclsRequest) -> CreateAclsResponse {
    let deadline = Instant::now() + TIMEOUT;
    let mut results = Vec::with_capacity(request.creations.len());
    for creation in &request.creations {
        let wanted =
            session.may_alter_rules().and_then(|()| acl(creation)).and_then(|acl| match is_implied(&acl, &request) {
                true => Ok(Vec::new()),
                false => Rule::of(acl),
            });
        let created = match wanted {
            Ok(rules) if rules.is_empty() => Ok(()),
            Ok(rules) => session.alter_rules(Vec::new(), rules, deadline).await,
            Err(failure) => Err(failure),
        };
        results.push(match created {
            Ok(()) => AclCreationResult::default().with_error_message(None),
            Err(Failure { refusal, reason }) => {
                AclCreationResult::default().with_error_code(refusal.code()).with_error_message(reason.map(Into::into))
            }
        });
    }
    CreateAclsResponse::default().with_results(results)
}

/// Whether a partner ACL is implied by others in the request. `kafka-acls --producer` and `--consumer` also ask for
/// Describe, Create and the consumer's group, which the partner manages itself.
fn is_implied(acl: &Acl, request: &CreateAclsRequest) -> bool {
    use AclOperation::{Create, Describe, DescribeConfigs, Read, Write};
    let beside = |operations: &[AclOperation], name: Option<&str>| {
        request.creations.iter().any(|other| {
            other.resource_type == ResourceKind::Topic.code()
                && *other.principal == *acl.principal
                && name.is_none_or(|name| *other.resource_name == *name)
                && operations.iter().any(|operation| operation.code() == other.operation)
        })
    };
    acl.principal.starts_with(PARTNER)
        && match (acl.resource, acl.operation) {
            (ResourceKind::Topic, Describe | DescribeConfigs | Create) => beside(&[Read, Write], Some(&acl.name)),
            (ResourceKind::Group, Read) => beside(&[Read], None),
            _ => false,
        }
}

fn acl(creation: &AclCreation) -> Result<Acl, Failure> {
    let invalid = |reason: &str| Failure::new(Refusal::InvalidRequest, reason);
    let resource =
        ResourceKind::from_code(creation.resource_type).ok_or_else(|| invalid("no such type of resource"))?;
    let name = creation.resource_name.to_string();
    if resource == ResourceKind::Cluster && name != CLUSTER {
        return Err(invalid("the cluster's name in ACLs is kafka-cluster"));
    }
    Ok(Acl {
        resource,
        pattern: PatternKind::from_code(creation.resource_pattern_type)
            .ok_or_else(|| invalid("the pattern type must be literal or prefixed"))?,
        name,
        principal: creation.principal.to_string(),
        host: creation.host.to_string(),
        operation: AclOperation::from_code(creation.operation).ok_or_else(|| invalid("no such operation"))?,
        allow: allows(creation.permission_type).ok_or_else(|| invalid("the permission type must be allow or deny"))?,
    })
}
