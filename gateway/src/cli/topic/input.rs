//! Splits standard input into records. A thread reads a bounded amount ahead while a request is in flight.

use super::encoding::Decoder;
use bytes::{Bytes, BytesMut};
use std::io::{self, ErrorKind, Read};
use tokio::sync::mpsc;
use waybill_tasks::{block_on, spawn_blocking};

const CHUNK_BYTES: usize = 64 << 10;
/// The number of chunks that are read ahead, which is about enough for one request.
const CHUNKS_AHEAD: usize = 16;

/// How the input is cut into records.
#[derive(Clone, Debug)]
pub(super) enum Framing {
    /// The input is text as an editor saves it. It may begin with a byte-order mark, its lines end with LF or CRLF, and
    /// blank lines after the last record are no records.
    Lines,
    /// Exactly these bytes end a record. They must not be empty.
    Delimited(Bytes),
    /// The whole input is one record.
    Whole,
}

pub(super) struct Input {
    chunks: mpsc::Receiver<io::Result<Vec<u8>>>,
    /// The bytes that end a record, or `None` if the whole input is one record.
    delimiter: Option<Bytes>,
    /// `None` unless the input consists of [lines](Framing::Lines).
    decoder: Option<Decoder>,
    /// The blank lines that are held back until it is clear whether a record follows them.
    blank_lines: u64,
    /// The record that follows those lines.
    after_blank_lines: Option<Bytes>,
    has_begun: bool,
    pending: BytesMut,
    /// No delimiter begins before this place in `pending`.
    searched: usize,
    has_ended: bool,
}

#[derive(Debug)]
pub(super) enum InputError {
    Unreadable(io::Error),
    /// The next record is larger than the limit, and was not read to its end.
    TooLarge,
}

impl Input {
    /// Starts reading standard input.
    pub fn stdin(framing: Framing) -> Self {
        let (sender, chunks) = mpsc::channel(CHUNKS_AHEAD);
        spawn_blocking("standard-input", move || {
            let mut buffer = vec![0; CHUNK_BYTES];
            loop {
                let chunk = match io::stdin().read(&mut buffer) {
                    Ok(0) => break,
                    Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                    read => read.map(|count| buffer[..count].to_vec()),
                };
                let has_failed = chunk.is_err();
                if block_on(sender.send(chunk)).is_err() || has_failed {
                    break;
                }
            }
        });
        Input::new(chunks, framing)
    }

    fn new(chunks: mpsc::Receiver<io::Result<Vec<u8>>>, framing: Framing) -> Self {
        let (delimiter, decoder) = match framing {
            Framing::Lines => (Some(Bytes::from("\n")), Some(Decoder::default())),
            Framing::Delimited(delimiter) => (Some(delimiter), None),
            Framing::Whole => (None, None),
        };
        Input {
            chunks,
            delimiter,
            decoder,
            blank_lines: 0,
            after_blank_lines: None,
            has_begun: false,
            pending: BytesMut::new(),
            searched: 0,
            has_ended: false,
        }
    }

    /// Waits for the first bytes. False if there will be no record.
    pub async fn begins(&mut self) -> io::Result<bool> {
        while self.delimiter.is_some() && self.pending.is_empty() && self.fill().await? {}
        Ok(self.delimiter.is_none() || !self.pending.is_empty())
    }

    /// How many blank lines were left out at the end, once the input has ended.
    pub fn blank_lines_at_end(&self) -> u64 {
        self.blank_lines
    }

    /// Returns the next record without its delimiter, which the last record may lack. This is cancel-safe: no input is
    /// lost if the future is dropped.
    pub async fn next(&mut self, bytes_max: usize) -> Result<Option<Bytes>, InputError> {
        while self.after_blank_lines.is_none() {
            let Some(record) = self.next_piece(bytes_max).await? else { return Ok(None) };
            // A blank first line is a record, so that `echo` alone can send an empty value or a tombstone.
            let has_begun = std::mem::replace(&mut self.has_begun, true);
            if self.decoder.is_some() && has_begun && record.is_empty() {
                self.blank_lines += 1;
            } else {
                self.after_blank_lines = Some(record);
            }
        }
        if self.blank_lines == 0 {
            return Ok(self.after_blank_lines.take());
        }
        self.blank_lines -= 1;
        Ok(Some(Bytes::new()))
    }

    async fn next_piece(&mut self, bytes_max: usize) -> Result<Option<Bytes>, InputError> {
        let within =
            |record: Bytes| if record.len() <= bytes_max { Ok(Some(record)) } else { Err(InputError::TooLarge) };
        while !self.has_ended {
            if let Some(record) = self.cut() {
                return within(record);
            }
            // The last byte may be the CR of a line's end.
            if self.searched > bytes_max + 1 {
                return Err(InputError::TooLarge);
            }
            if !self.fill().await.map_err(InputError::Unreadable)? {
                self.has_ended = true;
                if self.delimiter.is_none() || !self.pending.is_empty() {
                    return within(self.pending.split().freeze());
                }
            }
        }
        Ok(None)
    }

