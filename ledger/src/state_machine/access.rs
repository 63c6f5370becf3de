//! Holds the system ledger's access state.
//!
//! That state consists of owners' grants for partners, changed topic settings, holds on partners, offers and access
//! requests. A topic's policy is derived from this state and from the topic's creation: see [`Access::apply`]. While
//! this state is empty it is left out of the state root, so the root is the same as under rules 0.1.

use super::partner_holds::PartnerHolds;
use super::topic::Topic;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use waybill_types::access::{
    AccessRequest, AlterAccess, AskAccess, DeclineAccess, Grant, OfferTopics, PartnerOperation, TopicContent,
    TopicPattern,
};
use waybill_types::codec::{Codec, DecodeError, Reader};
use waybill_types::digest::Hasher;
use waybill_types::entry::Policy;
use waybill_types::{Digest, Height, OrgId, Rejection, Rules, TopicId, codec_struct};

/// How many grants one organisation can have.
pub(super) fn grants_max(rules: Rules) -> usize {
    if rules.fit_large_networks() { 50_000 } else { 10_000 }
}

/// How many of one organisation's grants can be patterns.
pub(super) fn patterns_max(rules: Rules) -> usize {
    if rules.fit_large_networks() { 20_000 } else { 250 }
}

/// The maximum total size of the changed settings of one organisation's topics.
pub const CHANGED_SETTINGS_BYTES_MAX: usize = 4 << 20;
/// How many offers one organisation can make, and how many requests it can have open.
pub const OFFERS_MAX: usize = 1_000;
/// How many offers with an addressee one organisation can make.
const ADDRESSED_OFFERS_MAX: usize = 10_000;
/// How many unoffered topics one organisation can be asking for, of one owner and in all.
const UNOFFERED_PER_OWNER_MAX: usize = 100;
const UNOFFERED_MAX: usize = 20_000;
/// The longest label of an unoffered topic, in bytes.
pub const LABEL_BYTES_MAX: usize = 200;
/// The longest description, purpose or reason, in bytes.
pub const EXPLANATION_BYTES_MAX: usize = 4096;

/// The operations that each partner is allowed, each with its expiry in milliseconds since 1970, or `None` if it does
/// not expire.
pub(super) type Allowed = BTreeMap<(OrgId, PartnerOperation), Option<u64>>;

/// Topics that others may ask for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Offer<'a> {
    /// The organisation that offers the topics.
    pub owner: &'a OrgId,
    /// The name or prefix that selects the offered topics.
    pub topics: &'a TopicPattern,
    /// The owner's description of what the topics contain.
    pub description: &'a String,
    /// The only organisation that may ask, if there is one.
    pub to: Option<&'a OrgId>,
}

/// A request that an owner has not approved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// The purpose that the requester gave.
    pub purpose: String,
    /// When it was made: the system block's time, in milliseconds since 1970.
    pub asked_ms: u64,
    /// Why the owner has declined, if it has.
    pub declined: Option<String>,
    /// See [`AskAccess::unoffered`].
    pub unoffered: Option<TopicContent>,
}

impl Codec for Request {
    fn encode(&self, out: &mut Vec<u8>) {
        self.purpose.encode(out);
        self.asked_ms.encode(out);
        TopicContent::encode_before(self.unoffered, &self.declined, out);
    }
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let (purpose, asked_ms) = Codec::decode(input)?;
        let (unoffered, declined) = TopicContent::decode_before(input)?;
        Ok(Request { purpose, asked_ms, declined, unoffered })
    }
}

/// A partner that a topic was created with, and whose access has since been withdrawn.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Withdrawn {
    topic: TopicId,
    partner: OrgId,
    operation: PartnerOperation,
}
codec_struct!(Withdrawn { topic, partner, operation });

