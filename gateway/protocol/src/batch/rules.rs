//! Checks that consumers can read a producer's records, and that they meet the topic's rules. This corresponds to
//! Kafka's `LogValidator`.

use std::ops::RangeInclusive;

use super::Canonical;
use super::decompress::check_framing;
use super::header::Codec;
use super::records::{Records, RecordsError};

/// How many records are named when a batch is refused. The rest of the batch is refused with them anyway.
pub const FAULTS_NAMED_MAX: usize = 1_000;

/// Kafka's "this record has no timestamp".
const NO_TIMESTAMP: i64 = -1;

/// The rules for every record of a topic.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RecordRules {
    /// Whether each record needs a key, as compaction requires.
    pub keyed: bool,
    /// The allowed timestamps, in milliseconds since 1970.
    pub timestamps_ms: Option<RangeInclusive<i64>>,
    /// The size of the largest record in a compressed batch, once it is decompressed.
    pub decompressed_bytes_max: Option<usize>,
}

/// What is wrong with a record.
#[derive(Clone, Copy, PartialEq, Eq, Debug, derive_more::Display)]
pub enum FaultKind {
    /// It has no key.
    #[display("a compacted topic requires every record to have a key")]
    NoKey,
    /// The record's timestamp is outside the topic's bounds.
    #[display("timestamp {_0} is outside the topic's message.timestamp bounds")]
    Timestamp(i64),
    /// It has this many bytes once it is decompressed, which is too many.
    #[display("{_0} bytes without compression are more than max.decompressed.message.bytes")]
    TooLarge(usize),
}

/// A record that breaks a rule.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Fault {
    /// The record's index in the batch.
    pub index: i32,
    /// What is wrong.
    pub kind: FaultKind,
}

/// The result of checking all records of a batch.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Checked {
    /// The first records that break a rule, in order.
    pub faults: Vec<Fault>,
    /// The latest timestamp, or -1. Some clients leave it to the broker to find.
    pub max_timestamp_ms: i64,
    /// Whether each record's offset delta equals its index in the batch.
    pub is_numbered: bool,
    /// The size of the records without compression.
    pub plain_bytes: u64,
}

impl RecordRules {
    /// Reads every record.
    pub fn check(&self, batch: &Canonical) -> Result<Checked, RecordsError> {
        let codec = batch.facts.codec;
        check_framing(codec, &batch.records).map_err(|reason| RecordsError::Unreadable { codec, reason })?;
        let mut faults = Vec::new();
        let mut max_timestamp_ms = NO_TIMESTAMP;
        let mut is_numbered = true;
        let bytes_max = self.decompressed_bytes_max.filter(|_| codec != Codec::None).unwrap_or(usize::MAX);
        let mut records = Records::of(batch)?;
        for (index, record) in (0..).zip(&mut records) {
            let record = record?;
            max_timestamp_ms = max_timestamp_ms.max(record.timestamp_ms);
            is_numbered &= record.offset_delta == index;
            let kind = if record.body_bytes > bytes_max {
                FaultKind::TooLarge(record.body_bytes)
            } else if self.keyed && !record.has_key {
                FaultKind::NoKey
            } else if !self.allows_time(record.timestamp_ms) {
                FaultKind::Timestamp(record.timestamp_ms)
            } else {
                continue;
            };
            if faults.len() < FAULTS_NAMED_MAX {
                faults.push(Fault { index, kind });
            }
        }
        let plain_bytes = records.check_end()?.unwrap_or(batch.records.len() as u64);
        Ok(Checked { faults, max_timestamp_ms, is_numbered, plain_bytes })
    }

