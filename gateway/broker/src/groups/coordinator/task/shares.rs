//! This module is the part of a group's task that serves a share group.
//!
//! A change takes effect at once, but its reply waits for the next write. So acknowledgements that arrive together
//! share one write.

use super::{AfterGroupWrite, GroupTask, Reply, Request, reply};
use std::collections::BTreeSet;
use tokio::sync::oneshot;
use waybill_groups::group::{Description, JoinRefusal};
use waybill_groups::share::{Failures, SHARE, ShareGroup};
use waybill_ledger::organisation::Command;
use waybill_protocol::error::{GroupError, Refusal};
use waybill_types::{LedgerId, Offset};

/// Runs with the group and the time, or with the reason why there is no such share group.
type Change = Box<dyn FnOnce(Result<&mut ShareGroup, Refusal>, u64) -> Reply + Send>;

/// Anything that is asked of a share group.
pub struct ShareRequest {
    missing: IfMissing,
    answered: Answered,
    change: Change,
}

/// What happens if no group has the name.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum IfMissing {
    Create,
    Refuse,
}

/// When the caller gets its result.
#[derive(Clone, Copy)]
pub enum Answered {
    AtOnce,
    OnceSaved,
}

impl ShareRequest {
    pub fn new<T: Send + 'static>(
        missing: IfMissing,
        answered: Answered,
        change: impl FnOnce(&mut ShareGroup, u64) -> T + Send + 'static,
        to: oneshot::Sender<Result<T, Refusal>>,
    ) -> Self {
        let change: Change = Box::new(|group, now_ms| reply(to, group.map(|group| change(group, now_ms))));
        ShareRequest { missing, answered, change }
    }
}

impl GroupTask {
    /// Refuses what only a consumer group can do, if this is a share group. Gives any other request back.
    pub(super) fn refuse_consumers(&mut self, request: Request) -> Option<Request> {
        let Some(group) = &self.sharing else { return Some(request) };
        // The client may have gone.
        match request {
            Request::Share(_) | Request::Delete(_) | Request::Expire(_) => return Some(request),
            Request::ConsumerHeartbeat(.., to) => drop(to.send(Err(Refusal::UnknownGroup))),
            Request::DescribeConsumers(to) => drop(to.send(None)),
            Request::Join(join, _, to) => {
                let refusal = JoinRefusal { error: GroupError::InconsistentProtocol, member_id: join.member_id };
                drop(to.send(Err(refusal)));
            }
            Request::Sync(_, to) => drop(to.send(Err(GroupError::UnknownMember))),
            Request::Heartbeat(_, to) => _ = to.send(Err(GroupError::UnknownMember)),
            Request::Leave(_, to) => drop(to.send(Err(GroupError::UnknownMember))),
            Request::Commit(_, to) => _ = to.send(Err(GroupError::IsShareGroup)),
            Request::Cover(.., to) => _ = to.send(true),
            Request::Describe(to) => {
                let state = group.members().state();
                let protocol_type = SHARE.into();
                drop(to.send(Description { state, protocol_type, protocol: String::new(), members: Vec::new() }));
            }
        }
        None
    }

    pub(super) fn on_share_request(&mut self, ShareRequest { missing, answered, change }: ShareRequest) {
        let now_ms = self.clock.now_ms();
        let group = self.share_group(missing);
        let is_found = group.is_ok();
        let reply = change(group, now_ms);
        match answered {
            Answered::OnceSaved if is_found => self.replies.push(reply),
            _ => reply(true),
        }
    }

    fn share_group(&mut self, missing: IfMissing) -> Result<&mut ShareGroup, Refusal> {
        if self.sharing.is_none() && missing == IfMissing::Create {
            if !self.node.global().system().rules().know_share_groups() {
                return Err(Refusal::UnsupportedVersion);
            }
            // A pending write may be creating or deleting a group of this name.
            if self.is_vacant() && !self.writing.is_empty() {
                return Err(Refusal::CoordinatorLoading);
            }
            let ledger = self.node.organisation();
            let is_taken = !self.is_vacant()
                || ledger.group(&self.name).is_some()
                || !ledger.committed_all(&self.name).is_empty()
                || ledger.txns(|txns| !txns.unstable(&self.name).is_empty());
            self.sharing = (!is_taken).then(|| ShareGroup::new(self.limits));
        }
        self.sharing.as_mut().ok_or(Refusal::UnknownGroup)
    }

    /// Begins to save what has changed, or sends the replies if nothing has.
    pub(super) fn save_shares(&mut self) {
        let Some(group) = &mut self.sharing else { return };
        note(&self.name, group.take_failures());
        if !self.writing.is_empty() {
            return;
        }
        let mut replies = std::mem::take(&mut self.replies);
        if !group.is_unsaved() && (!self.has_failed_to_save || replies.is_empty()) {
            return replies.into_iter().for_each(|reply| reply(true));
        }
        let mut save = group.take_unsaved(&self.name, self.clock.now_ms(), self.has_failed_to_save);
        let system = self.node.global().system();
        let deleted: BTreeSet<_> =
            save.positions.keys().map(|it| it.topic).filter(|id| system.is_deleted(*id)).collect();
        save.positions.retain(|ledger, _| !deleted.contains(&ledger.topic));
        for topic in deleted {
            group.forget(topic);
        }
        if save.positions.values().flat_map(|position| &position.outstanding).any(|it| it.dead_letter.is_some()) {
            let dead_letters = self.dead_letters.clone();
            replies.push(Box::new(move |_| dead_letters.notify_one()));
        }
        let starts = save.positions.iter().map(|(ledger, position)| (*ledger, position.start())).collect();
        self.write(AfterGroupWrite::Shares { replies, starts }, Command::SaveShareGroup(save));
    }

    pub(super) fn on_shares_saved(&mut self, starts: &[(LedgerId, Offset)], is_stored: bool) {
        if let Some(group) = &mut self.sharing {
            group.on_saved(starts.iter().map(|(ledger, _)| *ledger), is_stored);
        }
        for (ledger, start) in starts.iter().filter(|(_, start)| is_stored && *start > 0) {
            self.evidence.passed(&self.name, ledger.topic, ledger.partition, *start);
        }
    }
}

fn note(group: &str, Failures { expired, exhausted }: Failures) {
    if expired > 0 {
        metrics::counter!("waybill_share_locks_expired_total").increment(expired);
    }
    if exhausted > 0 {
        metrics::counter!("waybill_share_records_exhausted_total").increment(exhausted);
        tracing::warn!(
            group,
            records = exhausted,
            "a share group gives up records that have reached its share.delivery.count.limit"
        );
    }
}
