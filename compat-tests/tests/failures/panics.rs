//! Tests that a panic in a node never goes unnoticed, and stops no more of the node than it must.

use std::fs;

use bytes::Buf;
use waybill_compat_tests::harness::Process;
use waybill_compat_tests::http;
use waybill_compat_tests::librdkafka::{create_topic, keyed, produce, read_all};
use waybill_compat_tests::network::ORGANISATIONS;
use waybill_compat_tests::organisations::{Organisations, take};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_test_wire::frame::Envelope;
use waybill_test_wire::requests::metadata_request;
use waybill_test_wire::{CLIENT_ID, Client};

#[test]
fn a_panic_closes_one_connection_restarts_its_task_or_ends_the_node() {
    let organisations = Organisations::new();
    let mut nodes: Vec<Process> = ORGANISATIONS.map(|name| organisations.spawn_corruptible(name)).into();
    nodes.iter().for_each(Process::wait_until_ready);
    let acme = organisations.kafka("acme");
    let get = |path| http::get(&organisations.http("acme"), path).expect("an answer");
    let has_failed = |task: &str, times: u32| {
        let sample = format!("waybill_task_failures_total{{task=\"{task}\"}} {times}\n");
        eventually(&sample, LIMIT, || get("/metrics").1.contains(&sample).then_some(()));
    };
    create_topic(&acme, "orders", 1, &[]).expect("a new topic");

    let ask = |client: &mut Client, correlation_id| {
        client.send_frame(&Envelope { client_id: CLIENT_ID, correlation_id }.request(1, &metadata_request("orders")));
        client.frame().map(|mut response| response.get_i32())
    };
    let mut bystander = Client::connect(&acme);
    let mut victim = Client::connect(&acme);
    assert_eq!(ask(&mut bystander, 1), Some(1));
    organisations.misbehave("acme", "panic-in-requests");
    eventually("the connection is closed", LIMIT, || ask(&mut victim, 666).is_none().then_some(()));
    has_failed("kafka-connection", 1);
    assert_eq!(ask(&mut bystander, 2), Some(2));

    organisations.misbehave("acme", "panic stores");
    has_failed("stores", 1);
    eventually("/readyz names the task", LIMIT, || {
        let (status, text) = get("/readyz");
        (status == 200 && text.contains("within the last minute: stores")).then_some(())
    });
    let log = || fs::read_to_string(organisations.log("acme")).expect("the log");
    eventually("the task starts again", LIMIT, || log().contains("restarting a task").then_some(()));
    produce(&acme, "orders", &[], &[keyed("book", Some("one"))]);
    assert_eq!(read_all(&acme, "orders", &[0], 1).len(), 1);

    organisations.misbehave("acme", "panic deliveries");
    assert_eq!(take(&mut nodes, "acme").wait_for_end().code(), Some(70));
    let log = log();
    assert!(log.lines().any(|line| line.contains("and exits") && line.contains("deliveries")), "{log}");
    nodes.into_iter().for_each(Process::terminate);
}
