//! Keeps a replica in a cluster of three from voting until its peers have told it what it may have forgotten.
//!
//! Among three replicas, two quorums may share only one replica, so a decision can rest on that replica's journal
//! alone. If its machine were rolled back, it could decide the same sequence again with the third replica. No replica
//! can tell a rollback from a restart, so each asks both peers whenever it starts. Before it votes again:
//!
//! | it may have forgotten | so it |
//! |---|---|
//! | a commit below a checkpoint | catches up with the peers' stable checkpoints |
//! | a later commit | carries the peers' prepared certificates in its view changes |
//! | a view change | moves on to the highest view of its peers |
//! | a proposal or an opening | halts, if a peer knows of one that is missing from its journal |
//!
//! A peer that is asked drops those of the asker's commits that have not decided anything yet. Once both peers have
//! done so, no forgotten commit can count any more, so the answers to a second round of questions are complete.
//!
//! One peer may be gone for good, so after the first answer the replica waits at most
//! [`Timing::recall_wait_ms`](crate::Timing::recall_wait_ms). A rollback goes unnoticed only if the one peer that knows
//! of the lost votes stays away for longer than that.

use super::Replica;
use crate::io::{Event, Output, Signatures, To};
use crate::log::Slot;
use crate::message::{Message, Prepared, Recollection};
use crate::new_view::is_prepared;
use crate::{ReplicaIndex, Sequence, View};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// What a replica has learned from its peers since it started.
#[derive(Debug)]
pub(crate) struct Recall {
    /// The number of the current round of questions. It is even in the first round, and odd in the second.
    number: u64,
    /// Each peer's newest answer, verified.
    answers: BTreeMap<ReplicaIndex, Recollection>,
    /// How long we wait for the remaining answers once the first has arrived.
    wait_ms: u64,
    give_up_at: Option<u64>,
}

impl Recall {
    fn awaits(&self, peer: ReplicaIndex) -> bool {
        self.answers.get(&peer).is_none_or(|answer| answer.number != self.number)
    }

    pub(crate) fn next_timeout(&self, now: u64) -> Option<u64> {
        self.give_up_at.filter(|at| *at > now)
    }
}

impl<S: Signatures> Replica<S> {
    /// Whether the replica is in a cluster of three, and may not vote yet because it is still asking its peers about
    /// its earlier votes.
    pub fn is_recalling(&self) -> bool {
        self.recall.is_some()
    }

    /// Starts to ask the peers about our earlier votes. A replica that cannot have voted yet asks too, but waits only
    /// briefly for an absent peer.
    pub(crate) fn begin_recall(&mut self, may_have_voted: bool, out: &mut Vec<Output>) {
        let timing = self.config.timing;
        let wait_ms = if may_have_voted { timing.recall_wait_ms } else { timing.status_interval_ms };
        self.recall = Some(Recall { number: self.now << 1, answers: BTreeMap::new(), wait_ms, give_up_at: None });
        self.ask_all_to_recall(out);
        self.settle(out);
    }

    pub(crate) fn ask_all_to_recall(&self, out: &mut Vec<Output>) {
        self.config.peers().for_each(|peer| self.ask_to_recall(peer, out));
    }

    /// Asks a peer, unless it has answered.
    pub(crate) fn ask_to_recall(&self, peer: ReplicaIndex, out: &mut Vec<Output>) {
        if let Some(recall) = self.recall.as_ref().filter(|recall| recall.awaits(peer)) {
            self.send(To::One(peer), &Message::Recall(recall.number), out);
        }
    }