/// All grants, changed settings, offers and requests.
#[derive(Clone, Debug, Default)]
pub(super) struct Access {
    /// Each owner's grants, with the height of the system block that added them.
    grants: BTreeMap<OrgId, Arc<BTreeMap<Grant, Height>>>,
    withdrawn: BTreeSet<Withdrawn>,
    /// The full settings of each topic whose settings have changed since its creation.
    settings: BTreeMap<TopicId, Vec<(String, String)>>,
    /// Derived: the size of `settings`, by owner.
    settings_bytes: BTreeMap<OrgId, usize>,
    offers: BTreeMap<(OrgId, TopicPattern), String>,
    /// The offers that are addressed to one organisation, keyed by owner and addressee.
    addressed_offers: BTreeMap<((OrgId, OrgId), TopicPattern), String>,
    /// Keyed by the requesting organisation.
    requests: BTreeMap<(OrgId, AccessRequest), Request>,
    partner_holds: PartnerHolds,
    /// The cached digest of the fields above. Cleared by any change.
    digest: OnceLock<Digest>,
}

impl Access {
    /// An owner's grants, each with the height of the system block that added it.
    pub fn grants(&self, owner: &OrgId) -> impl Iterator<Item = (&Grant, Height)> {
        self.grants.get(owner).into_iter().flat_map(|grants| grants.iter()).map(|(grant, height)| (grant, *height))
    }

