//! Tests every mainstream Kafka client, unmodified, from one organisation to another.
//!
//! Each story of this client matrix runs on `waybill dev`. In the module `joined` it also runs between two companies
//! that were set up with `init` and `join`.

mod admin;
mod company;
pub mod debian;
mod docker;
mod door;
mod flights;
mod gaps;
mod group;
mod kcat;
mod keys;
pub mod kubernetes;
mod large;
mod package;
mod production;
mod results;
mod round_trip;
mod security;
mod shared;
mod shares;
mod supplier;
mod tools;

use waybill_compat_tests::client::{CLIENTS, Client};

use shared::{Partners, Setup};
pub use tools::installed_tools;

/// Makes a module of tests for each client and kind of network: `basic` leaves out the stories that need a group or
/// a partitioner.
macro_rules! clients {
    ($($module:ident: $name:literal, $needs:literal, $stories:ident;)*) => {
        const TESTED: &[&str] = &[$($name),*];
        $(clients!(@module Dev, $module, $name, $needs, $stories);)*
        // Tests run in the order of their names, so these share one network.
        mod joined {
            $(clients!(@module Joined, $module, $name, $needs, $stories);)*
        }
    };
    (@module $setup:ident, $module:ident, $name:literal, $needs:literal, all) => {
        clients!(@module $setup, $module, $name, $needs, basic,
            group::two_members_share_and_one_takes_over,
            group::a_group_that_starts_before_the_grant_gets_every_record,
            keys::keys_that_wait_for_a_grant_stay_in_their_partitions_or_raise_an_alert);
    };
    (@module $setup:ident, $module:ident, $name:literal, $needs:literal, basic $(, $file:ident::$story:ident)*) => {
        mod $module {
            clients!(@stories $setup, $name, $needs,
                round_trip::every_codec_crosses_byte_for_byte,
                large::records_of_10_mb_cross,
                gaps::gaps_are_passed,
                admin::admin_calls_do_what_they_say,
                security::log_in_and_tls_let_users_in_and_nobody_else
                $(, $file::$story)*);
        }
    };
    (@stories $setup:ident, $name:literal, $needs:literal, $($file:ident::$story:ident),*) => {
        $(#[test]
        #[ignore = $needs]
        fn $story() {
            use crate::matrix::{self, Setup};
            matrix::run(Setup::$setup, $name, stringify!($story), matrix::$file::$story);
        })*
    };
}

clients! {
    rdkafka: "rdkafka", "needs libssl-dev, and builds a client", all;
    rskafka: "rskafka", "slow: builds a client", basic;
    confluent_kafka: "confluent-kafka", "needs Python", all;
    kafka_python: "kafka-python", "needs Python", all;
    aiokafka: "aiokafka", "needs Python", all;
    kafkajs: "kafkajs", "needs Node.js and npm", all;
    java_4: "java-4", "needs a JDK and Maven", all;
    java_3_9: "java-3.9", "needs a JDK and Maven", all;
    franz_go: "franz-go", "needs Go", all;
    sarama: "sarama", "needs Go", all;
    kafka_go: "kafka-go", "needs Go", all;
}

#[test]
fn every_client_has_its_stories() {
    assert_eq!(Vec::from_iter(CLIENTS.iter().map(|client| client.name)), TESTED);
}

fn run(setup: Setup, client: &str, name: &str, story: fn(&Client, &Partners)) {
    let client = Client::named(client);
    results::record(client.name, client.version(), name, || {
        client.installed();
        shared::with_partners(setup, |partners| story(client, partners));
    });
}
