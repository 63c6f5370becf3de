//! Queries nodes and runs commands, and parses their answers. Every field that a check relies on is required, so a
//! renamed field becomes a finding instead of an empty answer.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::{Node, Verdict};
use crate::files::Folder;
use crate::finding::{Finding, Kind};
use crate::history::{Log, Seen, name_at};

/// The status with which a node says that it has removed the evidence of an offset.
pub(super) const GONE: u16 = 410;

/// A node's audit of a topic, by partition and first offset.
#[derive(Default)]
pub(super) struct Audit(pub BTreeMap<(i32, i64), Row>);

/// What an audit says of one batch.
#[derive(Debug, Deserialize, PartialEq)]
pub(super) struct Row {
    pub partition: i32,
    pub first_offset: i64,
    pub last_offset: i64,
    pub sender: String,
    /// The levels that the batch has reached, by organisation.
    pub organisations: BTreeMap<String, BTreeMap<String, Level>>,
    /// All other fields, which only the comparison of audits looks at.
    #[serde(flatten)]
    rest: BTreeMap<String, Value>,
}

/// A level such as `received`.
#[derive(Debug, Deserialize, PartialEq)]
pub(super) struct Level {
    complete: bool,
    time_ms: u64,
    records: u32,
}

/// An entry of a topic's list of erasures.
#[derive(Deserialize)]
pub(super) struct ListedErasure {
    pub partition: i32,
    pub first: i64,
    pub copies: Vec<ErasureAnswer>,
}

/// What one organisation has said of its copies.
#[derive(Deserialize)]
pub(super) struct ErasureAnswer {
    pub organisation: String,
    pub copies: String,
}

/// A line of `waybill file ls`.
#[derive(Deserialize)]
pub(super) struct ListedFile {
    pub name: String,
    pub size: usize,
    pub received_by: Vec<String>,
}

/// One of an organisation's alerts.
#[derive(Debug, Deserialize)]
pub(super) struct Alert {
    pub kind: String,
    pub topic: Option<String>,
    #[serde(flatten)]
    pub rest: BTreeMap<String, Value>,
}

impl Alert {
    pub fn blames_somebody(&self) -> bool {
        self.rest.get("organisation").is_some_and(|organisation| !organisation.is_null())
    }
}

/// An organisation's topics and grants, as `waybill apply` sees them. Its lists are left out if they are empty, so the
/// topics that a check expects show whether the answer is understood.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Declaration {
    pub topic: Vec<DeclaredTopic>,
    pub partner: Vec<DeclaredPartner>,
}

#[derive(Debug, Deserialize)]
pub(super) struct DeclaredTopic {
    pub name: String,
    pub partitions: i32,
    #[serde(default)]
    pub settings: BTreeMap<String, String>,
}

#[derive(Deserialize)]
pub(super) struct DeclaredPartner {
    pub name: String,
    #[serde(default)]
    pub grant: Vec<DeclaredGrant>,
}

#[derive(Deserialize)]
pub(super) struct DeclaredGrant {
    pub topics: String,
}

#[derive(Deserialize)]
struct Current {
    declaration: Declaration,
}

#[derive(Deserialize)]
struct Verified {
    valid: bool,
    stories: Vec<Story>,
}

/// What a receipt proves of consecutive offsets of one batch.
#[derive(Debug, Deserialize)]
pub(super) struct Story {
    pub owner: String,
    pub topic: String,
    pub partition: i32,
    pub first_offset: i64,
    pub last_offset: i64,
    pub events: Vec<Event>,
    pub countersigned_by: Vec<Value>,
    pub content: Option<Content>,
}

/// A signed ledger entry in a receipt.
#[derive(Debug, Deserialize)]
pub(super) struct Event {
    pub level: String,
    pub organisation: String,
    pub details: Value,
}

/// The records that a story shows.
#[derive(Debug, Deserialize)]
pub(super) struct Content {
    pub rewritten: bool,
    pub records: Vec<ShownRecord>,
}

#[derive(Debug, Deserialize)]
pub(super) struct ShownRecord {
    pub offset: i64,
    pub value: Option<String>,
}

impl Audit {
    /// The row of a record's batch.
    pub fn row_of(&self, record: Seen) -> Option<&Row> {
        let (_, row) = self.0.range((record.partition, 0)..=(record.partition, record.offset)).next_back()?;
        row.offsets().contains(&record.offset).then_some(row)
    }
}

impl Row {
    pub fn offsets(&self) -> RangeInclusive<i64> {
        self.first_offset..=self.last_offset
    }

    /// Whether the whole batch has reached a level for an organisation.
    pub fn has(&self, level: &str, organisation: &str) -> bool {
        self.organisations.get(organisation).and_then(|levels| levels.get(level)).is_some_and(|level| level.complete)
    }
}

impl Story {
    pub fn offsets(&self) -> RangeInclusive<i64> {
        self.first_offset..=self.last_offset
    }

