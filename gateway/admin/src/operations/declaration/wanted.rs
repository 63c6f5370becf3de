//! Fills in a file's templates, and validates the result.
//!
//! Everything that can be checked without a node is checked here, before anything is changed.

use super::{
    Access, AclEntry, AskEntry, Budget, Current, Declaration, FeedEntry, GrantEntry, QuotaEntry, TopicEntry, size,
};
use crate::operations::access::unoffered::check_request;
use crate::typed;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use waybill_ledger::full_name::FullName;
use waybill_ledger::organisation::partners::Limit;
use waybill_ledger::organisation::{ACL_WILDCARD, Acl, AclOperation, PatternKind, QuotaEntity, QuotaKey, ResourceKind};
use waybill_ledger::state_machine::check_topic_name;
use waybill_node::feeds::Expectation;
use waybill_node::policy::settings;
use waybill_protocol::text::parse_size;
use waybill_types::access::{Grant, PartnerOperation, TopicPattern};
use waybill_types::calendar::parse_utc;
use waybill_types::{OrgId, Rules};

pub(super) const PLACEHOLDER: &str = "{partner}";
pub(super) const DEFAULT_ENTITY: &str = "<default>";
pub(super) const USER_PREFIX: &str = "User:";
/// Kafka's name of the only resource of the kind `Cluster`.
const CLUSTER: &str = "kafka-cluster";

/// The state that a file declares, with its templates filled in.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Wanted {
    pub(super) partners: BTreeMap<OrgId, Limit>,
    pub(super) topics: BTreeMap<String, TopicEntry>,
    /// The grants, each with its expiry time as the value. `until_ms` is `None` in every key.
    pub(super) grants: BTreeMap<Grant, Option<u64>>,
    /// For each topic, our expectation and whether consumers get the sender's header.
    pub(super) feeds: BTreeMap<String, (Expectation, bool)>,
    /// The topics that we ask for, each with its label and whether it is to carry files.
    pub(super) asks: BTreeMap<FullName, (String, bool)>,
    pub(super) acls: BTreeSet<Acl>,
    pub(super) quotas: BTreeMap<(QuotaEntity, QuotaKey), u64>,
    /// The topics and prefixes that have a partner's name filled in, each with that partner.
    named_after: BTreeSet<(String, OrgId)>,
}

/// A mistake in a file, and the part of the file that contains it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{place}{what}")]
pub struct DeclarationError {
    place: String,
    what: String,
}

impl Wanted {
    /// Whether the file says nothing at all.
    pub fn is_empty(&self) -> bool {
        *self == Wanted::default()
    }

    /// Fills in and checks a file.
    pub fn of(file: &Declaration) -> Result<Self, DeclarationError> {
        let at = |place: String| move |what| DeclarationError { place, what };
        if file.name.is_some() || file.kind.is_some() || file.budget.is_some() || !file.ask.is_empty() {
            return Err(at(String::new())("name, kind, budget and ask belong below a line [[partner]]".into()));
        }
        size::check_filled(file).map_err(at(String::new()))?;
        let mut wanted = Wanted::default();
        wanted.add(file, None).map_err(at(String::new()))?;
        for (kind, template) in &file.template {
            let is_plain = template.name.is_none() && template.kind.is_none();
            let tried = OrgId::new("partner").map_err(|error| error.to_string()).and_then(|org| match is_plain {
                true => Wanted::default().add_nested(template, &org),
                false => Err("a template has neither a name nor a kind".into()),
            });
            tried.map_err(at(format!("template {kind}: ")))?;
        }
        for (number, partner) in (1..).zip(&file.partner) {
            let place = format!("partner {}: ", partner.name.clone().unwrap_or_else(|| format!("number {number}")));
            wanted.add_partner(file, partner).map_err(at(place))?;
        }
        wanted.check_prefixes().map_err(at(String::new()))?;
        Ok(wanted)
    }

