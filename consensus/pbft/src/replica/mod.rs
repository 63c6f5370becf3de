//! Holds the replica's state, and dispatches each input to the module for its part of the protocol.

mod checkpoint;
mod epoch;
#[cfg(feature = "simulator")]
mod footprint;
mod memory;
mod normal;
mod proposal;
mod recall;
mod reclaim;
mod recover;
mod request;
pub(crate) mod silence;
mod sync;
mod timer;
mod view_change;

pub use epoch::answer_straggler;
pub use reclaim::{RECLAIM_PAUSE_MS, RECLAIM_PAUSE_MS_MAX};
pub use recover::StartError;

use crate::config::Config;
use crate::io::{Event, Input, Output, Reason, Signatures, To};
use crate::journal::{DeferredAction, Journal};
use crate::log::{Content, Log, Position};
use crate::message::{Commit, Message};
use crate::submissions::Submissions;
use crate::vote::Keys;
use crate::{ReplicaIndex, Sequence, View};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use bytes::Bytes;
use checkpoint::Checkpoints;
use recall::Recall;
use reclaim::Reclaims;
use silence::Silence;
use sync::Peers;
use timer::Timers;
use view_change::{Opening, ReceivedViewChange};
use waybill_types::{Digest, NodeId, PublicKey};

/// One replica of one cluster in one epoch.
pub struct Replica<S> {
    pub(crate) config: Config,
    pub(crate) keys: Keys<S>,
    /// The nodes that may submit, with their keys.
    pub(crate) origins: BTreeMap<NodeId, PublicKey>,
    /// The time of the input being handled.
    pub(crate) now: u64,
    /// The view that we vote in, or have requested.
    pub(crate) view: View,
    /// The primary of view 0, cached because computing it takes a hash.
    pub(crate) first_primary: ReplicaIndex,
    /// True from our VIEW-CHANGE for `view` until its NEW-VIEW. During that time we do not vote, but still learn from
    /// the other replicas' commits.
    pub(crate) changing: bool,
    /// The view that we wish for: `view` or a later one.
    pub(crate) wish: View,
    /// The reason for that wish.
    pub(crate) wish_reason: Reason,
    /// What each peer has last wished for.
    pub(crate) wishes: BTreeMap<ReplicaIndex, View>,
    /// The opening of `view`. `None` in view 0, and while changing views.
    pub(crate) opening: Option<Opening>,
    /// Each replica's VIEW-CHANGE of the highest view, ours once it is durable.
    pub(crate) view_changes: BTreeMap<ReplicaIndex, ReceivedViewChange>,
    /// The replicas already reported for conflicting view changes or openings.
    pub(crate) reported: BTreeSet<ReplicaIndex>,
    /// How many views we have requested since a view last executed its whole initial backlog.
    pub(crate) failed_views: u32,
    pub(crate) log: Log,
    /// The position after the last body that the shell was told to execute.
    pub(crate) delivered: Position,
    /// The last sequence that the shell has reported as executed.
    pub(crate) executed: Sequence,
    /// The position after everything accepted in this view has executed. New proposals start here.
    pub(crate) tip: Position,
    pub(crate) checkpoints: Checkpoints,
    pub(crate) submissions: Submissions,
    pub(crate) journal: Journal,
    pub(crate) silence: Silence,
    /// Set while this replica, in a cluster of three, asks its peers which votes it may have forgotten. It does not
    /// vote until that ends.
    pub(crate) recall: Option<Recall>,
    pub(crate) reclaims: Reclaims,
    pub(crate) timers: Timers,
    pub(crate) peers: Peers,
    /// Bodies to fetch.
    pub(crate) wanted: BTreeSet<(Sequence, Digest)>,
    /// Set when the replica has stopped permanently, for example because its state contradicts a certificate.
    pub(crate) halted: bool,
}

