//! These commands ask a partner for a topic that it does not offer, and create and share such a topic.
//!
//! The partner chooses the topic's name, and must not thereby choose where our applications' records go. So one
//! approval is enough only for a name that means nothing here yet. Otherwise the operator must confirm a [`Sharing`],
//! which says what the partner would get.

use super::error::AccessError;
use super::{Asked, Proposal, grant, order, organisation};
use crate::dispatch::{Call, Encoded, Question, Request};
use crate::reply::Refused;
use crate::topics::Usage;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use waybill_broker::access::Session;
use waybill_broker::broker::Broker;
use waybill_broker::files::{FileError, Selection};
use waybill_kafka::api::direct::{self, AdminChange};
use waybill_ledger::full_name::FullName;
use waybill_ledger::state_machine::{CONTENT, LABEL_BYTES_MAX, Topic, can_be_asked_for};
use waybill_node::feeds::last_batch_ms;
use waybill_node::ledgers::Ledgers;
use waybill_node::policy::NewTopic;
use waybill_tasks::blocking;
use waybill_types::OrgId;
use waybill_types::access::{AccessRequest, AskAccess, PartnerOperation, TopicContent, TopicPattern};
use waybill_types::calendar::utc;
use waybill_types::digest::Hasher;
use waybill_types::entry::SystemChange;
use waybill_types::plural::{count, enumerated};

/// How many hexadecimal digits of its digest identify a plan. They guard against accidents.
const PLAN_DIGITS: usize = 16;
/// How many files a preview names.
const FILES_SHOWN: usize = 5;

/// Asks what an operator must confirm before a requested topic is shared. The answer is `None` if nothing.
#[derive(Clone, Debug)]
pub struct PreviewSharing {
    /// The partner that has asked.
    pub partner: OrgId,
    /// Our name for the requested topic.
    pub topic: String,
}

impl Request for PreviewSharing {
    fn encode(&self) -> Encoded {
        Encoded::of::<Self>().parameters([self.partner.as_str(), &self.topic])
    }
}

impl Question for PreviewSharing {
    type Answer = Option<Sharing>;
}

/// What approving a request would give away, beyond a new and empty topic.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Sharing {
    /// What the operator must know, in sentences.
    pub warnings: Vec<String>,
    /// Identifies the topic and its other readers. It stays the same while records arrive, so that a busy topic can be
    /// confirmed at all.
    pub plan: String,
}

pub(super) fn ask(ledgers: &Ledgers, topic: FullName, label: String, has_files: bool) -> Result<Proposal, AccessError> {
    let system = ledgers.system();
    let FullName { owner, name } = topic.clone();
    check_request(&owner, &name, &label).map_err(AccessError::InvalidRequest)?;
    if !system.rules().can_ask_for_unoffered() {
        return Err(AccessError::RulesTooOld);
    }
    if owner == ledgers.org {
        return Err(AccessError::AsksItself(owner));
    }
    if system.roster().part(&owner).is_none() {
        return Err(AccessError::NoPartner(owner));
    }
    if !system.may_ask_unoffered(&ledgers.org, &owner) {
        return Err(AccessError::NotItsInviter(owner));
    }
    let done = format!("{owner} has been asked to share {name}: `waybill access` shows the status of the request");
    let request = AccessRequest { owner, topics: TopicPattern::Literal(name), operation: PartnerOperation::Read };
    let ask = AskAccess { request, purpose: Some(label), unoffered: Some(TopicContent::files_if(has_files)) };
    Ok(Proposal { change: SystemChange::AskAccess(ask), done, rejected: AccessError::AskRejected(topic) })
}

/// Checks the topic's name and the label of a request, as the system ledger will. The error says what to change.
pub(in crate::operations) fn check_request(owner: &OrgId, name: &str, label: &str) -> Result<(), String> {
    if !can_be_asked_for(owner, name) {
        return Err(format!(
            "{name:?} cannot be asked for: name one topic, without `*`, and not one that begins with `__` or `{owner}.`"
        ));
    }
    if label.trim().is_empty() || label.len() > LABEL_BYTES_MAX {
        return Err(format!(
            "the request for {name} needs a label of at most {LABEL_BYTES_MAX} bytes, such as \"Invoices\""
        ));
    }
    Ok(())
}

/// Approves a request: creates the topic unless it exists, and grants it.
pub(super) async fn share(
    broker: &Arc<Broker>,
    session: &Session,
    asked: Asked,
    until: Option<String>,
    as_shown: Option<String>,
) -> Result<String, AccessError> {
    let ledgers = &broker.ledgers;
    let name = asked.topics.text().to_owned();
    let proposal =
        || grant(ledgers, asked.partner.clone(), asked.topics.clone(), PartnerOperation::Read, until.clone());
    // Nothing is created for a grant that would be refused.
    proposal()?;
    // The topic is looked up before the preview, so that one which appears later fails the creation below.
    let exists = ledgers.system().topic_of(&ledgers.org, &name).is_some();
    if let Some(sharing) = preview(broker, session, &asked).await?.filter(|it| Some(&it.plan) != as_shown.as_ref()) {
        return Err(AccessError::Unconfirmed(sharing));
    }
    let content = asked.unoffered.unwrap_or(TopicContent::Records);
    if !exists {
        // Reserving the name keeps the creation from binding it to a partner's topic of the same name.
        broker.naming.keep_name(&name).await.map_err(AccessError::NotOrdered)?;
        let settings =
            Vec::from_iter((content == TopicContent::Files).then(|| (CONTENT.to_owned(), content.to_string())));
        let created =
            direct::apply(broker, session, AdminChange::CreateTopic(NewTopic { settings, ..NewTopic::named(&name) }));
        created.await.map_err(AccessError::NotCreated)?;
    }
    let granted = order(ledgers, proposal()?).await?;
    Ok(if exists { granted } else { format!("created the topic {name} for {content}\n{granted}") })
}

