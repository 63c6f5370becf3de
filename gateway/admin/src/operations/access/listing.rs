//! This module serves the routes for offers, requests and permissions between organisations.
//!
//! `/v1/access` serves `waybill access`, and `/v1/permissions/TOPIC?at=TIME&format=json` serves
//! `waybill audit --permissions`.

use crate::dispatch::query::{asks_for_json, is_json, pairs, time};
use crate::dispatch::{Call, Encoded, Format, Request};
use crate::partners::{describe, verb};
use crate::reply::{JSON, Refused, Reply, TEXT, json, text, typed};
use crate::terms::Promised;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use waybill_ledger::state_machine;
use waybill_ledger::state_machine::Unaccepted;
use waybill_node::ledgers::Ledgers;
use waybill_node::registry::forwarding;
use waybill_protocol::text::plain;
use waybill_receipts::audit;
use waybill_receipts::audit::PermissionQuery;
use waybill_tasks::spawn_blocking;
use waybill_types::OrgId;
use waybill_types::access::PartnerOperation;
use waybill_types::calendar::utc;
use waybill_types::columns::{Column, Columns};

/// Lists grants in both directions, offers and requests.
#[derive(Clone, Debug)]
pub struct ListAccess {
    /// Whether the node answers with a table or with JSON.
    pub format: Format,
}

impl Request for ListAccess {
    fn encode(&self) -> Encoded {
        Encoded::of::<Self>().query("format", self.format)
    }
}

/// Lists who could read and write topics, and when.
#[derive(Clone, Debug)]
pub struct ListPermissions {
    /// The only topic to list.
    pub topic: Option<String>,
    /// The only time to list, such as `2023-11-14T22:13:20Z`.
    pub at: Option<String>,
    /// Whether the node answers with a table or with JSON.
    pub format: Format,
}

impl Request for ListPermissions {
    fn encode(&self) -> Encoded {
        let request = Encoded::at_second_path_if::<Self>(self.topic.is_some()).parameters(&self.topic);
        request.query("format", self.format).optional("at", self.at.as_ref())
    }
}

#[derive(Serialize)]
struct Offer {
    owner: String,
    topics: String,
    description: String,
    /// Whether our organisation can already read or write one of the offered topics.
    allowed: bool,
    /// The only partner that may ask.
    #[serde(skip_serializing_if = "Option::is_none")]
    to: Option<String>,
}

#[derive(Serialize)]
struct AskedAccess {
    partner: String,
    owner: String,
    topics: String,
    access: &'static str,
    asked: String,
    purpose: String,
    declined: Option<String>,
    /// `files` or `records` if the topic is not offered. The purpose is then the asker's label for it.
    #[serde(skip_serializing_if = "Option::is_none")]
    content: Option<String>,
}

#[derive(Serialize)]
struct Listed {
    organisation: String,
    /// What partners have granted this organisation.
    granted: Vec<Granted>,
    /// This organisation's rules for partners, in words.
    rules: Vec<String>,
    /// The partners that do not accept topics which this organisation owns or writes to.
    unaccepted: Vec<UnacceptedGrants>,
    offers: Vec<Offer>,
    /// Unapproved requests from and to this organisation.
    requests: Vec<AskedAccess>,
    /// Partners' topics that this organisation's clients know by a name of their own.
    names: Vec<Name>,
    /// The names and prefixes that are kept for topics of its own.
    reserved: Vec<String>,
    /// This organisation's changes that are not yet in force everywhere.
    pending: Vec<Pending>,
    /// What invited partners get when they join.
    promised: Vec<Promised>,
}

/// How many topics a line of the table names.
const TOPICS_SHOWN: usize = 5;

#[derive(Serialize)]
struct Granted {
    /// The topic's full name, or the granted pattern while the owner has no matching topic.
    topic: String,
    access: &'static str,
    until: Option<String>,
    /// `accepted`, `unanswered`, `declined` or `no topic yet`.
    state: String,
}

