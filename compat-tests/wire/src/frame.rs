//! Encodes requests and decodes responses, without any I/O.
//!
//! A frame is a header and a body. On the wire it follows its length, which [`with_length`] adds.

use bytes::Bytes;
use kafka_protocol::messages::{RequestHeader, ResponseHeader};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request};

use crate::requests::text;

/// The fields of a request's header that the client chooses, whatever the request is.
#[derive(Clone, Copy, Debug)]
pub struct Envelope<'a> {
    /// The name under which the broker logs the client and applies quotas to it.
    pub client_id: &'a str,
    /// The number that the broker repeats in its response.
    pub correlation_id: i32,
}

impl Envelope<'_> {
    /// Returns the frame of a request. Panics if the request sets a field that this version lacks.
    pub fn request<R: Request>(self, version: i16, request: &R) -> Vec<u8> {
        let mut frame = self.raw_request(R::KEY, version, R::header_version(version), &[]);
        request.encode(&mut frame, version).unwrap_or_else(|error| panic!("API {} v{version}: {error}", R::KEY));
        frame
    }

    /// Returns a frame with a valid header and any body. Flexible versions need `header_version` 2, and others 1.
    pub fn raw_request(self, api_key: i16, version: i16, header_version: i16, body: &[u8]) -> Vec<u8> {
        let header = RequestHeader::default()
            .with_request_api_key(api_key)
            .with_request_api_version(version)
            .with_correlation_id(self.correlation_id)
            .with_client_id(Some(text(self.client_id)));
        let mut frame = Vec::new();
        header.encode(&mut frame, header_version).expect("a header");
        frame.extend_from_slice(body);
        frame
    }
}

/// Returns a frame as it goes over the wire, after its length.
pub fn with_length(frame: &[u8]) -> Vec<u8> {
    let length = i32::try_from(frame.len()).expect("a frame of less than 2 GiB");
    [&length.to_be_bytes(), frame].concat()
}

/// Returns the correlation id and the response that a frame holds. Panics unless the whole frame decodes.
pub fn response<R: Request>(version: i16, mut frame: Bytes) -> (i32, R::Response) {
    let header = ResponseHeader::decode(&mut frame, R::Response::header_version(version)).expect("a header");
    let response =
        R::Response::decode(&mut frame, version).unwrap_or_else(|error| panic!("API {} v{version}: {error}", R::KEY));
    assert!(frame.is_empty(), "API {} v{version}: {} bytes left over", R::KEY, frame.len());
    (header.correlation_id, response)
}
