//! Defines one simulated node, which has a replica, a disk and a ledger.

use super::contract::Contract;
use super::disk::{Disk, Loss};
use super::keys::Keys;
use super::ledger::Ledger;
use super::plan::{Clock, Plan};
use super::random::Random;
use crate::config::Config;
use crate::io::{Input, Output, Restored, Signatures};
use crate::record;
use crate::replica::Replica;
use crate::{ReplicaIndex, Sequence, StartError};
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};
use waybill_types::{Certificate, Checkpoint, Digest, Envelope, Epoch, LedgerEntry, Membership, NodeId, entry};

/// The simulated clock starts here, in milliseconds since 1970.
const EPOCH_MS: u64 = 1_800_000_000_000;
/// For how long after a restart an epoch that is new to a node may be one that it has forgotten.
const OUTDATED_US: u64 = 20_000_000;

pub(crate) struct Node {
    /// Its number, which is its node id. Both halves of a twin have the same.
    pub number: u8,
    /// It follows the protocol.
    pub correct: bool,
    /// Its process runs.
    pub up: bool,
    /// Its journal was found corrupt: it stays down.
    pub refused: bool,
    /// Of the epoch of its replica, or of its last one.
    pub config: Option<Config>,
    /// None while it is down or not a member.
    pub replica: Option<Replica<Keys>>,
    /// Increases with each crash and each start of a replica. Events for an earlier life are ignored.
    pub life: u64,
    pub disk: Disk,
    /// How often its machine has stopped.
    boots: u8,
    pub ledger: Ledger,
    pub stable: Option<Certificate>,
    /// How each epoch ended.
    pub ended: BTreeMap<Epoch, Certificate>,
    /// Up to here its ledger was fetched, last: those bodies need no record of ours, and are synced.
    pub fetched: Sequence,
    /// Bodies that the replica has handed out and the ledger has not applied.
    pub to_execute: VecDeque<(Sequence, Bytes)>,
    pub syncing: bool,
    /// It crashes after so many more outputs, in the middle of performing them.
    pub crash_after: Option<u64>,
    /// Grows with each start of the process.
    pub incarnation: u64,
    /// How many envelopes it has signed in this incarnation.
    pub submitted: u64,
    /// The epoch for which it has voted in this incarnation.
    pub voted: Epoch,
    restarted_at_us: Option<u64>,
    clock: Clock,
    /// Distinguishes the two halves of a twin.
    half: u8,
}

impl Node {
    pub(crate) fn new(plan: &Plan, number: u8, half: u8) -> Node {
        Node {
            number,
            correct: plan.is_correct(number),
            up: false,
            refused: false,
            config: None,
            replica: None,
            life: 0,
            disk: Disk::default(),
            boots: 1,
            ledger: Ledger::new(plan.genesis()).running(plan.runs_a_contract().then(|| Contract::new(number % 2 == 1))),
            stable: None,
            ended: BTreeMap::new(),
            fetched: 0,
            to_execute: VecDeque::new(),
            syncing: false,
            crash_after: None,
            incarnation: 0,
            submitted: 0,
            voted: 0,
            restarted_at_us: None,
            clock: plan.nodes[usize::from(number)].clock,
            half,
        }
    }

    pub(crate) fn id(&self) -> NodeId {
        NodeId(u32::from(self.number))
    }

    /// The membership in which its replica runs, or last ran.
    pub(crate) fn membership(&self) -> Option<&Membership> {
        self.config.as_ref().map(|config| &config.membership)
    }

    /// The epoch that it is in: its replica's, or that of its ledger.
    pub(crate) fn epoch(&self) -> Epoch {
        match (&self.replica, &self.config) {
            (Some(_), Some(config)) => config.membership.epoch,
            _ => self.ledger.membership().epoch,
        }
    }

    /// Another node's place in its membership.
    pub(crate) fn index_of(&self, number: u8) -> Option<ReplicaIndex> {
        self.membership()?.index_of(NodeId(u32::from(number))).map(|index| index as ReplicaIndex)
    }

    /// The node at a place of its membership.
    pub(crate) fn number_of(&self, index: ReplicaIndex) -> Option<u8> {
        self.membership()?.members.get(usize::from(index)).map(|member| member.node.0 as u8)
    }

    /// Its clock, in milliseconds since 1970.
    pub(crate) fn now_ms(&self, now_us: u64) -> u64 {
        EPOCH_MS + self.clock.ahead_ms + now_us * self.clock.rate_permille / 1_000_000
    }

    /// When its clock shows this.
    pub(crate) fn due_us(&self, at_ms: u64) -> u64 {
        let since = at_ms.saturating_sub(EPOCH_MS + self.clock.ahead_ms);
        (since * 1_000_000).div_ceil(self.clock.rate_permille)
    }

    /// Starts the process.
    pub(crate) fn start(&mut self, plan: &Plan, now_us: u64) -> Result<Vec<Output>, StartError> {
        self.up = true;
        self.restarted_at_us = (self.life > 0).then_some(now_us);
        self.incarnation += 1;
        self.submitted = 0;
        self.voted = 0;
        self.disk.prune(self.stable.as_ref().map_or(0, |certificate| certificate.checkpoint.height));
        self.start_replica(plan, now_us)
    }

