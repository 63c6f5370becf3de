//! Runs the timers that drive view changes, retries and idle checkpoints.
//!
//! An idle replica has no timers: each one only runs while its condition holds. Progress resets a timer, and the timer
//! restarts if its condition still holds.

use super::Replica;
use crate::config::Timing;
use crate::io::{Output, Reason, Signatures};
use crate::log::Slot;
use alloc::vec::Vec;

/// The interval of lazy checkpoints. A block waits for its checkpoint at most twice as long.
const LAZY_CHECKPOINT_MS: u64 = 500;

/// The interval of lazy checkpoints on a busy node. A block waits for its checkpoint at most this long.
const BUSY_CHECKPOINT_MS: u64 = 4_000;
/// The interval of prompt checkpoints, unless the configured one is shorter.
const PROMPT_CHECKPOINT_MS: u64 = 10;

/// Deadlines, in milliseconds.
#[derive(Debug, Default)]
pub(crate) struct Timers {
    /// The current view timeout, before failed views double it.
    pub view_timeout_ms: u64,
    /// Whether checkpoints may be delayed, because no node is waiting for this ledger's certificates.
    pub lazy_checkpoints: bool,
    /// Whether lazy checkpoints are delayed further, because the node has many busy ledgers.
    pub busy: bool,
    /// Whether checkpoints are urgent, because consumers see a block only once it is certified.
    pub prompt_checkpoints: bool,
    /// The deadline for executing a proposal of this view.
    pub execution: Option<u64>,
    /// The deadline for the executed blocks to get a stable checkpoint.
    pub coverage: Option<u64>,
    /// The deadline for the view that we have requested to start.
    pub new_view: Option<u64>,
    /// When to send our status.
    pub status: Option<u64>,
    /// When to ask the next peer for bodies.
    pub fetch: Option<u64>,
    /// When to ask the shell to fetch blocks.
    pub sync: Option<u64>,
    /// When to request a checkpoint for the executed blocks, as primary.
    pub idle: Option<u64>,
    /// When to start expecting a lazy checkpoint.
    pub lazy: Option<u64>,
    /// When we last proposed.
    pub proposed_at: u64,
    /// When something was last executed or became stable.
    pub progress_at: u64,
    /// When we last asked for a checkpoint in a body.
    pub flagged_at: Option<u64>,
    /// When the oldest executed block without a stable checkpoint was executed.
    pub uncovered_since: Option<u64>,
    /// How many status messages we have sent since the last progress.
    pub statuses: u32,
    /// Whether we know of a view, proposal or checkpoint beyond what we have.
    pub behind: bool,
}

impl Timers {
    pub(crate) fn new(timing: &Timing) -> Self {
        Timers { view_timeout_ms: timing.view_timeout_ms, ..Timers::default() }
    }

    pub(crate) fn next(&self) -> Option<u64> {
        let all =
            [self.execution, self.coverage, self.new_view, self.status, self.fetch, self.sync, self.idle, self.lazy];
        all.into_iter().flatten().min()
    }
}

/// Starts a timer whose condition holds and that is not running; stops one whose condition does not hold.
fn arm(timer: &mut Option<u64>, condition: bool, at: u64) {
    match (condition, &timer) {
        (true, None) => *timer = Some(at),
        (false, Some(_)) => *timer = None,
        _ => {}
    }
}

/// Changes a running timer's duration, keeping its start.
fn stretch(timer: &mut Option<u64>, before_ms: u64, after_ms: u64) {
    *timer = timer.map(|at| at.saturating_add(after_ms).saturating_sub(before_ms));
}

/// Whether a timer has expired. If so, it is cleared.
fn expired(timer: &mut Option<u64>, now: u64) -> bool {
    timer.take_if(|at| *at <= now).is_some()
}

