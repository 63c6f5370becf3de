//! This module serves the routes behind `waybill audit`.
//!
//! - `/v1/audit/TOPIC?partition=P&from=O&to=O&since=T&until=T&organisation=O&group=G&format=json` lists a topic's
//!   deliveries.
//! - `/v1/audit?since=T&until=T&organisation=O&group=G&format=json` lists the deliveries of all topics on this node.
//! - `/v1/evidence` and `/v1/evidence/TOPIC?partition=P&format=json` list replicas caught signing conflicting messages.

use crate::dispatch::query::{is_json, number, pairs, time};
use crate::dispatch::{Call, Encoded, Format, Request};
use crate::missing_evidence::MissingEvidence;
use crate::reply::{JSON, Refused, Reply, TEXT, check_not_withheld, typed};
use axum::body::Body;
use bytes::Bytes;
use futures_util::stream;
use std::io::{self, Write};
use tokio::sync::mpsc;
use waybill_ledger::global::GlobalLedger;
use waybill_ledger::organisation::{AclOperation, CommittedOffset};
use waybill_node::ledgers::Ledgers;
use waybill_receipts::audit;
use waybill_receipts::audit::{AuditError, EvidenceQuery, Query};
use waybill_tasks::{block_on, spawn_blocking};
use waybill_types::LedgerId;

const CHUNK_BYTES: usize = 32 << 10;
/// The number of chunks that may queue up for a slow reader.
const CHUNKS_WAITING: usize = 8;

/// Lists who has sent each batch, and who has received it or was refused.
#[derive(Clone, Debug)]
pub struct ListDeliveries {
    /// The only topic to list.
    pub topic: Option<String>,
    /// The only partition to list. It needs a topic.
    pub partition: Option<u32>,
    /// The first offset. It needs a topic.
    pub from: Option<u64>,
    /// The last offset. It needs a topic.
    pub to: Option<u64>,
    /// The earliest time of sending, such as `2023-11-14T22:13:20Z`.
    pub since: Option<String>,
    /// The latest time of sending.
    pub until: Option<String>,
    /// Lists only batches that this organisation has sent or received, or was refused.
    pub organisation: Option<String>,
    /// Lists only batches that this consumer group has committed past.
    pub group: Option<String>,
    /// Whether the node answers with a table or with JSON.
    pub format: Format,
}

impl Request for ListDeliveries {
    fn encode(&self) -> Encoded {
        let request = Encoded::at_second_path_if::<Self>(self.topic.is_some()).parameters(&self.topic);
        request
            .query("format", self.format)
            .optional("partition", self.partition)
            .optional("from", self.from)
            .optional("to", self.to)
            .optional("since", self.since.as_ref())
            .optional("until", self.until.as_ref())
            .optional("organisation", self.organisation.as_ref())
            .optional("group", self.group.as_ref())
    }
}

/// Lists the replicas that are proved to have signed conflicting messages.
#[derive(Clone, Debug)]
pub struct ListEvidence {
    /// The only topic to list.
    pub topic: Option<String>,
    /// The only partition to list. It needs a topic.
    pub partition: Option<u32>,
    /// Whether the node answers with a table or with JSON.
    pub format: Format,
}

impl Request for ListEvidence {
    fn encode(&self) -> Encoded {
        let request = Encoded::at_second_path_if::<Self>(self.topic.is_some()).parameters(&self.topic);
        request.query("format", self.format).optional("partition", self.partition)
    }
}

/// A parsed query, and the format of its response.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Asked {
    what: What,
    /// Restricts the audit to batches that this consumer group of ours has committed past. No shared ledger has the
    /// group's name, so it is looked up on the organisation's ledger.
    group: Option<String>,
    json: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum What {
    Deliveries(Query),
    Evidence(EvidenceQuery),
}

