//! Tests that this release works with data that earlier releases have stored.
//!
//! It must open all of that data, continue from it, and still have it after being killed.

mod commands;
mod hub;
mod joined;
mod lost_changes;
mod upgrading;

use std::time::{Duration, SystemTime};

use waybill_compat_tests::fixture::{self, Known, TRADERS};
use waybill_compat_tests::librdkafka::{Record, create_topic, produce, read_all, texts};
use waybill_compat_tests::network::{Data, ORGANISATIONS};
use waybill_compat_tests::{http, turn};

/// Opens a fixture, after something was done to its data directory. Its nodes and listeners start with the keys that it
/// has.
fn opens_whole(fixture: &str, prepare: fn(&Data)) {
    let _turn = turn::take();
    let (data, mut known) = Known::unpack(&fixture::archive(fixture));
    prepare(&data);
    let network = data.start_secured(&[]);
    known.expect_all(&network);
    known.expect_receipts(&network, &data);
    let pulled = http::metric(network.http("globex"), "waybill_connector_pulled_payloads_total");
    assert_eq!(pulled, None, "the inboxes' copies are found");
    known.go_on(&network, &data);
    network.kill();
    let network = data.start_secured(&[]);
    known.expect_all(&network);
    known.expect_receipts(&network, &data);
    network.terminate();
}

#[test]
fn what_release_0_1_has_stored_is_all_there() {
    opens_whole("format-1", |_| ());
}

#[test]
#[ignore = "slow: takes ten processor seconds or more"]
fn what_release_0_2_has_stored_is_all_there() {
    opens_whole("format-2", |_| ());
}

#[test]
#[ignore = "slow: takes ten processor seconds or more"]
fn the_journals_of_release_0_1_are_enough() {
    opens_whole("format-1", |data| {
        ORGANISATIONS.iter().for_each(|organisation| data.delete(organisation, "state"));
        TRADERS.iter().for_each(|trader| data.delete(trader, "index"));
    });
}

/// The witnesses keep their archives, which have the cut.
#[test]
#[ignore = "slow: takes ten processor seconds or more"]
fn the_journals_of_release_0_2_are_enough() {
    opens_whole("format-2", |data| {
        for trader in TRADERS {
            ["archive", "outbox/index", "inbox/index"].iter().for_each(|part| data.delete(trader, part));
        }
    });
}

#[test]
fn a_network_of_dev_goes_on_after_its_certificates_have_expired() {
    const YEARS: Duration = Duration::from_secs(3 * 365 * 24 * 3_600);
    let record = |text: &str| Record { value: Some(text.into()), ..Record::default() };
    let mut data = Data::new();
    let network = data.start();
    create_topic(network.kafka("acme"), "orders", 1, &[]).expect("a new topic");
    produce(network.kafka("acme"), "orders", &[], &[record("before")]);
    network.terminate();
    data.set_clock(SystemTime::now() + YEARS);
    let network = data.start();
    produce(network.kafka("acme"), "orders", &[], &[record("after")]);
    assert_eq!(texts(&read_all(network.kafka("globex"), "orders", &[0], 2)), ["before", "after"]);
    network.terminate();
}