    /// Answers a peer that has just started, and drops its commits on undecided sequences. The peer resends the commits
    /// that it remembers when it sees our status.
    pub(crate) fn on_recall(&mut self, from: ReplicaIndex, number: u64, out: &mut Vec<Output>) {
        if !self.config.tolerates_crashes_only() {
            return;
        }
        for slot in self.log.slots_mut().filter(|slot| slot.decided.is_none()) {
            slot.commits.remove(&from);
        }
        let view = self.view;
        let low = self.log.low();
        let is_proposed =
            |slot: &Slot| slot.proposal(view).is_some() || slot.prepares.values().any(|vote| vote.view == view);
        let answer = Recollection {
            number,
            view,
            changing: self.changing,
            proposed: self.log.after(low).filter(|(_, slot)| is_proposed(slot)).last().map_or(0, |(at, _)| at),
            stable: self.checkpoints.ahead.clone().or_else(|| self.checkpoints.stable.clone()),
            prepared: self.log.after(low).filter_map(|(_, slot)| slot.prepared.clone()).collect(),
        };
        self.send(To::One(from), &Message::Recollection(answer), out);
        // The peer may not have been running when we asked it, so ask again.
        self.ask_to_recall(from, out);
    }

    pub(crate) fn on_recollection(&mut self, from: ReplicaIndex, answer: Recollection, out: &mut Vec<Output>) {
        if !self.recall.as_ref().is_some_and(|recall| recall.awaits(from) && recall.number == answer.number) {
            return;
        }
        let is_proven = answer.stable.as_ref().is_none_or(|stable| self.is_certified(stable))
            && answer.prepared.iter().all(|prepared| is_prepared(&self.config, &mut self.keys, prepared));
        if !is_proven {
            return self.blame(from, "a recollection that proves nothing", out);
        }
        if let Some(stable) = answer.stable.clone() {
            self.on_stable(from, stable, out);
        }
        let Some(recall) = self.recall.as_mut().filter(|_| !self.halted) else { return };
        recall.answers.insert(from, answer);
        recall.give_up_at.get_or_insert(self.now.saturating_add(recall.wait_ms));
        if recall.number.is_multiple_of(2) && !self.config.peers().any(|peer| recall.awaits(peer)) {
            recall.number += 1;
            self.ask_all_to_recall(out);
        }
        self.request_sync(out);
    }

    /// Starts to vote, once the answers are in or the wait is over, and the ledger has reached the checkpoints in those
    /// answers.
    pub(crate) fn end_recall_if_due(&mut self, out: &mut Vec<Output>) {
        let low = self.log.low();
        let now = self.now;
        let peers = self.config.peers();
        let is_due = |recall: &mut Recall| {
            let mut stable = recall.answers.values().filter_map(|answer| answer.stable.as_ref());
            (peers.into_iter().all(|peer| !recall.awaits(peer)) || recall.give_up_at.is_some_and(|at| at <= now))
                && stable.all(|stable| stable.checkpoint.height <= low)
        };
        let Some(recall) = self.recall.take_if(is_due) else { return };
        if let Some(peer) = self.config.peers().find(|peer| !recall.answers.contains_key(peer)) {
            out.push(Output::Event(Event::RecalledWithout { peer }));
        }
        let highest = recall.answers.values().map(|answer| answer.view).max().unwrap_or(0);
        for answer in recall.answers.into_values() {
            if !self.remembers_leading(answer.view, !answer.changing, answer.proposed, out) {
                return;
            }
            answer.prepared.into_iter().for_each(|prepared| self.keep_recalled(prepared));
        }
        if highest > self.view {
            self.start_view_change(highest, out);
        } else {
            self.leave_unknown_view(out);
        }
        self.resume(out);
        self.check_wishes(out);
        self.open_view(out);
        self.accept_offers(out);
        // We may have ignored messages during the recall, so treat each link as reconnected.
        self.config.peers().for_each(|peer| self.handle_reconnected(peer, out));
    }

    /// Checks that we remember our opening and our last proposal, if a peer is in a view whose primary we are.
    fn remembers_leading(&mut self, view: View, is_open: bool, proposed: Sequence, out: &mut Vec<Output>) -> bool {
        if self.config.primary(view) != self.config.me {
            return true;
        }
        if is_open && (view > self.view || (view == self.view && self.changing)) {
            self.forget("an opening", view, 0, out);
            return false;
        }
        self.remembers_vote(view, proposed, out)
    }

    fn keep_recalled(&mut self, prepared: Prepared) {
        if let Some(slot) = self.log.open(prepared.sequence)
            && slot.recalled.as_ref().is_none_or(|known| known.view < prepared.view)
        {
            slot.recalled = Some(prepared);
        }
    }
}