    pub fn has(&self, level: &str, organisation: &str) -> bool {
        self.events.iter().any(|event| event.level == level && event.organisation == organisation)
    }

    pub fn covers(&self, record: Seen) -> bool {
        self.partition == record.partition && self.offsets().contains(&record.offset)
    }

    /// The commitment under which its batch was sent, which all stories of that batch share.
    pub fn batch(&self) -> Option<&Value> {
        self.events.iter().find(|event| event.level == "sent")?.details.get("commitment")
    }
}

impl Alert {
    /// Whether it names this topic, with or without its owner.
    pub fn is_about(&self, log: &Log) -> bool {
        self.topic.as_ref().is_some_and(|topic| topic.rsplit('.').next() == Some(log.topic.name))
    }
}

impl Verdict<'_> {
    /// The body of a page that a node must serve.
    pub(super) fn page(&mut self, node: Node, path: &str) -> Result<String, Finding> {
        match self.network.get(node.name, path) {
            Some((200, body)) => Ok(body),
            answer => Err(Kind::Unanswered.at(format!("{path} at {}: {answer:?}", node.name))),
        }
    }

    /// A node's audit of a topic, which has every acknowledged record. Under `evidence.retention` it may lack those
    /// that have expired, but only where the node says that it has removed them.
    pub(super) fn audit(&mut self, node: Node, log: &Log) -> Result<Audit, Finding> {
        let audit = self.partial_audit(node, log)?;
        let name = log.name_at(node.organisation);
        for partition in 0..log.partitions {
            let is_missing = |record: &Seen| record.partition == partition && audit.row_of(*record).is_none();
            let Some(last) = log.acknowledged().filter(is_missing).last() else { continue };
            let is_removed = self.setup.forgets_evidence && log.may_expire(last.number) && {
                let receipt = self.network.get(node.name, &format!("/v1/receipts/{name}/{partition}/{}", last.offset));
                matches!(receipt, Some((GONE, _)))
            };
            if !is_removed {
                return Err(Kind::Unaudited.at(format!("the audit of {name} at {} lacks {last:?}", node.name)));
            }
        }
        Ok(audit)
    }

    /// Whatever a node has of a topic's audit. It can show that a signature exists, and never that none is due.
    pub(super) fn partial_audit(&mut self, node: Node, log: &Log) -> Result<Audit, Finding> {
        let path = format!("/v1/audit/{}?format=json", log.name_at(node.organisation));
        let rows: Vec<Row> = parse_lines(&self.page(node, &path)?, node, &path)?;
        Ok(Audit(rows.into_iter().map(|row| ((row.partition, row.first_offset), row)).collect()))
    }

    pub(super) fn erasures(&mut self, log: &Log) -> Result<Vec<ListedErasure>, Finding> {
        let node = self.setup.first_node_of(log.owner);
        let path = format!("/v1/erasures/{}?format=json", log.topic.name);
        parse(&self.page(node, &path)?, node, &path)
    }

    pub(super) fn alerts(&mut self, node: Node) -> Result<Vec<Alert>, Finding> {
        let path = "/v1/alerts?format=json";
        parse_lines(&self.page(node, path)?, node, path)
    }

    pub(super) fn declaration(&mut self, node: Node) -> Result<Declaration, Finding> {
        let path = "/v1/declaration";
        parse::<Current>(&self.page(node, path)?, node, path).map(|current| current.declaration)
    }

    pub(super) fn files(&mut self, node: Node, folder: &Folder) -> Result<Vec<ListedFile>, Finding> {
        let words = format!("file ls {} --json --retry-for 10", name_at(node.organisation, folder.owner, folder.topic));
        let listed = self.network.waybill(Some(node.name), &words);
        let listed = listed.map_err(|said| Kind::Unanswered.at(format!("{words} at {}: {said}", node.name)))?;
        parse_lines(&listed, node, &words)
    }

    /// The stories of a receipt that verifies offline. It has at least one.
    pub(super) fn verify(&mut self, file: &str) -> Result<Vec<Story>, Finding> {
        let said = self.network.waybill(None, &format!("receipt verify {file} --genesis genesis.json --json"));
        let parsed = said.and_then(|json| serde_json::from_str(&json).map_err(|error| error.to_string()));
        match parsed {
            Ok(Verified { valid: true, stories }) if !stories.is_empty() => Ok(stories),
            Ok(_) => Err(Kind::Unproved.at(format!("{file} proves nothing"))),
            Err(said) => Err(Kind::Unproved.at(format!("{file} does not verify: {:?}", said.lines().last()))),
        }
    }
}

fn parse<T: DeserializeOwned>(json: &str, node: Node, request: &str) -> Result<T, Finding> {
    let unparsable = |error| Kind::Unanswered.at(format!("{request} at {}: {error} in {json:.200}", node.name));
    serde_json::from_str(json).map_err(unparsable)
}

fn parse_lines<T: DeserializeOwned>(text: &str, node: Node, request: &str) -> Result<Vec<T>, Finding> {
    text.lines().map(|line| parse(line, node, request)).collect()
}
