//! Tells why a name no longer leads to the partner's topic to which it is bound, and shows a deleted one as empty.
//!
//! Kafka creates a deleted topic again as soon as a consumer asks for it, and some consumers read nothing else until
//! then. We cannot create a partner's topic, so those consumers get a placeholder. It is derived from the binding,
//! which stays as it is, so no write can create a topic of ours under the name.

use super::facts::Found;
use super::rules::{Sharing, Use};
use super::{Names, awaited_topic, id_under};
use waybill_ledger::full_name::FullName;
use waybill_ledger::organisation::{AwaitedTopic, Binding, NameTarget};
use waybill_ledger::state_machine::Topic;
use waybill_types::TopicId;

/// Why clients can no longer read the partner's topic to which a name is bound.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Withdrawal {
    /// The owner has deleted the topic.
    Deleted(FullName),
    /// The owner no longer lets us read the topic.
    Revoked(FullName),
    /// We have declined the topic.
    Declined(FullName),
}

impl Names<'_> {
    /// Makes the partners' deleted topics appear as empty ones, to all but writes. They are still not listed.
    pub fn showing_deleted(self, shows_deleted: bool) -> Self {
        Names { shows_deleted, ..self }
    }

    /// Why a bound name cannot be read. `None` if it can, or is not bound.
    pub fn withdrawal(&self, name: &str) -> Option<Withdrawal> {
        let Found { facts, target, meant, .. } = self.look_up(name, Use::Read);
        let topic = meant.filter(|_| facts.bound_by.is_some())?;
        match facts.sharing {
            Sharing::Absent => self.was_deleted(target.as_ref()).then_some(Withdrawal::Deleted(topic)),
            Sharing::NotGranted | Sharing::Shared { reads: false, .. } => Some(Withdrawal::Revoked(topic)),
            Sharing::Declined => Some(Withdrawal::Declined(topic)),
            Sharing::Unaccepted | Sharing::Shared { .. } => None,
        }
    }

    /// Whether clients were given this id for a partner's topic that has been deleted since. An id other than the
    /// topic's own is recognised only if this gateway has shown or resolved it since its start.
    pub fn is_deleted_by_partner(&self, shown: TopicId) -> bool {
        let id = self.shown_ids.real(shown).unwrap_or(shown);
        self.system.is_deleted(id) && self.system.owner_of(id).is_some_and(|owner| owner != self.org)
    }

    /// Whether the missing topic of a binding has been deleted. A node that is behind may only not know it yet, and an
    /// empty topic would then cost consumers their positions. A binding without the topic's id cannot tell.
    pub(super) fn was_deleted(&self, target: Option<&NameTarget>) -> bool {
        match target {
            Some(NameTarget::Bound(Binding { shown_as: Some((id, _)), .. })) => self.system.is_deleted(*id),
            _ => true,
        }
    }

    /// The empty topic that stands for a deleted one. All gateways derive the same id for it.
    pub(super) fn in_place_of_deleted(&self, name: &str) -> Topic {
        awaited_topic(self.org, name, &AwaitedTopic { id: id_under(TopicId([0; 16]), name), partitions: 1 })
    }
}
