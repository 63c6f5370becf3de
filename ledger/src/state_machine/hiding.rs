//! Keeps members from learning of each other in networks that hide them.
//!
//! In such a network, a member knows only the core and the parties of its own topics. A partition's blocks name all
//! parties that it ever had, so former parties count too. Two checks keep it that way:
//!
//! | a change that | is refused |
//! |---|---|
//! | a member makes, naming an organisation, node or topic unknown to it | exactly as if there were no such name |
//! | makes a member the party of a topic with another member | unless the topic has `waybill.members=together` |
//!
//! [`crate::global`] decides which parts of the ledger each member is told.

use super::sharded::Sharded;
use super::{SystemState, Topic};
use std::collections::BTreeSet;
use std::sync::Arc;
use waybill_types::access::{AlterAccess, Grant, TopicPattern};
use waybill_types::codec::{Codec, DecodeError, Reader};
use waybill_types::digest::Hasher;
use waybill_types::entry::{CreateTopic, SystemChange};
use waybill_types::{Digest, NodeId, OrgId, Rejection, TopicId, codec_struct};

/// The topic setting that says whether several members may be parties of one topic. Its value is `apart` or `together`.
pub const MEMBERS: &str = "waybill.members";

/// Whether a topic with these settings may bring members together.
pub fn allows_meeting(settings: &[(String, String)]) -> bool {
    settings.iter().any(|(name, value)| name == MEMBERS && value == "together")
}

/// How a change would let members learn of each other. The text is for the owner's operator.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Meeting {
    /// Two members would be parties of one topic.
    #[error(
        "{newcomer} and {other} would see each other, since both would be or have been parties of {topic}. Give each its own topic, \
         check that no prefix covers the other's, or allow it with the topic setting {MEMBERS}=together"
    )]
    Parties {
        /// The name of the topic that both members would be parties of.
        topic: String,
        /// The member that would get access.
        newcomer: OrgId,
        /// The other member, which owns the topic, has access to it or once had access.
        other: OrgId,
    },
    /// The topic is older than the decision to hide members, and the ledger does not know who was a party before that
    /// decision.
    #[error(
        "{topic} is from before the network hid its members, so it may show {newcomer} its earlier parties. Use a new topic, or allow \
         it with the topic setting {MEMBERS}=together"
    )]
    EarlierTopic {
        /// The name of the topic that is older than the decision.
        topic: String,
        /// The member that would get access, and that joined after the decision.
        newcomer: OrgId,
    },
    /// A grant for `Org:*` would let all members see each other.
    #[error(
        "a grant of {0} to every organisation would let all members see each other. Name the partners, or grant one existing topic \
         that has the setting {MEMBERS}=together"
    )]
    Everyone(TopicPattern),
}

/// The core's decision to hide members, and the parties that topics have had since. While this state is empty, it is
/// left out of the state's encoding and root.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Hiding {
    /// The organisations of the core that have voted to hide members.
    votes: BTreeSet<OrgId>,
    is_decided: bool,
    /// The members at the time of the decision. They have already seen everything that came before it.
    earlier_members: BTreeSet<OrgId>,
    /// The parties of every topic that has existed since the decision, including deleted topics.
    parties: Sharded<TopicId, Parties>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Parties {
    /// Whether the topic is from before the decision. It may then have had parties that are not listed.
    is_earlier: bool,
    /// The topic's owner, and every organisation that has been its party since the decision.
    ever: BTreeSet<OrgId>,
}
codec_struct!(Parties { is_earlier, ever });

impl SystemState {
    /// Whether the core has decided that members do not see each other.
    pub fn hides_members(&self) -> bool {
        self.hiding.is_decided
    }

    /// Whether an organisation is told only what concerns it. This also holds for an organisation that has left.
    pub fn is_hidden(&self, org: &OrgId) -> bool {
        self.hides_members() && !self.roster().is_core(org)
    }

    /// The organisations of the core that have voted to hide members.
    pub fn votes_to_hide(&self) -> impl Iterator<Item = &OrgId> {
        self.hiding.votes.iter().filter(|org| self.roster().is_core(org))
    }

    /// Whether an organisation may know that a topic exists.
    pub fn shows_topic(&self, org: &OrgId, topic: TopicId) -> bool {
        !self.is_hidden(org) || self.hiding.has_party(topic, org)
    }

