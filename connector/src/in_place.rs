//! Batches in place are not stored, but are rebuilt from the files or objects that they were read from.
//!
//! The outbox has a small *recipe* instead of such a payload, under the same commitment and with the same salt and
//! label. A recipe is therefore listed, removed and destroyed like any other payload. A sealed batch's recipe is
//! encrypted, and is useless once the batch's key is gone.

use crate::model::{Extent, InPlace, Originals, Payload, StoreError, Verified};
use crate::sealing::cipher::{self, DataKey};
use crate::sealing::{Keyring, Slot};
use crate::store::Kept;
use bytes::Bytes;
use futures_util::TryStreamExt;
use metrics::counter;
use std::ops::Range;
use std::sync::{Arc, OnceLock};
use waybill_types::digest::Hasher;
use waybill_types::{Codec, Commitment, OrgId, codec_struct};

/// The prefixes of plain and sealed recipes. No payload begins like this: a canonical batch begins with zeros, and a
/// sealed one with a hash.
const PLAIN: &[u8] = b"waybill-in-place-v1\0";
const SEALED: &[u8] = b"waybill-in-place-v1\x01";

/// The batch is `head`, the extent's bytes, and `tail`.
pub(crate) struct Recipe {
    head: Bytes,
    extent: Extent,
    tail: Bytes,
}
codec_struct!(Recipe { head, extent, tail });

impl Recipe {
    /// The recipe for the canonical batch made up of `parts`.
    pub fn of(parts: &[Bytes], InPlace { extent, tail_bytes }: InPlace) -> Self {
        let end = parts.iter().map(Bytes::len).sum::<usize>().saturating_sub(tail_bytes);
        let head = copy(parts, 0..end.saturating_sub(extent.size_bytes as usize));
        Recipe { head, extent, tail: copy(parts, end..usize::MAX) }
    }

    /// Returns the recipe's stored form. `key` is the batch's data key, if the batch is sealed.
    pub fn stored(&self, key: Option<DataKey>) -> Result<Bytes, StoreError> {
        let encoded = self.to_bytes();
        let Some(key) = key else { return Ok([PLAIN, &encoded].concat().into()) };
        let sealed = recipe_key(key).encrypt([SEALED, &encoded].concat(), SEALED.len());
        sealed.ok_or(StoreError::TooLarge { size_bytes: encoded.len() })
    }

    pub fn is_in(kept: &Kept) -> bool {
        kept.batch.starts_with(PLAIN) || kept.batch.starts_with(SEALED)
    }
}

/// Turns recipes into payloads.
#[derive(derive_more::Debug)]
#[debug("Rebuilder(..)")]
pub(crate) struct Rebuilder {
    pub org: OrgId,
    pub keyring: Arc<Keyring>,
    pub originals: OnceLock<Arc<dyn Originals>>,
}

impl Rebuilder {
    /// Rebuilds a payload from its recipe and its original. Returns `None` if the original has changed or is gone. That
    /// does not count as damage, because originals belong to other programs.
    pub async fn rebuild(&self, commitment: Commitment, kept: Kept) -> Result<Option<Verified>, StoreError> {
        let starting = || StoreError::Unavailable("the node's sources have not started".into());
        let originals = self.originals.get().ok_or_else(starting)?;
        let (key, encoded) = if kept.batch.starts_with(SEALED) {
            let key = self.keyring.read(vec![Slot::new(&self.org, commitment)]).await.pop();
            let Some(key) = key.transpose()?.flatten() else { return Ok(None) };
            (Some(key), recipe_key(key).decrypt(kept.batch.to_vec(), SEALED.len()))
        } else {
            (None, Some(kept.batch.slice(PLAIN.len()..)))
        };
        let Some(Ok(Recipe { head, extent, tail })) = encoded.as_ref().map(Recipe::from_bytes) else {
            return Err(StoreError::Corrupt("it does not say where its original is".into()));
        };
        let mut candidates = originals.read(extent.clone());
        let mut differs = false;
        while let Some(bytes) = candidates.try_next().await.map_err(StoreError::Unavailable)? {
            let mut parts = vec![head.clone(), bytes, tail.clone()];
            if let Some(key) = key {
                parts = vec![cipher::seal_under(key, parts).await?];
            }
            // Discard a mismatch without revealing anything of it. Even its hash is derived from a second message under
            // the same key and nonce.
            if let Ok(verified) = Payload::hash(parts, kept.salt).await.verify(&commitment) {
                count("matched");
                return Ok(Some(verified));
            }
            differs = true;
        }
        if differs {
            originals.differs(&extent);
        }
        count(if differs { "changed" } else { "gone" });
        Ok(None)
    }
}

fn count(result: &'static str) {
    counter!("waybill_connector_rebuilt_chunks_total", "result" => result).increment(1);
}

/// Derives a separate key for the recipe, because each key may encrypt only one message.
fn recipe_key(batch: DataKey) -> DataKey {
    DataKey { bytes: Hasher::digest(b"waybill-recipe-key-v1", &batch.bytes).0 }
}

fn copy(parts: &[Bytes], range: Range<usize>) -> Bytes {
    let mut copied = Vec::new();
    let mut start = 0;
    for part in parts {
        let within = |position: usize| position.saturating_sub(start).min(part.len());
        copied.extend_from_slice(&part[within(range.start)..within(range.end)]);
        start += part.len();
    }
    copied.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn recipe(parts: &[Bytes]) -> Recipe {
        let extent = Extent { original: "name".into(), position: 9, size_bytes: 7 };
        Recipe::of(parts, InPlace { extent, tail_bytes: 1 })
    }

    #[test]
    fn a_recipe_has_what_surrounds_the_content_however_the_batch_is_cut() {
        let batch = Bytes::from("<<content>");
        let pinned = b"waybill-in-place-v1\0\0\0\0\x02<<\0\0\0\x04name\0\0\0\0\0\0\0\x09\0\0\0\x07\0\0\0\x01>";
        for at in 0..=batch.len() {
            assert_eq!(recipe(&[batch.slice(..at), batch.slice(at..)]).stored(None).unwrap(), pinned[..]);
        }
    }

    #[test]
    fn a_sealed_recipe_hides_the_name_and_does_not_use_the_key_of_its_batch() {
        let recipe = recipe(&["<<content>".into()]);
        let key = DataKey { bytes: [7; 32] };
        let stored = recipe.stored(Some(key)).unwrap();
        assert!(!stored.windows(4).any(|bytes| bytes == b"name"));
        assert_eq!(key.decrypt(stored.to_vec(), SEALED.len()), None);
        assert_eq!(recipe_key(key).decrypt(stored.to_vec(), SEALED.len()), Some(recipe.to_bytes()));
    }
}
