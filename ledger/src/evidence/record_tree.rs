//! Builds the Merkle tree over a batch's records, and proves chosen records with it.
//!
//! ```text
//! the batch's salt and data key -> seed -> a salt for each record -> leaves -> root -> the digest that a party signs
//! ```
//!
//! # Invariants
//! - **A proof confirms no guess about another record.** It has only the chosen records' salts, from which neither the
//!   seed nor another salt can be derived.
//! - **The seed includes a sealed batch's data key.** Readers get the batch's salt before the key, and could otherwise
//!   test guesses against the digest.
//! - **Trees are never stored.** They are computed from the payload when they are needed, so that erasing the payload
//!   leaves nothing behind.

use super::path::{self, shared_path};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use std::ops::Range;
use waybill_types::codec::{Reader, decode_items};
use waybill_types::content::{Opening, Record};
use waybill_types::digest::Hasher;
use waybill_types::receive::ReceivedBatch;
use waybill_types::{Codec, Commitment, DecodeError, Digest, Offset, merkle};

/// The tree over the records of one payload. Their offsets count from the batch's first offset.
pub struct RecordTree<'a> {
    salts: Vec<Digest>,
    records: &'a [Record],
    leaves: Vec<Digest>,
}

/// Some records of a batch, with the path from them to the root over all its records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChosenRecords {
    /// The commitment to the payload that has the records.
    pub commitment: Commitment,
    /// How many records that payload has.
    pub count: u32,
    /// The records, in the order of their offsets.
    pub records: Vec<ChosenRecord>,
    /// The Merkle path that leads from all these records to the root.
    pub path: Vec<Digest>,
}

/// One of some [`ChosenRecords`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChosenRecord {
    /// The record's index among the records of its payload.
    pub place: u32,
    /// The salt of this record alone.
    pub salt: Digest,
    /// The record. Its offset counts from the batch's first offset.
    pub record: Record,
}

impl<'a> RecordTree<'a> {
    /// A payload gets no root if it has more records and headers than this, counted together.
    pub const ITEMS_MAX: usize = 1 << 18;
    /// A payload gets no root if its records take more bytes than this when they are decompressed.
    pub const BYTES_MAX: u64 = 16 << 20;

    /// Hashes `records`, which must be all records of the opening.
    pub fn new(opening: &Opening, records: &'a [Record]) -> Self {
        let seed = Hasher::digest(b"waybill-seed-v1", &(opening.salt, opening.key).to_bytes());
        let salts = record_salts(&seed, records.len());
        let mut buffer = Vec::new();
        let leaves = salts.iter().zip(records).map(|(salt, record)| leaf_hash(salt, record, &mut buffer)).collect();
        RecordTree { salts, records, leaves }
    }

    /// Returns the digest that a party signs for these records, as the payload of `batch`.
    pub fn digest(&self, batch: &ReceivedBatch) -> Digest {
        digest(batch, self.leaves.len() as u32, &merkle::root(&self.leaves))
    }

    /// Proves the records whose offsets `is_chosen` picks. `commitment` is the payload's.
    pub fn choose(&self, commitment: Commitment, is_chosen: impl Fn(Offset) -> bool) -> ChosenRecords {
        let chosen = (0..).zip(self.records).filter(|(_, record)| is_chosen(record.offset));
        let salted = |(place, record): (u32, &Record)| ChosenRecord {
            place,
            salt: self.salts[place as usize],
            record: record.clone(),
        };
        let records: Vec<_> = chosen.map(salted).collect();
        let subtree = |range: Range<u64>| merkle::root(&self.leaves[range.start as usize..range.end as usize]);
        let path = shared_path(&places(&records), self.leaves.len() as u64).into_iter().map(subtree).collect();
        ChosenRecords { commitment, count: self.leaves.len() as u32, records, path }
    }
}

impl ChosenRecords {
    /// Returns the digest to which the records and the path lead, if they are of this batch. Its commitment is taken
    /// from `self`. Returns `None` if the path does not fit the records' places.
    pub fn digest(&self, batch: ReceivedBatch) -> Option<Digest> {
        let root = path::root(&self.leaves(), self.count.into(), &self.path)?;
        Some(digest(&ReceivedBatch { commitment: self.commitment, ..batch }, self.count, &root))
    }

    /// Reduces the proof to the records whose offsets `is_kept` picks. The proof must have [a digest](Self::digest).
    pub fn narrow(&self, is_kept: impl Fn(Offset) -> bool) -> Option<Self> {
        let records: Vec<_> = self.records.iter().filter(|chosen| is_kept(chosen.record.offset)).cloned().collect();
        let path = path::narrow(&self.leaves(), self.count.into(), &self.path, &places(&records))?;
        Some(ChosenRecords { commitment: self.commitment, count: self.count, records, path })
    }

    fn leaves(&self) -> Vec<(u64, Digest)> {
        let mut buffer = Vec::new();
        self.records.iter().map(|it| (it.place.into(), leaf_hash(&it.salt, &it.record, &mut buffer))).collect()
    }
}

impl Codec for ChosenRecords {
    fn encode(&self, out: &mut Vec<u8>) {
        (self.commitment, self.count).encode(out);
        (self.records.len() as u32).encode(out);
        for ChosenRecord { place, salt, record } in &self.records {
            (*place, *salt).encode(out);
            encode_record(record, out);
        }
        self.path.encode(out);
    }

