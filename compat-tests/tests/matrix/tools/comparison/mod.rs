//! Sends the same requests to Apache Kafka and to Waybill, and compares the answers.
//!
//! Values are generated from a seed. `WAYBILL_SEED` chooses another seed, and `WAYBILL_KAFKA_JARS` names the folder of
//! another Kafka. Every difference that is allowed here is documented in `docs/reference/clients.md`.

mod batches;
mod patterns;
mod quotas;
mod settings;
mod versions;

use std::fmt::Debug;
use std::path::Path;
use std::time::{Duration, Instant};

use waybill_compat_tests::network::Network;
use waybill_test_wire::Client;

use super::Tools;
use super::service::start_kafka;

/// How long Kafka's broker may take to learn of what its controller has done.
const SETTLED_WITHIN: Duration = Duration::from_secs(5);

pub fn kafka_answers_the_same(tools: &Tools, network: &Network) {
    let files = tempfile::tempdir().expect("a temporary directory");
    let other = std::env::var_os("WAYBILL_KAFKA_JARS").map(|jars| Tools::new(Path::new(&jars)));
    let (_broker, kafka) = start_kafka(other.as_ref().unwrap_or(tools), files.path());
    let seed = std::env::var("WAYBILL_SEED").map_or(1, |seed| seed.parse().expect("a number"));
    let brokers = [kafka.as_str(), network.kafka("acme")].map(Client::connect);
    let mut both = Both { brokers, dice: seed, compared: 0, differences: Vec::new() };
    versions::compare(&mut both);
    settings::compare(&mut both);
    quotas::compare(&mut both);
    patterns::compare(&mut both);
    batches::compare(&mut both);
    let Both { compared, differences, .. } = both;
    println!("{compared} answers compared");
    assert!(differences.is_empty(), "{} differences with seed {seed}:\n{}", differences.len(), differences.join("\n"));
}

/// Kafka and Waybill.
struct Both {
    brokers: [Client; 2],
    dice: u64,
    compared: usize,
    differences: Vec<String>,
}

impl Both {
    /// Asks each once. Returns the answer if they agree.
    fn agree<T: PartialEq + Debug>(&mut self, what: &str, ask: impl FnMut(&mut Client) -> T) -> Option<T> {
        self.agree_within(Duration::ZERO, what, ask)
    }

    /// The same for a question that may be repeated.
    fn settle<T: PartialEq + Debug>(&mut self, what: &str, ask: impl FnMut(&mut Client) -> T) -> Option<T> {
        let patience = if self.differences.len() < 5 { SETTLED_WITHIN } else { SETTLED_WITHIN / 20 };
        self.agree_within(patience, what, ask)
    }

    fn agree_within<T: PartialEq + Debug>(
        &mut self,
        limit: Duration,
        what: &str,
        mut ask: impl FnMut(&mut Client) -> T,
    ) -> Option<T> {
        let began = Instant::now();
        self.compared += 1;
        loop {
            let [kafka, waybill] = self.brokers.each_mut().map(&mut ask);
            if kafka == waybill {
                return Some(kafka);
            }
            if began.elapsed() >= limit {
                self.differences.push(format!("{what}: Kafka {kafka:?}, Waybill {waybill:?}"));
                return None;
            }
        }
    }

    /// A linear congruential generator with Knuth's constants, of which the high bits are good.
    fn below(&mut self, bound: usize) -> usize {
        self.dice = self.dice.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.dice >> 33) as usize % bound
    }

    fn one_of<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())]
    }
}
