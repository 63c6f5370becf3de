//! A request's body: limits on time and memory, and its way into a [`Writer`].

use crate::checksum::{Algorithm, Hashes, Hashing};
use crate::chunked::Decoder;
use crate::error::{refused, unlisted};
use crate::headers::text;
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Body as _, Incoming};
use hyper::{HeaderMap, StatusCode};
use parking_lot::Mutex;
use s3s::dto::StreamingBlob;
use s3s::{Body, S3Error, S3Request, S3Result, StdError, s3_error};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::time::timeout;
use waybill_broker::files::Writer;

/// The most that `s3s` may hold back: a signed chunk, or XML such as a list of 10,000 parts.
pub const HELD_BYTES_MAX: usize = 4 << 20;
/// A piece of a body counts as at least this much, for its place in a list.
const PIECE_BYTES_MIN: usize = 128;
/// Ten elements for each of 10,000 parts. An empty element takes over 20 times its size once it is parsed.
const TAGS_MAX: usize = 200_000;
/// A smaller piece is copied, so that it does not keep one of the connection's buffers.
const SHARED_BYTES_MIN: usize = 16 << 10;
const DECODED_LENGTH: &str = "x-amz-decoded-content-length";

/// What is known of a body below `s3s`.
#[derive(Default)]
pub struct Intake {
    /// Read from the connection since a writer last got any.
    held_bytes: AtomicUsize,
    /// Whether a writer gets it. Any other body is XML.
    is_file: AtomicBool,
    tags: AtomicUsize,
    /// Why reading has stopped, which `s3s` does not pass on.
    pub failure: Mutex<Option<S3Error>>,
    /// A body that we decode ourselves.
    chunked: Mutex<Option<Body>>,
}

impl Intake {
    /// Returns the body that `s3s` gets.
    pub fn watch(self: &Arc<Self>, headers: &HeaderMap, body: Incoming, idle_max: Duration) -> Body {
        if body.is_end_stream() {
            return Body::empty();
        }
        let frames = stream::try_unfold((body, self.clone()), move |(mut body, intake)| async move {
            let failure = match timeout(idle_max, body.frame()).await {
                Ok(None) => return Ok(None),
                Ok(Some(Ok(frame))) => match frame.data_ref().map_or(Ok(()), |piece| intake.hold(piece)) {
                    Ok(()) => return Ok(Some((frame.map_data(detached), (body, intake)))),
                    Err(failure) => failure,
                },
                Ok(Some(Err(_))) => incomplete(),
                Err(_) => s3_error!(RequestTimeout, "no more of the body arrived within {idle_max:?}"),
            };
            *intake.failure.lock() = Some(failure);
            Err(incomplete())
        });
        let body = Body::http_body_unsync(StreamBody::new(frames));
        let is_unsigned =
            text(headers, "x-amz-content-sha256").is_none_or(|it| it == "STREAMING-UNSIGNED-PAYLOAD-TRAILER");
        if !is_unsigned || !headers.contains_key(DECODED_LENGTH) {
            return body;
        }
        *self.chunked.lock() = Some(body);
        Body::empty()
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
        Ok(())
    }

    /// Writes the whole body, and checks all that the request says of it. `wanted` is computed even if the client sends none.
    pub async fn pour(
        &self,
        request: S3Request<Option<StreamingBlob>>,
        wanted: Option<Algorithm>,
        writer: &mut Writer,
    ) -> S3Result<Hashes> {
        self.is_file.store(true, Ordering::Relaxed);
        let (headers, chunked) = (&request.headers, self.chunked.lock().take());
        let length = text(headers, DECODED_LENGTH).or(text(headers, "content-length"));
        if length.is_none() && !headers.contains_key("transfer-encoding") {
            return Err(s3_error!(MissingContentLength, "the request does not say how long its body is"));
        }
        let mut hashing = match (wanted, Algorithm::sent(headers)?) {
            (Some(wanted), Some(sent)) if wanted != sent => {
                return Err(s3_error!(
                    InvalidRequest,
                    "the upload was started with {wanted}, and this part has {sent}"
                ));
            }
            (wanted, sent) => Hashing::new(wanted.or(sent)),
        };
        let mut decoder = chunked.is_some().then(Decoder::default);
        let mut body = chunked.or(request.input.map(Body::from)).unwrap_or_default();
        while let Some(mut input) = body.next().await.transpose().map_err(unreadable)? {
            self.held_bytes.store(0, Ordering::Relaxed);
            while !input.is_empty() {
                let bytes = match &mut decoder {
                    Some(decoder) => decoder.next(&mut input).map_err(|_| incomplete())?.unwrap_or_default(),
                    None => std::mem::take(&mut input),
                };
                hashing.update(&bytes).await;
                writer.write(bytes).await.map_err(refused)?;
            }
        }
        // `s3s` takes a body that ends between two chunks for whole.
        if length.is_some_and(|length| length.parse() != Ok(writer.position())) {
            return Err(incomplete());
        }
        let trailers = match decoder {
            Some(decoder) => decoder.finish().map_err(|_| incomplete())?,
            None => request.trailing_headers.and_then(|trailers| trailers.take()).unwrap_or_default(),
        };
        let hashes = hashing.finish();
        hashes.check(headers, &trailers).map(|()| hashes)
    }
}

fn detached(piece: Bytes) -> Bytes {
    if piece.len() < SHARED_BYTES_MIN { Bytes::copy_from_slice(&piece) } else { piece }
}

fn incomplete() -> S3Error {
    s3_error!(IncompleteBody, "the body is not as long as the request says, or its chunks are malformed")
}

/// `s3s` keeps the types of these errors to itself.
fn unreadable(error: StdError) -> S3Error {
    match error.to_string().rsplit(' ').next() {
        Some("Sha256Mismatch") => unlisted(
            "XAmzContentSHA256Mismatch",
            StatusCode::BAD_REQUEST,
            "the body does not match x-amz-content-sha256",
        ),
        Some("SignatureMismatch") => s3_error!(SignatureDoesNotMatch, "a chunk does not match its signature"),
        _ => incomplete(),
    }
}
