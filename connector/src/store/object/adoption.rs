//! This module adopts the objects that a dismissed node has left in the bucket.
//!
//! ```text
//! list -> store the live payloads that are missing here -> wait until they are in our own objects
//!      -> write the list of adopted objects into the node's part -> delete those objects -> delete the list
//! ```
//!
//! A part's objects make sense only together: a payload's label may be in the previous object, and its removal in a
//! later one. So nothing is deleted until all of them are adopted. Whoever finds the list, after a crash or beside
//! another adopter, only finishes the deletion.

use super::ObjectStore;
use super::bucket::{Bucket, Contents};
use super::format::framed;
use super::recent;
use crate::store::disk::{self, LABELS, Medium, REMOVALS, removals_in};
use crate::store::{
    Adopted, Adopter, Heir, Label, Labelled, Pending, Presence, Record, Store, StoreError, unavailable,
};
use bytes::Bytes;
use futures_util::future::try_join_all;
use std::collections::{BTreeSet, HashSet};
use std::ops::Range;
use std::sync::Arc;
use waybill_storage::journal::{Listed, Position, payload_in};
use waybill_types::NodeId;

/// How often an adoption begins anew because its objects are disappearing, before it fails.
const ATTEMPTS: usize = 4;
/// Adopted bytes that may wait on the disk for their upload. Producers need the rest of the disk's limit.
const WAITING_BYTES_MAX: u64 = 256 << 20;
const REQUESTS_AT_ONCE: usize = 16;

/// Why an attempt has ended early.
enum Interruption {
    /// An object is gone: another adopter is deleting the part, or the dismissed node still runs.
    Vanished,
    Failed(StoreError),
}

impl From<StoreError> for Interruption {
    fn from(error: StoreError) -> Self {
        Interruption::Failed(error)
    }
}

/// A segment's object with its listing.
struct Segment {
    number: u64,
    object_bytes: u64,
    records: Vec<Listed>,
}

/// The adoption of one part.
struct Adoption<'a> {
    store: &'a ObjectStore,
    part: Bucket,
    heir: &'a dyn Heir,
    /// The payloads that the dismissed node has removed, in the segments that are still to come.
    removed: HashSet<Position>,
    payloads: u64,
}

impl Adopter for ObjectStore {
    fn part(&self) -> NodeId {
        NodeId(self.moving.bucket.node)
    }

    fn has_leftovers(&self, node: NodeId) -> Pending<'_, Result<bool, StoreError>> {
        Box::pin(async move {
            let part = self.moving.bucket.of_node(node.0);
            Ok(!part.list().await?.is_empty() || part.read_adopted().await?.is_some())
        })
    }

    fn adopt<'a>(&'a self, node: NodeId, heir: &'a dyn Heir) -> Pending<'a, Result<Adopted, StoreError>> {
        Box::pin(async move {
            let part = self.moving.bucket.of_node(node.0);
            let mut adoption = Adoption { store: self, part, heir, removed: HashSet::new(), payloads: 0 };
            for _ in 0..ATTEMPTS {
                match adoption.attempt().await {
                    Ok(true) => return Ok(Adopted { payloads: adoption.payloads, has_doubtful: false }),
                    Ok(false) | Err(Interruption::Vanished) => {}
                    Err(Interruption::Failed(error)) => return Err(error),
                }
            }
            Err(unavailable(format!("the objects of node {node} keep changing: does that node still run?")))
        })
    }
}