impl<S: Signatures> Replica<S> {
    /// Replaces [`Timing::view_timeout_ms`], including for running timers. The complaint and status intervals scale
    /// with it.
    pub(crate) fn set_view_timeout(&mut self, timeout_ms: u64) {
        let lengths = |replica: &Self| (replica.view_timeout(), replica.complaint_timeout(), replica.status_interval());
        let (view_before, complaint_before, status_before) = lengths(self);
        self.timers.view_timeout_ms = timeout_ms.clamp(1, u32::MAX.into());
        let (view, complaint, status) = lengths(self);
        stretch(&mut self.timers.execution, view_before, view);
        stretch(&mut self.timers.coverage, 2 * view_before, 2 * view);
        stretch(&mut self.timers.new_view, view_before, view);
        stretch(&mut self.timers.status, status_before, status);
        for (_, queue) in self.submissions.queues_mut() {
            stretch(&mut queue.expire_at, view_before, view);
            stretch(&mut queue.complain_at, complaint_before, complaint);
        }
    }

    /// Lets a block wait up to a second for its checkpoint, if the rules allow it. Meant for ledgers that no node
    /// follows through their certificates.
    pub fn set_lazy_checkpoints(&mut self, lazy: bool) {
        self.timers.lazy_checkpoints = lazy && self.config.rules.let_checkpoints_wait();
    }

    /// As primary, lets lazy checkpoints wait up to four seconds, if the rules allow it. Where many ledgers take turns,
    /// each block would otherwise get its own checkpoint, which costs as much as the block.
    pub fn set_busy(&mut self, busy: bool) {
        self.timers.busy = busy && self.config.rules.let_checkpoints_wait_longer();
    }

    /// Certifies blocks within milliseconds. Meant for ledgers that an organisation reads through its learners alone.
    pub fn set_prompt_checkpoints(&mut self, prompt: bool) {
        self.timers.prompt_checkpoints = prompt;
    }

    /// The minimum time between checkpoints that are not lazy.
    pub(crate) fn checkpoint_idle_ms(&self) -> u64 {
        let configured_ms = self.config.timing.checkpoint_idle_ms;
        if self.timers.prompt_checkpoints { configured_ms.min(PROMPT_CHECKPOINT_MS) } else { configured_ms }
    }

    /// For how long a proposal of this view has been waiting for execution, if one is.
    pub(crate) fn waited_ms(&self, now_ms: u64) -> Option<u64> {
        self.timers.execution.map(|at| (now_ms + self.view_timeout()).saturating_sub(at))
    }

    /// The retry interval under the current timeout. On a busy machine messages are late rather than lost, and
    /// resending adds load, so the interval grows by most of the extra time that the view gets.
    fn repeat_after(&self, configured_ms: u64) -> u64 {
        let timeout_ms = self.timers.view_timeout_ms;
        let base_ms = self.config.timing.view_timeout_ms;
        match timeout_ms.checked_sub(base_ms) {
            Some(gained_ms) => configured_ms + gained_ms * 3 / 4,
            None => (configured_ms * timeout_ms).div_ceil(base_ms),
        }
    }

    fn complaint_timeout(&self) -> u64 {
        self.repeat_after(self.config.timing.complaint_timeout_ms)
    }

    /// Returns the interval between status messages. It is never shorter than configured, because peers rate-limit
    /// their answers.
    fn status_interval(&self) -> u64 {
        let configured_ms = self.config.timing.status_interval_ms;
        self.repeat_after(configured_ms).max(configured_ms) << self.timers.statuses.min(4)
    }

    /// The minimum time between lazy checkpoints, or 0 if checkpoints are not lazy.
    pub(crate) fn lazy_ms(&self) -> u64 {
        match (self.timers.lazy_checkpoints, self.timers.busy) {
            (false, _) => 0,
            (true, false) => LAZY_CHECKPOINT_MS,
            (true, true) => BUSY_CHECKPOINT_MS,
        }
    }

    /// Returns how long an executed block may lack its checkpoint before we start to expect one. Only the primary knows
    /// whether it is busy, so we assume that it is, unless it has already asked for the checkpoint or has fallen
    /// silent.
    fn uncovered_ms_max(&self) -> u64 {
        let may_be_busy = self.config.rules.let_checkpoints_wait_longer()
            && self.tip.checkpoint <= self.log.low()
            && self.timers.view_timeout_ms >= self.config.timing.view_timeout_ms;
        let delay_ms = 2 * LAZY_CHECKPOINT_MS + if may_be_busy { BUSY_CHECKPOINT_MS } else { 0 };
        if self.timers.lazy_checkpoints { delay_ms } else { 0 }
    }

