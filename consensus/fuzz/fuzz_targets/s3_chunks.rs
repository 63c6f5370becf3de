//! Checks that an `aws-chunked` body decodes to the same result whole and in pieces. The input's first byte chooses the
//! size of the pieces.
#![no_main]

// Its crate would make every target build the whole broker.
#[path = "../../../gateway/s3/src/chunked.rs"]
mod chunked;

fn decode(body: &[u8], step: usize) -> Result<(Vec<u8>, hyper::HeaderMap), chunked::Malformed> {
    let mut decoder = chunked::Decoder::default();
    let mut data = Vec::new();
    for mut input in body.chunks(step).map(bytes::Bytes::copy_from_slice) {
        while let Some(more) = decoder.next(&mut input)? {
            data.extend(more);
        }
    }
    Ok((data, decoder.finish()?))
}

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    if let [step, body @ ..] = input {
        assert_eq!(decode(body, usize::from(*step) + 1), decode(body, usize::MAX));
    }
});