impl Asked {
    /// Parses a query for deliveries, of all topics if none is named.
    fn deliveries(topic: Option<&str>, query: &str) -> Result<Self, String> {
        let mut json = false;
        let mut partition = None;
        let mut group = None;
        let mut organisation = None;
        let (mut from, mut to) = (0, i64::MAX);
        let (mut since, mut until) = (0, u64::MAX);
        for (name, value) in pairs(query) {
            match name {
                "partition" | "from" | "to" if topic.is_none() => {
                    return Err(format!("{name}: this parameter needs a topic"));
                }
                "partition" => partition = Some(number(name, &value)?),
                "from" => from = number(name, &value)?,
                "to" => to = number(name, &value)?,
                "since" => since = time(name, &value)?,
                "until" => until = time(name, &value)?,
                "organisation" => organisation = Some(value.into_owned()),
                "group" => group = Some(value.into_owned()),
                "format" => json = is_json(&value)?,
                _ => {
                    let known = "partition, from, to, since, until, organisation, group and format";
                    return Err(format!("{name}: unknown parameter; use {known}"));
                }
            }
        }
        if from > to || since > until {
            return Err("the offsets or the period end before they begin".into());
        }
        let offsets = from..=to;
        let sent_ms = since..=until;
        let query = Query { topic: topic.map(str::to_owned), partition, offsets, sent_ms, organisation, passed: None };
        Ok(Asked { what: What::Deliveries(query), group, json })
    }

    /// Parses a query for evidence, of all ledgers if no topic is named.
    fn evidence(topic: Option<&str>, query: &str) -> Result<Self, String> {
        let mut json = false;
        let mut partition = None;
        for (name, value) in pairs(query) {
            match name {
                "partition" if topic.is_some() => partition = Some(number(name, &value)?),
                "format" => json = is_json(&value)?,
                _ => return Err(format!("{name}: unknown parameter; use format and, with a topic, partition")),
            }
        }
        let query = EvidenceQuery { topic: topic.map(str::to_owned), partition };
        Ok(Asked { what: What::Evidence(query), group: None, json })
    }

    /// Looks up the committed offsets of the requested group.
    fn look_up_group(&mut self, ledgers: &Ledgers) -> Result<(), String> {
        let (What::Deliveries(query), Some(group)) = (&mut self.what, &self.group) else { return Ok(()) };
        let committed = ledgers.organisation().committed_all(group);
        if committed.is_empty() {
            return Err(format!(
                "{} has no consumer group {group} that has committed: ask a node of its organisation",
                ledgers.org
            ));
        }
        let next = |(topic, partition, committed): (_, _, CommittedOffset)| {
            (LedgerId::new(topic, partition), committed.offset)
        };
        query.passed = Some(committed.into_iter().map(next).collect());
        Ok(())
    }

    /// Refuses a misspelt organisation, which would match nothing.
    fn check_organisation(&self, ledgers: &Ledgers) -> Result<(), String> {
        let What::Deliveries(Query { organisation: Some(name), .. }) = &self.what else { return Ok(()) };
        let is_known = ledgers.system().roster().organisations_ever().any(|org| org.as_str() == name);
        if is_known { Ok(()) } else { Err(format!("{name} has never been in the network")) }
    }

    /// The requested topic and partition, if the query names them.
    fn place(&self) -> (Option<&str>, Option<u32>) {
        match &self.what {
            What::Deliveries(query) => (query.topic.as_deref(), query.partition),
            What::Evidence(query) => (query.topic.as_deref(), query.partition),
        }
    }

    /// Validates the query, and returns whether a cut has removed some of the rows that it asks for.
    fn check(&self, global: &GlobalLedger) -> Result<bool, AuditError> {
        match &self.what {
            What::Deliveries(query) => audit::query(global, query).map(|rows| rows.is_cut()),
            What::Evidence(query) => audit::evidence(global, query).map(|_| false),
        }
    }

    fn write(&self, global: &GlobalLedger, out: &mut dyn Write) -> io::Result<u64> {
        let failed = io::Error::other::<AuditError>;
        match &self.what {
            What::Deliveries(query) => {
                let rows = audit::query(global, query).map_err(failed)?;
                if self.json { audit::write_json(rows, out) } else { audit::write_table(rows, out) }
            }
            What::Evidence(query) => {
                let rows = audit::evidence(global, query).map_err(failed)?;
                if self.json { audit::write_json(rows, out) } else { audit::write_evidence_table(rows, out) }
            }
        }
    }
}

pub(super) async fn deliveries(call: Call) -> Reply {
    let asked = Asked::deliveries(call.topic()?.as_deref(), call.query()).map_err(Refused::bad_request)?;
    if let Some(group) = &asked.group {
        call.session.known_group(group, AclOperation::Describe).map_err(Refused::denied)?;
    }
    rows(call.ledgers(), asked).await
}

