//! Runs the test suites of Kafka's client libraries against Waybill.
//!
//! Each suite has a list of the tests that pass, which may only grow, and gives a reason for every other test. Only
//! franz-go's suite waits for a turn with `turn::take`, since the other suites' tests are idle most of the time.

pub mod franz_go;
mod librdkafka;
mod rust_clients;
mod sources;

pub use librdkafka::build;
