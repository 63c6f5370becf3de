//! The exchange is the state machine of a topic's partition.
//!
//! It decides who may send, appends each batch exactly once, and checks the entries that record deliveries, erasures
//! and deletions. It never sees a payload, and does not remember who sent which batch.

use super::append_times::AppendTimes;
use super::custom::{Custom, Hooks, InBlock};
use super::demands::Demands;
use super::erasures::{Erasure, Erasures};
use super::producers::{self, Producers, Sequenced};
use super::retention::Marks;
use super::rights::{Rights, config_digest, rights_of, well_formed};
use super::txns::{PendingTxns, Txns};
use super::{Call, Notice, Quarantine, RefuseReason, Uploads, may_read};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use waybill_types::access::PartnerOperation;
use waybill_types::claims::{Answer, Demand, Dispute, NotServed};
use waybill_types::codec::{Codec, DecodeError, Reader, decode_items};
use waybill_types::conditions::{Decide, Sealing};
use waybill_types::digest::Hasher;
use waybill_types::entry::{
    Advance, ApplyRetention, Commit, Config, Destroy, Erase, Receive, ReceiveAgain, RecordRoots, Refuse, Retrieve,
    Rewrite, SendEntry,
};
use waybill_types::files::{DropFiles, FilesChecked, PIECE_BYTES_MAX, Piece, PieceKind};
use waybill_types::receive::BatchesRoot;
use waybill_types::txn::Marker;
use waybill_types::{Digest, LedgerEntry, Member, NodeId, Offset, OrgId, Outcome, Rejection, Rules};

/// How many offsets one batch can take. This is far more than any client sends, yet too few to exhaust the offsets by
/// lying about the count: that would take 2^39 such batches.
pub const RECORDS_PER_BATCH_MAX: u32 = 1 << 24;
/// How far a batch's timestamps can be ahead of the ledger's time: Kafka's default for `message.timestamp.after.max.ms`
/// (KIP-1030). Without a limit, one batch dated far in the future would match every search by timestamp.
pub const TIMESTAMP_AFTER_MAX_MS: u64 = 60 * 60 * 1000;

/// How far the clock behind an [`ApplyRetention`] may be ahead of the block's time. Replicas tolerate the same skew in
/// each other's clocks.
const RETENTION_AHEAD_MS_MAX: u64 = 60_000;
/// The longest reason for an erasure, or for keeping erased data.
pub const ERASE_REASON_BYTES_MAX: usize = 1000;
/// How many batches one entry can rewrite. Each batch's receipt includes the whole entry, at 84 bytes per
/// batch.
pub const BATCHES_PER_REWRITE_MAX: usize = 64;

/// The bits of Kafka's batch attributes that hold the compression codec. Five values are defined.
const CODEC: i16 = 0x07;
const CODEC_MAX: i16 = 4;

/// The state of one partition's state machine.
#[derive(Debug)]
pub struct Exchange {
    config: Arc<Config>,
    /// Derived from the configuration.
    config_digest: Digest,
    /// The nodes that may submit entries. Derived from the epochs, or in the first epoch from the configuration.
    origins: Vec<Member>,
    /// Derived from the configuration and the origins.
    rights: BTreeMap<NodeId, Rights>,
    producers: Producers,
    txns: Txns,
    log_start: Offset,
    /// The retention marks. Empty if the topic has no retention limit.
    marks: Marks,
    /// When the last batches were appended. Empty before rules 0.3.
    append_times: AppendTimes,
    custom: Custom,
    /// What the contract's hooks have done in the current block. Empty between blocks.
    in_block: InBlock,
    demands: Demands,
    erasures: Erasures,
    uploads: Uploads,
    /// The organisations that have ever sent a batch. They may report what they served even after losing write access.
    senders: BTreeSet<OrgId>,
    /// The highest offset that any group of each organisation has committed.
    committed: BTreeMap<OrgId, Offset>,
    /// For each former reader, the offset below which it may still report deliveries.
    former_readers: BTreeMap<OrgId, Offset>,
    /// The rules in force. Derived from the epochs, or in the first epoch from the configuration.
    rules: Rules,
}

/// The organisations that may hold batches of a partition, whatever its configuration says now.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Involved {
    /// The organisations that have ever sent a batch to the partition.
    pub senders: BTreeSet<OrgId>,
    /// The organisations that have lost read access, each with the log end offset at the time of the loss. They may
    /// still sign for earlier offsets.
    pub former_readers: BTreeMap<OrgId, Offset>,
}

impl Exchange {
    /// The state after the first block's configuration.
    pub(super) fn new(config: Arc<Config>) -> Self {
        Exchange {
            config_digest: config_digest(&config),
            rights: rights_of(&config, &config.origins),
            origins: config.origins.clone(),
            rules: config.rules,
            config,
            producers: Producers::new(),
            txns: Txns::default(),
            log_start: 0,
            marks: Marks::default(),
            append_times: AppendTimes::default(),
            custom: Custom::default(),
            in_block: InBlock::default(),
            demands: Demands::default(),
            erasures: Erasures::default(),
            uploads: Uploads::default(),
            senders: BTreeSet::new(),
            committed: BTreeMap::new(),
            former_readers: BTreeMap::new(),
        }
    }

