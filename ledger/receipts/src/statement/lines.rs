//! This module decides which batches belong in a statement, and what has become of each.
//!
//! A batch belongs there if one of the two organisations sent it, and the other has pulled it, could read the topic
//! when it was sent, or can read it now. A file has a single line, which is its manifest's.

use super::{Direction, Local, Query, csv};
use crate::audit::{self, PermissionQuery};
use std::collections::HashMap;
use std::ops::{Range, RangeInclusive};
use waybill_ledger::epochs::takeover_in;
use waybill_ledger::evidence::{LedgerSource, Level, SourceError};
use waybill_ledger::global::{Covered, GlobalLedger, SentBatch, Walk};
use waybill_ledger::manifest::Manifest;
use waybill_ledger::partition::Reader;
use waybill_ledger::state_machine::Topic;
use waybill_types::access::PartnerOperation;
use waybill_types::calendar::{parse_utc, utc};
use waybill_types::entry::SendEntry;
use waybill_types::files::PieceKind;
use waybill_types::plural::count;
use waybill_types::{Commitment, LedgerId, Offset, OrgId};

/// How many separate signatures for parts of one batch are added up.
const REPORTS_PER_BATCH_MAX: usize = 4096;

/// One batch or file.
pub(super) struct Line {
    pub direction: Direction,
    pub offsets: RangeInclusive<Offset>,
    pub is_file: bool,
    /// The size in bytes of the batch as it was stored or, for a file, of its chunks.
    pub bytes: u64,
    sent_ms: u64,
    commitment: Commitment,
    pub is_certified: bool,
    /// When the receiver had signed for all of it.
    pub signed_ms: Option<u64>,
    pub remarks: Vec<&'static str>,
}

impl Line {
    pub const COLUMNS: [&str; 16] = [
        "direction",
        "topic",
        "partition",
        "first_offset",
        "last_offset",
        "kind",
        "records",
        "bytes",
        "sent_utc",
        "signed_utc",
        "status",
        "remarks",
        "commitment",
        "receipt",
        "file_name",
        "file_sha256",
    ];

    pub const PLAIN_COLUMNS: [&str; 6] = ["Direction", "Name", "Kind", "Sent (UTC)", "Received (UTC)", "Status"];

    fn new(direction: Direction, base_offset: Offset, sent_ms: u64, send: &SendEntry) -> Self {
        Line {
            direction,
            offsets: base_offset..=base_offset + Offset::from(send.record_count) - 1,
            is_file: send.is_manifest(),
            bytes: if send.is_manifest() { 0 } else { send.size_bytes.into() },
            sent_ms,
            commitment: send.commitment,
            is_certified: false,
            signed_ms: None,
            remarks: Vec::from_iter(send.sealing().map(|_| "sealed")),
        }
    }

    pub fn records(&self) -> u64 {
        if self.is_file { 0 } else { self.offsets.end().abs_diff(*self.offsets.start()) + 1 }
    }

    pub fn status(&self) -> &'static str {
        match (self.is_certified, self.signed_ms) {
            (false, _) => "not certified",
            (true, None) => "not signed for",
            (true, Some(_)) => "signed for",
        }
    }

    pub fn row(&self, topic: &Topic, partition: u32, receipt: &str, file: Option<&Manifest>) -> String {
        let cells: [String; Line::COLUMNS.len()] = [
            self.direction.to_string(),
            topic.full_name().to_string(),
            partition.to_string(),
            self.offsets.start().to_string(),
            self.offsets.end().to_string(),
            if self.is_file { "file" } else { "batch" }.into(),
            self.records().to_string(),
            self.bytes.to_string(),
            utc(self.sent_ms),
            self.signed_ms.map(utc).unwrap_or_default(),
            self.status().into(),
            self.remarks.join(", "),
            self.commitment.to_string(),
            if self.is_certified { receipt } else { "" }.into(),
            file.map(|file| file.name.clone()).unwrap_or_default(),
            file.map(|file| file.sha256.to_string()).unwrap_or_default(),
        ];
        csv::row(&cells)
    }

    /// Formats the line for somebody who matches it with her books. Spreadsheets take its times for dates.
    pub fn plain_row(&self, topic: &Topic, file: Option<&Manifest>) -> String {
        let time = |time_ms| utc(time_ms).split('.').next().unwrap_or_default().replace('T', " ");
        let name = match file {
            Some(file) => file.name.clone(),
            None if self.is_file => "a file whose name is not known".to_owned(),
            None => count(self.records(), "record"),
        };
        let status = if self.is_certified && self.signed_ms.is_some() { "received" } else { "not confirmed" };
        let cells: [String; Line::PLAIN_COLUMNS.len()] = [
            self.direction.to_string(),
            name,
            topic.name.clone(),
            time(self.sent_ms),
            self.signed_ms.map(time).unwrap_or_default(),
            status.into(),
        ];
        csv::row(&cells)
    }
}

