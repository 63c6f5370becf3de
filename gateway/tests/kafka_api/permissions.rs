//! Tests ACLs and grants that change while clients are running.
//!
//! ACLs decide what acme's users may do, and grants decide what globex may do.

use crate::network::{USERS, acme, globex, secured};
use crate::requests::*;
use crate::security::log_in;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::{
    CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest, MetadataRequest, OffsetFetchRequest,
};
use waybill_test_wire::{Client, LONG_WAIT_MS};

pub const ANY: i8 = 1;
pub const TOPIC: i8 = 2;
pub const GROUP: i8 = 3;
pub const MATCH: i8 = 2;
pub const LITERAL: i8 = 3;
pub const PREFIXED: i8 = 4;
pub const READ: i8 = 3;
pub const WRITE: i8 = 4;
pub const DESCRIBE: i8 = 8;
pub const ALLOW: i8 = 3;
pub const DENY: i8 = 2;

/// A rule about one topic.
pub fn creation(principal: &str, name: &str, operation: i8, permission: i8) -> AclCreation {
    AclCreation::default()
        .with_resource_type(TOPIC)
        .with_resource_name(text(name))
        .with_resource_pattern_type(LITERAL)
        .with_principal(text(principal))
        .with_host(text("*"))
        .with_operation(operation)
        .with_permission_type(permission)
}

/// Asks for all rules about one topic.
pub fn filter(name: &str) -> DescribeAclsRequest {
    DescribeAclsRequest::default()
        .with_resource_type_filter(TOPIC)
        .with_resource_name_filter(Some(text(name)))
        .with_pattern_type_filter(LITERAL)
        .with_principal_filter(None)
        .with_host_filter(None)
        .with_operation(ANY)
        .with_permission_type(ANY)
}

/// Who has rules about one topic.
pub fn found(client: &mut Client, name: &str) -> Vec<String> {
    let resources = client.ask(3, &filter(name)).resources;
    resources.iter().flat_map(|resource| &resource.acls).map(|acl| acl.principal.to_string()).collect()
}

pub fn add(client: &mut Client, acl: AclCreation) {
    let answer = client.ask(3, &CreateAclsRequest::default().with_creations(vec![acl]));
    assert_eq!(answer.results[0].error_code, 0, "{:?}", answer.results[0].error_message);
}

pub fn remove(client: &mut Client, principal: &str, name: &str) {
    let filter = DeleteAclsFilter::default()
        .with_resource_type_filter(TOPIC)
        .with_resource_name_filter(Some(text(name)))
        .with_pattern_type_filter(ANY)
        .with_principal_filter(Some(text(principal)))
        .with_host_filter(None)
        .with_operation(ANY)
        .with_permission_type(ANY);
    let answer = client.ask(3, &DeleteAclsRequest::default().with_filters(vec![filter]));
    assert_eq!(answer.filter_results[0].error_code, 0);
    assert!(!answer.filter_results[0].matching_acls.is_empty());
}

pub fn user(number: usize) -> Client {
    let (name, password) = USERS[number];
    let mut client = Client::connect(secured().sasl_plaintext);
    assert_eq!(log_in(&mut client, "PLAIN", name, password).error_code, 0);
    client
}

fn fetch_code(client: &mut Client, name: &str) -> i16 {
    fetched(client, 12, &fetch_request(name, vec![fetch_partition(0, 0)])).error_code
}

#[test]
fn users_do_what_rules_allow_and_the_rest_is_as_if_there_were_none() {
    let name = "permissions-users";
    let mut operator = acme_with_topic(name);
    let mut alice = user(0);
    let mut bob = user(1);
    assert_eq!(append(&mut bob, name, batch(&["before there are rules"])), 0);
    add(&mut operator, creation("User:alice", name, WRITE, ALLOW));
    assert_eq!(append(&mut alice, name, batch(&["allowed"])), 1);
    assert_eq!(fetch_code(&mut alice, name), code::TOPIC_AUTHORIZATION_FAILED, "to write is not to read");
    let refused = produce(&mut bob, name, batch(&["denied"]));
    assert_eq!(refused.error_code, code::TOPIC_AUTHORIZATION_FAILED);
    assert!(refused.error_message.is_some_and(|reason| reason.contains("User:bob")));
    assert_eq!(described(&mut bob, name).error_code, code::TOPIC_AUTHORIZATION_FAILED);
    let all = bob.ask(12, &MetadataRequest::default().with_topics(None));
    assert!(all.topics.iter().all(|topic| topic.name.as_deref().is_none_or(|listed| listed.as_str() != name)));
    assert_eq!(described(&mut alice, name).error_code, 0, "to write is to describe");
    remove(&mut operator, "User:alice", name);
    assert_eq!(append(&mut bob, name, batch(&["no rule any more"])), 2);
}

