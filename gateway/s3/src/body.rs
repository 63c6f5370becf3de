//! Reads a request's body within limits on time and memory, and passes it to a [`Writer`].

use crate::checksum::{Algorithm, Hashes};
use crate::chunked::Decoder;
use crate::claims::{CONTENT_SHA256, Verifier};
use crate::error::refused;
use crate::headers::text;
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http_body_util::{BodyExt, StreamBody};
use hyper::HeaderMap;
use hyper::body::{Body as _, Frame, Incoming};
use parking_lot::Mutex;
use s3s::stream::aws_chunked_stream::AwsChunkedStreamError;
use s3s::{Body, S3Error, S3Request, S3Result, StdError, s3_error};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::time::timeout;
use waybill_broker::files::{PARTS_MAX, Writer};

/// The most bytes that `s3s` may buffer: a signed chunk, or XML such as a list of 10,000 parts.
pub const HELD_BYTES_MAX: usize = 4 << 20;
/// A piece of a body counts as at least this many bytes, to cover its entry in a list.
const PIECE_BYTES_MIN: usize = 128;
/// The limit on XML tags, which allows ten elements for each of 10,000 parts. An empty element takes over 20 times its
/// size once it is parsed.
const TAGS_MAX: usize = 200_000;
/// The limit on the elements `Part` and `PartNumber` together. A parsed part takes about 300 bytes even if it is empty,
/// which is far more than other elements take.
const PART_ELEMENTS_MAX: usize = 2 * PARTS_MAX as usize;
/// A piece smaller than this is copied, so that it does not keep one of the connection's buffers alive.
const SHARED_BYTES_MIN: usize = 16 << 10;
const DECODED_LENGTH: &str = "x-amz-decoded-content-length";
const UNSIGNED_CHUNKS: &str = "STREAMING-UNSIGNED-PAYLOAD-TRAILER";

/// The state of a request's body as it is read from the connection, before `s3s` sees it.
#[derive(Default)]
pub struct Intake {
    /// The number of bytes read from the connection since a writer last took any.
    held_bytes: AtomicUsize,
    /// Whether the body is a file's content, which goes to a writer. Any other body is XML.
    is_file: AtomicBool,
    tags: AtomicUsize,
    part_elements: AtomicUsize,
    /// Why reading has stopped, which `s3s` does not pass on.
    pub failure: Mutex<Option<S3Error>>,
    /// A file's body that is kept from `s3s`, which would demand a `Content-Length` and hold whole chunks in memory.
    withheld: Mutex<Option<Body>>,
    /// The HTTP trailers, as opposed to the trailers inside an `aws-chunked` body.
    trailers: Mutex<HeaderMap>,
    xml_verifier: Mutex<Option<Verifier>>,
}

impl Intake {
    /// Returns the same body, with limits on time and memory.
    pub fn watch(self: &Arc<Self>, body: Incoming, idle_max: Duration) -> Body {
        if body.is_end_stream() {
            return Body::empty();
        }
        let frames = stream::try_unfold((body, self.clone()), move |(mut body, intake)| async move {
            let next = match timeout(idle_max, body.frame()).await {
                Ok(None) => intake.handle_end().map(|()| None),
                Ok(Some(Ok(frame))) => {
                    intake.handle_frame(&frame, body.is_end_stream()).map(|()| Some(frame.map_data(detached)))
                }
                Ok(Some(Err(_))) => Err(incomplete()),
                Err(_) => Err(s3_error!(RequestTimeout, "no more of the body arrived within {idle_max:?}")),
            };
            match next {
                Ok(frame) => Ok(frame.map(|frame| (frame, (body, intake)))),
                Err(failure) => {
                    *intake.failure.lock() = Some(failure);
                    Err(incomplete())
                }
            }
        });
        Body::http_body_unsync(StreamBody::new(frames))
    }

    /// Takes the body of a file or a part for [`Self::pour`], unless `s3s` has to check its chunks' signatures.
    pub fn withhold(&self, headers: &HeaderMap, body: &mut Body) {
        if !text(headers, CONTENT_SHA256).is_some_and(|it| it.starts_with("STREAMING-AWS4-")) {
            *self.withheld.lock() = Some(std::mem::take(body));
        }
    }

    /// Arranges for the XML body's digests to be checked while `s3s` reads it, before any operation acts on it.
    pub fn verify_xml(&self, verifier: Verifier) {
        *self.xml_verifier.lock() = Some(verifier);
    }

    fn handle_frame(&self, frame: &Frame<Bytes>, is_last: bool) -> S3Result {
        if let Some(trailers) = frame.trailers_ref() {
            self.trailers.lock().clone_from(trailers);
        }
        let Some(piece) = frame.data_ref() else { return Ok(()) };
        if let Some(verifier) = &mut *self.xml_verifier.lock() {
            verifier.update(piece);
        }
        self.hold(piece)?;
        // Verify before passing on the last piece. Once `s3s` has it, it would report a wrong SHA-256 as an internal
        // error.
        if is_last { self.handle_end() } else { Ok(()) }
    }

