//! This module compares the names of files as people see them.
//!
//! Unicode can write `ü` as one character, or as `u` with a combining mark. macOS names files in the second way, and
//! keyboards type the first, so a name that looks right can have other bytes. Names are stored as they were sent. Where
//! a person types one, the exact bytes are tried first, and then every other spelling. S3 requests stay exact.

use unicode_normalization::UnicodeNormalization;

/// Whether two names differ at most in how their accents are composed.
pub fn is_same(name: &str, typed: &str) -> bool {
    name == typed || !name.is_ascii() && !typed.is_ascii() && name.nfc().eq(typed.nfc())
}

/// Whether a name begins with a prefix, in any spelling.
pub fn begins_with(name: &str, prefix: &str) -> bool {
    let composed = || {
        let mut name = name.nfc();
        prefix.nfc().all(|wanted| name.next() == Some(wanted))
    };
    name.starts_with(prefix) || !prefix.is_ascii() && composed()
}

/// Returns a text in the form in which a search compares it: in small letters, and with its accents composed.
pub fn folded(text: &str) -> String {
    if text.is_ascii() {
        return text.to_ascii_lowercase();
    }
    // Going through the capitals makes `ß` equal `ss`, and a final sigma equal any other.
    text.chars().flat_map(char::to_lowercase).flat_map(char::to_uppercase).flat_map(char::to_lowercase).nfc().collect()
}

/// Returns the start of a prefix that is the same in every spelling. A sorted list can be entered there.
pub fn common_start(prefix: &str) -> &str {
    match prefix.find(|character: char| !character.is_ascii()) {
        None => prefix,
        // The letter before a combining mark is part of another character in the composed spelling.
        Some(first) => &prefix[..first.saturating_sub(1)],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SPELLINGS: [&str; 3] =
        ["a/B\u{fc}ro/M\u{fc}ller", "a/Bu\u{308}ro/Mu\u{308}ller", "a/B\u{fc}ro/Mu\u{308}ller"];

    #[test]
    fn every_spelling_of_a_name_or_its_folder_finds_every_other() {
        for name in SPELLINGS {
            for typed in SPELLINGS {
                let (folder, _) = typed.split_at(typed.rfind('/').unwrap() + 1);
                assert!(is_same(name, typed) && begins_with(name, folder), "{name:?} for {typed:?}");
                assert!(name.starts_with(common_start(folder)), "{name:?} for {folder:?}");
            }
        }
    }

    #[test]
    fn a_search_finds_a_part_in_any_case_and_spelling() {
        for (name, typed) in
            [(SPELLINGS[1], "M\u{dc}LL"), (SPELLINGS[0], "bu\u{308}ro"), ("Straße", "STRASSE"), ("ΟΔΟΣΑ", "δος")]
        {
            assert!(folded(name).contains(&folded(typed)), "{typed} in {name}");
        }
    }

    #[test]
    fn a_letter_without_its_accent_is_another_letter() {
        assert!(!is_same(SPELLINGS[0], "a/Buro/Muller") && !is_same(SPELLINGS[1], "a/B\u{fc}ro/Muller"));
        assert!(!begins_with(SPELLINGS[1], "a/B\u{fc}ro/Mu") && !begins_with("a/Buro", "a/B\u{fc}"));
    }
}
