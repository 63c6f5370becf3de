//! Offers, requests and permissions between organisations: `/v1/access` for `waybill access`, and
//! `/v1/permissions/TOPIC?at=TIME&format=json` for `waybill audit --permissions`.

use super::audit::{is_json, pairs, time};
use super::{Answer, text, typed};
use crate::access::rules::{check_partner, replaced};
use crate::broker::Ledgers;
use crate::events;
use crate::text::plain;
use crate::topics::{INTERNAL, Topics};
use hyper::StatusCode;
use serde::{Deserialize, Serialize};
use std::fmt::Write;
use std::time::Duration;
use tokio::time::Instant;
use waybill_ledger::audit::{self, PermissionQuery};
use waybill_ledger::organisation::{Answer as Told, BindName, Command, NameChange, NameTarget, PartnerTopic};
use waybill_ledger::receipt::{parse_utc, utc};
use waybill_types::access::{
    AccessRequest, AlterAccess, AskAccess, DeclineAccess, OfferTopics, PartnerOperation, PartnerRule, TopicPattern,
};
use waybill_types::transaction::SystemChange;
use waybill_types::{OrgId, Outcome};

/// The route for offers and requests.
pub(super) const PATH: &str = "/v1/access";
const TIMEOUT: Duration = Duration::from_secs(20);

/// An operator's change. Topics are written as `orders`, `lab-*` for a prefix, or `*`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum AccessChange {
    /// Offer topics to partners.
    Offer {
        /// Our topics to offer.
        topics: String,
        /// A description of their content.
        description: String,
    },
    /// Withdraw an offer.
    Withdraw {
        /// As they were offered.
        topics: String,
    },
    /// Ask a partner for access.
    Ask {
        /// The topics' owner.
        owner: String,
        /// The requested topics.
        topics: String,
        /// Whether write access is meant, instead of read access.
        write: bool,
        /// What the access is needed for.
        purpose: String,
    },
    /// Allow what a partner has asked for.
    Approve {
        /// The partner that asked.
        partner: String,
        /// The requested topics.
        topics: String,
        /// Whether write access is meant, instead of read access.
        write: bool,
        /// When access expires, if ever: 2027-01-31, optionally with a time.
        until: Option<String>,
    },
    /// Decline what a partner has asked for.
    Decline {
        /// The partner that asked.
        partner: String,
        /// The requested topics.
        topics: String,
        /// Whether write access is meant, instead of read access.
        write: bool,
        /// The reason.
        reason: String,
    },
    /// Remove a name that is bound to a partner's topic.
    Free {
        /// The name that our clients use.
        name: String,
    },
    /// Give a partner's topic a local name.
    Name {
        /// The topic's owner.
        owner: String,
        /// Its owner's name for it.
        topic: String,
        /// The name that our clients are to use.
        name: String,
    },
}

#[derive(Serialize)]
struct Offer {
    owner: String,
    topics: String,
    description: String,
    /// Whether the organisation can read or write one of them now.
    allowed: bool,
}

#[derive(Serialize)]
struct Request {
    partner: String,
    owner: String,
    topics: String,
    access: &'static str,
    asked: String,
    purpose: String,
    declined: Option<String>,
}

#[derive(Serialize)]
struct Listed {
    organisation: String,
    offers: Vec<Offer>,
    /// Unapproved requests from and to this organisation.
    requests: Vec<Request>,
    /// Partners' topics that this organisation's clients know by a name of their own.
    names: Vec<Name>,
}

#[derive(Serialize)]
struct Name {
    name: String,
    topic: String,
}

fn word(operation: PartnerOperation) -> &'static str {
    match operation {
        PartnerOperation::Read => "read",
        PartnerOperation::Write => "write",
    }
}

