//! This module is the part of a group's task that serves the consumer protocol, and converts the group to and from the
//! classic protocol.
//!
//! The group is saved as a whole. Replies accumulate during a write, so many members that join at once share a few
//! writes.

use super::{AfterGroupWrite, GroupTask, Request, reply};
use std::collections::HashSet;
use tokio::sync::oneshot;
use waybill_groups::consumer::{ConsumerGroup, ConsumerHeartbeat, HeartbeatReply, JOINING};
use waybill_groups::group::{CONSUMER, GroupMetadata, Input};
use waybill_groups::subscriptions::Catalog;
use waybill_protocol::error::{GroupError, Refusal};

impl GroupTask {
    pub(super) fn has_consumers(&self) -> bool {
        self.consumers.as_ref().is_some_and(|group| !group.state().members.is_empty())
    }

    /// Handles a consumer-protocol request. Gives the request back if it is for the classic group, or common to both
    /// kinds.
    pub(super) fn serve_consumers(&mut self, request: Request) -> Option<Request> {
        if matches!(request, Request::Join(..)) {
            self.downgrade_if_possible();
        }
        let Some(group) = &mut self.consumers else { return Some(request) };
        let now_ms = self.clock.now_ms();
        self.replies.push(match request {
            Request::ConsumerHeartbeat(beat, catalog, to) => {
                reply(to, group.beat(now_ms, *beat, &*catalog).map_err(Refusal::from))
            }
            Request::Join(join, catalog, to) => reply(to, group.join(now_ms, join, &*catalog)),
            Request::Sync(sync, to) => reply(to, group.sync(&sync.identity)),
            Request::Heartbeat(heartbeat, to) => reply(to, group.heartbeat(now_ms, &heartbeat.identity)),
            Request::Leave(leave, to) => reply(to, Ok(group.leave(leave))),
            Request::Commit(commit, to) => reply(to, group.may_commit(&commit.identity)),
            // Under this protocol we assign the partitions.
            Request::Cover(.., to) => reply(to, true),
            Request::Describe(to) => reply(to, group.state().describe()),
            Request::DescribeConsumers(to) => reply(to, Some(group.state().clone())),
            Request::Delete(_) | Request::Expire(_) | Request::Share(_) => return Some(request),
        });
        None
    }

    /// Begins to save what has changed, or sends the answers if nothing has.
    pub(super) fn save_consumers(&mut self) {
        if !self.writing.is_empty() {
            return;
        }
        let replies = std::mem::take(&mut self.replies);
        let again = self.has_failed_to_save && !replies.is_empty();
        match self.consumers.as_mut().and_then(|group| group.take_unsaved(self.clock.now_ms(), again)) {
            Some(saved) => self.save(AfterGroupWrite::Replies(replies), saved),
            None => replies.into_iter().for_each(|reply| reply(true)),
        }
    }

    /// Handles a consumer-protocol member that joins a classic group, or a new one.
    pub(super) fn upgrade(
        &mut self,
        beat: Box<ConsumerHeartbeat>,
        catalog: Box<dyn Catalog>,
        to: oneshot::Sender<Result<HeartbeatReply, Refusal>>,
    ) {
        match self.upgraded(&beat, &*catalog) {
            Ok(group) => {
                // Members that wait for a rebalance are told to ask again.
                self.handle(Input::Unload);
                self.reset_to_classic(GroupMetadata::default());
                self.consumers = Some(group);
                self.on_request(Request::ConsumerHeartbeat(beat, catalog, to));
            }
            Err(refusal) => drop(to.send(Err(refusal))),
        }
    }

    fn upgraded(&self, beat: &ConsumerHeartbeat, catalog: &dyn Catalog) -> Result<ConsumerGroup, Refusal> {
        if beat.epoch != JOINING {
            return Err(GroupError::UnknownMember.into());
        }
        if !self.node.global().system().rules().know_consumer_groups() {
            return Err(Refusal::UnsupportedVersion);
        }
        // Wait for the pending write. Until a generation is saved, members still have the previous generation's
        // assignments.
        if !self.writing.is_empty() {
            return Err(Refusal::CoordinatorLoading);
        }
        let now = self.group.describe();
        let mut classic = self.completed.clone();
        let present: HashSet<_> = now.members.iter().map(|member| &member.member_id).collect();
        classic.members.retain(|member| present.contains(&member.member_id));
        let upgraded =
            ConsumerGroup::upgrade(self.limits, self.clock.now_ms(), classic, self.group.generation(), catalog);
        upgraded.filter(|_| present.is_empty() || now.protocol_type == CONSUMER).ok_or(Refusal::UnknownGroup)
    }

    pub(super) fn downgrade_if_possible(&mut self) {
        if let Some(group) = self.consumers.take_if(|group| group.can_downgrade()) {
            let classic = group.state().as_classic();
            let replies = std::mem::take(&mut self.replies);
            self.save(AfterGroupWrite::Replies(replies), classic.encode());
            self.reset_to_classic(classic);
        }
    }
}
