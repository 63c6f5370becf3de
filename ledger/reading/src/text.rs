//! This module decides whether bytes are text and in which encoding, and makes every character visible.

use crate::declared::european_encoding;
use encoding_rs::{UTF_16BE, UTF_16LE, WINDOWS_1252};
use std::borrow::Cow;
use std::fmt::Write;

/// The beginnings of formats whose text, if they have any, is compressed or encoded. Some of them can be pure ASCII.
const SIGNATURES: [(&[u8], &str); 12] = [
    (b"%PDF-", "PDF"),
    (b"PK\x03\x04", "ZIP or Office file"),
    (b"\xd0\xcf\x11\xe0", "Office file"),
    (b"{\\rtf", "RTF"),
    (b"\x1f\x8b\x08", "gzip"),
    (b"\x28\xb5\x2f\xfd", "zstd"),
    (b"\x89PNG", "PNG"),
    (b"\xff\xd8\xff", "JPEG"),
    (b"II*\0", "TIFF"),
    (b"MM\0*", "TIFF"),
    (b"PAR1\x15", "Parquet"),
    (b"Obj\x01", "Avro container"),
];

/// How characters are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Encoding {
    Utf8,
    Utf16 {
        is_big_endian: bool,
    },
    /// An encoding of one byte for each character that the document names itself.
    Declared(&'static encoding_rs::Encoding),
    /// What is none of the others. It includes Latin-1.
    Windows1252,
}

/// Bytes that are text, without their byte order mark.
pub(crate) struct Text<'a> {
    pub encoding: Encoding,
    pub chars: Cow<'a, str>,
}

impl Encoding {
    pub fn name(self) -> String {
        match self {
            Encoding::Utf8 => "UTF-8 text".to_owned(),
            Encoding::Utf16 { .. } => "UTF-16 text".to_owned(),
            Encoding::Declared(encoding) => format!("{} text", encoding.name().replace("windows", "Windows")),
            Encoding::Windows1252 => "Windows-1252 text".to_owned(),
        }
    }

    /// Returns the encoding of ISO 8859 or Windows-125x that a document declares at its start. Every other encoding
    /// gives `None`. So does Windows-1252, which is recognised without a declaration, as UTF-8 and UTF-16 are.
    pub fn declared_in(bytes: &[u8]) -> Option<Encoding> {
        european_encoding(bytes).map(Encoding::Declared)
    }

    /// Recognises UTF-16 by its mark, or by four characters of Latin-1 at the start.
    pub fn utf16_of(bytes: &[u8]) -> Option<Encoding> {
        let units = bytes.as_chunks::<2>().0;
        let is_latin = |high: u8, low: u8| high == 0 && !is_control(low.into());
        let is_big_endian = match units {
            [[0xfe, 0xff], ..] => true,
            [[0xff, 0xfe], ..] => false,
            _ if units.get(..4)?.iter().all(|[high, low]| is_latin(*high, *low)) => true,
            _ if units.get(..4)?.iter().all(|[low, high]| is_latin(*high, *low)) => false,
            _ => return None,
        };
        Some(Encoding::Utf16 { is_big_endian })
    }

    /// Returns `None` if the bytes are not valid in this encoding.
    pub fn decode(self, bytes: &[u8]) -> Option<Text<'_>> {
        let (decoder, mark): (_, &[u8]) = match self {
            Encoding::Utf8 => (encoding_rs::UTF_8, b"\xef\xbb\xbf"),
            Encoding::Utf16 { is_big_endian: true } => (UTF_16BE, b"\xfe\xff"),
            Encoding::Utf16 { is_big_endian: false } => (UTF_16LE, b"\xff\xfe"),
            Encoding::Declared(encoding) => (encoding, b""),
            Encoding::Windows1252 => (WINDOWS_1252, b""),
        };
        let chars =
            decoder.decode_without_bom_handling_and_without_replacement(bytes.strip_prefix(mark).unwrap_or(bytes))?;
        Some(Text { encoding: self, chars })
    }
}