    /// Records and headers are counted before they are decoded, since each takes far more memory than its encoding.
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let mut items_left = RecordTree::ITEMS_MAX;
        let mut count_items = |input: &mut Reader| {
            let count = u32::decode(input)?;
            let left = items_left.checked_sub(count as usize);
            items_left = left.ok_or(DecodeError::Invalid("it has more records and headers than a root covers"))?;
            Ok(count)
        };
        let (commitment, count) = Codec::decode(input)?;
        let mut records = Vec::new();
        for _ in 0..count_items(input)? {
            let (place, salt) = Codec::decode(input)?;
            let ((offset, timestamp_ms), (key, value)) = Codec::decode(input)?;
            let header_count = count_items(input)?;
            let headers = decode_items(input, header_count, Codec::decode)?;
            records.push(ChosenRecord { place, salt, record: Record { offset, timestamp_ms, key, value, headers } });
        }
        Ok(ChosenRecords { commitment, count, records, path: Codec::decode(input)? })
    }
}

fn places(records: &[ChosenRecord]) -> Vec<u64> {
    records.iter().map(|chosen| chosen.place.into()).collect()
}

/// The salts are a cipher's key stream, which costs far less than a hash for each record. Each seed belongs to one
/// payload and encrypts nothing else, so the nonce can be fixed.
fn record_salts(seed: &Digest, count: usize) -> Vec<Digest> {
    let key = LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &seed.0).expect("a digest is as long as a key"));
    let mut salts = vec![[0; 32]; count];
    let nonce = Nonce::assume_unique_for_key([0; NONCE_LEN]);
    let _tag = key
        .seal_in_place_separate_tag(nonce, Aad::empty(), salts.as_flattened_mut())
        .expect("no batch has the two billion records that would exceed the cipher's limit");
    salts.into_iter().map(Digest).collect()
}

/// A leaf has the record in our own encoding and not in Kafka's, so that a verifier needs no parser of batches for it.
fn leaf_hash(salt: &Digest, record: &Record, buffer: &mut Vec<u8>) -> Digest {
    buffer.clear();
    salt.encode(buffer);
    encode_record(record, buffer);
    merkle::leaf_hash(buffer)
}

fn encode_record(Record { offset, timestamp_ms, key, value, headers }: &Record, out: &mut Vec<u8>) {
    (*offset, *timestamp_ms).encode(out);
    key.encode(out);
    value.encode(out);
    headers.encode(out);
}

fn digest(batch: &ReceivedBatch, count: u32, root: &Digest) -> Digest {
    let mut hasher = Hasher::new(b"waybill-records-v1");
    hasher.update(&batch.to_bytes());
    hasher.update(&(count, *root).to_bytes());
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::org;
    use proptest::prelude::*;
    use waybill_types::Salt;

    const COMMITMENT: Commitment = Commitment(Digest([1; 32]));

    fn batch() -> ReceivedBatch {
        ReceivedBatch { sender: org("acme"), first: 100, last: 199, commitment: COMMITMENT }
    }

    fn opening(key: Option<[u8; 32]>) -> Opening {
        Opening { salt: Salt([7; 32]), key, batch: Default::default() }
    }

    /// Records with equal content, at every second offset.
    fn records(count: i64) -> Vec<Record> {
        let headers = vec![("unit".into(), None)];
        let first = Record { key: Some("k".into()), value: Some("40 bolts".into()), headers, ..Record::default() };
        (0..count).map(|place| Record { offset: 2 * place, ..first.clone() }).collect()
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn any_choice_of_records_leads_to_the_signed_digest(count in 1..32_i64, wanted: u64, kept: u64) {
            let records = records(count);
            let tree = RecordTree::new(&opening(None), &records);
            let picks = |set: u64| move |offset: Offset| offset == 0 || set >> offset & 1 == 1;
            let chosen = tree.choose(COMMITMENT, picks(wanted));
            prop_assert_eq!(chosen.digest(batch()), Some(tree.digest(&batch())));
            prop_assert_eq!(chosen.narrow(picks(kept)), Some(tree.choose(COMMITMENT, picks(wanted & kept))));
            prop_assert_eq!(Codec::from_bytes(&chosen.to_bytes()), Ok(chosen));
        }
    }

    /// Parties on different releases must compute the same digest. This one was computed from the format's reference.
    #[test]
    fn a_digest_never_changes() {
        let digest = RecordTree::new(&opening(None), &records(2)).digest(&batch());
        assert_eq!(digest.to_string(), "eb22ee53e5e949a83b911da8a98cbe9dfecdec1bb745ed82eadac5732c353f4f");
    }

    #[test]
    fn the_salt_of_a_sealed_batch_alone_does_not_lead_to_its_digest() {
        let records = records(3);
        let digests = [None, Some([8; 32]), Some([9; 32])].map(|key| RecordTree::new(&opening(key), &records));
        let [without_key, with_other_key, signed] = digests.map(|tree| tree.digest(&batch()));
        assert!(signed != without_key && signed != with_other_key);
    }

    #[test]
    fn a_chosen_record_shares_its_salt_with_no_neighbour() {
        let records = records(2);
        let chosen = RecordTree::new(&opening(None), &records).choose(COMMITMENT, |offset| offset == 0);
        let guess = leaf_hash(&chosen.records[0].salt, &records[1], &mut Vec::new());
        assert!(chosen.path.len() == 1 && chosen.path[0] != guess);
    }

    #[test]
    fn more_headers_than_a_root_covers_are_refused_before_they_are_decoded() {
        let mut record = records(1).remove(0);
        record.headers = vec![Default::default(); RecordTree::ITEMS_MAX];
        let records = vec![ChosenRecord { place: 0, salt: Digest::ZERO, record }];
        let chosen = ChosenRecords { commitment: COMMITMENT, count: 1, records, path: Vec::new() };
        assert!(matches!(ChosenRecords::from_bytes(&chosen.to_bytes()), Err(DecodeError::Invalid(_))));
    }
}
