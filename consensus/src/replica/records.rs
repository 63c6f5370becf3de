//! Defines the records of a replica's stream in the node's journal, and reads them back.
//!
//! | first byte | then | written |
//! |---|---|---|
//! | 1 | a record of the PBFT core; some hold a body | when the core says so, synced |
//! | 2 | `u64` height and the executed body's digest | at execution, lazily: a loss only costs another round of votes |
//! | 3 | `u64` height and a body from a peer, or from a segment that will be removed | before it is applied, lazily |
//! | 4 | a certificate | when a checkpoint is stable; the archive never gets ahead of it |
//! | 5 | nothing: all earlier records are void | when the node leaves a branch that a takeover has left out |

use bytes::{BufMut, Bytes, BytesMut};
use std::collections::BTreeMap;
use std::sync::Arc;
use waybill_pbft::record;
use waybill_storage::fault::Fault;
use waybill_storage::journal::{Journal, Position, StreamId};
use waybill_types::codec::{DecodeError, Reader};
use waybill_types::digest::Hasher;
use waybill_types::{Body, Certificate, Codec, Digest, Height, LedgerId};

const CORE: u8 = 1;
const EXECUTED: u8 = 2;
const FETCHED: u8 = 3;
const STABLE: u8 = 4;
const VOID: u8 = 5;

/// The stream of a ledger's replica.
pub fn stream_of(ledger: LedgerId) -> StreamId {
    let digest = Hasher::digest(b"waybill-stream-v1", &ledger.to_bytes());
    let mut id = [0; 16];
    id.copy_from_slice(&digest.0[..16]);
    StreamId(id)
}

pub(super) fn core_record(record: Bytes) -> Vec<Bytes> {
    vec![Bytes::from_static(&[CORE]), record]
}

pub(super) fn executed_record(height: Height, body: Digest) -> Vec<Bytes> {
    let mut bytes = BytesMut::with_capacity(41);
    bytes.put_u8(EXECUTED);
    bytes.put_u64(height);
    bytes.put_slice(&body.0);
    vec![bytes.freeze()]
}

/// The record of a body that was fetched from a peer.
pub(crate) fn fetched_record(height: Height, body: Bytes) -> Vec<Bytes> {
    let mut bytes = BytesMut::with_capacity(9);
    bytes.put_u8(FETCHED);
    bytes.put_u64(height);
    vec![bytes.freeze(), body]
}

pub(crate) fn stable_record(certificate: &Certificate) -> Vec<Bytes> {
    vec![Bytes::from_static(&[STABLE]), certificate.to_bytes()]
}

pub(crate) fn void_record() -> Vec<Bytes> {
    vec![Bytes::from_static(&[VOID])]
}

/// Reads bodies back from the journal.
#[derive(Debug)]
pub(crate) struct JournalBodies(pub(crate) Arc<Journal>);

impl JournalBodies {
    /// The body in the record at `position`, or why it cannot be read.
    pub(super) fn body(&self, position: Position) -> Result<Bytes, Fault> {
        let record = self.0.read(position).map_err(Fault::of)?;
        body_of(record)
            .map(|(_, body)| body)
            .ok_or_else(|| Fault::unknown(format!("the record at {position} holds no body")))
    }
}

fn body_of(record: Bytes) -> Option<(Height, Bytes)> {
    let mut input = Reader::new(record);
    match u8::decode(&mut input).ok()? {
        CORE => record::accepted(&input.take(input.remaining()).ok()?).map(|stored| (stored.sequence, stored.body)),
        FETCHED => Some((u64::decode(&mut input).ok()?, input.take(input.remaining()).ok()?)),
        _ => None,
    }
}

/// What the journal scan found for one replica: the positions of bodies, and the records that the core still needs.
#[derive(Debug, Default)]
pub struct Recovered {
    /// The archived height. Bodies up to here are not tracked.
    applied: Height,
    bodies: BTreeMap<Height, Vec<(Digest, Position)>>,
    executed: BTreeMap<Height, Digest>,
    core: Vec<Bytes>,
    /// The certificates, by height. Of those for archived blocks, only the newest is kept, because the core starts from
    /// it.
    certificates: BTreeMap<Height, Certificate>,
}

