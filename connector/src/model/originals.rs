//! These types describe batches in place, whose bytes stay in the file or object that they were read from.

use bytes::Bytes;
use futures_util::stream::BoxStream;
use waybill_types::codec_struct;

/// A range of bytes in an original file or object.
#[derive(Clone, PartialEq, Eq, derive_more::Debug)]
#[debug("Extent({position}, {size_bytes} bytes)")]
pub struct Extent {
    /// The reference by which [`Originals`] finds the original. It contains a name, so it is never logged.
    pub original: Bytes,
    /// The position in the original at which the range begins, in bytes.
    pub position: u64,
    /// The length of the range, in bytes.
    pub size_bytes: u32,
}
codec_struct!(Extent { original, position, size_bytes });

/// The part of a batch that need not be stored, because it can be read from an original.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InPlace {
    /// Where these bytes are in the original.
    pub extent: Extent,
    /// How many bytes of the batch follow the extent's bytes.
    pub tail_bytes: usize,
}

/// Reads originals. Nothing that it returns is trusted.
pub trait Originals: Send + Sync + 'static {
    /// Streams the bytes that are now at each place where the original may be, the likeliest place first. The connector
    /// asks for the next item only if the previous one did not match. An error means that a later attempt may succeed,
    /// and must not contain the original's name.
    fn read(&self, extent: Extent) -> BoxStream<'static, Result<Bytes, String>>;

    /// Tells the implementation that bytes were found for this extent, but that none matched the commitment.
    fn differs(&self, extent: &Extent);
}
