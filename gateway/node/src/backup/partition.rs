//! Brings a backup's pieces of one ledger up to date.
//!
//! The node cannot read the pieces that it wrote earlier. Instead it compares their fingerprints with the ledger, and
//! writes a piece again from its own stores if any batch in it has been erased, rewritten or deleted. Sent and received
//! batches have separate pieces.

use super::format::{Batches, Kept};
use super::run::{Failure, Output};
use super::selection::{Page, Selection};
use crate::deletion::erasures_in_log;
use crate::payloads::at_once;
use crate::wanted::Origin;
use crate::{hurrying, participation};
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;
use waybill_connector::Connector;
use waybill_connector::backup::Exported;
use waybill_consensus::node::Node;
use waybill_consensus::replica::ReplicaHandle;
use waybill_ledger::partition::BatchEntry;
use waybill_storage::hint::Hint;
use waybill_types::digest::Hasher;
use waybill_types::plural::{agreeing, count};
use waybill_types::{Commitment, Digest, Height, LedgerId, Offset, OrgId};

/// The size at which a piece is closed. Erasing one record makes the next run write about this much again.
pub(super) const PIECE_BYTES: usize = 8 << 20;
/// While a ledger's last piece is smaller than this, a run extends it instead of adding another, so that frequent runs
/// leave few files.
pub(super) const SMALL_PIECE_BYTES: u64 = 1 << 20;
/// The space that a batch takes in a piece besides its payload.
const BATCH_BYTES: usize = 128;
/// How long a ledger may take to certify what it has executed. A node with many busy partitions waits for four seconds.
const CERTIFIED_WITHIN: Duration = Duration::from_secs(15);
/// The age below which a missing batch may still be on its way from another of our nodes.
const ARRIVES_WITHIN_MS: u64 = 10_000;
const FINGERPRINT: &[u8] = b"waybill-backup-batches-v1";

/// The state of a ledger that a backup is to show.
pub(super) struct Point {
    /// Whether a successor may have nothing but the backup to continue the ledger from. If so, the point is a certified
    /// block.
    pub is_ours: bool,
    /// Whether the backup gets the blocks too. If others sequence the ledger, its blocks serve as evidence, and may go
    /// beyond the point.
    has_chain: bool,
    height: Height,
    tree_size: u64,
    offsets: Range<Offset>,
    /// The log end offset at that moment. It is beyond `offsets` if the newest blocks were not certified in time.
    log_end: Offset,
}

impl Point {
    pub async fn now(node: &Node, connector: Option<&Connector>, replica: &ReplicaHandle) -> Self {
        let has_copies = connector.is_some_and(|connector| !connector.tally().of(replica.ledger).is_empty());
        let reader = &replica.reader;
        let org = node.org();
        let is_ours = replica.ledger == LedgerId::SYSTEM || reader.membership().is_only_of(org);
        let has_chain = || {
            is_ours
                || reader.involved().senders.contains(org)
                || has_copies
                || node.global().last_received(replica.ledger, org).or_log("the backup gets the blocks") != Some(None)
        };
        let height = reader.executed_height();
        let tree_size = reader.tree_size();
        let offsets = reader.log_start_offset()..reader.log_end_offset();
        let executed =
            Point { is_ours, has_chain: false, log_end: offsets.end, height, tree_size, offsets: offsets.clone() };
        if !has_chain() && !participation::reads(node, replica) {
            return executed;
        }
        let height = certified(replica).await;
        // Flush deferred evidence, or a batch that we have just signed for would be left out as unsigned.
        let outstanding = hurrying::before_copying(node, vec![replica.ledger]).await;
        hurrying::log(node, &outstanding, "a backup goes on");
        let executed = Point { has_chain: has_chain(), ..executed };
        match reader.header(height) {
            _ if !is_ours => executed,
            Ok(Some(header)) => {
                Point { height, tree_size: header.tree_size, offsets: offsets.start..header.next_offset, ..executed }
            }
            // The ledger has no certified block yet, or none after its cut.
            _ => Point { height, offsets: offsets.start..offsets.start, ..executed },
        }
    }
}

/// Waits up to `CERTIFIED_WITHIN` until the replica's executed blocks are certified. Returns the height of its last
/// certified block.
async fn certified(replica: &ReplicaHandle) -> Height {
    let height = replica.reader.executed_height();
    let mut progress = replica.progress();
    let _ = timeout(CERTIFIED_WITHIN, progress.wait_for(|it| it.stable >= height || it.halted)).await.map(drop);
    last_certified(replica)
}