fn granted(ledgers: &Ledgers) -> Vec<Granted> {
    let system = ledgers.system();
    let now_ms = ledgers.now_ms();
    let us = &ledgers.org;
    let mut all = Vec::new();
    for topic in system.topics().filter(|topic| topic.owner != *us) {
        let operations = [PartnerOperation::Read, PartnerOperation::Write];
        for operation in operations.into_iter().filter(|operation| topic.grants(us, *operation, now_ms)) {
            let unaccepted = system.unaccepted_grants(topic, operation, now_ms).find(|(org, _)| *org == us);
            all.push(Granted {
                topic: topic.full_name().to_string(),
                access: verb(operation),
                until: topic.end(us, operation).map(utc),
                state: unaccepted.map_or("accepted".into(), |(_, state)| state.to_string()),
            });
        }
    }
    for owner in system.roster().organisations().filter(|owner| *owner != us) {
        for rule in system.grants_of(owner) {
            let is_ours =
                rule.allow && rule.partner.as_ref() == Some(us) && rule.until_ms.is_none_or(|end_ms| now_ms < end_ms);
            if is_ours && system.topics_matching(owner, &rule.topics).next().is_none() {
                all.push(Granted {
                    topic: format!("{owner}.{}", rule.topics),
                    access: verb(rule.operation),
                    until: rule.until_ms.map(utc),
                    state: "no topic yet".into(),
                });
            }
        }
    }
    all.sort_by(|one, other| (&one.topic, one.access).cmp(&(&other.topic, other.access)));
    all
}

#[derive(Serialize)]
struct UnacceptedGrants {
    partner: String,
    state: Unaccepted,
    /// The full names of the topics.
    topics: BTreeSet<String>,
}

fn unaccepted(ledgers: &Ledgers) -> Vec<UnacceptedGrants> {
    let system = ledgers.system();
    let now_ms = ledgers.now_ms();
    let mut all = BTreeMap::<_, BTreeSet<String>>::new();
    for topic in system.topics().filter(|topic| topic.allows(&ledgers.org, PartnerOperation::Write, now_ms)) {
        let readers = system.unaccepted_grants(topic, PartnerOperation::Read, now_ms);
        let writers = system.unaccepted_grants(topic, PartnerOperation::Write, now_ms);
        for (partner, state) in readers.chain(writers.filter(|_| topic.owner == ledgers.org)) {
            all.entry((partner.to_string(), state)).or_default().insert(topic.full_name().to_string());
        }
    }
    all.into_iter().map(|((partner, state), topics)| UnacceptedGrants { partner, state, topics }).collect()
}

#[derive(Serialize)]
struct Pending {
    made: String,
    change: String,
    in_force_here: bool,
    /// Who has yet to apply the change: `the network`, or the organisations that write.
    waits_for: Vec<String>,
}

async fn pending(ledgers: &Ledgers) -> Vec<Pending> {
    let system = ledgers.system();
    let pending = forwarding::pending(&system);
    let asks = pending.iter().any(|it| it.is_forwarded);
    let writers = if asks { forwarding::uninformed(ledgers, &system).await } else { Default::default() };
    let writers: Vec<String> = writers.iter().map(ToString::to_string).collect();
    let unfinished = pending.into_iter().filter(|it| !it.is_forwarded || !writers.is_empty());
    let told = |it: forwarding::Pending| Pending {
        made: utc(it.time_ms),
        change: it.change,
        in_force_here: it.is_in_force_here,
        waits_for: if it.is_forwarded { writers.clone() } else { vec!["the network".into()] },
    };
    unfinished.map(told).collect()
}

#[derive(Serialize)]
struct Name {
    name: String,
    topic: String,
}

