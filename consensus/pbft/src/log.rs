//! Keeps the message log, which has one slot for each sequence between the watermarks.

use crate::io::PersistId;
use crate::message::Prepared;
use crate::{ReplicaIndex, Sequence, View};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use bytes::Bytes;
use waybill_types::envelope::EnvelopeHeader;
use waybill_types::{Body, Codec, Digest, Origins, Signature};

/// The slots of (h, h + L].
#[derive(Debug)]
pub(crate) struct Log {
    low: Sequence,
    length: u64,
    /// The last sequence of the epoch, once it is known.
    end: Option<Sequence>,
    slots: BTreeMap<Sequence, Slot>,
}

impl Log {
    pub(crate) fn new(low: Sequence, length: u64) -> Self {
        Log { low, length, end: None, slots: BTreeMap::new() }
    }

    /// The low watermark (h): the last stable checkpoint.
    pub(crate) fn low(&self) -> Sequence {
        self.low
    }

    /// The high watermark (H), which never lies beyond the end of the epoch.
    pub(crate) fn high(&self) -> Sequence {
        self.low.saturating_add(self.length).min(self.end.unwrap_or(Sequence::MAX))
    }

    /// The last sequence of the epoch, if it is known.
    pub(crate) fn end(&self) -> Option<Sequence> {
        self.end
    }

    /// Ends the epoch here. Votes on later sequences are void, since no replica executes them in this epoch.
    pub(crate) fn end_at(&mut self, sequence: Sequence) {
        self.end = Some(sequence);
        self.slots.split_off(&sequence.saturating_add(1));
    }

    /// Whether a sequence lies between the watermarks.
    pub(crate) fn contains(&self, sequence: Sequence) -> bool {
        sequence > self.low && sequence <= self.high()
    }

    /// The slot of a sequence, if it exists.
    pub(crate) fn get(&self, sequence: Sequence) -> Option<&Slot> {
        self.slots.get(&sequence)
    }

    /// The slot of a sequence, mutably.
    pub(crate) fn get_mut(&mut self, sequence: Sequence) -> Option<&mut Slot> {
        self.slots.get_mut(&sequence)
    }

    /// The slot of a sequence between the watermarks, created if needed.
    pub(crate) fn open(&mut self, sequence: Sequence) -> Option<&mut Slot> {
        self.contains(sequence).then(|| self.slots.entry(sequence).or_default())
    }

    /// The slots after a sequence.
    pub(crate) fn after(&self, sequence: Sequence) -> impl Iterator<Item = (Sequence, &Slot)> {
        self.slots.range(sequence.saturating_add(1)..).map(|(sequence, slot)| (*sequence, slot))
    }

    /// All slots, mutably.
    pub(crate) fn slots_mut(&mut self) -> impl Iterator<Item = &mut Slot> {
        self.slots.values_mut()
    }

    /// Raises the low watermark and discards the slots at or below it.
    pub(crate) fn advance(&mut self, low: Sequence) {
        self.low = self.low.max(low);
        self.slots = self.slots.split_off(&self.low.saturating_add(1));
    }
}

/// The protocol state of one sequence.
#[derive(Debug, Default)]
pub(crate) struct Slot {
    /// Bodies by digest. Different views may have proposed different ones.
    bodies: BTreeMap<Digest, StoredBody>,
    /// The current primary's proposal, while it is not acceptable or earlier sequences are missing.
    pub offer: Option<Offer>,
    /// The newest proposal that we made or agreed to.
    pub accepted: Option<Accepted>,
    /// Each backup's prepare of the highest view.
    pub prepares: BTreeMap<ReplicaIndex, PrepareVote>,
    /// The prepared certificate of the highest view. View changes carry these as P.
    pub prepared: Option<Prepared>,
    /// A peer's prepared certificate, which we may have committed to and forgotten. It only goes into view changes.
    pub recalled: Option<Prepared>,
    /// Each replica's commit of the highest view, ours once its certificate is durable.
    pub commits: BTreeMap<ReplicaIndex, (View, Digest)>,
    /// What a quorum has committed.
    pub decided: Option<(View, Digest)>,
    /// The replicas whose equivocation at this sequence has been reported.
    pub reported: BTreeSet<ReplicaIndex>,
}

impl Slot {
    /// The proposal known for a view, with the primary's signature.
    pub(crate) fn proposal(&self, view: View) -> Option<(Digest, Signature)> {
        let accepted = self.accepted.as_ref().map(|accepted| (accepted.view, accepted.digest, accepted.proposal));
        let offered = self.offer.as_ref().map(|offer| (offer.view, offer.digest, offer.proposal));
        [accepted, offered].into_iter().flatten().find(|known| known.0 == view).map(|known| (known.1, known.2))
    }

    /// Returns the prepared certificate that our view change for `view` carries. A recalled certificate of `view` or
    /// later is left out, since it shows that the view has already begun.
    pub(crate) fn claimed_for(&self, view: View) -> Option<&Prepared> {
        let recalled = self.recalled.iter().filter(|recalled| recalled.view < view);
        recalled.chain(&self.prepared).max_by_key(|prepared| prepared.view)
    }

    /// The digest that is decided for this sequence, or else accepted in this view.
    pub(crate) fn digest(&self, view: View) -> Option<Digest> {
        let accepted = self.accepted.as_ref().filter(|accepted| accepted.view == view).map(|accepted| accepted.digest);
        self.decided.map(|decided| decided.1).or(accepted)
    }