impl<'a> Text<'a> {
    /// Decodes bytes in the first encoding in which they are valid. Any bytes are valid in Windows-1252, so ask
    /// [`Self::is_plausible`] next.
    pub fn decode(bytes: &'a [u8]) -> Self {
        let utf16 = Encoding::utf16_of(bytes).and_then(|encoding| encoding.decode(bytes));
        utf16.unwrap_or_else(|| Self::decode_narrow(bytes, Encoding::declared_in(bytes)))
    }

    /// Decodes bytes as UTF-8, or else in the encoding that their document declares, or else as Windows-1252. UTF-8
    /// comes first, because converters often leave a declaration as it was.
    pub fn decode_narrow(bytes: &'a [u8], declared: Option<Encoding>) -> Self {
        Encoding::Utf8.decode(bytes).or_else(|| declared?.decode(bytes)).unwrap_or_else(|| Text {
            encoding: Encoding::Windows1252,
            chars: WINDOWS_1252.decode_without_bom_handling(bytes).0,
        })
    }

    /// Whether this is text, and not binary data that happens to decode. One character in twenty may be a stray control
    /// character, and one is always allowed after the first four. Of random bytes, one in nine is one.
    pub fn is_plausible(&self) -> bool {
        let is_stray = |it: &char| is_control(*it) && !matches!(it, '\u{b}' | '\u{c}' | '\u{1c}'..='\u{1f}');
        let length = self.chars.chars().count();
        let strays = self.chars.chars().filter(is_stray).count();
        let is_lone = || strays == 1 && !self.chars.chars().take(4).any(|it| is_stray(&it));
        // Half of all random bytes are beyond ASCII, and so are most bytes of Cyrillic or Japanese encodings.
        let is_western = || self.chars.chars().filter(|it| !it.is_ascii()).count() <= 2 + length / 4;
        (strays <= length / 20 || is_lone()) && (self.encoding != Encoding::Windows1252 || is_western())
    }

    /// Whether it has no control character other than tabs and line ends.
    pub fn is_plain(&self) -> bool {
        !self.chars.chars().any(is_control)
    }
}

/// The name of a format that is known by its beginning, and is not understood.
pub(crate) fn foreign_format(bytes: &[u8]) -> Option<&'static str> {
    SIGNATURES.iter().find(|(signature, _)| bytes.starts_with(signature)).map(|(_, name)| *name)
}

/// Whether Windows-1252 has all characters of this text.
pub(crate) fn is_western(text: &str) -> bool {
    !WINDOWS_1252.encode(text).2
}

/// Makes other people's text safe to print. CR LF and a lone CR become LF. EDI's separators become `[FS]`, `[GS]`,
/// `[RS]` and `[US]`. Other characters that are invisible or reorder text become their number, as in `[U+202E]`.
pub fn visible(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    let mut chars = text.chars().peekable();
    while let Some(next) = chars.next() {
        match next {
            '\r' if chars.peek() == Some(&'\n') => {}
            '\r' => shown.push('\n'),
            '\u{1c}' => shown.push_str("[FS]"),
            '\u{1d}' => shown.push_str("[GS]"),
            '\u{1e}' => shown.push_str("[RS]"),
            '\u{1f}' => shown.push_str("[US]"),
            _ if is_control(next) || is_invisible(next) => {
                // Writing to a string cannot fail.
                let _ = write!(shown, "[U+{:04X}]", u32::from(next));
            }
            _ => shown.push(next),
        }
    }
    shown
}

fn is_control(it: char) -> bool {
    it.is_control() && !matches!(it, '\t' | '\n' | '\r')
}

/// The ranges are listed, because Unicode's categories differ between the versions that browsers have.
fn is_invisible(it: char) -> bool {
    matches!(
        u32::from(it),
        0xad | 0x61c | 0x180e | 0x200b..=0x200f | 0x2028..=0x202e | 0x2060..=0x206f | 0xfeff | 0xfff9..=0xfffb | 0xe0000..=0xe007f
    )
}