impl<S: Signatures> Replica<S> {
    /// Handles one input at time `now_ms` (milliseconds since 1970, never decreasing within one run).
    pub fn handle(&mut self, now_ms: u64, input: Input, out: &mut Vec<Output>) {
        if self.halted {
            return;
        }
        self.now = self.now.max(now_ms);
        match input {
            Input::Message { from, bytes } => self.handle_message(from, &bytes, out),
            Input::Submit(envelope) => self.handle_submit(envelope, out),
            Input::Tick => self.accept_offers(out),
            Input::Written(id) | Input::Persisted(id) if !self.journal.knows(id) => {
                out.push(Output::Event(Event::ShellMisbehaved("reported a record that was never asked for")));
            }
            Input::Written(id) => self.journal.on_written(id),
            Input::Persisted(id) => self.journal.on_persisted(id),
            Input::Executed { sequence, checkpoint, ends_epoch } => {
                self.handle_executed(sequence, checkpoint, ends_epoch, out)
            }
            Input::Reconnected { peer } => self.handle_reconnected(peer, out),
            Input::Synced { certificate, origins, executed, ends_epoch } => {
                self.handle_synced(certificate, executed, origins, ends_epoch, out)
            }
            Input::Rejected(_) if !self.config.rules.let_origins_wait() => {}
            Input::Rejected(wasted) => {
                wasted.into_iter().for_each(|(origin, bytes)| self.submissions.pauses.charge(origin, bytes, self.now));
            }
            Input::HandedOver { from, view } => self.handle_handed_over(from, view, out),
            Input::Reclaimed { from, view } => self.handle_reclaimed(from, view, out),
            Input::SetOrigins(origins) => {
                // Drop the waiting envelopes of origins whose key has changed. They were verified with the old key, so
                // backups would refuse them.
                self.submissions.retain(|origin| origins.get(&origin) == self.origins.get(&origin));
                self.origins = origins;
                self.accept_offers(out);
            }
        }
        if !self.halted {
            self.settle(out);
        }
    }

    /// The latest time at which to call [`Replica::handle`] with [`Input::Tick`]. `None` while the replica is idle.
    pub fn next_timeout(&self) -> Option<u64> {
        if self.halted {
            None
        } else {
            let recall = self.recall.as_ref().and_then(|recall| recall.next_timeout(self.now));
            [self.timers.next(), self.submissions.next_timeout(self.now), recall].into_iter().flatten().min()
        }
    }

    /// How many more of our own envelopes can be submitted now.
    pub fn room(&self) -> usize {
        let own = self.config.membership.members.get(usize::from(self.config.me)).map(|member| member.node);
        let waiting = own.map_or(0, |node| self.submissions.count(node));
        self.config.limits.origin_envelopes.saturating_sub(waiting)
    }

    /// The current view: the one that we vote in, or have requested.
    pub fn view(&self) -> View {
        self.view
    }

    /// Whether we vote in the current view.
    pub fn is_voting(&self) -> bool {
        !self.changing && !self.halted && !self.is_recalling()
    }

    /// The primary of the current view.
    pub fn primary(&self) -> ReplicaIndex {
        let n = self.config.n() as u64;
        ((self.view % n + u64::from(self.first_primary)) % n) as ReplicaIndex
    }

    /// The last stable checkpoint's sequence.
    pub fn stable(&self) -> Sequence {
        self.log.low()
    }

    /// The last sequence that the shell has reported as executed.
    pub fn executed(&self) -> Sequence {
        self.executed
    }

    /// Whether we vote in the current view and are its primary.
    pub(crate) fn leads(&self) -> bool {
        self.is_voting() && self.primary() == self.config.me
    }

    /// Finishes handling an input: sends what has become durable, fires timers, and proposes if we are the primary.
    pub(crate) fn settle(&mut self, out: &mut Vec<Output>) {
        self.end_recall_if_due(out);
        if self.halted {
            return;
        }
        self.drain_journal(out);
        self.fire_timers(out);
        self.propose(out);
        // The last step may have released more actions, if there was nothing left to persist (n = 1 with a shell that
        // reports at once).
        self.drain_journal(out);
        self.rearm();
    }

    fn drain_journal(&mut self, out: &mut Vec<Output>) {
        while let Some(then) = self.journal.pop() {
            self.perform(then, out);
        }
    }

