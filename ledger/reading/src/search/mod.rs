//! This module tests whether a record has a text or a key, in whatever form it was sent.

mod escapes;
mod fields;
mod file;
mod key;
mod text;

pub use file::FileSearch;
pub use key::{KeyAnswer, KeyMatch, KeyMatcher};
pub use text::TextMatcher;

use std::borrow::Cow;
use unicode_normalization::{UnicodeNormalization, is_nfc};

/// Whether bytes have what is looked for. The answers are ordered, so that of several places the greatest answer
/// counts, and of several conditions the least.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Answer {
    /// The bytes were understood, and do not have it.
    No,
    /// It was not found, but it may be in what was not understood.
    NotUnderstood,
    /// The bytes have it.
    Yes,
}

/// Brings a text into the form in which it is compared. Accents are composed, so that `Mu` is not found in `Mü`. Case
/// is folded through upper case, so that `ß` equals `SS`.
fn comparable(text: &str, ignores_case: bool) -> Cow<'_, str> {
    match (text.is_ascii(), ignores_case) {
        (true, true) => text.to_ascii_lowercase().into(),
        (false, true) => {
            let upper = text.chars().flat_map(char::to_lowercase).flat_map(char::to_uppercase);
            upper.flat_map(char::to_lowercase).nfc().collect()
        }
        (false, false) if !is_nfc(text) => text.nfc().collect(),
        (_, false) => text.into(),
    }
}