fn listed(ledgers: &Ledgers) -> Listed {
    let (system, now_ms) = (ledgers.system(), ledgers.now_ms());
    let offers = system.offers().map(|(owner, topics, description)| Offer {
        owner: owner.to_string(),
        topics: topics.to_string(),
        description: description.to_owned(),
        allowed: system.topics().any(|topic| {
            let uses = |operation| topic.allows(&ledgers.org, operation, now_ms);
            let used = uses(PartnerOperation::Read) || uses(PartnerOperation::Write);
            topic.owner == *owner && topics.matches(&topic.name) && used
        }),
    });
    let ours = system
        .access_requests()
        .filter(|(partner, request, _)| **partner == ledgers.org || request.owner == ledgers.org);
    let requests = ours.map(|(partner, request, made)| Request {
        partner: partner.to_string(),
        owner: request.owner.to_string(),
        topics: request.topics.to_string(),
        access: word(request.operation),
        asked: utc(made.asked_ms),
        purpose: made.purpose.clone(),
        declined: made.declined.clone(),
    });
    let names = ledgers.organisation().names().into_iter().filter_map(|(name, meaning)| match meaning {
        NameTarget::Partner(topic) if topic.owner != ledgers.org => {
            Some(Name { name, topic: format!("{}.{}", topic.owner, topic.name) })
        }
        _ => None,
    });
    Listed {
        organisation: ledgers.org.to_string(),
        offers: offers.collect(),
        requests: requests.collect(),
        names: names.collect(),
    }
}

/// Lists offers and requests.
pub(super) fn tell(ledgers: &Ledgers, query: &str, is_local: bool) -> Answer {
    let mut listed = listed(ledgers);
    if !is_local {
        // Local names are private to the organisation.
        listed.names.clear();
    }
    if query.split('&').any(|part| part == "format=json") {
        let json = serde_json::to_string_pretty(&listed).unwrap_or_default() + "\n";
        return typed(StatusCode::OK, "application/json", json);
    }
    text(StatusCode::OK, table(&listed))
}

fn table(listed: &Listed) -> String {
    let Listed { organisation, offers, requests, names } = listed;
    let mut out = String::new();
    if offers.is_empty() {
        out += "nobody offers topics\n";
    } else {
        let _ = writeln!(out, "{:<32} {:<12} DESCRIPTION", "OFFERED", "ACCESS");
    }
    for Offer { owner, topics, description, allowed } in offers {
        let state = match (owner == organisation, allowed) {
            (true, _) => "yours",
            (false, true) => "allowed",
            (false, false) => "ask for it",
        };
        let _ = writeln!(out, "{:<32} {state:<12} {}", format!("{owner}.{topics}"), plain(description));
    }
    if !requests.is_empty() {
        let _ = writeln!(out, "\n{:<20} {:<6} {:<32} {:<24}  PURPOSE", "ASKED BY", "TO", "TOPICS", "ON (UTC)");
    }
    for Request { partner, owner, topics, access, asked, purpose, declined } in requests {
        let topics = format!("{owner}.{topics}");
        let _ = write!(out, "{partner:<20} {access:<6} {topics:<32} {asked:<24}  {}", plain(purpose));
        let _ = match declined {
            Some(reason) => writeln!(out, " (declined: {})", plain(reason)),
            None => writeln!(out),
        };
    }
    if !names.is_empty() {
        let _ = writeln!(out, "\n{:<32} STANDS FOR", "NAME");
    }
    for Name { name, topic } in names {
        let _ = writeln!(out, "{name:<32} {topic}");
    }
    out
}

fn organisation(name: &str) -> Result<OrgId, String> {
    OrgId::new(name).map_err(|error| format!("{name}: {error}"))
}

fn operation(write: bool) -> PartnerOperation {
    if write { PartnerOperation::Write } else { PartnerOperation::Read }
}

