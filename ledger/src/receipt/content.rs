//! This module checks a batch in a receipt against the commitments that a story proves.

use super::{Level, ParseError, Story, VerifyError};
use crate::manifest::Manifest;
use bytes::Bytes;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use waybill_types::codec::Reader;
use waybill_types::digest::Hasher;
use waybill_types::entry::SendEntry;
use waybill_types::{Codec, Commitment, DecodeError, Offset, OrgId, Salt};

/// Reads all records of a Kafka batch, with offsets that count from 0. This crate has no Kafka codecs, so the caller
/// supplies this function.
pub type ReadBatch = fn(&Bytes) -> Result<Vec<Record>, String>;

/// A batch with everything else that is needed to recompute its commitment.
#[derive(Clone, PartialEq, Eq, derive_more::Debug)]
#[debug("Opening({} bytes)", batch.len())]
pub struct Opening {
    /// The commitment's salt.
    pub salt: Salt,
    /// The data key, if the batch is sealed. It opens no other batch.
    pub key: Option<[u8; 32]>,
    /// The canonical batch, in plain text.
    pub batch: Bytes,
}

/// A record, as its producer wrote it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    /// The record's offset in its partition, or within the batch as a `ReadBatch` function returns it.
    pub offset: Offset,
    /// The record's timestamp, in milliseconds since 1970, by the producer's clock.
    pub timestamp_ms: i64,
    /// The record's key, or `None` if it is null.
    pub key: Option<Bytes>,
    /// The record's value, or `None` for a tombstone.
    pub value: Option<Bytes>,
    /// The headers' names and values.
    pub headers: Vec<(Bytes, Option<Bytes>)>,
}

/// What a story's offsets hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Content {
    /// The records as they were sent.
    Sent(Vec<Record>),
    /// The records that their sender says are left, after compaction or an erasure.
    Rewritten(Vec<Record>),
    /// The manifest of a file.
    File(Manifest),
}

impl Content {
    /// How many offsets it shows.
    pub(super) fn count(&self) -> u64 {
        match self {
            Content::Sent(records) | Content::Rewritten(records) => records.len() as u64,
            Content::File(_) => 1,
        }
    }
}

impl Opening {
    /// Computes the batch's commitment. A sealed batch is encrypted again first, because its commitment is to the
    /// ciphertext.
    pub fn commitment(&self) -> Commitment {
        let Some(key) = &self.key else { return Commitment::new(&[&self.batch], &self.salt) };
        let cipher = LessSafeKey::new(UnboundKey::new(&AES_256_GCM, key).expect("the key has 32 bytes"));
        let mut sealed = self.batch.to_vec();
        let nonce = Nonce::assume_unique_for_key([0; NONCE_LEN]);
        let tag = cipher.seal_in_place_separate_tag(nonce, Aad::empty(), &mut sealed).expect("GCM takes 64 GiB");
        Commitment::new(&[&Hasher::digest(b"waybill-data-key-v1", key).0, &sealed, tag.as_ref()], &self.salt)
    }
}

/// The spaces before the batch's last byte are stored as a count, because that is where a manifest has its padding.
impl Codec for Opening {
    fn encode(&self, out: &mut Vec<u8>) {
        let (last, start) = self.batch.split_last().unwrap_or((&0, &[]));
        let spaces = start.iter().rev().take(u16::MAX.into()).take_while(|byte| **byte == b' ').count();
        (self.salt, self.key).encode(out);
        self.batch.slice(..start.len() - spaces).encode(out);
        (spaces as u16, *last).encode(out);
    }
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let (salt, key) = Codec::decode(input)?;
        let start = Bytes::decode(input)?;
        let (spaces, last) = <(u16, u8)>::decode(input)?;
        if start.ends_with(b" ") && spaces < u16::MAX {
            return Err(DecodeError::Invalid("spaces at the end of a batch must be counted"));
        }
        Ok(Opening { salt, key, batch: [&start[..], &vec![b' '; spaces.into()], &[last]].concat().into() })
    }
}