    /// The configuration in force.
    pub fn config(&self) -> &Arc<Config> {
        &self.config
    }

    /// The first offset that is not deleted.
    pub fn log_start(&self) -> Offset {
        self.log_start
    }

    /// The marks from which any replica can tell what retention has made due for deletion.
    pub fn marks(&self) -> &Marks {
        &self.marks
    }

    /// Returns a time by which `offset` had been sequenced, if the state knows one.
    pub(super) fn ordered_by_ms(&self, offset: Offset) -> Option<u64> {
        self.append_times.ordered_by_ms(offset)
    }

    /// The batches that are quarantined.
    pub fn quarantine(&self) -> &Quarantine {
        &self.custom.quarantine
    }

    pub(crate) fn custom(&self) -> &Custom {
        &self.custom
    }

    /// The readers' demands for batches.
    pub fn demands(&self) -> &Demands {
        &self.demands
    }

    /// The erased offsets.
    pub fn erasures(&self) -> &Erasures {
        &self.erasures
    }

    /// The files that are not complete.
    pub fn uploads(&self) -> &Uploads {
        &self.uploads
    }

    /// The transactions that have no marker yet.
    pub fn pending_txns(&self) -> &PendingTxns {
        &self.txns.pending
    }

    /// Brings `involved` up to date with the senders and former readers. This is cheap while nothing has changed.
    pub(crate) fn renew(&self, involved: &mut Arc<Involved>) {
        if involved.senders.len() != self.senders.len() || involved.former_readers != self.former_readers {
            let former_readers = self.former_readers.clone();
            *involved = Arc::new(Involved { senders: self.senders.clone(), former_readers });
        }
    }

    /// The organisation of an origin.
    pub fn org_of(&self, node: NodeId) -> Option<&OrgId> {
        self.rights.get(&node).map(|rights| &rights.org)
    }

    /// The highest offset that a group of this organisation has ever committed, 0 before the first.
    pub fn committed(&self, org: &OrgId) -> Offset {
        self.committed.get(org).copied().unwrap_or(0)
    }

    /// Replaces the origins and the rules. Each origin gets the rights of its organisation.
    pub(super) fn admit(&mut self, origins: Vec<Member>, rules: Rules) {
        self.rights = rights_of(&self.config, &origins);
        self.origins = origins;
        self.rules = rules;
    }

    pub(super) fn begin_block(&mut self, time_ms: u64) {
        self.producers.expire(time_ms);
    }

    /// Lowers the stored times that must never be later than the ledger's, when a takeover sets that time back. Other
    /// stored times can stay, because they only make something expire later.
    pub(super) fn set_time_back(&mut self, time_ms: u64) {
        self.marks.set_time_back(time_ms);
        self.append_times.set_time_back(time_ms);
    }

    /// Aborts overdue transactions and returns their first offsets. This runs last, since the block may contain their
    /// markers.
    pub(super) fn end_block(&mut self, time_ms: u64) -> Vec<Offset> {
        self.txns.expire(&self.config, time_ms)
    }

    /// Ends the block for the topic's WebAssembly contract, and returns its notices.
    pub(super) fn take_notices(&mut self) -> Vec<Notice> {
        std::mem::take(&mut self.in_block).notices
    }