    /// How long a view may take without progress. Doubles with each failed view and saturates.
    pub(crate) fn view_timeout(&self) -> u64 {
        let doublings = self.failed_views.saturating_sub(1).min(self.config.timing.view_timeout_doublings_max).min(32);
        self.timers.view_timeout_ms.saturating_mul(1 << doublings)
    }

    /// Resets the timers that wait for progress. Called when a block has executed or a checkpoint has become stable.
    pub(crate) fn on_progress(&mut self) {
        self.timers.execution = None;
        self.timers.status = None;
        self.timers.sync = None;
        self.timers.progress_at = self.now;
        self.timers.statuses = 0;
    }

    /// Restarts the timers for a new view, so that everything gets its full time again.
    pub(crate) fn restart_view_timers(&mut self) {
        self.timers.execution = None;
        self.timers.coverage = None;
        self.timers.new_view = None;
        self.timers.status = None;
        self.timers.statuses = 0;
        let complain_at = self.now + self.complaint_timeout();
        for (_, queue) in self.submissions.queues_mut() {
            queue.expire_at = None;
            queue.complain_at = queue.complain_at.map(|_| complain_at);
        }
    }

    /// Starts and stops timers by their conditions.
    pub(crate) fn rearm(&mut self) {
        let now = self.now;
        let timing = self.config.timing;
        let timeout = self.view_timeout();
        // A single replica never changes views.
        let votes = self.is_voting() && self.config.n() > 1;
        let awaits_execution = self.awaits_execution();
        let uncovered = self.executed > self.log.low();
        if !uncovered {
            self.timers.uncovered_since = None;
        } else if self.timers.uncovered_since.is_none() {
            self.timers.uncovered_since = Some(now);
        }
        let covered_by = self.timers.uncovered_since.map(|since| since + self.uncovered_ms_max());
        self.timers.lazy = covered_by.filter(|at| now < *at);
        let uncovered = uncovered && self.timers.lazy.is_none();
        let awaits_others = awaits_execution
            || uncovered
            || self.changing
            || self.is_recalling()
            || self.checkpoints.ahead.is_some()
            || !self.wanted.is_empty()
            || self.timers.behind
            || self.is_left_out();
        let idle_at = self.idle_checkpoint_at();
        let status_at = now + self.status_interval();
        let has_ahead = self.checkpoints.ahead.is_some();
        let wants = !self.wanted.is_empty();
        let timers = &mut self.timers;
        arm(&mut timers.execution, votes && awaits_execution, now + timeout);
        arm(&mut timers.coverage, votes && uncovered, now + 2 * timeout);
        arm(&mut timers.new_view, self.changing, now + timeout);
        arm(&mut timers.status, awaits_others && self.config.n() > 1, status_at);
        arm(&mut timers.fetch, wants, now + timing.fetch_retry_ms);
        arm(&mut timers.sync, has_ahead, now + timing.sync_delay_ms);
        timers.idle = idle_at;
        self.rearm_submissions(timeout, votes);
    }

    fn rearm_submissions(&mut self, timeout: u64, votes: bool) {
        let complain_at = self.now + self.complaint_timeout();
        let expire_at = self.now + timeout;
        let done = &self.delivered.origins;
        let several = self.config.n() > 1;
        for (origin, queue, paused) in self.submissions.queues_by_pause(self.now) {
            // A correct primary also delays a paused origin.
            let runs = !paused;
            let ours = runs && several && queue.ours().next().is_some();
            let complained = runs && votes && queue.is_complained(origin, done);
            arm(&mut queue.complain_at, ours, complain_at);
            arm(&mut queue.expire_at, complained, expire_at);
        }
    }