    pub fn offers(&self) -> impl Iterator<Item = Offer<'_>> {
        let open =
            self.offers.iter().map(|((owner, topics), description)| Offer { owner, topics, description, to: None });
        let addressed = self.addressed_offers.iter();
        open.chain(addressed.map(|(((owner, to), topics), description)| Offer {
            owner,
            topics,
            description,
            to: Some(to),
        }))
    }

    pub fn requests(&self) -> impl Iterator<Item = (&OrgId, &AccessRequest, &Request)> {
        self.requests.iter().map(|((partner, request), made)| (partner, request, made))
    }

    pub fn partner_holds(&self) -> &PartnerHolds {
        &self.partner_holds
    }

    pub fn partner_holds_mut(&mut self) -> &mut PartnerHolds {
        self.digest.take();
        &mut self.partner_holds
    }

    pub fn has_grants(&self, owner: &OrgId) -> bool {
        self.grants.contains_key(owner)
    }

    /// An owner's grants that match a topic: those that name it, and then the patterns.
    pub fn grants_about<'a>(&'a self, owner: &OrgId, name: &'a str) -> impl Iterator<Item = (&'a Grant, Height)> {
        let grants = self.grants.get(owner).map(Arc::as_ref);
        let has_prefixes = |grants: &&BTreeMap<Grant, Height>| {
            grants.last_key_value().is_some_and(|(last, _)| matches!(last.topics, TopicPattern::Prefixed(_)))
        };
        let with_prefixes = grants.filter(has_prefixes).is_some();
        let of_pattern = move |topics: TopicPattern| {
            let first =
                Grant { topics, partner: None, operation: PartnerOperation::Read, allow: false, until_ms: None };
            let from = grants.map(|grants| grants.range(&first..)).into_iter().flatten();
            from.take_while(move |(grant, _)| grant.topics == first.topics)
        };
        let patterns = patterns_matching(name);
        let patterns = patterns.take_while(move |topics| with_prefixes || matches!(topics, TopicPattern::Literal(_)));
        patterns.flat_map(of_pattern).map(|(grant, height)| (grant, *height))
    }

    /// Lists, with their owners, the topic patterns of all grants that apply to `org`. Grants for every organisation
    /// are included.
    pub fn granted_to<'a>(&'a self, org: &'a OrgId) -> impl Iterator<Item = (&'a OrgId, &'a TopicPattern)> {
        self.grants.iter().flat_map(move |(owner, grants)| {
            let for_it = grants.keys().filter(move |grant| grant.partner.as_ref().is_none_or(|partner| partner == org));
            for_it.map(move |grant| (owner, &grant.topics))
        })
    }

    /// The partners that a topic was created with, and whose initial access has not been withdrawn.
    pub fn first_partners<'a>(&'a self, topic: &'a Topic) -> impl Iterator<Item = (&'a OrgId, PartnerOperation)> {
        let Policy { readers, writers, .. } = &*topic.created_with;
        let readers = readers.iter().map(|org| (org, PartnerOperation::Read));
        let writers = writers.iter().map(|org| (org, PartnerOperation::Write));
        readers.chain(writers).filter(move |(partner, operation)| {
            let operation = *operation;
            self.withdrawn.is_empty()
                || !self.withdrawn.contains(&Withdrawn { topic: topic.id, partner: (*partner).clone(), operation })
        })
    }

    /// Works out who may do what with a topic, and until when, given the grants that match it. A grant that names a
    /// partner counts only if `is_there` holds for that partner. A grant for every organisation counts for the
    /// organisations in `everyone`.
    pub fn allowed<'a>(
        &self,
        topic: &Topic,
        grants: impl Iterator<Item = &'a Grant>,
        is_there: impl Fn(&OrgId) -> bool,
        everyone: impl Iterator<Item = &'a OrgId>,
    ) -> Allowed {
        let mut allowed: Allowed =
            self.first_partners(topic).map(|(org, operation)| ((org.clone(), operation), None)).collect();
        let mut by_partner: BTreeMap<(&OrgId, PartnerOperation), Decision> = BTreeMap::new();
        let mut of_all: BTreeMap<PartnerOperation, Decision> = BTreeMap::new();
        for grant in grants {
            match &grant.partner {
                Some(partner) if is_there(partner) => {
                    by_partner.entry((partner, grant.operation)).or_default().add(grant)
                }
                Some(_) => {}
                None => of_all.entry(grant.operation).or_default().add(grant),
            }
        }
        if !of_all.is_empty() {
            for org in everyone {
                for (operation, decision) in &of_all {
                    let own = by_partner.entry((org, *operation)).or_default();
                    *own = own.or(*decision);
                }
            }
            // A denial for every organisation also applies to organisations outside `everyone`, which a grant for all
            // would not reach.
            let is_denied = |operation| of_all.get(&operation).is_some_and(|decision| decision.denied);
            by_partner.iter_mut().for_each(|((_, operation), own)| own.denied |= is_denied(*operation));
            allowed.retain(|(org, operation), _| !is_denied(*operation) || *org == topic.owner || !is_there(org));
        }
        for ((org, operation), decision) in by_partner.into_iter().filter(|((org, _), _)| **org != topic.owner) {
            let key = (org.clone(), operation);
            match decision {
                Decision { denied: true, .. } => drop(allowed.remove(&key)),
                Decision { until_ms: Some(until_ms), .. } => {
                    let first = allowed.get(&key).copied();
                    allowed.insert(key, first.map_or(until_ms, |first| latest(first, until_ms)));
                }
                Decision { until_ms: None, .. } => {}
            }
        }
        allowed
    }

    /// A topic's current settings.
    pub fn settings_of<'a>(&'a self, topic: &'a Topic) -> &'a [(String, String)] {
        self.settings.get(&topic.id).unwrap_or(&topic.created_with.settings)
    }

    /// Gives a topic its current settings and holds, and the partners that are allowed.
    pub fn apply(&self, topic: &mut Topic, allowed: Allowed) {
        let of = |operation: PartnerOperation, first: &[OrgId]| -> Vec<OrgId> {
            let is_allowed = |org: &&OrgId| allowed.contains_key(&((*org).clone(), operation));
            let later = allowed.keys().filter(|(org, of)| *of == operation && !first.contains(org));
            first.iter().filter(is_allowed).chain(later.map(|(org, _)| org)).cloned().collect()
        };
        let first = &topic.created_with;
        let policy = Policy {
            readers: of(PartnerOperation::Read, &first.readers),
            writers: of(PartnerOperation::Write, &first.writers),
            settings: self.settings_of(topic).to_vec(),
        };
        topic.policy = if policy == **first { first.clone() } else { Arc::new(policy) };
        topic.partner_holds = Arc::new(self.partner_holds.of(topic).cloned().unwrap_or_default());
        topic.ends = Arc::new(allowed.into_iter().filter_map(|(access, end)| Some((access, end?))).collect());
    }

    /// The height of the system block since which an organisation has had access to a topic, if it has access.
    pub fn since(&self, topic: &Topic, org: &OrgId) -> Option<Height> {
        let first = self.first_partners(topic).any(|(partner, _)| partner == org).then_some(topic.created_height);
        let by_grant = self.grants_about(&topic.owner, &topic.name);
        let by_grant =
            by_grant.filter(|(grant, _)| grant.allow && grant.partner.as_ref().is_none_or(|partner| partner == org));
        first.into_iter().chain(by_grant.map(|(_, height)| height.max(topic.created_height))).min()
    }

    /// Checks that an owner may make this change. `is_known` says whether an organisation is in the network.
    pub fn check_grants(
        &self,
        owner: &OrgId,
        change: &AlterAccess,
        rules: Rules,
        is_known: impl Fn(&OrgId) -> bool,
    ) -> Result<(), Rejection> {
        let is_valid = |grant: &Grant| {
            is_pattern(&grant.topics)
                && grant.partner.as_ref().is_none_or(|partner| partner != owner && is_known(partner))
        };
        let count = self.grants.get(owner).map_or(0, |grants| grants.len()) + change.added.len();
        let is_pattern = |grant: &&Grant| is_all(grant) || matches!(grant.topics, TopicPattern::Prefixed(_));
        let patterns = self.grants(owner).map(|(grant, _)| grant).chain(&change.added).filter(is_pattern).count();
        let valid = change.added.iter().all(is_valid)
            && patterns <= patterns_max(rules)
            && count <= grants_max(rules)
            && change.removed.len() <= grants_max(rules)
            && change.added.len() + change.removed.len() > 0;
        if valid { Ok(()) } else { Err(Rejection::Invalid) }
    }

    /// Changes an owner's grants, and returns the patterns of the topics whose access may have changed. `topics` looks
    /// up the owner's topics by name.
    pub fn alter<'a>(
        &mut self,
        owner: &OrgId,
        change: &AlterAccess,
        height: Height,
        topics: impl Fn(&str) -> Option<&'a Arc<Topic>>,
    ) -> BTreeSet<TopicPattern> {
        let grants = Arc::make_mut(self.grants.entry(owner.clone()).or_default());
        let mut changed = BTreeSet::new();
        for grant in &change.removed {
            if grants.remove(grant).is_some() {
                changed.insert(grant.topics.clone());
            }
            // A partner that the topic was created with is listed as a grant of this form.
            if let Grant { topics: TopicPattern::Literal(name), partner: Some(partner), operation, allow: true, .. } =
                grant
                && let Some(topic) = topics(name)
            {
                let first = match operation {
                    PartnerOperation::Read => &topic.created_with.readers,
                    PartnerOperation::Write => &topic.created_with.writers,
                };
                if first.contains(partner) {
                    let partner = partner.clone();
                    let operation = *operation;
                    if self.withdrawn.insert(Withdrawn { topic: topic.id, partner, operation }) {
                        changed.insert(grant.topics.clone());
                    }
                }
            }
        }
        for grant in change.added.iter().collect::<BTreeSet<_>>() {
            if !grants.contains_key(grant) {
                grants.insert(grant.clone(), height);
                changed.insert(grant.topics.clone());
            }
            if grant.allow && !self.requests.is_empty() {
                self.requests.retain(|(partner, request), _| !approves(grant, owner, partner, request));
            }
        }
        if grants.is_empty() {
            self.grants.remove(owner);
        }
        self.digest.take();
        changed
    }

    /// Whether replacing the topic's settings with these keeps the owner within its limit.
    pub fn has_room(&self, owner: &OrgId, topic: TopicId, settings: &[(String, String)]) -> bool {
        let now = self.settings_bytes.get(owner).copied().unwrap_or(0);
        let before = self.settings.get(&topic).map_or(0, |settings| settings_bytes(settings));
        now - before + settings_bytes(settings) <= CHANGED_SETTINGS_BYTES_MAX
    }

    /// Replaces all of a topic's settings.
    pub fn set(&mut self, owner: &OrgId, topic: TopicId, settings: Vec<(String, String)>) {
        let after = settings_bytes(&settings);
        let before = self.settings.insert(topic, settings).map_or(0, |settings| settings_bytes(&settings));
        let bytes = self.settings_bytes.entry(owner.clone()).or_default();
        *bytes = *bytes - before + after;
        self.digest.take();
    }

    /// Recomputes `settings_bytes` after decoding. `owner` looks up a topic's owner.
    pub fn count_settings(&mut self, owner: impl Fn(TopicId) -> Option<OrgId>) {
        for (topic, settings) in &self.settings {
            if let Some(owner) = owner(*topic) {
                *self.settings_bytes.entry(owner).or_default() += settings_bytes(settings);
            }
        }
    }

    /// Forgets a deleted topic. Grants stay, as in Kafka, because they refer to names.
    pub fn forget(&mut self, owner: &OrgId, topic: TopicId) {
        let gone = self.settings.remove(&topic);
        let changed = self.partner_holds.forget(owner, topic) || gone.is_some();
        if let Some(bytes) = self.settings_bytes.get_mut(owner) {
            *bytes -= gone.map_or(0, |settings| settings_bytes(&settings));
        }
        let before = self.withdrawn.len();
        self.withdrawn.retain(|withdrawn| withdrawn.topic != topic);
        if changed || self.withdrawn.len() != before {
            self.digest.take();
        }
    }

    pub fn check_offer(&self, owner: &OrgId, to: Option<&OrgId>, offer: &OfferTopics) -> Result<(), Rejection> {
        let mut alike = self.offers().filter(|other| other.owner == owner && other.to.is_some() == to.is_some());
        let is_valid = match &offer.description {
            None => alike.any(|other| other.to == to && *other.topics == offer.topics),
            Some(description) => {
                is_pattern(&offer.topics)
                    && description.len() <= EXPLANATION_BYTES_MAX
                    && alike.count() < if to.is_some() { ADDRESSED_OFFERS_MAX } else { OFFERS_MAX }
            }
        };
        if is_valid { Ok(()) } else { Err(Rejection::Invalid) }
    }

    pub fn offer(&mut self, owner: &OrgId, to: Option<&OrgId>, offer: &OfferTopics) {
        fn set<K: Ord>(offers: &mut BTreeMap<K, String>, key: K, description: Option<String>) {
            match description {
                Some(description) => offers.insert(key, description),
                None => offers.remove(&key),
            };
        }
        let OfferTopics { topics, description } = offer.clone();
        match to {
            Some(to) => set(&mut self.addressed_offers, ((owner.clone(), to.clone()), topics), description),
            None => set(&mut self.offers, (owner.clone(), topics), description),
        }
        self.digest.take();
    }

    /// Checks a request for offered topics, or a withdrawal. With `needs_addressed`, the offer must name the partner.
    pub fn check_ask(&self, partner: &OrgId, ask: &AskAccess, needs_addressed: bool) -> Result<(), Rejection> {
        let count = self.requests().filter(|(asking, _, made)| *asking == partner && made.unoffered.is_none()).count();
        let key = (partner.clone(), ask.request.clone());
        let is_offered = self.offers().any(|offer| {
            *offer.owner == ask.request.owner
                && offer.to.map_or(!needs_addressed, |to| to == partner)
                && offer.topics.covers(&ask.request.topics)
        });
        match &ask.purpose {
            None if self.requests.contains_key(&key) => Ok(()),
            Some(purpose)
                if is_offered
                    && ask.request.owner != *partner
                    && is_pattern(&ask.request.topics)
                    && purpose.len() <= EXPLANATION_BYTES_MAX
                    && count < OFFERS_MAX =>
            {
                Ok(())
            }
            _ => Err(Rejection::Invalid),
        }
    }

    /// Checks a request for a topic that is not offered. It must be for reading one topic, so that whoever approves it
    /// sees all that it gives.
    pub fn check_unoffered(&self, partner: &OrgId, ask: &AskAccess, now_ms: u64) -> Result<(), Rejection> {
        let AccessRequest { owner, topics, operation } = &ask.request;
        let others = self.requests().filter(|(asking, request, made)| {
            *asking == partner && made.unoffered.is_some() && **request != ask.request
        });
        let owners = Vec::from_iter(others.map(|(_, request, _)| &request.owner));
        let is_valid = matches!(topics, TopicPattern::Literal(name) if can_be_asked_for(owner, name))
            && *operation == PartnerOperation::Read
            && ask.purpose.as_ref().is_some_and(|label| (1..=LABEL_BYTES_MAX).contains(&label.len()))
            && owners.len() < UNOFFERED_MAX
            && owners.iter().filter(|other| **other == owner).count() < UNOFFERED_PER_OWNER_MAX;
        if !is_valid {
            return Err(Rejection::Invalid);
        }
        // Only a new grant closes a request, so one that an earlier grant satisfies would stay open for ever.
        let satisfies = |(grant, _): (&Grant, Height)| {
            grant.allow
                && grant.partner.as_ref() == Some(partner)
                && grant.operation == PartnerOperation::Read
                && grant.until_ms.is_none_or(|until_ms| now_ms < until_ms)
        };
        if self.grants_about(owner, topics.text()).any(satisfies) { Err(Rejection::AlreadyRecorded) } else { Ok(()) }
    }

    pub fn ask(&mut self, partner: &OrgId, ask: &AskAccess, asked_ms: u64) {
        let key = (partner.clone(), ask.request.clone());
        match &ask.purpose {
            Some(purpose) => {
                let request = Request { purpose: purpose.clone(), asked_ms, declined: None, unoffered: ask.unoffered };
                self.requests.insert(key, request)
            }
            None => self.requests.remove(&key),
        };
        self.digest.take();
    }

    pub fn check_decline(&self, owner: &OrgId, decline: &DeclineAccess) -> Result<(), Rejection> {
        let known = self.requests.contains_key(&declined(owner, decline));
        if known && decline.reason.len() <= EXPLANATION_BYTES_MAX { Ok(()) } else { Err(Rejection::Invalid) }
    }

    pub fn decline(&mut self, owner: &OrgId, decline: &DeclineAccess) {
        if let Some(request) = self.requests.get_mut(&declined(owner, decline)) {
            request.declined = Some(decline.reason.clone());
            self.digest.take();
        }
    }

    pub fn is_empty(&self) -> bool {
        self.grants.is_empty()
            && self.withdrawn.is_empty()
            && self.settings.is_empty()
            && self.offers.is_empty()
            && self.addressed_offers.is_empty()
            && self.requests.is_empty()
            && self.partner_holds.is_empty()
    }

    /// The digest of the state, or `None` while it is empty.
    pub fn root(&self) -> Option<Digest> {
        let digest = || Hasher::digest(b"waybill-access-v1", &self.to_bytes());
        (!self.is_empty()).then(|| *self.digest.get_or_init(digest))
    }
}

