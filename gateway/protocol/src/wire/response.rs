//! Encodes responses with their length prefix and header. Records are not copied, but stay slices of their buffers.

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::protocol::Encodable;
use std::io::{self, IoSlice};
use std::time::Duration;
use tokio::io::{AsyncWrite, AsyncWriteExt};

use crate::wire::versions::{self, Api};

/// An encoded response, in consecutive pieces.
#[derive(Debug)]
pub struct Response {
    parts: Vec<Bytes>,
    /// How long the connection is muted after this response.
    pub throttle_time: Duration,
}

/// A response that this version cannot express. It is always our bug, never the client's.
#[derive(Debug, thiserror::Error)]
#[error("{api:?} version {version} cannot be encoded: {reason}")]
pub struct EncodeError {
    api: Api,
    version: i16,
    reason: String,
}

impl Response {
    /// Encodes a `kafka-protocol` response.
    pub fn encode<T: Encodable>(api: Api, version: i16, correlation_id: i32, body: &T) -> Result<Self, EncodeError> {
        let failed = |error: &dyn ToString| EncodeError { api, version, reason: error.to_string() };
        let size = body.compute_size(version).map_err(|error| failed(&error))?;
        let mut out = Self::start(api, version, correlation_id, size);
        body.encode(&mut out, version).map_err(|error| failed(&error))?;
        Ok(Self::finish(out, Vec::new()))
    }

    /// Encodes a response that consists of a throttle time and one array. Only one of its elements exists at a time,
    /// which matters where they take many times their encoded size.
    pub fn encode_each<T: Encodable>(
        api: Api,
        version: i16,
        correlation_id: i32,
        elements: impl ExactSizeIterator<Item = T>,
    ) -> Result<Self, EncodeError> {
        let mut out = Self::start(api, version, correlation_id, 0);
        let is_flexible = versions::is_flexible(api, version);
        out.put_i32(0);
        if is_flexible {
            put_varint(&mut out, elements.len() as u64 + 1)
        } else {
            out.put_i32(elements.len() as i32)
        }
        for element in elements {
            element.encode(&mut out, version).map_err(|error| EncodeError {
                api,
                version,
                reason: error.to_string(),
            })?;
        }
        out.put_bytes(0, is_flexible.into());
        Ok(Self::finish(out, Vec::new()))
    }

    /// A buffer that begins with room for the length and with the response header.
    pub fn start(api: Api, version: i16, correlation_id: i32, body_bytes: usize) -> BytesMut {
        let mut out = BytesMut::with_capacity(9 + body_bytes);
        out.put_u32(0);
        out.put_i32(correlation_id);
        if versions::response_header_version(api, version) > 0 {
            out.put_u8(0);
        }
        out
    }

    /// Completes a response from the piece begun with [`Response::start`] and those that follow it.
    pub fn finish(mut first: BytesMut, rest: Vec<Bytes>) -> Self {
        let length = first.len() - 4 + rest.iter().map(Bytes::len).sum::<usize>();
        first[..4].copy_from_slice(&(length as u32).to_be_bytes());
        let mut parts = Vec::with_capacity(1 + rest.len());
        parts.push(first.freeze());
        parts.extend(rest);
        Response { parts, throttle_time: Duration::ZERO }
    }

    /// How many bytes go over the wire.
    pub fn size_bytes(&self) -> usize {
        self.parts.iter().map(Bytes::len).sum()
    }

    /// Writes responses one after the other, without copying their pieces together.
    pub async fn write_all(responses: Vec<Response>, out: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
        /// Linux accepts at most 1,024 slices per write, and more than this gains nothing.
        const SLICES_MAX: usize = 256;
        let parts: Vec<Bytes> = responses.into_iter().flat_map(|response| response.parts).collect();
        let mut index = 0;
        let mut skip = 0;
        while index < parts.len() {
            let slices: Vec<IoSlice<'_>> = parts[index..]
                .iter()
                .take(SLICES_MAX)
                .enumerate()
                .map(|(place, part)| IoSlice::new(if place == 0 { &part[skip..] } else { part }))
                .collect();
            let mut written = out.write_vectored(&slices).await?;
            if written == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
            while index < parts.len() && written >= parts[index].len() - skip {
                written -= parts[index].len() - skip;
                index += 1;
                skip = 0;
            }
            skip += written;
        }
        out.flush().await
    }
}

/// Writes an unsigned variable-length integer.
pub(crate) fn put_varint(out: &mut BytesMut, mut value: u64) {
    while value >= 0x80 {
        out.put_u8(value as u8 | 0x80);
        value >>= 7;
    }
    out.put_u8(value as u8);
}

/// Converts a throttle time to the field in responses.
pub fn throttle_time_ms(throttle_time: Duration) -> i32 {
    i32::try_from(throttle_time.as_millis()).unwrap_or(i32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use kafka_protocol::messages::HeartbeatResponse;
    use std::pin::Pin;
    use std::task::{Context, Poll};

    /// Takes three bytes at a time.
    struct Slow(Vec<u8>);

    impl AsyncWrite for Slow {
        fn poll_write(mut self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
            let taken = bytes.len().min(3);
            self.0.extend_from_slice(&bytes[..taken]);
            Poll::Ready(Ok(taken))
        }
        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    #[tokio::test]
    async fn pieces_reach_a_slow_socket_whole_and_in_order() {
        let response = |correlation_id| {
            let first = Response::start(Api::Fetch, 12, correlation_id, 0);
            Response::finish(first, vec![Bytes::from_static(b"hello"), Bytes::new(), Bytes::from_static(b"world")])
        };
        let mut out = Slow(Vec::new());
        Response::write_all(vec![response(1), response(2)], &mut out).await.unwrap();
        let expected = b"\0\0\0\x0f\0\0\0\x01\0helloworld\0\0\0\x0f\0\0\0\x02\0helloworld";
        assert_eq!(out.0, expected);
    }

    #[test]
    fn a_heartbeat_is_encoded_with_length_and_header() {
        let response = Response::encode(Api::Heartbeat, 0, 7, &HeartbeatResponse::default()).unwrap();
        assert_eq!(response.parts.concat(), [0, 0, 0, 6, 0, 0, 0, 7, 0, 0]);
    }
}