/// When each of the two organisations could use each topic, by the topic's owner and name.
pub(super) struct Access(HashMap<(String, String), Vec<Period>>);

struct Period {
    /// The direction of the batches that this period's organisation sends, which tells the two organisations apart.
    sends: Direction,
    reads: bool,
    times_ms: Range<u64>,
}

impl Access {
    pub fn of(global: &GlobalLedger, query: &Query) -> Result<Self, SourceError> {
        let mut periods = HashMap::<_, Vec<_>>::new();
        for permission in audit::permissions(global, &PermissionQuery::default())? {
            let Some(sends) = query.direction_from(&permission.organisation) else { continue };
            let from_ms = parse_utc(&permission.from).unwrap_or(0);
            let until_ms = permission.until.as_deref().and_then(parse_utc).unwrap_or(u64::MAX);
            let reads = matches!(permission.access, "own" | "read") && permission.unaccepted.is_none();
            let period = Period { sends, reads, times_ms: from_ms..until_ms };
            periods.entry((permission.owner, permission.topic)).or_default().push(period);
        }
        Ok(Access(periods))
    }

    pub fn had_both(&self, topic: &Topic) -> bool {
        let has = |sends| self.periods(topic).iter().any(|period| period.sends == sends);
        has(Direction::Sent) && has(Direction::Received)
    }

    fn periods(&self, topic: &Topic) -> &[Period] {
        self.0.get(&(topic.owner.to_string(), topic.name.clone())).map_or(&[], Vec::as_slice)
    }
}

impl Query {
    fn direction_from(&self, sender: &str) -> Option<Direction> {
        [Direction::Sent, Direction::Received].into_iter().find(|it| self.parties(*it).0.as_str() == sender)
    }
}

/// The lines of one partition.
pub(super) struct Lines<'a> {
    pub global: &'a GlobalLedger,
    pub query: &'a Query,
    pub access: &'a Access,
    pub topic: &'a Topic,
    pub ledger: LedgerId,
}

type Add<'a> = &'a mut dyn FnMut(Line) -> Result<(), SourceError>;