impl PartialEq for Access {
    fn eq(&self, other: &Self) -> bool {
        self.grants == other.grants
            && self.withdrawn == other.withdrawn
            && self.settings == other.settings
            && self.offers == other.offers
            && self.addressed_offers == other.addressed_offers
            && self.requests == other.requests
            && self.partner_holds == other.partner_holds
    }
}

/// The combined effect of several grants.
#[derive(Clone, Copy, Debug, Default)]
struct Decision {
    denied: bool,
    /// `None` if nothing is allowed, `Some(None)` if access is allowed without expiry.
    until_ms: Option<Option<u64>>,
}

impl Decision {
    fn add(&mut self, grant: &Grant) {
        *self = self.or(Decision { denied: !grant.allow, until_ms: grant.allow.then_some(grant.until_ms) });
    }

    fn or(self, other: Decision) -> Decision {
        let until_ms = match (self.until_ms, other.until_ms) {
            (Some(one), Some(other)) => Some(latest(one, other)),
            (one, other) => one.or(other),
        };
        Decision { denied: self.denied || other.denied, until_ms }
    }
}

/// The later of two expiry times, where `None` means never.
fn latest(one: Option<u64>, other: Option<u64>) -> Option<u64> {
    one.zip(other).map(|(one, other)| one.max(other))
}

