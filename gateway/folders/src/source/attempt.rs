//! Makes one attempt to send a file that has settled. It checks that the file is closed and new, and decides what
//! happens to its earlier version.

use super::Source;
use super::sending::RESUMED_BYTES;
use super::tracker::{Outcome, Sent};
use super::unsent::{Obstacle, Queued, Seen};
use crate::medium::{self, Inspected};
use crate::patterns::is_data_of;
use crate::session::Failure;
use crate::settings::AfterDelivery;
use crate::state::{Key, Row};
use crate::system::Writers;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use std::io::{self, ErrorKind};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use waybill_broker::files::FileError;
use waybill_ledger::findings::Check;
use waybill_types::files::DropReason;

pub(super) const OVERWRITTEN: &str =
    "a file was overwritten before it could be sent: only its new content will be sent";
const CLAIM_POLL: Duration = Duration::from_millis(20);

pub(super) struct Attempt {
    pub source: Arc<Source>,
    /// The file's position in the order in which the source sends its files.
    pub place: u64,
    pub key: Key,
    pub seen: Seen,
    /// See [`Queued::was_open`].
    was_open: bool,
}

impl Attempt {
    /// Creates an attempt, and queues it for its turn. Must be called in the order of `place`.
    pub fn new(source: Arc<Source>, Queued { place, key, seen, was_open }: Queued) -> Self {
        if !source.origin.settings.order_timeout.is_zero() {
            source.turns.enter(place, seen.stamp.size > RESUMED_BYTES);
        }
        Attempt { source, place, key, seen, was_open }
    }

    /// Runs the attempt, and fails only if the session must end. The file then keeps its turn, so that no later file
    /// overtakes it.
    pub async fn run(self) -> Result<(), Failure> {
        let source = &self.source;
        if self.seen.is_trigger {
            source.turns.wait_for_outcomes(self.place).await;
        }
        let claiming = async {
            while !source.tracker.lock().claim(self.key) {
                sleep(CLAIM_POLL).await;
            }
        };
        self.unless_stuck(claiming).await;

        let outcome = match Box::pin(self.send_if_new()).await {
            Ok(outcome) => outcome,
            // A manifest may still reach the ledger, and only a recovery can find that out, so end the session.
            Err(failure @ Failure::Topic(FileError::Unavailable(_) | FileError::NoTopic(_))) => return Err(failure),
            Err(Failure::Storage(error)) if medium::is_disconnected(&error) => return Err(error.into()),
            Err(Failure::Storage(error)) if error.kind() == ErrorKind::NotFound => Err(Obstacle::Absent),
            Err(Failure::Storage(error)) if error.kind() == ErrorKind::Interrupted => {
                self.record(Check::SourceSkipped, OVERWRITTEN).await;
                Err(Obstacle::Changed)
            }
            Err(failure) => {
                source.session.status.alert(Check::SourceSkipped, &failure, Some(("size", self.seen.stamp.size)));
                Err(Obstacle::Failed(failure.to_string()))
            }
        };
        source.committing.lock().remove(&self.key);
        source.tracker.lock().release(&self.key);
        let has_changed = outcome == Err(Obstacle::Changed);
        if source.unsent.lock().on_attempt(&self.key, self.place, outcome, Instant::now()) || has_changed {
            source.origin.changed.notify_one();
        }
        source.turns.leave(self.place);
        Ok(())
    }

    /// Waits for one step that concerns only this file. If the step holds up later files for too long, raises an alert
    /// and lets them go ahead.
    pub async fn unless_stuck<T>(&self, step: impl Future<Output = T>) -> T {
        let stuck = async {
            let has_turn = self.source.turns.wait(self.place).await;
            sleep(self.source.origin.settings.order_timeout).await;
            has_turn
        };
        let mut step = pin!(step);
        tokio::select! {
            biased;
            done = &mut step => return done,
            true = stuck => {}
        }
        self.record(Check::FileStuck, "its folder or bucket does not answer").await;
        self.source.turns.leave(self.place);
        step.await
    }

