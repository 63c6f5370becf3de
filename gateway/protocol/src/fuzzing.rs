//! Defines this crate's fuzz targets. The module is only built with the `fuzzing` feature, and is not part of the API.

use crate::batch::build::{Builder, Compress, every_codec};
use crate::batch::{
    Canonical, RecordRules, RecordsError, edited, first_at_or_after, inspect, read_for_receipt, renumbered, taken_out,
    without,
};
use crate::login::bearer::Greeting;
use crate::login::principal_rules::PrincipalRules;
use crate::properties;
use bytes::Bytes;
use waybill_types::fuzzing::Target;

/// All fuzz targets.
pub const TARGETS: [Target; 3] = [BATCHES, LOGINS, PROPERTIES];

/// The input is OAUTHBEARER's first message, or else rules for names and, on the last line, a subject.
const LOGINS: Target = Target {
    name: "gateway_logins",
    run: |input| {
        if let Some(greeting) = Greeting::parse(input) {
            let again = Greeting::presenting(greeting.token).expect("a token that was read can be presented");
            return Greeting::parse(again.as_bytes()).is_some_and(|read| read.token == greeting.token);
        }
        // A name can be as long as the subject times the replacement.
        let text = String::from_utf8_lossy(&input[..input.len().min(256)]);
        let Some((rules, subject)) = text.rsplit_once('\n') else { return false };
        rules.parse().is_ok_and(|rules: PrincipalRules| rules.apply(subject).is_some())
    },
    seeds: || {
        let rules = b"RULE:^CN=(?<a>.*?),O=(.*)$/${a}\\/$2/L,DEFAULT\nCN=a,O=b";
        vec![b"n,a=b=2C,\x01auth=Bearer a.b.c\x01k=v\x01\x01".to_vec(), rules.to_vec()]
    },
    memory_bytes: (64 << 20, 8),
};

/// The input is a client's properties, each of which is also read as a login.
const PROPERTIES: Target = Target {
    name: "gateway_properties",
    run: |input| {
        let parsed = properties::parse(&String::from_utf8_lossy(input)).unwrap_or_default();
        parsed.values().filter_map(|value| properties::jaas_options(value)).count() > 0
    },
    seeds: || vec![b"# a\nsasl.jaas.config=M required \\\n  username=a password=\"\\u00e4\";".to_vec()],
    memory_bytes: (1 << 20, 128),
};

/// The input is a time and a partner's batch, of which only the header's form is validated. Checks that a search of the
/// records terminates and finds none before that time or outside the batch, that removing records gives a valid
/// rewrite, and that decompression memory is bounded by the largest accepted window.
const BATCHES: Target =
    Target { name: "gateway_batches", run: run_batch, seeds: batch_seeds, memory_bytes: (512 << 20, 64) };

fn run_batch(input: &[u8]) -> bool {
    let Some((time, batch)) = input.split_first_chunk() else { return false };
    let time_ms = i64::from_le_bytes(*time);
    let Ok(batch) = Canonical::from_stored(Bytes::copy_from_slice(batch)) else { return false };
    if let Ok(Some(thinned)) = without(&batch, |record| (time_ms >> (record.offset_delta & 63)) & 1 == 1) {
        assert!(matches!(taken_out(&batch, &thinned), Ok(Some(removed)) if !removed.is_empty()));
    }
    // With a correct checksum, as a dishonest sender would write it.
    let mut summed = batch.to_bytes().to_vec();
    let crc = crc32c::crc32c(&summed[21..]);
    summed[17..21].copy_from_slice(&crc.to_be_bytes());
    if let Ok(records) = read_for_receipt(&summed.into()) {
        assert_eq!(records.len(), batch.header().record_count as usize, "a receipt shows every record");
    }
    let swapped = edited::<RecordsError>(&batch, |_, record| {
        std::mem::swap(&mut record.key, &mut record.value);
        Ok(())
    });
    if let Ok(swapped) = swapped {
        assert!(inspect::<RecordsError>(&swapped, |_, _| Ok(())).is_ok(), "an edited batch can be read");
    }
    if let Ok(checked) = RecordRules::default().check(&batch)
        && let Ok(numbered) = renumbered(&batch)
    {
        let again = RecordRules::default().check(&numbered).expect("a renumbered batch can be read");
        assert!(again.is_numbered && again.max_timestamp_ms == checked.max_timestamp_ms);
    }
    let Ok(found) = first_at_or_after(&batch, time_ms, 0) else { return false };
    let places = 0..=batch.header().last_offset_delta;
    assert!(found.is_none_or(|found| found.timestamp_ms >= time_ms && places.contains(&found.offset_delta)));
    true
}

fn batch_seeds() -> Vec<Vec<u8>> {
    let seed = |(codec, compress): (_, Compress)| {
        let records = (0..20).fold(Builder::new(1_000), |builder, n: i64| {
            let value = format!("order {n} of {} pieces", n * 37 % 101);
            builder.record(1_000 + n, Some(b"customer-7"), Some(value.as_bytes()))
        });
        [&1_015_i64.to_le_bytes()[..], &records.compress(codec, compress).build()].concat()
    };
    every_codec().into_iter().map(seed).collect()
}
