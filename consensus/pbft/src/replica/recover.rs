//! Starts a replica, either fresh or from its journal. A restarted replica repeats its earlier votes, and never
//! contradicts them.

use super::Replica;
use super::checkpoint::Checkpoints;
use super::reclaim::Reclaims;
use super::silence::Silence;
use super::sync::Peers;
use super::timer::Timers;
use super::view_change::{Opening, ReceivedViewChange};
use crate::config::{Config, ConfigError};
use crate::io::{Output, Reason, Restored, Signatures};
use crate::journal::Journal;
use crate::log::{Accepted, Content, Durability, Log, Position, PrepareVote};
use crate::message::{NewView, NewViewContent, Prepared, ViewChange, ViewChangeContent};
use crate::record::{self, Record};
use crate::submissions::Submissions;
use crate::vote::{Keys, Kind};
use crate::{Sequence, View};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use bytes::Bytes;
use waybill_types::{Codec, DecodeError, Epoch, Signature};

/// Why a replica cannot start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StartError {
    /// The configuration is invalid.
    #[error("{0}")]
    Config(ConfigError),
    /// A journal record does not decode. The journal is corrupt, and voting without it could contradict earlier votes.
    #[error("a record of the journal is corrupt: {0}")]
    Record(DecodeError),
    /// The stable checkpoint belongs to a different ledger, or its signatures do not verify.
    #[error("the stable checkpoint is not certified by a quorum of this ledger's replicas")]
    Stable,
}

impl<S: Signatures> Replica<S> {
    /// Starts or restarts a replica. Perform the outputs like those of [`Replica::handle`].
    pub fn start(
        config: Config,
        signatures: S,
        mut restored: Restored,
        now_ms: u64,
        out: &mut Vec<Output>,
    ) -> Result<Self, StartError> {
        config.check().map_err(StartError::Config)?;
        let records = own_records(&restored.records, config.membership.epoch).map_err(StartError::Record)?;
        let ends_epoch = restored.ends_epoch;
        let boot = restored.boot;
        let may_have_voted = restored.may_be_outdated || !records.is_empty();
        let checkpoints = core::mem::take(&mut restored.checkpoints);
        let mut replica = Replica::blank(config, signatures, &restored, now_ms);
        replica.restore_stable(restored, &records)?;
        for record in records {
            replica.replay(record)?;
        }
        if ends_epoch {
            replica.end_epoch(replica.executed, out);
        }
        replica.wish = replica.view;
        replica.begin_run(boot, out);
        replica.sign_missing(checkpoints, out);
        if replica.config.tolerates_crashes_only() && !replica.halted {
            replica.begin_recall(may_have_voted, out);
        } else {
            replica.leave_unknown_view(out);
            replica.resume(out);
        }
        Ok(replica)
    }

    fn blank(config: Config, signatures: S, restored: &Restored, now_ms: u64) -> Self {
        let executed = restored.executed.max(config.base);
        let delivered =
            Position { sequence: executed, origins: restored.origins.clone(), checkpoint: config.base, closing: 0 };
        Replica {
            keys: Keys::new(signatures, &config),
            origins: config.origins.clone(),
            now: now_ms,
            view: 0,
            first_primary: config.primary(0),
            changing: false,
            wish: 0,
            wish_reason: Reason::Joined,
            wishes: BTreeMap::new(),
            opening: None,
            view_changes: BTreeMap::new(),
            reported: BTreeSet::new(),
            failed_views: 0,
            log: Log::new(config.base, config.log_length()),
            tip: delivered.clone(),
            delivered,
            executed,
            checkpoints: Checkpoints::default(),
            submissions: Submissions::default(),
            journal: Journal::new(config.membership.epoch),
            silence: Silence::default(),
            recall: None,
            reclaims: Reclaims::default(),
            timers: Timers::new(&config.timing),
            peers: Peers::new(config.n()),
            wanted: BTreeSet::new(),
            halted: false,
            config,
        }
    }

