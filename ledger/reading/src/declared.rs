//! This module finds the encoding that an XML, EDIFACT or HL7 document declares at its start.

use encoding_rs::{Encoding, WINDOWS_1252};

/// How far into a document its declaration is looked for.
const START_BYTES: usize = 512;
/// EDIFACT's syntax identifiers from `UNOD` to `UNOK`, as parts of ISO 8859.
const EDIFACT_PARTS: [u8; 8] = [2, 5, 7, 3, 4, 6, 8, 9];

/// Returns the declared encoding, if it is a part of ISO 8859 or one of Windows' for Europe, and not Windows-1252.
pub(crate) fn european_encoding(bytes: &[u8]) -> Option<&'static Encoding> {
    let start = &bytes[..bytes.len().min(START_BYTES)];
    let after = |mark: &[u8]| Some(&start[memchr::memmem::find(start, mark)? + mark.len()..]);
    let label = match start {
        [b'<', b'?', b'x', b'm', b'l', ..] => word(after(b"encoding=")?.get(1..)?),
        [b'U', b'N', b'A' | b'B', ..] => {
            format!("iso-8859-{}", EDIFACT_PARTS.get(usize::from(after(b"UNO")?.first()?.checked_sub(b'D')?))?)
        }
        [b'M', b'S', b'H', ..] | [0x0b, b'M', b'S', b'H', ..] => format!("iso-8859-{}", word(after(b"|8859/")?)),
        _ => return None,
    };
    let is_european = label.starts_with("iso-8859-") || label.starts_with("windows-125");
    let encoding = Encoding::for_label(label.as_bytes()).filter(|_| is_european)?;
    (encoding != WINDOWS_1252).then_some(encoding)
}

/// Returns the letters, digits and hyphens with which the bytes begin, in lower case.
fn word(bytes: &[u8]) -> String {
    let word = bytes.iter().take_while(|byte| byte.is_ascii_alphanumeric() || **byte == b'-');
    word.map(|byte| char::from(byte.to_ascii_lowercase())).collect()
}