    fn handle_end(&self) -> S3Result {
        let Some(verifier) = self.xml_verifier.lock().take() else { return Ok(()) };
        verifier.finish(&self.trailers.lock()).map(drop)
    }

    /// Counts a piece against the limits.
    fn hold(&self, piece: &[u8]) -> S3Result {
        let size = piece.len().max(PIECE_BYTES_MIN);
        if self.held_bytes.fetch_add(size, Ordering::Relaxed) + size > HELD_BYTES_MAX {
            return Err(s3_error!(
                MaxMessageLengthExceeded,
                "XML, or a signed chunk, can have at most {HELD_BYTES_MAX} bytes"
            ));
        }
        if self.is_file.load(Ordering::Relaxed) {
            return Ok(());
        }
        // `<Part/>` stands for two tags.
        let tags =
            piece.iter().filter(|byte| **byte == b'<').count() + piece.windows(2).filter(|it| it == b"/>").count();
        if self.tags.fetch_add(tags, Ordering::Relaxed) + tags > TAGS_MAX {
            return Err(s3_error!(MaxMessageLengthExceeded, "XML can have at most {} elements", TAGS_MAX / 2));
        }
        let part_elements = piece.windows(5).filter(|it| it == b"<Part").count();
        if self.part_elements.fetch_add(part_elements, Ordering::Relaxed) + part_elements > PART_ELEMENTS_MAX {
            return Err(s3_error!(MaxMessageLengthExceeded, "a file can have at most {PARTS_MAX} parts"));
        }
        Ok(())
    }

    /// Writes the whole body, and checks its length and digests against the request's claims. The `wanted` checksum is
    /// computed even if the client sends none.
    pub async fn pour(
        &self,
        request: S3Request<Body>,
        wanted: Option<Algorithm>,
        writer: &mut Writer,
    ) -> S3Result<Hashes> {
        self.is_file.store(true, Ordering::Relaxed);
        let headers = &request.headers;
        let length = text(headers, DECODED_LENGTH).or(text(headers, "content-length"));
        if length.is_none() && !headers.contains_key("transfer-encoding") {
            return Err(s3_error!(MissingContentLength, "the request does not say how long its body is"));
        }
        let is_framed =
            text(headers, CONTENT_SHA256).map_or(headers.contains_key(DECODED_LENGTH), |it| it == UNSIGNED_CHUNKS);
        let mut decoder = is_framed.then(Decoder::default);
        let mut verifier = Verifier::of_body(headers, wanted)?;
        let mut body = self.withheld.lock().take().unwrap_or(request.input);
        while let Some(mut input) = body.next().await.transpose().map_err(unreadable)? {
            self.held_bytes.store(0, Ordering::Relaxed);
            while !input.is_empty() {
                let bytes = match &mut decoder {
                    Some(decoder) => decoder.next(&mut input).map_err(|_| incomplete())?.unwrap_or_default(),
                    None => std::mem::take(&mut input),
                };
                write(bytes, &mut verifier, writer).await?;
            }
        }
        // Check the length here, because `s3s` treats a body that ends between two chunks as complete.
        if length.is_some_and(|length| length.parse() != Ok(writer.position())) {
            return Err(incomplete());
        }
        let mut trailers = match decoder {
            Some(decoder) => decoder.finish().map_err(|_| incomplete())?,
            None => request.trailing_headers.and_then(|trailers| trailers.take()).unwrap_or_default(),
        };
        for (name, value) in self.trailers.lock().iter() {
            trailers.append(name, value.clone());
        }
        verifier.finish(&trailers)
    }
}

/// Hashes and writes the next bytes of a file or a part.
pub async fn write(bytes: Bytes, verifier: &mut Verifier, writer: &mut Writer) -> S3Result {
    verifier.update(&bytes);
    // Yield, because a fast client never makes its task wait, and consensus votes share these threads.
    tokio::task::yield_now().await;
    writer.write(bytes).await.map_err(refused)
}

fn detached(piece: Bytes) -> Bytes {
    if piece.len() < SHARED_BYTES_MIN { Bytes::copy_from_slice(&piece) } else { piece }
}

fn incomplete() -> S3Error {
    s3_error!(IncompleteBody, "the body is not as long as the request says, or its chunks are malformed")
}

/// Converts an error from reading a body.
fn unreadable(error: StdError) -> S3Error {
    match error.downcast_ref() {
        Some(AwsChunkedStreamError::SignatureMismatch) => {
            s3_error!(SignatureDoesNotMatch, "a chunk does not match its signature")
        }
        _ => incomplete(),
    }
}