/// Every pattern that matches a topic's name: the name itself, `*`, and then its prefixes from the shortest on.
pub(crate) fn patterns_matching(name: &str) -> impl Iterator<Item = TopicPattern> {
    let literals = [name, TopicPattern::ALL].into_iter().skip(usize::from(name == TopicPattern::ALL));
    let prefixes = (0..=name.len()).filter_map(|length| name.get(..length));
    let literals = literals.map(|text| TopicPattern::Literal(text.to_owned()));
    literals.chain(prefixes.map(|prefix| TopicPattern::Prefixed(prefix.to_owned())))
}

/// Whether a partner may ask for a topic of this name without an offer. Internal topics begin with two underscores, and
/// the owner's operators would take a name that begins with the owner's own for the full name of another topic.
pub fn can_be_asked_for(owner: &OrgId, name: &str) -> bool {
    super::check_topic_name(name).is_ok() && !name.starts_with("__") && !name.starts_with(&format!("{owner}."))
}

fn is_all(grant: &Grant) -> bool {
    matches!(&grant.topics, TopicPattern::Literal(name) if name == TopicPattern::ALL)
}

/// Whether this grant allows the request.
fn approves(grant: &Grant, owner: &OrgId, partner: &OrgId, request: &AccessRequest) -> bool {
    grant.topics.covers(&request.topics)
        && request.owner == *owner
        && grant.operation == request.operation
        && grant.partner.as_ref().is_none_or(|allowed| allowed == partner)
}

