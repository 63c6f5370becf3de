//! Tests that compaction keeps each key's last record at its offset, whichever organisation sent it.
//!
//! No organisation may store more than those records.

use crate::permissions::{ALLOW, READ, WRITE, add, creation};
use crate::requests::*;
use bytes::Bytes;
use waybill_protocol::batch::build::{Builder, gzip};
use waybill_protocol::batch::{self, Codec, WholeRecords};
use waybill_test_wire::Client;

const NAME: &str = "retention-compacted";

/// Keys and values.
type Records<'a> = &'a [(&'a str, Option<&'a str>)];

fn keyed(records: Records) -> Builder {
    records.iter().fold(Builder::new(1_000), |builder, (key, value)| {
        builder.record(1_000, Some(key.as_bytes()), value.map(str::as_bytes))
    })
}

/// Offsets and keys as a consumer finds them, and where it goes on.
fn consumed(client: &mut Client) -> (Vec<(i64, String)>, i64) {
    let mut records = Vec::new();
    let mut next = 0;
    for batch in batch::split(records_from(client, NAME, 0)) {
        let batch = batch.expect("a batch");
        batch.check_crc().expect("whole");
        // The base offset is not part of what is checked.
        let base_offset = next;
        for record in WholeRecords::of(&batch).expect("readable") {
            let record = record.expect("readable");
            let key = String::from_utf8_lossy(record.key().unwrap_or_default()).into_owned();
            records.push((base_offset + i64::from(record.offset_delta), key));
        }
        next = base_offset + i64::from(batch.facts().record_count);
    }
    (records, next)
}

/// Returns how many bytes the owner's outbox and the partner's inbox keep of it.
pub fn of_each_key_the_last_record_is_kept([owner, partner]: &mut [Client; 2]) -> u64 {
    let settings = [
        ("cleanup.policy", "compact"),
        ("segment.ms", "1"),
        ("min.cleanable.dirty.ratio", "0.01"),
        ("delete.retention.ms", "1000"),
        ("file.delete.delay.ms", "0"),
    ];
    let settings = settings.iter().map(|(setting, value)| config(setting, value)).collect();
    assert_eq!(create(owner, creatable(NAME).with_configs(settings)).error_code, 0);
    for operation in [READ, WRITE] {
        add(owner, creation("Org:globex", NAME, operation, ALLOW));
    }
    wait_until_known(partner, NAME);
    let value = "x".repeat(1000);
    let written = Some(value.as_str());
    let first = keyed(&[("a", written), ("b", written), ("c", written)]).compress(Codec::Gzip, gzip).build();
    let second = keyed(&[("a", written), ("d", written)]).build();
    let third = keyed(&[("b", None), ("e", written)]).build();
    assert_eq!(append(owner, NAME, first.clone()), 0);
    assert_eq!(append(owner, NAME, second.clone()), 3);
    eventually("the partner may write", || produce(partner, NAME, keyed(&[("d", written)]).build()).base_offset == 5);
    assert_eq!(append(owner, NAME, third.clone()), 6);
    assert_eq!(append(owner, NAME, keyed(&[("a", written)]).build()), 8);
    let tombstone = keyed(&[("f", None)]).build();
    assert_eq!(append(owner, NAME, tombstone.clone()), 9);
    // The fourth and the fifth offset are gone with their whole batch, which is still passed.
    // The last tombstone stays, for an application that waits for the record before the end.
    let expected = [(2, "c"), (5, "d"), (7, "e"), (8, "a"), (9, "f")].map(|(offset, key)| (offset, key.to_owned()));
    for client in [owner, partner] {
        eventually("the last record of each key is left", || consumed(client) == (expected.to_vec(), 10));
        // However little is asked for, an empty batch does not come alone.
        let at_the_gap = fetch_request(NAME, vec![fetch_partition(0, 3).with_partition_max_bytes(1)]);
        let batches = batch::split(fetched(client, 12, &at_the_gap).records.expect("batches"));
        assert_eq!(batches.map(|batch| batch.expect("a batch").is_empty()).collect::<Vec<_>>(), [true, false]);
    }
    let kept = |batch: Bytes, offsets: &[i32]| {
        let whole = batch::produced(batch).expect("a batch");
        let left = batch::without(&whole, |record| !offsets.contains(&record.offset_delta)).expect("readable");
        left.as_ref().unwrap_or(&whole).facts().size_bytes
    };
    let last = keyed(&[("a", written)]).build();
    let sizes = [kept(first, &[2]), kept(second, &[]), kept(third, &[1]), kept(last, &[0]), kept(tombstone, &[0])];
    // Behind each batch are its salt and its commitment.
    sizes.iter().map(|size_bytes| u64::from(*size_bytes) + 64).sum()
}