    /// Restores the newest certificate. This comes first, because it determines which records still matter.
    fn restore_stable(&mut self, restored: Restored, records: &[Record]) -> Result<(), StartError> {
        let marks = records.iter().filter_map(|record| match record {
            Record::Stable(mark) => Some(mark.certificate.clone()),
            _ => None,
        });
        let Some(newest) = restored.stable.into_iter().chain(marks).max_by_key(|known| known.checkpoint.height) else {
            return Ok(());
        };
        let height = newest.checkpoint.height;
        if height <= self.config.base {
            return Ok(());
        }
        if !self.is_certified(&newest) {
            return Err(StartError::Stable);
        }
        // Advance the log even if the ledger has lost the certified blocks, so that our votes above the checkpoint are
        // kept. The blocks are fetched from peers.
        self.log.advance(height);
        self.silence.on_durable(height);
        if height > self.executed {
            self.checkpoints.ahead = Some(newest.clone());
        } else {
            self.delivered.checkpoint = height;
        }
        self.checkpoints.stable = Some(newest);
        Ok(())
    }

    fn replay(&mut self, record: Record) -> Result<(), StartError> {
        match record {
            Record::Accepted(record::Accepted { view, sequence, proposal, body }) => {
                self.replay_body(view, sequence, body, Some(proposal))
            }
            Record::Learned(record::Learned { view, sequence, body }) => self.replay_body(view, sequence, body, None),
            Record::Prepared(prepared) => {
                self.replay_prepared(prepared);
                Ok(())
            }
            Record::ViewChange(message) => {
                self.replay_view_change(message);
                Ok(())
            }
            Record::NewView(message) => self.replay_new_view(message),
            Record::Checkpoint(vote) => {
                self.checkpoints.signed = self.checkpoints.signed.max(vote.checkpoint.height);
                if vote.checkpoint.height > self.log.low() && vote.checkpoint.height <= self.executed {
                    self.delivered.checkpoint = self.delivered.checkpoint.max(vote.checkpoint.height);
                    self.checkpoints.restore(self.config.me, vote);
                }
                Ok(())
            }
            Record::Stable(mark) => {
                if mark.view > self.view {
                    self.view = mark.view;
                    self.changing = mark.changing;
                    self.opening = None;
                }
                Ok(())
            }
            Record::Boot(boot) => {
                self.silence.replay(boot);
                Ok(())
            }
        }
    }

    fn replay_body(
        &mut self,
        view: View,
        sequence: Sequence,
        body: Bytes,
        proposal: Option<Signature>,
    ) -> Result<(), StartError> {
        let limit = self.config.limits.slot_bodies;
        self.silence.on_durable(sequence);
        let Some(slot) = self.log.open(sequence) else { return Ok(()) };
        let corrupt = StartError::Record(DecodeError::Invalid("a stored body is not canonical"));
        let (content, _) = Content::parse(&body).ok_or(corrupt)?;
        let digest = slot.keep(view, content, limit);
        slot.set_durability(&digest, Durability::Durable);
        if let Some(proposal) = proposal
            && slot.accepted.as_ref().is_none_or(|accepted| accepted.view <= view)
        {
            slot.accepted = Some(Accepted { view, digest, proposal, voted: true });
        }
        Ok(())
    }

    fn replay_prepared(&mut self, prepared: Prepared) {
        let me = self.config.me;
        let Some(slot) = self.log.open(prepared.sequence) else { return };
        if slot.prepared.as_ref().is_none_or(|known| known.view < prepared.view) {
            slot.commits.insert(me, (prepared.view, prepared.digest));
            slot.prepared = Some(prepared);
        }
    }

    fn replay_view_change(&mut self, message: ViewChange) {
        if message.view < self.view || (message.view == self.view && self.opening.is_some()) {
            return;
        }
        self.view = message.view;
        self.changing = true;
        self.opening = None;
        self.view_changes.insert(self.config.me, ReceivedViewChange { message, claim: None });
    }

