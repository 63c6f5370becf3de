//! Prints a list page by page, as columns or as lines of JSON.

use super::Output;
use super::output::harmless_json;
use serde::Serialize;
use std::io::{self, BufWriter, Write};
use waybill_protocol::text::plain;

/// The headings of the columns that are aligned to the right.
const NUMBERS: [&str; 2] = ["bytes", "version"];

pub(super) struct Table<const N: usize> {
    headings: [&'static str; N],
    is_json: bool,
    /// They can only grow from page to page.
    widths: [usize; N],
    has_begun: bool,
}

impl<const N: usize> Table<N> {
    pub fn new(headings: [&'static str; N], out: &Output) -> Self {
        out.claim();
        Table { headings, is_json: out.is_json(), widths: [0; N], has_begun: false }
    }

    pub fn print<T: Serialize>(&mut self, rows: Vec<T>, cells: fn(T) -> [String; N]) -> io::Result<()> {
        let mut out = BufWriter::new(io::stdout().lock());
        if self.is_json {
            rows.iter().try_for_each(|row| writeln!(out, "{}", harmless_json(serde_json::to_string(row)?)))?;
            return out.flush();
        }

        let mut lines = Vec::from_iter((!self.has_begun).then(|| self.headings.map(str::to_owned)));
        self.has_begun = true;
        lines.extend(rows.into_iter().map(|row| cells(row).map(|cell| plain(&cell))));
        for line in &lines {
            self.widths.iter_mut().zip(line).for_each(|(width, cell)| *width = cell.chars().count().max(*width));
        }
        for line in &lines {
            for (column, (cell, width)) in line.iter().zip(self.widths).enumerate() {
                if column == N - 1 {
                    writeln!(out, "{cell}")?;
                } else if NUMBERS.contains(&self.headings[column]) {
                    write!(out, "{cell:>width$}  ")?;
                } else {
                    write!(out, "{cell:width$}  ")?;
                }
            }
        }
        out.flush()
    }
}

/// A cell that may have nothing to show.
pub(super) fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or("-".into(), |value| value.to_string())
}
