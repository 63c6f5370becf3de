//! Catches up with blocks and snapshots from other nodes when voting alone is not enough.

use super::Task;
use crate::replica::ahead::Ahead;
use crate::replica::catch_up::{Certified, Fetched, Wanted};
use crate::replica::fetching::FetchedSnapshot;
use crate::replica::term::Term;
use crate::replica::wake::Wake;
use waybill_ledger::partition::VerifiedCut;
use waybill_pbft::Input;
use waybill_types::{Block, Height, NodeId};

/// A replica that lacks more blocks than this votes from a snapshot until it has them.
const SNAPSHOT_BLOCKS: u64 = if cfg!(test) { 24 } else { 16 << 10 };

impl Task {
    /// Requests certified blocks if they are needed: for a ledger that lags behind its replica, or when we have no vote
    /// but are a learner or a future replica. A former replica also needs them until its ledger has executed everything
    /// that it helped to decide, since others may have to fetch those blocks from it.
    pub(super) fn catch_up(&mut self) {
        self.fetching.set_retry(None);
        self.follow();
        let is_needed = self.participants.are_to_vote()
            || !self.recorder.decided().is_empty()
            || self.is_learner()
            || self.voting.has_been_further();
        if self.voting.is_member() || !is_needed {
            return;
        }
        self.relaying.complain_if_late(&self.participants.current());
        self.fetch(Height::MAX, self.fetching.likeliest_first(self.participants.sources()));
    }

    /// Catches up when the core is too far behind for votes to help.
    pub(super) fn bring_forward(&mut self, target: Height, candidates: Vec<NodeId>) {
        let least = self.reached().saturating_add(SNAPSHOT_BLOCKS);
        if target <= least {
            return self.fetch(target, candidates);
        }
        if self.fetching.begin() {
            let checkpoint_interval = self.voting.config().checkpoint_interval;
            self.fetching.fetch_snapshot(self.participants.current(), checkpoint_interval, least, target, candidates);
        }
    }

    /// Fetches certified blocks that we lack. On an idle ledger no vote shows that they exist.
    pub(super) fn on_anchored(&mut self, height: Height) {
        if self.voting.is_member() && self.reached() < height {
            self.bring_forward(height, self.participants.others());
        } else {
            self.catch_up();
        }
    }

    /// Fetches blocks from a node that is not one of the replicas.
    pub(super) fn fetch_from(&mut self, node: NodeId) {
        self.participants.add_source(node);
        self.fetch(Height::MAX, vec![node]);
    }

    /// The last executed block of the state in which we vote.
    pub(super) fn reached(&self) -> Height {
        self.ahead.as_ref().map_or(self.execution.height(), Ahead::height)
    }

    pub(super) fn on_fetched_snapshot(&mut self, fetched: FetchedSnapshot) {
        self.fetching.end();
        let FetchedSnapshot { found, target, candidates } = fetched;
        let epoch = self.voting.epoch();
        let reached = self.reached();
        // The snapshot is useless if the epoch has ended in the meantime.
        let found = found.filter(|(head, _)| head.membership().epoch == epoch && head.tip().height > reached);
        let Some((head, certificate)) = found.filter(|_| self.voting.is_member()) else {
            return self.fetch(target, candidates);
        };
        let before = self.ahead.take();
        let ahead = self.ahead.insert(Ahead::new(head, before));
        ahead.synced(certificate, epoch).into_iter().for_each(|input| self.voting.tell(input));
        self.follow();
    }

    /// Asks for the blocks after those that we have executed, unless a fetch is under way.
    fn fetch(&mut self, target: Height, candidates: Vec<NodeId>) {
        if !self.fetching.begin() {
            return;
        }
        self.note_progress();
        let ledger = self.execution.ledger();
        if let Some(ended) = ledger.ended().filter(|_| !self.voting.is_member() && self.ahead.is_none()) {
            // Blocks of the next epoch cannot be verified until this epoch's end is certified. We cannot help to
            // certify it, because our key has changed.
            return self.fetching.fetch_end(
                ended.membership.clone(),
                ledger.epoch_base(),
                candidates,
                self.scrutiny.clone(),
            );
        }
        let (membership, tip) = match &self.ahead {
            Some(ahead) => (ahead.head().membership(), ahead.head().tip()),
            None => (ledger.membership(), ledger.tip()),
        };
        let membership = membership.as_ref().clone();
        let tip = tip.clone();
        let ledger = self.voting.config().ledger;
        let scrutiny = self.scrutiny.clone();
        let wanted = Wanted { ledger, membership, tip, target, candidates, scrutiny };
        self.fetching.fetch_blocks(wanted, Wake::Fetched);
    }