/// A batch that matches a commitment. All stories of that batch share it.
#[derive(Debug)]
pub(super) struct Opened {
    commitment: Commitment,
    is_sealed: bool,
    pub records: Vec<Record>,
}

impl Opened {
    /// Checks a batch against a story and reads its records. The commitment is checked first, so that only bytes that a
    /// sender has signed are decompressed.
    pub fn new(opening: &Opening, story: &Story, read: ReadBatch) -> Result<Self, VerifyError> {
        let mut opened =
            Opened { commitment: opening.commitment(), is_sealed: opening.key.is_some(), records: Vec::new() };
        opened.is_rewritten(story)?;
        opened.records = read(&opening.batch).map_err(|reason| error(story, reason))?;
        let (mut next, last) = story.batch().into_inner();
        for record in &mut opened.records {
            record.offset = record.offset.saturating_add(*story.batch().start());
            if !(next..=last).contains(&record.offset) {
                return Err(error(story, "its records are out of order, or beyond its offsets"));
            }
            next = record.offset + 1;
        }
        Ok(opened)
    }

    /// Gives a story its content.
    pub fn show_in(&self, story: &mut Story) -> Result<(), VerifyError> {
        story.content = Some(self.content(story)?);
        story.opened = Some(self.commitment);
        Ok(())
    }

    pub fn content(&self, story: &Story) -> Result<Content, VerifyError> {
        let before = |offset| self.records.partition_point(|record| record.offset < offset);
        let records = &self.records[before(story.offset)..before(story.last_offset + 1)];
        if self.is_rewritten(story)? {
            return Ok(Content::Rewritten(records.to_vec()));
        }
        if !story.send().is_some_and(SendEntry::is_manifest) {
            return Ok(Content::Sent(records.to_vec()));
        }
        match records {
            [Record { key: Some(name), value: Some(json), headers, .. }] if headers.is_empty() => {
                Manifest::parse(name, json).map(Content::File).map_err(|reason| error(story, reason))
            }
            _ => Err(error(story, "it is not a file's manifest")),
        }
    }

    /// Whether the batch matches the story's `Rewrite` instead of its `Send`. Fails if it matches neither.
    fn is_rewritten(&self, story: &Story) -> Result<bool, VerifyError> {
        let send = story.send().ok_or(ParseError::NotCanonical)?;
        if send.sealing().is_some() != self.is_sealed {
            Err(error(story, "a batch comes with a key if and only if it is sealed"))
        } else if send.commitment == self.commitment {
            Ok(false)
        } else if send.piece.is_none() && story.is_rewritten_to(self.commitment) {
            Ok(true)
        } else {
            Err(error(story, "it does not match the commitment that its sender signed"))
        }
    }
}

impl Story {
    /// The file, if the receipt has its manifest.
    pub fn file(&self) -> Option<&Manifest> {
        if let Content::File(manifest) = self.content.as_ref()? { Some(manifest) } else { None }
    }

    /// The organisations that have signed for the whole file.
    pub fn checked_by(&self) -> impl Iterator<Item = &OrgId> {
        self.events.iter().filter(|event| event.level == Level::Checked).map(|event| &event.org)
    }

    /// Whether a single organisation certified the story's checkpoint, and no other has countersigned it.
    pub fn lacks_countersignature(&self) -> bool {
        self.countersignatures.is_empty() && self.who_countersigned().is_some()
    }

    pub(super) fn send(&self) -> Option<&SendEntry> {
        self.events.first()?.send()
    }

    /// The offsets of the whole batch.
    pub fn batch(&self) -> std::ops::RangeInclusive<Offset> {
        self.events.first().map_or(self.offset..=self.last_offset, |sent| sent.offsets.clone())
    }
}

fn error(story: &Story, reason: impl ToString) -> VerifyError {
    VerifyError::Content { partition: story.partition, offset: story.offset, reason: reason.to_string() }
}