    /// Executes one entry and returns its outcome.
    pub(super) fn execute(&mut self, call: &Call, entry: &LedgerEntry) -> Outcome {
        let Some(rights) = self.rights.get(&call.origin) else {
            return Outcome::Rejected(Rejection::NotAuthorised);
        };
        let rights = rights.clone();
        match entry {
            LedgerEntry::Send(send) => self.send(call, &rights, send).unwrap_or_else(Outcome::Rejected),
            LedgerEntry::Retrieve(retrieve) => recorded(self.retrieve(call, &rights, retrieve)),
            LedgerEntry::Receive(receive) => recorded(self.receive(call, &rights, receive)),
            LedgerEntry::ReceiveAgain(again) => recorded(self.receive_again(call, &rights, again)),
            LedgerEntry::RecordRoots(roots) => recorded(self.record_roots(call, &rights, roots)),
            LedgerEntry::Commit(commit) => recorded(self.commit(call, &rights, commit)),
            LedgerEntry::Refuse(refuse) => recorded(self.refuse(call, &rights, refuse)),
            LedgerEntry::Dispute(dispute) => recorded(self.dispute(call, &rights, dispute)),
            LedgerEntry::Demand(demand) => recorded(self.demand(call, &rights, *demand)),
            LedgerEntry::NotServed(claim) => recorded(self.claim(call, &rights, *claim)),
            LedgerEntry::Answer(answer) => recorded(self.answer(call, &rights, answer)),
            LedgerEntry::Config(config) => recorded(self.configure(call, &rights, config)),
            LedgerEntry::Advance(advance) => recorded(self.advance(call, &rights, *advance)),
            LedgerEntry::ApplyRetention(retention) => recorded(self.apply_retention(call, &rights, *retention)),
            LedgerEntry::Erase(erase) => recorded(self.erase(call, &rights, erase)),
            LedgerEntry::Destroy(destroy) => recorded(self.destroy(&rights, destroy)),
            LedgerEntry::Rewrite(rewrite) => recorded(self.rewrite(call, &rights, rewrite)),
            LedgerEntry::LoadContract(module) => recorded(self.custom.load(&self.config, module)),
            LedgerEntry::Decide(decide) => recorded(self.decide(call, &rights, decide)),
            LedgerEntry::DropFiles(drop) => recorded(self.drop_files(call, &rights, drop)),
            LedgerEntry::FilesChecked(checked) => recorded(self.files_checked(call, &rights, *checked)),
            LedgerEntry::Marker(marker) => self.mark(call, &rights, marker).unwrap_or_else(Outcome::Rejected),
            LedgerEntry::Expired(txn) if rights.reads => recorded(self.txns.record_expiry(txn)),
            LedgerEntry::Expired(_) => Outcome::Rejected(Rejection::NotAuthorised),
            // `StateMachine` handles evidence and votes before they get here.
            LedgerEntry::System(_)
            | LedgerEntry::Equivocation(_)
            | LedgerEntry::Reconfigure(_)
            | LedgerEntry::Admit(_)
            | LedgerEntry::TakeOver(_) => Outcome::Rejected(Rejection::Invalid),
        }
    }

    /// The digest over the whole state.
    pub(super) fn root(&mut self) -> Digest {
        let mut rest = Vec::new();
        self.config_digest.encode(&mut rest);
        self.producers.root().encode(&mut rest);
        self.log_start.encode(&mut rest);
        self.senders.encode(&mut rest);
        self.committed.encode(&mut rest);
        if !self.former_readers.is_empty() {
            self.former_readers.encode(&mut rest);
        }
        // The optional parts are tagged, so that one cannot be mistaken for another.
        if !self.marks.is_empty() {
            rest.extend_from_slice(b"marks");
            self.marks.encode(&mut rest);
        }
        if !self.erasures.is_empty() {
            rest.extend_from_slice(b"erasures");
            self.erasures.encode(&mut rest);
        }
        if !self.custom.is_empty() {
            rest.extend_from_slice(b"custom");
            self.custom.root().encode(&mut rest);
        }
        if !self.demands.is_empty() {
            rest.extend_from_slice(b"demands");
            self.demands.encode(&mut rest);
        }
        if !self.txns.is_empty() {
            rest.extend_from_slice(b"txns");
            self.txns.root().encode(&mut rest);
        }
        if !self.append_times.is_empty() {
            rest.extend_from_slice(b"append-times");
            self.append_times.encode(&mut rest);
        }
        if self.config.has_files {
            rest.extend_from_slice(b"uploads");
            self.uploads.encode(&mut rest);
        }
        Hasher::digest(b"waybill-exchange-v1", &rest)
    }

    pub(super) fn snapshot(&self) -> Snapshot {
        Snapshot {
            config: self.config.clone(),
            producers: self.producers.snapshot(),
            txns: self.txns.clone(),
            log_start: self.log_start,
            marks: self.marks.clone(),
            append_times: self.append_times.clone(),
            custom: self.custom.clone(),
            demands: self.demands.clone(),
            erasures: self.erasures.clone(),
            uploads: self.uploads.clone(),
            senders: self.senders.clone(),
            committed: self.committed.clone(),
            former_readers: self.former_readers.clone(),
        }
    }

    pub(super) fn restore(snapshot: Snapshot) -> Self {
        Exchange {
            producers: Producers::restore(snapshot.producers),
            txns: snapshot.txns,
            log_start: snapshot.log_start,
            marks: snapshot.marks,
            append_times: snapshot.append_times,
            custom: snapshot.custom,
            demands: snapshot.demands,
            erasures: snapshot.erasures,
            uploads: snapshot.uploads,
            senders: snapshot.senders,
            committed: snapshot.committed,
            former_readers: snapshot.former_readers,
            ..Exchange::new(snapshot.config)
        }
    }

