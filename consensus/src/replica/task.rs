//! The task of one partition waits for events, and routes them between the roles of a replica.
//!
//! Each role is a struct with private fields in a module of its own, and does not know the other roles. The task tells
//! a role what has happened, and passes its answer on. Events that concern several roles are routed in these modules:
//!
//! | module | routes |
//! |---|---|
//! | `arriving` | messages and new links of other nodes |
//! | `deciding` | the outputs of the PBFT core: records, messages, decided blocks, certificates |
//! | `epochs` | the end of an epoch and the beginning of the next |
//! | `catching_up` | blocks and snapshots fetched from other nodes |
//! | `following` | a ledger that catches up while the replica votes ahead of it |
//! | `learning` | blocks that are pushed to a learner |

mod arriving;
mod catching_up;
mod deciding;
mod epochs;
mod following;
mod learning;

use super::accusations::Accusations;
use super::ahead::Ahead;
use super::announcing::Announcing;
use super::busy_partitions::Growth;
use super::checks::Checks;
use super::deferring::Deferring;
use super::execution::Execution;
use super::fetching::Fetching;
use super::inbox::InboxReader;
use super::overhead::Overhead;
use super::participants::Participants;
use super::recorder::Recorder;
use super::relaying::Relaying;
use super::submitting::Submitting;
use super::turns::TurnQueue;
use super::voting::Voting;
use super::wake::Wake;
use super::{Halt, Progress, Submission};
use crate::clock::Clock;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use waybill_ledger::scrutiny::Scrutiny;
use waybill_pbft::{Input, Output};
use waybill_tasks::{Tasks, contain};
use waybill_types::{LedgerId, OrgId, Rules};

/// How many messages, or results of background work, are taken before the core handles them.
const INPUTS_PER_TURN: usize = 64;

/// What the task waits for.
pub(super) struct Channels {
    pub(super) inbox: InboxReader,
    pub(super) submissions: mpsc::Receiver<Submission>,
    pub(super) wake: mpsc::UnboundedReceiver<Wake>,
    pub(super) turns: TurnQueue,
    /// The replica's own group of tasks: this task and its jobs.
    pub(super) tasks: Tasks,
}

/// The roles of one replica.
pub(super) struct Task {
    pub(super) participants: Participants,
    pub(super) voting: Voting,
    pub(super) recorder: Recorder,
    pub(super) execution: Execution,
    /// The state in which we vote, if the ledger is far behind.
    pub(super) ahead: Option<Ahead>,
    pub(super) submitting: Submitting,
    pub(super) relaying: Relaying,
    pub(super) fetching: Fetching,
    pub(super) announcing: Announcing,
    pub(super) accusations: Accusations,
    pub(super) checks: Checks,
    pub(super) scrutiny: Scrutiny,
    pub(super) overhead: Overhead,
    pub(super) growth: Growth,
    pub(super) deferring: Deferring,
    pub(super) clock: Clock,
    pub(super) progress: watch::Sender<Progress>,
    /// The number of our oldest unexecuted envelope plus one, or 0 if there is no such envelope.
    pub(super) oldest_unanswered: Arc<AtomicU64>,
    /// The core's outputs from startup. Empty between turns.
    pub(super) outputs: Vec<Output>,
}

impl Task {
    /// Runs until the replica halts or is told to stop. Dropping the roles and channels then answers all waiting
    /// callers, and releases the turn and the peers' budgets.
    ///
    /// The task is boxed, since a future stores its arguments twice.
    pub(super) async fn run(mut self: Box<Self>, mut channels: Channels) {
        if contain("replica", self.run_events(&mut channels)).await.is_err() {
            // The roles may be in an inconsistent state, so none of their state is published or written to the journal
            // any more.
            self.report_halt("its task has panicked");
            self.announcing.tell_node_of_halt();
        }
        channels.tasks.stop();
    }