impl Recovered {
    /// Starts the recovery of a ledger whose blocks up to `applied` are in the archive.
    pub fn new(applied: Height) -> Self {
        Recovered { applied, ..Self::default() }
    }

    /// Drops the blocks that the archive now has. Returns false if the archive has gone backwards, because blocks that
    /// must be replayed were then dropped earlier.
    #[must_use]
    pub(crate) fn advance(&mut self, applied: Height) -> bool {
        let advances = applied >= self.applied;
        self.applied = applied;
        self.bodies = self.bodies.split_off(&(applied + 1));
        self.executed = self.executed.split_off(&(applied + 1));
        if let Some((newest, certificate)) = self.certificates.pop_last() {
            self.certificates = self.certificates.split_off(&(applied + 1));
            self.certificates.insert(newest, certificate);
        }
        advances
    }

    /// The height of the newest certificate, or 0.
    pub(crate) fn certified_height(&self) -> Height {
        self.certificates.last_key_value().map_or(0, |(height, _)| *height)
    }

    /// The oldest segment with a block that is not archived.
    pub(crate) fn oldest_segment(&self) -> Option<u64> {
        self.bodies.values().flatten().map(|(_, position)| position.segment).min()
    }

    /// Forgets the blocks in removed segments. If the archive has lost them too, they are fetched from other nodes.
    pub(crate) fn forget_before(&mut self, segment: u64) {
        self.bodies.retain(|_, bodies| {
            bodies.retain(|(_, position)| position.segment >= segment);
            !bodies.is_empty()
        });
        let bodies = &self.bodies;
        self.executed
            .retain(|height, digest| bodies.get(height).is_some_and(|known| known.iter().any(|(it, _)| it == digest)));
    }

    /// Processes the stream's next record. Returns false if it is not a replica's record.
    #[must_use]
    pub fn visit(&mut self, position: Position, record: Bytes) -> bool {
        let Some((kind, rest)) = record.split_first().map(|(kind, _)| (*kind, record.slice(1..))) else { return false };
        match kind {
            CORE => {
                if let Some(stored) = record::accepted(&rest) {
                    self.remember_body(stored.sequence, stored.digest, position);
                }
                if let Some(outdated) = record::outdates(&rest) {
                    self.core.retain(|earlier| !outdated(earlier));
                }
                self.core.push(rest);
                true
            }
            EXECUTED => {
                let mut input = Reader::new(rest);
                let (Ok(height), Ok(digest)) = (u64::decode(&mut input), Digest::decode(&mut input)) else {
                    return false;
                };
                if height > self.applied {
                    self.executed.insert(height, digest);
                }
                true
            }
            FETCHED => {
                let Some((height, body)) = body_of(record) else { return false };
                self.remember_body(height, Body::digest(&body), position);
                true
            }
            STABLE => {
                let Ok(certificate) = Certificate::from_bytes(&rest) else { return false };
                let stable = certificate.checkpoint.height;
                self.core.retain(|earlier| record::needed(earlier, stable));
                // A ledger that was catching up may have appended older certificates later.
                let newest = self.certificates.last_key_value().is_none_or(|(newest, _)| *newest < stable);
                if newest {
                    self.certificates = self.certificates.split_off(&(self.applied + 1));
                }
                if newest || stable > self.applied {
                    self.certificates.insert(stable, certificate);
                }
                true
            }
            VOID => {
                *self = Recovered::new(self.applied);
                true
            }
            _ => false,
        }
    }

    fn remember_body(&mut self, height: Height, digest: Digest, position: Position) {
        if height > self.applied {
            let known = self.bodies.entry(height).or_default();
            match known.iter_mut().find(|(other, _)| *other == digest) {
                // It may have been rewritten because its earlier segment will be removed.
                Some((_, at)) => *at = position,
                None => known.push((digest, position)),
            }
        }
    }

