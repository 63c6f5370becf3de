//! Compares regular expressions, by using them as filters of transactional ids.
//!
//! Subscriptions accept the same expressions, but Kafka resolves those only periodically.

use kafka_protocol::messages::{
    FindCoordinatorRequest, InitProducerIdRequest, ListTransactionsRequest, TransactionalId,
};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_test_wire::Client;
use waybill_test_wire::requests::text;

use super::Both;

const IDS: [&str; 14] = ["a", "A", "b", "aa", "ab", "a.b", "a-1", "a{", "a{,2}", "é", "Ω", "[", "&", "a b"];
const PIECES: [&str; 60] = [
    "a",
    "a",
    "a",
    "b",
    "A",
    "é",
    "1",
    "-",
    ".",
    ".*",
    ".+",
    "|",
    "|",
    "?",
    "*",
    "+?",
    "{",
    "{2}",
    "{1,}",
    "{,2}",
    "a{0,1000}",
    "{1001}",
    "(",
    ")",
    "(a|b)",
    "(?:a)",
    "(?i)",
    "(?i:É)",
    "(?s).",
    "(?U)",
    "(?-i)",
    "(?P<n>a)",
    "(?<1>b)",
    "(?=a)",
    "^",
    "$",
    r"\A",
    r"\z",
    r"\b",
    r"\.",
    r"\-",
    r"\ ",
    r"\d",
    r"\W",
    r"\s",
    r"\pL",
    r"\p{Greek}",
    r"\P{Lu}",
    r"\Qa.b\E",
    r"\Q{",
    r"\141",
    r"\x61",
    r"\x{e9}",
    r"\1",
    "[a-b]",
    "[^a]",
    "[a&&b]",
    "[[]",
    r"[\d-]",
    "[[:upper:]]",
];

pub fn compare(both: &mut Both) {
    for (broker, id) in (0..2).flat_map(|broker| IDS.map(|id| (broker, id))) {
        let broker = &mut both.brokers[broker];
        let request = InitProducerIdRequest::default().with_transactional_id(Some(TransactionalId(text(id))));
        eventually("a producer id", LIMIT, || {
            // This makes Kafka create its topic of transactions.
            broker.ask(3, &FindCoordinatorRequest::default().with_key_type(1).with_key(text(id)));
            (broker.ask(4, &request.clone().with_transaction_timeout_ms(60_000)).error_code == 0).then_some(())
        });
    }
    for _ in 0..2_000 {
        let pattern: String = (0..=both.below(4)).map(|_| both.one_of(&PIECES)).collect();
        let [kafka, ours] = both.brokers.each_mut().map(|broker| matching(broker, &pattern));
        // What release 0.2 took stays valid, such as `a**`.
        if kafka.0 == 0 || ours.0 != 0 {
            both.agree(&format!("the pattern {pattern}"), |broker| matching(broker, &pattern));
        }
    }
}

fn matching(broker: &mut Client, pattern: &str) -> (i16, Vec<&'static str>) {
    let listed = broker.ask(2, &ListTransactionsRequest::default().with_transactional_id_pattern(Some(text(pattern))));
    let is_listed = |id: &&str| listed.transaction_states.iter().any(|state| state.transactional_id.as_str() == *id);
    (listed.error_code, IDS.into_iter().filter(is_listed).collect())
}