#[test]
fn a_rule_for_a_range_of_hosts_holds_for_the_addresses_in_it() {
    let name = "permissions-ranges";
    let mut operator = acme_with_topic(name);
    let mut alice = user(0);
    let from = |hosts: &str, permission| creation("User:alice", name, WRITE, permission).with_host(text(hosts));
    for (hosts, permission, expected) in [
        ("10.0.0.0/8", ALLOW, code::TOPIC_AUTHORIZATION_FAILED),
        ("127.0.0.0/8", ALLOW, 0),
        ("127.0.0.2/31", DENY, 0),
        ("127.0.0.0/31", DENY, code::TOPIC_AUTHORIZATION_FAILED),
    ] {
        add(&mut operator, from(hosts, permission));
        assert_eq!(produce(&mut alice, name, batch(&["record"])).error_code, expected, "{hosts}");
    }
    let wrong = CreateAclsRequest::default().with_creations(vec![from("127.0.0.0/33", DENY)]);
    assert_eq!(operator.ask(3, &wrong).results[0].error_code, code::INVALID_REQUEST);
}

#[test]
fn a_consumer_at_the_end_of_a_partition_notices_a_new_rule_and_a_new_record() {
    let name = "permissions-idle";
    let mut operator = acme_with_topic(name);
    let mut bob = user(1);
    let look =
        |bob: &mut Client| fetched(bob, 12, &fetch_request(name, vec![fetch_partition(0, 0)]).with_max_wait_ms(0));
    assert_eq!([(); 3].map(|()| look(&mut bob).error_code), [0; 3]);
    add(&mut operator, creation("User:alice", name, WRITE, ALLOW));
    assert_eq!(look(&mut bob).error_code, code::TOPIC_AUTHORIZATION_FAILED);
    remove(&mut operator, "User:alice", name);
    assert_eq!([(); 3].map(|()| look(&mut bob).high_watermark), [0; 3]);
    append(&mut operator, name, batch(&["news"]));
    assert_eq!(look(&mut bob).high_watermark, 1);
}

#[test]
fn a_group_is_its_users_alone() {
    let name = "permissions-group";
    let mut operator = Client::connect(acme());
    let mut alice = user(0);
    let mut bob = user(1);
    add(&mut operator, creation("User:alice", name, READ, ALLOW).with_resource_type(GROUP));
    let positions = |client: &mut Client| {
        let request = OffsetFetchRequest::default().with_group_id(group_id(name)).with_topics(Some(Vec::new()));
        client.ask(7, &request).error_code
    };
    assert_eq!((positions(&mut alice), positions(&mut bob)), (0, 30), "GROUP_AUTHORIZATION_FAILED");
}

#[test]
fn a_partner_is_let_in_shut_out_and_let_in_again_while_it_reads() {
    let name = "permissions-partner";
    let mut operator = Client::connect(acme());
    let private = vec![config("cleanup.policy", "compact")];
    create(&mut operator, creatable(name).with_configs(private));
    let mut partner = Client::connect(globex());
    let first = batch(&["shared later"]);
    append(&mut operator, name, first.clone());
    assert_eq!(
        described(&mut partner, name).error_code,
        code::UNKNOWN_TOPIC_OR_PARTITION,
        "state is never shared by itself"
    );
    add(&mut operator, creation("Org:globex", name, READ, ALLOW));
    assert_eq!(found(&mut operator, name), ["Org:globex"]);
    wait_until_known(&mut partner, name);
    eventually("what was sent before it was let in", || {
        let read = fetched(&mut partner, 12, &fetch_request(name, vec![fetch_partition(0, 0)]));
        read.records.unwrap_or_default() == at_offset(0, &first)
    });
    assert_eq!(produce(&mut partner, name, batch(&["no"])).error_code, code::TOPIC_AUTHORIZATION_FAILED);
    assert_eq!(append(&mut operator, name, batch(&["our own users are not locked out"])), 1);

    eventually("all that is there", || !records_from(&mut partner, name, 1).is_empty());

    // The partner waits for more. That ends at once, not when its time is up.
    let waiting = fetch_request(name, vec![fetch_partition(0, 2)]).with_max_wait_ms(LONG_WAIT_MS);
    partner.send(12, &waiting);
    remove(&mut operator, "Org:globex", name);
    let (_, answer) = partner.receive::<kafka_protocol::messages::FetchRequest>(12);
    assert_eq!(answer.responses[0].partitions[0].error_code, code::TOPIC_AUTHORIZATION_FAILED);
    assert_eq!(fetch_code(&mut partner, name), code::TOPIC_AUTHORIZATION_FAILED);

    let prefix = creation("Org:*", "permissions-part", READ, ALLOW).with_resource_pattern_type(PREFIXED);
    add(&mut operator, prefix);
    eventually("a rule for all partners and a prefix", || fetch_code(&mut partner, name) == 0);
    add(&mut operator, creation("Org:globex", name, READ, DENY));
    eventually("a rule that denies", || fetch_code(&mut partner, name) == code::TOPIC_AUTHORIZATION_FAILED);
}

#[test]
fn a_smaller_limit_is_in_force_in_every_partition_after_a_moment() {
    let name = "permissions-limit";
    let mut client = acme_with_topic(name);
    let large = batch(&[&"x".repeat(2_000)]);
    append(&mut client, name, large.clone());
    set_config(&mut client, name, "max.message.bytes", "1000");
    eventually("the partition's configuration", || {
        produce(&mut client, name, large.clone()).error_code == code::MESSAGE_TOO_LARGE
    });
    assert!(append(&mut client, name, batch(&["small"])) > 0);
}
