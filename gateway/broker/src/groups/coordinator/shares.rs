//! This module has the coordinator's operations on share groups.

use super::task::{Answered, IfMissing, ShareRequest};
use super::{Coordinator, Request, SavedMember};
use crate::access::Authorised;
use kafka_protocol::messages::GroupId;
use std::collections::BTreeSet;
use waybill_groups::consumer::{HeartbeatReply, JOINING};
use waybill_groups::settings::ShareSettings;
use waybill_groups::share::{Members, ShareGroup, ShareHeartbeat};
use waybill_groups::subscriptions::Catalog;
use waybill_ledger::organisation::Configured;
use waybill_protocol::error::Refusal;
use waybill_types::{LedgerId, Offset, TopicId};

impl Coordinator {
    /// Whether the ledger has a share group of this name. Every node knows that.
    pub fn is_share_group(&self, name: &str) -> bool {
        self.ledger().share_version(name).is_some()
    }

    /// A share group's settings.
    pub fn share_settings(&self, group: &str) -> ShareSettings {
        ShareSettings::of(&self.ledger().settings(&Configured::Group(group.to_owned())), &self.limits)
    }

    /// ShareGroupHeartbeat.
    pub async fn share_beat(
        &self,
        group: &Authorised<GroupId>,
        beat: ShareHeartbeat,
        catalog: Box<dyn Catalog>,
    ) -> Result<HeartbeatReply, Refusal> {
        let missing = if beat.epoch == JOINING { IfMissing::Create } else { IfMissing::Refuse };
        let beat = move |group: &mut ShareGroup, now_ms| group.beat(now_ms, beat, &*catalog);
        Ok(self.in_share_group(group, missing, Answered::OnceSaved, beat).await??)
    }

    /// A share group's members.
    pub async fn share_members(&self, group: &Authorised<GroupId>) -> Result<Members, Refusal> {
        self.change_shares(group, |group, _| group.members().clone()).await
    }

    /// Moves an empty share group, which need not exist, to these offsets.
    pub async fn reset_shares(
        &self,
        group: &Authorised<GroupId>,
        starts: Vec<(LedgerId, Offset)>,
    ) -> Result<(), Refusal> {
        let reset = move |group: &mut ShareGroup, _| group.reset(&starts);
        Ok(self.in_share_group(group, IfMissing::Create, Answered::OnceSaved, reset).await??)
    }

    /// Deletes an empty share group's positions in these topics, and returns those in which it had any.
    pub async fn delete_shares(
        &self,
        group: &Authorised<GroupId>,
        topics: BTreeSet<TopicId>,
    ) -> Result<BTreeSet<TopicId>, Refusal> {
        let delete = |group: &mut ShareGroup, _| {
            group.check_empty().map(|()| topics.into_iter().filter(|topic| group.forget(*topic)).collect())
        };
        Ok(self.change_shares(group, delete).await??)
    }

    /// Runs `change` on a share group, passing it the current time. Returns once the group has been saved.
    pub(crate) async fn change_shares<T: Send + 'static>(
        &self,
        group: &str,
        change: impl FnOnce(&mut ShareGroup, u64) -> T + Send + 'static,
    ) -> Result<T, Refusal> {
        self.in_share_group(group, IfMissing::Refuse, Answered::OnceSaved, change).await
    }

    /// Like `change_shares`, but returns without waiting for the group to be saved, so a crash may undo the change.
    pub(crate) async fn change_locks<T: Send + 'static>(
        &self,
        group: &str,
        change: impl FnOnce(&mut ShareGroup, u64) -> T + Send + 'static,
    ) -> Result<T, Refusal> {
        self.in_share_group(group, IfMissing::Refuse, Answered::AtOnce, change).await
    }

    /// Checks with the organisation's ledger that we are still the coordinator. Another node may have been appointed
    /// without this one having heard of it yet.
    pub(crate) async fn confirm_appointment(&self) -> Result<(), Refusal> {
        if self.node.organisation_size() == 1 {
            return Ok(());
        }
        let epoch = self.epoch().await?;
        self.node.organisation_barrier(super::LOADING_TIMEOUT).await.map_err(|_| Refusal::CoordinatorUnavailable)?;
        self.ledger()
            .coordinator()
            .filter(|appointed| appointed.epoch == epoch)
            .map(drop)
            .ok_or(Refusal::NotCoordinator)
    }

    async fn in_share_group<T: Send + 'static>(
        &self,
        group: &str,
        missing: IfMissing,
        answered: Answered,
        change: impl FnOnce(&mut ShareGroup, u64) -> T + Send + 'static,
    ) -> Result<T, Refusal> {
        if self.is_unknown(group).await? && missing == IfMissing::Refuse {
            return Err(Refusal::UnknownGroup);
        }
        self.ask(group, |answer| Request::Share(ShareRequest::new(missing, answered, change, answer))).await?
    }
}

pub(super) fn saved_members(members: &Members) -> Vec<SavedMember> {
    let saved = members.by_id.iter().zip(members.assignments()).map(|((id, member), assigned)| SavedMember {
        name: id.clone(),
        client_id: member.client_id.clone(),
        client_host: member.client_host.clone(),
        assigned: assigned.into_iter().map(|(topic, partitions)| (topic.name.clone(), partitions)).collect(),
    });
    saved.collect()
}
