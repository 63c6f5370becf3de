//! Generates the load on one node. It keeps a fixed number of entries in flight, and replaces each as soon as it
//! completes.

use crate::Failure;
use crate::latencies::Latencies;
use crate::protocol::Load;
use std::collections::VecDeque;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use tokio::sync::oneshot::{self, error::TryRecvError};
use waybill_consensus::replica::{Executed, ReplicaHandle};
use waybill_types::entry::{Producer, SendEntry};
use waybill_types::{Commitment, Digest, LedgerEntry, NodeId, Outcome};

/// Idempotent producers at each node.
const PRODUCERS: u64 = 16;
const RECORDS_PER_BATCH: u32 = 10;

/// Makes entries: what idempotent producers send, in their order.
pub struct Senders {
    connector: NodeId,
    made: u64,
}

impl Senders {
    /// Those of a node.
    pub fn new(connector: NodeId) -> Self {
        Senders { connector, made: 0 }
    }

    /// The next batch's metadata.
    pub fn next(&mut self) -> LedgerEntry {
        let producer = self.made % PRODUCERS;
        let round = self.made / PRODUCERS;
        self.made += 1;
        let mut commitment = [self.connector.0 as u8; 32];
        commitment[..8].copy_from_slice(&self.made.to_be_bytes());
        let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as i64;
        let base_sequence = (round * u64::from(RECORDS_PER_BATCH)) & 0x7fff_ffff;
        LedgerEntry::Send(SendEntry {
            connector: self.connector,
            commitment: Commitment(Digest(commitment)),
            size_bytes: 10_240,
            record_count: RECORDS_PER_BATCH,
            attributes: 0,
            base_timestamp_ms: now_ms,
            max_timestamp_ms: now_ms,
            producer: Some(Producer {
                id: producer as i64,
                epoch: 0,
                base_sequence: base_sequence as i32,
                txn_number: None,
            }),
            declaration: None,
            piece: None,
        })
    }
}

/// The result of a load.
pub struct Loaded {
    /// Entries that committed within the measured time.
    pub committed: u64,
    /// How long each of them took.
    pub latencies: Latencies,
}

/// Submits until the time is over, and waits for the rest.
///
/// Outcomes are collected once per block, when the replica reports progress. Waking a waiter for each entry would
/// measure the waiter instead of the cluster.
pub async fn run(replica: &ReplicaHandle, senders: &mut Senders, load: Load) -> Result<Loaded, Failure> {
    let from = Instant::now() + Duration::from_millis(load.warm_up_ms);
    let until = from + Duration::from_millis(load.measured_ms);
    let mut loaded = Loaded { committed: 0, latencies: Latencies::default() };
    let mut waiting: VecDeque<(Instant, oneshot::Receiver<Executed>)> = VecDeque::with_capacity(load.in_flight);
    let mut progress = replica.progress();
    loop {
        let mut now = Instant::now();
        while let Some((since, executed)) = waiting.front_mut() {
            match executed.try_recv() {
                Ok(Executed { outcome: Outcome::Appended { .. }, .. }) => {}
                Ok(Executed { outcome, .. }) => return Err(format!("a transaction came to {outcome:?}").into()),
                Err(TryRecvError::Empty) => break,
                Err(TryRecvError::Closed) => return Err("the replica has stopped".into()),
            }
            now = Instant::now();
            if now >= from && now < until {
                loaded.committed += 1;
                loaded.latencies.record(now - *since);
            }
            waiting.pop_front();
        }
        if load.pause_ms > 0 && waiting.is_empty() && now < until {
            tokio::time::sleep(Duration::from_millis(load.pause_ms)).await;
            now = Instant::now();
        }
        while now < until && waiting.len() < load.in_flight {
            match replica.submit(senders.next()) {
                Ok(executed) => waiting.push_back((Instant::now(), executed)),
                Err(refused) => return Err(refused.into()),
            }
        }
        if waiting.is_empty() {
            tokio::time::sleep_until(until.into()).await;
            return Ok(loaded);
        }
        progress.changed().await?;
    }
}