    fn allows_time(&self, time_ms: i64) -> bool {
        time_ms == NO_TIMESTAMP || self.timestamps_ms.as_ref().is_none_or(|times| times.contains(&time_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::super::build::{Builder, every_codec};
    use super::super::produced;
    use super::*;
    use std::io::Write;

    const KEYED: RecordRules = RecordRules { keyed: true, timestamps_ms: None, decompressed_bytes_max: None };

    fn gzip(plain: &[u8]) -> Vec<u8> {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(plain).and_then(|()| encoder.finish()).expect("compresses")
    }

    fn mixed() -> Builder {
        Builder::new(1_000)
            .record(1_000, Some(b"key"), None)
            .record(1_001, None, Some(b"value"))
            .record(1_002, Some(b""), Some(b"value"))
            .record(1_003, None, None)
    }

    #[test]
    fn records_without_a_key_are_named_and_an_empty_key_is_one() {
        for batch in [mixed(), mixed().compress(Codec::Gzip, gzip)] {
            let batch = produced(batch.build()).expect("a batch");
            let faults = KEYED.check(&batch).expect("readable").faults;
            assert_eq!(faults, [1, 3].map(|index| Fault { index, kind: FaultKind::NoKey }));
        }
    }

    #[test]
    fn records_out_of_time_are_named_and_those_without_a_time_are_not() {
        let rules = RecordRules { timestamps_ms: Some(1_001..=1_002), ..RecordRules::default() };
        let batch = produced(mixed().record(NO_TIMESTAMP, None, None).build()).expect("a batch");
        let faults = rules.check(&batch).expect("readable").faults;
        assert_eq!(
            faults,
            [(0, 1_000), (3, 1_003)].map(|(index, time)| Fault { index, kind: FaultKind::Timestamp(time) })
        );
    }

    #[test]
    fn records_that_are_too_large_are_named_only_in_a_compressed_batch() {
        // Each record has six bytes besides its key and value.
        let rules = RecordRules { decompressed_bytes_max: Some(9), ..RecordRules::default() };
        let faults = |batch: Builder| rules.check(&produced(batch.build()).expect("a batch")).expect("readable").faults;
        let expected = [1, 2].map(|index| Fault { index, kind: FaultKind::TooLarge(11) });
        assert_eq!(faults(mixed().compress(Codec::Gzip, gzip)), expected);
        assert_eq!(faults(mixed()), []);
    }

    #[test]
    fn several_frames_are_one_batch_and_noise_is_none() {
        let zstd = |plain: &[u8]| ruzstd::encoding::compress_to_vec(plain, ruzstd::encoding::CompressionLevel::Fastest);
        let in_two = |plain: &[u8]| [zstd(&plain[..9]), zstd(&plain[9..])].concat();
        let batch = produced(mixed().compress(Codec::Zstd, in_two).build()).expect("a batch");
        assert_eq!(KEYED.check(&batch).expect("readable").faults.len(), 2);
        for codec in [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
            let noise = produced(mixed().compress(codec, |_| vec![0xff; 90]).build()).expect("well formed");
            let error = RecordRules::default().check(&noise).expect_err("unreadable");
            assert!(!error.is_beyond_limit(), "{codec:?}: {error}");
        }
    }

    #[test]
    fn the_records_say_what_the_header_does_not() {
        for (codec, compress) in every_codec() {
            let undated = mixed().header(|header| header.max_timestamp_ms = -1).compress(codec, compress);
            let checked = RecordRules::default().check(&produced(undated.build()).expect("a batch")).expect("readable");
            let expected = Checked { faults: Vec::new(), max_timestamp_ms: 1_003, is_numbered: true, plain_bytes: 41 };
            assert_eq!(checked, expected, "{codec:?}");
        }
    }

    #[test]
    fn a_record_whose_lengths_or_counts_are_false_is_refused_in_every_codec() {
        // After its length: attributes, timestamp, offset, key, value, headers. Numbers are doubled, and 1 is -1.
        let good: [&[u8]; 3] = [&[0, 0, 0, 1, 2, b'v', 0], &[0, 0, 0, 3, 5, 0], &[0, 0, 0, 1, 1, 2, 2, 0xff, 1]];
        let bad: [&[u8]; 8] = [
            &[0, 0, 0, 1, 2, b'v', 2],
            &[0, 0, 0, 1, 2, b'v', 1],
            &[0, 0, 0, 1, 8, b'v', 0],
            &[0, 0, 0, 1, 0, 0, 0],
            &[0, 0, 0, 20, 2, b'v', 0],
            &[0, 0, 0, 1, 1, 2, 1, 1],
            &[0, 0, 0, 1, 1, 2, 2, b'h', 4, b'v'],
            &[0, 0, 0, 0x80, 0x80, 0x80, 0x80, 0x80, 0, 1, 0],
        ];
        for (codec, compress) in every_codec() {
            let is_read = |body: &[u8]| {
                let record = |_: &[u8]| compress(&[&[body.len() as u8 * 2], body].concat());
                let batch = produced(Builder::new(0).record(0, None, None).compress(codec, record).build());
                RecordRules::default().check(&batch.expect("a good header")).is_ok()
            };
            assert_eq!((good.map(is_read), bad.map(is_read)), ([true; 3], [false; 8]), "{codec:?}");
        }
    }

    #[test]
    fn zstd_is_read_with_the_windows_that_kafka_reads() {
        // A skippable frame, and one with a window of 2^exponent bytes and a single raw block.
        let window = |exponent: u8| {
            let frames = |plain: &[u8]| {
                let skipped = [0x5a, 0x2a, 0x4d, 0x18, 1, 0, 0, 0, 9];
                let block = ((plain.len() as u32) << 3 | 1).to_le_bytes();
                [&skipped[..], &[0x28, 0xb5, 0x2f, 0xfd, 0, (exponent - 10) << 3], &block[..3], plain].concat()
            };
            KEYED.check(&produced(mixed().compress(Codec::Zstd, frames).build()).expect("a batch"))
        };
        assert_eq!(window(27).expect("readable").faults.len(), 2);
        assert!(window(28).expect_err("too large").is_beyond_limit());
    }

    #[test]
    fn not_all_of_a_million_faults_are_named() {
        let builder = (0..FAULTS_NAMED_MAX + 5).fold(Builder::new(0), |builder, _| builder.record(1, None, None));
        let faults = KEYED.check(&produced(builder.build()).expect("a batch")).expect("readable").faults;
        assert_eq!(faults.len(), FAULTS_NAMED_MAX);
    }

    #[test]
    fn what_cannot_be_read_is_an_error_and_no_bomb_is_unfolded() {
        // A record that claims 1.5 GiB.
        let bomb = |_: &[u8]| gzip(&[0x80, 0x80, 0x80, 0x80, 0x0c, 0, 0, 0]);
        let keyed = || Builder::new(0).record(5, Some(b"key"), None);
        let cut = |plain: &[u8]| plain[..plain.len() - 1].to_vec();
        let longer = |plain: &[u8]| [plain, b"more"].concat();
        for (batch, said) in [
            (keyed().compress(Codec::Gzip, bomb), "limit"),
            (keyed().compress(Codec::Gzip, <[u8]>::to_vec), "gzip"),
            (keyed().compress(Codec::None, cut), "end"),
            (keyed().compress(Codec::None, longer), "after the last record"),
        ] {
            let error = KEYED.check(&produced(batch.build()).expect("well formed")).expect_err("unreadable");
            assert!(error.to_string().contains(said), "{said}: {error}");
        }
    }
}