    /// Starts the replica of the epoch that the ledger is in, if this node is a member of it.
    pub(crate) fn start_replica(&mut self, plan: &Plan, now_us: u64) -> Result<Vec<Output>, StartError> {
        self.life += 1;
        self.syncing = false;
        self.replica = None;
        self.to_execute.clear();
        self.disk.begin_life();
        let height = self.ledger.height();
        let over = self.ledger.ends_epoch();
        // The epoch goes on until the height that ended it is certified.
        let certified = self.ledger.block(height).is_some_and(|block| self.ended.contains_key(&block.epoch));
        let ends_epoch = over && !certified;
        let at = if ends_epoch { height } else { height + 1 };
        let ledger = &self.ledger;
        let members = ledger.membership_at(at);
        let base = ledger.base_at(at);
        let rules = ledger.rules_at(at);
        let Some(config) = plan.config_in(self.number, members, base, rules) else { return Ok(Vec::new()) };
        let stable = self.stable.clone().filter(|stable| stable.checkpoint.epoch == config.membership.epoch);
        let low = stable.as_ref().map_or(0, |certificate| certificate.checkpoint.height);
        let restored = Restored {
            stable,
            executed: height,
            ends_epoch,
            origins: self.ledger.origins(),
            records: self.disk.records().iter().filter(|record| record::needed(record, low)).cloned().collect(),
            checkpoints: self.checkpoints_after(low, &config),
            boot: [self.boots; 16],
            may_be_outdated: self.restarted_at_us.is_some_and(|at| now_us < at + OUTDATED_US),
        };
        self.config = Some(config.clone());
        let keys = Keys::of(self.number, plan.real_keys);
        let mut out = Vec::new();
        self.replica = Some(Replica::start(config, keys, restored, self.now_ms(now_us), &mut out)?);
        Ok(out)
    }

    /// What its ledger has at the checkpoints above a height.
    fn checkpoints_after(&self, low: Sequence, config: &Config) -> Vec<Checkpoint> {
        let heights = low.max(config.base) + 1..=self.ledger.height();
        let checkpoints = heights.filter(|height| self.ledger.block(*height).is_some_and(|block| block.checkpoint));
        checkpoints.filter_map(|height| self.ledger.checkpoint(config, height)).collect()
    }

    /// Crashes the machine (losing all or part of the unsynced records and blocks), crashes only the process, or shuts
    /// down cleanly. Blocks under a stable checkpoint, or under one that it has signed, are never lost.
    pub(crate) fn crash(&mut self, random: &mut Random) -> Loss {
        self.up = false;
        self.crash_after = None;
        self.life += 1;
        let replica = self.replica.take();
        let loss = self.disk.lose(random);
        if loss == Loss::Nothing {
            let mut out = Vec::new();
            replica.into_iter().for_each(|replica| replica.close(&mut out));
            self.disk.close(out);
        }
        let stable = self.stable.as_ref().map_or(0, |certificate| certificate.checkpoint.height);
        let signed = self.disk.records().iter().filter_map(record::checkpointed).max().unwrap_or(0);
        let height = self.ledger.height();
        let safe = stable.max(self.fetched).max(signed).min(height);
        self.ledger.truncate(match loss {
            Loss::Unsynced => safe,
            Loss::Part => random.between(safe, height),
            Loss::Unwritten | Loss::Nothing => height,
        });
        if loss != Loss::Unwritten {
            self.boots += 1;
        }
        loss
    }

    pub(crate) fn handle(&mut self, now_us: u64, input: Input) -> Vec<Output> {
        let now_ms = self.now_ms(now_us);
        let mut out = Vec::new();
        if let Some(replica) = &mut self.replica {
            replica.handle(now_ms, input, &mut out);
        }
        out
    }

    /// The next envelope of this incarnation.
    pub(crate) fn next_envelope(&mut self, entry: Option<LedgerEntry>, real_keys: bool) -> Option<Envelope> {
        let cluster = self.config.as_ref()?.cluster;
        let group = Digest([self.number.wrapping_mul(2).wrapping_add(self.half); 32]);
        let commit = entry::Commit { group, offset: self.submitted as i64 };
        let entry = entry.unwrap_or(LedgerEntry::Commit(commit));
        let keys = Keys::of(self.number, real_keys);
        let number = self.submitted;
        self.submitted += 1;
        let sign = |preimage: &[u8]| keys.sign(preimage);
        Some(Envelope::new(cluster, self.id(), self.incarnation, number, vec![entry], sign))
    }

    /// A copy of its machine, without the process.
    pub(crate) fn copy(&self) -> Node {
        Node {
            number: self.number,
            correct: self.correct,
            up: false,
            refused: self.refused,
            config: self.config.clone(),
            replica: None,
            life: self.life,
            disk: self.disk.clone(),
            boots: self.boots,
            ledger: self.ledger.clone(),
            stable: self.stable.clone(),
            ended: self.ended.clone(),
            fetched: self.fetched,
            to_execute: VecDeque::new(),
            syncing: false,
            crash_after: None,
            incarnation: self.incarnation,
            submitted: self.submitted,
            voted: self.voted,
            restarted_at_us: None,
            clock: self.clock,
            half: self.half,
        }
    }

    /// An old copy of its machine is brought back.
    pub(crate) fn restore(&mut self, copy: &Node) {
        let life = self.life + 1;
        *self = Node { life, ..copy.copy() };
    }
}
