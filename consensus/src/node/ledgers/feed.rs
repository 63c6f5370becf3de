//! The *feed* task copies the certified blocks of this node's replicas into the node's own copy of the global ledger.
//!
//! Topics, permissions, audits, receipts and deletion all read from that copy, so none of them has to wait for other
//! organisations.

use super::replicas::Replicas;
use crate::node::network::roster::Network;
use crate::replica::ReplicaHandle;
use std::collections::BTreeMap;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, mpsc};
use tokio::time::{Instant, timeout_at};
use waybill_ledger::global::{Anchor, BLOCKS_PER_ANCHOR_MAX};
use waybill_ledger::partition::Reader;
use waybill_ledger::state_machine::Visibility;
use waybill_raft::COMMAND_BYTES_MAX;
use waybill_tasks::blocking;
use waybill_types::{Height, LedgerId};

/// The minimum time between passes. A checkpoint of the system ledger starts one immediately.
const PASS_INTERVAL: Duration = Duration::from_millis(50);
/// The pause for a ledger whose blocks cannot be taken yet, for example because the system ledger is behind.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// The approximate size of the blocks that one pass takes from one ledger.
const STEP_BYTES: usize = 1 << 20;
/// The maximum number of blocks that one pass takes from one ledger. It is half of an anchor's limit, to leave room for
/// the blocks up to the next certificate.
const STEP_BLOCKS: Height = BLOCKS_PER_ANCHOR_MAX as Height / 2;
/// How long one pass may keep the system ledger waiting.
const TURN: Duration = Duration::from_millis(200);

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

/// The replicas with blocks to copy, each with the time at which it is due. They may outlive their topics.
type Due = BTreeMap<LedgerId, (Instant, ReplicaHandle)>;

pub(crate) struct Feed {
    network: Arc<Network>,
    replicas: Arc<Replicas>,
    /// The ledgers that have a new certificate, or whose replica has started.
    stable: Mutex<mpsc::UnboundedReceiver<LedgerId>>,
    /// Tells the anchor task which ledgers the feed has looked at.
    fed: mpsc::UnboundedSender<LedgerId>,
}

impl Feed {
    pub(crate) fn new(
        network: Arc<Network>,
        replicas: Arc<Replicas>,
        stable: mpsc::UnboundedReceiver<LedgerId>,
        fed: mpsc::UnboundedSender<LedgerId>,
    ) -> Arc<Self> {
        Arc::new(Feed { network, replicas, stable: Mutex::new(stable), fed })
    }

    pub(crate) async fn run(self: Arc<Self>) {
        let mut stable = self.stable.lock().await;
        // Start with all ledgers, because a restart after a panic has lost the record of which ones were due.
        let mut due: Due = self.replicas.all().into_iter().map(|it| (it.ledger, (Instant::now(), it))).collect();
        loop {
            let this = self.clone();
            let (left, is_whole) = blocking(move || this.pass(due)).await;
            due = left;
            let earliest = Instant::now() + if is_whole { PASS_INTERVAL } else { Duration::ZERO };
            let mut next = due.values().map(|(at, _)| earliest.max(*at)).min();
            loop {
                let noted = match next {
                    Some(next) => timeout_at(next, stable.recv()).await,
                    None => Ok(stable.recv().await),
                };
                let Ok(noted) = noted else { break };
                let Some(ledger) = noted else { return };
                if let Some(replica) = self.replicas.get(ledger) {
                    due.entry(ledger).or_insert((Instant::now(), replica));
                }
                let at = if ledger == LedgerId::SYSTEM { Instant::now() } else { earliest };
                next = Some(next.map_or(at, |next| next.min(at)));
            }
        }
    }

    /// Takes one step on each ledger that is due: the system ledger first, then those that have waited longest. Returns
    /// the ledgers that still have work, and false if any of them is due already.
    fn pass(&self, due: Due) -> (Due, bool) {
        let started = Instant::now();
        let mut left = Due::new();
        let mut is_whole = true;
        let mut due: Vec<_> = due.into_iter().collect();
        due.sort_by_key(|(ledger, (at, _))| (*ledger != LedgerId::SYSTEM, *at));
        for (ledger, (at, replica)) in due {
            let again_at = if at > started || started.elapsed() > TURN {
                is_whole &= at > started;
                at
            } else {
                let stepped = self.step(&replica.reader);
                let _ = self.fed.send(ledger);
                match stepped {
                    Ok(false) => continue,
                    Ok(true) => {
                        is_whole = false;
                        Instant::now()
                    }
                    Err(_) if !self.replicas.contains(ledger) => continue,
                    Err(reason) => {
                        tracing::debug!(%ledger, %reason, "blocks cannot be stored for audits and receipts yet");
                        Instant::now() + RETRY_AFTER
                    }
                }
            };
            left.insert(ledger, (again_at, replica));
        }
        (left, is_whole)
    }

    /// Copies the next range. Returns true if there are more.
    fn step(&self, reader: &Reader) -> Result<bool> {
        let global = self.network.global();
        let ledger = reader.ledger();
        if ledger == LedgerId::SYSTEM && self.network.is_hidden() {
            return Ok(false);
        }
        // Until the rules change, a downgrade to release 0.2 may open our copy. That release would assume that all
        // nodes have these blocks.
        if !global.system().rules().know_owner_ordering() && global.visibility(ledger) == Visibility::Network {
            return Ok(false);
        }
        if reader.skipped_height() > global.whole_height(ledger) {
            let is_for_all =
                global.visibility(ledger) == Visibility::Network && !global.system().is_at_home(ledger.topic);
            if is_for_all && !self.network.is_member() {
                return Err("our replica has skipped blocks that Raft will bring".into());
            }
            global.feed_cut(ledger, reader.cut()?.ok_or("the replica's cut is missing")?)?;
        }
        let Some(newest) = reader.latest_certificate().map(|certificate| certificate.checkpoint.height) else {
            return Ok(false);
        };
        let copied = global.whole_height(ledger);
        if copied >= newest {
            return Ok(false);
        }
        Ok(global.feed(&next_range(reader, copied, newest)?)?? < newest)
    }
}

/// Blocks of one epoch after a height, up to a certificate that covers them.
pub(crate) fn next_range(reader: &Reader, copied: Height, newest: Height) -> Result<Anchor> {
    let last = newest.min(copied + STEP_BLOCKS).min(reader.terms().end_of(copied + 1).unwrap_or(Height::MAX));
    let mut blocks = reader.blocks(copied + 1, last, STEP_BYTES)?;
    let fits = blocks.last().ok_or("the next block is missing")?.header.height;
    let certificate = reader.certificate_covering(fits)?.ok_or("the next certificate is missing")?;
    let end = certificate.checkpoint.height;
    blocks.extend(reader.blocks(fits + 1, end, COMMAND_BYTES_MAX)?);
    if blocks.last().map(|block| block.header.height) != Some(end) {
        return Err(format!("the blocks up to height {end} do not fit in one command").into());
    }
    Ok(Anchor { ledger: reader.ledger(), blocks, certificate: certificate.as_ref().clone() })
}
