//! These targets fuzz the responses to a pull.

use super::unpack::Unpacker;
use super::{Setback, resumed, setback_of};
use crate::model::{BatchRef, Incoming, Payload};
use crate::wire::{ERROR_HEADER, FRAME_HEAD_BYTES, SALT_BYTES};
use bytes::Bytes;
use hyper::header::CONTENT_RANGE;
use hyper::{Response, StatusCode};
use waybill_types::fuzzing::{Choices, Target, org};
use waybill_types::{Commitment, LedgerId, NodeId, Salt};

/// A response head: the status, the bytes already received, then the error code and the range on a line each.
pub(crate) const ANSWERS: Target =
    Target { name: "connector_answers", run: run_answer, seeds: answer_seeds, memory_bytes: (16 << 10, 16) };

/// The piece length and whether it is a multi-get, then the response body.
pub(crate) const PAYLOADS: Target =
    Target { name: "connector_payloads", run: run_payloads, seeds: payload_seeds, memory_bytes: (16 << 10, 16) };

const NODE: NodeId = NodeId(1);

fn run_answer(input: &[u8]) -> bool {
    let mut choices = Choices::new(input);
    let status = u16::from_be_bytes([choices.byte(), choices.byte()]);
    let received = usize::from(choices.byte());
    let mut lines = choices.rest().split(|byte| *byte == b'\n');
    let error = lines.next().unwrap_or_default();
    let range = lines.next().unwrap_or_default();
    let answer = Response::builder().status(status).header(ERROR_HEADER, error).header(CONTENT_RANGE, range).body(());
    // Invalid HTTP never gets this far.
    let Ok(answer) = answer else { return false };
    match setback_of(NODE, &answer) {
        Some(Setback::Next(error) | Setback::All(error)) => assert!(!error.is_retriable(), "{error}"),
        Some(Setback::Transient(error)) => assert!(error.is_retriable(), "{error}"),
        None => {
            let mut partial = Incoming::new(u32::from(u8::MAX) + 1);
            partial.take_from(&mut Bytes::from(vec![0; received]));
            let whole = answer.status() == StatusCode::OK;
            match resumed(NODE, &answer, Some(partial)) {
                Ok(None) => assert!(whole, "only a whole answer begins again"),
                Ok(Some(partial)) => assert_eq!(partial.received_bytes(), received),
                Err(_) => assert!(!whole, "a whole answer needs no range"),
            }
        }
    }
    true
}

fn answer_seeds() -> Vec<Vec<u8>> {
    let head =
        |status: u16, received: u8, lines: &str| [&status.to_be_bytes()[..], &[received], lines.as_bytes()].concat();
    let mut seeds = vec![
        head(200, 0, "\n"),
        head(206, 7, "\nbytes 7-41/42"),
        head(206, 0, "\nbytes 0-41/42"),
        head(206, 7, "\nbytes */42"),
        head(500, 0, "no such code\n"),
    ];
    let codes = ["bad-request", "bad-pull-request", "denied", "unknown-ledger", "not-reached", "no-batch", "gone"];
    let others = ["elsewhere", "corrupt", "missing", "unavailable", "busy", "range"];
    seeds.extend(codes.iter().chain(&others).map(|code| head(404, 0, code)));
    seeds
}

fn run_payloads(input: &[u8]) -> bool {
    let mut choices = Choices::new(input);
    let piece_bytes = usize::from(choices.byte()) + 1;
    let multi = choices.below(2) == 1;
    let wanted = wanted();
    let body = choices.rest();
    let mut verified = 0;
    let mut count = |payload: Option<Payload>| {
        if let Some(payload) = payload {
            let expected = &wanted[verified];
            verified += usize::from(payload.verify(&expected.commitment).is_ok());
        }
    };
    let mut unpacker = if multi {
        Unpacker::multi(&wanted)
    } else {
        Unpacker::single(&wanted[0], Incoming::new(wanted[0].size_bytes))
    };
    for piece in body.chunks(piece_bytes) {
        let mut chunk = Bytes::copy_from_slice(piece);
        while !chunk.is_empty() {
            match unpacker.feed(&mut chunk) {
                Ok(payload) => count(payload),
                Err(_) => return false,
            }
        }
    }
    let ended = unpacker.at_boundary();
    let begun = unpacker.into_partial();
    assert_eq!(ended, begun.is_none() && ended, "an answer ends between two batches");
    if let Some(partial) = begun {
        assert!(partial.missing_bytes() <= wanted[0].size_bytes.max(wanted[2].size_bytes) as usize);
        // The rest, by a ranged request.
        let rest = vec![0; partial.missing_bytes() + SALT_BYTES];
        let mut resumed = Unpacker::single(&wanted[0], partial);
        let mut chunk = Bytes::from(rest);
        let mut ends = false;
        while !chunk.is_empty() {
            ends |= matches!(resumed.feed(&mut chunk), Ok(Some(_)));
        }
        assert!(ends && resumed.at_boundary(), "the rest of a batch ends it");
    }
    ended
}

const BATCHES: [(i64, &[u8]); 3] = [(3, b"first"), (4, b"x"), (9, b"third batch")];

fn salt(offset: i64) -> Salt {
    Salt([offset as u8; 32])
}

fn wanted() -> Vec<BatchRef> {
    let batch_ref = |(offset, batch): (i64, &[u8])| BatchRef {
        ledger: LedgerId::SYSTEM,
        first: offset,
        last: offset,
        sender: org("acme"),
        holder: NODE,
        connector: NODE,
        commitment: Commitment::new(&[batch], &salt(offset)),
        size_bytes: batch.len() as u32,
        sealing: None,
        in_place: false,
        is_dropped: false,
        is_own_copy: false,
        former: Vec::new(),
    };
    BATCHES.map(batch_ref).to_vec()
}

fn payload_seeds() -> Vec<Vec<u8>> {
    let mut multi = Vec::new();
    for (offset, batch) in BATCHES {
        multi.extend_from_slice(&offset.to_be_bytes());
        multi.extend_from_slice(&(batch.len() as u32).to_be_bytes());
        multi.extend_from_slice(batch);
        multi.extend_from_slice(&salt(offset).0);
    }
    let first_bytes = FRAME_HEAD_BYTES + BATCHES[0].1.len() + SALT_BYTES;
    let single = &multi[FRAME_HEAD_BYTES..first_bytes];
    let mut seeds: Vec<Vec<u8>> = [0, 6, 255].iter().map(|piece| [&[*piece, 1], &multi[..]].concat()).collect();
    seeds.push([&[255, 1], &multi[..first_bytes]].concat());
    seeds.push([&[10, 0], single].concat());
    seeds
}