    /// The original's chunks from a position on.
    pub fn content(&self, from: u64) -> BoxStream<'_, io::Result<Bytes>> {
        let chunks = self.source.origin.settings.medium.content(&self.seen.name, self.seen.stamp, from);
        stream::unfold(chunks, move |mut chunks| async move { Some((self.unless_stuck(chunks.next()).await?, chunks)) })
            .boxed()
    }

    async fn send_if_new(&self) -> Result<Result<(), Obstacle>, Failure> {
        let source = &self.source;
        let Seen { name, stamp, is_trigger, .. } = &self.seen;
        if *is_trigger && self.awaits_data() {
            return Ok(Err(Obstacle::AwaitsData));
        }
        let inspected = match self.unless_stuck(source.origin.settings.medium.inspect(name, *stamp)).await {
            Err(error) if error.kind() == ErrorKind::Interrupted && self.was_open => return Ok(Err(Obstacle::Changed)),
            inspected => inspected?,
        };
        if source.is_open(name, inspected.writers) {
            return Ok(Err(Obstacle::Open));
        }
        let earlier = source.tracker.lock().sent(&self.key);
        let sent = match earlier {
            Some(earlier) if earlier.stamp == Some(*stamp) || !self.supersedes(earlier, inspected).await? => {
                Sent { stamp: Some(*stamp), ..earlier }
            }
            _ => self.send().await?,
        };
        if *is_trigger {
            source.tracker.lock().note_trigger(self.key, name);
        }
        source.session.state.write(self.resends().then(|| Row::Attributes(self.key).set(&inspected.attributes)));
        source.note(self.key, Outcome::Remember(sent));
        Ok(Ok(()))
    }

    fn awaits_data(&self) -> bool {
        let is_hidden = self.source.left_out.lock().unreadable.iter().any(|path| is_data_of(path, &self.seen.name));
        is_hidden || self.source.unsent.lock().has_data_of(&self.seen)
    }

    /// Whether the file is a new version. The earlier one is withdrawn if its readers can no longer get it.
    async fn supersedes(&self, earlier: Sent, inspected: Inspected) -> Result<bool, Failure> {
        let source = &self.source;
        let size = self.seen.stamp.size;
        let dropped = source.dropped(earlier.manifest)?;
        if dropped == Some(DropReason::Withdrawn) {
            return Ok(true);
        }
        if size == earlier.size && self.begins_with(earlier).await? {
            let is_wanted = self.resends()
                || dropped == Some(DropReason::Expired) && source.has_reached_nobody(earlier.manifest)?;
            return Ok(is_wanted && self.is_written_again(earlier, inspected)?);
        }

        let is_withdrawn = source.needs_original(earlier.manifest).await?;
        if is_withdrawn {
            source.withdraw_trigger(&self.seen.name, earlier.manifest).await?;
            source.withdraw(earlier.manifest, "its original has changed").await?;
        }
        // Growth suggests that half a file was sent, unless the file stays in place and was known to be closed. Such a
        // file may be meant to grow, like a log.
        let may_be_half = inspected.writers == Writers::Unknown || source.origin.settings.after != AfterDelivery::Keep;
        if may_be_half && !is_withdrawn && size > earlier.size && self.begins_with(earlier).await? {
            self.record(Check::FileGrew, "it has grown since it was sent").await;
        }
        Ok(true)
    }

    async fn begins_with(&self, earlier: Sent) -> io::Result<bool> {
        let _room = self.source.room.take(earlier.size).await;
        Ok(self.source.session.state.key(&medium::sha256(self.content(0), earlier.size).await?.0) == earlier.content)
    }

    /// Whether the file is sent again even with the same content. A trigger always is, since its content is the same
    /// each time and often empty.
    fn resends(&self) -> bool {
        self.source.origin.settings.resends || self.seen.is_trigger
    }

    /// Whether a file with the same content and a new stamp has been written again. `chmod`, `chown` and `ln` change a
    /// stamp too, but they show in the attributes. A rewrite by `cp -p` keeps both the attributes and the modification
    /// time.
    fn is_written_again(&self, earlier: Sent, inspected: Inspected) -> Result<bool, Failure> {
        let session = &self.source.session;
        let modified_ns = self.seen.stamp.modified_ns;
        Ok(match earlier.stamp {
            Some(before) => {
                before.modified_ns != modified_ns
                    || session.state.read(Row::Attributes(self.key))? == Some(inspected.attributes)
            }
            None => session
                .reader()?
                .entry_at(earlier.manifest)?
                .is_some_and(|sent| modified_ns / 1_000_000 > sent.time_ms as i64),
        })
    }

    async fn record(&self, check: Check, reason: &str) {
        self.source.session.status.record(check, reason, Some(("size", self.seen.stamp.size)), 1).await;
    }
}

impl Source {
    fn is_open(&self, name: &str, writers: Writers) -> bool {
        match writers {
            Writers::Unknown => self.watcher.as_ref().is_some_and(|watcher| watcher.is_open(name)),
            known => known == Writers::Some,
        }
    }
}