fn last_certified(replica: &ReplicaHandle) -> Height {
    replica.reader.latest_certificate().map_or(0, |certificate| certificate.checkpoint.height)
}

/// What a backup lacks of a ledger.
#[derive(Default)]
pub(super) struct Shortfall {
    pub what: Option<String>,
    /// Whether another attempt may do better.
    pub may_pass: bool,
}

pub(super) struct Copier<'a> {
    pub node: &'a Node,
    pub connector: Option<&'a Connector>,
    pub replica: &'a ReplicaHandle,
    pub has_received: bool,
    pub unusable: &'a BTreeSet<Digest>,
    pub out: &'a mut Output,
}

/// A piece of batches that is being filled.
struct OpenPiece {
    offsets: Range<Offset>,
    /// Each with its sender.
    batches: Vec<(OrgId, Exported)>,
    size_bytes: usize,
    lacking: u64,
    /// Whether a batch that the piece lacks will probably be here soon.
    awaits: bool,
}

impl OpenPiece {
    fn at(offset: Offset) -> Self {
        OpenPiece { offsets: offset..offset, batches: Vec::new(), size_bytes: 0, lacking: 0, awaits: false }
    }
}

impl Copier<'_> {
    pub async fn copy(&mut self, point: &Point) -> Result<Shortfall, Failure> {
        self.forget_branch()?;
        let replica = self.replica;
        let kept = self.kept(Origin::Sent);
        if point.height < kept.erased_through {
            let what = "this node has less of it than the backup, which keeps what it had";
            return Ok(Shortfall { what: Some(what.into()), may_pass: false });
        }
        let mut awaits = self.copy_batches(point, Origin::Sent).await?;
        if self.has_received && !replica.reader.involved().senders.iter().all(|sender| sender == self.node.org()) {
            awaits |= self.copy_batches(point, Origin::Received).await?;
        }
        let has_changed = self.has_changed(point.height, point.tree_size);
        match (point.has_chain, point.is_ours) {
            (false, _) => self.forget_chain(),
            (true, true) => self.copy_chain(point.height).await?,
            // A restore takes only payloads that the chain names.
            (true, false) if has_changed => self.copy_chain(certified(replica).await).await?,
            (true, false) => self.copy_chain(last_certified(replica)).await?,
        }
        if point.is_ours && (has_changed || replica.reader.log_start_offset() > point.offsets.start) {
            let what = "its batches were rewritten faster than they could be copied, and some do not match its ledger";
            return Ok(Shortfall { what: Some(what.into()), may_pass: true });
        }
        if point.offsets.end < point.log_end {
            let what = format!("the records from offset {} on are not certified yet: see /readyz", point.offsets.end);
            return Ok(Shortfall { what: Some(what), may_pass: false });
        }
        let index = &self.out.index;
        let kept = [&index.ledgers, &index.received].into_iter().filter_map(|all| all.get(&replica.ledger));
        let lacking: u64 = kept.flat_map(|kept| &kept.batches).map(|batches| batches.lacking).sum();
        let why = if awaits { "being rewritten or copied" } else { "not on this node: see `waybill payload lost`" };
        Ok(Shortfall {
            what: (lacking > 0)
                .then(|| format!("{} {} {why}", count(lacking, "batch"), agreeing(lacking, "is", "are"))),
            may_pass: awaits,
        })
    }

    fn kept(&mut self, origin: Origin) -> &mut Kept {
        let all = match origin {
            Origin::Sent => &mut self.out.index.ledgers,
            Origin::Received => &mut self.out.index.received,
        };
        all.entry(self.replica.ledger).or_default()
    }

    /// Whether anything was erased, dropped or rewritten after the block at `height`, at which the tree has `tree_size`
    /// leaves.
    fn has_changed(&self, height: Height, tree_size: u64) -> bool {
        let reader = &self.replica.reader;
        reader.erasures().newest().max(reader.uploads().newest_drop()) > height || reader.rewritten_below() > tree_size
    }

    /// Updates the pieces of sent or received batches. Returns whether they lack batches that will probably be here
    /// soon.
    async fn copy_batches(&mut self, point: &Point, origin: Origin) -> Result<bool, Failure> {
        let mut awaits = false;
        let mut settled = point.offsets.end;
        if let Some(connector) = self.connector {
            let selection = Selection { node: self.node, connector, replica: self.replica, origin };
            let Kept { end, erased_through, rewritten_below, .. } = *self.kept(origin);
            let may_differ = self.has_changed(erased_through, rewritten_below)
                || !selection.is_followed()
                || self.replica.reader.erasures().has_own();
            // Find the settled offset before copying, so that the next run looks again at anything that changes during
            // this run.
            let first = if may_differ && origin == Origin::Received { 0 } else { end };
            // A batch that an erasure removed whole comes back once we have pulled its rewrite.
            self.kept(origin).end = first;
            settled = selection.settled_until(first..point.offsets.end.max(end)).await?;
            for offsets in self.outdated(selection, may_differ).await? {
                awaits |= self.replace(selection, OpenPiece::at(offsets.start), offsets.end).await?;
            }
            awaits |= self.append(selection, point.offsets.end).await?;
        }
        let kept = self.kept(origin);
        kept.end = settled;
        kept.erased_through = point.height;
        kept.rewritten_below = point.tree_size;
        Ok(awaits)
    }

    /// Returns the ranges of offsets that must be written again, up to the end of the last piece.
    ///
    /// Adjacent ranges are merged, which joins the pieces that compaction has shrunk.
    async fn outdated(&mut self, selection: Selection<'_>, may_differ: bool) -> Result<Vec<Range<Offset>>, Failure> {
        let Kept { batches: earlier, end: settled, .. } = self.kept(selection.origin).clone();
        let mut outdated: Vec<Range<Offset>> = Vec::new();
        let mut follows = false;
        let mut note = |offsets: Range<Offset>, is_outdated: bool| {
            match outdated.last_mut() {
                _ if !is_outdated => {}
                Some(last) if follows => last.end = offsets.end,
                _ => outdated.push(offsets),
            }
            follows = is_outdated;
        };
        let mut covered = settled;
        for batches in &earlier {
            // We may have signed for earlier batches after later ones.
            if let Some(first) = selection.first(covered..batches.first).await? {
                note(first..batches.first, true);
            }
            covered = covered.max(batches.end);
            let is_doubtful =
                may_differ || batches.end > settled || batches.first < self.replica.reader.log_start_offset();
            let is_outdated = batches.lacking > 0
                || self.unusable.contains(&batches.piece.digest)
                || is_doubtful && self.fingerprint(selection, batches.offsets()).await? != batches.fingerprint;
            note(batches.offsets(), is_outdated);
        }
        Ok(outdated)
    }

    /// Adds the batches after the last piece, up to an offset.
    async fn append(&mut self, selection: Selection<'_>, end: Offset) -> Result<bool, Failure> {
        let kept = self.kept(selection.origin);
        let last = kept.batches.last().cloned();
        let covered = last.as_ref().map_or(kept.end, |last| last.end.max(kept.end));
        let Some(first) = selection.first(covered..end).await? else { return Ok(false) };
        let mut open = OpenPiece::at(first);
        if let Some(last) = last.filter(|it| it.piece.size_bytes < SMALL_PIECE_BYTES) {
            let mut again = OpenPiece::at(last.first);
            self.fill(selection, &mut again, last.end).await?;
            // Replace the small piece only if the new one is complete: the old one may have the only copy of a batch.
            if again.lacking == 0 {
                open = again;
            }
        }
        self.replace(selection, open, end).await
    }

    /// Sends new pieces from the start of `open` up to `end`, and puts them in the index in place of the old ones.
    ///
    /// Returns whether they lack batches that will probably be here soon.
    async fn replace(&mut self, selection: Selection<'_>, mut open: OpenPiece, end: Offset) -> Result<bool, Failure> {
        let mut awaits = false;
        loop {
            self.fill(selection, &mut open, end).await?;
            let next = OpenPiece::at(open.offsets.end);
            let OpenPiece { offsets, batches, lacking, awaits: awaits_more, .. } = std::mem::replace(&mut open, next);
            awaits |= awaits_more;
            let mut new = None;
            if !batches.is_empty() || lacking > 0 {
                let mut fingerprint = Hasher::new(FINGERPRINT);
                batches.iter().for_each(|(_, batch)| fingerprint.update(&batch.commitment.0.0));
                let fingerprint = fingerprint.finish();
                let piece = match selection.origin {
                    Origin::Sent => self.out.piece(Vec::from_iter(batches.into_iter().map(|(_, batch)| batch))).await?,
                    Origin::Received => self.out.piece(batches).await?,
                };
                new = Some(Batches { piece, first: offsets.start, end: offsets.end, fingerprint, lacking });
            }
            let kept = self.kept(selection.origin);
            let from = kept.batches.partition_point(|it| it.end <= offsets.start);
            let to = kept.batches.partition_point(|it| it.first < offsets.end).max(from);
            // The rest of a partly replaced piece is marked as lacking, so that the next run writes it again if this
            // run ends here.
            let overlapped = kept.batches[from..to].last().filter(|it| it.end > offsets.end);
            let rest = overlapped.map(|it| Batches { first: offsets.end, lacking: 1, ..it.clone() });
            kept.batches.splice(from..to, new.into_iter().chain(rest));
            if selection.origin == Origin::Sent {
                kept.end = kept.end.max(offsets.end);
            }
            self.out.note_progress().await?;
            if offsets.end >= end {
                return Ok(awaits);
            }
        }
    }

    /// Adds batches until the piece is full, or has every batch before `end`.
    async fn fill(&self, selection: Selection<'_>, open: &mut OpenPiece, end: Offset) -> Result<(), Failure> {
        let reader = &self.replica.reader;
        let mut pages = selection.pages(open.offsets.end..end);
        while open.size_bytes < PIECE_BYTES
            && let Some(Page { mut wanted, mut next, .. }) = pages.next().await?
        {
            let entries: Vec<_> = wanted.iter().map(|(entry, _)| entry.clone()).collect();
            let mut size_bytes = open.size_bytes;
            let has_room = |entry: &&Arc<BatchEntry>| {
                let before = size_bytes;
                size_bytes += entry.send.size_bytes as usize + BATCH_BYTES;
                before < PIECE_BYTES
            };
            let count = entries.iter().take_while(has_room).count().min(at_once(&entries));
            if let Some((later, _)) = wanted.split_off(count).first() {
                next = later.base_offset;
                pages.resume_at(next);
            }
            selection.complete(&wanted).await?;
            let exported = selection.connector.export(&wanted).await?;
            let erasures = erasures_in_log(self.node, reader)?;
            let now_ms = self.node.clock().now_ms();
            for ((entry, _), batch) in wanted.iter().zip(exported) {
                // Until the batch is rewritten, its payload still holds the erased records.
                let awaits_rewrite = erasures.await_rewrite(entry);
                if let Some(batch) = batch.filter(|_| !awaits_rewrite) {
                    open.size_bytes += batch.size_bytes() + BATCH_BYTES;
                    open.batches.push((entry.sender.clone(), batch));
                    continue;
                }
                let now = reader.entry_at(entry.base_offset)?;
                let is_replaced =
                    now.is_none_or(|now| now.send.commitment != entry.send.commitment || !reader.is_live(&now));
                // A reader pulls a rewrite some time after it is sequenced, and a copy's key arrives after its payload.
                let is_arriving = selection.origin == Origin::Received
                    && selection.connector.holdings(std::slice::from_ref(entry)).await?.iter().any(|holding| {
                        holding.former.is_some() || holding.has_current && entry.send.sealing().is_some()
                    });
                open.lacking += 1;
                open.awaits |=
                    awaits_rewrite || is_replaced || is_arriving || now_ms < entry.time_ms + ARRIVES_WITHIN_MS;
            }
            open.offsets.end = next;
        }
        Ok(())
    }

    /// The fingerprint that a piece of these offsets should have now.
    async fn fingerprint(&self, selection: Selection<'_>, offsets: Range<Offset>) -> Result<Digest, Failure> {
        let erasures = erasures_in_log(self.node, &self.replica.reader)?;
        let mut fingerprint = Hasher::new(FINGERPRINT);
        let mut pages = selection.pages(offsets);
        while let Some(Page { wanted, .. }) = pages.next().await? {
            let clean = wanted.iter().filter(|(entry, _)| !erasures.await_rewrite(entry));
            clean.for_each(|(_, Commitment(payload))| fingerprint.update(&payload.0));
        }
        Ok(fingerprint.finish())
    }
}