    /// Replays an opening. Its proposals count as accepted if their bodies were durable by then.
    fn replay_new_view(&mut self, message: NewView) -> Result<(), StartError> {
        if message.view < self.view {
            return Ok(());
        }
        let content = NewViewContent::from_bytes(&message.content).map_err(StartError::Record)?;
        let view = message.view;
        self.view = view;
        self.changing = false;
        self.view_changes.clear();
        for proposal in &content.proposals {
            let Some(slot) = self.log.open(proposal.sequence) else { continue };
            if slot.accepted.as_ref().is_none_or(|accepted| accepted.view < view) {
                let digest = proposal.digest;
                let voted = slot.body(&digest).is_some();
                slot.accepted = Some(Accepted { view, digest, proposal: proposal.signature, voted });
            }
        }
        let min = proven_min(&content).map_err(StartError::Record)?.max(self.config.base);
        self.opening = Some(Opening { message, shown: true, min, proposals: content.proposals });
        Ok(())
    }

    pub(crate) fn leave_unknown_view(&mut self, out: &mut Vec<Output>) {
        let own_request = self.view_changes.get(&self.config.me).is_some_and(|own| own.message.view == self.view);
        let known = if self.changing { own_request } else { self.view == 0 || self.opening.is_some() };
        if !known {
            // The record of how this view started is gone, and our votes with it. Only a later view is safe.
            self.start_view_change(self.view.saturating_add(1), out);
        }
    }

    /// Resumes from where the records end.
    pub(crate) fn resume(&mut self, out: &mut Vec<Output>) {
        self.tip = self.delivered.clone();
        self.restore_prepares();
        let low = self.log.low();
        let sequences: Vec<Sequence> = self.log.after(low).map(|(sequence, _)| sequence).collect();
        for sequence in sequences {
            self.vote_adopted(sequence, out);
            self.check_prepared(sequence, out);
            self.recount_commits(sequence);
        }
        self.recount_checkpoint(out);
        self.advance_tip();
        self.deliver(out);
        self.request_sync(out);
        self.settle(out);
    }

    /// Recreates our prepares in this view from the accepted proposals. Signing is deterministic, so they are
    /// identical.
    fn restore_prepares(&mut self) {
        let view = self.view;
        let me = self.config.me;
        let low = self.log.low();
        if !self.is_voting() || self.primary() == me {
            return;
        }
        let accepted = self.log.after(low).filter_map(|(sequence, slot)| {
            let accepted = slot.accepted.as_ref().filter(|accepted| accepted.view == view && accepted.voted)?;
            Some((sequence, accepted.digest))
        });
        let accepted: Vec<_> = accepted.collect();
        for (sequence, digest) in accepted {
            let signature = self.keys.sign(Kind::Prepare, view, sequence, &digest);
            if let Some(slot) = self.log.get_mut(sequence) {
                slot.prepares.insert(me, PrepareVote { view, digest, signature });
            }
        }
    }

    /// With a single replica, our own checkpoint is a certificate. Recount it, since no peer's vote will trigger that.
    fn recount_checkpoint(&mut self, out: &mut Vec<Output>) {
        let me = self.config.me;
        let newest = self.checkpoints.durable_own(me).last().cloned();
        if let Some(vote) = newest.filter(|_| self.config.quorum() == 1) {
            self.count_checkpoint(me, vote, out);
        }
    }

    /// With a single replica, our own commit is a quorum.
    fn recount_commits(&mut self, sequence: Sequence) {
        let alone = self.config.quorum() == 1;
        if let Some(slot) = self.log.get_mut(sequence).filter(|_| alone) {
            slot.decided = slot.commits.get(&self.config.me).copied();
        }
    }
}

/// Parses the records of this epoch, and skips those of earlier ones.
fn own_records(records: &[Bytes], epoch: Epoch) -> Result<Vec<Record>, DecodeError> {
    let mut own = Vec::with_capacity(records.len());
    for record in records {
        let (of, record) = Record::parse(record)?;
        if of > epoch {
            return Err(DecodeError::Invalid("a record of a later epoch"));
        }
        if of == epoch {
            own.push(record);
        }
    }
    Ok(own)
}

/// The highest checkpoint that an opening's view changes prove (min-s). They were verified before they were stored.
fn proven_min(content: &NewViewContent) -> Result<Sequence, DecodeError> {
    let mut min = 0;
    for view_change in &content.view_changes {
        let stable = ViewChangeContent::from_bytes(&view_change.content)?.stable;
        min = min.max(stable.map_or(0, |certificate| certificate.checkpoint.height));
    }
    Ok(min)
}