    /// The position of the body executed at `height`, if the journal has it.
    pub(super) fn executed_body(&self, height: Height) -> Option<Position> {
        let digest = self.executed.get(&height)?;
        self.bodies.get(&height)?.iter().find(|(other, _)| other == digest).map(|(_, position)| *position)
    }

    /// The digests of the bodies executed after a height.
    pub(super) fn executed_after(&self, height: Height) -> BTreeMap<Height, Digest> {
        self.executed.range(height + 1..).map(|(height, digest)| (*height, *digest)).collect()
    }

    /// The bodies that are not executed yet, as far as they are known.
    pub(super) fn bodies_after(&self, height: Height) -> BTreeMap<Height, Vec<(Digest, Position)>> {
        self.bodies.range(height + 1..).map(|(height, bodies)| (*height, bodies.clone())).collect()
    }

    /// The certificates, in ascending order.
    pub(super) fn certificates(&self) -> impl DoubleEndedIterator<Item = &Certificate> {
        self.certificates.values()
    }

    /// The records that the core still needs, in order.
    pub(super) fn into_core_records(self) -> Vec<Bytes> {
        self.core
    }
}

/// The encoding in the recovery note for the next start.
impl Codec for Recovered {
    fn encode(&self, out: &mut Vec<u8>) {
        self.applied.encode(out);
        let bodies = self.bodies.iter().flat_map(|(height, bodies)| bodies.iter().map(|body| (*height, *body)));
        let bodies: Vec<_> = bodies.map(|(height, (digest, at))| (height, (digest, at.to_bytes()))).collect();
        bodies.encode(out);
        self.executed.iter().map(|(height, digest)| (*height, *digest)).collect::<Vec<_>>().encode(out);
        self.core.encode(out);
        self.certificates.values().cloned().collect::<Vec<_>>().encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let mut recovered = Recovered::new(Codec::decode(input)?);
        for (height, (digest, at)) in Vec::<(Height, (Digest, [u8; Position::BYTES]))>::decode(input)? {
            recovered.bodies.entry(height).or_default().push((digest, Position::from_bytes(at)));
        }
        recovered.executed = Vec::<(Height, Digest)>::decode(input)?.into_iter().collect();
        recovered.core = Codec::decode(input)?;
        let certificates = Vec::<Certificate>::decode(input)?.into_iter();
        recovered.certificates = certificates.map(|kept| (kept.checkpoint.height, kept)).collect();
        Ok(recovered)
    }
}

#[cfg(test)]
mod tests {
    //! What the scan of a stream remembers, and what it may forget.

    use super::*;
    use waybill_types::{Checkpoint, ClusterId, NetworkId};

    fn at(offset: u32) -> Position {
        Position { segment: 1, offset }
    }

    fn joined(parts: Vec<Bytes>) -> Bytes {
        Bytes::from(parts.concat())
    }

    fn body(time_ms: u64) -> Bytes {
        Body { proposed_time_ms: time_ms, ..Body::default() }.to_bytes()
    }

    fn certificate(height: Height) -> Certificate {
        let checkpoint = Checkpoint {
            network: NetworkId(Digest::ZERO),
            ledger: LedgerId::SYSTEM,
            cluster: ClusterId(Digest::ZERO),
            epoch: 1,
            height,
            head: Digest::ZERO,
            time_ms: 1,
            tree_size: 1,
            tree_root: Digest::ZERO,
            state_root: Digest::ZERO,
        };
        Certificate { checkpoint, signatures: Vec::new() }
    }