    /// A known body.
    pub(crate) fn body(&self, digest: &Digest) -> Option<&StoredBody> {
        self.bodies.get(digest)
    }

    /// All known bodies.
    #[cfg(feature = "simulator")]
    pub(crate) fn bodies(&self) -> impl Iterator<Item = &StoredBody> {
        self.bodies.values()
    }

    /// Records a body's progress towards being durable.
    pub(crate) fn set_durability(&mut self, digest: &Digest, durability: Durability) {
        if let Some(stored) = self.bodies.get_mut(digest) {
            stored.durability = stored.durability.max(durability);
        }
    }

    /// Stores a body. Above the limit, the unreferenced body of the lowest view is evicted.
    pub(crate) fn keep(&mut self, view: View, content: Content, limit: usize) -> Digest {
        let digest = content.digest;
        let stored = self.bodies.entry(digest).or_insert(StoredBody { content, view, durability: Durability::Loose });
        stored.view = stored.view.max(view);
        while self.bodies.len() > limit {
            let referred = [
                Some(digest),
                self.offer.as_ref().map(|offer| offer.digest),
                self.accepted.as_ref().map(|accepted| accepted.digest),
                self.prepared.as_ref().map(|prepared| prepared.digest),
                self.decided.map(|decided| decided.1),
            ];
            let spare = self.bodies.iter().filter(|(digest, _)| !referred.contains(&Some(**digest)));
            let Some(oldest) = spare.min_by_key(|(_, body)| (body.durability, body.view)).map(|(digest, _)| *digest)
            else {
                break;
            };
            self.bodies.remove(&oldest);
        }
        digest
    }
}

/// A proposal waiting for acceptance.
#[derive(Debug)]
pub(crate) struct Offer {
    pub view: View,
    pub digest: Digest,
    pub proposal: Signature,
    pub body: Body,
    /// Whether its refusal has been reported.
    pub refused: bool,
}

/// A proposal that we made or agreed to.
#[derive(Debug)]
pub(crate) struct Accepted {
    pub view: View,
    pub digest: Digest,
    pub proposal: Signature,
    /// It is durable with its body: our vote counts.
    pub voted: bool,
}

/// A verified prepare.
#[derive(Debug)]
pub(crate) struct PrepareVote {
    pub view: View,
    pub digest: Digest,
    pub signature: Signature,
}

/// A body and its durability.
#[derive(Debug)]
pub(crate) struct StoredBody {
    pub content: Content,
    /// The highest view in which it was seen.
    pub view: View,
    pub durability: Durability,
}

/// A body's progress towards being durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Durability {
    /// In memory only.
    Loose,
    /// In this record, which is not known to be durable yet.
    Queued(PersistId),
    /// In a durable record.
    Durable,
}

/// An encoded body, and what the core needs to know of it.
#[derive(Clone, Debug)]
pub(crate) struct Content {
    pub digest: Digest,
    pub bytes: Bytes,
    /// Whether a checkpoint follows it.
    pub checkpoint: bool,
    /// Whether it may end the epoch, so that nothing may follow until it has executed.
    pub closes: bool,
    pub headers: Vec<EnvelopeHeader>,
}

impl Content {
    /// Extracts what the core needs from a decoded body.
    pub(crate) fn new(digest: Digest, bytes: Bytes, body: &Body) -> Self {
        let headers = body.envelopes.iter().map(|envelope| envelope.header).collect();
        Content { digest, bytes, checkpoint: body.asks_checkpoint(), closes: body.closes(), headers }
    }

    /// Encodes a body.
    pub(crate) fn encode(body: &Body) -> Self {
        let bytes = body.to_bytes();
        Self::new(Body::digest(&bytes), bytes, body)
    }

    /// Decodes a body; none if it is not canonical.
    pub(crate) fn parse(bytes: &Bytes) -> Option<(Self, Body)> {
        Self::parse_as(Body::digest(bytes), bytes)
    }

    /// Like `parse`, with a digest that is already known. Hashing a large body again would be expensive.
    pub(crate) fn parse_as(digest: Digest, bytes: &Bytes) -> Option<(Self, Body)> {
        let body = Body::from_bytes(bytes).ok()?;
        Some((Self::new(digest, bytes.clone(), &body), body))
    }

    /// The null request, which fills gaps in a view change and executes as an empty block.
    pub(crate) fn null() -> Self {
        Self::encode(&Body::default())
    }
}

/// A position in the sequence of bodies, and the state derived from the bodies up to it.
#[derive(Clone, Debug)]
pub(crate) struct Position {
    /// The last sequence.
    pub sequence: Sequence,
    /// Each origin's next expected envelope.
    pub origins: Origins,
    /// The last sequence with a checkpoint.
    pub checkpoint: Sequence,
    /// The last sequence with a closing body, or 0.
    pub closing: Sequence,
}

impl Position {
    /// Advances to the next sequence. Out-of-order envelopes are skipped, as in the ledger.
    pub(crate) fn advance(&mut self, content: &Content, interval: u64) {
        self.sequence += 1;
        for header in &content.headers {
            let _skipped = self.origins.advance(header);
        }
        if content.checkpoint || self.sequence.is_multiple_of(interval) {
            self.checkpoint = self.sequence;
        }
        if content.closes {
            self.closing = self.sequence;
        }
    }
}
