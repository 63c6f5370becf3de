//! A contract's state is a bounded key-value map that persists between calls of its hooks.

use crate::Fault;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;
use waybill_types::codec::Reader;
use waybill_types::digest::Hasher;
use waybill_types::{Codec, DecodeError, Digest};

const KEY_BYTES_MAX: usize = 128;
const VALUE_BYTES_MAX: usize = 1024;
const ENTRIES_MAX: usize = 1024;
const BYTES_MAX: usize = 64 << 10;

/// A bounded map of byte strings. Clones share their entries until one is written to.
#[derive(Clone, Debug, Default)]
pub struct State {
    /// The entries. No value is empty, because an empty value stands for a missing entry.
    entries: Arc<BTreeMap<Bytes, Bytes>>,
    /// The total length of keys and values.
    bytes: usize,
    root: Option<Digest>,
}

impl State {
    /// Whether it has no entries.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The value of `key`.
    pub fn get(&self, key: &[u8]) -> Option<&Bytes> {
        self.entries.get(key)
    }

    /// The digest of all entries, cached until the next write.
    pub fn root(&mut self) -> Digest {
        *self.root.get_or_insert_with(|| Hasher::digest(b"waybill-contract-state-v1", &self.entries.to_bytes()))
    }

    /// Fails if setting `key` to `value` would exceed a limit.
    pub(crate) fn admit(&self, key: &[u8], value: &[u8]) -> Result<(), Fault> {
        if key.len() > KEY_BYTES_MAX || value.len() > VALUE_BYTES_MAX {
            return Err(Fault::Limit("the size of a state entry"));
        }
        let old = self.get(key);
        let count = self.entries.len() + usize::from(old.is_none() && !value.is_empty());
        let bytes = self.bytes + weight(key, value) - old.map_or(0, |old| weight(key, old));
        if count > ENTRIES_MAX || bytes > BYTES_MAX { Err(Fault::Limit("state")) } else { Ok(()) }
    }

    /// Sets `key` and returns its previous value. An empty value stands for no entry.
    pub(crate) fn replace(&mut self, key: &Bytes, value: Bytes) -> Bytes {
        self.root = None;
        self.bytes += weight(key, &value);
        let entries = Arc::make_mut(&mut self.entries);
        let old = if value.is_empty() { entries.remove(key) } else { entries.insert(key.clone(), value) };
        let old = old.unwrap_or_default();
        self.bytes -= weight(key, &old);
        old
    }
}

fn weight(key: &[u8], value: &[u8]) -> usize {
    if value.is_empty() { 0 } else { key.len() + value.len() }
}

impl PartialEq for State {
    fn eq(&self, other: &Self) -> bool {
        self.entries == other.entries
    }
}

impl Eq for State {}

impl Codec for State {
    fn encode(&self, out: &mut Vec<u8>) {
        self.entries.encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let mut state = State::default();
        for (key, value) in BTreeMap::<Bytes, Bytes>::decode(input)? {
            if value.is_empty() || state.admit(&key, &value).is_err() {
                return Err(DecodeError::Invalid("a contract's state is outside its limits"));
            }
            // Copied, so that an entry does not keep a whole snapshot in memory.
            state.replace(&Bytes::copy_from_slice(&key), Bytes::copy_from_slice(&value));
        }
        Ok(state)
    }
}
