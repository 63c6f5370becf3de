//! Starts a single replica, and gives it the resources that all replicas of the node share.

use crate::events::EventSender;
use crate::load::Load;
use crate::node::network::pings::Liveness;
use crate::node::network::roster::Network;
use crate::node::storage::Storage;
use crate::replica::{
    self, BusyPartitions, Pacer, Recovered, ReplicaHandle, ReplicaParts, StartError, Turns, stream_of,
};
use parking_lot::Mutex;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use tokio::sync::mpsc;
use waybill_identity::Identity;
use waybill_ledger::findings::Findings;
use waybill_links::Peers;
use waybill_pbft as pbft;
use waybill_storage::journal::StreamId;
use waybill_tasks::{Tasks, contain_now};
use waybill_types::{Body, ClusterId, Codec, Height, LedgerId, Membership, NodeId, Rules};

/// The maximum number of blocks between checkpoints. The ledgers' certificates depend on it, so changing it needs new
/// [`Rules`].
pub const CHECKPOINT_INTERVAL: u64 = 128;
/// How many proposals can be in flight. Fewer proposals are larger, and each costs every replica signatures and syncs.
const WINDOW: u64 = 8;
/// How many verified signatures each core remembers locally. The [cache of the process](waybill_ledger::signatures)
/// backs it up.
const VERIFIED_SIGNATURES: usize = 32;
/// Short, because clients wait for each change of the system ledger, which only becomes visible once it is certified.
const SYSTEM_CHECKPOINT_IDLE_MS: u64 = 5;

pub(crate) struct Starter {
    pub(crate) network: Arc<Network>,
    pub(crate) identity: Arc<Identity>,
    pub(crate) storage: Storage,
    pub(crate) recovered: Unstarted,
    pub(crate) peers: Peers,
    pub(crate) liveness: Arc<Liveness>,
    pub(crate) timing: pbft::Timing,
    /// See [`pbft::Restored::may_be_outdated`]. 0 at the node's first start.
    pub(crate) outdated_until_ms: u64,
    pub(crate) load: Arc<Load>,
    pub(crate) events: EventSender,
    pub(crate) findings: Findings,
    pub(crate) turns: Turns,
    pub(crate) busy_partitions: Arc<BusyPartitions>,
    pub(crate) pacer: Arc<Pacer>,
    /// Tells the feed which ledgers have a new certificate.
    pub(crate) stable: mpsc::UnboundedSender<LedgerId>,
}

/// How a ledger begins. The genesis fixes this for the system ledger, and the system ledger for every partition.
pub(crate) struct FirstEpoch {
    /// The cluster that sequences the ledger.
    pub(crate) cluster: ClusterId,
    /// The ledger's first replicas. Later epochs may have others.
    pub(crate) membership: Membership,
    /// The body of the ledger's first block.
    pub(crate) first_body: Body,
}

impl Starter {
    /// Starts a replica, and blocks while its ledger is replayed. Returns `None` after a panic, and if an earlier start
    /// has already taken the ledger's journal records.
    pub(crate) fn start(
        &self,
        ledger: LedgerId,
        first_epoch: FirstEpoch,
        learners: BTreeSet<NodeId>,
        tasks: Tasks,
    ) -> Result<Option<ReplicaHandle>, StartError> {
        let FirstEpoch { cluster, membership, first_body } = first_epoch;
        let first_origins = first_body.config.iter().flat_map(|config| &config.origins);
        let config = pbft::Config {
            network: self.network.id(),
            ledger,
            cluster,
            membership,
            me: 0,
            base: 0,
            origins: first_origins.map(|member| (member.node, member.key)).collect(),
            rules: first_body.config.as_ref().map_or(Rules::FIRST, |config| config.rules),
            first_body: first_body.to_bytes(),
            checkpoint_interval: CHECKPOINT_INTERVAL,
            limits: pbft::Limits {
                window: WINDOW,
                verified_signatures: VERIFIED_SIGNATURES,
                ..pbft::Limits::default()
            },
            timing: match ledger {
                LedgerId::SYSTEM => pbft::Timing { checkpoint_idle_ms: SYSTEM_CHECKPOINT_IDLE_MS, ..self.timing },
                _ => self.timing,
            },
        };
        let Some(recovered) = self.recovered.take(stream_of(ledger)) else { return Ok(None) };
        let parts = ReplicaParts {
            config,
            learners: Arc::new(learners),
            recovered,
            identity: self.identity.clone(),
            journal: self.storage.journal.clone(),
            archive: self.storage.archive.clone(),
            peers: self.peers.clone(),
            clock: self.liveness.clock(),
            failure_detector: self.liveness.failure_detector(),
            load: self.load.clone(),
            events: self.events.clone(),
            findings: self.findings.clone(),
            scrutiny: match ledger {
                // The system ledger's own blocks certify the keys, and only the global ledger reads them from there.
                // This replica therefore checks only the roots of a takeover.
                LedgerId::SYSTEM => self.network.global().scrutiny().of_roots(),
                _ => self.network.global().scrutiny().clone(),
            },
            // The system ledger does not queue behind partitions.
            turns: if ledger == LedgerId::SYSTEM { Turns::default() } else { self.turns.clone() },
            pacer: self.pacer.clone(),
            busy_partitions: if ledger == LedgerId::SYSTEM { Arc::default() } else { self.busy_partitions.clone() },
            boot: self.storage.journal.memory(),
            outdated_until_ms: self.outdated_until_ms,
            stable: self.stable.clone(),
            tasks,
        };
        contain_now("replica", || replica::start(parts)).ok().transpose()
    }
}

/// What the journal holds of the replicas that have not started yet.
pub(crate) struct Unstarted(Mutex<HashMap<StreamId, Option<Recovered>>>);

impl Unstarted {
    pub(crate) fn new(recovered: HashMap<StreamId, Recovered>) -> Self {
        Unstarted(Mutex::new(recovered.into_iter().map(|(stream, records)| (stream, Some(records))).collect()))
    }

    /// The height up to which the journal has certificates of a ledger, or 0 once its replica has started.
    pub(crate) fn certified_height(&self, ledger: LedgerId) -> Height {
        self.0.lock().get(&stream_of(ledger)).and_then(Option::as_ref).map_or(0, Recovered::certified_height)
    }

    /// Whether the journal must keep a segment until the ledger's replica has started, and archived its blocks.
    pub(crate) fn needs_journal(&self, ledger: LedgerId) -> bool {
        self.0.lock().get(&stream_of(ledger)).and_then(Option::as_ref).and_then(Recovered::oldest_segment).is_some()
    }

    /// Lets a stopped replica start again from the archive alone. It must never have voted.
    pub(crate) fn forget(&self, ledger: LedgerId) {
        self.0.lock().remove(&stream_of(ledger));
    }

    /// Takes a ledger's recovered records. Returns `None` if they were taken before, because a replica that started
    /// without them could vote twice.
    fn take(&self, stream: StreamId) -> Option<Recovered> {
        self.0.lock().get_mut(&stream).map_or_else(|| Some(Recovered::default()), Option::take)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_with_records_gets_one_start_and_a_new_one_any_number() {
        let old = StreamId([1; 16]);
        let new = StreamId([2; 16]);
        let unstarted = Unstarted::new([(old, Recovered::default())].into());
        assert_eq!([old, old, new, new].map(|stream| unstarted.take(stream).is_some()), [true, false, true, true]);
    }
}