    /// Performs an action that was waiting for the disk.
    pub(crate) fn perform(&mut self, then: DeferredAction, out: &mut Vec<Output>) {
        match then {
            DeferredAction::Voted { view, sequence, digest, message, prepare } => {
                if let Some(message) = message {
                    self.send_bytes(To::All, message, out);
                }
                self.on_voted(view, sequence, digest, prepare, out);
            }
            DeferredAction::Stored { sequence, digest } => self.on_stored(sequence, digest, out),
            DeferredAction::Prepared { view, sequence, digest } => {
                self.send(To::All, &Message::Commit(Commit { view, sequence, digest }), out);
                self.count_commit(self.config.me, view, sequence, digest, out);
            }
            DeferredAction::ViewChange(view_change) => {
                self.send(To::All, &Message::ViewChange(view_change.clone()), out);
                self.count_view_change(view_change, out);
            }
            DeferredAction::NewView { view, message } => {
                if let Some(opening) = self.opening.as_mut().filter(|opening| opening.message.view == view) {
                    opening.shown = true;
                }
                self.send_bytes(To::All, message, out);
            }
            DeferredAction::Checkpoint(vote) => {
                self.send(To::All, &Message::Checkpoint(vote.clone()), out);
                self.count_checkpoint(self.config.me, vote, out);
            }
        }
    }

    fn handle_message(&mut self, from: ReplicaIndex, bytes: &Bytes, out: &mut Vec<Output>) {
        if usize::from(from) >= self.config.n() || from == self.config.me {
            out.push(Output::Event(Event::ShellMisbehaved("passed a message from an invalid sender")));
            return;
        }
        if bytes.len() > self.config.message_bytes_limit() {
            return self.blame(from, "a message that exceeds the size limit", out);
        }
        let message = match Message::from_wire(bytes) {
            Ok((epoch, message)) if epoch == self.config.membership.epoch => message,
            // The peer is already in a later epoch. Our status prompts it to tell us how our epoch ended.
            Ok((epoch, _)) if epoch > self.config.membership.epoch => return self.ask(from, out),
            // The peer is still in an earlier epoch, which is not misbehaviour.
            Ok(_) => return,
            Err(_) => return self.blame(from, "a message that does not decode", out),
        };
        match message {
            Message::Submit(envelope) => self.on_submit(envelope, bytes.len(), out),
            Message::Complain(envelope) => self.on_complain(envelope, bytes.len(), out),
            Message::PrePrepare(pre_prepare) => self.on_pre_prepare(from, pre_prepare, out),
            Message::Prepare(prepare) => self.on_prepare(from, prepare, out),
            Message::Commit(commit) => self.on_commit(from, commit, out),
            Message::Checkpoint(vote) => self.on_checkpoint(from, vote, out),
            Message::ViewChange(view_change) => self.on_view_change(from, view_change, out),
            Message::NewView(new_view) => self.on_new_view(from, new_view, out),
            Message::Status(status) => self.on_status(from, status, out),
            Message::Fetch(fetch) => self.on_fetch(from, fetch, out),
            Message::Body(body) => self.on_body(from, body, out),
            Message::Stable(certificate) => self.on_stable(from, certificate, out),
            Message::Reminder(reminder) => self.on_reminder(from, reminder, out),
            Message::Recall(number) => self.on_recall(from, number, out),
            Message::Recollection(answer) => self.on_recollection(from, answer, out),
        }
    }

    pub(crate) fn send(&self, to: To, message: &Message, out: &mut Vec<Output>) {
        self.send_bytes(to, message.to_wire(self.config.membership.epoch), out);
    }

    pub(crate) fn send_bytes(&self, to: To, message: Bytes, out: &mut Vec<Output>) {
        if self.config.n() > 1 {
            out.push(Output::Send { to, message });
        }
    }

    pub(crate) fn blame(&self, peer: ReplicaIndex, what: &'static str, out: &mut Vec<Output>) {
        out.push(Output::Event(Event::PeerMisbehaved { peer, what }));
    }

    /// The body with this digest, if it is known without a proposal: the first body, or the null request.
    pub(crate) fn given_body(&self, sequence: Sequence, digest: &Digest) -> Option<Content> {
        let given = if sequence == 1 { Content::parse(&self.config.first_body)?.0 } else { Content::null() };
        (given.digest == *digest).then_some(given)
    }
}
