//! A statement lists what an organisation and one partner have sent each other in a month.
//!
//! It is built only from this node's ledgers and its own copies of files' manifests, so it works without the partner,
//! without a grant, and after the topic is deleted. It is meant to be handed to the partner, and so names no other
//! organisation's batches or deliveries.
//!
//! | module | holds |
//! |---|---|
//! | `lines` | which batches belong in a statement, and what has become of each |
//! | `summary` | the totals, and what is missing |
//! | `month`, [`csv`] | the statement's period, and its table |

pub mod csv;
mod lines;
mod month;
mod summary;

pub use month::Month;

use crate::receipt::{ExportError, Selection, export_bundle};
use lines::{Access, Line, Lines};
use std::collections::{BTreeMap, BTreeSet};
use summary::Summary;
use waybill_ledger::evidence::SourceError;
use waybill_ledger::global::GlobalLedger;
use waybill_ledger::manifest::Manifest;
use waybill_ledger::partition::Reader;
use waybill_ledger::state_machine::Topic;
use waybill_types::plural::count;
use waybill_types::{LedgerId, Offset, OrgId, TopicId};

/// The name of the file with the totals and what is missing. It is written last.
pub const SUMMARY_FILE: &str = "statement.txt";
/// The name of the genesis file against which the statement's receipts verify.
pub const GENESIS_FILE: &str = "genesis.json";
/// The words with which the summary begins a note on files whose names are missing.
pub const NO_NAME: &str = "no name for";
/// The name of the table. Its first piece is the header, and each further piece consists of whole rows.
pub const TABLE_FILE: &str = "statement.csv";
/// The name of a second table with the same rows, in everyday words. Its pieces are like those of the first.
pub const PLAIN_TABLE_FILE: &str = "documents.csv";
/// The maximum number of batches in one receipt, which is held in memory until it is complete.
const BATCHES_PER_RECEIPT: usize = 10_000;
/// How much of a topic's name goes into a file's name, which file systems limit to 255 bytes.
const NAME_CHARS_MAX: usize = 100;

/// The two organisations and the month that a statement covers.
#[derive(Clone, Debug)]
pub struct Query {
    /// This node's organisation.
    pub org: OrgId,
    /// The partner that the statement is about.
    pub partner: OrgId,
    /// A batch belongs to the month in which it was sent, by its ledger's time.
    pub month: Month,
    /// The current time, in milliseconds since 1970.
    pub now_ms: u64,
    /// Set if the statement is for a user who may not see every topic.
    pub restriction: Option<Restriction>,
    /// Whether the statement also has the [`PLAIN_TABLE_FILE`].
    pub has_plain_table: bool,
}

/// Limits a statement to what one user may see. Its summary says so.
#[derive(Clone, Debug)]
pub struct Restriction {
    /// The user's name.
    pub user: String,
    /// The only topics that the statement covers.
    pub topics: BTreeSet<TopicId>,
}

/// Which way a batch went, as our organisation sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
pub enum Direction {
    /// From us.
    #[display("sent")]
    Sent,
    /// To us.
    #[display("received")]
    Received,
}

impl Direction {
    /// The beginning of a receipt's file name, such as `sent-acme.orders-p0`. It is safe in a path.
    pub fn file_stem(self, topic: &Topic, partition: u32) -> String {
        let safe = |letter: char| if letter.is_ascii_alphanumeric() || ".-".contains(letter) { letter } else { '_' };
        let name: String = topic.name.chars().take(NAME_CHARS_MAX).map(safe).collect();
        format!("{self}-{}.{name}-p{partition}", topic.owner)
    }
}

/// A sink for a statement's files. It takes a file's name, which is never a path, and that file's next bytes.
pub type Files<'a> = &'a mut dyn FnMut(&str, Vec<u8>) -> Result<(), SourceError>;

/// A source of files' names. It takes a topic and the ascending offsets of some manifests, and returns those that the
/// organisation still has, or else the reason why it cannot show any.
pub type Manifests<'a> = &'a dyn Fn(&Topic, &[Offset]) -> Result<BTreeMap<Offset, Manifest>, String>;

/// What a node knows of a ledger besides its copy in the global ledger.
pub struct Local {
    /// The node's replica of the ledger, if any. It may have batches that are not certified yet.
    pub replica: Option<Reader>,
    /// Whether the node still lacks blocks that another of the organisation's nodes has.
    pub is_behind: bool,
}

