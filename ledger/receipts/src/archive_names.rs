//! This module names the files of a receipt archive, and reads those names back.

use crate::archiving::Due;
use std::ops::RangeInclusive;
use waybill_types::digest::Hasher;
use waybill_types::{Digest, Offset, hex};

/// The extension of a file with the parties' roots over single records.
pub const ROOTS_EXTENSION: &str = ".roots";

/// Names a file about these batches, without its extension. The hash of its bytes keeps a later file of the same
/// offsets from replacing this one.
pub fn file_name(stem: &str, due: &[Due], bytes: &[u8]) -> String {
    let first = due.first().map_or(0, |due| due.batch.base_offset);
    let last = due.last().map_or(0, |due| *due.batch.offsets().end());
    let mut hasher = Hasher::untagged();
    hasher.update(bytes);
    format!("{stem}-{first}-{last}-{}", short(&hasher.finish()))
}

/// Returns the offsets that a file is about, if [`file_name`] has made its name from this stem.
pub fn offsets_in_name(name: &str, stem: &str) -> Option<RangeInclusive<Offset>> {
    let mut parts = name.strip_prefix(stem)?.strip_prefix('-')?.split('-');
    let mut number = || parts.next()?.parse().ok();
    Some(number()?..=number()?)
}

/// Returns the start of a hash, as names have it.
pub fn short(digest: &Digest) -> String {
    hex::encode(&digest.0[..6])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_gives_its_offsets_only_for_its_own_stem() {
        let name = "sent-acme.orders-p1-20-39-0a1b2c3d4e5f.roots";
        assert_eq!(offsets_in_name(name, "sent-acme.orders-p1"), Some(20..=39));
        assert_eq!(offsets_in_name(name, "sent-acme.orders"), None);
        assert_eq!(offsets_in_name("sent-acme.orders-p12-20-39-0a.roots", "sent-acme.orders-p1"), None);
        assert_eq!(offsets_in_name(&file_name("stem", &[], b""), "stem"), Some(0..=0));
    }
}
