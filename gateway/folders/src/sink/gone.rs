//! Decides what a sink does with files that their senders no longer have. A file that the organisation has signed for
//! is still written, unless it is erased.

use super::Sink;
use super::order::Setback;
use crate::session::Failure;
use crate::settings::OnExisting;
use crate::state::Row;
use std::time::Duration;
use tokio::time::Instant;
use waybill_broker::files::{File, FileError};
use waybill_ledger::findings::Check;
use waybill_node::kept_files::waits_for_sinks;
use waybill_node::siblings;
use waybill_types::Offset;
use waybill_types::files::DropReason;

/// How long a dropped file is looked for at the organisation's nodes.
const SEARCHED_FOR: Duration = Duration::from_secs(15);

impl Sink {
    /// Returns the reason not to read a dropped file, or `None` if the file should be read. A withdrawal is also noted
    /// for [`Self::has_lost_its_data`].
    pub(super) fn why_dropped(&self, offset: Offset) -> Result<Option<Setback>, Failure> {
        let Some(manifest) = self.session.manifest(offset)? else {
            return Ok(Some(Setback::Lost(Check::FileMissed, "it has expired".into())));
        };
        let Some(reason) = manifest.dropped else { return Ok(None) };
        if !waits_for_sinks(reason) {
            return Ok(Some(Setback::Skipped(format!("it was {reason}"))));
        }
        let reader = self.session.reader()?;
        let now = (reader.executed_height(), Instant::now());
        let (height, _) = self.unwritten.lock().get(offset).map_or(now, |waiting| *waiting.dropped.get_or_insert(now));
        // Read this height before looking for our signature. If it is high enough, the global ledger has every
        // signature that came before the drop.
        let is_certain = self.session.status.broker.ledgers.consensus.global().whole_height(manifest.ledger) >= height;
        let is_ours = self.is_us(&manifest.sender);
        if self.session.topic.is_signed(offset) || is_ours && reason != DropReason::Withdrawn {
            return Ok(None);
        }
        if !is_certain || self.unsigned.lock().contains_key(&offset) {
            return Ok(Some(Setback::Waits("its sender has dropped it, and may have our signature")));
        }

        if reason == DropReason::Withdrawn {
            self.session.state.write([Row::Withdrawn.set(&reader.log_end_offset())]);
        }
        let is_missed = reason == DropReason::Expired
            || reason == DropReason::Replaced && self.settings.on_existing != OnExisting::Replace;
        let reason = format!("it was {reason} before it had arrived");
        Ok(Some(if is_missed && self.began.expects(&manifest) {
            Setback::Lost(Check::FileMissed, reason)
        } else {
            Setback::Skipped(reason)
        }))
    }

    /// Whether a trigger was withdrawn together with data that this sink has not written. The sender's source then
    /// sends both again.
    pub(super) fn has_lost_its_data(&self, trigger: &File) -> Result<bool, Setback> {
        let mut now = trigger.clone();
        now.refresh()?;
        Ok(now.entry.dropped == Some(DropReason::Withdrawn)
            && self.session.state.read(Row::Withdrawn)? > Some(now.entry.base_offset))
    }

    /// Decides whether a file that could not be read is asked for again.
    pub(super) fn why_unread(&self, offset: Offset, error: FileError) -> Result<Setback, Failure> {
        if let Some(setback) = self.why_dropped(offset)? {
            return Ok(setback);
        }
        let Some(manifest) = self.session.manifest(offset)? else { return Ok(error.into()) };
        let dropped = self.unwritten.lock().get(offset).and_then(|waiting| waiting.dropped);
        Ok(match (error, dropped) {
            (FileError::Mismatch, _) => Setback::Skipped("it does not match its manifest".into()),
            (FileError::NoFile, None) => Setback::Skipped("it was rejected, erased or given up".into()),
            (FileError::NoFile, Some((_, since))) if since.elapsed() >= SEARCHED_FOR && self.reaches_all_nodes() => {
                Setback::Lost(Check::FileMissed, "its sender has dropped it, and none of our nodes has a copy".into())
            }
            (FileError::NoFile, Some(_)) => {
                FileError::Unavailable("its sender has dropped it, and no node that answers has a copy".into()).into()
            }
            (FileError::OriginalGone, _)
                if self.session.topic.has_reached_a_reader(&manifest) && self.reaches_all_nodes() =>
            {
                let reason = "its original went after it was delivered to others".into();
                let is_asked_again = self.is_asked_again(offset)?;
                if !self.began.expects(&manifest) && !is_asked_again {
                    Setback::Skipped(reason)
                } else if self.is_us(&manifest.sender) || is_asked_again || manifest.time_ms < self.began.opened_ms {
                    Setback::Lost(Check::FileMissed, reason)
                } else {
                    FileError::OriginalGone.into()
                }
            }
            (error, _) => error.into(),
        })
    }

    fn reaches_all_nodes(&self) -> bool {
        let node = &self.session.status.broker.ledgers.consensus;
        siblings::connectors(node).into_iter().all(|other| node.responds(other))
    }
}
