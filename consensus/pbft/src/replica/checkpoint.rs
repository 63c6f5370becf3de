//! Signs checkpoints, collects their votes into certificates, and moves the watermarks. This is PBFT's garbage
//! collection.

use super::Replica;
use crate::io::{Event, Output, Signatures};
use crate::journal::DeferredAction;
use crate::log::Position;
use crate::message::CheckpointVote;
use crate::record::{Record, StableMark};
use crate::{ReplicaIndex, Sequence};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use waybill_types::{Certificate, Checkpoint, Digest, Origins};

/// The replica's checkpoint state.
#[derive(Debug, Default)]
pub(crate) struct Checkpoints {
    /// The newest certified checkpoint that we have executed. `None` at the epoch's base.
    pub stable: Option<Certificate>,
    /// The newest certified checkpoint that we have not executed.
    pub ahead: Option<Certificate>,
    /// Our own checkpoints after the stable one.
    pub own: BTreeMap<Sequence, CheckpointVote>,
    /// Verified votes between the watermarks. Ours is added once it is durable.
    votes: BTreeMap<Sequence, BTreeMap<ReplicaIndex, CheckpointVote>>,
    /// The highest height that we have signed, according to our records.
    pub signed: Sequence,
    /// Each peer's newest verified vote above the high watermark, which shows that we are behind.
    beyond: BTreeMap<ReplicaIndex, CheckpointVote>,
}

impl Checkpoints {
    /// A certificate for this checkpoint, if a quorum has voted for it.
    fn certificate(&self, checkpoint: &Checkpoint, quorum: usize) -> Option<Certificate> {
        let within = self.votes.get(&checkpoint.height).into_iter().flatten();
        let mut signatures: BTreeMap<_, _> = within
            .chain(&self.beyond)
            .filter(|(_, vote)| vote.checkpoint == *checkpoint)
            .map(|(index, vote)| (*index, vote.signature))
            .collect();
        while signatures.len() > quorum {
            signatures.pop_last();
        }
        let enough = signatures.len() >= quorum;
        enough.then(|| Certificate { checkpoint: checkpoint.clone(), signatures: signatures.into_iter().collect() })
    }

    /// Our own votes after the stable checkpoint that are durable.
    pub(crate) fn durable_own(&self, me: ReplicaIndex) -> impl Iterator<Item = &CheckpointVote> {
        self.votes.values().filter_map(move |votes| votes.get(&me))
    }

    /// Whether more than `f` replicas have signed a state after a sequence.
    pub(crate) fn has_votes_after(&self, sequence: Sequence, f: usize) -> bool {
        let within = self.votes.range(sequence.saturating_add(1)..).any(|(_, votes)| votes.len() > f);
        within || self.beyond.len() > f
    }

    /// Restores our own vote from a durable record.
    pub(crate) fn restore(&mut self, me: ReplicaIndex, vote: CheckpointVote) {
        self.own.insert(vote.checkpoint.height, vote.clone());
        self.votes.entry(vote.checkpoint.height).or_default().insert(me, vote);
    }

    /// The number of votes held for each height, followed by the number beyond the log.
    #[cfg(feature = "simulator")]
    pub(crate) fn held(&self) -> impl Iterator<Item = usize> {
        self.votes.values().map(BTreeMap::len).chain((!self.beyond.is_empty()).then_some(self.beyond.len()))
    }

    /// Discards everything at or below the new low watermark.
    fn prune(&mut self, low: Sequence) {
        self.own = self.own.split_off(&(low + 1));
        self.votes = self.votes.split_off(&(low + 1));
        self.beyond.retain(|_, vote| vote.checkpoint.height > low);
        self.ahead.take_if(|ahead| ahead.checkpoint.height <= low);
    }
}

