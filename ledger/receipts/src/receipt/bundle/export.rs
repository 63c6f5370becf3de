//! This module exports a bundle from the global ledger, section by section.
//!
//! Each section is verified before it is written.

use super::certified::Extract;
use super::frames::{FRAME_BYTES_MAX, Format, FrameWriter};
use super::verify::{CLAIMS_MAX, Verifier};
use super::{Certified, Claim, Exported, Head, Section};
use crate::receipt::carried::Carried;
use crate::receipt::content::Disclosure;
use crate::receipt::{ExportError, ParseError, ReadBatch, Story, VerifyError, received};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Range, RangeInclusive};
use waybill_ledger::evidence::{Deliveries, LedgerSource, Level, SourceError, SystemSource, signed_batches};
use waybill_ledger::global::{GlobalLedger, KnownTopic, LedgerView, Span};
use waybill_ledger::witness::{Countersignature, Countersigned};
use waybill_types::{Codec, Epoch, LedgerId, Offset, OrgId};

/// The offsets that a bundle covers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Selection {
    /// The topic's name.
    pub topic: String,
    /// One partition, or `None` for all partitions.
    pub partition: Option<u32>,
    /// The offsets in each partition. Those without evidence here are omitted: markers, and batches that are cut off or
    /// not certified yet.
    pub offsets: RangeInclusive<Offset>,
    /// The only organisation whose deliveries are shown, or `None` to show all.
    pub receiver: Option<OrgId>,
    /// Narrows the selection further to these ranges, each in one partition, in any order. No range is silently
    /// omitted: it is an error if either of its ends has no evidence here.
    pub only: Option<Vec<(u32, RangeInclusive<Offset>)>>,
}

impl Selection {
    /// The ranges of `only` in a partition, in order. Those that touch are joined.
    fn ranges_in(&self, partition: u32) -> Option<Vec<RangeInclusive<Offset>>> {
        let listed = self.only.as_ref()?.iter().filter(|(of, _)| *of == partition);
        Some(joined(listed.map(|(_, range)| range.clone()).collect()))
    }
}

/// Sorts ranges, and joins those that touch.
pub(super) fn joined(mut ranges: Vec<RangeInclusive<Offset>>) -> Vec<RangeInclusive<Offset>> {
    ranges.sort_by_key(|range| *range.start());
    ranges.dedup_by(|later, earlier| {
        let touches = *later.start() <= earlier.end().saturating_add(1);
        if touches {
            *earlier = *earlier.start()..=*earlier.end().max(later.end());
        }
        touches
    });
    ranges
}

/// Streams a format 2 receipt to `write`, verifying each piece first. Writes nothing if there is no evidence.
pub fn export_bundle(
    global: &GlobalLedger,
    selection: &Selection,
    mut write: impl FnMut(Vec<u8>) -> Result<(), SourceError>,
) -> Result<Exported, ExportError> {
    let known = global.topic(&selection.topic).ok_or_else(|| ExportError::UnknownTopic(selection.topic.clone()))?;
    let mut cursors = Cursor::all(global, &known, selection)?;
    let mut writer = Writer::new(global, &known, &cursors, Format::Evidence)?;
    let mut exported = Exported::default();
    for cursor in &mut cursors {
        while let Some(section) = cursor.next_section()? {
            writer.section(section)?.iter().for_each(|story| exported.add(story));
            write(writer.frames.take())?;
        }
    }
    write(writer.finish(selection, &cursors)?)?;
    Ok(exported)
}

/// Verifies the head and the sections, and frames them.
pub(super) struct Writer {
    pub frames: FrameWriter,
    verifier: Verifier,
    carried: Carried,
    is_empty: bool,
}

