//! Records which owners' grants each organisation accepts.
//!
//! A topic's policy lists only the partners that accept the topic. An unanswered or declined grant therefore acts like
//! a revoked one on every node: it starts no replica, link or pull, and erasures still reach the batches that were
//! received before.

use super::{SystemState, Topic, check_topic_name};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use waybill_types::acceptance::{Respond, Response};
use waybill_types::access::PartnerOperation;
use waybill_types::codec::{Codec, DecodeError, Reader};
use waybill_types::digest::Hasher;
use waybill_types::entry::SystemChange;
use waybill_types::{Digest, OrgId, Rejection, codec_struct};

/// The most individual topics that one organisation can have accepted or declined.
pub const TOPIC_RESPONSES_MAX: usize = 1_000;

/// All responses. While there is nothing to record, this is left out of the state's encoding and root.
#[derive(Clone, Debug, Default)]
pub(super) struct Responses {
    /// Whether this network began under earlier rules, and has since recorded the responses that its existing grants
    /// imply.
    is_upgraded: bool,
    /// The recorded responses, keyed by receiver and then by owner.
    given: BTreeMap<OrgId, Arc<BTreeMap<OrgId, ToOwner>>>,
    /// The cached digest of the fields above. Cleared by any change.
    digest: OnceLock<Digest>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct ToOwner {
    all: Option<Response>,
    /// Responses to individual topics, which take precedence over `all`.
    topics: BTreeMap<String, Response>,
}
codec_struct!(ToOwner { all, topics });

impl SystemState {
    /// How an organisation responds to an owner's grants. `None` if it has neither accepted nor declined them.
    pub fn response(&self, receiver: &OrgId, owner: &OrgId) -> Option<Response> {
        let recorded = self.responses.to(receiver, owner).and_then(|given| given.all);
        recorded
            .or_else(|| self.roster().is_core(owner).then_some(Response::Core))
            .or_else(|| (!self.needs_acceptance()).then_some(Response::Earlier))
            .or_else(|| self.may_be_unseen(receiver, owner).then_some(Response::Accepted))
    }

    /// Returns how an organisation responds to the grants for one topic, falling back to its response to the owner.
    /// `topic` is the owner's name for the topic.
    pub fn response_to_topic(&self, receiver: &OrgId, owner: &OrgId, topic: &str) -> Option<Response> {
        let recorded = self.responses.to(receiver, owner).and_then(|given| given.topics.get(topic));
        recorded.copied().or_else(|| self.response(receiver, owner))
    }

    /// Lists the individual topics of an owner that an organisation has accepted or declined.
    pub fn topic_responses(&self, receiver: &OrgId, owner: &OrgId) -> impl Iterator<Item = (&str, Response)> {
        let topics = self.responses.to(receiver, owner).into_iter().flat_map(|given| &given.topics);
        topics.map(|(name, response)| (name.as_str(), *response))
    }

    /// The topics that are granted to an organisation, and that it has neither accepted nor declined.
    pub fn unanswered<'a>(&'a self, receiver: &'a OrgId, now_ms: u64) -> impl Iterator<Item = &'a Arc<Topic>> {
        self.unaccepted_topics().filter(move |topic| {
            topic.owner != *receiver
                && topic.grants_anything(receiver, now_ms)
                && self.response_to_topic(receiver, &topic.owner, &topic.name).is_none()
                && self.roster().part(&topic.owner).is_some()
        })
    }

    /// Whether an organisation may ask an owner for a topic that is not offered. That is meant for the owner's inviter,
    /// which no ledger records. But an owner accepts its inviter, and members do not invite the core.
    pub fn may_ask_unoffered(&self, asker: &OrgId, owner: &OrgId) -> bool {
        let roster = self.roster();
        self.rules().can_ask_for_unoffered()
            && asker != owner
            && roster.part(owner).is_some()
            && self.response(owner, asker).is_some_and(Response::accepts)
            && (roster.is_core(asker) || !roster.is_core(owner))
    }

    /// Whether a response may exist that this state cannot see. That is so in a hidden member's state, for a response
    /// between two other organisations: an entry that does not concern the member may have implied it. Assuming
    /// acceptance is safe there, because the partitions' configurations list only partners that accept.
    fn may_be_unseen(&self, receiver: &OrgId, owner: &OrgId) -> bool {
        self.roster().viewer().is_some_and(|member| member != receiver && member != owner)
    }