impl Adoption<'_> {
    /// Returns true if every object that was listed at the beginning is adopted and deleted.
    async fn attempt(&mut self) -> Result<bool, Interruption> {
        let mut contents = self.part.list().await?;
        // Look for the list after listing the objects. If there is none, no adopter had begun to delete them.
        if let Some(adopted) = self.part.read_adopted().await? {
            self.delete(&adopted).await?;
            return Ok(false);
        }
        if contents.is_empty() {
            return Ok(true);
        }
        self.heir.prepare(BTreeSet::new()).await?;
        for names in contents.recent.chunks(REQUESTS_AT_ONCE) {
            let copies = try_join_all(names.iter().map(|name| self.part.read_recent(name))).await?;
            let copies = copies.into_iter().collect::<Option<Vec<_>>>().ok_or(Interruption::Vanished)?;
            self.keep(copies.into_iter().flat_map(recent::payloads).collect()).await?;
        }
        let damaged = self.take_segments(&contents).await?;
        contents.segments.retain(|number, _| !damaged.contains(number));

        if !contents.is_empty() {
            let moving = &self.store.moving;
            moving.disk.on_medium(Medium::seal).await?;
            moving.await_full_segments().await?;
            self.part.write_adopted(&contents).await?;
            self.delete(&contents).await?;
        }
        match damaged.first() {
            None => Ok(true),
            Some(number) => {
                let path = self.part.segment(*number);
                Err(StoreError::Corrupt(format!("the object {path} cannot be read: restore it, or delete it")).into())
            }
        }
    }

    /// Stores the live payloads of all segments, and returns the segments whose listings are damaged. It goes from the
    /// newest to the oldest, so that it has seen a payload's removal when it comes to the payload.
    async fn take_segments(&mut self, contents: &Contents) -> Result<BTreeSet<u64>, Interruption> {
        self.removed.clear();
        let mut damaged = BTreeSet::new();
        let mut later: Option<Segment> = None;
        for (number, object_bytes) in contents.segments.clone().into_iter().rev() {
            let records = match self.part.listed(number, object_bytes).await {
                Ok(records) => records,
                Err(StoreError::Corrupt(_)) if self.part.is_gone(number).await? => return Err(Interruption::Vanished),
                Err(StoreError::Corrupt(_)) => {
                    damaged.insert(number);
                    continue;
                }
                Err(error) => return Err(error.into()),
            };
            let segment = Segment { number, object_bytes, records };
            let last_label = self.last_label(&segment).await?;
            if let Some(later) = later.replace(segment) {
                self.take_segment(&later, last_label, contents).await?;
            }
            if let Some(labelled) = last_label {
                self.label_own_copy(labelled).await?;
            }
        }
        if let Some(oldest) = later {
            self.take_segment(&oldest, None, contents).await?;
        }
        Ok(damaged)
    }

    /// The label with which a segment ends. Its payload is the first record of the next segment.
    async fn last_label(&self, segment: &Segment) -> Result<Option<Labelled>, Interruption> {
        let Some(last) = segment.records.last().filter(|last| last.stream == LABELS) else { return Ok(None) };
        Ok(self.read(segment, last).await?.and_then(|label| Labelled::from_bytes(&label)))
    }

    /// Labels our copy of a payload that has come without its label from the dismissed node's disk.
    async fn label_own_copy(&mut self, Labelled { label, key }: Labelled) -> Result<(), StoreError> {
        if self.store.find(vec![key]).await? != [Presence::Unlabelled] {
            return Ok(());
        }
        match Store::read(self.store, vec![key]).await.pop() {
            Some(Ok(Some(kept))) => {
                let record = Record { commitment: key, parts: vec![kept.batch], salt: kept.salt, label: Some(label) };
                self.keep(vec![record]).await
            }
            None | Some(Ok(None) | Err(StoreError::Corrupt(_))) => Ok(()),
            Some(Err(error)) => Err(error),
        }
    }

    /// Stores a segment's live payloads. Only the part of the object in which some are missing here is downloaded.
    async fn take_segment(
        &mut self,
        segment: &Segment,
        label_before: Option<Labelled>,
        contents: &Contents,
    ) -> Result<(), Interruption> {
        let records = &segment.records;
        for record in records {
            if record.stream == REMOVALS && record.length > 0 {
                let note = self.read(segment, record).await?.unwrap_or_default();
                let positions = removals_in(&note).map(|(_, position)| position);
                self.removed.extend(positions.filter(|position| contents.segments.contains_key(&position.segment)));
            }
        }
        let mut live = Vec::new();
        for (place, record) in records.iter().enumerate() {
            if record.stream != REMOVALS && record.stream != LABELS && !self.removed.remove(&record.position) {
                live.push((place, record.stream));
            }
        }
        let missing = move |medium: &Arc<Medium>| {
            let mut missing = Vec::new();
            for (place, stream) in live {
                if medium.index.presence(stream.into()).map_err(unavailable)? != Presence::Labelled {
                    missing.push(place);
                }
            }
            Ok(missing)
        };
        let missing = self.store.moving.disk.on_medium(missing).await?;
        let (Some(&first), Some(&last)) = (missing.first(), missing.last()) else { return Ok(()) };

        // Begin one record earlier, which may be the first payload's label.
        let span = extent(&records[first.saturating_sub(1)]).start..extent(&records[last]).end;
        let image = self.part.download(segment.number, span.clone()).await?.ok_or(Interruption::Vanished)?;
        let content = |record: &Listed| {
            let Range { start, end } = extent(record);
            let bytes = image.get(start.checked_sub(span.start)? as usize..end.checked_sub(span.start)? as usize)?;
            payload_in(&image.slice_ref(bytes), record.position)
        };
        let mut payloads = Vec::new();
        for place in missing {
            let Some(payload) = content(&records[place]).and_then(disk::payload_in) else {
                let position = records[place].position;
                tracing::error!(store = self.store.moving.name, %position, "a dismissed node's payload is damaged");
                continue;
            };
            let labelled = match place.checked_sub(1).map(|before| &records[before]) {
                None => label_before,
                Some(before) if before.stream == LABELS => content(before).and_then(|it| Labelled::from_bytes(&it)),
                Some(_) => None,
            };
            let label = labelled.filter(|labelled| labelled.key == payload.commitment).map(|labelled| labelled.label);
            payloads.push(Record { label, ..payload });
        }
        Ok(self.keep(payloads).await?)
    }

    /// Reads a small record. Returns `None` if it is damaged.
    async fn read(&self, segment: &Segment, record: &Listed) -> Result<Option<Bytes>, Interruption> {
        let framed = self.part.read(segment.number, extent(record), segment.object_bytes).await?;
        Ok(payload_in(&framed.ok_or(Interruption::Vanished)?, record.position))
    }

    /// Stores those payloads that are missing here. They need no recent copies, because the dismissed node's objects
    /// stay until ours are written.
    async fn keep(&mut self, records: Vec<Record>) -> Result<(), StoreError> {
        let moving = &self.store.moving;
        let missing = moving.missing(records).await?;
        if missing.is_empty() {
            return Ok(());
        }
        if moving.only_here() > WAITING_BYTES_MAX.min(self.store.local_bytes_limit / 2) {
            moving.await_full_segments().await?;
        }
        let ledgers = BTreeSet::from_iter(missing.iter().filter_map(|it| it.label).map(|label: Label| label.ledger));
        self.heir.prepare(ledgers).await?;
        let keeping = Vec::from_iter(missing.into_iter().map(|record| moving.keep_on_disk(record)));
        self.payloads += try_join_all(keeping).await?.len() as u64;
        Ok(())
    }

    /// Deletes adopted objects, and then their list.
    async fn delete(&self, adopted: &Contents) -> Result<(), StoreError> {
        for names in adopted.recent.chunks(REQUESTS_AT_ONCE) {
            try_join_all(names.iter().map(|name| self.part.delete_recent(name))).await?;
        }
        let segments = Vec::from_iter(adopted.segments.keys().copied());
        for numbers in segments.chunks(REQUESTS_AT_ONCE) {
            try_join_all(numbers.iter().map(|number| self.part.delete(*number))).await?;
        }
        self.part.delete_adopted().await
    }
}

fn extent(record: &Listed) -> Range<u64> {
    framed(record.position.offset, record.length)
}