fn listed(ledgers: &Ledgers) -> Listed {
    let system = ledgers.system();
    let now_ms = ledgers.now_ms();
    let offers = system.offers_for(&ledgers.org).map(|state_machine::Offer { owner, topics, description, to }| Offer {
        to: to.map(OrgId::to_string),
        owner: owner.to_string(),
        topics: topics.to_string(),
        description: description.to_owned(),
        allowed: system.topics_matching(owner, topics).any(|topic| {
            let uses = |operation| topic.allows(&ledgers.org, operation, now_ms);
            uses(PartnerOperation::Read) || uses(PartnerOperation::Write)
        }),
    });
    let ours = system
        .access_requests()
        .filter(|(partner, request, _)| **partner == ledgers.org || request.owner == ledgers.org);
    let requests = ours.map(|(partner, request, made)| AskedAccess {
        partner: partner.to_string(),
        owner: request.owner.to_string(),
        topics: request.topics.to_string(),
        access: verb(request.operation),
        asked: utc(made.asked_ms),
        purpose: made.purpose.clone(),
        declined: made.declined.clone(),
        content: made.unoffered.map(|content| content.to_string()),
    });
    let (reserved, others): (Vec<_>, Vec<_>) =
        ledgers.organisation().names().into_iter().partition(|(_, target)| target.is_reserved_by(&ledgers.org));
    let names = others.into_iter().filter_map(|(name, target)| Some(Name { name, topic: target.topic()?.to_string() }));
    Listed {
        organisation: ledgers.org.to_string(),
        granted: Vec::new(),
        rules: Vec::new(),
        unaccepted: Vec::new(),
        offers: offers.collect(),
        requests: requests.collect(),
        names: names.collect(),
        reserved: reserved.into_iter().map(|(name, _)| name).collect(),
        pending: Vec::new(),
        promised: Vec::new(),
    }
}

/// Lists grants in both directions, offers and requests.
pub(in crate::operations) async fn tell(call: Call) -> Reply {
    let mut listed = listed(call.ledgers());
    if call.is_insider() {
        listed.rules = call.ledgers().system().grants_of(&call.ledgers().org).iter().map(describe).collect();
        listed.granted = granted(call.ledgers());
        listed.unaccepted = unaccepted(call.ledgers());
        listed.pending = pending(call.ledgers()).await;
        listed.promised = Promised::all(&call.broker);
    } else {
        // Local names are private to the organisation.
        listed.names.clear();
        listed.reserved.clear();
    }
    if asks_for_json(call.query()) { json(&listed) } else { text(as_text(&listed)) }
}

const GRANTED: Columns<4> = Columns([
    Column::left("GRANTED TO US", 32).close(),
    Column::left("TO", 6).close(),
    Column::left("STATE", 12).close(),
    Column::rest("UNTIL (UTC)"),
]);
const OFFERS: Columns<3> =
    Columns([Column::left("OFFERED", 32).close(), Column::left("ACCESS", 12).close(), Column::rest("DESCRIPTION")]);
const REQUESTS: Columns<5> = Columns([
    Column::left("ASKED BY", 20).close(),
    Column::left("TO", 6).close(),
    Column::left("TOPICS", 32).close(),
    Column::left("ON (UTC)", 24),
    Column::rest("PURPOSE"),
]);
const UNACCEPTED: Columns<3> =
    Columns([Column::left("NOT ACCEPTED BY", 20).close(), Column::left("STATE", 12).close(), Column::rest("TOPICS")]);
const NAMES: Columns<2> = Columns([Column::left("NAME", 32).close(), Column::rest("STANDS FOR")]);
const PENDING: Columns<4> = Columns([
    Column::left("PENDING SINCE (UTC)", 24),
    Column::left("AT OUR NODES", 14).close(),
    Column::left("WAITS FOR", 20).close(),
    Column::rest("CHANGE"),
]);