fn declined(owner: &OrgId, decline: &DeclineAccess) -> (OrgId, AccessRequest) {
    let DeclineAccess { partner, topics, operation, .. } = decline;
    (partner.clone(), AccessRequest { owner: owner.clone(), topics: topics.clone(), operation: *operation })
}

fn settings_bytes(settings: &[(String, String)]) -> usize {
    settings.iter().map(|(name, value)| name.len() + value.len() + SETTING_OVERHEAD_BYTES).sum()
}

/// The memory that two strings take in addition to their text.
const SETTING_OVERHEAD_BYTES: usize = 64;

fn is_pattern(topics: &TopicPattern) -> bool {
    let is_name = |text: &str| super::check_topic_name(text).is_ok();
    match topics {
        TopicPattern::Literal(name) => name == TopicPattern::ALL || is_name(name),
        // Any prefix of a valid name is accepted, including `.` and `..`.
        TopicPattern::Prefixed(prefix) => {
            prefix.len() < super::topics::NAME_LENGTH_MAX && is_name(&format!("{prefix}x"))
        }
    }
}

/// A flag in the encoded number of owners with grants. It says that holds on partners follow the other fields.
const PARTNER_HOLDS_FOLLOW: u32 = 0x8000_0000;
/// A flag in the encoded number of owners with grants. It says that offers with an addressee follow, after everything
/// else.
const ADDRESSED_OFFERS_FOLLOW: u32 = 0x4000_0000;