    fn cut(&mut self) -> Option<Bytes> {
        let Some(delimiter) = &self.delimiter else {
            self.searched = self.pending.len();
            return None;
        };
        let Some(found) = find(&self.pending[self.searched..], delimiter) else {
            self.searched = self.pending.len().saturating_sub(delimiter.len() - 1);
            return None;
        };
        let length = std::mem::take(&mut self.searched) + found;
        let mut record = self.pending.split_to(length + delimiter.len()).freeze().slice(..length);
        if self.decoder.is_some() && record.ends_with(b"\r") {
            record.truncate(length - 1);
        }
        Some(record)
    }

    /// Appends the next chunk to `pending`, and returns false at the end of the input.
    async fn fill(&mut self) -> io::Result<bool> {
        let chunk = self.chunks.recv().await.transpose()?;
        match &mut self.decoder {
            Some(decoder) => decoder.decode(chunk.as_deref(), &mut self.pending)?,
            None => self.pending.extend_from_slice(chunk.as_deref().unwrap_or_default()),
        }
        Ok(chunk.is_some())
    }
}

/// Returns the position of the first occurrence of `wanted`, which must not be empty.
pub(super) fn find(bytes: &[u8], wanted: &[u8]) -> Option<usize> {
    (0..bytes.len()).find(|&at| bytes[at] == wanted[0] && bytes[at..].starts_with(wanted))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The records, until the end or until one has more than four bytes.
    async fn records(text: &str, chunk_bytes: usize, delimiter: Option<&'static str>) -> Vec<String> {
        framed(text.as_bytes(), chunk_bytes, delimiter.map_or(Framing::Whole, |it| Framing::Delimited(it.into()))).await
    }

    async fn framed(bytes: &[u8], chunk_bytes: usize, framing: Framing) -> Vec<String> {
        let (sender, chunks) = mpsc::channel(1000);
        bytes.chunks(chunk_bytes).for_each(|chunk| sender.try_send(Ok(chunk.to_vec())).unwrap());
        drop(sender);
        let mut input = Input::new(chunks, framing);
        let mut records = Vec::new();
        loop {
            match input.next(4).await {
                Ok(Some(record)) => records.push(String::from_utf8(record.into()).unwrap()),
                Ok(None) => return records,
                Err(error) => return [records, vec![format!("{error:?}")]].concat(),
            }
        }
    }

    #[tokio::test]
    async fn records_are_the_same_however_the_input_arrives() {
        for chunk_bytes in 1..20 {
            assert_eq!(records("a\n\nb\r\nlast", chunk_bytes, Some("\n")).await, ["a", "", "b\r", "last"]);
            assert_eq!(records("a-b--four--", chunk_bytes, Some("--")).await, ["a-b", "four"]);
            assert_eq!(records("a\nfive!\nb", chunk_bytes, Some("\n")).await, ["a", "TooLarge"]);
            assert_eq!(records("a\nb\n", chunk_bytes, None).await, ["a\nb\n"]);
            assert_eq!(records("five!", chunk_bytes, None).await, ["TooLarge"]);
        }
        assert_eq!((records("", 1, Some("\n")).await, records("", 1, None).await), (vec![], vec![String::new()]));
    }

    #[tokio::test]
    async fn lines_are_the_same_however_an_editor_has_saved_them() {
        let text = "\u{feff}ü\r\n\r\nfour\r\n😀\na\rb\r\n\r\n\n";
        let little: Vec<_> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big: Vec<_> = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
        for chunk_bytes in 1..20 {
            for saved in [text.as_bytes(), &text.as_bytes()[3..], &little, &big] {
                assert_eq!(framed(saved, chunk_bytes, Framing::Lines).await, ["ü", "", "four", "😀", "a\rb"]);
            }
            assert_eq!(framed(b"\r\n", chunk_bytes, Framing::Lines).await, [""]);
            assert_eq!(framed(b"a\r", chunk_bytes, Framing::Lines).await, ["a\r"]);
            assert!(framed(b"\xef\xbb\xbf", chunk_bytes, Framing::Lines).await.is_empty());
            assert!(framed(b"\xff\xfea\0b", chunk_bytes, Framing::Lines).await[0].contains("UTF-16"));
            assert_eq!(records("\u{feff}\r\n\n", chunk_bytes, Some("\n")).await, ["\u{feff}\r", ""]);
        }
    }
}
