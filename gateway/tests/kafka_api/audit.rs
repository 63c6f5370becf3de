//! Tests the lines that requests write to acme's audit log.
//!
//! [`crate::table`] checks the line of each API, and `http::commands` checks the line of each operator's command.

use crate::network::{USERS, acme, network, secured};
use crate::requests::{
    acme_with_topic, append, batch, fetch_partition, fetch_request, fetched, metadata_request, text,
};
use crate::security::log_in;
use kafka_protocol::messages::CreateAclsRequest;
use kafka_protocol::messages::create_acls_request::AclCreation;
use serde_json::{Value, json};
use waybill_protocol::wire::versions::Api;
use waybill_test_wire::Client;

const MANUAL: &str = include_str!("../../../docs/reference/audit-log.md");

/// The lines so far that have these fields.
pub fn lines(wanted: &Value) -> Vec<Value> {
    let text = std::fs::read_to_string(network().brokers[0].dir.join("audit/audit.log")).expect("a log");
    // The node may be writing the last one.
    let whole = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
    let lines = whole.map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
    lines.filter(|line| wanted.as_object().expect("fields").iter().all(|(key, value)| line[key] == *value)).collect()
}

/// The last change that this request has made, which the manual must know.
#[track_caller]
pub fn expect_change(request: &str, resource: &str, action: &str) -> Value {
    let is_its = |row: &str| row.starts_with(&format!("| `{resource}` |")) && row.contains(&format!("`{action}`"));
    assert!(MANUAL.lines().any(is_its), "docs/reference/audit-log.md lacks {resource} {action}");
    let found = lines(&json!({"request": request, "resource": resource, "action": action})).pop();
    found.unwrap_or_else(|| panic!("{request} has left no line of {resource} {action}"))
}

/// Call it after requests of an API have succeeded. A new API does not compile until it is known what it changes.
pub fn expect_lines_of(api: Api) {
    use Api::*;
    let request = json!({"event": "request", "via": "kafka", "request": api.name()});
    let change = match api {
        CreateTopics => Some(("topic", "create")),
        CreatePartitions => Some(("topic", "add-partitions")),
        AlterConfigs | IncrementalAlterConfigs => Some(("topic", "configure")),
        AlterPartitionReassignments => Some(("topic", "reassign")),
        DeleteRecords => Some(("topic", "delete-records")),
        WriteTxnMarkers => Some(("topic", "abort-transaction")),
        DeleteTopics => Some(("topic", "delete")),
        CreateAcls => Some(("acl", "create")),
        DeleteAcls => Some(("acl", "delete")),
        AlterClientQuotas => Some(("quota", "set")),
        AlterUserScramCredentials => Some(("user", "set-password")),
        DeleteGroups => Some(("group", "delete")),
        OffsetDelete | DeleteShareGroupOffsets => Some(("group", "delete-offsets")),
        AlterShareGroupOffsets => Some(("group", "reset-offsets")),
        ElectLeaders => Some(("cluster", "elect-leaders")),
        // These are accepted only where there is nothing to change.
        AlterReplicaLogDirs | UpdateFeatures => None,
        // The work of producers and consumers.
        Produce
        | Fetch
        | InitProducerId
        | AddPartitionsToTxn
        | AddOffsetsToTxn
        | TxnOffsetCommit
        | EndTxn
        | OffsetCommit
        | JoinGroup
        | SyncGroup
        | Heartbeat
        | LeaveGroup
        | ShareGroupHeartbeat
        | ShareFetch
        | ShareAcknowledge
        | ConsumerGroupHeartbeat => None,
        ApiVersions
        | SaslHandshake
        | SaslAuthenticate
        | Metadata
        | FindCoordinator
        | ListOffsets
        | OffsetFetch
        | OffsetForLeaderEpoch
        | DescribeAcls
        | DescribeClientQuotas
        | DescribeCluster
        | DescribeConfigs
        | DescribeDelegationToken
        | DescribeGroups
        | DescribeLogDirs
        | DescribeProducers
        | DescribeQuorum
        | DescribeTopicPartitions
        | DescribeTransactions
        | DescribeUserScramCredentials
        | ConsumerGroupDescribe
        | ShareGroupDescribe
        | DescribeShareGroupOffsets
        | ListConfigResources
        | ListGroups
        | ListPartitionReassignments
        | ListTransactions => None,
    };
    assert!(!lines(&request).is_empty(), "no line of {request}");
    if let Some((resource, action)) = change {
        assert_eq!(expect_change(api.name(), resource, action)["event"], "change");
    }
}

#[test]
fn reads_writes_and_denials_name_their_user_and_a_listing_is_none_of_them() {
    let name = "audit-guarded";
    let (user, password) = USERS[1];
    let mut owner = acme_with_topic(name);
    // Topic, literal, Write, allow.
    let acl = AclCreation::default().with_resource_type(2).with_resource_name(text(name)).with_resource_pattern_type(3);
    let acl = acl.with_principal(text("User:bob")).with_host(text("*")).with_operation(4).with_permission_type(3);
    assert_eq!(owner.ask(3, &CreateAclsRequest::default().with_creations(vec![acl])).results[0].error_code, 0);
    let created = lines(&json!({"resource": "acl", "action": "create", "name": "User:bob"}));
    let rule = json!({"permission": "Allow", "operation": "Write", "resource": "Topic", "pattern": "Literal", "name": name, "host": "*"});
    assert!(created.iter().any(|line| line["details"] == rule && line["outcome"] == "done"), "{created:?}");

    let mut bob = Client::connect(secured().sasl_plaintext);
    assert_eq!(log_in(&mut bob, "PLAIN", user, password).error_code, 0);
    bob.ask(12, &metadata_request(name).with_include_topic_authorized_operations(true));
    Client::connect(acme()).ask(12, &metadata_request(name).with_topics(None));
    assert_eq!(lines(&json!({"name": name, "event": "denied"})), [] as [Value; 0]);
    for _ in 0..3 {
        append(&mut bob, name, batch(&["a private payload"]));
        assert_ne!(fetched(&mut bob, 12, &fetch_request(name, vec![fetch_partition(0, 0)])).error_code, 0);
    }
    let mut seen = lines(&json!({"name": name, "user": "User:bob", "address": "127.0.0.1", "repeats": null}));
    seen.iter_mut().for_each(|line| *line = json!([line["event"], line["request"], line["action"]]));
    seen.dedup();
    assert_eq!(seen[..2], [json!(["access", "Produce", "Write"]), json!(["denied", "Fetch", "Read"])]);
    assert!(seen.len() < 6, "repeats are not folded: {seen:?}");
    assert!(!Value::from(lines(&json!({}))).to_string().contains("a private payload"));
}

#[test]
fn a_login_leaves_its_line_without_what_may_be_a_password() {
    let (user, password) = USERS[0];
    for (name, typed) in [(user, password), (user, "audit-mistyped"), (password, user)] {
        log_in(&mut Client::connect(secured().sasl_plaintext), "SCRAM-SHA-512", name, typed);
    }
    for (user, outcome, reason) in [
        (Some("User:alice"), "done", None),
        (Some("User:alice"), "failed", Some("the password is wrong, or is not accepted here")),
        (None, "failed", Some("no such user")),
    ] {
        let wanted = json!({"event": "login", "via": "kafka", "action": "SCRAM-SHA-512", "user": user, "outcome": outcome, "reason": reason});
        assert!(!lines(&wanted).is_empty(), "no line of {wanted}");
    }
    let all = Value::from(lines(&json!({}))).to_string();
    assert!(!all.contains(password) && !all.contains("audit-mistyped"));
}
