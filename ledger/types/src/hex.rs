//! Converts byte strings to and from hexadecimal.
//!
//! Only lower case is written and accepted, so each value has one spelling.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt::{self, Write};

const DIGITS: &[u8; 16] = b"0123456789abcdef";

/// Displays bytes without allocating. Width and precision are ignored.
#[derive(Clone, Copy, Debug)]
pub struct Hex<'a>(pub &'a [u8]);

impl fmt::Display for Hex<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        digits(self.0).try_for_each(|digit| f.write_char(digit))
    }
}

/// Two digits for each byte.
pub fn encode(bytes: &[u8]) -> String {
    digits(bytes).collect()
}

/// The inverse of [`encode`]. Returns `None` for any text that it does not produce.
pub fn decode(text: impl AsRef<[u8]>) -> Option<Vec<u8>> {
    let (pairs, []) = text.as_ref().as_chunks() else { return None };
    pairs.iter().map(|[high, low]| Some(value(*high)? << 4 | value(*low)?)).collect()
}

/// Like [`decode`], for exactly `N` bytes.
pub fn decode_array<const N: usize>(text: &str) -> Option<[u8; N]> {
    if text.len() == 2 * N { decode(text)?.try_into().ok() } else { None }
}

fn digits(bytes: &[u8]) -> impl Iterator<Item = char> {
    bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]).map(|half| char::from(DIGITS[usize::from(half)]))
}

fn value(digit: u8) -> Option<u8> {
    match digit {
        b'0'..=b'9' => Some(digit - b'0'),
        b'a'..=b'f' => Some(digit - b'a' + 10),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::format;

    #[test]
    fn every_byte_is_two_lower_case_digits() {
        let bytes: Vec<u8> = (0..=255).collect();
        let text: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(encode(&bytes), text);
        assert_eq!(format!("{}", Hex(&bytes)), text);
        assert_eq!(decode(text), Some(bytes));
        assert_eq!(decode(""), Some(Vec::new()));
    }

    #[test]
    fn other_spellings_and_lengths_are_refused() {
        for text in ["0", "abc", "AB", "0g", "+1", " 1", "0x", "\u{e9}"] {
            assert_eq!(decode(text), None, "{text}");
        }
        assert_eq!(["00", "00ff", "00ff00"].map(decode_array), [None, Some([0, 255]), None]);
    }
}
