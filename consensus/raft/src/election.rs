//! Decides when this member campaigns for leadership.
//!
//! openraft's own elections are disabled. It picks a member's election timeout once, at startup, and checks it on ticks
//! that are longer than the differences between members, so two members can split every vote (openraft pull request
//! 1838, not in any 0.9 release). We pick a new random timeout for each campaign.
//!
//! We also use pre-vote (Ongaro, "Consensus: Bridging Theory and Practice"). Before campaigning, a member asks whether
//! the others would vote for it. They say no while they hear from a leader, or if their logs are ahead. So a member
//! that was cut off cannot return with a high term and depose a healthy leader.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use openraft::ServerState;
use parking_lot::Mutex;
use ring::rand::{SecureRandom, SystemRandom};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::log::LogStore;
use super::message::{Request, Response};
use super::network::Members;
use super::options::Options;
use super::types::{LogId, Metrics, Raft};

/// A leader that no majority has answered for this long is cut off.
const CUT_OFF_AFTER_MS: u64 = 5_000;

/// When this member last heard something that postpones its campaign.
#[derive(Debug)]
pub(super) struct Contact {
    last_contact: Mutex<LastContact>,
}

#[derive(Clone, Copy, Debug)]
struct LastContact {
    /// When this member last heard from a leader.
    leader_at: Option<Instant>,
    /// When this member last heard from a leader, voted for a candidate, or campaigned itself.
    anything_at: Instant,
}

impl Contact {
    pub fn new() -> Self {
        Self { last_contact: Mutex::new(LastContact { leader_at: None, anything_at: Instant::now() }) }
    }

    /// Records that we accepted an append or a snapshot from a leader.
    pub fn on_leader(&self) {
        let now = Instant::now();
        *self.last_contact.lock() = LastContact { leader_at: Some(now), anything_at: now };
    }

    /// Records that this member voted for a candidate, or campaigned itself.
    pub fn on_vote(&self) {
        self.last_contact.lock().anything_at = Instant::now();
    }

    fn anything_at(&self) -> Instant {
        self.last_contact.lock().anything_at
    }

    fn leader_within(&self, lease: Duration) -> bool {
        self.last_contact.lock().leader_at.is_some_and(|at| at.elapsed() < lease)
    }
}

/// Decides when this member campaigns.
#[derive(Clone)]
pub(super) struct Election {
    pub id: u64,
    pub raft: Raft,
    pub log: LogStore,
    pub members: Members,
    pub contact: Arc<Contact>,
    pub options: Options,
}

impl Election {
    /// Runs until the group stops.
    pub async fn run(self) {
        let mut metrics = self.raft.metrics();
        // No delay the first time: a sole member has nobody to wait for, and otherwise the pre-vote prevents
        // disruption.
        let mut patience = Duration::ZERO;
        loop {
            let view = View::of(&metrics.borrow_and_update());
            if let Some(why) = stopped(&metrics) {
                tracing::error!(group = %self.options.name, node = self.id, why, "this member of the Raft group has stopped");
                return;
            }
            if view.leads || !view.votes() {
                self.contact.on_vote();
                patience = self.draw(self.options.election_min, self.options.election_max);
                // This also returns when the group has stopped.
                let _changed = metrics.changed().await;
                continue;
            }
            if !self.wait_for(patience, &mut metrics).await {
                continue;
            }
            patience = self.campaign(&view).await;
        }
    }

    /// Returns true if nothing was heard for `patience`, and false if something changed in the meantime.
    async fn wait_for(&self, patience: Duration, metrics: &mut watch::Receiver<Metrics>) -> bool {
        let deadline = self.contact.anything_at() + patience;
        tokio::select! {
            () = sleep_until(deadline) => self.contact.anything_at() + patience <= Instant::now(),
            _ = metrics.changed() => false,
        }
    }

    /// Campaigns if enough others would vote for this member. Returns how long to wait before the next attempt.
    async fn campaign(&self, view: &View) -> Duration {
        self.contact.on_vote();
        let question = Request::Poll(self.log.last_log_id());
        if !view.agrees(&self.members, question, self.options.election_min).await {
            // A pre-vote does not disrupt the others, so retry soon.
            return self.draw(self.options.heartbeat, self.options.heartbeat * 2);
        }
        tracing::info!(group = %self.options.name, node = self.id, "standing for leader");
        self.contact.on_vote();
        if self.raft.trigger().elect().await.is_err() {
            tracing::debug!(group = %self.options.name, "the group has stopped");
        }
        self.draw(self.options.election_min, self.options.election_max)
    }

    /// A random duration between `min` and `max`.
    fn draw(&self, min: Duration, max: Duration) -> Duration {
        let mut random = [0; 4];
        if SystemRandom::new().fill(&mut random).is_err() {
            // Fall back to a value that at least differs between members.
            random = [(self.id as u8).wrapping_mul(37); 4];
        }
        let fraction = f64::from(u32::from_le_bytes(random)) / (f64::from(u32::MAX) + 1.0);
        min + max.saturating_sub(min).mul_f64(fraction)
    }
}

/// Whether this member would vote for one whose log ends with `last_log_id`.
pub(super) fn would_vote(
    metrics: &Metrics,
    contact: &Contact,
    log: &LogStore,
    last_log_id: Option<LogId>,
    lease: Duration,
) -> bool {
    !has_leader(metrics, contact, lease) && last_log_id >= log.last_log_id()
}

