//! Splits standard input into records. A thread reads a bounded amount ahead while a request is in flight.

use bytes::{Bytes, BytesMut};
use std::io::{self, ErrorKind, Read};
use tokio::sync::mpsc;
use waybill_tasks::{block_on, spawn_blocking};

const CHUNK_BYTES: usize = 64 << 10;
/// The number of chunks that are read ahead, which is about enough for one request.
const CHUNKS_AHEAD: usize = 16;

pub(super) struct Input {
    chunks: mpsc::Receiver<io::Result<Vec<u8>>>,
    /// The bytes that end a record, or `None` if the whole input is one record.
    delimiter: Option<Bytes>,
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
    /// Starts reading standard input. The delimiter must not be empty.
    pub fn stdin(delimiter: Option<Bytes>) -> Self {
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
        Input::new(chunks, delimiter)
    }

    fn new(chunks: mpsc::Receiver<io::Result<Vec<u8>>>, delimiter: Option<Bytes>) -> Self {
        Input { chunks, delimiter, pending: BytesMut::new(), searched: 0, has_ended: false }
    }

    /// Waits for the first bytes. False if there will be no record.
    pub async fn begins(&mut self) -> io::Result<bool> {
        Ok(self.delimiter.is_none() || self.fill().await?)
    }

    /// Returns the next record without its delimiter, which the last record may lack. This is cancel-safe: no input is
    /// lost if the future is dropped.
    pub async fn next(&mut self, bytes_max: usize) -> Result<Option<Bytes>, InputError> {
        let within =
            |record: Bytes| if record.len() <= bytes_max { Ok(Some(record)) } else { Err(InputError::TooLarge) };
        while !self.has_ended {
            if let Some(record) = self.cut() {
                return within(record);
            }
            if self.searched > bytes_max {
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
        Some(self.pending.split_to(length + delimiter.len()).freeze().slice(..length))
    }

    /// Appends the next chunk to `pending`, and returns false at the end of the input.
    async fn fill(&mut self) -> io::Result<bool> {
        let chunk = self.chunks.recv().await.transpose()?;
        Ok(chunk.inspect(|chunk| self.pending.extend_from_slice(chunk)).is_some())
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
        let (sender, chunks) = mpsc::channel(100);
        text.as_bytes().chunks(chunk_bytes).for_each(|chunk| sender.try_send(Ok(chunk.to_vec())).unwrap());
        drop(sender);
        let mut input = Input::new(chunks, delimiter.map(Bytes::from));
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
}
