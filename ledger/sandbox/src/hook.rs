//! This module lists the hooks that a contract may export, and defines the arguments that they receive.

use bytes::Bytes;
use waybill_types::Digest;

/// A function that a contract may export.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::Display, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Hook {
    /// Allows, denies or quarantines a batch.
    OnProduce,
    /// Says who may release or reject a quarantined batch.
    OnDecide,
    /// Allows or denies reading a batch.
    OnFetch,
    /// Records a delivery.
    OnDeliver,
    /// Rewrites a record at its sender.
    Transform,
    /// Validates a record at its sender and at each receiver.
    Check,
}

impl Hook {
    /// Every hook.
    pub const ALL: [Hook; 6] =
        [Hook::Transform, Hook::Check, Hook::OnProduce, Hook::OnDecide, Hook::OnFetch, Hook::OnDeliver];

    /// The name of the export.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// The arguments common to all hooks that run on a ledger.
#[derive(Clone, Copy, Debug)]
pub struct Call<'a> {
    /// The topic's name.
    pub topic: &'a str,
    /// The partition's index.
    pub partition: u32,
    /// The organisation that owns the topic.
    pub owner: &'a str,
    /// The organisation that produces, decides, fetches or has received.
    pub org: &'a str,
    /// The ledger's time, since the Unix epoch.
    pub time_ms: u64,
}

/// A batch's metadata.
#[derive(Clone, Copy, Debug)]
pub struct Batch<'a> {
    /// The offset of its first record.
    pub offset: i64,
    /// The organisation that sent it.
    pub sender: &'a str,
    /// The pseudonym of the batch's producer; all zeros if anonymous.
    pub principal: Digest,
    /// The number of its records.
    pub record_count: u32,
    /// The size of the batch as it is stored, in bytes.
    pub size_bytes: u64,
    /// The latest timestamp of its records.
    pub max_timestamp_ms: i64,
}

/// A request to release or reject a quarantined batch.
#[derive(Clone, Copy, Debug)]
pub struct Decision<'a> {
    /// The offset of the batch's first record.
    pub offset: i64,
    /// The organisation that sent the batch.
    pub sender: &'a str,
    /// The pseudonym of the batch's producer; all zeros if anonymous.
    pub producer: Digest,
    /// The pseudonym of the person who decides; all zeros if anonymous.
    pub principal: Digest,
    /// Whether to release the batch rather than reject it.
    pub release: bool,
}

/// A range of offsets that an organisation has received.
#[derive(Clone, Copy, Debug)]
pub struct Delivery {
    /// The first offset.
    pub first: i64,
    /// The last offset, inclusive.
    pub last: i64,
}

/// What `transform` and `check` see of a Kafka record. `None` is Kafka's null.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    /// The record's key, or `None` if it is null.
    pub key: Option<Bytes>,
    /// The record's value, or `None` if it is null, as in a tombstone.
    pub value: Option<Bytes>,
    /// The headers' names and values, in order.
    pub headers: Vec<(Bytes, Option<Bytes>)>,
}

impl Record {
    /// The sum of the lengths of all its parts.
    pub fn size_bytes(&self) -> usize {
        let length = |part: &Option<Bytes>| part.as_ref().map_or(0, Bytes::len);
        let headers: usize = self.headers.iter().map(|(name, value)| name.len() + length(value)).sum();
        length(&self.key) + length(&self.value) + headers
    }
}

/// The subject of a hook that runs on a ledger.
#[derive(Clone, Copy)]
pub(crate) enum Subject<'a> {
    Batch(&'a Batch<'a>),
    Decision(&'a Decision<'a>),
    Delivery(&'a Delivery),
}
