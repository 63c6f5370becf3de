//! Lays text out in columns. Every table that a node or a command prints gets its lines from here.
//!
//! A table is written line by line, so that an audit can be streamed. A cell that is too wide is not cut off: it
//! pushes the rest of its own line to the right.

use alloc::string::String;
use core::fmt::{Display, Write};

/// One column of a table.
#[derive(Clone, Copy, Debug)]
pub struct Column {
    heading: &'static str,
    /// The least number of characters that a cell takes.
    width: usize,
    is_right_aligned: bool,
    /// The number of spaces between this column and the next.
    gap: usize,
}

impl Column {
    /// Returns a column whose cells are aligned to the left, with two spaces after it.
    pub const fn left(heading: &'static str, width: usize) -> Self {
        Column { heading, width, is_right_aligned: false, gap: 2 }
    }

    /// Returns a column whose cells are aligned to the right, with two spaces after it.
    pub const fn right(heading: &'static str, width: usize) -> Self {
        Column { is_right_aligned: true, ..Column::left(heading, width) }
    }

    /// Returns a last column, whose cells are not padded.
    pub const fn rest(heading: &'static str) -> Self {
        Column::left(heading, 0)
    }

    /// Leaves only one space after the column.
    #[must_use]
    pub const fn close(self) -> Self {
        Column { gap: 1, ..self }
    }

    /// Widens the column as far as its heading and these cells need.
    #[must_use]
    pub fn fitting(self, cells: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        let widths = cells.into_iter().map(|cell| cell.as_ref().chars().count());
        Column { width: widths.fold(self.width.max(self.heading.chars().count()), usize::max), ..self }
    }
}

/// The columns of a table, from left to right.
#[derive(Clone, Copy, Debug)]
pub struct Columns<const N: usize>(pub [Column; N]);

impl<const N: usize> Columns<N> {
    /// Returns the line with the headings, without a line break.
    pub fn heading(&self) -> String {
        self.row(self.0.each_ref().map(|column| &column.heading as &dyn Display))
    }

    /// Returns the line with these cells, without a line break. Other people's text must already be free of control
    /// characters.
    pub fn row(&self, cells: [&dyn Display; N]) -> String {
        let mut line = String::new();
        let mut gap = 0;
        for (column, cell) in self.0.iter().zip(cells) {
            let width = column.width;
            // Writing to a string cannot fail.
            let _ = match column.is_right_aligned {
                true => write!(line, "{:gap$}{cell:>width$}", ""),
                false => write!(line, "{:gap$}{cell:<width$}", ""),
            };
            gap = column.gap;
        }
        line
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILES: Columns<3> =
        Columns([Column::left("NAME", 6).close(), Column::right("BYTES", 6), Column::rest("STATE")]);

    #[test]
    fn cells_are_padded_to_their_columns_except_the_last() {
        assert_eq!(FILES.heading(), "NAME    BYTES  STATE");
        assert_eq!(FILES.row([&"größe", &12, &"ok"]), "größe      12  ok");
    }

    #[test]
    fn a_wide_cell_is_kept_whole_and_keeps_its_gap() {
        assert_eq!(FILES.row([&"invoice.pdf", &12_345_678, &"ok"]), "invoice.pdf 12345678  ok");
    }

    #[test]
    fn a_column_grows_to_fit_characters_and_never_shrinks() {
        let line = |column: Column| Columns([column, Column::rest("|")]).heading();
        assert_eq!(line(Column::left("NAME", 0).fitting(["a"])), "NAME  |");
        assert_eq!(line(Column::left("NAME", 0).fitting(["größer"]).fitting(["a"])), "NAME    |");
    }
}
