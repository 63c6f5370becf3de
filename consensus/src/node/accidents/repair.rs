//! Keeps the archive whole while the node runs, by scrubbing its files and fetching the blocks that it has lost.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use waybill_ledger::findings::{Check, Finding, Findings, Subject};
use waybill_storage::archive::Archive;
use waybill_storage::parity::Condition;
use waybill_storage::table::TableError;
use waybill_tasks::blocking;

use super::stop_signal::StopSignal;
use crate::node::ledgers::replicas::Replicas;
use waybill_links::Peers;

const LOOK_EVERY: Duration = Duration::from_secs(5);
const SCRUB_EVERY: Duration = Duration::from_secs(24 * 3600);
/// After each file, the scrub rests this many times as long as the check took, so it uses at most 2 % of the disk's
/// time.
const REST: u32 = 49;
const FETCH_EVERY: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub(crate) struct Repairer {
    pub archive: Archive,
    /// Whether this start has rebuilt the archive.
    pub was_salvaged: bool,
    pub replicas: Arc<Replicas>,
    pub peers: Peers,
    pub findings: Findings,
    pub stop_signal: StopSignal,
}

impl Repairer {
    pub async fn run_scrubs(self) {
        if self.was_salvaged {
            self.report("rebuilt from what could be read");
        }
        let mut due = Instant::now();
        let mut is_beyond_repair = false;
        loop {
            waybill_tasks::tick(LOOK_EVERY).await;
            let checked = if self.archive.is_damaged() && !is_beyond_repair {
                let archive = self.archive.clone();
                let repaired = blocking(move || archive.repair()).await;
                is_beyond_repair = self.archive.is_damaged();
                // Restart only once. On a disk that keeps failing, each restart would leave another copy of the
                // archive.
                if is_beyond_repair && !self.was_salvaged {
                    self.stop_signal.restart("the archive is damaged, and is rebuilt at the start");
                }
                repaired
            } else if due <= Instant::now() {
                due = Instant::now() + SCRUB_EVERY;
                self.check_each_file().await
            } else {
                continue;
            };
            match checked {
                Ok(Condition::Intact) => {}
                Ok(Condition::Repaired) => self.report("repaired from parity"),
                Ok(Condition::Damaged) => self.report("to be rebuilt at the next start"),
                Err(error) => tracing::warn!(%error, "the scrub of the archive has failed"),
            }
        }
    }

    async fn check_each_file(&self) -> Result<Condition, TableError> {
        let mut worst = Condition::Intact;
        let archive = self.archive.clone();
        for file in blocking(move || archive.files()).await? {
            let archive = self.archive.clone();
            let started = Instant::now();
            worst = worst.max(blocking(move || archive.check(&file)).await?);
            if self.archive.is_damaged() {
                break;
            }
            sleep(started.elapsed() * REST).await;
        }
        Ok(worst)
    }

    fn report(&self, outcome: &str) {
        self.findings
            .raise(Finding::failed(Check::DamagedArchive, Subject::Node(self.peers.me())).with("outcome", outcome));
    }

    /// Points each replica that has lost blocks at the other nodes that keep its ledger, one after the other. Left
    /// alone, a replica asks only other replicas, although nodes that merely follow the ledger have its blocks too.
    pub async fn run_lost_block_fetches(self) {
        for turn in 0.. {
            let mut lacking = Vec::new();
            self.replicas.for_each(|replica| lacking.extend(replica.lost_blocks().map(|_| replica.clone())));
            for replica in &lacking {
                let mut keepers = self.peers.connected();
                keepers.retain(|node| replica.keeps_it(*node));
                if !keepers.is_empty() {
                    replica.inbox.fetch_from(keepers[turn % keepers.len()]);
                }
            }
            waybill_tasks::tick(if lacking.is_empty() { LOOK_EVERY } else { FETCH_EVERY }).await;
        }
    }
}
