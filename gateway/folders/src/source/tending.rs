//! Looks after files once they are sent. A file is withdrawn if its original changes before delivery, and the original
//! may be moved or deleted after delivery.

use super::Source;
use super::tracker::{Outcome, Sent};
use crate::medium::unless_absent;
use crate::session::Failure;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use waybill_broker::files::{Delivery, File, FileError};
use waybill_ledger::findings::Check;
use waybill_ledger::partition::BatchEntry;
use waybill_tasks::tick;
use waybill_types::files::DropReason;
use waybill_types::{Height, Offset};

/// How long to wait for a reader's signature. A reader has a file a moment before its signature is certified here.
const SIGNED_WITHIN: Duration = Duration::from_secs(2);
const SIGNED_POLL: Duration = Duration::from_millis(100);
const DELIVERIES_EVERY: Duration = Duration::from_millis(500);
const DELIVERIES_AT_ONCE: usize = 1024;
const READERS_EVERY: Duration = Duration::from_secs(5);
/// How long a topic may be without a reader before an alert. An operator usually shares it just after adding its
/// source.
const UNREAD_ALERT_AFTER: Duration = Duration::from_secs(15);
const UNREAD_REPEAT_AFTER: Duration = Duration::from_secs(3600);

impl Source {
    pub(super) async fn miss(&self, sent: Sent, is_certain: bool) -> Result<Outcome, Failure> {
        let Some(file) = self.file(sent.manifest).await? else {
            return Ok(if is_certain { Outcome::Forget } else { Outcome::Postpone(None) });
        };
        if unless_absent(self.origin.settings.medium.stamp(&file.manifest.name.as_str().into()).await)?.is_some() {
            return Ok(Outcome::Postpone(None));
        }
        if self.needs_original(sent.manifest).await? {
            self.withdraw(sent.manifest, "its original was removed").await?;
        }
        Ok(Outcome::Forget)
    }

    /// Whether a reader lacks a file of which the connector has no copy.
    pub(super) async fn needs_original(&self, manifest: Offset) -> Result<bool, Failure> {
        let is_in_place = self.first_chunk(manifest)?.map_or(!self.origin.settings.copies, |chunk| chunk.is_in_place());
        Ok(is_in_place && self.stays_owed(manifest).await?)
    }

    /// Whether a reader lacks a file, and is not about to sign for it.
    pub(super) async fn stays_owed(&self, manifest: Offset) -> Result<bool, Failure> {
        let until = Instant::now() + SIGNED_WITHIN;
        while self.is_owed(manifest)? {
            if Instant::now() >= until {
                return Ok(true);
            }
            sleep(SIGNED_POLL).await;
        }
        Ok(false)
    }

    /// Withdraws the trigger of a file that will be sent again, so that the trigger is resent after the new version.
    pub(super) async fn withdraw_trigger(&self, name: &str, manifest: Offset) -> Result<(), Failure> {
        let Some((key, trigger)) = self.tracker.lock().trigger_of(name, manifest) else { return Ok(()) };
        self.note(key, Outcome::Remember(Sent { stamp: None, ..trigger }));
        self.session.state.sync().await?;
        self.withdraw(trigger.manifest, "it is the trigger of a file whose original has changed").await?;
        self.origin.changed.notify_one();
        Ok(())
    }

    pub(super) async fn withdraw(&self, manifest: Offset, reason: &str) -> Result<(), Failure> {
        if let Some(file) = self.file(manifest).await? {
            self.session.status.record(Check::FileWithdrawn, reason, Some(("offset", manifest as u64)), 1).await;
            file.withdraw().await?;
        }
        Ok(())
    }

    /// Whether a reader still lacks the file. This is also true for a topic without readers, which may get one later.
    fn is_owed(&self, manifest: Offset) -> Result<bool, Failure> {
        let deliveries = self.session.topic.deliveries_of_own(manifest)?;
        let lacks = |delivery: &Delivery| !matches!(delivery, Delivery::Checked(_) | Delivery::Refused);
        Ok((deliveries.is_empty() || deliveries.values().any(lacks)) && self.dropped(manifest)?.is_none())
    }

    /// Whether no reader has received the file. Returns false if the ledger is cut there, since it then cannot say.
    pub(super) fn has_reached_nobody(&self, manifest: Offset) -> Result<bool, Failure> {
        Ok(self.session.manifest(manifest)?.is_some_and(|entry| !self.session.topic.has_reached_a_reader(&entry)))
    }

    pub(super) fn first_chunk(&self, manifest: Offset) -> Result<Option<Arc<BatchEntry>>, Failure> {
        let reader = self.session.reader()?;
        for page in reader.pieces(reader.entry_at(manifest)?.and_then(|entry| entry.file()), Height::MAX) {
            if let Some(chunk) = page?.into_iter().find(|entry| entry.chunk().is_some()) {
                return Ok(Some(chunk));
            }
        }
        Ok(None)
    }

