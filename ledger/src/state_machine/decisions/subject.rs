//! Splits an organisation's entries into decisions, each of which sets one subject to one value.
//!
//! Only the newest decision about a subject matters, and repeating it is harmless. So what a takeover has lost can be
//! published again without passing through states that the owner has left, such as a grant that it has revoked.

use crate::state_machine::Topic;
use bytes::Bytes;
use waybill_sandbox::hash;
use waybill_types::access::{AccessRequest, AlterAccess, AlterSettings, Grant, PartnerOperation, TopicPattern};
use waybill_types::entry::{CreateTopic, MovePartitions, PublishTopic, RepeatTopic, SystemChange};
use waybill_types::limits::Measure;
use waybill_types::{Digest, Leaf, OrgId, TopicId};

/// What a decision is about.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Subject {
    Topic(TopicId, Aspect),
    Grant(Grant),
    /// Our response to an owner, for one of its topics or for all.
    Response(OrgId, Option<String>),
    Contract(String, Digest),
    /// An offer to one partner, or to all.
    Offer(Option<OrgId>, TopicPattern),
    Request(AccessRequest),
    /// A partner's request that we have declined.
    Declined(OrgId, TopicPattern, PartnerOperation),
    /// Our card with this revision.
    Card(u64),
    Limit(OrgId, Measure),
    VoteToHide,
}

/// What a decision says of a topic.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Aspect {
    /// That it exists, with these partitions. This aspect sorts first.
    Creation,
    Setting(String),
    Placement(u32),
    Hold(OrgId),
    Consent,
    /// This aspect sorts last.
    Deletion,
}

impl Subject {
    /// The subject of one of the changes that [`split`] returns. `None` for a change that is not an operator's
    /// decision.
    pub fn of(change: &SystemChange) -> Option<Subject> {
        Some(match change {
            SystemChange::RepeatTopic(repeat) => Subject::Topic(repeat.topic.id, Aspect::Creation),
            SystemChange::DeleteTopic(id) => Subject::Topic(*id, Aspect::Deletion),
            SystemChange::AlterSettings(it) => Subject::Topic(it.topic, Aspect::Setting(it.changes.first()?.0.clone())),
            SystemChange::MovePartitions(it) => Subject::Topic(it.topic, Aspect::Placement(it.placements.first()?.0)),
            SystemChange::HoldPartner(hold) => Subject::Topic(hold.topic, Aspect::Hold(hold.partner.clone())),
            SystemChange::EndPartnerHold(end) => Subject::Topic(end.topic, Aspect::Hold(end.partner.clone())),
            SystemChange::Consent(consent) => Subject::Topic(consent.topic, Aspect::Consent),
            SystemChange::AlterAccess(it) => Subject::Grant(it.removed.iter().chain(&it.added).next()?.clone()),
            SystemChange::Respond(respond) => Subject::Response(respond.owner.clone(), respond.topic.clone()),
            SystemChange::InstallContract(install) => Subject::Contract(install.name.clone(), hash(&install.module)),
            SystemChange::OfferTopics(offer) => Subject::Offer(None, offer.topics.clone()),
            SystemChange::OfferTo(it) => Subject::Offer(Some(it.partner.clone()), it.offer.topics.clone()),
            SystemChange::AskAccess(ask) => Subject::Request(ask.request.clone()),
            SystemChange::DeclineAccess(it) => Subject::Declined(it.partner.clone(), it.topics.clone(), it.operation),
            SystemChange::PublishCard(signed) => Subject::Card(signed.card.revision),
            SystemChange::LimitMember(limit) => Subject::Limit(limit.member.clone(), limit.measure),
            SystemChange::HideMembers(_) => Subject::VoteToHide,
            // Nodes submit these again by themselves, and a branch's changes of the network are repeated with their
            // roots' signatures.
            SystemChange::ChangeNetwork(_) | SystemChange::PublishSealingKey(_) | SystemChange::MeasureMember(_) => {
                return None;
            }
            // Splitting turns these into others.
            SystemChange::CreateTopic(_)
            | SystemChange::AddPartitions(_)
            | SystemChange::PublishTopic(_)
            | SystemChange::Numbered(_) => return None,
        })
    }
}

/// Splits a change into changes of one subject each. A topic's creation is left out, since it needs a proof: see
/// [`creation_in`].
pub(super) fn split(change: &SystemChange) -> Vec<SystemChange> {
    match change.unnumbered() {
        SystemChange::AlterAccess(AlterAccess { removed, added }) => {
            let removed = removed.iter().map(|grant| AlterAccess { removed: vec![grant.clone()], added: Vec::new() });
            let added = added.iter().map(|grant| AlterAccess { removed: Vec::new(), added: vec![grant.clone()] });
            removed.chain(added).map(SystemChange::AlterAccess).collect()
        }
        SystemChange::AlterSettings(AlterSettings { topic, changes }) => {
            let single = |change: &(_, _)| AlterSettings { topic: *topic, changes: vec![change.clone()] };
            changes.iter().map(single).map(SystemChange::AlterSettings).collect()
        }
        SystemChange::MovePartitions(MovePartitions { topic, placements }) => {
            let single = |placement: &(_, _)| MovePartitions { topic: *topic, placements: vec![placement.clone()] };
            placements.iter().map(single).map(SystemChange::MovePartitions).collect()
        }
        SystemChange::PublishTopic(PublishTopic { topic, settings, placements, .. }) => {
            let moves = MovePartitions { topic: topic.id, placements: placements.clone() };
            let changes =
                [SystemChange::AlterSettings(changed_since(topic, settings)), SystemChange::MovePartitions(moves)];
            changes.iter().flat_map(split).collect()
        }
        // The settings of a repeated topic are decisions of their own, and are published again after it.
        SystemChange::RepeatTopic(_) => Vec::new(),
        other => Vec::from_iter(Subject::of(other).map(|_| other.clone())),
    }
}

/// Returns the entry that would repeat the topic which a leaf creates, publishes or enlarges, with an empty proof.
pub(super) fn creation_in(owner: &OrgId, leaf: &Leaf) -> Option<RepeatTopic> {
    let created = Topic::from_leaf(owner, leaf)?;
    let topic = created.with_added_partitions([], created.beginnings.clone()).topic;
    Some(RepeatTopic { settings: topic.settings.clone(), topic, created_ms: created.created_ms, proof: Bytes::new() })
}

/// The change that leads from a topic's first settings to these.
fn changed_since(first: &CreateTopic, settings: &[(String, String)]) -> AlterSettings {
    let set = settings.iter().filter(|setting| !first.settings.contains(setting));
    let set = set.map(|(name, value)| (name.clone(), Some(value.clone())));
    let removed = first.settings.iter().filter(|(name, _)| settings.iter().all(|(kept, _)| kept != name));
    AlterSettings { topic: first.id, changes: set.chain(removed.map(|(name, _)| (name.clone(), None))).collect() }
}