/// Writes the files of a statement.
pub fn write(
    global: &GlobalLedger,
    query: &Query,
    local_of: &dyn Fn(LedgerId) -> Local,
    manifests: Manifests<'_>,
    files: Files<'_>,
) -> Result<(), SourceError> {
    files(TABLE_FILE, csv::header(&Line::COLUMNS).into())?;
    if query.has_plain_table {
        files(PLAIN_TABLE_FILE, csv::header(&Line::PLAIN_COLUMNS).into())?;
    }
    let access = Access::of(global, query)?;
    let system = global.system();
    let ids = system.topics().map(|topic| topic.id).chain(system.deleted_since(None));
    let mut topics = Vec::new();
    for id in ids.filter(|id| query.restriction.as_ref().is_none_or(|only| only.topics.contains(id))) {
        global.check_readable(id)?;
        topics.extend(global.topic_by_id(id));
    }
    topics.retain(|known| !known.topic.is_at_home() && access.had_both(&known.topic));
    topics.sort_by_key(|known| (known.topic.owner.clone(), known.topic.name.clone(), known.topic.created_ms));

    let mut writer = Writer { global, query, manifests, files, summary: Summary::new(query), receipts: 0 };
    for topic in topics.iter().map(|known| &known.topic) {
        for ledger in topic.ledgers() {
            let lines = Lines { global, query, access: &access, topic, ledger };
            let mut sent = Vec::new();
            let mut received = Vec::new();
            let mut add = |line: Line| {
                let waiting = if line.direction == Direction::Sent { &mut sent } else { &mut received };
                waiting.push(line);
                if waiting.len() < BATCHES_PER_RECEIPT { Ok(()) } else { writer.flush(topic, ledger, waiting) }
            };
            let local = local_of(ledger);
            let end = lines.certified(&mut add)?;
            local.replica.iter().try_for_each(|reader| lines.uncertified(reader, end, &mut add))?;
            writer.flush(topic, ledger, &mut sent)?;
            writer.flush(topic, ledger, &mut received)?;
            for gap in lines.gaps(&local)? {
                writer.summary.note(topic, ledger.partition, &gap);
            }
        }
    }
    let text = writer.summary.to_string();
    (writer.files)(SUMMARY_FILE, text.into())
}

struct Writer<'a> {
    global: &'a GlobalLedger,
    query: &'a Query,
    manifests: Manifests<'a>,
    files: Files<'a>,
    summary: Summary<'a>,
    receipts: usize,
}

impl Writer<'_> {
    /// Writes the receipt and the rows of these lines, which have one direction.
    fn flush(&mut self, topic: &Topic, ledger: LedgerId, lines: &mut Vec<Line>) -> Result<(), SourceError> {
        let receipt = self.receipt(topic, ledger, lines)?.unwrap_or_default();
        let manifests = self.manifests_of(topic, ledger, lines);
        if self.query.has_plain_table && !lines.is_empty() {
            let plain = lines.iter().map(|line| line.plain_row(topic, manifests.get(line.offsets.start())));
            (self.files)(PLAIN_TABLE_FILE, String::from_iter(plain).into())?;
        }
        let mut rows = String::new();
        for line in lines.drain(..) {
            rows += &line.row(topic, ledger.partition, &receipt, manifests.get(line.offsets.start()));
            self.summary.add(topic, ledger.partition, &line);
        }
        if rows.is_empty() { Ok(()) } else { (self.files)(TABLE_FILE, rows.into()) }
    }

    /// Returns the manifests of the files among these lines, and notes in the summary how many are missing, and why.
    fn manifests_of(&mut self, topic: &Topic, ledger: LedgerId, lines: &[Line]) -> BTreeMap<Offset, Manifest> {
        let offsets = Vec::from_iter(lines.iter().filter(|line| line.is_file).map(|line| *line.offsets.start()));
        if offsets.is_empty() {
            return BTreeMap::new();
        }
        let (manifests, reason) = match (self.manifests)(topic, &offsets) {
            Ok(manifests) => (manifests, "erased, deleted or never pulled".to_owned()),
            Err(reason) => (BTreeMap::new(), reason),
        };
        let nameless = offsets.iter().filter(|offset| !manifests.contains_key(offset)).count();
        if nameless > 0 {
            let files = count(nameless, &format!("{} file", lines[0].direction));
            self.summary.note(topic, ledger.partition, &format!("{NO_NAME} {files}: {reason}"));
        }
        manifests
    }

    /// Writes the receipt for the certified lines, and returns its file's name. Returns `None` if no receipt can be
    /// made.
    fn receipt(&mut self, topic: &Topic, ledger: LedgerId, lines: &[Line]) -> Result<Option<String>, SourceError> {
        let certified = Vec::from_iter(lines.iter().filter(|line| line.is_certified));
        let Some(direction) = certified.first().map(|line| line.direction) else { return Ok(None) };
        let selection = Selection {
            topic: topic.id.to_string(),
            partition: Some(ledger.partition),
            offsets: 0..=Offset::MAX,
            receiver: Some(self.query.parties(direction).1.clone()),
            only: Some(certified.iter().map(|line| (ledger.partition, line.offsets.clone())).collect()),
        };
        let mut receipt = Vec::new();
        let exported = export_bundle(self.global, &selection, |piece| {
            receipt.extend(piece);
            Ok(())
        });
        let exported = match exported {
            Ok(exported) => exported,
            Err(ExportError::Source(error)) => return Err(error),
            Err(error) => {
                let missing =
                    format!("no receipt for {}: {error}", count(certified.len(), &format!("{direction} batch")));
                self.summary.note(topic, ledger.partition, &missing);
                return Ok(None);
            }
        };
        self.receipts += 1;
        let name = format!("{:03}-{}.receipt", self.receipts, direction.file_stem(topic, ledger.partition));
        if exported.lacks_countersignature {
            let missing = format!("not countersigned: in {name}, order and times rest on the topic's owner");
            self.summary.note(topic, ledger.partition, &missing);
        }
        (self.files)(&name, receipt)?;
        Ok(Some(name))
    }
}

impl Query {
    /// The sender and the receiver.
    fn parties(&self, direction: Direction) -> (&OrgId, &OrgId) {
        match direction {
            Direction::Sent => (&self.org, &self.partner),
            Direction::Received => (&self.partner, &self.org),
        }
    }
}