    /// Whether a grant is without effect until it is accepted.
    pub fn needs_acceptance(&self) -> bool {
        self.responses.is_upgraded || self.founders().rules.know_acceptance()
    }

    /// Takes the partners that do not accept a topic out of its policy.
    pub(super) fn withhold_unaccepted(&self, topic: &mut Topic) {
        let accepts = |org: &OrgId| {
            *org == topic.owner || self.response_to_topic(org, &topic.owner, &topic.name).is_some_and(Response::accepts)
        };
        let readers = topic.policy.readers.iter().map(|org| (org, PartnerOperation::Read));
        let writers = topic.policy.writers.iter().map(|org| (org, PartnerOperation::Write));
        let unaccepted = readers.chain(writers).filter(|(org, _)| !accepts(org));
        let unaccepted: BTreeSet<_> = unaccepted.map(|(org, operation)| (org.clone(), operation)).collect();
        if !unaccepted.is_empty() {
            let policy = Arc::make_mut(&mut topic.policy);
            policy.readers.retain(accepts);
            policy.writers.retain(accepts);
        }
        topic.unaccepted = Arc::new(unaccepted);
    }

    pub(super) fn check_response(&self, receiver: &OrgId, respond: &Respond) -> Result<(), Rejection> {
        let Respond { owner, topic, response } = respond;
        if !self.rules().know_acceptance() || owner == receiver || !self.roster().has_known(owner) {
            return Err(Rejection::Invalid);
        }
        let given = self.responses.to(receiver, owner);
        let Some(topic) = topic else {
            let changes_nothing = given.is_some_and(|given| match response.is_explicit() {
                true => given.all == Some(*response) && given.topics.is_empty(),
                false => given.all.is_some(),
            });
            return if changes_nothing { Err(Rejection::AlreadyRecorded) } else { Ok(()) };
        };
        if !response.is_explicit() || check_topic_name(topic).is_err() {
            return Err(Rejection::Invalid);
        }
        match given.and_then(|given| given.topics.get(topic)) {
            Some(earlier) if earlier == response => Err(Rejection::AlreadyRecorded),
            None if self.responses.topic_count(receiver) >= TOPIC_RESPONSES_MAX => Err(Rejection::Invalid),
            _ => Ok(()),
        }
    }

    pub(super) fn respond(&mut self, receiver: &OrgId, Respond { owner, topic, response }: &Respond) {
        self.begin_acceptance();
        let given = Arc::make_mut(&mut self.responses).to_mut(receiver, owner);
        match topic {
            Some(topic) => drop(given.topics.insert(topic.clone(), *response)),
            None if response.is_explicit() => *given = ToOwner { all: Some(*response), topics: BTreeMap::new() },
            None => given.all = given.all.or(Some(*response)),
        }
        self.renew_grants(receiver, owner);
    }

    /// Records the responses that an organisation's change implies. Called before the change, in blocks under rules
    /// 0.4.
    pub(super) fn imply_responses(&mut self, org: &OrgId, change: &SystemChange) {
        self.begin_acceptance();
        let (owners, response): (BTreeSet<&OrgId>, _) = match change {
            SystemChange::CreateTopic(new) => (new.readers.iter().chain(&new.writers).collect(), Response::Granted),
            SystemChange::AlterAccess(change) => {
                let grants = change.added.iter().filter(|grant| grant.allow);
                (grants.filter_map(|grant| grant.partner.as_ref()).collect(), Response::Granted)
            }
            SystemChange::AskAccess(ask) if ask.purpose.is_some() => ([&ask.request.owner].into(), Response::Asked),
            _ => return,
        };
        for owner in owners {
            if self.imply(org, owner, response) {
                self.renew_grants(org, owner);
            }
        }
    }

    /// Records that existing partners accept `owner`, after a change that may have taken it out of the core. The core's
    /// grants are accepted by default, so the exchange would otherwise stop.
    pub(super) fn keep_accepting(&mut self, owner: &OrgId) {
        if self.needs_acceptance() && !self.roster().is_core(owner) {
            self.accept_existing(Response::Core, |other| other == owner);
        }
    }

