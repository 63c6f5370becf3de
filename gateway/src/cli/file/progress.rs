//! Shows a progress bar if the output is a terminal, and reports and counts the files that have failed.

use super::files;
use crate::cli::CliError;
use crate::cli::output::{complain, remark};
use crate::cli::remote::RemoteError;
use indicatif::{ProgressBar, ProgressStyle};
use std::cell::Cell;
use waybill_protocol::text::plain;

pub(super) struct Progress {
    bar: ProgressBar,
    failures: Cell<usize>,
}

/// One file's part of the bar.
pub(super) struct Meter<'a> {
    pub progress: &'a Progress,
    position: u64,
}

impl Progress {
    pub fn new(total_bytes: Option<u64>) -> Self {
        let (bar, template) = match total_bytes {
            Some(total) => (
                ProgressBar::new(total),
                "{wide_bar} {decimal_bytes} of {decimal_total_bytes}, {decimal_bytes_per_sec}, {eta} left",
            ),
            None => (ProgressBar::no_length(), "{decimal_bytes}, {decimal_bytes_per_sec}"),
        };
        bar.set_style(ProgressStyle::with_template(template).expect("a valid template"));
        Progress { bar, failures: Cell::new(0) }
    }

    pub fn meter(&self) -> Meter<'_> {
        Meter { progress: self, position: 0 }
    }

    pub fn advance(&self, bytes: u64) {
        self.bar.inc(bytes);
    }

    pub fn remark(&self, text: &str) {
        self.bar.suspend(|| remark(&plain(text)));
    }

    /// Reports that one file has failed. The command continues with the others.
    pub fn fail(&self, name: &str, reason: &str) {
        self.failures.set(self.failures.get() + 1);
        self.bar.suspend(|| complain(&plain(&format!("{name}: {reason}"))));
    }

    /// Handles the result of one file. A refusal is reported and gives `None`. An unavailable node gives an error,
    /// because the other files would fail too.
    pub fn outcome<T>(&self, name: &str, outcome: Result<T, RemoteError>) -> Result<Option<T>, CliError> {
        match outcome {
            Ok(done) => return Ok(Some(done)),
            Err(RemoteError::Refused(reason)) => self.fail(name, &reason),
            Err(error @ RemoteError::Unavailable(_)) => return Err(CliError::Transfer(name.to_owned(), error)),
        }
        Ok(None)
    }

    pub fn clear(&self) {
        self.bar.finish_and_clear();
    }

    /// Returns an error if any file has failed.
    pub fn finish(&self) -> Result<(), CliError> {
        if self.failures.get() == 0 {
            Ok(())
        } else {
            Err(CliError::Incomplete(format!("{} failed", files(self.failures.get()))))
        }
    }
}

impl Meter<'_> {
    /// Moves the meter to `position`, and returns whether that is further than the file has been before.
    pub fn reach(&mut self, position: u64) -> bool {
        let more = position.saturating_sub(self.position);
        self.position += more;
        self.progress.advance(more);
        more > 0
    }

    /// Tells the user that the transfer resumes after the `position` bytes of an earlier attempt.
    pub fn resume(&mut self, name: &str, position: u64) {
        if position > 0 {
            self.progress.remark(&format!("{name}: resuming after {}", indicatif::DecimalBytes(position)));
            self.reach(position);
            self.progress.bar.reset_eta();
        }
    }
}