/// Returns what an operator must confirm before `partner`'s request for a topic of ours is approved.
pub async fn preview_sharing(
    broker: &Arc<Broker>,
    session: &Session,
    partner: &str,
    topic: &str,
) -> Result<Option<Sharing>, AccessError> {
    let asked = Asked::find(&broker.ledgers, organisation(partner.to_owned())?, topic, PartnerOperation::Read)?;
    if asked.unoffered.is_some() { preview(broker, session, &asked).await } else { Ok(None) }
}

pub(in crate::operations) async fn tell(call: Call) -> Result<Option<Sharing>, Refused> {
    call.check_sees_private_topics()?;
    let [partner, topic] = [0, 1].map(|index| call.parameter(index).unwrap_or_default().to_owned());
    preview_sharing(&call.broker, &call.session, &partner, &topic).await.map_err(Refused::conflict)
}

async fn preview(broker: &Arc<Broker>, session: &Session, asked: &Asked) -> Result<Option<Sharing>, AccessError> {
    let ledgers = &broker.ledgers;
    let Asked { partner, topics, .. } = asked;
    let name = topics.text();
    let system = ledgers.system();
    let existing = system.topic_of(&ledgers.org, name).cloned();
    let mut warnings = match &existing {
        Some(topic) => describe_existing(broker, session, asked, topic).await,
        None => Vec::from_iter(describe_name(broker, partner, name)?),
    };

    let grants = system.after_queued().grants_of(&ledgers.org).into_iter();
    let covering =
        grants.filter(|grant| grant.allow && grant.topics.matches(name) && grant.partner.as_ref() != Some(partner));
    let others =
        BTreeSet::from_iter(covering.map(|grant| grant.partner.map_or("every partner".into(), |org| org.to_string())));
    if !others.is_empty() {
        warnings.push(format!("Your grants also give {} access to {name}.", enumerated(&others)));
    }
    let identity = format!("{partner} {name} {:?} {:?} {others:?}", asked.unoffered, existing.map(|topic| topic.id));
    let plan = format!("{:.PLAN_DIGITS$}", Hasher::digest(b"waybill-sharing", identity.as_bytes()).to_string());
    Ok((!warnings.is_empty()).then_some(Sharing { warnings, plan }))
}

/// Warns if our clients already use a name that no topic of ours has. Fails if the name stands for a partner's topic.
fn describe_name(broker: &Broker, partner: &OrgId, name: &str) -> Result<Option<String>, AccessError> {
    let Ledgers { org, .. } = &broker.ledgers;
    let meaning = broker.ledgers.organisation().meaning(name);
    if let Some(bound) = meaning.as_ref().and_then(|it| it.topic()).filter(|bound| bound.owner != *org) {
        return Err(AccessError::NameBound { name: name.to_owned(), topic: bound.clone() });
    }
    let is_used = meaning.is_some() || broker.naming.names().find(name).is_ok();
    let warning = format!(
        "The name {name} is already in use or reserved here. {partner} would get all that your applications write under it."
    );
    Ok(is_used.then_some(warning))
}

async fn describe_existing(broker: &Arc<Broker>, session: &Session, asked: &Asked, topic: &Arc<Topic>) -> Vec<String> {
    let Asked { partner, unoffered, .. } = asked;
    let name = &topic.name;
    let ledgers = broker.ledgers.clone();
    let measured = topic.clone();
    let (stored, last_ms) = blocking(move || {
        (Usage::of(&ledgers, measured.ledgers()).stored(), last_batch_ms(&ledgers.consensus, &measured))
    })
    .await;
    let last = match last_ms {
        Ok(Some(last_ms)) => format!("was last written at {}", utc(last_ms)),
        Ok(None) => "has nothing yet".to_owned(),
        Err(error) => format!("its ledger cannot be read ({error})"),
    };
    let held =
        if topic.has_files() { describe_files(broker, session, name).await } else { describe_records(broker, topic) };
    let mut warnings = vec![
        format!("The topic {name} exists already. It holds {held}, takes {stored}, and {last}."),
        format!("{partner} would get all of that, and all that is written there later."),
    ];
    let content = TopicContent::files_if(topic.has_files());
    let expected = unoffered.filter(|expected| *expected != content);
    warnings.extend(expected.map(|expected| format!("{partner} expects {expected}, but the topic carries {content}.")));
    warnings
}

fn describe_records(broker: &Broker, topic: &Topic) -> String {
    let replicas = topic.ledgers().filter_map(|ledger| broker.ledgers.consensus.replica(ledger));
    let offsets: i64 =
        replicas.map(|replica| replica.reader.log_end_offset() - replica.reader.log_start_offset()).sum();
    // Compaction and markers leave offsets without records.
    format!("up to {}", count(offsets.unsigned_abs(), "record"))
}

async fn describe_files(broker: &Arc<Broker>, session: &Session, name: &str) -> String {
    let newest = async {
        Ok::<_, FileError>(broker.files.shelf(session, name).await?.newest(Selection::default(), FILES_SHOWN).await)
    };
    match newest.await {
        Ok(newest) if newest.total == 0 => "no files".to_owned(),
        Ok(newest) => {
            let names = newest.files.iter().filter_map(|file| file.name.as_deref()).map(|name| format!("{name:?}"));
            format!("{} (newest: {})", count(newest.total, "file"), Vec::from_iter(names).join(", "))
        }
        Err(error) => format!("files that cannot be listed now ({error})"),
    }
}