impl Writer {
    pub fn new(
        global: &GlobalLedger,
        known: &KnownTopic,
        cursors: &[Cursor<'_>],
        format: Format,
    ) -> Result<Self, ExportError> {
        let mut carried = carried_for(global, cursors.iter().map(|cursor| cursor.view.ledger()));
        let needs_signers = carried.keyring().has_members() || global.system().has_cards();
        if needs_signers || cursors.iter().any(|cursor| cursor.is_of_file) {
            // Collect the signers in a first pass. The head is written first, and must certify the key of everyone who
            // signed anything in the sections.
            cursors.iter().try_for_each(|cursor| cursor.clone().add_signers(&mut carried))?;
        } else {
            carried.add_all();
        }
        let mut head = head(global, known.leaf_index, &mut carried)?;
        let sent_ms = cursors.iter().map(Cursor::first_sent_ms).collect::<Result<Vec<_>, _>>()?;
        head.cards = carried.cards(&global.view(LedgerId::SYSTEM), sent_ms.into_iter().min().unwrap_or(u64::MAX));
        let verifier = Verifier::new(format, &head, global.genesis(), carried.expected())?;
        let mut frames = FrameWriter::titled(format.title());
        frames.push(&head.to_bytes());
        Ok(Writer { frames, verifier, carried, is_empty: true })
    }

    pub fn section(&mut self, mut section: Section) -> Result<Vec<Story>, ExportError> {
        // Drop the countersignatures of witnesses that signed after the head was written, because the head does not
        // certify their keys.
        section.countersignatures.retain(|each| self.carried.has(&each.org));
        let stories = self.verifier.section(&section)?;
        self.frames.push(&section.to_bytes());
        self.is_empty = false;
        Ok(stories)
    }

    /// Writes what the receipt discloses of the last section's next batch, and adds it to that batch's stories.
    pub fn content(
        &mut self,
        disclosure: &Disclosure,
        stories: &mut [Story],
        read: ReadBatch,
    ) -> Result<(), ExportError> {
        disclosure.show_in(stories, read)?;
        self.frames.push(&disclosure.to_bytes());
        Ok(())
    }

    /// Returns the file's last bytes or, if no section was written, the error that says why.
    pub fn finish(self, selection: &Selection, cursors: &[Cursor<'_>]) -> Result<Vec<u8>, ExportError> {
        let (first, last) = selection.offsets.clone().into_inner();
        match (self.is_empty, cursors.iter().any(|cursor| (0..cursor.view.cut_before()).contains(&first))) {
            (false, _) => Ok(self.frames.finish()),
            (true, true) => Err(ExportError::CutOff(first)),
            (true, false) if first == last => Err(ExportError::UnknownOffset(first)),
            (true, false) => Err(ExportError::Empty(selection.topic.clone())),
        }
    }
}

/// Starts collecting a receipt's signers, with all past and present replicas of the system ledger and of these ledgers.
pub(super) fn carried_for(global: &GlobalLedger, ledgers: impl IntoIterator<Item = LedgerId>) -> Carried {
    let system = global.view(LedgerId::SYSTEM);
    let mut carried = Carried::new(system.keyring(), system.rules());
    for terms in ledgers.into_iter().chain([LedgerId::SYSTEM]).filter_map(|ledger| global.terms_of(ledger)) {
        terms.iter().for_each(|term| carried.add_replicas(&term.membership));
    }
    carried
}

/// Builds the head, which proves the topic that this leaf of the system ledger created.
pub(super) fn head(global: &GlobalLedger, leaf_index: u64, carried: &mut Carried) -> Result<Head, ExportError> {
    let system = global.view(LedgerId::SYSTEM);
    let created = prove_leaf(&system, leaf_index)?;
    add_signers(&created, carried);
    let steps = steps(&system, 1..created.epoch)?;
    Ok(Head { network: global.genesis().network_id(), steps, created, changes: carried.changes(), cards: Vec::new() })
}

fn add_signers(proved: &Certified, carried: &mut Carried) {
    for extract in &proved.extracts {
        extract.entries.iter().for_each(|it| carried.add_entry(extract.origin, &it.entry));
    }
}

/// The progress of one partition's export.
#[derive(Clone)]
pub(super) struct Cursor<'a> {
    pub view: LedgerView<'a>,
    receiver: Option<&'a OrgId>,
    /// Whether this is a file's receipt. If so, it omits evidence that says nothing about the file's content. It also
    /// omits drops, because one drop can name a thousand other files.
    pub is_of_file: bool,
    next: Offset,
    last: Offset,
    /// The ranges to export, which ascend and do not touch.
    ranges: Vec<RangeInclusive<Offset>>,
    /// The size of the ledger's tree when the export began.
    tree_size: u64,
    /// The newest leaf in the sections so far. Later checkpoints must cover it too, so that epochs never go back.
    newest_leaf: u64,
    /// The epoch of the last section's checkpoint.
    epoch: Epoch,
}

impl<'a> Cursor<'a> {
    /// Creates a cursor for each selected partition.
    pub fn all(
        global: &'a GlobalLedger,
        known: &KnownTopic,
        selection: &'a Selection,
    ) -> Result<Vec<Self>, ExportError> {
        let Selection { topic, partition, only, .. } = selection;
        let listed: BTreeSet<u32> = only.iter().flatten().map(|(partition, _)| *partition).collect();
        let highest = listed.last().copied().max(*partition);
        if let Some(partition) = highest.filter(|asked| *asked as usize >= known.topic.partitions.len()) {
            return Err(ExportError::UnknownPartition { topic: topic.clone(), partition });
        }
        if known.topic.is_at_home() {
            return Err(ExportError::AtHome(topic.clone()));
        }
        // Check every range first. The export stops at a batch that is not certified yet, which would silently drop the
        // later ranges.
        for (partition, range) in only.iter().flatten() {
            let ledger = LedgerId::new(known.topic.id, *partition);
            let view = global.view(ledger);
            for offset in [*range.start(), *range.end()] {
                let Some(batch) = global.sent_at(ledger, offset).map_err(SourceError::from)? else {
                    let is_cut_off = offset < view.cut_before();
                    return Err(if is_cut_off {
                        ExportError::CutOff(offset)
                    } else {
                        ExportError::UnknownOffset(offset)
                    });
                };
                view.certificate_covering(batch.leaf_index)?.ok_or(ExportError::NotCertified(offset))?;
            }
        }
        global.check_readable(known.topic.id).map_err(SourceError::from)?;
        let ledgers = known.topic.ledgers().filter(|ledger| {
            partition.is_none_or(|only| only == ledger.partition)
                && (only.is_none() || listed.contains(&ledger.partition))
        });
        Ok(ledgers.map(|ledger| Cursor::new(global, ledger, selection)).collect())
    }

