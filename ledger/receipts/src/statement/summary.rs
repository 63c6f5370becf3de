//! This module writes a statement's summary: its totals, and what it lacks.

use super::lines::Line;
use super::{Direction, Query, TABLE_FILE};
use std::collections::BTreeMap;
use std::fmt;
use std::ops::RangeInclusive;
use waybill_ledger::state_machine::Topic;
use waybill_types::Offset;
use waybill_types::calendar::utc;
use waybill_types::columns::{Column, Columns};

/// How many ranges of offsets one sentence names. The table has all.
const RANGES_NAMED_MAX: usize = 8;

pub(super) struct Summary<'a> {
    query: &'a Query,
    /// By direction and topic.
    totals: BTreeMap<(Direction, String), Totals>,
    /// The lines that have no signature, by partition, direction and status.
    unsigned: BTreeMap<(String, Direction, &'static str), Unsigned>,
    notes: Vec<String>,
    /// How many lines have each remark.
    remarks: BTreeMap<&'static str, u64>,
}

/// Batches, records, files, bytes, and the batches and files that are signed for.
type Totals = [u64; 5];

#[derive(Default)]
struct Unsigned {
    count: u64,
    ranges: Vec<RangeInclusive<Offset>>,
    has_more: bool,
}

impl<'a> Summary<'a> {
    pub fn new(query: &'a Query) -> Self {
        let (totals, unsigned, notes, remarks) = Default::default();
        Summary { query, totals, unsigned, notes, remarks }
    }

    pub fn add(&mut self, topic: &Topic, partition: u32, line: &Line) {
        let counts =
            [(!line.is_file).into(), line.records(), line.is_file.into(), line.bytes, line.signed_ms.is_some().into()];
        add(self.totals.entry((line.direction, topic.full_name().to_string())).or_default(), counts);
        line.remarks.iter().for_each(|remark| *self.remarks.entry(remark).or_default() += 1);
        if line.signed_ms.is_some() {
            return;
        }
        let unsigned = self.unsigned.entry((place(topic, partition), line.direction, line.status())).or_default();
        unsigned.count += 1;
        let is_full = unsigned.ranges.len() == RANGES_NAMED_MAX;
        match unsigned.ranges.last_mut() {
            Some(last) if last.end() + 1 == *line.offsets.start() => *last = *last.start()..=*line.offsets.end(),
            _ if is_full => unsigned.has_more = true,
            _ => unsigned.ranges.push(line.offsets.clone()),
        }
    }

    /// Names something else that is missing.
    pub fn note(&mut self, topic: &Topic, partition: u32, missing: &str) {
        self.notes.push(format!("{}: {missing}", place(topic, partition)));
    }

    fn write_totals(&self, f: &mut fmt::Formatter<'_>, direction: Direction) -> fmt::Result {
        let (sender, receiver) = self.query.parties(direction);
        let topics = Vec::from_iter(self.totals.iter().filter(|((of, _), _)| *of == direction));
        if topics.is_empty() {
            return writeln!(f, "\nFrom {sender} to {receiver}: nothing");
        }
        writeln!(f, "\nFrom {sender} to {receiver}:")?;
        let columns = Columns([
            Column::left("TOPIC", 0).fitting(topics.iter().map(|((_, topic), _)| topic)),
            Column::right("BATCHES", 9),
            Column::right("RECORDS", 11),
            Column::right("FILES", 7),
            Column::right("BYTES", 14),
            Column::right("SIGNED FOR", 10),
        ]);
        writeln!(f, "  {}", columns.heading())?;
        let mut row = |name: &str, [batches, records, files, bytes, signed]: Totals| {
            writeln!(f, "  {}", columns.row([&name, &batches, &records, &files, &bytes, &signed]))
        };
        let mut all = Totals::default();
        for ((_, topic), totals) in topics {
            add(&mut all, *totals);
            row(topic, *totals)?;
        }
        row("total", all)
    }

    fn missing(&self) -> Vec<String> {
        let mut missing = Vec::new();
        for ((place, direction, status), Unsigned { count, ranges, has_more }) in &self.unsigned {
            let (sender, receiver) = self.query.parties(*direction);
            let ranges = Vec::from_iter(ranges.iter().map(|range| format!("{} to {}", range.start(), range.end())));
            let more = if *has_more { format!(" and more in {TABLE_FILE}") } else { String::new() };
            let offsets = ranges.join(", ");
            missing.push(format!("{place}: {status}: {count} from {sender} to {receiver}, at offsets {offsets}{more}"));
        }
        missing.extend(self.notes.iter().cloned());
        if self.query.now_ms < self.query.month.times_ms.end {
            missing.push("the rest of the month, which is not over".to_owned());
        }
        missing
    }
}

impl fmt::Display for Summary<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Query { org, partner, month, now_ms, restriction, .. } = self.query;
        writeln!(f, "Statement of {org} with {partner} for {month} (UTC), as of {}", utc(*now_ms))?;
        if let Some(restriction) = restriction {
            writeln!(f, "It covers only what the user {} may see.", restriction.user)?;
        }
        self.write_totals(f, Direction::Sent)?;
        self.write_totals(f, Direction::Received)?;
        if !self.remarks.is_empty() {
            let counted = Vec::from_iter(self.remarks.iter().map(|(remark, count)| format!("{count} {remark}")));
            writeln!(f, "\nAmong these batches and files: {}.", counted.join(", "))?;
        }
        let missing = self.missing();
        writeln!(f, "\nMissing:{}", if missing.is_empty() { " nothing" } else { "" })?;
        missing.iter().try_for_each(|sentence| writeln!(f, "  {sentence}"))
    }
}

fn place(topic: &Topic, partition: u32) -> String {
    format!("{}, partition {partition}", topic.full_name())
}

fn add(totals: &mut Totals, counts: Totals) {
    totals.iter_mut().zip(counts).for_each(|(total, count)| *total += count);
}