    /// Upgrades a network that began under earlier rules, by recording the responses that its existing grants imply.
    /// This happens with the first change under rules 0.4, so the block that switches the rules still has the earlier
    /// state root.
    fn begin_acceptance(&mut self) {
        if self.needs_acceptance() {
            return;
        }
        let responses = Arc::make_mut(&mut self.responses);
        responses.is_upgraded = true;
        responses.digest.take();
        self.accept_existing(Response::Earlier, |_| true);
        // No ledger records who invited whom. But if the core is a single organisation, it must have let every member
        // in.
        let roster = self.roster().clone();
        if let [host] = roster.core().collect::<Vec<_>>()[..] {
            for guest in roster.organisations() {
                self.imply(host, guest, Response::Invited);
            }
        }
    }

    /// Records the responses that existing grants and requests imply, for the owners that `counts` selects. This
    /// changes no topic's policy.
    fn accept_existing(&mut self, shared: Response, counts: impl Fn(&OrgId) -> bool) {
        let before = self.clone();
        let mut imply =
            |receiver: &OrgId, owner: &OrgId, response| counts(owner) && self.imply(receiver, owner, response);
        for topic in before.topics() {
            for party in topic.parties() {
                // The acceptance of one topic says nothing of the owner's others.
                let name = &before.described_topic(topic).unwrap_or(topic).name;
                if before.response_to_topic(party, &topic.owner, name).is_none() {
                    imply(party, &topic.owner, shared);
                }
            }
            for (partner, _) in before.access.first_partners(topic) {
                imply(&topic.owner, partner, Response::Granted);
            }
        }
        for owner in before.roster().organisations() {
            let grants = before.access.grants(owner).filter(|(grant, _)| grant.allow);
            for partner in grants.filter_map(|(grant, _)| grant.partner.as_ref()) {
                imply(partner, owner, shared);
                imply(owner, partner, Response::Granted);
            }
        }
        for (asker, request, _) in before.access_requests() {
            imply(asker, &request.owner, Response::Asked);
        }
    }

    /// Records a response unless there is one, and returns whether it did.
    fn imply(&mut self, receiver: &OrgId, owner: &OrgId, response: Response) -> bool {
        let is_new = receiver != owner && self.response(receiver, owner).is_none();
        if is_new {
            Arc::make_mut(&mut self.responses).to_mut(receiver, owner).all = Some(response);
        }
        is_new
    }

    fn renew_grants(&mut self, receiver: &OrgId, owner: &OrgId) {
        let granted = self.topics_owned_by(owner).filter(|topic| topic.grantees().any(|org| org == receiver));
        self.renew_policies(granted.map(|topic| topic.id).collect::<BTreeSet<_>>());
    }
}

impl Responses {
    pub fn is_empty(&self) -> bool {
        !self.is_upgraded && self.given.is_empty()
    }

    /// The digest of the state, or `None` while it is empty.
    pub fn root(&self) -> Option<Digest> {
        let digest = || Hasher::digest(b"waybill-responses-v1", &self.to_bytes());
        (!self.is_empty()).then(|| *self.digest.get_or_init(digest))
    }

    fn to(&self, receiver: &OrgId, owner: &OrgId) -> Option<&ToOwner> {
        self.given.get(receiver)?.get(owner)
    }

    fn to_mut(&mut self, receiver: &OrgId, owner: &OrgId) -> &mut ToOwner {
        self.digest.take();
        Arc::make_mut(self.given.entry(receiver.clone()).or_default()).entry(owner.clone()).or_default()
    }

    fn topic_count(&self, receiver: &OrgId) -> usize {
        self.given.get(receiver).into_iter().flat_map(|given| given.values()).map(|given| given.topics.len()).sum()
    }
}

impl PartialEq for Responses {
    fn eq(&self, other: &Self) -> bool {
        self.is_upgraded == other.is_upgraded && self.given == other.given
    }
}

impl Codec for Responses {
    fn encode(&self, out: &mut Vec<u8>) {
        self.is_upgraded.encode(out);
        self.given.encode(out);
    }
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let (is_upgraded, given) = Codec::decode(input)?;
        let responses = Responses { is_upgraded, given, digest: OnceLock::new() };
        if responses.is_empty() { Err(DecodeError::Invalid("empty responses must be left out")) } else { Ok(responses) }
    }
}
