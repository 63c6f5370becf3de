//! From empty directories to an exchange, with `waybill init`, `invite`, `join`, `approve` and `status`.

mod approvals;
mod further_nodes;
mod inspected;
mod readme;
mod two_companies;

use waybill_compat_tests::companies::Machine;
use waybill_compat_tests::librdkafka::{produce_texts, read_all, texts, topics};
use waybill_compat_tests::wait::{LIMIT, eventually};

/// The owner grants a new topic to its partner, and sends a record that the partner reads.
fn trade(owner: &Machine, (name, partner): (&str, &Machine), topic: &str) {
    owner.says(&format!("access grant {name} {topic}"));
    produce_texts(&owner.kafka(), topic, &["one book"]);
    eventually("the partner sees the topic", LIMIT, || topics(&partner.kafka()).remove(topic));
    assert_eq!(texts(&read_all(&partner.kafka(), topic, &[0], 1)), ["one book"]);
}
