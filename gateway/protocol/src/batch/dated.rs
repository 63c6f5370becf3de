//! Finds a batch's latest timestamp when its header lacks it.
//!
//! The ledger finds batches by their latest timestamp. Kafka's brokers compute it from the records (`LogValidator`),
//! while we trust the header. Some old clients leave the field at -1 for the broker to fill in, and only their records
//! are read. The batch's bytes are not changed, since no consumer uses the field.

use super::records::{Records, RecordsError};
use super::{Canonical, Header};

impl Header {
    /// Whether the header's latest timestamp is plausible: not before the first record's, which must have one. For records without
    /// timestamps librdkafka writes 0.
    pub const fn has_max_timestamp(&self) -> bool {
        self.base_timestamp_ms >= 0 && self.max_timestamp_ms >= self.base_timestamp_ms
    }
}

impl Canonical {
    /// Sets the latest timestamp in the batch's [`Facts`](super::Facts). Its bytes stay the same.
    #[must_use]
    pub fn dated(mut self, max_timestamp_ms: i64) -> Self {
        self.facts.max_timestamp_ms = max_timestamp_ms;
        self
    }
}

/// The latest timestamp of a batch's records, in milliseconds since 1970; -1 if none has one.
pub fn max_timestamp_ms(batch: &Canonical) -> Result<i64, RecordsError> {
    let mut records = Records::of(batch)?;
    let mut latest_ms = -1;
    for record in &mut records {
        latest_ms = record?.timestamp_ms.max(latest_ms);
    }
    records.check_end()?;
    Ok(latest_ms)
}

#[cfg(test)]
mod tests {
    use super::super::build::{Builder, every_codec};
    use super::super::{first_at_or_after, produced};
    use super::*;

    fn builder() -> Builder {
        [1_000, 1_020, 1_010].into_iter().fold(Builder::new(1_000), |builder, time| builder.record(time, None, None))
    }

    #[test]
    fn the_latest_timestamp_is_read_from_the_records_of_every_codec() {
        for (codec, compress) in every_codec() {
            let undated = builder().header(|header| header.max_timestamp_ms = -1).compress(codec, compress).build();
            let batch = produced(undated).expect("a batch");
            assert_eq!(max_timestamp_ms(&batch).expect("readable"), 1_020, "{codec:?}");
            let dated = batch.clone().dated(1_020);
            assert_eq!((dated.facts().max_timestamp_ms, dated.to_bytes()), (1_020, batch.to_bytes()), "{codec:?}");
        }
    }

    #[test]
    fn a_header_is_believed_unless_its_latest_time_is_none_or_before_the_first() {
        let with = |max_timestamp_ms| {
            let batch = builder().header(|header| header.max_timestamp_ms = max_timestamp_ms).build();
            produced(batch).expect("a batch").header().has_max_timestamp()
        };
        assert_eq!([-1, 0, 999, 1_000, 1_020, 5_000].map(with), [false, false, false, true, true, true]);
        for claimed_ms in [-1, 0] {
            let untimed = Builder::new(-1).record(-1, None, None).header(|header| header.max_timestamp_ms = claimed_ms);
            let untimed = produced(untimed.build()).expect("a batch");
            assert!(!untimed.header().has_max_timestamp());
            assert_eq!(max_timestamp_ms(&untimed).expect("readable"), -1);
        }
    }

    #[test]
    fn a_record_is_found_by_time_though_the_header_has_no_latest_one() {
        let undated = produced(builder().header(|header| header.max_timestamp_ms = -1).build()).expect("a batch");
        let at = |time| first_at_or_after(&undated, time).expect("readable").map(|found| found.offset_delta);
        assert_eq!([0, 1_001, 1_020, 1_021].map(at), [Some(0), Some(1), Some(1), None]);
    }

    #[test]
    fn what_cannot_be_read_has_no_latest_time() {
        let torn = Builder::new(1_000)
            .record(1_000, None, Some(b"value"))
            .compress(super::super::Codec::None, |plain| plain[..plain.len() - 1].to_vec());
        assert!(max_timestamp_ms(&produced(torn.build()).expect("well formed")).is_err());
    }
}