    /// Whether an organisation may know of another.
    pub fn shows_organisation(&self, org: &OrgId, other: &OrgId) -> bool {
        let have_met = |parties: &Parties| parties.ever.contains(org) && parties.ever.contains(other);
        !self.is_hidden(org)
            || org == other
            || self.roster().is_core(other)
            || self.hiding.parties.iter().any(|(_, parties)| have_met(parties))
    }

    /// The topics that have or had several members as parties, each with those members.
    pub fn topics_with_several_members(&self) -> impl Iterator<Item = (&Arc<Topic>, BTreeSet<&OrgId>)> {
        let topics = self.topics().filter(|topic| !self.is_schema_topic(topic));
        let members = topics.map(|topic| {
            let parties = self.named_by(topic).chain(self.hiding.ever(topic.id));
            (topic, parties.filter(|org| !self.roster().is_core(org)).collect::<BTreeSet<_>>())
        });
        members.filter(|(_, members)| members.len() > 1)
    }

    /// How an owner's change would bring members together where that is not allowed. A restriction never does.
    pub fn meeting_by(&self, owner: &OrgId, change: &SystemChange) -> Option<Meeting> {
        let of_new = |create: &CreateTopic, settings| {
            let topic = Topic::new(owner.clone(), create, 0, 0);
            self.meeting_in(&topic, settings, self.grants_about(owner, &topic.name).collect())
        };
        match change.unnumbered() {
            _ if !self.hides_members() || change.only_restricts() => None,
            SystemChange::CreateTopic(create) => of_new(create, &create.settings),
            SystemChange::PublishTopic(publish) => of_new(&publish.topic, &publish.settings),
            SystemChange::RepeatTopic(repeat) if self.on_ledger().topic(repeat.topic.id).is_none() => {
                of_new(&repeat.topic, &repeat.settings)
            }
            SystemChange::AlterAccess(change) => self.meeting_by_grants(owner, change),
            // A private topic has no parties yet, so every partner that its grants select will be a newcomer when it is
            // published.
            SystemChange::AlterSettings(change) => {
                let topic = self.topic(change.topic).filter(|topic| topic.is_at_home())?;
                let grants = self.grants_about(owner, &topic.name).collect();
                self.meeting_in(topic, &change.applied_to(&topic.policy.settings), grants)
            }
            _ => None,
        }
    }

    fn meeting_by_grants(&self, owner: &OrgId, AlterAccess { removed, added }: &AlterAccess) -> Option<Meeting> {
        let opening = added.iter().filter(|grant| grant.allow).chain(removed.iter().filter(|grant| !grant.allow));
        opening.into_iter().find_map(|grant| {
            if grant.allow && grant.partner.is_none() {
                let named =
                    matches!(grant.topics, TopicPattern::Literal(_)).then(|| self.topic_of(owner, grant.topics.text()));
                let is_allowed = named.flatten().is_some_and(|topic| allows_meeting(&topic.policy.settings));
                return (!is_allowed).then(|| Meeting::Everyone(grant.topics.clone()));
            }
            self.topics_matching(owner, &grant.topics).find_map(|topic| {
                let kept = self.grants_about(owner, &topic.name).filter(|grant| !removed.contains(grant));
                let after = kept.chain(added.iter().filter(|grant| grant.topics.matches(&topic.name)));
                self.meeting_in(topic, &topic.policy.settings, after.collect())
            })
        })
    }

    /// Finds members that these grants would bring together in a topic. A partner that has left counts too, since its
    /// grants apply again if it comes back.
    fn meeting_in(&self, topic: &Topic, settings: &[(String, String)], grants: Vec<&Grant>) -> Option<Meeting> {
        if allows_meeting(settings) || self.is_schema_topic(topic) {
            return None;
        }
        let allowed = self.access.allowed(topic, grants.into_iter(), |_| true, std::iter::empty());
        let is_member = |org: &&OrgId| !self.roster().is_core(org);
        let granted: BTreeSet<&OrgId> = allowed.keys().map(|(org, _)| org).filter(is_member).collect();
        let mut newcomers = granted.iter().filter(|org| ***org != topic.owner && !self.hiding.has_party(topic.id, org));
        newcomers.find_map(|newcomer| {
            let parties = self.hiding.ever(topic.id).chain([&topic.owner]).chain(granted.iter().copied());
            let name = topic.name.clone();
            let newcomer = (*newcomer).clone();
            if let Some(other) = parties.filter(is_member).find(|org| **org != newcomer) {
                return Some(Meeting::Parties { topic: name, newcomer, other: other.clone() });
            }
            let Hiding { earlier_members, parties, .. } = &*self.hiding;
            let shows_past = parties.get(&topic.id).is_some_and(|parties| parties.is_earlier)
                && !earlier_members.is_empty()
                && !earlier_members.contains(&newcomer);
            shows_past.then_some(Meeting::EarlierTopic { topic: name, newcomer })
        })
    }