    async fn run_events(&mut self, channels: &mut Channels) {
        self.begin();
        let mut stopped = pin!(channels.tasks.stopping());
        let mut alarm = pin!(tokio::time::sleep(Duration::ZERO));
        let mut is_set = false;
        while !self.has_halted() {
            let now = Instant::now();
            self.submitting.end_turn_if_over(now);
            let envelope_at = self.submitting.due_at(now).filter(|_| self.may_submit());
            let deadline = self.next_deadline().into_iter().chain(envelope_at.filter(|at| *at > now)).min();
            // Most deadlines are postponed before they are reached. One spurious wake-up is cheaper than resetting the
            // timer each time.
            if let Some(deadline) = deadline.filter(|at| !is_set || *at < alarm.deadline()) {
                alarm.as_mut().reset(deadline);
                is_set = true;
            }
            tokio::select! {
                Some(wake) = channels.wake.recv() => self.on_wakes(wake, &mut channels.wake),
                () = channels.inbox.filled() => self.on_arrivals(&channels.inbox),
                Some(first) = channels.submissions.recv(), if !self.submitting.is_full() => {
                    self.submitting.gather(first, &mut channels.submissions);
                }
                Some(turn) = channels.turns.next(envelope_at.is_some_and(|at| at <= now)) => {
                    self.submitting.begin_turn(turn, Duration::from_millis(self.voting.own_delay_ms(self.clock.now_ms())), self.voting.round_trip());
                    self.submit_gathered();
                }
                () = &mut alarm, if is_set => {
                    is_set = false;
                    self.on_alarm();
                }
                () = &mut stopped => break,
            }
            self.note_growth();
            self.turn();
            // Check for wakes again, because the journal writes small records at once, and votes are waiting for those
            // writes.
            if !self.has_halted()
                && let Ok(wake) = channels.wake.try_recv()
            {
                self.on_wakes(wake, &mut channels.wake);
                self.turn();
            }
            self.note_growth();
            self.note_upkeep();
            self.oldest_unanswered
                .store(self.submitting.oldest_unanswered().map_or(0, |number| number + 1), Ordering::Relaxed);
        }
        let halted = self.has_halted();
        if !halted {
            self.recorder.close(self.voting.close());
        }
        tracing::debug!(ledger = %self.voting.config().ledger, halted, "the replica's task ends");
    }

    fn begin(&mut self) {
        self.checks.on_unseen_blocks(self.execution.ledger().tip().time_ms);
        self.note_progress();
        for output in std::mem::take(&mut self.outputs) {
            self.perform(output);
        }
        if self.voting.is_member() {
            self.voting.reconnect_all();
        } else {
            self.catch_up();
        }
        self.voting.tell(Input::Tick);
        self.turn();
        self.note_upkeep();
    }

    fn note_upkeep(&mut self) {
        let progress = *self.progress.borrow();
        if self.deferring.follow(progress) {
            self.announcing.tell_anchor();
        }
    }

    fn note_growth(&mut self) {
        self.voting.set_busy(self.growth.note(self.execution.ledger().tip().next_offset));
    }

    fn next_deadline(&self) -> Option<Instant> {
        let timeout = self.voting.next_timeout().map(|at_ms| self.clock.instant(at_ms));
        [timeout, self.fetching.retry_at(), self.submitting.turn_ends_at()].into_iter().flatten().min()
    }

    fn on_alarm(&mut self) {
        if self.fetching.retry_at().is_some_and(|at| at <= Instant::now()) {
            self.catch_up();
        }
        self.voting.tell(Input::Tick);
    }

    /// Lets the core handle all inputs, and performs its outputs in order.
    fn turn(&mut self) {
        // Learners follow a ledger through its certificates, and every node follows the system ledger that way.
        let is_awaited =
            self.voting.config().ledger == LedgerId::SYSTEM || !self.participants.learners_only().is_empty();
        self.voting.pace_checkpoints(!is_awaited, is_awaited && self.has_reader_without_replica());
        let mut outputs = std::mem::take(&mut self.outputs);
        while self.voting.handle_next(self.clock.now_ms(), &mut outputs) {
            outputs.drain(..).for_each(|output| self.perform(output));
        }
        self.outputs = outputs;
    }

    /// Whether any of the ledger's readers has no replica, so that all its nodes are learners.
    fn has_reader_without_replica(&self) -> bool {
        let members = &self.voting.config().membership.members;
        let has_replica = |org: &OrgId| members.iter().any(|member| member.org == *org);
        self.execution.ledger().config().is_some_and(|config| !config.readers.iter().all(has_replica))
    }

