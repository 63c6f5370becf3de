//! Prints a list page by page, either as aligned columns or as one line of JSON for each row.

use super::Output;
use super::output::harmless_json;
use super::topic_names::TopicNames;
use serde::Serialize;
use std::fmt::Display;
use std::io::{self, BufWriter, Write};
use waybill_protocol::text::plain;
use waybill_types::columns::{Column, Columns};

/// The headings of the columns that are aligned to the right.
const NUMBERS: [&str; 2] = ["bytes", "version"];

pub(super) struct Table<const N: usize> {
    /// The columns can only grow from page to page.
    columns: Columns<N>,
    is_json: bool,
    has_begun: bool,
    topics: TopicNames,
}

impl<const N: usize> Table<N> {
    pub fn new(headings: [&'static str; N], out: &Output) -> Self {
        out.claim();
        let column =
            |heading| if NUMBERS.contains(&heading) { Column::right(heading, 0) } else { Column::left(heading, 0) };
        Table {
            columns: Columns(headings.map(column)),
            is_json: out.is_json(),
            has_begun: false,
            topics: out.topics().clone(),
        }
    }

    pub fn print<T: Serialize>(&mut self, rows: Vec<T>, cells: fn(T) -> [String; N]) -> io::Result<()> {
        let mut out = BufWriter::new(io::stdout().lock());
        if self.is_json {
            for row in rows {
                writeln!(out, "{}", harmless_json(self.topics.added_to_row(serde_json::to_string(&row)?)))?;
            }
            return out.flush();
        }

        let lines = Vec::from_iter(rows.into_iter().map(|row| cells(row).map(|cell| plain(&cell))));
        // The last column keeps its width of 0, so that lines are not padded at their ends.
        for (index, column) in self.columns.0.iter_mut().enumerate().take(N - 1) {
            *column = column.fitting(lines.iter().map(|line| &line[index]));
        }
        if !self.has_begun {
            writeln!(out, "{}", self.columns.heading())?;
            self.has_begun = true;
        }
        for line in &lines {
            writeln!(out, "{}", self.columns.row(line.each_ref().map(|cell| cell as &dyn Display)))?;
        }
        out.flush()
    }
}

/// A cell that may have nothing to show.
pub(super) fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or("-".into(), |value| value.to_string())
}
