//! This module lists what is measured: the scenarios of production, and what is read of their records afterwards.

/// How a producer works that sends as fast as it is answered.
pub struct Production {
    /// Its name in the results, and that of its topic.
    pub name: &'static str,
    /// Bytes of each value.
    pub record_bytes: usize,
    /// At most so many bytes in a batch.
    pub batch_bytes: u32,
    /// How long a batch may wait to become full. Long enough for that at any speed measured so far.
    pub linger_ms: u32,
    /// Whether the producer is idempotent. librdkafka then has one request in flight for a partition: its limit of five
    /// counts records.
    pub idempotent: bool,
    /// The most requests in flight, unless that is the client's default.
    pub in_flight: Option<u32>,
    /// The codec, if batches are compressed. The values are then text that shrinks to about a third.
    pub codec: Option<&'static str>,
}

/// Records of 1 KiB, 100 B and 10 KiB in batches of 1 MB, 64 KiB and 16 KiB, the last being the Java client's default.
pub const PRODUCTIONS: [Production; 12] = [
    production("produce-1KiB-1MB", 1_024, 1_000_000, 50),
    production("produce-1KiB-64KiB", 1_024, 65_536, 10),
    production("produce-1KiB-16KiB", 1_024, 16_384, 5),
    production("produce-100B-1MB", 100, 1_000_000, 50),
    production("produce-100B-64KiB", 100, 65_536, 10),
    production("produce-100B-16KiB", 100, 16_384, 5),
    production("produce-10KiB-1MB", 10_240, 1_000_000, 50),
    production("produce-10KiB-64KiB", 10_240, 65_536, 10),
    production("produce-10KiB-16KiB", 10_240, 16_384, 5),
    idempotent(production("produce-1KiB-1MB-idempotent", 1_024, 1_000_000, 50)),
    idempotent(production("produce-1KiB-16KiB-idempotent", 1_024, 16_384, 5)),
    Production { in_flight: Some(5), ..production("produce-1KiB-16KiB-five-requests", 1_024, 16_384, 5) },
];

/// The topic that is consumed, at the sender and at its partner.
pub const CONSUMED: &str = PRODUCTIONS[0].name;

impl Production {
    /// The one of [`PRODUCTIONS`] with this name.
    pub fn named(name: &str) -> &'static Self {
        PRODUCTIONS.iter().find(|production| production.name == name).expect("a name of the table")
    }

    /// How many records fill a batch.
    pub fn records_per_batch(&self) -> usize {
        const BATCH_HEADER_BYTES: usize = 61;
        const RECORD_FRAME_BYTES: usize = 10;
        (self.batch_bytes as usize - BATCH_HEADER_BYTES) / (self.record_bytes + RECORD_FRAME_BYTES)
    }

    /// What librdkafka is told.
    pub fn settings(&self) -> Vec<(&'static str, String)> {
        let mut settings = vec![
            ("batch.size", self.batch_bytes.to_string()),
            ("linger.ms", self.linger_ms.to_string()),
            ("enable.idempotence", self.idempotent.to_string()),
        ];
        settings.extend(self.in_flight.map(|requests| ("max.in.flight", requests.to_string())));
        settings.extend(self.codec.map(|codec| ("compression.type", codec.to_owned())));
        settings
    }
}

const fn production(name: &'static str, record_bytes: usize, batch_bytes: u32, linger_ms: u32) -> Production {
    Production { name, record_bytes, batch_bytes, linger_ms, idempotent: false, in_flight: None, codec: None }
}

const fn idempotent(production: Production) -> Production {
    Production { idempotent: true, ..production }
}