/// Applies an operator's change, and describes the result.
pub(crate) async fn apply(names: &Topics, change: AccessChange) -> Result<String, String> {
    let ledgers = &names.ledgers;
    // `waybill access` shows our topics as `acme.orders`.
    let pattern = |topics: &str| {
        let short = topics.strip_prefix(ledgers.org.as_str()).and_then(|rest| rest.strip_prefix('.'));
        let is_whole = ledgers.system().topic_of(&ledgers.org, topics).is_some();
        TopicPattern::from(short.filter(|_| !is_whole).unwrap_or(topics))
    };
    let (change, done, refused) = match change {
        AccessChange::Offer { .. } if !ledgers.trades => {
            return Err(format!("{} has no connector: it only witnesses, and owns no topics", ledgers.org));
        }
        AccessChange::Offer { topics, .. } if pattern(&topics).to_string() == events::topic::NAME => {
            return Err(format!("{topics} has the organisation's events, and cannot be shared"));
        }
        AccessChange::Offer { topics, description } => {
            let topics = pattern(&topics);
            (
                SystemChange::OfferTopics(OfferTopics { topics: topics.clone(), description: Some(description) }),
                format!("{}.{topics} is offered", ledgers.org),
                "the topic name is invalid, or there are too many offers".to_owned(),
            )
        }
        AccessChange::Withdraw { topics } => {
            let topics = pattern(&topics);
            (
                SystemChange::OfferTopics(OfferTopics { topics: topics.clone(), description: None }),
                format!("{}.{topics} is offered no longer; who has access keeps it", ledgers.org),
                format!("{topics} is not offered"),
            )
        }
        AccessChange::Ask { owner, .. } if owner == ledgers.org.as_str() => {
            return Err(format!(
                "this is a node of {owner} itself: name one of the organisation that asks, with --node"
            ));
        }
        AccessChange::Ask { owner, topics, write, purpose } => {
            let request = AccessRequest {
                owner: organisation(&owner)?,
                topics: TopicPattern::from(&*topics),
                operation: operation(write),
            };
            (
                SystemChange::AskAccess(AskAccess { request, purpose: Some(purpose) }),
                format!("{owner} has been asked: `waybill access` shows what comes of it"),
                format!("{owner} offers no such topics: `waybill access` lists what is offered"),
            )
        }
        AccessChange::Approve { partner, topics, write, until } => {
            let (asker, topics, operation) = (organisation(&partner)?, pattern(&topics), operation(write));
            let system = ledgers.system();
            let mut requests = system.access_requests();
            let is_asked = requests.any(|(partner, request, _)| {
                (partner, &request.owner, &request.topics, request.operation)
                    == (&asker, &ledgers.org, &topics, operation)
            });
            if !is_asked {
                return Err(format!(
                    "{partner} has not asked to {} {topics}: use `kafka-acls` to grant access without a request",
                    word(operation)
                ));
            }
            let until_ms = match until {
                Some(text) => {
                    Some(parse_utc(&text).ok_or_else(|| format!("{text} is not a time: write it like 2027-01-31"))?)
                }
                None => None,
            };
            if until_ms.is_some_and(|until| until <= ledgers.now_ms()) {
                return Err("that time has passed: the request stays open".into());
            }
            let rule = PartnerRule { topics, partner: Some(asker), operation, allow: true, until_ms };
            check_partner(ledgers, &rule).map_err(|failure| failure.reason.unwrap_or_default())?;
            let denied = system.partner_rules(&ledgers.org).into_iter().any(|other| {
                !other.allow
                    && other.operation == operation
                    && (other.partner.is_none() || other.partner == rule.partner)
                    && (other.topics.covers(&rule.topics) || rule.topics.covers(&other.topics))
            });
            let done = match denied {
                true => format!("{partner} is allowed it, but another rule still denies it: see `kafka-acls --list`"),
                false => format!("{partner} has access; `kafka-acls --list` shows it, and `--remove` ends it"),
            };
            let added = vec![rule];
            (
                SystemChange::AlterAccess(AlterAccess { removed: replaced(ledgers, &added), added }),
                done,
                "the system ledger refused it, probably because there are too many rules for partners: remove some with `kafka-acls`".to_owned(),
            )
        }
        AccessChange::Decline { partner, topics, write, reason } => {
            let (asker, topics, operation) = (organisation(&partner)?, pattern(&topics), operation(write));
            let refused = format!("{partner} has not asked to {} {topics}", word(operation));
            let decline = DeclineAccess { partner: asker, topics, operation, reason };
            (SystemChange::DeclineAccess(decline), format!("{partner} is told so"), refused)
        }
        AccessChange::Free { name } => {
            if ledgers.organisation().meaning(&name).is_none() {
                return Err(format!("{name} is not bound to a partner's topic"));
            }
            names.free_name(&name).await.map_err(|_| "the organisation's ledger does not answer")?;
            return Ok(format!("{name} is free"));
        }
        AccessChange::Name { owner, topic, name } => {
            return give_name(ledgers, organisation(&owner)?, topic, name).await;
        }
    };
    if !ledgers.system().rules().policies_can_change() {
        return Err("the network does not yet follow the rules that this needs: see `waybill network rules`".into());
    }
    let (deadline, before) = (Instant::now() + TIMEOUT, ledgers.consensus.global().system_version());
    let outcome = ledgers.order(change, deadline).await;
    if let Outcome::Rejected(_) = outcome.map_err(|failure| failure.reason.unwrap_or_default())? {
        return Err(refused);
    }
    // Wait, so that the next listing shows the change.
    let shows = || (ledgers.consensus.global().system_version() > before).then_some(());
    ledgers
        .wait_for(deadline, shows)
        .await
        .map_err(|_| "the change is ordered, but not yet visible on this node".to_owned())?;
    Ok(done)
}

