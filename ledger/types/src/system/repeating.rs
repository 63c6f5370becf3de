//! Defines the entry with which an owner puts back a topic that a takeover of the system ledger has left out.

use super::CreateTopic;
use crate::codec_struct;
use alloc::{string::String, vec::Vec};
use bytes::Bytes;

/// Repeats a topic's creation, or the addition of partitions to it. The partitions keep their ids and their blocks.
/// Needs rules 0.5.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RepeatTopic {
    /// The topic exactly as the lost entry had it, with all its partitions.
    pub topic: CreateTopic,
    /// When it was created, in milliseconds since 1970.
    pub created_ms: u64,
    /// The topic's current settings. They count only if the system ledger lacks the whole topic.
    pub settings: Vec<(String, String)>,
    /// The encoded proof that the lost entry was certified, and then left out. It stays encoded because it contains an
    /// entry, and nested entries could exhaust the decoder's stack.
    pub proof: Bytes,
}
codec_struct!(RepeatTopic { topic, created_ms, settings, proof });