    fn on_wakes(&mut self, first: Wake, more: &mut mpsc::UnboundedReceiver<Wake>) {
        self.on_wake(first);
        for _ in 1..INPUTS_PER_TURN {
            let Ok(wake) = more.try_recv() else { break };
            self.on_wake(wake);
        }
    }

    fn on_wake(&mut self, wake: Wake) {
        match wake {
            Wake::Recorded { core, id, position, durable, body } => {
                self.recorder.on_recorded(body, position);
                self.voting.on_recorded(core, id, durable);
            }
            Wake::WrittenAgain { body, position } => self.recorder.on_recorded(Some(body), position),
            Wake::Synced(core, id) => self.voting.on_recorded(core, id, true),
            Wake::CertificatesDurable => self.execution.flush(),
            Wake::Flushed(flushed) => {
                if self.execution.on_flushed(flushed) {
                    self.prepare_flush();
                }
            }
            Wake::Fetched(fetched) => self.on_fetched(fetched),
            Wake::FetchedBehind(fetched) => self.on_fetched_behind(fetched),
            Wake::FetchedSnapshot(fetched) => self.on_fetched_snapshot(*fetched),
        }
    }

    /// Whether this node keeps a copy of the ledger without a vote.
    fn is_learner(&self) -> bool {
        !self.voting.is_member() && self.participants.is_learner(self.participants.me())
    }

    /// Whether the core, if there is one, accepts another envelope of ours.
    fn may_submit(&self) -> bool {
        self.voting.room() != Some(0)
    }

    fn submit_gathered(&mut self) {
        let is_member = self.voting.is_member();
        if !is_member && !self.is_learner() {
            // Nobody would sequence these entries. Dropping them notifies the submitters.
            return drop(self.submitting.take_gathered());
        }
        // A member that lags behind the system ledger may be on older rules than the submitter assumed.
        let rules = if is_member { Some(self.voting.config().rules) } else { self.execution.ledger().rules() };
        let Some(envelope) = self.submitting.envelope(rules.unwrap_or(Rules::FIRST)) else { return };
        if is_member {
            self.voting.tell(Input::Submit(envelope));
        } else {
            self.relay(envelope);
        }
    }

    /// Publishes the replica's progress and role.
    fn note_progress(&self) {
        let ledger = self.execution.ledger();
        let executed = self.execution.height();
        let now = Progress {
            executed,
            stable: ledger.stable_height(),
            high_watermark: ledger.tip().next_offset,
            view: self.voting.view(),
            member: self.voting.is_member(),
            learner: self.is_learner(),
            primary: self.voting.is_primary(),
            behind: self.fetching.is_underway() || self.ahead.is_some() || self.fetching.lags(executed),
            halted: self.has_halted(),
            forked: self.progress.borrow().forked,
            relayed: self.relaying.oldest(),
        };
        debug_assert!(now.stable <= now.executed, "only executed blocks can be stable");
        debug_assert!(
            now.executed >= self.progress.borrow().executed && now.stable >= self.progress.borrow().stable,
            "the published heights must not move back"
        );
        self.progress.send_if_modified(|progress| std::mem::replace(progress, now) != now);
        self.announcing.tell_node(now, ledger.membership().epoch);
    }

    fn has_halted(&self) -> bool {
        self.progress.borrow().halted
    }

    /// Stops the replica permanently. The task ends after this turn.
    fn halt(&self, reason: &str) {
        self.report_halt(reason);
        self.note_progress();
    }

    pub(super) fn report_halt(&self, reason: &str) {
        tracing::error!(ledger = %self.voting.config().ledger, reason, "the replica stops");
        metrics::counter!("waybill_replicas_halted_total").increment(1);
        self.checks.on_halt(reason);
        self.progress.send_modify(|progress| progress.halted = true);
    }

    /// Unwraps a role's answer, or stops the replica and returns none.
    fn or_halt<T>(&self, answer: Result<T, Halt>) -> Option<T> {
        answer.map_err(|Halt(reason)| self.halt(&reason)).ok()
    }
}

#[cfg(test)]
mod tests;