    /// Lists the organisations that get access to a topic through a grant for every organisation. Such a grant may date
    /// from before the decision to hide members, and must then not bring any further members together.
    pub(super) fn reached_by_wildcard<'a>(
        &'a self,
        topic: TopicId,
        settings: &'a [(String, String)],
    ) -> impl Iterator<Item = &'a OrgId> {
        self.roster().organisations().filter(move |org| self.shows_topic(org, topic) || allows_meeting(settings))
    }

    /// Refuses a change that names something which `org` must not know of. This check comes before all others, whose
    /// answers would reveal whether a name is hidden or does not exist.
    pub(super) fn check_names_are_known(&self, org: &OrgId, change: &SystemChange) -> Result<(), Rejection> {
        if !self.hides_members() {
            return Ok(());
        }
        let knows = |other: &OrgId| self.shows_organisation(org, other);
        let knows_nodes = |nodes: &Vec<NodeId>| nodes.iter().all(|node| self.org_of(*node).is_some_and(knows));
        let knows_all_in = |create: &CreateTopic| {
            let first = create.beginnings.iter().flat_map(|beginning| &beginning.with.nodes);
            // A private or lost topic may have begun when others were in the core.
            let is_published = matches!(change, SystemChange::PublishTopic(_) | SystemChange::RepeatTopic(_));
            create.readers.iter().chain(&create.writers).all(knows)
                && create.partitions.iter().all(knows_nodes)
                && (!is_published || first.into_iter().all(|it| knows(&it.org) || self.roster().was_in_core(it.node)))
        };
        let topic = match change.unnumbered() {
            SystemChange::DeleteTopic(id) => Some(*id),
            SystemChange::AddPartitions(add) => Some(add.topic.id),
            SystemChange::MovePartitions(moves) => Some(moves.topic),
            SystemChange::AlterSettings(change) => Some(change.topic),
            SystemChange::HoldPartner(hold) => Some(hold.topic),
            SystemChange::EndPartnerHold(end) => Some(end.topic),
            SystemChange::Consent(consent) => Some(consent.topic),
            _ => None,
        };
        let is_shown = |id: TopicId| self.shows_topic(org, id) || self.topic(id).is_some_and(|it| it.owner == *org);
        if !topic.is_none_or(is_shown) {
            return Err(Rejection::UnknownTopic);
        }
        let are_known = match change.unnumbered() {
            // Every member that knows the changed organisation gets this entry with all its signatures, so no other
            // member may be among the signers.
            SystemChange::ChangeNetwork(change) => {
                let subject = &change.part.org.id;
                knows(subject) && change.consents.iter().all(|(org, _)| org == subject || self.roster().is_core(org))
            }
            _ if !self.is_hidden(org) => true,
            SystemChange::CreateTopic(create) => knows_all_in(create),
            SystemChange::PublishTopic(publish) => knows_all_in(&publish.topic),
            SystemChange::RepeatTopic(repeat) => knows_all_in(&repeat.topic),
            SystemChange::AddPartitions(add) => {
                add.topic.partitions.iter().skip(self.partition_count(add.topic.id)).all(knows_nodes)
            }
            SystemChange::MovePartitions(moves) => moves.placements.iter().all(|(_, nodes)| knows_nodes(nodes)),
            SystemChange::AlterAccess(change) => change.added.iter().filter_map(|it| it.partner.as_ref()).all(knows),
            SystemChange::OfferTo(offer) => knows(&offer.partner),
            SystemChange::AskAccess(ask) => ask.purpose.is_none() || knows(&ask.request.owner),
            SystemChange::Respond(respond) => knows(&respond.owner),
            _ => true,
        };
        if are_known { Ok(()) } else { Err(Rejection::Invalid) }
    }

    fn partition_count(&self, topic: TopicId) -> usize {
        self.topic(topic).map_or(0, |topic| topic.partitions.len())
    }

    pub(super) fn check_vote_to_hide(&self, org: &OrgId, is_given: bool) -> Result<(), Rejection> {
        if !self.rules().can_hide_members() || self.hides_members() && !is_given {
            return Err(Rejection::Invalid);
        }
        if !self.roster().is_core(org) {
            return Err(Rejection::NotAuthorised);
        }
        // A vote may be repeated when the recorded votes are already enough, which can happen after the core has
        // shrunk. The repeated vote then triggers the decision.
        let is_repeated = self.hiding.votes.contains(org) == is_given && !(is_given && self.has_votes_to_hide());
        if self.hides_members() || is_repeated { Err(Rejection::AlreadyRecorded) } else { Ok(()) }
    }

    fn has_votes_to_hide(&self) -> bool {
        self.votes_to_hide().count() >= self.roster().approvals_needed()
    }

    pub(super) fn note_vote_to_hide(&mut self, org: OrgId, is_given: bool) {
        let votes = &mut Arc::make_mut(&mut self.hiding).votes;
        _ = if is_given { votes.insert(org) } else { votes.remove(&org) };
        if !self.has_votes_to_hide() {
            return;
        }
        let mut hiding = Hiding { is_decided: true, ..Hiding::clone(&self.hiding) };
        hiding
            .earlier_members
            .extend(self.roster().organisations_ever().filter(|it| !self.roster().is_core(it)).cloned());
        for topic in self.topics() {
            hiding
                .parties
                .insert(topic.id, Parties { is_earlier: true, ever: self.named_by(topic).cloned().collect() });
        }
        self.hiding = Arc::new(hiding);
    }

    /// Records the organisations that the last change has made parties of a topic.
    pub(super) fn note_parties(&mut self) {
        if !self.hides_members() {
            return;
        }
        let named = self.renewed_topics().flat_map(|topic| self.named_by(topic).map(|org| (topic.id, org)));
        let new: Vec<_> =
            named.filter(|(id, org)| !self.hiding.has_party(*id, org)).map(|(id, org)| (id, org.clone())).collect();
        for (id, org) in new {
            Arc::make_mut(&mut self.hiding).parties.shard_mut(&id).entry(id).or_default().ever.insert(org);
        }
    }

    /// Lists the organisations that a topic's entries or blocks name now. Being in the core is not enough to be listed.
    pub(crate) fn named_by<'a>(&'a self, topic: &'a Topic) -> impl Iterator<Item = &'a OrgId> {
        let first = topic.created_with.readers.iter().chain(&topic.created_with.writers);
        let planned = topic.ledgers().flat_map(move |ledger| self.planned(topic, ledger.partition));
        let placed = topic.partitions.iter().flatten().chain(planned).filter_map(|node| self.org_of(*node));
        [&topic.owner].into_iter().chain(topic.grantees()).chain(first).chain(placed)
    }
}