impl<S: Signatures> Replica<S> {
    /// Handles an executed body, and signs its checkpoint if it has one.
    pub(crate) fn handle_executed(
        &mut self,
        sequence: Sequence,
        checkpoint: Option<Checkpoint>,
        ends_epoch: bool,
        out: &mut Vec<Output>,
    ) {
        if sequence <= self.executed {
            return;
        }
        if sequence != self.executed + 1 || sequence > self.delivered.sequence {
            out.push(Output::Event(Event::ShellMisbehaved("executed what it was not told to, or left a gap")));
            return;
        }
        self.executed = sequence;
        self.on_progress();
        if let Some(checkpoint) = checkpoint {
            if self.is_ours(&checkpoint) && checkpoint.height == sequence {
                self.sign_checkpoint(checkpoint, out);
            } else {
                out.push(Output::Event(Event::ShellMisbehaved("a checkpoint of another ledger or height")));
            }
        }
        if ends_epoch {
            self.end_epoch(sequence, out);
        }
        if let Some(certificate) = self.checkpoints.ahead.take_if(|ahead| ahead.checkpoint.height <= sequence) {
            self.on_certificate(certificate, out);
        }
        self.deliver(out);
        self.accept_offers(out);
    }

    /// Signs checkpoints that were executed before a restart but never signed.
    pub(crate) fn sign_missing(&mut self, checkpoints: Vec<Checkpoint>, out: &mut Vec<Output>) {
        for checkpoint in checkpoints {
            let height = checkpoint.height;
            let executed = height > self.log.low() && height <= self.executed && self.is_ours(&checkpoint);
            if executed && !self.checkpoints.own.contains_key(&height) {
                self.delivered.checkpoint = self.delivered.checkpoint.max(height);
                self.sign_checkpoint(checkpoint, out);
            }
        }
    }

    fn sign_checkpoint(&mut self, checkpoint: Checkpoint, out: &mut Vec<Output>) {
        let signature = self.keys.sign_text(&checkpoint.text());
        let vote = CheckpointVote { checkpoint, signature };
        self.checkpoints.signed = self.checkpoints.signed.max(vote.checkpoint.height);
        self.checkpoints.own.insert(vote.checkpoint.height, vote.clone());
        let record = Record::Checkpoint(vote.clone());
        let then = DeferredAction::Checkpoint(vote);
        if self.config.membership.size() > 1 {
            return self.journal.persist(&record, then, out);
        }
        // A single replica need not sync its checkpoint. Its synced records already decide every block up to here, so
        // after a power cut it signs the same checkpoint again.
        self.journal.record(&record, false, out);
        self.journal.when_written(then);
    }

    /// Handles `<CHECKPOINT, n, d, i>`, regardless of the view.
    pub(crate) fn on_checkpoint(&mut self, from: ReplicaIndex, vote: CheckpointVote, out: &mut Vec<Output>) {
        let height = vote.checkpoint.height;
        if height <= self.log.low() {
            return;
        }
        let held = if self.log.contains(height) {
            self.checkpoints.votes.get(&height).and_then(|votes| votes.get(&from))
        } else {
            self.checkpoints.beyond.get(&from).filter(|held| held.checkpoint.height >= height)
        };
        if let Some(held) = held {
            if held.checkpoint.height == height && held.checkpoint != vote.checkpoint {
                self.blame(from, "two checkpoints for one height", out);
            }
            return;
        }
        if !self.is_ours(&vote.checkpoint) {
            return self.blame(from, "a checkpoint of another ledger, cluster or epoch", out);
        }
        let text = vote.checkpoint.text();
        if !self.keys.verifies_bytes(from, text.as_bytes(), &vote.signature) {
            return self.blame(from, "a checkpoint that it has not signed", out);
        }
        self.count_checkpoint(from, vote, out);
    }

    /// Counts a peer's verified vote or our own durable one. A quorum of matching votes forms a certificate.
    pub(crate) fn count_checkpoint(&mut self, from: ReplicaIndex, vote: CheckpointVote, out: &mut Vec<Output>) {
        let checkpoint = vote.checkpoint.clone();
        if checkpoint.height <= self.log.low() {
            return;
        }
        if self.log.contains(checkpoint.height) {
            self.checkpoints.votes.entry(checkpoint.height).or_default().insert(from, vote);
        } else {
            self.checkpoints.beyond.insert(from, vote);
        }
        if let Some(certificate) = self.checkpoints.certificate(&checkpoint, self.config.quorum()) {
            self.on_certificate(certificate, out);
        }
    }

    /// Handles a peer's newest stable checkpoint.
    pub(crate) fn on_stable(&mut self, from: ReplicaIndex, certificate: Certificate, out: &mut Vec<Output>) {
        let known = self.checkpoints.ahead.as_ref().map_or(0, |ahead| ahead.checkpoint.height);
        if certificate.checkpoint.height <= self.log.low().max(known) {
            return;
        }
        if self.is_certified(&certificate) {
            self.on_certificate(certificate, out);
        } else {
            self.blame(from, "a certificate that does not verify", out);
        }
    }

