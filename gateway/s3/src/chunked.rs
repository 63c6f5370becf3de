//! Removes the framing from an `aws-chunked` body whose chunks are not signed.
//!
//! The S3 server library, `s3s`, does that only for requests that carry a signature. It also holds each chunk in
//! memory, although a client may send a whole file as one chunk.

use bytes::Bytes;
use httparse::Status;
use hyper::HeaderMap;
use hyper::header::HeaderName;

/// The size limit of a chunk's size line, and of all trailers together.
const FRAMING_BYTES_MAX: usize = 4096;
const TRAILERS_MAX: usize = 8;

/// The body is not `aws-chunked`, or ends too early.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Malformed;

/// Decodes one body. After an error it is of no further use.
#[derive(Debug, Default)]
pub struct Decoder {
    awaited: Awaited,
    framing: Vec<u8>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Awaited {
    #[default]
    Size,
    Data(u64),
    EndOfData,
    Trailers,
}

impl Decoder {
    /// Takes the next data from the front of `input`. Returns `None` once `input` is used up, which does not mean that
    /// the body is complete.
    pub fn next(&mut self, input: &mut Bytes) -> Result<Option<Bytes>, Malformed> {
        while !input.is_empty() {
            if let Awaited::Data(left) = self.awaited {
                let taken = left.min(input.len() as u64);
                self.awaited = if taken == left { Awaited::EndOfData } else { Awaited::Data(left - taken) };
                return Ok(Some(input.split_to(taken as usize)));
            }
            let line = input.split_to(input.iter().position(|byte| *byte == b'\n').map_or(input.len(), |at| at + 1));
            if self.framing.len() + line.len() > FRAMING_BYTES_MAX {
                return Err(Malformed);
            }
            self.framing.extend_from_slice(&line);
            if self.awaited == Awaited::Trailers || !line.ends_with(b"\n") {
                continue;
            }
            // The second item says whether the line is blank. A blank line must follow a chunk's data, and is never a
            // size.
            self.awaited = match (self.awaited, self.framing == b"\r\n", httparse::parse_chunk_size(&self.framing)) {
                (Awaited::EndOfData, true, _) => Awaited::Size,
                (Awaited::Size, false, Ok(Status::Complete((_, 0)))) => Awaited::Trailers,
                (Awaited::Size, false, Ok(Status::Complete((_, size)))) => Awaited::Data(size),
                _ => return Err(Malformed),
            };
            self.framing.clear();
        }
        Ok(None)
    }

    /// Returns the trailers. Call it at the end of the body: it fails if the body was cut short.
    pub fn finish(&self) -> Result<HeaderMap, Malformed> {
        let mut room = [httparse::EMPTY_HEADER; TRAILERS_MAX];
        let (Awaited::Trailers, Ok(Status::Complete((_, trailers)))) =
            (self.awaited, httparse::parse_headers(&self.framing, &mut room))
        else {
            return Err(Malformed);
        };
        let trailers = trailers.iter().map(|it| Some((HeaderName::try_from(it.name).ok()?, it.value.try_into().ok()?)));
        trailers.collect::<Option<_>>().ok_or(Malformed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::Index;
    use proptest::test_runner::RngSeed;

    fn encode(chunks: &[Vec<u8>]) -> Vec<u8> {
        let framed = chunks.iter().flat_map(|it| [format!("{:x}\r\n", it.len()).as_bytes(), it, b"\r\n"].concat());
        framed.chain(*b"0\r\nx-amz-checksum-crc32:AAAAAA==\r\n\r\n").collect()
    }

    fn decode(body: &[u8], step: usize) -> Result<(Vec<u8>, HeaderMap), Malformed> {
        let mut decoder = Decoder::default();
        let mut data = Vec::new();
        for mut input in body.chunks(step).map(Bytes::copy_from_slice) {
            while let Some(more) = decoder.next(&mut input)? {
                data.extend(more);
            }
        }
        Ok((data, decoder.finish()?))
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(3), ..ProptestConfig::default() })]

        #[test]
        fn a_body_decodes_however_it_arrives_and_only_if_it_is_whole(
            chunks in vec(vec(any::<u8>(), 1..40), 0..5), step in 1..60usize, at: Index, byte: u8,
        ) {
            let mut body = encode(&chunks);
            let (data, trailers) = decode(&body, step).unwrap();
            let at = at.index(body.len());
            prop_assert_eq!(data, chunks.concat());
            prop_assert_eq!(&trailers["x-amz-checksum-crc32"], "AAAAAA==");
            prop_assert_eq!(decode(&body[..at], step), Err(Malformed));
            body[at] = byte;
            prop_assert_eq!(decode(&body, step), decode(&body, body.len()));
        }
    }

    #[test]
    fn nothing_long_is_held_back() {
        assert_eq!(Decoder::default().next(&mut "ffffffffff\r\nab".into()), Ok(Some("ab".into())));
        assert_eq!(Decoder::default().next(&mut vec![b'0'; FRAMING_BYTES_MAX + 1].into()), Err(Malformed));
    }
}
