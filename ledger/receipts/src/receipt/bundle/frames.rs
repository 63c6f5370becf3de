//! This module reads and writes a bundle's frames.
//!
//! A file is a title followed by frames, each with a length, a body and a checksum. An empty body ends the file.

use crate::receipt::{ParseError, VerifyError};
use bytes::Bytes;
use std::io::Read;
use waybill_types::digest::Hasher;
use waybill_types::{Codec, DecodeError};

/// The formats of a bundle. Each adds to the one before.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Format {
    /// Format 2 has evidence alone.
    Evidence,
    /// Format 3 can have whole batches.
    Batches,
    /// Format 4 can have chosen records, and the entries in which parties sign for single records.
    Records,
}

impl Format {
    /// The length of every receipt's first line, in bytes.
    pub const TITLE_BYTES: usize = Format::Evidence.title().len();

    pub const fn title(self) -> &'static [u8] {
        match self {
            Format::Evidence => b"waybill-receipt@v2\n",
            Format::Batches => b"waybill-receipt@v3\n",
            Format::Records => b"waybill-receipt@v4\n",
        }
    }

    /// The format of a file with this first line.
    pub fn of_title(title: &[u8]) -> Option<Self> {
        [Format::Evidence, Format::Batches, Format::Records].into_iter().find(|format| format.title() == title)
    }

    /// Whether each section is followed by a frame for each of its batches.
    pub fn has_content(self) -> bool {
        self >= Format::Batches
    }
}

/// The size limit of a frame's body that holds a batch.
pub(super) const CONTENT_BYTES_MAX: usize = 128 << 20;
/// The size limit of any other frame's body. It bounds a verifier's memory.
pub(super) const FRAME_BYTES_MAX: usize = 4 << 20;

/// Each checksum also covers the previous one, so that a missing frame is detected. It guards against damage, not
/// forgery.
type Checksum = [u8; 8];

fn checksum(previous: Checksum, body: &[u8]) -> Checksum {
    let mut hasher = Hasher::new(b"waybill-receipt-v2");
    hasher.update(&previous);
    hasher.update(body);
    let digest = hasher.finish();
    std::array::from_fn(|index| digest.0[index])
}

pub(crate) struct FrameWriter {
    pending: Vec<u8>,
    checksum: Checksum,
}

impl FrameWriter {
    #[cfg(any(test, feature = "fuzzing"))]
    pub fn new() -> Self {
        FrameWriter::titled(Format::Evidence.title())
    }

    pub fn titled(title: &[u8]) -> Self {
        FrameWriter { pending: title.to_vec(), checksum: Checksum::default() }
    }

    pub fn push(&mut self, body: &Bytes) {
        self.checksum = checksum(self.checksum, body);
        body.encode(&mut self.pending);
        self.checksum.encode(&mut self.pending);
    }

    /// Takes the bytes that were written since the last call.
    pub fn take(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.pending)
    }

    pub fn finish(mut self) -> Vec<u8> {
        self.push(&Bytes::new());
        self.pending
    }
}

#[derive(Debug)]
pub(crate) struct FrameReader<R> {
    input: R,
    checksum: Checksum,
}

impl<R: Read> FrameReader<R> {
    /// `input` must be positioned just after the title.
    pub fn new(input: R) -> Self {
        FrameReader { input, checksum: Checksum::default() }
    }

    /// Reads the next frame's body, or returns `None` at the end of the file.
    pub fn read(&mut self) -> Result<Option<Bytes>, VerifyError> {
        self.read_at_most(FRAME_BYTES_MAX)
    }

    pub fn read_at_most(&mut self, bytes_max: usize) -> Result<Option<Bytes>, VerifyError> {
        let length = decode::<u32>(&self.exactly(size_of::<u32>())?)? as usize;
        if length > bytes_max {
            return Err(ParseError::TooLarge.into());
        }
        let body = self.exactly(length)?;
        self.checksum = checksum(self.checksum, &body);
        if self.exactly(size_of::<Checksum>())? != self.checksum[..] {
            return Err(ParseError::Altered.into());
        }
        if length == 0 && !read_up_to(&mut self.input, 1)?.is_empty() {
            return Err(ParseError::Encoding(DecodeError::Invalid("the file has trailing data")).into());
        }
        Ok((length > 0).then_some(body))
    }

    fn exactly(&mut self, count: usize) -> Result<Bytes, VerifyError> {
        let bytes = read_up_to(&mut self.input, count)?;
        if bytes.len() < count {
            return Err(ParseError::Encoding(DecodeError::Invalid("the file is cut short")).into());
        }
        Ok(bytes.into())
    }
}

pub(super) fn read_up_to(input: impl Read, count: usize) -> Result<Vec<u8>, VerifyError> {
    let mut bytes = Vec::new();
    input.take(count as u64).read_to_end(&mut bytes).map_err(|error| VerifyError::Unreadable(error.to_string()))?;
    Ok(bytes)
}

pub(super) fn decode<T: Codec>(bytes: &Bytes) -> Result<T, ParseError> {
    Ok(T::from_bytes(bytes)?)
}

/// Recomputes the checksums of an altered bundle, as a forger would.
#[cfg(feature = "fuzzing")]
pub(crate) fn with_checksums(file: &[u8]) -> Vec<u8> {
    let frames = Bytes::copy_from_slice(file.get(Format::TITLE_BYTES..).unwrap_or_default());
    let mut input = waybill_types::codec::Reader::new(frames);
    let mut writer = FrameWriter::new();
    while let Ok((body, _)) = <(Bytes, Checksum)>::decode(&mut input) {
        writer.push(&body);
    }
    writer.take()
}
