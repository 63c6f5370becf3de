//! Tests that three organisations keep working when `waybill dev --without` leaves out the fourth.

use waybill_compat_tests::librdkafka::{create_topic, produce_texts, read_all, texts};
use waybill_compat_tests::network::Data;

#[test]
fn a_network_of_dev_works_without_one_of_its_nodes() {
    let data = Data::new();
    data.start().terminate();
    let network = data.start_without(&["notary"]);
    create_topic(network.kafka("acme"), "orders", 1, &[]).expect("a new topic");
    produce_texts(network.kafka("acme"), "orders", &["without the notary"]);
    assert_eq!(texts(&read_all(network.kafka("globex"), "orders", &[0], 1)), ["without the notary"]);
    network.terminate();
}
