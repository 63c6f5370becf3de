//! An organisation orders a topic alone. The others say so when it leaves them out.

use crate::failures::misbehaving::total;
use waybill_compat_tests::alerts;
use waybill_compat_tests::librdkafka::{create_topic_on, produce_texts};
use waybill_compat_tests::network::ORGANISATIONS;
use waybill_compat_tests::organisations::{Organisations, Process};
use waybill_compat_tests::wait::{LIMIT, eventually};

#[test]
#[ignore = "slow: waits 20 s for the owner"]
fn a_reader_whose_receipts_the_owner_leaves_out_raises_an_alert() {
    let organisations = Organisations::new();
    let nodes: Vec<Process<'_>> = ORGANISATIONS.map(|name| organisations.spawn_corruptible(name)).into();
    nodes.iter().for_each(Process::wait_until_open);
    create_topic_on(&organisations.kafka("globex"), "orders", &[2], &[]).expect("a new topic");
    organisations.misbehave("globex", "censor");
    eventually("globex leaves out what acme submits", LIMIT, || {
        produce_texts(&organisations.kafka("globex"), "orders", &["a"]);
        (total(&organisations, "globex", "waybill_misdeeds_total") > 0.0).then_some(())
    });
    assert_eq!(alerts::expect(&organisations.http("acme"), "unordered", Some("globex"))["topic"], "orders");
    nodes.into_iter().for_each(Process::terminate);
}