    /// Handles the end of a fetch, which either brought certified blocks or found none.
    pub(super) fn on_fetched(&mut self, fetched: Option<Fetched>) {
        self.fetching.end();
        self.note_progress();
        let is_unverified = matches!(fetched, Some(Fetched::Unverified));
        let progress = match fetched {
            Some(Fetched::Cut(cut)) => {
                self.skip_to(*cut);
                true
            }
            Some(Fetched::Blocks(fetched)) if self.ahead.is_some() => {
                self.extend_ahead(*fetched);
                true
            }
            Some(Fetched::Blocks(fetched)) => {
                self.apply_fetched(*fetched);
                true
            }
            Some(Fetched::Unverified) | None => self.go_on_alone(),
        };
        let progress = self.apply_early_pushes() || progress;
        if !self.voting.is_member() {
            self.on_copied(progress);
            self.fetching.on_verdict(is_unverified);
        }
    }

    /// Continues the ledger from a cut. If that is not possible right now, the cut is fetched again later.
    pub(super) fn skip_to(&mut self, cut: VerifiedCut) {
        let skipped = self.execution.skip_to(cut);
        if self.or_halt(skipped) != Some(true) {
            return;
        }
        let ledger = self.execution.ledger();
        let height = self.execution.height();
        tracing::info!(ledger = %self.voting.config().ledger, height, "continuing from a cut: no peer has the blocks before it");
        self.recorder.on_skipped(height);
        self.checks.on_unseen_blocks(ledger.tip().time_ms);
        self.submitting.on_skipped(ledger.tip().origins.next_of(self.participants.me()));
        self.submitting.follow_incarnation(&ledger.tip().origins, self.clock.now_ms());
        if self.is_learner() {
            self.sign_as_known();
        }
        self.deferring.end();
        self.announcing.tell_anchor();
        self.ahead.take_if(|ahead| ahead.height() <= height);
        if self.voting.is_member() && self.ahead.is_none() {
            if self.execution.has_ended(self.voting.epoch()) {
                return self.next_epoch();
            }
            self.voting.tell(Input::SetOrigins(self.execution.ledger().origins()));
            self.core_follows_ledger();
        }
        self.note_progress();
    }

    /// Adds certified blocks to the state in which we vote ahead of the ledger.
    fn extend_ahead(&mut self, fetched: Certified) {
        let Some(ahead) = &mut self.ahead else { return };
        let Certified { blocks, certificate } = fetched;
        let added = ahead.extend(blocks);
        let (Some(added), Some(ahead)) = (self.or_halt(added), &self.ahead) else { return };
        let noted = self.recorder.note_fetched(added, &certificate);
        if self.or_halt(noted).is_some() {
            ahead.synced(certificate, self.voting.epoch()).into_iter().for_each(|input| self.voting.tell(input));
        }
    }

    /// Adds certified blocks to the ledger.
    fn apply_fetched(&mut self, fetched: Certified) {
        let next = self.execution.height() + 1;
        if fetched.blocks.is_empty() {
            return self.on_stable(fetched.certificate);
        }
        if fetched.blocks.first().is_none_or(|(first, _)| first.header.height > next) {
            // These blocks were requested for a head that was dropped when its epoch ended.
            return;
        }
        if self.apply_blocks(fetched.blocks.into_iter().map(|(block, _)| block)) {
            let is_taken_over = fetched.certificate.checkpoint.epoch > self.voting.epoch();
            self.on_stable(fetched.certificate);
            if is_taken_over && self.voting.is_member() {
                return self.next_epoch();
            }
            self.core_follows_ledger();
        }
    }

    /// Executes those certified blocks that the ledger lacks. False if the result differs, and the replica has to stop.
    pub(super) fn apply_blocks(&mut self, blocks: impl IntoIterator<Item = Block>) -> bool {
        for block in blocks {
            let height = block.header.height;
            if height <= self.execution.height() {
                continue;
            }
            match self.apply(height, block.body) {
                Some(applied) if applied.header == block.header => {}
                Some(_) => {
                    self.halt("executing a certified block gives a different result here");
                    return false;
                }
                None => return false,
            }
        }
        true
    }

    /// Tells the core that fetched blocks have brought the ledger forward.
    pub(super) fn core_follows_ledger(&mut self) {
        if let Some(synced) = self.execution.synced(self.voting.epoch()) {
            self.voting.tell(synced);
            self.note_progress();
        }
    }

    /// No peer has the ledger's next blocks, so try our own journal. Returns whether it had them.
    fn go_on_alone(&mut self) -> bool {
        if self.ahead.is_some() || !self.apply_certified() {
            return false;
        }
        self.core_follows_ledger();
        self.fetching.go_on_without_blocks();
        true
    }

    /// Continues after a node without a vote has finished a fetch, or executed pushed blocks. It fetches again only if
    /// there is a reason to.
    pub(super) fn on_copied(&mut self, progress: bool) {
        let term = Term::of(self.execution.ledger());
        if term.membership.epoch > self.voting.epoch() {
            self.enter(&term);
        } else if self.is_learner() {
            let next = self.execution.ledger().tip().origins.next_of(self.participants.me());
            self.relaying.on_executed(next);
            self.note_progress();
            if self.fetching.on_copied(progress, self.execution.height()) {
                self.catch_up();
            } else {
                self.complain_in_time();
            }
        } else if progress {
            self.catch_up();
        } else {
            self.fetching.retry_later();
        }
    }
}