async fn give_name(ledgers: &Ledgers, owner: OrgId, topic: String, name: String) -> Result<String, String> {
    let system = ledgers.system();
    if !system.rules().names_belong_to_organisations() {
        return Err("the network does not yet follow the rules that this needs: see `waybill network rules`".into());
    }
    if owner == ledgers.org {
        return Err(format!("{topic} is a topic of {owner}'s own, and has a name"));
    }
    let meant = name.split_once('.').and_then(|(owner, _)| OrgId::new(owner).ok());
    if meant.is_some_and(|meant| system.roster().part(&meant).is_some())
        || INTERNAL.contains(&name.as_str())
        || name == events::topic::NAME
    {
        return Err(format!("{name} means something already: choose a name without an organisation in front"));
    }
    if let Some(NameTarget::Partner(bound)) = ledgers.organisation().meaning(&name) {
        let (owner, topic) = (bound.owner, bound.name);
        return Err(format!("{name} stands for {owner}.{topic}: `waybill access free {name}` takes it away"));
    }
    if let Some(own) = system.colliding_topic(&ledgers.org, &name) {
        return Err(format!("{} has a topic {} of its own, which comes first", ledgers.org, own.name));
    }
    if system.topic_of(&owner, &topic).is_none_or(|topic| topic.parties().all(|party| *party != ledgers.org)) {
        return Err(format!("{owner} shares no topic {topic} with {}", ledgers.org));
    }
    let bind = BindName { name: name.clone(), topic: PartnerTopic { owner: owner.clone(), name: topic.clone() } };
    let changes = vec![NameChange::Free(name.clone()), NameChange::Bind(bind)];
    match ledgers.change_organisation(Command::AlterNames(changes)).await {
        Ok(Told::NamesAltered(_)) => Ok(format!("clients find {owner}.{topic} as {name}")),
        Ok(Told::Refused(refusal)) => Err(refusal.to_string()),
        _ => Err("the organisation's ledger does not answer".into()),
    }
}

/// Who could use topics, and when.
pub(super) async fn permissions(ledgers: &Ledgers, topic: Option<String>, query: &str) -> Answer {
    let mut asked = PermissionQuery { topic, at_ms: None };
    let mut json = false;
    for (name, value) in pairs(query) {
        let read = match name {
            "at" => time(name, &value).map(|at_ms| asked.at_ms = Some(at_ms)),
            "format" => is_json(&value).map(|is_json| json = is_json),
            _ => Err(format!("{name}: unknown parameter; use at and format")),
        };
        if let Err(reason) = read {
            return text(StatusCode::BAD_REQUEST, reason);
        }
    }
    let global = ledgers.consensus.global().clone();
    let told = tokio::task::spawn_blocking(move || audit::permissions(&global, &asked)).await;
    let rows = match told {
        Ok(Ok(rows)) => rows,
        Ok(Err(error)) => return text(StatusCode::NOT_FOUND, error.to_string()),
        Err(error) => return text(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
    };
    let mut out = Vec::new();
    let (written, kind) = match json {
        true => (audit::write_json(rows.into_iter().map(Ok), &mut out), "application/json"),
        false => (audit::write_permissions_table(&rows, &mut out), "text/plain; charset=utf-8"),
    };
    match written {
        Ok(_) => typed(StatusCode::OK, kind, out),
        Err(error) => text(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
    }
}
