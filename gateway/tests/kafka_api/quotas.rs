//! Tests that a client above its quota gets a throttle time, and that its connection is not read until that time has
//! passed.

use crate::network::acme;
use crate::requests::*;
use crate::shares::Worker;
use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::{AlterClientQuotasRequest, ApiVersionsRequest};
use std::time::Instant;
use waybill_test_wire::{Client, LONG_WAIT_MS};

const GREEDY: &str = "greedy";
const BYTES_PER_SECOND: usize = 100_000;

#[test]
fn who_sends_or_gets_more_than_the_quota_waits_and_nobody_else_does() {
    let mut greedy = Client::connect(acme()).with_client_id(GREEDY);
    assert_eq!(create(&mut greedy, creatable("quotas")).error_code, 0);
    let limits = ["producer_byte_rate", "consumer_byte_rate"];
    let limits = limits.map(|key| OpData::default().with_key(text(key)).with_value(BYTES_PER_SECOND as f64));
    let client = EntityData::default().with_entity_type(text("client-id")).with_entity_name(Some(text(GREEDY)));
    let entry = EntryData::default().with_entity(vec![client]).with_ops(limits.to_vec());
    let altered = greedy.ask(1, &AlterClientQuotasRequest::default().with_entries(vec![entry]));
    assert_eq!(altered.entries[0].error_code, 0, "{altered:?}");

    // What takes one and a half seconds at this rate, of which one may come at once.
    let value = "x".repeat(BYTES_PER_SECOND * 3 / 2);
    let large = || batch(&[&value]);
    let pauses = |told_ms: i32| (300..=520).contains(&told_ms);
    let expect_quiet = |client: &mut Client, since: Instant, told_ms: i32| {
        assert!(pauses(told_ms), "{told_ms}");
        assert_eq!(client.ask(3, &ApiVersionsRequest::default()).error_code, 0);
        assert!(since.elapsed().as_millis() >= told_ms as u128, "it was heard before its time");
    };
    let since = Instant::now();
    let produced = greedy.ask(9, &produce_request("quotas", 0, large()));
    assert_eq!(produced.responses[0].partition_responses[0].error_code, 0);
    expect_quiet(&mut greedy, since, produced.throttle_time_ms);
    let since = Instant::now();
    let fetched = greedy.ask(12, &fetch_request("quotas", vec![fetch_partition(0, 0)]));
    expect_quiet(&mut greedy, since, fetched.throttle_time_ms);

    // A share fetch counts against the same quota, of which the fetch has left little.
    set_group_config(&mut greedy, "quotas", "share.auto.offset.reset", "earliest");
    let mut worker = Worker::join_with(greedy, "quotas", "a", "quotas");
    let since = Instant::now();
    let request = worker.fetch_request(1, &[]).with_max_wait_ms(LONG_WAIT_MS);
    let told_ms = worker.client.ask(2, &request).throttle_time_ms;
    assert_eq!(worker.client.ask(3, &ApiVersionsRequest::default()).error_code, 0);
    assert!(told_ms >= 300 && since.elapsed().as_millis() >= told_ms as u128, "{told_ms}");

    let mut modest = Client::connect(acme());
    let produced = modest.ask(9, &produce_request("quotas", 0, large()));
    assert_eq!((produced.responses[0].partition_responses[0].error_code, produced.throttle_time_ms), (0, 0));
}