/// Whether this member has heard from a leader within `lease`, or is the leader and has been acknowledged by a majority
/// within it.
pub(super) fn has_leader(metrics: &Metrics, contact: &Contact, lease: Duration) -> bool {
    let followed = metrics.millis_since_quorum_ack.is_some_and(|ms| Duration::from_millis(ms) < lease);
    if leader_of(metrics) == Some(metrics.id) { followed } else { contact.leader_within(lease) }
}

/// The current voters, as this member sees them.
pub(super) struct View {
    /// This member.
    id: u64,
    pub leads: bool,
    /// One set of voters, or two during a membership change. Each set needs its own majority.
    configs: Vec<BTreeSet<u64>>,
}

impl View {
    pub fn of(metrics: &Metrics) -> Self {
        let configs = metrics.membership_config.membership().get_joint_config().clone();
        Self { id: metrics.id, leads: leader_of(metrics) == Some(metrics.id), configs }
    }

    /// Whether this member is a voter.
    pub fn votes(&self) -> bool {
        self.configs.iter().any(|voters| voters.contains(&self.id))
    }

    /// Whether a quorum answers `question` with yes. This member counts as a yes.
    pub async fn agrees(&self, members: &Members, question: Request, wait: Duration) -> bool {
        let question = &question;
        let mut granted = vec![self.id];
        let ask = |member| async move {
            matches!(members.ask(member, question, wait).await, Ok(Response::Poll(true))).then_some(member)
        };
        let mut asked: FuturesUnordered<_> = self.others().into_iter().map(ask).collect();
        while !self.is_quorum(&granted) {
            match asked.next().await {
                Some(member) => granted.extend(member),
                None => return false,
            }
        }
        true
    }

    fn others(&self) -> BTreeSet<u64> {
        self.configs.iter().flatten().copied().filter(|member| *member != self.id).collect()
    }

    fn is_quorum(&self, granted: &[u64]) -> bool {
        let majority =
            |voters: &BTreeSet<u64>| granted.iter().filter(|member| voters.contains(member)).count() > voters.len() / 2;
        self.configs.iter().all(majority)
    }
}

/// Sends heartbeats whenever this member leads others, until the group stops.
pub(super) async fn run_heartbeats(raft: Raft, heartbeat: Duration) {
    let mut servers = raft.server_metrics();
    loop {
        let has_followers = |it: &openraft::metrics::RaftServerMetrics<_, _>| {
            it.state == ServerState::Leader && it.membership_config.nodes().any(|(id, _)| *id != it.id)
        };
        if servers.wait_for(has_followers).await.is_err() {
            return;
        }
        tokio::time::sleep(heartbeat * 3 / 2).await;
        // If this member has become a follower, it ignores the trigger.
        if raft.trigger().heartbeat().await.is_err() {
            return;
        }
    }
}

/// The leader, as far as this member knows.
pub(super) fn leader_of(metrics: &Metrics) -> Option<u64> {
    // A removed leader keeps naming itself, because its own vote is the last that it knows.
    metrics.current_leader.filter(|leader| *leader != metrics.id || metrics.state == ServerState::Leader)
}

/// Returns false if this member is a leader that is cut off, and is still cut off after a further `CUT_OFF_AFTER_MS`.
/// Such a leader takes no requests, because its log would grow with every retry.
pub(super) async fn has_majority_soon(raft: &Raft) -> bool {
    let is_followed = |metrics: &Metrics| metrics.millis_since_quorum_ack.is_none_or(|ms| ms < CUT_OFF_AFTER_MS);
    let mut metrics = raft.metrics();
    timeout_at(Instant::now() + Duration::from_millis(CUT_OFF_AFTER_MS), metrics.wait_for(is_followed)).await.is_ok()
}

/// Waits for a change, for at most `wait`.
pub(super) async fn changed_within<T>(watched: &mut watch::Receiver<T>, wait: Duration) {
    let until = Instant::now() + wait;
    // A stopped group never changes again. Sleep anyway, so that a caller that has not noticed does not spin.
    if let Ok(Err(_stopped)) = timeout_at(until, watched.changed()).await {
        sleep_until(until).await;
    }
}

/// Why a group has stopped, if it has.
pub(super) fn stopped(metrics: &watch::Receiver<Metrics>) -> Option<String> {
    let said = metrics.borrow().running_state.as_ref().err().map(ToString::to_string);
    // If openraft's task panics, it just drops the sender.
    said.or_else(|| metrics.has_changed().is_err().then(|| "panicked".to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view(configs: &[&[u64]]) -> View {
        let configs = configs.iter().map(|voters| voters.iter().copied().collect::<BTreeSet<_>>()).collect();
        View { id: 2, leads: false, configs }
    }

    #[test]
    fn a_quorum_is_a_majority_of_every_config() {
        assert!(view(&[&[1]]).is_quorum(&[1]));
        assert!(!view(&[&[1, 2, 3, 4]]).is_quorum(&[1, 2]));
        assert!(view(&[&[1, 2, 3, 4]]).is_quorum(&[1, 2, 4]));
        assert!(!view(&[&[1, 2, 3], &[4, 5, 6]]).is_quorum(&[1, 2, 4]));
        assert!(view(&[&[1, 2, 3], &[3, 4, 5]]).is_quorum(&[1, 3, 4]));
        assert_eq!(view(&[&[1, 2], &[2, 3]]).others(), BTreeSet::from([1, 3]));
    }

    #[test]
    fn a_leader_counts_as_heard_for_its_lease_and_a_vote_does_not() {
        let contact = Contact::new();
        contact.on_vote();
        assert!(!contact.leader_within(Duration::from_secs(3600)));
        contact.on_leader();
        assert!(contact.leader_within(Duration::from_secs(3600)));
        assert!(!contact.leader_within(Duration::ZERO));
    }
}
