//! A stage is the write buffer for one command.
//!
//! Reads see the staged rows, so a command can build on its own writes.

use super::StoreError;
use super::keys::Key;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::Bound;
use waybill_storage::archive::Archive;
use waybill_types::Codec;
use waybill_types::hex;

/// Rows layered over the archive. [`Stage::commit`] writes them atomically.
pub(super) struct Stage<'a> {
    archive: &'a Archive,
    rows: BTreeMap<Vec<u8>, Vec<u8>>,
}

impl<'a> Stage<'a> {
    pub(super) fn new(archive: &'a Archive) -> Self {
        Stage { archive, rows: BTreeMap::new() }
    }

    pub(super) fn put(&mut self, key: &Key<'_>, row: &impl Codec) {
        let mut bytes = Vec::new();
        row.encode(&mut bytes);
        self.rows.insert(key.encode(), bytes);
    }

    /// Appends to a staged row, creating it if needed. Fewer, larger rows are faster to search.
    pub(super) fn append(&mut self, key: &Key<'_>, part: &impl Codec) {
        part.encode(self.rows.entry(key.encode()).or_default());
    }

    /// Writes all staged rows atomically.
    pub(super) fn commit(self) {
        self.archive.write(self.rows.into_iter().map(|(key, row)| (key, Some(row))));
    }

    pub(super) fn get<T: Codec>(&self, key: &Key<'_>) -> Result<Option<T>, StoreError> {
        let bytes = key.encode();
        if let Some(row) = self.rows.get(&bytes) {
            return decode(&bytes, row).map(Some);
        }
        self.archive.get(&bytes)?.map(|row| decode(&bytes, &row)).transpose()
    }

    pub(super) fn has(&self, key: &Key<'_>) -> Result<bool, StoreError> {
        let key = key.encode();
        Ok(self.rows.contains_key(&key) || self.archive.get(&key)?.is_some())
    }

    /// The row with the largest number at or below that of `key`, among the keys with the same prefix.
    pub(super) fn at_or_before<T: Codec>(&self, key: &Key<'_>) -> Result<Option<(u64, T)>, StoreError> {
        let range = (Bound::Included(key.prefix()), Bound::Included(key.encode()));
        let staged = self.rows.range(range.clone()).next_back();
        let stored = self.archive.range(range).next_back().transpose()?;
        let stored = stored.as_ref().map(|(key, row)| (key.as_ref(), row.as_ref()));
        let staged = staged.map(|(key, row)| (key.as_slice(), row.as_slice()));
        // A staged row shadows a stored row with the same key.
        numbered(stored.into_iter().chain(staged).max_by_key(|(key, _)| *key))
    }

    /// The row with the smallest number at or above that of `key`, among the keys with the same prefix.
    pub(super) fn at_or_after<T: Codec>(&self, key: &Key<'_>) -> Result<Option<(u64, T)>, StoreError> {
        let mut end = key.prefix();
        end.extend_from_slice(&[0xff; 8]);
        let range = (Bound::Included(key.encode()), Bound::Included(end));
        let staged = self.rows.range(range.clone()).next();
        let stored = self.archive.range(range).next().transpose()?;
        let stored = stored.as_ref().map(|(key, row)| (key.as_ref(), row.as_ref()));
        let staged = staged.map(|(key, row)| (key.as_slice(), row.as_slice()));
        numbered(staged.into_iter().chain(stored).min_by_key(|(key, _)| *key))
    }

    /// Returns the rows in `first..=last` as [`stored`] does. It returns nothing while any row is staged, because a
    /// staged row could shadow them.
    pub(super) fn unshadowed<T: Codec>(
        &self,
        first: &Key<'_>,
        last: &Key<'_>,
    ) -> impl Iterator<Item = Result<(u64, T), StoreError>> + use<'a, T> {
        self.rows.is_empty().then(|| stored(self.archive, first, last)).into_iter().flatten()
    }

    /// All stored rows whose keys start with this byte.
    pub(super) fn rows<T: Codec>(&self, kind: u8) -> Result<Vec<T>, StoreError> {
        self.each(kind).collect()
    }

    /// Iterates lazily over all stored rows whose keys start with this byte.
    pub(super) fn each<T: Codec>(&self, kind: u8) -> impl Iterator<Item = Result<T, StoreError>> + use<'a, T> {
        self.archive.scan(&[kind]).map(|row| {
            let (key, row) = row?;
            decode(&key, &row)
        })
    }
}

/// The stored rows in `first..=last`, each with the number from its key. Both keys must have the same prefix.
pub(super) fn stored<'a, T: Codec>(
    archive: &'a Archive,
    first: &Key<'_>,
    last: &Key<'_>,
) -> impl Iterator<Item = Result<(u64, T), StoreError>> + use<'a, T> {
    debug_assert_eq!(first.prefix(), last.prefix(), "a range of rows must stay within one kind of key");
    archive.range(first.encode()..=last.encode()).map(|row| {
        let (key, row) = row?;
        Ok((crate::keys::trailing_number(&key).unwrap_or(0), decode(&key, &row)?))
    })
}

/// The number at a key's end, and its decoded row.
fn numbered<T: Codec>(row: Option<(&[u8], &[u8])>) -> Result<Option<(u64, T)>, StoreError> {
    let Some((key, row)) = row else { return Ok(None) };
    let number = crate::keys::trailing_number(key).unwrap_or(0);
    Ok(Some((number, decode(key, row)?)))
}

pub(super) fn decode<T: Codec>(key: &[u8], row: &[u8]) -> Result<T, StoreError> {
    T::from_bytes(&Bytes::copy_from_slice(row)).map_err(|error| StoreError::Corrupt { what: hex::encode(key), error })
}

#[cfg(test)]
mod tests {
    use super::*;
    use waybill_types::LedgerId;

    #[test]
    fn staged_and_stored_rows_are_one() {
        let db = Archive::temporary();
        let key = |number| Key::Block(LedgerId::SYSTEM, number);
        let mut stage = Stage::new(&db);
        for number in [2, 6] {
            stage.put(&key(number), &number);
        }
        stage.commit();
        let mut stage = Stage::new(&db);
        for number in [4, 6] {
            stage.put(&key(number), &(number * 10));
        }
        let before = |number| stage.at_or_before::<u64>(&key(number)).unwrap();
        let after = |number| stage.at_or_after::<u64>(&key(number)).unwrap();
        assert_eq!([before(1), before(2), before(3)], [None, Some((2, 2)), Some((2, 2))]);
        assert_eq!([before(5), before(6), before(u64::MAX)], [Some((4, 40)), Some((6, 60)), Some((6, 60))]);
        assert_eq!([after(0), after(3), after(5), after(7)], [Some((2, 2)), Some((4, 40)), Some((6, 60)), None]);
        assert_eq!(stage.get::<u64>(&key(2)).unwrap(), Some(2));
        let other = Key::Certificate(LedgerId::SYSTEM, 9);
        assert_eq!(stage.at_or_before::<u64>(&other).unwrap(), None, "another kind's keys are not seen");
    }
}