    /// Refuses a grant or denial that names our topics in full, and so would cover none of them. The owner's name is
    /// not simply dropped, because `acme.*` would then grant every topic by a file that used to grant none.
    pub fn check_own_names(&self, current: &Current) -> Result<(), DeclarationError> {
        let owner = format!("{}.", current.organisation);
        let existing = current.declaration.topic.iter().map(|topic| &topic.name);
        let ours = Vec::from_iter(existing.chain(self.topics.keys()));
        let covers_any = |topics: &TopicPattern| ours.iter().any(|name| topics.matches(name));
        for topics in self.grants.keys().map(|grant| &grant.topics) {
            let written = topics.to_string();
            if let Some(short) = written.strip_prefix(&owner)
                && !covers_any(topics)
                && covers_any(&TopicPattern::from(short))
            {
                let what =
                    format!("a grant names our topics without \"{owner}\" in front: write {short} for {written}");
                return Err(DeclarationError { place: String::new(), what });
            }
        }
        Ok(())
    }

    /// Refuses a prefix that also covers another partner's topics. For globex, `{partner}*` would also grant the topics
    /// meant for globex-eu. The ledger would notice that only once both have joined.
    fn check_prefixes(&self) -> Result<(), String> {
        let is_own = |text: &String, org: &OrgId| self.named_after.contains(&(text.clone(), org.clone()));
        for grant in self.grants.keys().filter(|grant| grant.allow) {
            let (TopicPattern::Prefixed(prefix), Some(partner)) = (&grant.topics, &grant.partner) else { continue };
            let from = (prefix.clone(), partner.clone());
            let mut covered = self.named_after.range(from..).take_while(|(text, _)| text.starts_with(prefix));
            if is_own(prefix, partner)
                && let Some((text, other)) = covered.find(|(text, other)| other != partner && !is_own(text, partner))
            {
                return Err(format!(
                    "the grant of {prefix}* to {partner} also covers {text}, which is meant for {other}: end the prefix with a \
                     character that no partner's name has, as in \"{PLACEHOLDER}_*\", or name each topic"
                ));
            }
        }
        Ok(())
    }

    fn add_partner(&mut self, file: &Declaration, partner: &Declaration) -> Result<(), String> {
        let name = partner.name.as_deref().ok_or("it has no name")?;
        let org = OrgId::new(name).map_err(|error| error.to_string())?;
        if self.partners.insert(org.clone(), Limit::default()).is_some() {
            return Err("it is in the file twice".into());
        }
        if let Some(kind) = &partner.kind {
            let template = file.template.get(kind).ok_or_else(|| format!("the file has no [template.{kind}]"))?;
            self.add_nested(template, &org)?;
        }
        self.add_nested(partner, &org)
    }

    fn add_nested(&mut self, part: &Declaration, partner: &OrgId) -> Result<(), String> {
        if !part.template.is_empty() || !part.partner.is_empty() {
            return Err("templates and partners cannot be nested: a partner names its template with `kind`".into());
        }
        if let Some(Budget { bytes, partitions }) = &part.budget {
            let limit = self.partners.entry(partner.clone()).or_default();
            let bytes = bytes.as_deref().map(|text| size("budget", text)).transpose()?;
            *limit = Limit { bytes: bytes.or(limit.bytes), partitions: partitions.or(limit.partitions) };
        }
        let names = part.topic.iter().map(|entry| &entry.name).chain(part.grant.iter().map(|entry| &entry.topics));
        let filled =
            names.filter(|name| name.contains(PLACEHOLDER)).map(|it| it.replace(PLACEHOLDER, partner.as_str()));
        self.named_after.extend(filled.map(|name| (name.trim_end_matches('*').to_owned(), partner.clone())));
        part.ask.iter().try_for_each(|entry| self.add_ask(entry, partner))?;
        self.add(part, Some(partner))
    }