impl Hiding {
    pub fn is_empty(&self) -> bool {
        self.votes.is_empty() && !self.is_decided
    }

    /// The digest of the state, or `None` while it is empty.
    pub fn root(hiding: &mut Arc<Self>) -> Option<Digest> {
        if hiding.is_empty() {
            return None;
        }
        let Hiding { votes, is_decided, earlier_members, parties } = Arc::make_mut(hiding);
        let parties = parties.root([b"waybill-parties-v1", b"waybill-parties-shard-v1"], |id, parties, out| {
            id.encode(out);
            parties.encode(out);
        });
        let mut encoded = Vec::new();
        votes.encode(&mut encoded);
        is_decided.encode(&mut encoded);
        earlier_members.encode(&mut encoded);
        parties.encode(&mut encoded);
        Some(Hasher::digest(b"waybill-hiding-v1", &encoded))
    }

    fn ever(&self, topic: TopicId) -> impl Iterator<Item = &OrgId> {
        self.parties.get(&topic).into_iter().flat_map(|parties| &parties.ever)
    }

    fn has_party(&self, topic: TopicId, org: &OrgId) -> bool {
        self.parties.get(&topic).is_some_and(|parties| parties.ever.contains(org))
    }
}

impl Codec for Hiding {
    fn encode(&self, out: &mut Vec<u8>) {
        self.votes.encode(out);
        self.is_decided.encode(out);
        self.earlier_members.encode(out);
        self.parties.encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let ((votes, is_decided), (earlier_members, parties)) = Codec::decode(input)?;
        let hiding = Hiding { votes, is_decided, earlier_members, parties };
        if hiding.is_empty() {
            Err(DecodeError::Invalid("an empty decision to hide members must be left out"))
        } else {
            Ok(hiding)
        }
    }
}