fn as_text(listed: &Listed) -> String {
    let Listed { organisation, granted, rules, unaccepted, offers, requests, names, reserved, pending, promised } =
        listed;
    let mut out = String::new();
    if !granted.is_empty() {
        let _ = writeln!(out, "{}", GRANTED.heading());
        for Granted { topic, access, until, state } in granted {
            let _ = writeln!(out, "{}", GRANTED.row([topic, access, state, &until.as_deref().unwrap_or("-")]));
        }
        out += "\n";
    }
    if offers.is_empty() {
        out += "nobody offers topics\n";
    } else {
        let _ = writeln!(out, "{}", OFFERS.heading());
    }
    for Offer { owner, topics, description, allowed, to } in offers {
        let to = to.as_ref().map(|to| format!(" (only to {to})")).unwrap_or_default();
        let state = match (owner == organisation, allowed) {
            (true, _) => "yours",
            (false, true) => "allowed",
            (false, false) => "ask for it",
        };
        let description = plain(description) + &to;
        let _ = writeln!(out, "{}", OFFERS.row([&format!("{owner}.{topics}"), &state, &description]));
    }
    if !requests.is_empty() {
        let _ = writeln!(out, "\n{}", REQUESTS.heading());
    }
    for AskedAccess { partner, owner, topics, access, asked, purpose, declined, content } in requests {
        let topics = format!("{owner}.{topics}");
        out += &REQUESTS.row([partner, access, &topics, asked, &plain(purpose)]);
        out.extend(content.iter().map(|content| format!(" (for {content})")));
        let _ = match declined {
            Some(reason) => writeln!(out, " (declined: {})", plain(reason)),
            None => writeln!(out),
        };
    }
    if !rules.is_empty() {
        let _ = writeln!(out, "\nRULES FOR PARTNERS\n{}", rules.join("\n"));
    }
    for Promised { partner, expires, terms } in promised {
        let _ = writeln!(out, "\nWHEN {partner} JOINS WITH ITS CODE, WHICH EXPIRES AT {expires}\n{}", terms.join("\n"));
    }
    if !unaccepted.is_empty() {
        let _ = writeln!(out, "\n{}", UNACCEPTED.heading());
    }
    for UnacceptedGrants { partner, state, topics } in unaccepted {
        let shown = Vec::from_iter(topics.iter().take(TOPICS_SHOWN).map(String::as_str)).join(", ");
        out += &UNACCEPTED.row([partner, state, &shown]);
        let _ = match topics.len().saturating_sub(TOPICS_SHOWN) {
            0 => writeln!(out),
            more => writeln!(out, " and {more} more: see --json"),
        };
    }
    if !names.is_empty() {
        let _ = writeln!(out, "\n{}", NAMES.heading());
    }
    for Name { name, topic } in names {
        let _ = writeln!(out, "{}", NAMES.row([name, topic]));
    }
    if !reserved.is_empty() {
        let _ = writeln!(out, "\nRESERVED NAMES\n{}", reserved.join("\n"));
    }
    if !pending.is_empty() {
        let _ = writeln!(out, "\n{}", PENDING.heading());
    }
    for Pending { made, change, in_force_here, waits_for } in pending {
        let here = if *in_force_here { "in force" } else { "not yet" };
        let _ = writeln!(out, "{}", PENDING.row([made, &here, &waits_for.join(", "), change]));
    }
    out
}

/// Reports who had permission to use topics, and when.
pub(in crate::operations) async fn permissions(call: Call) -> Reply {
    let mut asked = PermissionQuery { topic: call.topic()?, at_ms: None };
    let mut json = false;
    for (name, value) in pairs(call.query()) {
        let read = match name {
            "at" => time(name, &value).map(|at_ms| asked.at_ms = Some(at_ms)),
            "format" => is_json(&value).map(|is_json| json = is_json),
            _ => Err(format!("{name}: unknown parameter; use at and format")),
        };
        read.map_err(Refused::bad_request)?;
    }
    let global = call.ledgers().consensus.global().clone();
    let rows = spawn_blocking("http-request", move || audit::permissions(&global, &asked)).await??;
    let mut out = Vec::new();
    let (written, kind) = match json {
        true => (audit::write_json(rows.into_iter().map(Ok), &mut out), JSON),
        false => (audit::write_permissions_table(&rows, &mut out), TEXT),
    };
    written.map_err(Refused::internal)?;
    typed(kind, out)
}
