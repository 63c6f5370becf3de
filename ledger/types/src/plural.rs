//! Formats numbers with their nouns for messages, in the singular or the plural.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

/// `1 record`, `2 lost batches`, `1,204 matches`. The noun must have a regular plural.
pub fn count(value: impl TryInto<u64>, noun: &str) -> String {
    let value = value.try_into().unwrap_or(0);
    let ending = if ["ch", "sh", "s", "x"].iter().any(|end| noun.ends_with(end)) { "es" } else { "s" };
    format!("{} {noun}{}", grouped(value), agreeing(value, "", ending))
}

/// The words that follow a [`count`] of this value, such as `is` or `are`.
pub fn agreeing<'a>(value: impl TryInto<u64>, singular: &'a str, plural: &'a str) -> &'a str {
    if matches!(value.try_into(), Ok(1)) { singular } else { plural }
}

/// `1,234,567`.
pub fn grouped(value: u64) -> String {
    let digits = value.to_string();
    digits.as_bytes().rchunks(3).rev().map(String::from_utf8_lossy).collect::<Vec<_>>().join(",")
}

/// Joins names as a sentence would: `acme, globex and initech`. A long list ends with the number of names left out.
pub fn enumerated(names: impl IntoIterator<Item = impl core::fmt::Display>) -> String {
    const NAMED_MAX: usize = 10;
    let mut names = names.into_iter();
    let mut named = Vec::from_iter(names.by_ref().take(NAMED_MAX).map(|name| format!("{name}")));
    let more = names.count();
    let last = if more > 0 { format!("{} more", grouped(more as u64)) } else { named.pop().unwrap_or_default() };
    if named.is_empty() { last } else { format!("{} and {last}", named.join(", ")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_joined_as_in_a_sentence() {
        assert_eq!([0, 1, 2, 3].map(|count| enumerated(0..count)), ["", "0", "0 and 1", "0, 1 and 2"]);
        assert!(enumerated(0..2000).ends_with("8, 9 and 1,990 more"));
    }

    #[test]
    fn only_one_is_singular() {
        assert_eq!([0, 1, 1204].map(|value| count(value, "record")), ["0 records", "1 record", "1,204 records"]);
        assert_eq!([1, 2].map(|value| count(value, "lost batch")), ["1 lost batch", "2 lost batches"]);
    }
}