    /// Whether a quorum of this epoch signed a checkpoint of this ledger.
    pub(crate) fn is_certified(&mut self, certificate: &Certificate) -> bool {
        let quorum = self.config.quorum();
        self.is_ours(&certificate.checkpoint) && self.keys.verifies_certificate(certificate, quorum)
    }

    fn is_ours(&self, checkpoint: &Checkpoint) -> bool {
        checkpoint.network == self.config.network
            && checkpoint.ledger == self.config.ledger
            && checkpoint.cluster == self.config.cluster
            && checkpoint.epoch == self.config.membership.epoch
            && checkpoint.height > self.config.base
    }

    /// Handles a verified certificate. It becomes stable if we have executed that far, and a target to catch up to
    /// otherwise.
    pub(crate) fn on_certificate(&mut self, certificate: Certificate, out: &mut Vec<Output>) {
        let height = certificate.checkpoint.height;
        if height <= self.log.low() || !self.remembers_checkpoint(&certificate, out) {
            return;
        }
        if height > self.executed {
            if self.checkpoints.ahead.as_ref().is_none_or(|ahead| ahead.checkpoint.height < height) {
                self.checkpoints.ahead = Some(certificate);
                self.sync_if_out_of_reach(height, out);
            }
            return;
        }
        let own = self.checkpoints.own.get(&height).map(|vote| &vote.checkpoint);
        if let Some(own) = own.filter(|own| **own != certificate.checkpoint) {
            let own = own.clone();
            self.halted = true;
            out.push(Output::Diverged { certificate, own });
            return;
        }
        self.make_stable(certificate, out);
    }

    /// Requests a sync if the height is above the high watermark. Below it, the votes in flight may still get us there.
    fn sync_if_out_of_reach(&mut self, height: Sequence, out: &mut Vec<Output>) {
        if height > self.log.high() && self.timers.sync.is_none() {
            self.timers.sync = Some(self.now + self.config.timing.sync_delay_ms);
            self.request_sync(out);
        }
    }

    /// Makes a checkpoint stable: moves the watermarks and discards everything below.
    fn make_stable(&mut self, certificate: Certificate, out: &mut Vec<Output>) {
        let height = certificate.checkpoint.height;
        self.log.advance(height);
        self.wanted = self.wanted.split_off(&(height + 1, Digest::ZERO));
        self.checkpoints.stable = Some(certificate.clone());
        self.checkpoints.prune(height);
        let mark = StableMark { view: self.view, changing: self.changing, certificate: certificate.clone() };
        // No sync: nothing waits for this record.
        self.journal.record(&Record::Stable(mark), false, out);
        out.push(Output::Stable(certificate));
        self.timers.coverage = None;
        self.timers.uncovered_since = None;
        self.on_progress();
        // The watermarks have moved, so more of the proposals in the view's opening may now fit.
        self.adopt_opening(out);
        self.retire(out);
    }

    /// Handles certified blocks that the shell has fetched and executed.
    pub(crate) fn handle_synced(
        &mut self,
        certificate: Certificate,
        executed: Sequence,
        origins: Origins,
        ends_epoch: bool,
        out: &mut Vec<Output>,
    ) {
        if executed >= self.delivered.sequence {
            let checkpoint = certificate.checkpoint.height.max(self.delivered.checkpoint);
            self.delivered = Position { sequence: executed, origins, checkpoint, closing: 0 };
            self.submissions.on_synced(&self.delivered.origins);
        }
        if executed > self.executed {
            self.executed = executed;
            self.on_progress();
        }
        if ends_epoch {
            self.end_epoch(executed, out);
        }
        // Whatever was accepted in between may differ from what was executed.
        self.tip = self.delivered.clone();
        if self.is_ours(&certificate.checkpoint) {
            self.on_certificate(certificate, out);
        }
        if let Some(ahead) = self.checkpoints.ahead.take_if(|ahead| ahead.checkpoint.height <= self.executed) {
            self.on_certificate(ahead, out);
        }
        self.deliver(out);
        self.accept_offers(out);
    }
}