impl Codec for Access {
    fn encode(&self, out: &mut Vec<u8>) {
        let mark = if self.partner_holds.is_empty() { 0 } else { PARTNER_HOLDS_FOLLOW };
        let offers_mark = if self.addressed_offers.is_empty() { 0 } else { ADDRESSED_OFFERS_FOLLOW };
        (self.grants.len() as u32 | mark | offers_mark).encode(out);
        for (owner, grants) in &self.grants {
            owner.encode(out);
            grants.encode(out);
        }
        self.withdrawn.encode(out);
        self.settings.encode(out);
        self.offers.encode(out);
        self.requests.encode(out);
        if mark != 0 {
            self.partner_holds.encode(out);
        }
        if offers_mark != 0 {
            self.addressed_offers.encode(out);
        }
    }
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let mut access = Access::default();
        let owners = u32::decode(input)?;
        for _ in 0..owners & !(PARTNER_HOLDS_FOLLOW | ADDRESSED_OFFERS_FOLLOW) {
            let owner = OrgId::decode(input)?;
            let grants = BTreeMap::decode(input)?;
            if grants.is_empty() || access.grants.last_key_value().is_some_and(|(last, _)| *last >= owner) {
                return Err(DecodeError::Invalid("owners are not in ascending order"));
            }
            access.grants.insert(owner, Arc::new(grants));
        }
        access.withdrawn = Codec::decode(input)?;
        access.settings = Codec::decode(input)?;
        access.offers = Codec::decode(input)?;
        access.requests = Codec::decode(input)?;
        if owners & PARTNER_HOLDS_FOLLOW != 0 {
            access.partner_holds = PartnerHolds::decode(input)?;
        }
        if owners & ADDRESSED_OFFERS_FOLLOW != 0 {
            access.addressed_offers = Codec::decode(input)?;
            if access.addressed_offers.is_empty() {
                return Err(DecodeError::Invalid("an empty list of addressed offers must be left out"));
            }
        }
        Ok(access)
    }
}
