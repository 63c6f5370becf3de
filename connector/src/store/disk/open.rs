//! This module opens a disk store, and reconciles its index with the journal and with the segments on the other medium.

use super::elsewhere::{Elsewhere, RemoteSegments};
use super::index::{Index, Key, Mark, Place};
use super::reclaim::{LABELS, Medium, REMOVALS, removals_in, report_lost};
use super::{DiskOptions, OpenError};
use crate::store::Labelled;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use waybill_storage::derived;
use waybill_storage::journal::{self, Journal, Position, ReadError, Scan, StreamId, SyncMode, Visited};
use waybill_storage::table::{Resources, Table, TableError};

/// What the journal and the index are opened with.
struct Opening<'a> {
    name: &'a str,
    dir: &'a Path,
    options: &'a DiskOptions,
    elsewhere: Option<Arc<dyn Elsewhere>>,
    /// The segments that are known to be on the other medium, with the lengths of their objects.
    objects: BTreeMap<u64, u64>,
}

/// Opens the store in `dir`. Also returns how many stored payloads are missing.
pub(super) fn open(
    name: &str,
    dir: &Path,
    resources: &Resources,
    options: &DiskOptions,
    found: Option<RemoteSegments>,
) -> Result<(Medium, u64), OpenError> {
    let index = open_index(&dir.join("index"), resources, options.index_bytes_limit)?;
    let elsewhere = found.as_ref().map(|found| found.elsewhere.clone());
    let (objects, unknown) = match found.map(|found| found.objects) {
        Some(Ok(objects)) => (objects, None),
        Some(Err(source)) => (BTreeMap::new(), Some(source)),
        None => (BTreeMap::new(), None),
    };
    let opening = Opening { name, dir, options, elsewhere, objects };
    let opened = match index.is_rebuilding()? {
        true => None,
        false => opening.open_fitting(&index)?,
    };
    let (journal, mut lost_payloads) = match (opened, &unknown) {
        (Some(journal), None) => (journal, 0),
        (Some(journal), Some(_)) if index.is_compared()? => (journal, 0),
        (_, Some(source)) => return Err(OpenError::Elsewhere { dir: dir.to_owned(), source: source.clone() }),
        (None, None) => opening.rebuild(&index)?,
    };
    metrics::counter!("waybill_connector_lost_payloads_total", "store" => name.to_owned()).increment(lost_payloads);
    // A crash left these segments on the disk as well, so move them again.
    index.objects().into_iter().filter(|segment| journal.has_segment(*segment)).for_each(|it| index.set_object(it, 0));
    let is_there = |segment| {
        journal.has_segment(segment)
            || match unknown {
                None => opening.objects.contains_key(&segment),
                Some(_) => index.object(segment).is_some(),
            }
    };
    let known = index.segments();
    for segment in known.into_iter().filter(|segment| !is_there(*segment)) {
        let payloads = index.forget_segment(segment).map_or(0, |usage| usage.payloads);
        if payloads > 0 {
            report_lost(name, segment, payloads);
            lost_payloads += payloads;
        }
    }
    if opening.elsewhere.is_some() && unknown.is_none() {
        index.set_compared()?;
    }
    Ok((Medium::new(name, journal, index, opening.elsewhere), lost_payloads))
}

/// Opens the index. A damaged one is moved aside, and a new one is built from the segments.
fn open_index(dir: &Path, resources: &Resources, memory_limit: u64) -> Result<Index, OpenError> {
    let open = || Table::open(dir, resources).and_then(|table| Index::new(table, memory_limit));
    match open() {
        Err(error @ TableError::Damaged { .. }) => {
            let aside = derived::put_aside(dir);
            let aside = aside.map_err(|source| TableError::Io { dir: dir.to_owned(), source })?;
            tracing::error!(%error, aside = %aside.display(), "payload index moved aside, rebuilding it");
            Ok(open()?)
        }
        opened => Ok(opened?),
    }
}

