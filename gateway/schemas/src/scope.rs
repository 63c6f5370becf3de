//! Works out which schemas a request refers to.
//!
//! The ids, subjects and versions of different organisations collide, so a request must identify one registry:
//!
//! | the request has | it refers to |
//! |---|---|
//! | a context, `.acme` | acme's schemas, in all topics that the user may read |
//! | a subject such as `orders-value` | the schemas of the topic that the user's consumers call `orders` |
//! | neither | the schemas of the registry whose topics the organisation's clients use, if there is only one |

use crate::error::{Code, Error};
use crate::route::split_context;
use futures_util::stream::{self, StreamExt};
use std::sync::Arc;
use waybill_broker::access::Session;
use waybill_broker::broker::Broker;
use waybill_broker::schemas::{Listed, Schema, TopicSchemas};
use waybill_ledger::organisation::AclOperation;
use waybill_node::names::UnresolvedName;
use waybill_protocol::batch::{RecordPart, SchemaId};
use waybill_types::OrgId;

const TOPICS_AT_ONCE: usize = 32;
/// How much of a subject an error repeats.
const QUOTED_MAX: usize = 300;

/// One user's request.
pub struct Call {
    pub broker: Arc<Broker>,
    pub session: Session,
    /// The context that the URL names, if any.
    pub context: Option<String>,
}

/// The schemas that a request may refer to, as a list of topics and a filter.
pub struct Scope {
    topics: Vec<TopicSchemas>,
    filter: Filter,
}

enum Filter {
    All,
    /// The schemas that this part of the records, the key or the value, names.
    Part(RecordPart),
    /// The schemas that have this subject in the sender's registry.
    Subject(String),
}

/// A schema, and where it is.
#[derive(Clone)]
pub struct Found<'a> {
    pub topic: &'a TopicSchemas,
    pub listed: Arc<Listed>,
}

impl Call {
    /// The topics with schemas that the user may read, within the URL's context.
    pub fn all(&self) -> Scope {
        self.within(self.context.as_deref(), Filter::All)
    }

    /// Returns the scope in which to look for an id.
    pub async fn scope_of_id(&self, id: SchemaId, subject: Option<&str>) -> Result<Scope, Error> {
        let (context, subject) = self.split(subject.unwrap_or_default())?;
        let Some(context) = context else {
            return match self.topic_in(subject) {
                Some((name, _)) => self.of_topic(name, Filter::All).await,
                None if subject.is_empty() && matches!(id, SchemaId::Guid(_)) => Ok(self.of_guid(id).await),
                None => self.of_only_registry(subject).await,
            };
        };
        // The subject may name a topic of another registry, since the application may read another party's topic with
        // the same client.
        let is_foreign = self.topic_in(subject).is_some_and(|(name, _)| !self.is_served_by(name, context));
        let mut scope =
            self.within(Some(context), if is_foreign { Filter::Subject(subject.into()) } else { Filter::All });
        // Make the response use the same name for the subject's topic as the request does.
        if let Some(asked) = self.topic_in(subject).and_then(|(name, _)| self.session.visible_name(name))
            && let Some(listed) = scope.topics.iter_mut().find(|it| it.topic.topic.id == asked.topic.id)
        {
            listed.topic = asked;
        }
        Ok(scope)
    }

    /// Returns the scope in which to look for a subject's versions.
    pub async fn scope_of_subject(&self, given: &str) -> Result<Scope, Error> {
        let (context, subject) = self.split(given)?;
        // A subject that includes a context is a reference. It has its name from the sender's registry, so it is not
        // resolved to a topic.
        let topic = self.topic_in(subject).filter(|_| split_context(given).0.is_none());
        match (context, topic) {
            (None, Some((name, part))) => self.of_topic(name, Filter::Part(part)).await,
            (Some(context), Some((name, part))) if self.is_served_by(name, context) => {
                self.of_topic(name, Filter::Part(part)).await
            }
            (Some(context), _) => Ok(self.within(Some(context), Filter::Subject(subject.into()))),
            (None, None) if subject.is_empty() => Err(no_subject(given)),
            (None, None) => self.of_only_registry(subject).await,
        }
    }

    /// Reads a schema. The user's access is checked for each topic from which a schema's text is served.
    pub async fn read(&self, found: &Found<'_>) -> Result<Schema, Error> {
        self.session.topic(&found.topic.topic.name, AclOperation::Read)?;
        Ok(found.topic.read(&found.listed).await?)
    }

