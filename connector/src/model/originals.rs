//! Batches whose bytes stay in the file or object that they were read from.

use bytes::Bytes;
use futures_util::stream::BoxStream;
use waybill_types::codec_struct;

/// Some bytes of an original.
#[derive(Clone, PartialEq, Eq, derive_more::Debug)]
#[debug("Extent({position}, {size_bytes} bytes)")]
pub struct Extent {
    /// How [`Originals`] finds it. It has a name in it, so it is never logged.
    pub original: Bytes,
    /// Where they begin.
    pub position: u64,
    /// How many they are.
    pub size_bytes: u32,
}
codec_struct!(Extent { original, position, size_bytes });

/// Which bytes of a batch need not be stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InPlace {
    /// Where they can be read.
    pub extent: Extent,
    /// How many bytes of the batch follow them.
    pub tail_bytes: usize,
}

/// Reads originals. Nothing that it returns is trusted.
pub trait Originals: Send + Sync + 'static {
    /// What is now at each place where the original may be, the likeliest first. It is asked for the next only if the last did
    /// not match. An error, which has no name in it, says that a later attempt may succeed.
    fn read(&self, extent: Extent) -> BoxStream<'static, Result<Bytes, String>>;

    /// Hears that bytes were found, and that none of them matched.
    fn differs(&self, extent: &Extent);
}