    /// Raises an alert when a reader declines the topic, or when no partner reads it, and at each start while that
    /// lasts. Ends each alert when its cause has gone.
    pub(super) async fn run_readers(&self) -> Result<Infallible, Failure> {
        let status = &self.session.status;
        let mut changes = status.broker.ledgers.consensus.system_changed();
        let mut known = Vec::new();
        let mut alert_at = None;
        let mut _watches;
        loop {
            let outlook = self.session.topic.outlook()?;
            if outlook.declined.iter().any(|org| !known.contains(org)) {
                status.alert(Check::SourceDeclined, &format!("declined by {}", outlook.declined.join(", ")), None);
            }
            // A refusal has its own alert.
            let unread =
                outlook.why_nobody().filter(|_| !self.origin.settings.is_private && outlook.declined.is_empty());
            let now = Instant::now();
            alert_at = unread.as_ref().map(|_| alert_at.unwrap_or(now + UNREAD_ALERT_AFTER));
            if let Some(why) = unread.as_ref().filter(|_| alert_at.is_some_and(|alert_at| alert_at <= now)) {
                status.alert(Check::SourceUnread, why, None);
                alert_at = Some(now + UNREAD_REPEAT_AFTER);
            }
            let ended = [(Check::SourceDeclined, outlook.declined.is_empty()), (Check::SourceUnread, unread.is_none())];
            _watches = ended.map(|(check, has_ended)| has_ended.then(|| status.watch(check, |_| true)));
            known = outlook.declined;
            // A grant can also end by its time, which changes no ledger.
            tokio::select! {
                Ok(()) = changes.changed() => {}
                () = tick(READERS_EVERY) => {}
            }
        }
    }

    /// Keeps checking the files whose originals are moved or deleted after delivery, and queues a task for each
    /// delivered file.
    pub(super) async fn run_deliveries(&self) -> Result<Infallible, Failure> {
        let mut from = 0;
        // Keep a trigger's original while an earlier file may have to be sent again.
        let mut is_earlier_owed = false;
        loop {
            is_earlier_owed &= from > 0;
            let page = self.tracker.lock().awaited.as_ref().map(|awaited| {
                Vec::from_iter(awaited.range(from..).take(DELIVERIES_AT_ONCE).map(|(offset, key)| (*offset, *key)))
            });
            let Some(page) = page else { return std::future::pending().await };
            from = page.get(DELIVERIES_AT_ONCE - 1).map_or(0, |(last, _)| last + 1);
            for (manifest, key) in page {
                if !self.session.topic.is_delivered(manifest)? {
                    is_earlier_owed = is_earlier_owed || self.is_owed(manifest)?;
                } else if !(is_earlier_owed && self.tracker.lock().is_trigger(&key)) {
                    self.tracker.lock().on_delivered(key, manifest, Instant::now());
                    self.queued.notify_one();
                }
                tokio::task::coop::consume_budget().await;
            }
            tick(DELIVERIES_EVERY).await;
        }
    }

    pub(super) async fn take_away(&self, sent: Sent) -> Result<Outcome, Failure> {
        let (Some(file), Some(stamp)) = (self.file(sent.manifest).await?, sent.stamp) else {
            return Ok(Outcome::Leave);
        };
        // A reader may have been added while the task was queued.
        if !self.session.topic.is_delivered(sent.manifest)? {
            return Ok(Outcome::AwaitReader(sent.stamp));
        }
        // A reader can sign its check a moment before its copy is durable, so wait for its receipt too. A reader that
        // declines the topic in that moment never sends one, and is left out.
        let mut keepers = file.deliveries()?;
        keepers.retain(|reader, _| !self.session.topic.is_declined_by(reader));
        if keepers.is_empty() {
            return Ok(Outcome::AwaitReader(sent.stamp));
        }
        for reader in keepers.keys() {
            if !file.is_received_by(reader).await? {
                return Ok(Outcome::AwaitReader(sent.stamp));
            }
        }
        Ok(self.clear(&file.manifest.name, stamp).await.map(|()| Outcome::Forget)?)
    }

    /// Returns the file with this manifest, or `None` once the manifest is erased or has expired.
    pub(super) async fn file(&self, manifest: Offset) -> Result<Option<File>, FileError> {
        match self.session.topic.version(manifest).await {
            Err(FileError::NoFile) => Ok(None),
            file => file.map(Some),
        }
    }

    /// Returns the reason why the file with a batch at this offset was dropped, if it was.
    pub(super) fn dropped(&self, offset: Offset) -> Result<Option<DropReason>, FileError> {
        Ok(self.session.reader()?.entry_at(offset)?.map_or(Some(DropReason::Expired), |entry| entry.dropped))
    }
}
