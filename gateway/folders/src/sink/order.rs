//! Writes a page of one sender's files in order. A file that fails holds up later files for a time, and then steps
//! aside with an alert.

use super::{Sink, Target};
use crate::medium::bucket::is_outage;
use crate::session::Failure;
use crate::state::Row;
use std::io::{self, ErrorKind};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use waybill_broker::files::{FileError, Stage};
use waybill_ledger::findings::Check;
use waybill_tasks::Backoff;
use waybill_types::{Offset, OrgId};

const RETRY_FIRST: Duration = Duration::from_millis(50);
const RETRY_MAX: Duration = Duration::from_secs(5);
/// The longest pause between checks of whether a name is free. It is short because the check is cheap.
const NAME_POLL_MAX: Duration = Duration::from_millis(500);
/// After a failure, files are looked up one at a time, and then in numbers that grow by this factor.
const GROWTH: usize = 4;

/// Why an attempt has not written a file.
#[derive(Debug, derive_more::Display)]
pub(super) enum Setback {
    /// The file is left out for good, which is expected and needs no alert.
    Skipped(String),
    /// The file is left out for good, with this alert.
    #[display("{_1}")]
    Lost(Check, String),
    /// An entry that the sink did not write occupies the name or its path. The file steps aside at once, with an alert.
    Taken(&'static str),
    /// The file may not overtake a file that has stepped aside, and so steps aside too.
    Behind(&'static str),
    /// Nothing has failed, but the file cannot be written yet.
    Waits(&'static str),
    /// The file cannot be read from the topic at the moment.
    Unread(FileError),
    /// The folder or bucket has failed to store this file.
    Stalled(io::Error),
    /// The folder or bucket cannot store any file, so stepping aside would not help.
    Paused(io::Error),
}

impl From<FileError> for Setback {
    fn from(error: FileError) -> Self {
        Setback::Unread(error)
    }
}

impl From<io::Error> for Setback {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            _ if is_outage(&error) => Setback::Paused(error),
            ErrorKind::AlreadyExists | ErrorKind::IsADirectory => {
                Setback::Taken("its name is taken by a local file, a folder, a link or another sender's file")
            }
            ErrorKind::NotADirectory => Setback::Taken("its path leads through a link or a file"),
            ErrorKind::CrossesDevices => Setback::Taken("its path leads to another file system"),
            ErrorKind::InvalidFilename | ErrorKind::InvalidInput => {
                Setback::Lost(Check::SinkRefused, error.to_string())
            }
            ErrorKind::NotFound | ErrorKind::Interrupted => {
                Setback::Waits("an application has just taken or changed a file")
            }
            _ => Setback::Stalled(error),
        }
    }
}

impl Sink {
    /// Writes a page of files, and returns the offsets of those that have stepped aside. Fails if the state cannot be
    /// read or written.
    pub(super) async fn write_page(&self, mut page: Vec<Offset>) -> Result<Vec<Offset>, Failure> {
        let is_unwritten = |offset: &Offset| self.unwritten.lock().get(*offset).is_some();
        let is_repeated = page.iter().any(|offset| self.unwritten.lock().get(*offset).is_some_and(|it| it.is_aside));
        let mut left = page.clone();
        let mut at_once = if is_repeated { 1 } else { left.len() };
        let mut backoff = Backoff::new(RETRY_FIRST, RETRY_MAX);
        let mut last_failed = None;
        let mut has_costly_failure = false;
        left.retain(is_unwritten);
        while !left.is_empty() {
            let stopped = self.write_files(&left[..at_once.min(left.len())]).await?;
            at_once = if stopped.is_some() { 1 } else { page.len().min(at_once * GROWTH) };
            if let Some((offset, setback)) = stopped {
                if last_failed.replace(offset) != Some(offset) {
                    backoff.reset();
                }
                let is_cheap =
                    matches!(self.target, Target::Disk(_)) && matches!(setback, Setback::Waits(_) | Setback::Behind(_));
                has_costly_failure |= !is_cheap;
                match self.steps_aside(offset, &setback).await {
                    true => left.retain(|other| *other != offset),
                    false => sleep(backoff.whole_pause().min(if is_cheap { NAME_POLL_MAX } else { RETRY_MAX })).await,
                }
            }
            if self.unwritten.lock().stalled.is_empty() {
                self.session.status.resume();
            }
            left.retain(is_unwritten);
        }
        if is_repeated && has_costly_failure {
            sleep(RETRY_MAX).await;
        }
        page.retain(is_unwritten);
        Ok(page)
    }