    fn hooks<'a>(&'a mut self, call: &'a Call, rights: &'a Rights) -> Hooks<'a> {
        Hooks { custom: &mut self.custom, block: &mut self.in_block, config: &self.config, call, rights }
    }

    fn send(&mut self, call: &Call, rights: &Rights, send: &SendEntry) -> Result<Outcome, Rejection> {
        self.check_send(call, rights, send)?;
        match send.producer.map(|producer| self.producers.check(&rights.org, &producer, send.record_count)) {
            None | Some(Sequenced::Next) => {}
            Some(Sequenced::Duplicate(base_offset)) => return Ok(Outcome::Duplicate { base_offset }),
            Some(Sequenced::Rejected(rejection)) => return Err(rejection),
        }
        let begun = match send.txn(&rights.org) {
            Some(txn) => self.txns.admits(&txn)?.then_some(txn),
            None => None,
        };
        // This check must come last: the hook may count the batches it allows, and a denied batch must change nothing
        // else.
        match &send.piece {
            None => self.hooks(call, rights).produce(send, send.plain_bytes().into())?,
            Some(piece) => self.add_piece(call, rights, send, piece)?,
        }
        if let Some(txn) = begun {
            self.txns.begin(txn, call.next_offset, call.time_ms);
        }
        if let Some(producer) = &send.producer {
            self.producers.remember(&rights.org, producer, send.record_count, call.next_offset, call.time_ms);
        }
        if !self.senders.contains(&rights.org) {
            self.senders.insert(rights.org.clone());
        }
        Ok(self.append(call, send.record_count, send.size_bytes))
    }

    /// Admits a piece of a file. The topic's contract judges each file only once, when its manifest arrives.
    fn add_piece(&mut self, call: &Call, rights: &Rights, send: &SendEntry, piece: &Piece) -> Result<(), Rejection> {
        let size_bytes = self.uploads.admit(&rights.org, send, piece, self.log_start)?;
        if matches!(piece.kind, PieceKind::Manifest { .. }) {
            self.hooks(call, rights).produce(send, size_bytes)?;
        }
        let is_quarantined = self.quarantine().get(call.next_offset).is_some();
        self.uploads.append(call, &rights.org, piece, is_quarantined);
        Ok(())
    }

    fn decide(&mut self, call: &Call, rights: &Rights, decide: &Decide) -> Result<(), Rejection> {
        self.hooks(call, rights).decide(decide).map(|()| self.uploads.decide(decide.offset, decide.ruling))
    }

    /// Drops files. A sender that has lost write access can still erase and withdraw its own files, but cannot delete
    /// them.
    fn drop_files(&mut self, call: &Call, rights: &Rights, drop: &DropFiles) -> Result<(), Rejection> {
        let sender = Some(&rights.org).filter(|org| **org != self.config.owner);
        if !self.config.has_files {
            return Err(Rejection::Invalid);
        }
        if sender.is_some_and(|org| !self.senders.contains(org)) || drop.guard.is_some() && !rights.writes {
            return Err(Rejection::NotAuthorised);
        }
        self.uploads.drop(call, sender, drop)
    }

    fn files_checked(&self, call: &Call, rights: &Rights, checked: FilesChecked) -> Result<(), Rejection> {
        if !self.config.has_files {
            return Err(Rejection::Invalid);
        }
        if !rights.reads && !self.could_read(&rights.org, checked.last) {
            return Err(Rejection::NotAuthorised);
        }
        check_range(call, checked.first, checked.last)
    }

    fn mark(&mut self, call: &Call, rights: &Rights, marker: &Marker) -> Result<Outcome, Rejection> {
        if marker.producer_id < 0 || marker.producer_epoch < 0 || call.next_offset == Offset::MAX {
            return Err(Rejection::Invalid);
        }
        self.txns.end(marker.txn(&rights.org), rights.writes, call.time_ms)?;
        Ok(self.append(call, 1, 0))
    }

    fn append(&mut self, call: &Call, offsets: u32, size_bytes: u32) -> Outcome {
        if let Some(retention) = self.config.retention {
            self.marks.append(retention, call.next_offset + i64::from(offsets), call.time_ms, size_bytes.into());
        }
        if self.rules.deliver_at_once() {
            self.append_times.append(call.next_offset + i64::from(offsets), call.time_ms);
        }
        Outcome::Appended { base_offset: call.next_offset }
    }

    /// The checks that do not depend on the producer's history.
    fn check_send(&self, call: &Call, rights: &Rights, send: &SendEntry) -> Result<(), Rejection> {
        if !rights.writes {
            return Err(Rejection::NotAuthorised);
        }
        if self.config.is_held(&rights.org, PartnerOperation::Write) {
            return Err(Rejection::PartnerHeld);
        }
        // A node can only announce payloads held by its own connector.
        if send.connector != call.origin {
            return Err(Rejection::NotAuthorised);
        }
        // Stricter sealing is accepted, so that batches in flight survive when the setting is relaxed.
        let demanded = self.config.conditions.sealing.map_or(0, |sealing| sealing.attributes());
        if send.attributes & demanded != demanded {
            return Err(Rejection::NotSealed);
        }
        let size_bytes = if self.rules.know_conditions() { send.plain_bytes() } else { send.size_bytes };
        if size_bytes > if self.config.has_files { PIECE_BYTES_MAX } else { self.config.batch_bytes_limit } {
            return Err(Rejection::TooLarge);
        }
        let kind = send.txn_number().map_or(0, |_| SendEntry::TRANSACTIONAL);
        let known = send.attributes & (SendEntry::TRANSACTIONAL | SendEntry::CONTROL) == kind
            && send.attributes & CODEC <= CODEC_MAX;
        let counted = (1..=RECORDS_PER_BATCH_MAX).contains(&send.record_count);
        let sequenced =
            send.producer.is_none_or(|producer| producer.id >= 0 && producer.epoch >= 0 && producer.base_sequence >= 0);
        let fits = call.next_offset.checked_add(i64::from(send.record_count)).is_some();
        if !(known && counted && sequenced && fits && size_bytes > 0) || send.piece.is_some() != self.config.has_files {
            return Err(Rejection::Invalid);
        }
        let after_ms = self.config.timestamp_after_ms_max.unwrap_or(TIMESTAMP_AFTER_MAX_MS);
        let latest_ms = i64::try_from(call.time_ms.saturating_add(after_ms)).unwrap_or(i64::MAX);
        // With `LogAppendTime` the batch's own timestamps are ignored.
        if send.max_timestamp_ms > latest_ms && !self.config.log_append_time {
            return Err(Rejection::InvalidTimestamp);
        }
        Ok(())
    }

    fn retrieve(&self, call: &Call, rights: &Rights, retrieve: &Retrieve) -> Result<(), Rejection> {
        self.check_report(call, rights, &retrieve.receiver, retrieve.first, retrieve.last)
    }

    /// Checks a sender's statement about a reader. The state does not record each batch's sender, so whoever reads the
    /// report must check against the `Send` that these offsets were the sender's own.
    fn check_report(
        &self,
        call: &Call,
        rights: &Rights,
        reader: &OrgId,
        first: Offset,
        last: Offset,
    ) -> Result<(), Rejection> {
        if !self.senders.contains(&rights.org) || !may_read(&self.config, reader) && !self.could_read(reader, last) {
            return Err(Rejection::NotAuthorised);
        }
        check_range(call, first, last)
    }

    /// Whether a former reader still had access when `offset` was appended. A former reader may still report deliveries
    /// of such offsets.
    fn could_read(&self, org: &OrgId, offset: Offset) -> bool {
        self.former_readers.get(org).is_some_and(|end| offset < *end)
    }

    fn receive(&mut self, call: &Call, rights: &Rights, receive: &Receive) -> Result<(), Rejection> {
        if !rights.reads && !self.could_read(&rights.org, receive.last) {
            return Err(Rejection::NotAuthorised);
        }
        check_range(call, receive.first, receive.last)?;
        if receive.batches.is_some_and(|batches| !(1..=BatchesRoot::COUNT_MAX).contains(&(batches.count as usize))) {
            return Err(Rejection::Invalid);
        }
        self.hooks(call, rights).deliver(receive.first, receive.last);
        // A `Receive` signed before the key is handed out does not rule out a claim, because the key may still be
        // withheld.
        let conditions = &self.config.conditions;
        if conditions.delivery_deadline_ms.is_some() && conditions.sealing != Some(Sealing::KeyOnReceipt) {
            self.demands.receive(&rights.org, receive.first, receive.last);
        }
        Ok(())
    }

    fn receive_again(&self, call: &Call, rights: &Rights, again: &ReceiveAgain) -> Result<(), Rejection> {
        if !rights.reads && !self.could_read(&rights.org, again.last) {
            return Err(Rejection::NotAuthorised);
        }
        check_range(call, again.first, again.last)?;
        if again.batches.count == 1 && again.batches.revision > 0 { Ok(()) } else { Err(Rejection::Invalid) }
    }

    /// The replicas have no payloads, so they cannot check the digests. A false one harms only its signer's own proof.
    fn record_roots(&self, call: &Call, rights: &Rights, roots: &RecordRoots) -> Result<(), Rejection> {
        if !rights.reads && !self.senders.contains(&rights.org) && !self.could_read(&rights.org, roots.last) {
            return Err(Rejection::NotAuthorised);
        }
        check_range(call, roots.first, roots.last)?;
        if roots.is_within_limits() && !self.config.has_files { Ok(()) } else { Err(Rejection::Invalid) }
    }

    fn dispute(&self, call: &Call, rights: &Rights, dispute: &Dispute) -> Result<(), Rejection> {
        self.check_report(call, rights, &dispute.receiver, dispute.first, dispute.last)
    }

    fn demand(&mut self, call: &Call, rights: &Rights, demand: Demand) -> Result<(), Rejection> {
        let deadline_ms = self.deadline_for(rights)?;
        check_range(call, demand.first, demand.last)?;
        // No deadline runs for quarantined batches.
        if self.quarantine().first().is_some_and(|quarantined| quarantined <= demand.last) {
            return Err(Rejection::OffsetOutOfRange);
        }
        self.demands.demand(&rights.org, demand, call.time_ms, deadline_ms)
    }

    fn claim(&mut self, call: &Call, rights: &Rights, claim: NotServed) -> Result<(), Rejection> {
        self.deadline_for(rights)?;
        check_range(call, claim.first, claim.last)?;
        // Nobody may serve what is deleted or erased.
        if claim.first < self.log_start || self.erasures.touch(claim.first, claim.last) {
            return Err(Rejection::OffsetOutOfRange);
        }
        self.demands.claim(&rights.org, claim, call.time_ms)
    }

    /// The topic's delivery deadline, if this origin is entitled to enforce it.
    fn deadline_for(&self, rights: &Rights) -> Result<u64, Rejection> {
        if !rights.reads {
            return Err(Rejection::NotAuthorised);
        }
        if self.config.is_held(&rights.org, PartnerOperation::Read) {
            return Err(Rejection::PartnerHeld);
        }
        self.config.conditions.delivery_deadline_ms.ok_or(Rejection::Invalid)
    }

    fn answer(&self, call: &Call, rights: &Rights, answer: &Answer) -> Result<(), Rejection> {
        self.check_report(call, rights, &answer.reader, answer.first, answer.last)?;
        self.demands.check_answer(answer)
    }

    fn commit(&mut self, call: &Call, rights: &Rights, commit: &Commit) -> Result<(), Rejection> {
        // A committed offset is one past the last record consumed.
        if !rights.reads && !self.could_read(&rights.org, commit.offset.saturating_sub(1)) {
            return Err(Rejection::NotAuthorised);
        }
        if !(0..=call.next_offset).contains(&commit.offset) {
            return Err(Rejection::OffsetOutOfRange);
        }
        // A group may reset its offset backwards. We keep the highest one.
        if commit.offset > self.committed(&rights.org) {
            self.committed.insert(rights.org.clone(), commit.offset);
        }
        Ok(())
    }

    fn refuse(&self, call: &Call, rights: &Rights, refuse: &Refuse) -> Result<(), Rejection> {
        let is_allowed = if self.rules.know_conditions() && refuse.reason == RefuseReason::FailedCheck as u16 {
            refuse.to == rights.org && (rights.reads || self.could_read(&rights.org, refuse.offset))
        } else {
            rights.writes || self.senders.contains(&rights.org)
        };
        if !is_allowed {
            return Err(Rejection::NotAuthorised);
        }
        // The refused organisation must have a node on this ledger. Otherwise made-up names would end up in every
        // node's indices and audits.
        if !self.origins.iter().any(|member| member.org == refuse.to) {
            return Err(Rejection::Invalid);
        }
        check_range(call, refuse.offset, refuse.offset)
    }

    /// Moves the log start forward. The owner may delete at any time, and other organisations may delete only what is
    /// long overdue.
    fn advance(&mut self, call: &Call, rights: &Rights, advance: Advance) -> Result<(), Rejection> {
        let Advance { log_start } = advance;
        // As in Kafka, nothing beyond the high watermark is deleted.
        if !(0..=self.quarantine().first().unwrap_or(call.next_offset)).contains(&log_start) {
            return Err(Rejection::OffsetOutOfRange);
        }
        // Several nodes may submit the same deletion.
        if log_start <= self.log_start {
            return Err(Rejection::AlreadyRecorded);
        }
        let due = || self.marks.due(self.config.retention?, call.time_ms);
        if rights.org != self.config.owner && due().is_none_or(|due| due < log_start) {
            return Err(Rejection::NotAuthorised);
        }
        self.log_start = log_start;
        self.marks.cut(log_start);
        self.erasures.cut(log_start);
        Ok(())
    }

    fn apply_retention(&mut self, call: &Call, rights: &Rights, retention: ApplyRetention) -> Result<(), Rejection> {
        if retention.as_of_ms > call.time_ms.saturating_add(RETENTION_AHEAD_MS_MAX) {
            return Err(Rejection::InvalidTimestamp);
        }
        self.advance(call, rights, Advance { log_start: retention.log_start })
    }

    /// The owner may erase any batch in its topic. A sender may erase its own records.
    fn erase(&mut self, call: &Call, rights: &Rights, erase: &Erase) -> Result<(), Rejection> {
        let Erase { first, last, reason, records_only } = erase;
        let is_allowed =
            if *records_only { self.senders.contains(&rights.org) } else { rights.org == self.config.owner };
        if !is_allowed {
            return Err(Rejection::NotAuthorised);
        }
        check_range(call, *first, *last)?;
        if reason.len() > ERASE_REASON_BYTES_MAX {
            return Err(Rejection::Invalid);
        }
        if *last < self.log_start && !self.rules.deleted_records_can_be_erased() {
            return Err(Rejection::AlreadyRecorded);
        }
        let sender = records_only.then(|| rights.org.clone());
        self.erasures.add(Erasure { sender, first: *first, last: *last, height: call.height })
    }

    /// Checks an organisation's response to an erasure. Any organisation that may have had copies can respond, and the
    /// ledger's delivery records show whether it really had any.
    fn destroy(&self, rights: &Rights, destroy: &Destroy) -> Result<(), Rejection> {
        let org = &rights.org;
        let had_copies = rights.reads || self.senders.contains(org) || self.former_readers.contains_key(org);
        if !had_copies {
            return Err(Rejection::NotAuthorised);
        }
        let is_too_long = destroy.kept.as_ref().is_some_and(|reason| reason.len() > ERASE_REASON_BYTES_MAX);
        // The state forgets erasures before the log start. No copy of a deleted batch should be left anyway, so accept
        // any range there.
        let is_deleted = self.rules.erasures_outlive_the_log()
            && (0..=destroy.last).contains(&destroy.first)
            && destroy.last < self.log_start;
        if is_too_long || !is_deleted && !self.erasures.has(destroy.first, destroy.last) {
            return Err(Rejection::Invalid);
        }
        Ok(())
    }

    /// Checks a sender's rewrite of batches. A batch can be rewritten on a compacted topic, or after its sender has
    /// erased records from it. A batch that begins before the log start also qualifies, because its erasure may have
    /// been forgotten. Readers of the ledger check that the batch is the sender's own: see
    /// [`versions`](crate::versions).
    fn rewrite(&self, call: &Call, rights: &Rights, rewrite: &Rewrite) -> Result<(), Rejection> {
        let Rewrite { erased_through, batches } = rewrite;
        if !self.senders.contains(&rights.org) {
            return Err(Rejection::NotAuthorised);
        }
        let is_well_formed = (1..=BATCHES_PER_REWRITE_MAX).contains(&batches.len())
            && batches.is_sorted_by(|before, after| before.last < after.first)
            && batches.iter().all(|batch| batch.size_bytes > 0);
        if !is_well_formed || *erased_through >= call.height || self.config.has_files {
            return Err(Rejection::Invalid);
        }
        for batch in batches {
            check_range(call, batch.first, batch.last)?;
            let has_deleted_records = self.rules.erasures_outlive_the_log() && batch.first < self.log_start;
            if !self.config.compacted
                && !has_deleted_records
                && self.erasures.overlapping(Some(&rights.org), batch.first, batch.last).is_empty()
            {
                return Err(Rejection::NotAuthorised);
            }
        }
        Ok(())
    }

    /// The owner can change readers, writers and settings. It cannot change the origins, since replacing the key of
    /// another organisation's node would let it impersonate that node. Nor can it change the owner, which the system
    /// ledger determines.
    fn configure(&mut self, call: &Call, rights: &Rights, config: &Config) -> Result<(), Rejection> {
        if rights.org != self.config.owner {
            return Err(Rejection::NotAuthorised);
        }
        if config.origins != self.config.origins || config.owner != self.config.owner {
            return Err(Rejection::NotAuthorised);
        }
        let is_of_this_ledger =
            (config.ledger, &config.topic, config.rules) == (self.config.ledger, &self.config.topic, self.config.rules);
        if !is_of_this_ledger || config.has_files != self.config.has_files || !well_formed(config, self.rules) {
            return Err(Rejection::Invalid);
        }
        if self.config.version.checked_add(1) != Some(config.version) {
            return Err(Rejection::StaleVersion);
        }
        if self.rules.policies_can_change() {
            let gone = self.config.readers.iter().filter(|org| !config.readers.contains(org));
            // Only organisations with nodes can report anything, and their number is bounded.
            let gone = gone.filter(|org| self.origins.iter().any(|member| member.org == **org));
            self.former_readers.extend(gone.map(|org| (org.clone(), call.next_offset)));
            self.former_readers.retain(|org, _| !config.readers.contains(org));
        }
        // Withdraw the demands of readers that are on hold, so that the time of the hold does not count against a
        // sender's deadline.
        for reader in config.held_partners.keys().filter(|org| config.is_held(org, PartnerOperation::Read)) {
            self.demands.withdraw(reader);
        }
        self.custom.rebind(self.config.conditions.contract.as_ref(), config.conditions.contract.as_ref());
        self.rights = rights_of(config, &self.origins);
        self.config_digest = config_digest(config);
        self.config = Arc::new(config.clone());
        match config.retention {
            Some(_) => self.marks.begin(call.next_offset, call.time_ms),
            None => self.marks = Marks::default(),
        }
        Ok(())
    }
}

