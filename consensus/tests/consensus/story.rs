//! Provides the batches that tests on real nodes send, and helpers with which they wait.

use std::future::Future;
use std::time::Duration;
use waybill_types::entry::SendEntry;
use waybill_types::{Commitment, Digest, NodeId};

pub const PATIENCE: Duration = Duration::from_secs(60);

/// A batch of one record, of the first node's.
pub fn batch() -> SendEntry {
    SendEntry {
        connector: NodeId(1),
        commitment: Commitment(Digest::ZERO),
        size_bytes: 100,
        record_count: 1,
        attributes: 0,
        base_timestamp_ms: 0,
        max_timestamp_ms: 0,
        producer: None,
        declaration: None,
        piece: None,
    }
}

/// What comes in time; else the test fails, and says what did not come.
pub async fn in_time<T>(what: &str, future: impl Future<Output = T>) -> T {
    let awaited = tokio::time::timeout(PATIENCE, future).await;
    awaited.unwrap_or_else(|_| panic!("{what} did not come in time"))
}

/// Asks until there is an answer.
pub async fn eventually<T>(what: &str, mut ask: impl FnMut() -> Option<T>) -> T {
    let answered = async {
        loop {
            if let Some(answer) = ask() {
                return answer;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    in_time(what, answered).await
}
