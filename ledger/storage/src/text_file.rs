//! This module reads text files that people edit or send, however an editor saved them.

use std::borrow::Cow;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// The maximum size of a text file, which is far above that of the largest network's genesis. The limit keeps a wrong
/// path, such as a device, from using up the memory.
const BYTES_MAX: u64 = 256 << 20;

/// Reads a file and [decodes](decode) it. The error does not name the file.
pub fn read(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    File::open(path)?.take(BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > BYTES_MAX {
        return Err(invalid(format!("it is larger than {} MiB: check that this is the right file", BYTES_MAX >> 20)));
    }
    decode(&bytes)
}

/// Decodes UTF-8 or UTF-16, with or without a byte-order mark. Lines end with `\n` afterwards, whether they ended with
/// CRLF or CR.
///
/// Other encodings are refused with the line of the first invalid byte: a wrong guess could change a path or a name.
pub fn decode(bytes: &[u8]) -> io::Result<String> {
    // Without a mark, UTF-16 shows by its first character, which is ASCII in all our formats.
    let text: Cow<str> = match bytes {
        [0xff, 0xfe, ..] | [1..=0x7f, 0, ..] => utf_16(bytes, u16::from_le_bytes)?.into(),
        [0xfe, 0xff, ..] | [0, 1..=0x7f, ..] => utf_16(bytes, u16::from_be_bytes)?.into(),
        _ => utf_8(bytes)?.into(),
    };
    if text.contains('\0') {
        return Err(invalid("it is not a text file, or is in an unknown encoding: save it as UTF-8".into()));
    }
    // In one pass, since an uploaded certificate has many megabytes.
    let mut rest = &*text;
    let mut decoded = String::with_capacity(text.len());
    loop {
        // Files that were concatenated, such as a key and its certificates, have a mark before each part.
        rest = rest.trim_start_matches('\u{feff}');
        let Some(end) = rest.bytes().position(|byte| matches!(byte, b'\r' | b'\n')) else { return Ok(decoded + rest) };
        decoded.push_str(&rest[..end]);
        decoded.push('\n');
        rest = rest[end..].strip_prefix("\r\n").unwrap_or(&rest[end + 1..]);
    }
}

fn utf_8(bytes: &[u8]) -> io::Result<&str> {
    str::from_utf8(bytes).map_err(|error| {
        let line = 1 + bytes.iter().take(error.valid_up_to()).filter(|byte| **byte == b'\n').count();
        invalid(format!("line {line} is not valid UTF-8: if this is a text file, save it as UTF-8"))
    })
}

fn utf_16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> io::Result<String> {
    let (pairs, rest) = bytes.as_chunks();
    let text = char::decode_utf16(pairs.iter().copied().map(unit)).collect::<Result<_, _>>().ok();
    text.filter(|_| rest.is_empty()).ok_or_else(|| invalid("it is not valid UTF-16: save it as UTF-8".into()))
}

fn invalid(reason: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn text_is_the_same_however_it_was_saved(text in "[#a-z{][a-z =\"\näß€😀]{0,40}") {
            for mark in ["", "\u{feff}"] {
                for line_end in ["\n", "\r\n", "\r"] {
                    let saved = format!("{mark}{}", text.replace('\n', line_end));
                    let little = saved.encode_utf16().flat_map(u16::to_le_bytes).collect();
                    let big = saved.encode_utf16().flat_map(u16::to_be_bytes).collect();
                    for bytes in [little, big, saved.into_bytes()] {
                        prop_assert_eq!(&decode(&bytes).unwrap(), &text);
                    }
                }
            }
        }

        #[test]
        fn any_bytes_are_clean_text_or_an_error(bytes in proptest::collection::vec(any::<u8>(), 0..12)) {
            prop_assert!(!decode(&bytes).unwrap_or_default().contains(['\0', '\r']));
        }
    }

    #[test]
    fn concatenated_files_lose_each_of_their_marks() {
        assert_eq!(decode("\u{feff}key\r\n\u{feff}certificate".as_bytes()).unwrap(), "key\ncertificate");
    }

    #[test]
    fn other_encodings_are_refused_with_a_remedy() {
        for (bytes, reason) in [
            (&b"a\nM\xfcller"[..], "line 2 is not valid UTF-8"),
            (b"\xff\xfea\0b", "not valid UTF-16"),
            (b"\xff\xfe\0\0a\0\0\0", "unknown encoding"),
        ] {
            let error = decode(bytes).unwrap_err().to_string();
            assert!(error.contains(reason) && error.ends_with("save it as UTF-8"), "{error}");
        }
    }
}
