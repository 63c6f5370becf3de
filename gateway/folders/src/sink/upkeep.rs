//! Runs a sink's background work: signing for files, tidying the state, and reporting which files to keep.
//!
//! The node leaves the checking of files to the sink, so the sink reads and signs for a file even if it waits or is
//! left out. The organisation's nodes then keep the file until it is written.

use super::unwritten::UnwrittenFile;
use super::{IS_PAUSED, PAGE_MAX, Sink};
use crate::session::Failure;
use crate::state::Row;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;
use waybill_broker::files::{Event, Stage};
use waybill_ledger::organisation::sinks::Unwritten;
use waybill_node::health::Waiter;
use waybill_node::kept_files;
use waybill_tasks::tick;
use waybill_types::{Offset, OrgId};

const TIDY_EVERY: Duration = Duration::from_secs(1);
/// Each report that differs from the last costs the organisation's nodes a sync.
const REPORT_EVERY: Duration = Duration::from_secs(2);
/// How long the sink waits for its signature to reach the ledger. After that, it looks again at the next start.
const SIGNED_WITHIN: Duration = Duration::from_secs(60);
const EVENTS_AT_ONCE: usize = 4096;

impl Sink {
    /// Queues the files that are held up to be checked and signed for, either for one sender or for all.
    pub(super) fn check_waiting(&self, sender: Option<&OrgId>) {
        for (offset, waiting) in self.unwritten.lock().iter() {
            if sender.is_none_or(|sender| *sender == waiting.sender) {
                self.check_ahead(offset, waiting);
            }
        }
    }

    pub(super) fn check_ahead(&self, offset: Offset, waiting: &mut UnwrittenFile) {
        if !std::mem::replace(&mut waiting.is_checked_ahead, true) {
            self.unchecked.add(&waiting.sender, offset);
        }
    }

    pub(super) fn on_checked(&self, offset: Offset, sender: &OrgId) {
        match self.is_us(sender) {
            true => self.forget_unless_waiting(offset),
            false => _ = self.unsigned.lock().insert(offset, Instant::now()),
        }
    }

    pub(super) async fn run_checks(&self) -> Result<Infallible, Failure> {
        loop {
            self.unchecked.run(PAGE_MAX, |page| async move { self.check(&page).await.unwrap_or(page) }).await;
        }
    }

    pub(super) async fn run_tidying(&self) -> Result<Infallible, Failure> {
        let state = &self.session.state;
        let mut events_from = 0;
        loop {
            tick(TIDY_EVERY).await;
            self.note_oldest_unwritten();
            self.unsigned.lock().retain(|offset, since| {
                let is_signed = self.session.topic.is_signed(*offset);
                if is_signed {
                    self.forget_unless_waiting(*offset);
                }
                !is_signed && since.elapsed() < SIGNED_WITHIN
            });
            let log_start = self.session.reader()?.log_start_offset();
            if events_from < log_start && self.forget_events_before(log_start)? {
                events_from = log_start;
            }
            if state.has_changed() {
                state.sync().await?;
            }
        }
    }

    /// Keeps telling the organisation's nodes which files to keep. A late report is safe, since they only keep more.
    pub(super) async fn run_reports(&self) -> Result<Infallible, Failure> {
        let node = &self.session.status.broker.ledgers.consensus;
        let state = &self.session.state;
        let id = self.settings.id();
        let topic = self.session.topic.ledger().topic;
        let is_known = || node.organisation().sinks().get(&(node.id(), id)).is_some_and(|last| last.topic == topic);
        while !is_known() && !kept_files::report(node, id, Some(Unwritten::new(topic, BTreeSet::new(), 0))).await {
            tick(REPORT_EVERY).await;
        }
        loop {
            // The order of these reads matters. It ensures that every file begins at `from` or later, is one of these
            // uploads, or has its manifest before `end`.
            let reader = self.session.reader()?;
            let from = reader.log_end_offset();
            let mut files: BTreeSet<_> = reader.uploads().iter().map(|(file, _)| file).collect();
            let end = reader.log_end_offset();
            tick(REPORT_EVERY).await;
            if self.is_recovered.load(Ordering::Relaxed) && state.read(Row::Next)? >= Some(end) {
                files.extend(self.unwritten.lock().iter().map(|(_, waiting)| waiting.file));
                kept_files::report(node, id, Some(Unwritten::new(topic, files, from))).await;
            }
        }
    }

    /// Checks a page of files, so that they are signed for. Returns the files that must be tried again.
    async fn check(&self, page: &[Offset]) -> Result<Vec<Offset>, Failure> {
        let topic = &self.session.topic;
        let mut due = Vec::new();
        for &offset in page {
            match self.session.manifest(offset)? {
                Some(it) if it.dropped.is_none() && !self.is_us(&it.sender) && !topic.is_signed(offset) => due.push(it),
                _ => self.forget_unless_waiting(offset),
            }
        }
        due.retain(|manifest| !self.unsigned.lock().contains_key(&manifest.base_offset));

        let offsets = Vec::from_iter(due.iter().map(|manifest| manifest.base_offset));
        let mut left = Vec::new();
        for (manifest, file) in due.iter().zip(topic.files_at(&offsets).await?) {
            let offset = manifest.base_offset;
            match async { file?.check().await }.await {
                Ok(()) => self.on_checked(offset, &manifest.sender),
                Err(error) if topic.is_final(&error, offset) => self.forget_unless_waiting(offset),
                Err(_) => left.push(offset),
            }
        }
        Ok(left)
    }

    fn forget_unless_waiting(&self, offset: Offset) {
        let mut unwritten = self.unwritten.lock();
        if unwritten.get(offset).is_none() {
            self.session.state.write([Row::Pending(offset).unset()]);
        }
    }

    /// Removes some of the events before the log start. Returns false if more remain.
    fn forget_events_before(&self, log_start: Offset) -> Result<bool, Failure> {
        let state = &self.session.state;
        let mut expired = Vec::new();
        for row in state.all::<Offset, Event>(Row::Event(0)).take(EVENTS_AT_ONCE) {
            match row? {
                (offset, _) if offset < log_start => expired.push(Row::Event(offset).unset()),
                _ => break,
            }
        }
        let is_all = expired.len() < EVENTS_AT_ONCE;
        state.write(expired);
        Ok(is_all)
    }

    /// Publishes the oldest file that the sink waits for. Refused files are left out: they have their own alert, and do
    /// not show that the node is stalled.
    fn note_oldest_unwritten(&self) {
        let mut unwritten = self.unwritten.lock();
        let oldest =
            unwritten.iter().find(|(_, it)| it.event.as_ref().is_none_or(|event| event.stage != Stage::Refused));
        let wait = oldest.map(|(offset, UnwrittenFile { sender, event, .. })| {
            let sink = &self.settings.medium;
            let is_running = self.is_recovered.load(Ordering::Relaxed) && !self.session.status.is_paused();
            let untried = if is_running { "it has not arrived whole" } else { IS_PAUSED };
            let cause = event.as_ref().map_or(untried, |event| &event.reason);
            (
                offset.unsigned_abs(),
                format!("the sink {sink} waits for the file of {sender} at offset {offset}: {cause}"),
            )
        });
        let waits = self.session.status.broker.ledgers.consensus.waits();
        waits.set(self.session.topic.ledger(), Waiter::Sink(self.settings.id()), wait);
    }
}