fn recorded(result: Result<(), Rejection>) -> Outcome {
    match result {
        Ok(()) => Outcome::Recorded,
        Err(rejection) => Outcome::Rejected(rejection),
    }
}

/// Checks that `first..=last` is a non-empty range of existing offsets.
fn check_range(call: &Call, first: Offset, last: Offset) -> Result<(), Rejection> {
    if first < 0 || last >= call.next_offset {
        return Err(Rejection::OffsetOutOfRange);
    }
    if first > last { Err(Rejection::Invalid) } else { Ok(()) }
}

/// The state at one height. Its large parts are shared with the live state.
#[derive(Clone, Debug)]
pub(crate) struct Snapshot {
    config: Arc<Config>,
    pub(super) producers: producers::Snapshot,
    txns: Txns,
    log_start: Offset,
    marks: Marks,
    append_times: AppendTimes,
    custom: Custom,
    demands: Demands,
    erasures: Erasures,
    uploads: Uploads,
    senders: BTreeSet<OrgId>,
    committed: BTreeMap<OrgId, Offset>,
    former_readers: BTreeMap<OrgId, Offset>,
}

/// A flag in the encoded number of senders, which says that the former readers follow at the end. No ledger has enough
/// senders to set the bits of these flags.
const FORMER_READERS_FOLLOW: u32 = 0x8000_0000;
/// The flag which says that the retention marks follow.
const MARKS_FOLLOW: u32 = 0x4000_0000;
/// The flag which says that the erasures follow.
const ERASURES_FOLLOW: u32 = 0x2000_0000;
/// The flag which says that the Kafka transactions follow.
const TXNS_FOLLOW: u32 = 0x1000_0000;
/// The flag which says that the state of the topic's WebAssembly contract follows.
const CUSTOM_FOLLOWS: u32 = 0x0800_0000;
/// The flag which says that the readers' demands follow.
const DEMANDS_FOLLOW: u32 = 0x0400_0000;
/// The flag which says that the times of the last appends follow.
const APPEND_TIMES_FOLLOW: u32 = 0x0020_0000;
/// The flag which says that the uploads follow.
const UPLOADS_FOLLOW: u32 = 0x0010_0000;
const FLAGS: u32 = FORMER_READERS_FOLLOW
    | UPLOADS_FOLLOW
    | MARKS_FOLLOW
    | ERASURES_FOLLOW
    | TXNS_FOLLOW
    | CUSTOM_FOLLOWS
    | DEMANDS_FOLLOW
    | APPEND_TIMES_FOLLOW;

