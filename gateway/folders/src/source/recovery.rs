//! Rebuilds from the ledger what a source's state lacks: the last files before a crash, or all files after a restore.
//! The first scan then compares their originals with their manifests.

use super::Source;
use super::sending::SOURCE;
use super::tracker::{Outcome, Sent};
use crate::session::Failure;
use crate::state::{Key, Row};
use futures_util::future::try_join_all;
use std::io;
use std::sync::Arc;
use tokio::time::Instant;
use waybill_connector::{Connector, Lack};
use waybill_ledger::partition::BatchEntry;
use waybill_tasks::blocking;
use waybill_types::Offset;
use waybill_types::files::DropReason;

impl Source {
    pub(super) async fn recover(self: &Arc<Self>) -> Result<(), Failure> {
        let topic = &self.session.topic;
        let state = &self.session.state;
        let source = self.clone();
        let Some(connector) = &self.session.status.broker.connector else { return Ok(()) };
        topic.await_published().await?;
        blocking(move || source.load()).await?;
        let reader = self.session.reader()?;
        let first = state.read(Row::Next)?.unwrap_or(0);
        for page in reader.retained_pages(first..reader.log_end_offset()) {
            let mut entries = page?;
            entries.retain(|entry| entry.is_manifest() && connector.holds(entry));
            let adopting = Vec::from_iter(entries.iter().map(|entry| self.adopt(connector, entry)));
            try_join_all(adopting).await?.into_iter().flatten().for_each(|(key, outcome)| self.note(key, outcome));
            tokio::task::yield_now().await;
        }
        let uploads = topic.uploads().await?;
        let id = state.id();
        let ours = uploads.into_iter().filter(|upload| upload.description.attributes.get(SOURCE) == Some(&id));
        self.uploads.lock().extend(ours.map(|upload| (state.key(upload.description.name.as_bytes()), upload)));
        Ok(())
    }

    fn load(&self) -> io::Result<()> {
        let mut tracker = self.tracker.lock();
        let now = Instant::now();
        for row in self.session.state.all(Row::Name(Key::default())) {
            let (key, sent) = row?;
            tracker.on_outcome(key, Outcome::Remember(sent), now);
        }
        Ok(())
    }

    /// Returns the change to the state that a manifest implies, for a manifest of this node or of the node that it
    /// replaces. Withdraws a file that a reader lacks and that this node can no longer serve.
    async fn adopt(&self, connector: &Connector, entry: &BatchEntry) -> Result<Option<(Key, Outcome)>, Failure> {
        let manifest = entry.base_offset;
        let state = &self.session.state;
        let file = match self.file(manifest).await {
            Err(_) if self.is_lost(entry) => None,
            file => file?,
        };
        let Some(file) = file.filter(|file| file.manifest.in_place) else { return Ok(None) };
        let key = state.key(file.manifest.name.as_bytes());
        if self.tracker.lock().sent(&key).is_some_and(|known| known.manifest >= manifest) {
            return Ok(None);
        }
        let mut is_withdrawn = entry.dropped == Some(DropReason::Withdrawn);
        if !is_withdrawn && !self.can_serve(connector, manifest).await? && self.stays_owed(manifest).await? {
            self.withdraw(manifest, "the node that sent it was lost, so it is sent again").await?;
            is_withdrawn = true;
        }
        let sent =
            Sent { manifest, size: file.manifest.size, content: state.key(&file.manifest.sha256.0), stamp: None };
        Ok(Some((key, if is_withdrawn { Outcome::Forget } else { Outcome::Remember(sent) })))
    }

    /// Whether this node can still serve a file's chunks. No backup has the salts of chunks that were sent in place.
    /// They are all on one disk, so checking the first chunk is enough.
    async fn can_serve(&self, connector: &Connector, manifest: Offset) -> Result<bool, Failure> {
        match self.first_chunk(manifest)? {
            Some(chunk) if chunk.is_in_place() => {
                let holdings = connector.holdings(&[chunk]).await.map_err(io::Error::other)?;
                Ok(holdings.iter().all(|holding| holding.is_whole()))
            }
            copied => Ok(!copied.is_some_and(|chunk| self.is_lost(&chunk))),
        }
    }

    fn is_lost(&self, entry: &BatchEntry) -> bool {
        let mut losses = self.session.status.broker.reconciler.iter().flat_map(|reconciler| reconciler.losses());
        losses.any(|it| it.ledger == entry.ledger && it.lack == Lack::Lost && it.offsets.contains(&entry.base_offset))
    }
}