    fn split<'a>(&'a self, subject: &'a str) -> Result<(Option<&'a str>, &'a str), Error> {
        match (self.context.as_deref(), split_context(subject)) {
            (Some(of_url), (Some(own), _)) if of_url != own => Err(no_subject(subject)),
            (of_url, (own, name)) => Ok((own.or(of_url), name)),
        }
    }

    /// Returns the topic that a subject is named after, even if that topic was deleted or is no longer shared.
    fn topic_in<'a>(&self, subject: &'a str) -> Option<(&'a str, RecordPart)> {
        let parts = [("-key", RecordPart::Key), ("-value", RecordPart::Value)];
        let (name, part) = parts.into_iter().find_map(|(end, part)| Some((subject.strip_suffix(end)?, part)))?;
        let is_known = !matches!(self.session.names().find(name), Err(UnresolvedName::Unknown))
            || self.broker.ledgers.organisation().meaning(name).is_some();
        is_known.then_some((name, part))
    }

    fn is_served_by(&self, name: &str, context: &str) -> bool {
        let registry = self.session.names().find(name).ok().and_then(|it| self.broker.schemas.registry_of(&it.topic));
        registry.is_some_and(|registry| registry.as_str() == context)
    }

    async fn of_topic(&self, name: &str, filter: Filter) -> Result<Scope, Error> {
        let topic = self.session.topic(name, AclOperation::Read)?;
        // Bind the name as a Fetch does, so that no partner can change what it means.
        self.broker.naming.bind_names(std::iter::once(&*topic)).await;
        let message = || format!("the schemas of topic '{name}' do not travel: its owner has not set waybill.schemas");
        let topic = self.broker.schemas.of(topic).ok_or_else(|| Code::NoSubject.because(message()))?;
        Ok(Scope { topics: vec![topic], filter })
    }

    async fn of_only_registry(&self, subject: &str) -> Result<Scope, Error> {
        let registries = self.broker.schemas.registries().await;
        if registries.len() > 1 {
            return Err(Code::Ambiguous.because(
                "several organisations' registries serve topics here: send a topic's subject, such as orders-value, or put \
                 /contexts/.ORGANISATION after the registry's URL",
            ));
        }
        let filter = if subject.is_empty() { Filter::All } else { Filter::Subject(subject.into()) };
        Ok(self.within(Some(registries.first().map_or("", OrgId::as_str)), filter))
    }

    /// Returns the scope for a GUID: the topics in use if they have it, and otherwise all topics. The topics in use
    /// come first because a partner can give its schema any GUID.
    async fn of_guid(&self, id: SchemaId) -> Scope {
        let mut used = self.all();
        used.topics.retain(|it| self.broker.schemas.is_in_use(&it.topic.topic));
        let has_it = || used.listed().iter().any(|found| found.listed.has(id));
        let is_elsewhere = !has_it() && used.catch_up().await.is_empty() && !has_it();
        if is_elsewhere { self.all() } else { used }
    }

    fn within(&self, context: Option<&str>, filter: Filter) -> Scope {
        let topics = self.session.topics(AclOperation::Read).into_iter().filter_map(|it| self.broker.schemas.of(it));
        let topics = topics.filter(|topic| context.is_none_or(|context| topic.registry.as_str() == context));
        Scope { topics: topics.collect(), filter }
    }
}

impl Scope {
    /// Returns the schemas in this scope that this node has read so far. Within each topic, the oldest come first.
    pub fn listed(&self) -> Vec<Found<'_>> {
        let all =
            self.topics.iter().flat_map(|topic| topic.listed().into_iter().map(move |listed| Found { topic, listed }));
        let is_meant = |Found { listed, .. }: &Found<'_>| match &self.filter {
            Filter::All => true,
            Filter::Part(part) => listed.part == Some(*part),
            Filter::Subject(subject) => listed.subject == *subject,
        };
        all.filter(is_meant).collect()
    }

    /// Returns the topics that could not be read to their ends, each with the reason.
    pub async fn catch_up(&self) -> Vec<(&TopicSchemas, Error)> {
        let reading: Vec<_> = self.topics.iter().map(TopicSchemas::catch_up).collect();
        let outcomes: Vec<_> = stream::iter(reading).buffered(TOPICS_AT_ONCE).collect().await;
        self.topics.iter().zip(outcomes).filter_map(|(topic, outcome)| Some((topic, outcome.err()?.into()))).collect()
    }

    /// Catches up, and returns all schemas that fit. If there are none, fails with `missing`, or with the error of a
    /// topic that could not be read.
    pub async fn all(&self, fits: impl Fn(&Listed) -> bool, missing: Error) -> Result<Vec<Found<'_>>, Error> {
        let failed = self.catch_up().await;
        let found: Vec<_> = self.listed().into_iter().filter(|found| fits(&found.listed)).collect();
        // A topic that cannot be read only matters if it has a different registry, since only then can it have another
        // schema of that name.
        let matters = |topic: &TopicSchemas| found.first().is_none_or(|found| found.topic.registry != topic.registry);
        match failed.into_iter().find(|(topic, _)| matters(topic)) {
            Some((_, error)) => Err(error),
            None if found.is_empty() => Err(missing),
            None => Ok(found),
        }
    }

    /// Like `all`, for lookups whose result never changes once it exists. Those usually need no catching up.
    pub async fn known(&self, fits: impl Fn(&Listed) -> bool, missing: Error) -> Result<Vec<Found<'_>>, Error> {
        let found: Vec<_> = self.listed().into_iter().filter(|found| fits(&found.listed)).collect();
        let is_one_registry = self.topics.windows(2).all(|pair| pair[0].registry == pair[1].registry);
        if is_one_registry && !found.is_empty() { Ok(found) } else { self.all(fits, missing).await }
    }
}

/// Returns one of the found schemas if they are all the same schema, and fails as ambiguous otherwise.
pub fn the_one<'a, 'b>(found: &'b [Found<'a>], what: &str) -> Result<&'b Found<'a>, Error> {
    let same = |pair: &[Found<'_>]| {
        pair[0].listed.digest == pair[1].listed.digest && pair[0].topic.registry == pair[1].topic.registry
    };
    let one = found.last().filter(|_| found.windows(2).all(same));
    one.ok_or_else(|| {
        Code::Ambiguous.because(format!("several schemas were shared as {what}: ask by id, with a topic's subject"))
    })
}

pub fn no_subject(subject: &str) -> Error {
    Code::NoSubject.because(format!("Subject '{subject:.QUOTED_MAX$}' not found."))
}
