//! Fuzzes the requests, answers and pushes with which a replica catches up.

use super::{ANSWER_BYTES, Answer, RANGE_BYTES_MAX, Range, Request};
use crate::replica::pushes::Push;
use ring::signature::{Ed25519KeyPair, KeyPair};
use std::sync::LazyLock;
use waybill_ledger::partition::{Tip, verify_range};
use waybill_types::fuzzing::{Choices, DECODER_MEMORY_BYTES, Target, canonical, org};
use waybill_types::{
    Block, Body, Certificate, Checkpoint, Codec, Digest, Header, Member, Membership, NodeId, Outcome, PublicKey,
    Signature,
};

/// 0 and a request; or 1 and what one peer answers, each behind its length: its certificates are signed by the quorum
/// where the byte before says so; or 2 and a push.
pub(crate) const CATCH_UP: Target =
    Target { name: "consensus_catch_up", run: run_catch_up, seeds: catch_up_seeds, memory_bytes: DECODER_MEMORY_BYTES };

struct Cluster {
    tip: Tip,
    pair: Option<Ed25519KeyPair>,
    membership: Membership,
}

/// A chain without blocks, and its only replica.
static CLUSTER: LazyLock<Cluster> = LazyLock::new(|| {
    let pair = Ed25519KeyPair::from_seed_unchecked(&[7; 32]).ok();
    let key =
        pair.as_ref().and_then(|pair| pair.public_key().as_ref().try_into().ok()).map_or(PublicKey([0; 32]), PublicKey);
    let Checkpoint { network, ledger, cluster, .. } = waybill_types::fuzzing::sample_certificate().checkpoint;
    let membership = Membership { epoch: 1, members: vec![Member { node: NodeId(1), org: org("acme"), key }] };
    Cluster { tip: Tip::new(network, ledger, cluster), pair, membership }
});

fn run_catch_up(input: &[u8]) -> bool {
    match input.split_first() {
        Some((0, request)) => canonical::<Request>(request).is_some(),
        Some((1, answers)) => run_answers(Choices::new(answers)),
        Some((2, push)) => run_push(bytes::Bytes::copy_from_slice(push)),
        _ => false,
    }
}

fn run_push(message: bytes::Bytes) -> bool {
    let Cluster { tip, membership, .. } = &*CLUSTER;
    let Some(push) = Push::decode(&message) else { return false };
    let Some(blocks) = push.blocks_after(tip.height) else { return false };
    assert!(verify_range(tip, &blocks, &push.certificate, membership).is_err(), "nobody has signed that");
    true
}

fn run_answers(mut choices: Choices<'_>) -> bool {
    let Cluster { tip, membership, .. } = &*CLUSTER;
    let mut range = Range::new(tip);
    while !choices.is_empty() {
        let signed = choices.byte() == 1;
        let Some(mut answer) = canonical::<Answer>(choices.bytes()) else { return false };
        if let Some(certificate) = answer.certificate.as_mut().filter(|_| signed) {
            sign(certificate);
        }
        let asked = range.missing(tip.ledger);
        assert!(asked.to.is_none_or(|to| asked.from <= to), "there is something left to ask for");
        if range.take(answer, tip, membership).is_none() {
            return false;
        }
        assert!(range.bytes <= RANGE_BYTES_MAX);
        if let Some((blocks, certificate)) = range.take_whole() {
            assert!(blocks.iter().map(|block| block.header.height).eq(1..=certificate.checkpoint.height));
            return verify_range(tip, &blocks, &certificate, membership).is_ok();
        }
    }
    true
}

/// The replica signs whatever the certificate says of its own cluster.
fn sign(certificate: &mut Certificate) {
    let Some(pair) = &CLUSTER.pair else { return };
    let Checkpoint { network, ledger, cluster, .. } = &mut certificate.checkpoint;
    *network = CLUSTER.tip.network;
    *ledger = CLUSTER.tip.ledger;
    *cluster = CLUSTER.tip.cluster;
    certificate.checkpoint.epoch = CLUSTER.membership.epoch;
    let signed = pair.sign(certificate.checkpoint.text().as_bytes());
    if let Ok(signature) = signed.as_ref().try_into() {
        certificate.signatures = vec![(0, Signature(signature))];
    }
}

fn catch_up_seeds() -> Vec<Vec<u8>> {
    let ledger = CLUSTER.tip.ledger;
    let requests = [Request { ledger, from: 1, to: None }, Request { ledger, from: 7, to: Some(ANSWER_BYTES as u64) }];
    let mut seeds: Vec<Vec<u8>> = requests.iter().map(|request| [&[0], &request.to_bytes()[..]].concat()).collect();
    let certificate = Certificate {
        checkpoint: Checkpoint { height: 3, ..waybill_types::fuzzing::sample_certificate().checkpoint },
        signatures: vec![(0, Signature([0; 64]))],
    };
    seeds.push([&[2], &Push::encode(&certificate, &(1..=3).map(block).collect())[..]].concat());
    let first = Answer { blocks: vec![block(1), block(2)], certificate: Some(certificate) };
    let second = Answer { blocks: vec![block(3)], certificate: None };
    // Begun, but not ended: without its last block the range proves nothing yet.
    seeds.push(answers(std::slice::from_ref(&first)));
    assert!(!run_catch_up(&answers(&[first, second])), "blocks without a chain prove nothing");
    seeds
}

fn answers(answers: &[Answer]) -> Vec<u8> {
    let mut bytes = vec![1];
    for answer in answers {
        let encoded = answer.to_bytes();
        bytes.push(1);
        bytes.extend_from_slice(&(encoded.len() as u16).to_be_bytes());
        bytes.extend_from_slice(&encoded);
    }
    bytes
}

fn block(height: u64) -> Block {
    let body = Body { proposed_time_ms: height, checkpoint: true, ..Body::default() }.to_bytes();
    let header = Header {
        ledger: CLUSTER.tip.ledger,
        height,
        previous: Digest::ZERO,
        body: Body::digest(&body),
        time_ms: height,
        next_offset: 0,
        tree_size: 0,
        tree_root: Digest::ZERO,
    };
    Block { header, body, outcomes: vec![Outcome::Recorded] }
}