pub(super) async fn evidence(call: Call) -> Reply {
    let asked = Asked::evidence(call.topic()?.as_deref(), call.query());
    rows(call.ledgers(), asked.map_err(Refused::bad_request)?).await
}

/// Streams the rows as they are read, in bounded memory.
async fn rows(ledgers: &Ledgers, mut asked: Asked) -> Reply {
    asked.look_up_group(ledgers).map_err(Refused::not_found)?;
    asked.check_organisation(ledgers).map_err(Refused::not_found)?;
    if let (Some(topic), partition) = asked.place() {
        check_not_withheld(ledgers, topic, partition)?;
    }
    let global = ledgers.consensus.global().clone();
    let (chunks, mut sent) = mpsc::channel(CHUNKS_WAITING);
    // Validate the query before sending the first row.
    let checked = {
        let global = global.clone();
        let asked = asked.clone();
        spawn_blocking("http-request", move || asked.check(&global))
    };
    // A table says so in its last line, for which JSON has no place.
    let cut = (checked.await?? && asked.json).then(|| audit::IS_CUT.to_owned());
    let content_type = if asked.json { JSON } else { TEXT };
    spawn_blocking("http-request", move || {
        let mut out = io::BufWriter::with_capacity(CHUNK_BYTES, Chunks(chunks.clone()));
        let written = asked.write(&global, &mut out);
        if let Err(error) = written.and_then(|_| out.flush()) {
            // Abort the response, so that the reader notices. The send fails if the reader has already gone.
            let _ = block_on(chunks.send(Err(error)));
        }
    });
    let response = typed(content_type, Body::from_stream(stream::poll_fn(move |context| sent.poll_recv(context))));
    Ok(MissingEvidence(Vec::from_iter(cut)).attach(response?))
}

struct Chunks(mpsc::Sender<io::Result<Bytes>>);

impl Write for Chunks {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let chunk = Bytes::copy_from_slice(bytes);
        block_on(self.0.send(Ok(chunk))).map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(bytes.len())
    }
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_question_says_what_it_asks_and_nothing_else() {
        let whole = Query::topic("orders");
        let deliveries = |query: &str| Asked::deliveries(Some("orders"), query);
        let asked = |query, json| Ok(Asked { what: What::Deliveries(query), group: None, json });
        assert_eq!(deliveries(""), asked(whole.clone(), false));
        let narrowed = Query { partition: Some(3), offsets: 5..=7, ..whole.clone() };
        assert_eq!(deliveries("partition=3&from=5&to=7&format=json"), asked(narrowed, true));
        let narrowed = Query { sent_ms: 1_000..=u64::MAX, organisation: Some("acme".into()), ..whole };
        assert_eq!(deliveries("since=1970-01-01T00:00:01Z&organisation=acme"), asked(narrowed, false));
        let everywhere = Query { organisation: Some("acme".into()), ..Query::everything() };
        assert_eq!(Asked::deliveries(None, "organisation=acme&format=json"), asked(everywhere, true));
        assert_eq!(Asked::deliveries(None, "from=3"), Err("from: this parameter needs a topic".into()));
        assert_eq!(deliveries("group=a%26b%20c").map(|asked| asked.group), Ok(Some("a&b c".into())));
        for bad in ["partition=x", "partition=-1", "from=", "to=1.5", "since=today", "format=xml", "offset=3", "json"] {
            assert!(deliveries(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn evidence_is_asked_of_every_ledger_or_of_a_topic_and_its_partitions() {
        let asked = |topic: Option<&str>, partition, json| {
            let query = EvidenceQuery { topic: topic.map(Into::into), partition };
            Ok(Asked { what: What::Evidence(query), group: None, json })
        };
        assert_eq!(Asked::evidence(None, "format=json"), asked(None, None, true));
        assert_eq!(Asked::evidence(Some("orders"), "partition=1&format=table"), asked(Some("orders"), Some(1), false));
        assert!(Asked::evidence(None, "partition=1").is_err(), "of which topic?");
        assert!(Asked::evidence(Some("orders"), "from=1").is_err(), "votes have no offsets");
    }
}