impl Lines<'_> {
    /// Adds the lines of the batches that the global ledger has. Returns the offset at which its copy of the ledger
    /// ends.
    pub fn certified(&self, add: Add<'_>) -> Result<Offset, SourceError> {
        let end = self.global.certified_end(self.ledger);
        let month = &self.query.month.times_ms;
        let offsets = match self.was_time_set_back()? {
            true => 0..end,
            false => self.first_sent_from(month.start, end)?..self.first_sent_from(month.end, end)?,
        };
        let mut walk = self.global.walk(self.ledger, offsets.start);
        while let Some(batch) = walk.next_batch()?.filter(|batch| batch.base_offset < offsets.end) {
            if let Some(direction) = self.direction(&batch.sender, batch.time_ms, &batch.send) {
                self.line(&mut walk, &batch, direction)?.into_iter().try_for_each(&mut *add)?;
            }
        }
        Ok(end)
    }

    /// Adds the lines of the batches from `first` on, which only our replica has because they are not certified yet.
    pub fn uncertified(&self, reader: &Reader, first: Offset, add: Add<'_>) -> Result<(), SourceError> {
        for page in reader.pages(first..reader.log_end_offset()) {
            for entry in page?.iter().filter(|entry| !entry.is_marker()) {
                if let Some(direction) = self.direction(&entry.sender, entry.time_ms, &entry.send)
                    && self.was_meant(direction, entry.base_offset, entry.time_ms)
                {
                    add(Line::new(direction, entry.base_offset, entry.time_ms, &entry.send))?;
                }
            }
        }
        Ok(())
    }

    /// Why this node may not know of all batches of the month.
    pub fn gaps(&self, local: &Local) -> Result<Vec<String>, SourceError> {
        let global = self.global;
        let ledger = self.ledger;
        let month = &self.query.month.times_ms;
        let was_used = |sends| {
            let mut periods = self.access.periods(self.topic).iter().filter(|period| period.sends == sends);
            periods.any(|period| period.times_ms.start < month.end && period.times_ms.end > month.start)
        };
        let mut gaps = Vec::new();
        if self.topic.created_ms >= month.end || !was_used(Direction::Sent) || !was_used(Direction::Received) {
            return Ok(gaps);
        }
        let forgotten = global.forgotten(ledger)?.filter(|forgotten| forgotten.time_ms >= month.start);
        if let Some(forgotten) = forgotten {
            gaps.push(format!(
                "removed by evidence.retention: the batches before offset {}, which were sent until {}",
                forgotten.next_offset,
                utc(forgotten.time_ms)
            ));
        }
        if let Some(cut) = global.cut_of(ledger)?.filter(|cut| cut.tip.time_ms >= month.start)
            && forgotten.is_none_or(|forgotten| forgotten.next_offset < cut.tip.next_offset)
        {
            gaps.push(format!(
                "cut off: before offset {}, this node has only the batches that {} sent or pulled while the node followed the topic",
                cut.tip.next_offset, self.query.org
            ));
        }
        let known_until_ms = global.head(ledger).map_or(self.topic.created_ms, |tip| tip.time_ms);
        let lacks_blocks = global.whole_height(ledger) < global.height(ledger).max(1);
        if known_until_ms < month.end && (local.is_behind || local.replica.is_none() && lacks_blocks) {
            gaps.push(format!("not here: this node has none of the blocks after {}", utc(known_until_ms)));
        }
        Ok(gaps)
    }

    /// Returns a batch's direction, or `None` if it has no line of its own, was sent in another month, or came from a
    /// third organisation.
    fn direction(&self, sender: &OrgId, time_ms: u64, send: &SendEntry) -> Option<Direction> {
        let has_line = self.query.month.times_ms.contains(&time_ms) && (send.piece.is_none() || send.is_manifest());
        self.query.direction_from(sender.as_str()).filter(|_| has_line)
    }

    /// Whether the receiver could read a batch when it was sent, or can now.
    fn was_meant(&self, direction: Direction, offset: Offset, time_ms: u64) -> bool {
        let mut periods = self.access.periods(self.topic).iter().filter(|it| it.sends != direction && it.reads);
        let receiver = self.query.parties(direction).1;
        let reads = |topic: &Topic| topic.allows(receiver, PartnerOperation::Read, self.query.now_ms);
        periods.any(|period| period.times_ms.contains(&time_ms))
            || self.global.system().topic(self.topic.id).is_some_and(|topic| reads(topic))
                && offset >= self.global.deleted_before(self.ledger)
    }

    fn line(&self, walk: &mut Walk<'_>, batch: &SentBatch, direction: Direction) -> Result<Option<Line>, SourceError> {
        let (sender, receiver) = self.query.parties(direction);
        let mut has = |level, org| walk.covered(batch, level, org, 1).map(|found| !found.is_empty());
        let is_pulled = has(Level::Received, receiver)? || has(Level::Retrieved, receiver)?;
        if !is_pulled && !self.was_meant(direction, batch.base_offset, batch.time_ms) {
            return Ok(None);
        }
        let mut line =
            Line { is_certified: true, ..Line::new(direction, batch.base_offset, batch.time_ms, &batch.send) };
        for (applies, remark) in [
            (has(Level::Erased, sender)? || has(Level::Erased, &self.topic.owner)?, "erased"),
            (has(Level::Refused, receiver)?, "refused"),
            (has(Level::FailedCheck, receiver)?, "failed check"),
            (has(Level::Disputed, receiver)?, "disputed"),
            (has(Level::NotServed, receiver)?, "not served in time"),
        ] {
            line.remarks.extend(applies.then_some(remark));
        }
        line.remarks.extend(match self.global.txn_end(self.ledger, batch)?.first() {
            None => batch.send.txn(sender).map(|_| "transaction open"),
            Some((Level::TxnCommitted, _)) => None,
            Some(_) => Some("transaction aborted"),
        });

        let level = if line.is_file { Level::Checked } else { Level::Received };
        line.signed_ms = whole_by(batch, &walk.covered(batch, level, receiver, REPORTS_PER_BATCH_MAX)?);
        if line.is_file {
            for piece in self.global.pieces_of(self.ledger, batch)? {
                if let Some(PieceKind::Chunk(chunk)) = piece.send.piece.map(|piece| piece.kind) {
                    line.bytes += u64::from(chunk.size_bytes);
                }
            }
        }
        Ok(Some(line))
    }

    /// Finds, by binary search, the offset before which all batches were sent before `time_ms`. The ledger's time must
    /// never have been set back.
    fn first_sent_from(&self, time_ms: u64, end: Offset) -> Result<Offset, SourceError> {
        let mut offsets = 0..end;
        while !offsets.is_empty() {
            let middle = offsets.start.midpoint(offsets.end);
            match self.global.sent_from(self.ledger, middle)? {
                Some(batch) if batch.time_ms < time_ms => offsets.start = batch.offsets().end() + 1,
                _ => offsets.end = middle,
            }
        }
        Ok(offsets.start)
    }

    fn was_time_set_back(&self) -> Result<bool, SourceError> {
        for epoch in self.global.epochs_of(self.ledger) {
            let Some(signed) = self.global.view(self.ledger).signed_leaf(epoch.leaf_index)? else { continue };
            if takeover_in(&signed.leaf.entry, signed.leaf.outcome).is_some_and(|it| it.set_back_to_ms.is_some()) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Returns the time by which these reports covered the whole batch, or `None` if they do not cover it.
fn whole_by(batch: &SentBatch, reports: &[Covered]) -> Option<u64> {
    let (first, last) = batch.offsets().into_inner();
    let covered: Offset = reports.iter().map(|report| report.last.min(last) - report.first.max(first) + 1).sum();
    reports.iter().map(|report| report.time_ms).max().filter(|_| covered == last - first + 1)
}