    /// Creates a cursor whose end is fixed now. Otherwise the export of a busy partition would never finish.
    fn new(global: &'a GlobalLedger, ledger: LedgerId, selection: &'a Selection) -> Self {
        let Selection { offsets, receiver, .. } = selection;
        let (end, tree_size) = global.head(ledger).map_or((0, 0), |tip| (tip.next_offset, tip.tree.size()));
        let next = *offsets.start();
        let last = *offsets.end().min(&(end - 1));
        let receiver = receiver.as_ref();
        let listed = selection.ranges_in(ledger.partition).unwrap_or_else(|| vec![0..=Offset::MAX]);
        let within = listed.into_iter().map(|range| next.max(*range.start())..=last.min(*range.end()));
        Cursor {
            view: global.view(ledger),
            receiver,
            is_of_file: false,
            next,
            last,
            ranges: within.filter(|range| !range.is_empty()).collect(),
            tree_size,
            newest_leaf: 0,
            epoch: 1,
        }
    }

    /// Whether all these offsets are to be exported.
    pub fn selects(&self, offsets: RangeInclusive<Offset>) -> bool {
        let place = self.ranges.partition_point(|range| range.end() < offsets.end());
        self.ranges.get(place).is_some_and(|range| range.contains(offsets.start()))
    }

    /// Returns the offsets of the batches of which only a part is to be exported, in order.
    pub fn cut_batches(&self, global: &GlobalLedger) -> Result<Vec<RangeInclusive<Offset>>, SourceError> {
        let mut cut: Vec<RangeInclusive<Offset>> = Vec::new();
        for range in &self.ranges {
            for end in [range.start(), range.end()] {
                if cut.last().is_some_and(|known| known.contains(end)) {
                    continue;
                }
                let batch = global.sent_at(self.view.ledger(), *end)?.map(|batch| batch.offsets());
                cut.extend(batch.filter(|batch| !range.contains(batch.start()) || !range.contains(batch.end())));
            }
        }
        Ok(cut)
    }