    fn add_ask(&mut self, AskEntry { topic, label, files }: &AskEntry, partner: &OrgId) -> Result<(), String> {
        let [topic, label] = [topic, label].map(|text| text.replace(PLACEHOLDER, partner.as_str()));
        // A line that was copied from another partner would otherwise tell this one the other's name.
        let name = topic.strip_prefix(&format!("{partner}."));
        let name =
            name.ok_or_else(|| format!("ask for {topic:?} under its full name, which begins with `{partner}.`"))?;
        check_request(partner, name, &label)?;
        once(&mut self.asks, FullName::new(partner, name), (label, *files), format_args!("the request for {name}"))
    }

    fn add(&mut self, part: &Declaration, partner: Option<&OrgId>) -> Result<(), String> {
        let fill = |text: &str| partner.map_or(text.to_owned(), |org| text.replace(PLACEHOLDER, org.as_str()));
        part.topic.iter().try_for_each(|entry| self.add_topic(entry, &fill))?;
        part.grant.iter().try_for_each(|entry| self.add_grant(entry, partner, &fill))?;
        part.feed.iter().try_for_each(|entry| self.add_feed(entry, &fill))?;
        part.acl.iter().try_for_each(|entry| self.add_acl(entry, &fill))?;
        part.quota.iter().try_for_each(|entry| self.add_quota(entry, &fill))
    }

    fn add_topic(&mut self, entry: &TopicEntry, fill: &dyn Fn(&str) -> String) -> Result<(), String> {
        let name = topic_name(fill(&entry.name))?;
        if entry.partitions == Some(0) {
            return Err(format!("topic {name} needs at least one partition"));
        }
        let given =
            entry.settings.iter().map(|(setting, value)| (setting.as_str(), typed::setting(setting, &fill(value))));
        let given = Vec::from_iter(given);
        let checked = settings::check(given.iter().map(|(setting, value)| (*setting, Some(&**value))), Rules::NEWEST);
        let settings = checked.map_err(|reason| format!("topic {name}: {reason}"))?.into_iter().collect();
        let entry = TopicEntry { name: name.clone(), partitions: entry.partitions, settings };
        once(&mut self.topics, name.clone(), entry, format_args!("topic {name}"))
    }

    fn add_grant(
        &mut self,
        GrantEntry { topics, access, until, deny }: &GrantEntry,
        partner: Option<&OrgId>,
        fill: &dyn Fn(&str) -> String,
    ) -> Result<(), String> {
        let topics = TopicPattern::from(&*fill(topics));
        if topics.to_string() != ACL_WILDCARD
            && !matches!(topics, TopicPattern::Prefixed(ref start) if start.starts_with('.'))
        {
            topic_name(topics.text().to_owned())?;
        }
        let time =
            |text: &String| parse_utc(text).ok_or_else(|| format!("{text} is not a time: write it like 2027-01-31"));
        let operation = if *access == Access::Read { PartnerOperation::Read } else { PartnerOperation::Write };
        let grant =
            Grant { topics: topics.clone(), partner: partner.cloned(), operation, allow: !deny, until_ms: None };
        let until_ms = until.as_ref().map(time).transpose()?;
        // If a grant appears twice, the later expiry wins, as it does on the ledger.
        let end = self.grants.entry(grant).or_insert(until_ms);
        *end = end.zip(until_ms).map(|(one, other)| one.max(other));
        Ok(())
    }

    fn add_feed(&mut self, entry: &FeedEntry, fill: &dyn Fn(&str) -> String) -> Result<(), String> {
        let FeedEntry { topic, every, by, from, zone, days, holidays, sender_header } = entry.clone();
        let topic = fill(&topic);
        let expectation = Expectation { every, by, from, zone, days, holidays };
        // Check each part separately, since a full name may exceed the length limit of a topic's name.
        topic.split('.').filter(|part| !part.is_empty()).try_for_each(|part| topic_name(part.to_owned()).map(drop))?;
        if expectation != Expectation::default() || !sender_header {
            expectation.schedule().map_err(|error| format!("feed {topic}: {error}"))?;
        }
        once(&mut self.feeds, topic.clone(), (expectation, sender_header), format_args!("feed {topic}"))
    }

