//! Fuzzes the decoding of what arrives on a link: frames, and a peer's report of its release.

use super::about::About;
use super::frame::Frame;
use super::protocol::Service;
use bytes::{BufMut, Bytes, BytesMut};
use waybill_types::fuzzing::{Choices, Target};
use waybill_types::{ClusterId, Digest};

/// Bytes of a link, in pieces: a byte that says how long the pieces are, then the stream.
pub const FRAMES: Target =
    Target { name: "consensus_frames", run: run_frames, seeds: frame_seeds, memory_bytes: (512 << 10, 16) };

/// What a node says of its release.
pub const ABOUT: Target =
    Target { name: "consensus_about", run: run_about, seeds: about_seeds, memory_bytes: (4 << 10, 2) };

const FRAME_BYTES_LIMIT: usize = 64 << 20;

fn run_frames(input: &[u8]) -> bool {
    let mut choices = Choices::new(input);
    let piece_bytes = usize::from(choices.byte()) + 1;
    let stream = choices.rest();
    let mut buffer = BytesMut::new();
    let mut cut = BytesMut::new();
    for piece in stream.chunks(piece_bytes) {
        buffer.put_slice(piece);
        loop {
            match Frame::cut(&mut buffer, FRAME_BYTES_LIMIT) {
                Ok(Some(frame)) => frame.write(&mut cut),
                Ok(None) => break,
                // The link is closed.
                Err(_) => {
                    assert!(stream.starts_with(&cut), "what was cut is what had come");
                    return false;
                }
            }
        }
    }
    assert_eq!([&cut[..], &buffer[..]].concat(), stream, "a frame has one encoding");
    buffer.is_empty()
}

fn frame_seeds() -> Vec<Vec<u8>> {
    // The last one is of a later release.
    let services = (0..255).filter(|&number| Service::from_repr(number).is_some()).chain([255]);
    let calls = services.map(|service| Frame::Call { id: 9, service, request: Bytes::from_static(b"request") });
    let message = Frame::Message { cluster: ClusterId(Digest([7; 32])), message: Bytes::from_static(b"vote") };
    let answer = Frame::Answer { id: 9, answer: Bytes::from_static(b"blocks") };
    let empty = Frame::Answer { id: 0, answer: Bytes::new() };
    let frames: Vec<Frame> = calls.chain([message, answer, empty]).collect();
    let stream = |frames: &[Frame], piece: u8| {
        let mut bytes = BytesMut::new();
        bytes.put_u8(piece);
        frames.iter().for_each(|frame| frame.write(&mut bytes));
        bytes.to_vec()
    };
    let mut seeds: Vec<_> = frames.chunks(1).map(|frame| stream(frame, 255)).collect();
    seeds.extend([0, 6, 255].map(|piece| stream(&frames, piece)));
    seeds
}

fn run_about(input: &[u8]) -> bool {
    let Ok(about) = About::from_answer(Bytes::copy_from_slice(input)) else { return false };
    assert!(input.starts_with(&about.to_answer()), "what is known of an answer has one encoding");
    true
}

fn about_seeds() -> Vec<Vec<u8>> {
    let known = [About::first_release(), About::this_program()].map(|about| about.to_answer().to_vec());
    let appended = [&known[1][..], b"a field of a later release"].concat();
    known.into_iter().chain([appended]).collect()
}