    /// Widens the export to whole batches. The cursor must not have moved yet.
    pub fn widen(&mut self, global: &GlobalLedger) -> Result<(), SourceError> {
        let cut = self.cut_batches(global)?;
        self.ranges = joined(self.ranges.drain(..).chain(cut).collect());
        self.next = self.ranges.first().map_or(self.next, |first| *first.start());
        self.last = self.ranges.last().map_or(self.last, |last| *last.end());
        Ok(())
    }

    fn add_signers(mut self, carried: &mut Carried) -> Result<(), ExportError> {
        while let Some(section) = self.next_section()? {
            add_signers(&section.evidence, carried);
            carried.add(section.countersignatures.iter().map(|each| &each.org));
        }
        Ok(())
    }

    /// Returns when the cursor's next batch was sent, in milliseconds since 1970, or `u64::MAX` if there is no next
    /// batch.
    fn first_sent_ms(&self) -> Result<u64, ExportError> {
        Ok(self.next_spans(1)?.first().map_or(u64::MAX, |span| span.batch.time_ms))
    }

    fn next_section(&mut self) -> Result<Option<Section>, ExportError> {
        self.advance(self.spans()?)
    }

    /// The candidates for the next section.
    pub fn spans(&self) -> Result<Vec<Span>, ExportError> {
        use Level::{Committed, Dropped, Retrieved};
        let mut spans = self.next_spans(CLAIMS_MAX)?;
        for span in &mut spans {
            span.evidence.retain(|(level, org, leaf)| *leaf < self.tree_size && level.concerns(org, self.receiver));
            if self.is_of_file {
                span.evidence.retain(|(level, ..)| !matches!(level, Retrieved | Committed | Dropped));
            }
        }
        Ok(spans)
    }

    /// Up to `count` spans of the next range that has any. Further ranges are added while they begin in the same batch,
    /// so that the records which are chosen from one batch share a section.
    fn next_spans(&self, count: usize) -> Result<Vec<Span>, ExportError> {
        let mut spans: Vec<Span> = Vec::new();
        for range in &self.ranges[self.ranges.partition_point(|range| *range.end() < self.next)..] {
            let end = spans.last().map_or(Offset::MAX, |span| *span.batch.offsets().end());
            if spans.len() == count || *range.start() > end {
                break;
            }
            let offsets = self.next.max(*range.start())..=end.min(*range.end());
            let is_cut_short = end < *range.end();
            spans.extend(self.view.spans(offsets, count - spans.len())?);
            if is_cut_short {
                break;
            }
        }
        Ok(spans)
    }

    /// Builds a section from as many of these spans as fit, and moves the cursor past them.
    pub fn advance(&mut self, mut spans: Vec<Span>) -> Result<Option<Section>, ExportError> {
        spans.truncate(CLAIMS_MAX);
        while let Some(mut section) = self.section(&spans)? {
            let unproved = self.include_batches(&mut section, &spans)?;
            if !unproved.is_empty() {
                spans.iter_mut().for_each(|span| span.evidence.retain(|(.., leaf)| !unproved.contains(leaf)));
                continue;
            }
            if section.to_bytes().len() <= FRAME_BYTES_MAX {
                self.epoch = section.evidence.epoch;
                self.next = section.claims.last().map_or(self.last, |claim| claim.last) + 1;
                let leaves = section.claims.iter().flat_map(|claim| claim.leaves.iter().copied());
                self.newest_leaf = leaves.fold(self.newest_leaf, u64::max);
                return Ok(Some(section));
            }
            if spans.len() == 1 {
                return Err(VerifyError::Text(ParseError::TooLarge).into());
            }
            spans.truncate(spans.len() / 2);
        }
        Ok(None)
    }

