//! Turns a stream of text into UTF-8, as its byte-order mark says. Without a mark, the bytes pass unchanged.

use bytes::{Buf, BufMut, BytesMut};
use std::io::{self, ErrorKind};

const MARKS: [(&[u8], Encoding); 3] = [
    (b"\xef\xbb\xbf", Encoding::Unchanged),
    (b"\xff\xfe", Encoding::Utf16(u16::from_le_bytes)),
    (b"\xfe\xff", Encoding::Utf16(u16::from_be_bytes)),
];

/// Decodes one stream, in chunks that may end anywhere.
#[derive(Default)]
pub(super) struct Decoder {
    /// `None` while the first bytes could still become a mark.
    encoding: Option<Encoding>,
    /// The start of a mark or of a character, whose rest is in the next chunk.
    undecoded: BytesMut,
}

#[derive(Clone, Copy)]
enum Encoding {
    Unchanged,
    Utf16(fn([u8; 2]) -> u16),
}

impl Decoder {
    /// Appends a chunk's text to `out`. `None` stands for the end of the stream.
    pub fn decode(&mut self, chunk: Option<&[u8]>, out: &mut BytesMut) -> io::Result<()> {
        self.undecoded.extend_from_slice(chunk.unwrap_or_default());
        if self.encoding.is_none() {
            if let Some((mark, encoding)) = MARKS.iter().find(|(mark, _)| self.undecoded.starts_with(mark)) {
                self.undecoded.advance(mark.len());
                self.encoding = Some(*encoding);
            } else if chunk.is_some() && MARKS.iter().any(|(mark, _)| mark.starts_with(&self.undecoded)) {
                return Ok(());
            }
        }
        let Encoding::Utf16(unit) = *self.encoding.get_or_insert(Encoding::Unchanged) else {
            out.put(&mut self.undecoded);
            return Ok(());
        };

        let mut units = Vec::from_iter(self.undecoded.as_chunks().0.iter().copied().map(unit));
        units.pop_if(|last| (0xd800..0xdc00).contains(last));
        self.undecoded.advance(2 * units.len());
        let text = String::from_utf16(&units).ok().filter(|_| chunk.is_some() || self.undecoded.is_empty());
        let advice = r"it begins like UTF-16, but is not. To send its bytes as they are, add --delimiter '\n'";
        out.extend_from_slice(text.ok_or_else(|| io::Error::new(ErrorKind::InvalidData, advice))?.as_bytes());
        Ok(())
    }
}
