//! Finds the first record of a batch at or after a given time, for ListOffsets by timestamp.

use super::Canonical;
use super::records::{Record, Records, RecordsError};

/// A record's place in its batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Found {
    /// The record's offset minus the batch's base offset.
    pub offset_delta: i32,
    /// The record's timestamp, in milliseconds since 1970.
    pub timestamp_ms: i64,
}

/// The first record from `first_delta` on with a timestamp at or after `timestamp_ms`, if the batch has one.
///
/// Decompresses as a stream and stops at the record. Where the records cannot be read, `first_delta` is a safe answer:
/// no such record lies before it.
pub fn first_at_or_after(
    batch: &Canonical,
    timestamp_ms: i64,
    first_delta: i32,
) -> Result<Option<Found>, RecordsError> {
    let header = batch.header();
    if header.is_log_append_time() {
        let found = Found { offset_delta: first_delta, timestamp_ms: header.max_timestamp_ms };
        return Ok((found.timestamp_ms >= timestamp_ms).then_some(found));
    }
    for record in Records::of(batch)? {
        let Record { offset_delta, timestamp_ms: time_ms, .. } = record?;
        // The sender may have lied, so clamp the offset to the batch.
        let offset_delta = offset_delta.min(header.last_offset_delta).max(0);
        if time_ms >= timestamp_ms && offset_delta >= first_delta {
            return Ok(Some(Found { offset_delta, timestamp_ms: time_ms }));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    //! Every codec finds the same records; nothing that a producer can compress makes a search expensive.

    use super::super::build::{Builder, Compress, every_codec, gzip, lz4};
    use super::super::header::Codec;
    use super::*;
    use bytes::Bytes;

    const TIMES: [i64; 6] = [1_000, 1_010, 1_005, 1_020, 1_020, 1_015];

    fn builder() -> Builder {
        TIMES.iter().fold(Builder::new(1_000), |builder, &time| builder.record(time, None, Some(&[b'x'; 3_000])))
    }

    fn batch(builder: Builder) -> Canonical {
        super::super::produced(builder.build()).expect("a batch")
    }

    #[test]
    fn every_codec_finds_the_first_record_at_or_after_a_time() {
        for (codec, compress) in every_codec() {
            let batch = batch(builder().compress(codec, compress));
            let at = |time| {
                first_at_or_after(&batch, time, 0)
                    .expect("readable")
                    .map(|found| (found.offset_delta, found.timestamp_ms))
            };
            assert_eq!(at(i64::MIN), Some((0, 1_000)), "{codec:?}");
            assert_eq!(at(1_000), Some((0, 1_000)), "{codec:?}");
            assert_eq!(at(1_001), Some((1, 1_010)), "{codec:?}");
            assert_eq!(at(1_011), Some((3, 1_020)), "{codec:?}");
            assert_eq!(at(1_020), Some((3, 1_020)), "{codec:?}");
            assert_eq!(at(1_021), None, "{codec:?}");
        }
    }

    /// The encoders above are those of the decoders' authors; these bytes are from the reference tools (`zstd -19`,
    /// `lz4`), of sixty records that differ enough to need entropy coding.
    #[test]
    fn what_the_reference_tools_compress_is_read() {
        for (codec, golden) in [
            (Codec::Zstd, &include_bytes!("golden/records.zst")[..]),
            (Codec::Lz4, &include_bytes!("golden/records.lz4")[..]),
        ] {
            let sixty = (0..60).fold(Builder::new(1_000), |builder, n: i64| {
                let key = format!("customer-{}", n % 7);
                let value = format!("order {n} of {} pieces, {} shipped", n * 37 % 101, n * 17 % 13);
                builder.record(1_000 + n * n, Some(key.as_bytes()), Some(value.as_bytes()))
            });
            let batch = batch(sixty.compress(codec, |_| golden.to_vec()));
            let found = first_at_or_after(&batch, 1_000 + 58 * 58 + 1, 0).expect("readable");
            assert_eq!(found, Some(Found { offset_delta: 59, timestamp_ms: 1_000 + 59 * 59 }), "{codec:?}");
        }
    }

    #[test]
    fn records_under_the_brokers_time_are_all_at_that_time() {
        let stamped = batch(builder()).stamp_with_log_append_time(0, 0, 9_000).to_bytes();
        let batch = Canonical::from_stored(stamped).expect("a batch");
        let found = first_at_or_after(&batch, 8_999, 0).expect("readable").expect("found");
        assert_eq!(found, Found { offset_delta: 0, timestamp_ms: 9_000 });
        assert_eq!(first_at_or_after(&batch, 9_001, 0).expect("readable"), None);
    }

    #[test]
    fn records_before_the_log_start_are_passed() {
        let from =
            |delta| first_at_or_after(&batch(builder()), 1_010, delta).expect("readable").map(|it| it.offset_delta);
        assert_eq!([0, 1, 2, 5, 6].map(from), [Some(1), Some(1), Some(3), Some(5), None]);
    }

    #[test]
    fn a_maximum_that_no_record_has_finds_nothing() {
        let batch = batch(builder().header(|header| header.max_timestamp_ms = 99_999));
        assert_eq!(first_at_or_after(&batch, 50_000, 0).expect("readable"), None);
    }

    #[test]
    fn a_bomb_is_cut_off_at_the_limit() {
        for (codec, compress) in [(Codec::Gzip, gzip as Compress), (Codec::Lz4, lz4)] {
            // A record that claims 1.5 GiB.
            let bomb = |_: &[u8]| compress(&[0x80, 0x80, 0x80, 0x80, 0x0c, 0, 0, 0]);
            let bomb = batch(Builder::new(0).record(5, None, None).compress(codec, bomb));
            let error = first_at_or_after(&bomb, 1, 0).expect_err("too much");
            assert!(error.to_string().contains("limit"), "{error}");
        }
    }

    #[test]
    fn a_zstd_window_beyond_the_limit_is_refused_before_anything_is_decoded() {
        // Magic, no single segment, window descriptor of 2^(10 + 30) bytes.
        let frame = |_: &[u8]| vec![0x28, 0xb5, 0x2f, 0xfd, 0x00, 0xf0, 0x01, 0x00, 0x00];
        let batch = batch(Builder::new(0).record(5, None, None).compress(Codec::Zstd, frame));
        let error = first_at_or_after(&batch, 1, 0).expect_err("refused");
        assert!(error.to_string().contains("window"), "{error}");
    }

    #[test]
    fn a_snappy_block_that_claims_too_much_is_refused_before_it_is_allocated() {
        let block = |_: &[u8]| vec![0xff, 0xff, 0xff, 0xff, 0x0f, 0x00];
        let batch = batch(Builder::new(0).record(5, None, None).compress(Codec::Snappy, block));
        assert!(first_at_or_after(&batch, 1, 0).expect_err("refused").to_string().contains("more than it can hold"));
    }

    #[test]
    fn damage_is_an_error_and_never_a_panic() {
        for (codec, compress) in every_codec() {
            let whole = builder().compress(codec, compress).build();
            for seed in 0..300_usize {
                let mut bytes = whole.to_vec();
                let at = super::super::HEADER_BYTES + seed * 7919 % (bytes.len() - super::super::HEADER_BYTES);
                bytes[at] ^= 1 << (seed % 8);
                let batch = Canonical::from_stored(Bytes::from(bytes)).expect("well formed");
                let _ = first_at_or_after(&batch, 1_020, 0);
            }
            let cut = builder().compress(codec, |plain| {
                let mut compressed = compress(plain);
                compressed.truncate(compressed.len() / 2);
                compressed
            });
            let cut = Canonical::from_stored(cut.build()).expect("well formed");
            assert!(first_at_or_after(&cut, 1_020, 0).is_err(), "{codec:?}");
        }
    }
}
