//! Tracks the uploads that are under way on a topic of files.
//!
//! Complete files are not kept in the state, which would otherwise grow with them. The state machine therefore does not
//! know who sent a complete file, and readers of the ledger must check that a drop comes from the file's sender or the
//! topic's owner.

use super::Call;
use std::collections::BTreeMap;
use std::sync::Arc;
use waybill_types::conditions::Ruling;
use waybill_types::entry::SendEntry;
use waybill_types::files::{CHUNK_BYTES, DropFiles, DropReason, Guard, MANIFEST_BYTES_MAX, Piece, PieceKind};
use waybill_types::{Height, Offset, OrgId, Rejection, codec_enum, codec_struct};

/// How many uploads one organisation can have open on a topic.
pub const UPLOADS_PER_ORGANISATION_MAX: usize = 10_000;

/// A file that is not complete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Upload {
    /// The organisation that sends it.
    pub sender: OrgId,
    /// The size of its chunks so far.
    pub size_bytes: u64,
    /// When the upload's last batch was sequenced, in milliseconds since 1970.
    pub touched_ms: u64,
    /// What it waits for.
    pub stage: UploadStage,
}
codec_struct!(Upload { sender, size_bytes, touched_ms, stage });

/// What an upload waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UploadStage {
    /// The upload waits for more batches.
    Open,
    /// The upload waits for a decision on its manifest, which is quarantined at this offset.
    Quarantined(Offset),
    /// The manifest was rejected, and the upload waits to be dropped.
    Rejected,
}
codec_enum!(UploadStage { 1 => Open, 2 => Quarantined(manifest), 3 => Rejected });

/// A partition's uploads, by their first offsets. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Uploads {
    open: Arc<BTreeMap<Offset, Upload>>,
    /// The block in which each [slot](Guard::slot) last changed.
    slots: Arc<BTreeMap<u16, Height>>,
    newest_drop: Height,
}
codec_struct!(Uploads { open, slots, newest_drop });

impl Uploads {
    /// The upload that began at this offset, unless it has ended.
    pub fn get(&self, file: Offset) -> Option<&Upload> {
        self.open.get(&file)
    }

    /// Lists the uploads with their first offsets, in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = (Offset, &Upload)> {
        self.open.iter().map(|(file, upload)| (*file, upload))
    }

    /// Returns the height of the last block that dropped a file, or 0 if none has.
    pub fn newest_drop(&self) -> Height {
        self.newest_drop
    }

    /// Checks a batch without changing anything, and returns the size of its file so far.
    pub(super) fn admit(
        &self,
        org: &OrgId,
        send: &SendEntry,
        piece: &Piece,
        log_start: Offset,
    ) -> Result<u64, Rejection> {
        let is_well_formed = match piece.kind {
            PieceKind::Note => send.declaration.is_none(),
            PieceKind::Chunk(chunk) => {
                send.declaration.is_none() && (1..=CHUNK_BYTES.min(send.size_bytes)).contains(&chunk.size_bytes)
            }
            PieceKind::Manifest { guard, .. } => {
                self.check(guard).map(|()| send.plain_bytes() <= MANIFEST_BYTES_MAX)?
            }
        };
        if !is_well_formed || send.record_count != 1 || send.producer.is_some() {
            return Err(Rejection::Invalid);
        }
        let Some(file) = piece.file else {
            let is_full = self.open.len() >= UPLOADS_PER_ORGANISATION_MAX
                && self.open.values().filter(|upload| upload.sender == *org).count() >= UPLOADS_PER_ORGANISATION_MAX;
            return if is_full { Err(Rejection::TooManyUploads) } else { Ok(0) };
        };
        let is_open =
            |upload: &&Upload| upload.sender == *org && upload.stage == UploadStage::Open && file >= log_start;
        self.get(file).filter(is_open).map(|upload| upload.size_bytes).ok_or(Rejection::UploadNotOpen)
    }

    /// Takes note of a batch that was [admitted](Self::admit).
    pub(super) fn append(&mut self, call: &Call, org: &OrgId, piece: &Piece, is_quarantined: bool) {
        let file = piece.file.unwrap_or(call.next_offset);
        let open = Arc::make_mut(&mut self.open);
        let new = || Upload { sender: org.clone(), size_bytes: 0, touched_ms: 0, stage: UploadStage::Open };
        let upload = open.entry(file).or_insert_with(new);
        upload.touched_ms = call.time_ms;
        match piece.kind {
            PieceKind::Note => {}
            PieceKind::Chunk(chunk) => upload.size_bytes = upload.size_bytes.saturating_add(chunk.size_bytes.into()),
            PieceKind::Manifest { guard, .. } => {
                if is_quarantined {
                    upload.stage = UploadStage::Quarantined(call.next_offset);
                } else {
                    open.remove(&file);
                }
                Arc::make_mut(&mut self.slots).insert(guard.slot, call.height);
            }
        }
    }

    /// Updates an upload after the ruling that ends its manifest's quarantine.
    pub(super) fn decide(&mut self, manifest: Offset, ruling: Ruling) {
        let Some((file, _)) = self.iter().find(|(_, upload)| upload.stage == UploadStage::Quarantined(manifest)) else {
            return;
        };
        let open = Arc::make_mut(&mut self.open);
        match ruling {
            Ruling::Release => _ = open.remove(&file),
            Ruling::Reject | Ruling::Expire => _ = open.entry(file).and_modify(|it| it.stage = UploadStage::Rejected),
        }
    }

    /// Drops files, and ends their uploads. `sender` is `None` for the topic's owner, which may drop anybody's files.
    pub(super) fn drop(&mut self, call: &Call, sender: Option<&OrgId>, drop: &DropFiles) -> Result<(), Rejection> {
        let DropFiles { files, reason, guard } = drop;
        if !(1..=DropFiles::FILES_MAX).contains(&files.len()) || !files.is_sorted_by(|left, right| left < right) {
            return Err(Rejection::Invalid);
        }
        for file in files {
            if !(0..call.next_offset).contains(file) {
                return Err(Rejection::OffsetOutOfRange);
            }
            let upload = self.get(*file);
            if upload.zip(sender).is_some_and(|(upload, sender)| upload.sender != *sender) {
                return Err(Rejection::NotAuthorised);
            }
            // Refuse to abandon a file whose manifest was sequenced before this drop, because the file may already have
            // been acknowledged.
            if *reason == DropReason::Abandoned
                && upload.is_none_or(|it| matches!(it.stage, UploadStage::Quarantined(_)))
            {
                return Err(Rejection::UploadNotOpen);
            }
        }
        if let Some(guard) = guard {
            self.check(*guard)?;
            Arc::make_mut(&mut self.slots).insert(guard.slot, call.height);
        }
        let open = Arc::make_mut(&mut self.open);
        files.iter().for_each(|file| _ = open.remove(file));
        self.newest_drop = call.height;
        Ok(())
    }

    fn check(&self, Guard { slot, seen }: Guard) -> Result<(), Rejection> {
        match seen.zip(self.slots.get(&slot)) {
            _ if slot >= Guard::SLOTS => Err(Rejection::Invalid),
            Some((seen, changed)) if *changed > seen => Err(Rejection::NameChanged),
            _ => Ok(()),
        }
    }
}