    fn add_acl(&mut self, entry: &AclEntry, fill: &dyn Fn(&str) -> String) -> Result<(), String> {
        let resource = one_of(ResourceKind::ALL, &entry.resource)?;
        let name = entry.name.as_deref().or((resource == ResourceKind::Cluster).then_some(CLUSTER)).unwrap_or_default();
        let user = fill(entry.user.strip_prefix(USER_PREFIX).unwrap_or(&entry.user));
        if user.is_empty() || name.is_empty() || entry.operations.is_empty() {
            return Err("an ACL needs a user, the name of its resource, and at least one operation".into());
        }
        for operation in &entry.operations {
            self.acls.insert(Acl {
                resource,
                pattern: if entry.prefixed { PatternKind::Prefixed } else { PatternKind::Literal },
                name: fill(name),
                principal: format!("{USER_PREFIX}{user}"),
                host: entry.host.clone().unwrap_or(ACL_WILDCARD.into()),
                operation: one_of(AclOperation::ALL, operation)?,
                allow: !entry.deny,
            });
        }
        Ok(())
    }

    fn add_quota(&mut self, entry: &QuotaEntry, fill: &dyn Fn(&str) -> String) -> Result<(), String> {
        let part = |name: &Option<String>| name.as_deref().map(|name| (name != DEFAULT_ENTITY).then(|| fill(name)));
        let entity = QuotaEntity { user: part(&entry.user), client_id: part(&entry.client_id) };
        let rates = [
            (QuotaKey::ProducerByteRate, &entry.producer_byte_rate),
            (QuotaKey::ConsumerByteRate, &entry.consumer_byte_rate),
        ];
        if entity.user.is_none() && entity.client_id.is_none() || rates.iter().all(|(_, rate)| rate.is_none()) {
            return Err("a quota needs a user or a client_id, and producer_byte_rate or consumer_byte_rate".into());
        }
        for (key, rate) in rates.into_iter().filter_map(|(key, rate)| Some((key, rate.as_ref()?))) {
            let rate = Some(size("quota", rate)?).filter(|rate| *rate > 0).ok_or("a quota must be above 0")?;
            once(&mut self.quotas, (entity.clone(), key), rate, format_args!("a quota"))?;
        }
        Ok(())
    }
}

/// Inserts a value, unless the key already has a different one. Several partners of one kind may name the same topic,
/// as long as their entries agree.
fn once<K: Ord, V: PartialEq>(
    all: &mut BTreeMap<K, V>,
    key: K,
    value: V,
    what: std::fmt::Arguments<'_>,
) -> Result<(), String> {
    if all.get(&key).is_some_and(|earlier| *earlier != value) {
        return Err(format!("{what} is in the file twice, with differences"));
    }
    all.insert(key, value);
    Ok(())
}

fn topic_name(name: String) -> Result<String, String> {
    match check_topic_name(&name) {
        Ok(()) => Ok(name),
        Err(_) if name.contains('{') => {
            Err(format!("{name:?}: only {PLACEHOLDER} is filled in, and only for a partner"))
        }
        Err(error) => Err(format!("{name:?}: {error}")),
    }
}

fn size(what: &str, text: &str) -> Result<u64, String> {
    parse_size(text).map_err(|remedy| format!("{what} {text:?}: {remedy}"))
}

/// Finds a variant by Kafka's name for it, ignoring case, underscores and hyphens.
fn one_of<T: Copy + Debug>(all: &[T], name: &str) -> Result<T, String> {
    let found = all.iter().find(|it| format!("{it:?}").eq_ignore_ascii_case(&name.replace(['_', '-'], "")));
    found.copied().ok_or_else(|| format!("{name:?} is not one of {all:?}"))
}