    #[test]
    fn of_two_bodies_at_a_height_the_executed_one_is_found() {
        let mut recovered = Recovered::default();
        assert!(recovered.visit(at(1), joined(fetched_record(5, body(1)))));
        assert!(recovered.visit(at(2), joined(fetched_record(5, body(2)))));
        assert_eq!(recovered.executed_body(5), None, "nobody says which was executed");
        assert!(recovered.visit(at(3), joined(executed_record(5, Body::digest(&body(2))))));
        assert_eq!(recovered.executed_body(5), Some(at(2)));
        assert_eq!(recovered.bodies_after(4).len(), 1);
        assert!(recovered.bodies_after(5).is_empty());
    }

    #[test]
    fn what_the_archive_has_is_passed_over_and_older_certificates_with_it() {
        let mut recovered = Recovered::new(10);
        for height in [9, 10, 11] {
            assert!(recovered.visit(at(height as u32), joined(fetched_record(height, body(height)))));
            assert!(recovered.visit(at(0), joined(executed_record(height, Body::digest(&body(height))))));
            assert!(recovered.visit(at(0), joined(stable_record(&certificate(height)))));
        }
        assert_eq!(recovered.executed_body(9), None);
        assert_eq!(recovered.executed_body(11), Some(at(11)));
        let heights =
            |recovered: &Recovered| -> Vec<_> { recovered.certificates().map(|kept| kept.checkpoint.height).collect() };
        assert_eq!(heights(&recovered), [11]);
        // The ledger has caught up with its replica, and certified the blocks that it lacked.
        for height in [9, 20, 15] {
            assert!(recovered.visit(at(0), joined(stable_record(&certificate(height)))));
        }
        assert_eq!(heights(&recovered), [11, 15, 20]);
    }

    #[test]
    fn what_was_noted_goes_on_as_if_nothing_had_been() {
        let records = |height: Height| {
            let executed = executed_record(height, Body::digest(&body(height)));
            let certificate = stable_record(&certificate(height));
            [fetched_record(height, body(height)), executed, certificate].map(joined)
        };
        let visit = |recovered: &mut Recovered, heights: std::ops::Range<Height>| {
            for record in heights.flat_map(records) {
                assert!(recovered.visit(at(1), record));
            }
        };
        let mut whole = Recovered::new(5);
        let mut begun = Recovered::new(3);
        visit(&mut whole, 1..20);
        visit(&mut begun, 1..10);
        let mut resumed = Recovered::from_bytes(&begun.to_bytes()).unwrap();
        assert!(resumed.advance(5));
        visit(&mut resumed, 10..20);
        assert_eq!(format!("{resumed:?}"), format!("{whole:?}"));
        assert!(!resumed.advance(4), "what the archive has lost is not here");
    }

    #[test]
    fn a_body_that_was_written_again_holds_no_old_segment() {
        let in_segment = |segment| Position { segment, offset: 1 };
        let mut recovered = Recovered::new(1);
        for height in [2, 3] {
            assert!(recovered.visit(in_segment(height), joined(fetched_record(height, body(height)))));
            assert!(recovered.visit(in_segment(height), joined(executed_record(height, Body::digest(&body(height))))));
        }
        assert_eq!(recovered.oldest_segment(), Some(2));
        assert!(recovered.visit(in_segment(5), joined(fetched_record(2, body(2)))));
        assert_eq!((recovered.oldest_segment(), recovered.executed_body(2)), (Some(3), Some(in_segment(5))));
        // Bodies in a removed segment are forgotten.
        recovered.forget_before(4);
        assert_eq!((recovered.executed_body(3), recovered.executed_after(2).len()), (None, 0));
        assert_eq!(recovered.executed_body(2), Some(in_segment(5)));
        assert!(recovered.advance(2) && recovered.oldest_segment().is_none());
    }

    #[test]
    fn a_record_of_nobodys_is_refused() {
        let mut recovered = Recovered::default();
        for record in [&[][..], &[9], &[EXECUTED, 1], &[STABLE, 1], &[FETCHED]] {
            assert!(!recovered.visit(at(1), Bytes::copy_from_slice(record)), "{record:?}");
        }
    }
}