impl Codec for Snapshot {
    fn encode(&self, out: &mut Vec<u8>) {
        self.config.encode(out);
        self.producers.encode(out);
        self.log_start.encode(out);
        let mut rest = Vec::new();
        let flags =
            encode_unless(self.former_readers.is_empty(), &self.former_readers, FORMER_READERS_FOLLOW, &mut rest)
                | encode_unless(self.marks.is_empty(), &self.marks, MARKS_FOLLOW, &mut rest)
                | encode_unless(self.demands.is_empty(), &self.demands, DEMANDS_FOLLOW, &mut rest)
                | encode_unless(self.erasures.is_empty(), &self.erasures, ERASURES_FOLLOW, &mut rest)
                | encode_unless(self.txns.is_empty(), &self.txns, TXNS_FOLLOW, &mut rest)
                | encode_unless(self.custom.is_empty(), &self.custom, CUSTOM_FOLLOWS, &mut rest)
                | encode_unless(self.append_times.is_empty(), &self.append_times, APPEND_TIMES_FOLLOW, &mut rest)
                | encode_unless(!self.config.has_files, &self.uploads, UPLOADS_FOLLOW, &mut rest);
        (self.senders.len() as u32 | flags).encode(out);
        self.senders.iter().for_each(|org| org.encode(out));
        self.committed.encode(out);
        out.extend(rest);
    }
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let (config, (producers, log_start)) = Codec::decode(input)?;
        let count = u32::decode(input)?;
        let senders = decode_items(input, count & !FLAGS, OrgId::decode)?;
        if !senders.is_sorted_by(|left, right| left < right) {
            return Err(DecodeError::Invalid("organisations are not in ascending order"));
        }
        Ok(Snapshot {
            config,
            producers,
            log_start,
            senders: senders.into_iter().collect(),
            committed: Codec::decode(input)?,
            former_readers: decode_if(count & FORMER_READERS_FOLLOW, input)?,
            marks: decode_if(count & MARKS_FOLLOW, input)?,
            demands: decode_if(count & DEMANDS_FOLLOW, input)?,
            erasures: decode_if(count & ERASURES_FOLLOW, input)?,
            txns: decode_if(count & TXNS_FOLLOW, input)?,
            custom: decode_if(count & CUSTOM_FOLLOWS, input)?,
            append_times: decode_if(count & APPEND_TIMES_FOLLOW, input)?,
            uploads: decode_if(count & UPLOADS_FOLLOW, input)?,
        })
    }
}

/// Returns `flag` if the part was written, and 0 otherwise.
fn encode_unless(is_empty: bool, part: &impl Codec, flag: u32, out: &mut Vec<u8>) -> u32 {
    if is_empty {
        return 0;
    }
    part.encode(out);
    flag
}

fn decode_if<T: Codec + Default>(flag: u32, input: &mut Reader) -> Result<T, DecodeError> {
    if flag == 0 { Ok(T::default()) } else { T::decode(input) }
}