    /// Adds the paths from the section's batches to their receivers' roots. Returns the leaves that must be left out
    /// instead.
    fn include_batches(&self, section: &mut Section, spans: &[Span]) -> Result<BTreeSet<u64>, ExportError> {
        let mut batches: BTreeMap<u64, BTreeSet<Offset>> = BTreeMap::new();
        for span in &spans[..section.claims.len()] {
            let receipts =
                span.evidence.iter().filter(|(level, ..)| matches!(level, Level::Received | Level::Rechecked));
            receipts.for_each(|(.., leaf)| _ = batches.entry(*leaf).or_default().insert(span.batch.base_offset));
        }
        let mut unproved = BTreeSet::new();
        for (leaf, entry) in section.evidence.entries() {
            let Some(wanted) = batches.get(&leaf) else { continue };
            match received::prove(&self.view, leaf, entry, wanted)? {
                Some(inclusion) => section.inclusions.push(inclusion),
                None if signed_batches(entry).is_some() || self.is_of_file => _ = unproved.insert(leaf),
                None => {}
            }
        }
        Ok(unproved)
    }

    /// Removes the countersignatures of other members from a receipt for one receiver, so that it does not name them.
    /// They stay only if no countersignature would be left.
    fn without_other_readers(&self, all: Vec<Countersignature>, spans: &[Span]) -> Vec<Countersignature> {
        let Some(receiver) = self.receiver else { return all };
        let system = self.view.system();
        let is_named_anyway = |org: &OrgId| {
            org == receiver || system.roster().is_core(org) || spans.iter().any(|span| span.batch.sender == *org)
        };
        let named: Vec<_> = all.iter().filter(|each| is_named_anyway(&each.org)).cloned().collect();
        if named.is_empty() { all } else { named }
    }

    /// The part of these spans' evidence that is certified, if any is.
    fn section(&self, spans: &[Span]) -> Result<Option<Section>, ExportError> {
        let view = &self.view;
        let all: BTreeSet<u64> = spans.iter().flat_map(Span::leaves).collect();
        let covering = |index: &u64| view.best_covering(self.newest_leaf.max(*index)).transpose();
        let Some(Countersigned { certificate, countersignatures }) = all.iter().rev().find_map(covering).transpose()?
        else {
            return Ok(None);
        };
        let tree_size = certificate.checkpoint.tree_size;
        let leaves: Vec<u64> = all.range(..tree_size).copied().collect();
        let claim = |span: &Span| Claim {
            first: span.first,
            last: span.last,
            leaves: span.leaves().filter(|index| *index < tree_size).collect(),
        };
        // A span's oldest leaf is its `Send`.
        let claims = spans.iter().map(claim).take_while(|claim| !claim.leaves.is_empty()).collect();
        let extracts = view.map_excerpts(&leaves, |excerpt| Extract::of_excerpt(excerpt, &leaves))?;
        let extracts = extracts.ok_or_else(|| missing(view, "an entry"))?;
        let evidence = Certified::new(certificate, extracts, view.shared_path(&leaves, tree_size)?);
        let steps = steps(view, self.epoch..evidence.epoch)?;
        Ok(Some(Section {
            partition: view.ledger().partition,
            steps,
            evidence,
            claims,
            countersignatures: self.without_other_readers(countersignatures, spans),
            inclusions: Vec::new(),
        }))
    }
}

/// The votes that ended these epochs.
pub(super) fn steps(view: &LedgerView<'_>, epochs: Range<Epoch>) -> Result<Vec<Certified>, ExportError> {
    let step = |epoch: Epoch| {
        let index = view.leaf_of_epoch(epoch + 1)?.ok_or_else(|| missing(view, "a change of replicas"))?;
        prove_leaf(view, index)
    };
    epochs.map(step).collect()
}

/// One leaf under the first certificate that covers it.
fn prove_leaf(view: &LedgerView<'_>, index: u64) -> Result<Certified, ExportError> {
    let certificate = view.certificate_covering(index)?.ok_or_else(|| missing(view, "a certificate"))?;
    let extract = view.signed_leaf(index)?.and_then(|leaf| Extract::of_leaf(index, leaf));
    let path = view.inclusion(index, certificate.checkpoint.tree_size)?;
    let (extract, path) = extract.zip(path).ok_or_else(|| missing(view, "an entry"))?;
    Ok(Certified::new(certificate, vec![extract], path))
}

fn missing(view: &LedgerView<'_>, what: &'static str) -> ExportError {
    ExportError::Missing { ledger: view.ledger(), what }
}