impl Opening<'_> {
    /// Opens the journal, scanning from the index's mark. `None` if the index does not match the journal.
    fn open_fitting(&self, index: &Index) -> Result<Option<Journal>, OpenError> {
        let mark = index.mark()?;
        match self.open_journal(mark, index, BTreeMap::new()) {
            Ok((journal, fits)) => {
                let is_known = |segment: &u64| index.object(*segment).is_some() || journal.has_segment(*segment);
                let knows_all = self.objects.keys().all(is_known);
                Ok(((fits || mark.is_none()) && knows_all).then_some(journal))
            }
            Err(OpenError::Journal(journal::OpenError::EndsBefore { end, scan_from, .. })) => {
                tracing::error!(store = self.name, %end, index = %scan_from, "the segments end before the last indexed record");
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// Opens the journal, and indexes `objects` and the records after `mark`. Also returns whether the marked record
    /// exists. If it does not, the index belongs to another journal or records were lost.
    fn open_journal(
        &self,
        mark: Option<Mark>,
        index: &Index,
        mut objects: BTreeMap<u64, u64>,
    ) -> Result<(Journal, bool), OpenError> {
        let mut fits = false;
        let mut replay = Replay { index, label: None };
        let journal_options = journal::Options {
            segment_bytes: self.options.segment_bytes,
            preallocate: self.options.preallocate,
            sync: if self.options.sync { SyncMode::Always } else { SyncMode::Os },
            scan: Scan::Headers,
            independent: true,
            scan_from: mark.map(|mark| mark.position),
            first_segment: self.objects.keys().next_back().map_or(1, |last| last + 1),
            // Never reached: the semaphore admits less, and the journal releases bytes before reporting them durable.
            queue_bytes_limit: 2 * self.options.queue_bytes_limit as u64 + (64 << 20),
            // A spare segment would keep the bytes of removed payloads.
            spare_segments: 0,
            // As with Kafka, the kernel decides how much of a backlog is read from memory.
            cached_segments: u64::MAX,
            ..journal::Options::new(self.name)
        };
        let journal = Journal::open(self.dir, journal_options, &mut |mut record: Visited<'_>| {
            if mark.is_some_and(|mark| mark.position == record.position) {
                fits = mark.is_some_and(|mark| mark.stream == record.stream);
                return Ok(());
            }
            // Index in write order, so that later removals and re-insertions win.
            let behind = objects.split_off(&record.position.segment);
            self.note_objects(&mut replay, std::mem::replace(&mut objects, behind))?;
            // If this segment is both on the disk and on the other medium, index it from the disk only.
            objects.remove(&record.position.segment);
            let position = record.position;
            let stream = record.stream;
            let length = record.length;
            replay.note(position, stream, length, || record.payload().map_err(|error| error.to_string()))?;
            Ok(())
        })?;
        if self.objects.keys().next_back() >= Some(journal.segment_numbers().end()) {
            return Err(OpenError::Outdated { dir: self.dir.to_owned() });
        }
        objects.retain(|segment, _| !journal.has_segment(*segment));
        self.note_objects(&mut replay, objects).map_err(|error| match error.downcast::<TableError>() {
            Ok(error) => OpenError::Index(*error),
            Err(error) => {
                let source = crate::store::StoreError::Unavailable(error.to_string());
                OpenError::Elsewhere { dir: self.dir.to_owned(), source }
            }
        })?;
        Ok((journal, fits))
    }

    /// Indexes the segments on the other medium.
    fn note_objects(
        &self,
        replay: &mut Replay<'_>,
        objects: BTreeMap<u64, u64>,
    ) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        let Some(elsewhere) = &self.elsewhere else { return Ok(()) };
        for (segment, object_bytes) in objects {
            let records = elsewhere.records(segment, object_bytes)?;
            let mut labels = elsewhere.labels(segment, object_bytes, &records)?;
            for record in records {
                let payload = || match labels.as_mut().filter(|_| record.stream == LABELS) {
                    Some(labels) => Ok(labels.split_to(labels.len().min(record.length as usize))),
                    None => elsewhere.read(&record, object_bytes).map_err(|error| error.to_string()),
                };
                replay.note(record.position, record.stream, record.length, payload)?;
            }
            replay.index.set_object(segment, object_bytes);
        }
        Ok(())
    }

    /// Opens the journal and rebuilds the index from it. Also returns how many indexed payloads are missing.
    fn rebuild(&self, index: &Index) -> Result<(Journal, u64), OpenError> {
        tracing::warn!(store = self.name, "the payload index does not match the segments and is rebuilt");
        index.begin_rebuild()?;
        let (journal, _) = self.open_journal(None, index, self.objects.clone())?;
        let lost = index.finish_rebuild(|key, position| match journal.stream(position) {
            Ok(stream) => Key::from(stream) == key,
            // Keep the entry: the I/O error may be transient.
            Err(ReadError::Io { .. }) => true,
            Err(_) => index.object(position.segment).is_some(),
        })?;
        if let Some((first, last)) = lost.between {
            let payloads = lost.count;
            let commitments = &lost.named;
            tracing::error!(
                store = self.name, payloads, %first, %last, ?commitments,
                "payloads that were kept are gone from the segments between these positions, and cannot be served; \
                 the commitments of some begin like this"
            );
        }
        Ok((journal, lost.count))
    }
}

/// Puts records into the index, in the order in which they were written.
struct Replay<'a> {
    index: &'a Index,
    /// The label in the previous record, if that record was a label.
    label: Option<Labelled>,
}

impl Replay<'_> {
    fn note(
        &mut self,
        position: Position,
        stream: StreamId,
        length: u32,
        payload: impl FnOnce() -> Result<Bytes, String>,
    ) -> Result<(), TableError> {
        let index = self.index;
        let label = self.label.take();
        if stream == LABELS {
            self.label = payload().ok().and_then(|label| Labelled::from_bytes(&label));
        } else if stream == REMOVALS {
            let removals = payload().unwrap_or_else(|error| {
                tracing::error!(%position, %error, "a removal record is damaged: some removed payloads may reappear");
                Bytes::new()
            });
            let mut removed = Vec::new();
            for (key, at) in removals_in(&removals) {
                // A payload that was stored again since then has another position, and stays.
                removed.extend(index.find(key)?.filter(|found| found.place.position == at));
            }
            index.remove(&removed, Mark { position, stream }, length.max(1));
        } else {
            let key = Key::from(stream);
            // The journal does not say why a payload was stored again, so assume that its earlier copy may be damaged.
            if index.place(key)?.is_some_and(|earlier| earlier.position < position) {
                index.suspect(key)?;
            }
            index.insert(key, Place { position, length }, label.filter(|label| Key::from(&label.key) == key));
        }
        if index.claim_flush() {
            index.flush()?;
        }
        Ok(())
    }
}