    /// Ends the attempts at a file if its setback is final. Otherwise returns the setback.
    pub(super) async fn unless_final(
        &self,
        offset: Offset,
        setback: Setback,
    ) -> Result<Option<(Offset, Setback)>, Failure> {
        let setback = match setback {
            Setback::Unread(error) => self.why_unread(offset, error)?,
            other => other,
        };
        let (stage, result) = match setback {
            Setback::Lost(Check::SinkRefused, _) => (Stage::Refused, "refused"),
            Setback::Lost(..) | Setback::Skipped(_) => (Stage::Skipped, "skipped"),
            _ => return Ok(Some((offset, setback))),
        };
        let Some(sender) = self.sender_of(offset) else { return Ok(None) };
        if let Setback::Lost(check, reason) = &setback {
            self.alert(*check, &[offset], &sender, reason).await;
        }
        self.unwritten.lock().remove(offset);
        let rows = self.rows_of_end(offset, &sender, stage, &setback.to_string());
        self.session.state.write(rows.into_iter().chain([Row::Again(offset).unset()]));
        self.count(result);
        self.unchecked.add(&sender, offset);
        Ok(None)
    }

    /// Notes a failed attempt, and decides whether later files go ahead.
    async fn steps_aside(&self, offset: Offset, setback: &Setback) -> bool {
        let Some(sender) = self.sender_of(offset) else { return true };
        if let Some(check) = self.note_setback(offset, setback) {
            self.alert(check, &[offset], &sender, &setback.to_string()).await;
        }
        if let Some(waiting) = self.unwritten.lock().get(offset)
            && waiting.is_aside
            && !matches!(setback, Setback::Paused(_))
        {
            self.check_ahead(offset, waiting);
            return true;
        }
        self.check_waiting(Some(&sender));
        false
    }

    fn sender_of(&self, offset: Offset) -> Option<OrgId> {
        self.unwritten.lock().get(offset).map(|waiting| waiting.sender.clone())
    }

    /// Records a setback, lets the file step aside if it should, and returns the alert that is due.
    fn note_setback(&self, offset: Offset, setback: &Setback) -> Option<Check> {
        let timeout = self.settings.order_timeout;
        let mut unwritten = self.unwritten.lock();
        match setback {
            Setback::Stalled(error) | Setback::Paused(error) => {
                self.session.status.pause(error);
                unwritten.stalled.insert(offset)
            }
            _ => unwritten.stalled.remove(&offset),
        };
        let is_overdue =
            !matches!(setback, Setback::Paused(_)) && unwritten.is_overdue(offset, Instant::now(), timeout);
        // Do not wait for a file whose original has changed or gone, because its sender will withdraw it.
        let steps_aside = is_overdue
            || matches!(setback, Setback::Taken(_) | Setback::Behind(_) | Setback::Unread(FileError::OriginalGone));
        if steps_aside {
            unwritten.step_aside(offset);
        }

        let waiting = unwritten.get(offset)?;
        let is_taken = matches!(setback, Setback::Taken(_));
        let event = self.session.event(if is_taken { Stage::Refused } else { Stage::Waiting }, setback);
        let is_news = waiting.event.as_ref().is_none_or(|before| before.reason != event.reason);
        let had_alert = waiting.has_alert;
        waiting.has_alert |= is_taken || is_overdue;
        if is_news {
            waiting.event = Some(event);
        }
        if is_taken && is_news {
            self.count("refused");
            return Some(Check::SinkRefused);
        }
        (is_overdue && !had_alert && !timeout.is_zero()).then_some(Check::FileStuck)
    }
}