    /// Acts on the expired timers.
    pub(crate) fn fire_timers(&mut self, out: &mut Vec<Output>) {
        let now = self.now;
        if expired(&mut self.timers.fetch, now) {
            self.fetch_again(out);
        }
        if expired(&mut self.timers.sync, now) {
            self.request_sync(out);
        }
        if expired(&mut self.timers.status, now) {
            self.timers.statuses += 1;
            self.timers.behind = false;
            self.tell_status(out);
            self.ask_all_to_recall(out);
        }
        self.fire_complaints(out);
        let reason = self.expired_reason();
        if let Some(reason) = reason {
            self.wish_next(reason, out);
        }
    }

    fn expired_reason(&mut self) -> Option<Reason> {
        let now = self.now;
        let submission = self.submissions.queues_mut().any(|(_, queue)| expired(&mut queue.expire_at, now));
        let timers = &mut self.timers;
        let reasons = [
            (expired(&mut timers.execution, now), Reason::Execution),
            (expired(&mut timers.coverage, now), Reason::Coverage),
            (submission, Reason::Submission),
            (expired(&mut timers.new_view, now), Reason::NewView),
        ];
        reasons.into_iter().find(|(expired, _)| *expired).map(|(_, reason)| reason)
    }

    /// Whether this view's primary has proposed something that is not executed, or owes the first body.
    fn awaits_execution(&self) -> bool {
        let view = self.view;
        let beyond = self.log.after(self.tip.sequence.max(self.executed));
        (self.executed == 0 && self.config.base == 0)
            || self.tip.sequence > self.executed
            || beyond.into_iter().any(|(_, slot)| slot.proposal(view).is_some())
            || self.has_missed_a_round()
    }

    /// Whether more than f other replicas, so at least one correct one, have voted on something that we have not
    /// executed. If the primary leaves us out entirely, this is our only sign that we are missing something.
    fn is_left_out(&self) -> bool {
        let f = self.config.f();
        let voted = self.log.after(self.executed).any(|(_, slot)| slot.prepares.len() > f || slot.commits.len() > f);
        f > 0 && (voted || self.checkpoints.has_votes_after(self.executed, f))
    }

    /// Whether, in a cluster of three, a replica has voted in this view on something that we have not executed. If the
    /// primary is gone, that replica cannot end the view without our wish. Votes of earlier views do not count, since
    /// they may never lead to a decision.
    fn has_missed_a_round(&self) -> bool {
        let is_current = |view: u64| view >= self.view;
        let has_votes = |slot: &Slot| {
            slot.prepares.values().any(|vote| is_current(vote.view))
                || slot.commits.values().any(|vote| is_current(vote.0))
        };
        self.config.tolerates_crashes_only()
            && (self.log.after(self.executed).any(|(_, slot)| has_votes(slot))
                || self.checkpoints.has_votes_after(self.executed, 0))
    }

    /// As primary, when to propose an empty body so that the executed blocks get a checkpoint.
    fn idle_checkpoint_at(&self) -> Option<u64> {
        let tip = &self.tip;
        let idle = self.can_propose() && tip.sequence == self.executed && tip.sequence > self.log.low();
        if !idle {
            return None;
        }
        let timing = &self.config.timing;
        if tip.checkpoint == tip.sequence {
            // An expected checkpoint may have been lost when its voters crashed, so ask for another. Measure from the
            // last progress, or with slow rounds each request would trigger the next.
            return Some(self.timers.progress_at + self.repeat_after(timing.view_timeout_ms / 2));
        }
        let at = self.timers.proposed_at + self.checkpoint_idle_ms().max(self.lazy_ms());
        let since = self.timers.uncovered_since.filter(|_| self.timers.busy);
        Some(since.map_or(at, |since| at.min(since + BUSY_CHECKPOINT_MS)))
    }

    pub(crate) fn idle_checkpoint_due(&self) -> bool {
        self.idle_checkpoint_at().is_some_and(|at| self.now >= at)
    }

    /// Whether the backups will soon be waiting for a checkpoint. This forces one even if the queue never runs empty.
    pub(crate) fn covering_is_late(&self) -> bool {
        let limit = (self.config.timing.view_timeout_ms / 4).max(self.lazy_ms());
        let long = |since: u64| self.now >= since + limit;
        let flagged_long_ago = self.timers.flagged_at.is_none_or(long);
        self.timers.uncovered_since.is_some_and(long) && flagged_long_ago
    }
}
