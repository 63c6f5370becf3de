//! This module fuzzes the commands and snapshots that Raft delivers to the global ledger.
//!
//! Another organisation's node in the Raft group can control all of them.

use super::{DATABASE_MEMORY_BYTES, STORY, with_archive};
use crate::fixture;
use crate::fixture::Chain;
use crate::global::{Anchor, Answer, Command, GlobalLedger, Headers, Reason, Rejected, Succession};
use bytes::Bytes;
use std::sync::{Arc, LazyLock};
use waybill_storage::archive::Archive;
use waybill_types::fuzzing::{Choices, Target, canonical};
use waybill_types::{Codec, LedgerId, Outcome};

/// `0` and an encoded answer; or `1` and commands, each behind its length, for a ledger that knows the story's topic;
/// or `2` and commands for one where that topic is for its parties.
pub(super) const COMMANDS: Target = Target {
    name: "ledger_global_commands",
    run: run_commands,
    seeds: command_seeds,
    memory_bytes: DATABASE_MEMORY_BYTES,
};

/// The story's chains, if its topic is for its parties.
static AMONG_PARTIES: LazyLock<(Chain, Chain)> = LazyLock::new(|| fixture::among_parties(&fixture::four()));

/// `0` and a snapshot as it is; or `1` and its frames without their checksums, and with no digest in the last one.
pub(super) const SNAPSHOT: Target = Target {
    name: "ledger_global_snapshot",
    run: run_snapshot,
    seeds: snapshot_seeds,
    memory_bytes: DATABASE_MEMORY_BYTES,
};

fn run_commands(input: &[u8]) -> bool {
    match input.split_first() {
        Some((0, answer)) => canonical::<Answer>(answer).is_some(),
        Some((1, commands)) => with_archive(|archive| apply_commands(&STORY, archive, Choices::new(commands))),
        Some((2, commands)) => with_archive(|archive| apply_commands(&AMONG_PARTIES, archive, Choices::new(commands))),
        _ => false,
    }
}

/// Whether all of them were commands.
fn apply_commands(story: &(Chain, Chain), archive: Archive, mut choices: Choices<'_>) -> bool {
    let global = open(archive);
    let mut index = 0_u64;
    let mut understood = true;
    apply(&global, index, &whole(&story.0));
    while !choices.is_empty() {
        index += 1;
        let command = Bytes::copy_from_slice(choices.bytes());
        let decoded = canonical::<Command>(&command);
        let before = global.ledgers();
        let answer = apply(&global, index, &command);
        match (decoded, answer) {
            (None, answer) => {
                assert!(matches!(answer, Answer::Rejected(Rejected { reason: Reason::Malformed, .. })));
                understood = false;
            }
            (Some(command), Answer::Anchored(height)) => {
                assert_eq!(global.height(command.ledger()), height);
                assert!(height <= certified(story, command.ledger()), "nobody else has certified anything");
            }
            // A ledger is known from its first command on; its height stays.
            (Some(_), Answer::Rejected(_)) => {
                assert!(before.iter().all(|(ledger, height)| global.height(*ledger) == *height));
            }
        }
    }
    understood
}

/// How far the story's replicas have certified a ledger.
fn certified(story: &(Chain, Chain), ledger: LedgerId) -> u64 {
    let chains = [&story.0, &story.1];
    chains.into_iter().find(|chain| chain.ledger == ledger).map_or(0, |chain| chain.blocks.len() as u64)
}

fn open(archive: Archive) -> GlobalLedger {
    GlobalLedger::open(archive, Arc::new(STORY.0.genesis.clone())).unwrap_or_else(|error| unreachable!("{error}"))
}

pub(super) fn apply(global: &GlobalLedger, index: u64, command: &Bytes) -> Answer {
    let answer = global.apply(&index.to_be_bytes(), command).unwrap_or_else(|error| unreachable!("{error}"));
    Answer::from_bytes(&answer).unwrap_or_else(|error| unreachable!("{error}"))
}

pub(super) fn anchor(chain: &Chain, from: usize, certificate: usize) -> Bytes {
    let certificate = chain.certificates[certificate].clone();
    let blocks = chain.blocks[from..certificate.checkpoint.height as usize].to_vec();
    Command::Anchor(Anchor { ledger: chain.ledger, blocks, certificate }).to_bytes()
}

pub(super) fn whole(chain: &Chain) -> Bytes {
    anchor(chain, 0, chain.certificates.len() - 1)
}

fn command_seeds() -> Vec<Vec<u8>> {
    let (system, orders): &(Chain, Chain) = &STORY;
    let sequences = [
        vec![whole(orders)],
        vec![anchor(orders, 0, 0), anchor(orders, 1, 1), anchor(orders, 0, 2), whole(system)],
        vec![anchor(orders, 2, 2), anchor(system, 1, 1)],
    ];
    let mut seeds: Vec<Vec<u8>> = sequences.iter().map(|commands| lengths_and(1, commands)).collect();
    seeds.push(lengths_and(2, &told_to_all(&AMONG_PARTIES.1)));
    let rejected = Rejected { height: 3, reason: Reason::Gap, detail: "blocks are missing".into() };
    let answers = [Answer::Anchored(7), Answer::Rejected(rejected)];
    seeds.extend(answers.iter().map(|answer| [&[0], &answer.to_bytes()[..]].concat()));
    seeds
}

/// What is said to everybody of a topic that is for its parties.
fn told_to_all(orders: &Chain) -> Vec<Bytes> {
    let mut commands = Vec::new();
    let mut from = 0;
    for certificate in &orders.certificates {
        let end = certificate.checkpoint.height as usize;
        let headers = orders.blocks[from..end].iter().map(|block| block.header.clone()).collect();
        let ledger = orders.ledger;
        let certificate = certificate.clone();
        commands.push(Command::Headers(Headers { ledger, headers, certificate }).to_bytes());
        let last = &orders.blocks[end - 1];
        if last.outcomes.contains(&Outcome::Reconfigured) {
            let succession = Succession::prove(orders, 2, last.header.tree_size);
            let succession = succession.unwrap_or_else(|error| unreachable!("{error}"));
            commands.extend(succession.map(|succession| Command::Succession(succession).to_bytes()));
        }
        from = end;
    }
    commands
}

fn lengths_and(kind: u8, commands: &[Bytes]) -> Vec<u8> {
    let mut bytes = vec![kind];
    for command in commands {
        bytes.extend_from_slice(&(command.len() as u16).to_be_bytes());
        bytes.extend_from_slice(command);
    }
    bytes
}

const HEAD_BYTES: usize = 5;
const CHECKSUM_BYTES: usize = 4;
const END: u8 = 5;

fn run_snapshot(input: &[u8]) -> bool {
    let stream = match input.split_first() {
        Some((0, stream)) => stream.to_vec(),
        Some((1, frames)) => framed(frames),
        _ => return false,
    };
    with_archive(|archive| {
        let global = open(archive);
        let installed = global.install_snapshot(&mut stream.as_slice());
        for (ledger, height) in global.ledgers() {
            assert!(height <= certified(&STORY, ledger), "nobody else has certified anything");
        }
        installed.is_ok()
    })
}

/// Adds the checksums, and the digest in the last frame.
fn framed(frames: &[u8]) -> Vec<u8> {
    let mut stream = Vec::new();
    let mut choices = Choices::new(frames);
    while !choices.is_empty() {
        let kind = choices.byte();
        let mut content = choices.bytes().to_vec();
        if kind == END {
            content = waybill_types::digest::Hasher::digest(b"waybill-global-snapshot-v1", &stream).0.to_vec();
        }
        let begin = stream.len();
        stream.push(kind);
        stream.extend_from_slice(&(content.len() as u32).to_be_bytes());
        stream.extend_from_slice(&content);
        let checksum = crc32c::crc32c(&stream[begin..]);
        stream.extend_from_slice(&checksum.to_be_bytes());
    }
    stream
}

fn snapshot_seeds() -> Vec<Vec<u8>> {
    let stream = with_archive(|archive| {
        let global = open(archive);
        apply(&global, 1, &whole(&STORY.0));
        apply(&global, 2, &whole(&STORY.1));
        let mut stream = Vec::new();
        global.write_snapshot(&mut stream).unwrap_or_else(|error| unreachable!("{error}"));
        stream
    });
    let mut frames = vec![1];
    let mut rest = &stream[..];
    while let Some(head) = rest.first_chunk::<HEAD_BYTES>() {
        let length = u32::from_be_bytes([head[1], head[2], head[3], head[4]]) as usize;
        frames.push(head[0]);
        frames.extend_from_slice(&(length as u16).to_be_bytes());
        frames.extend_from_slice(&rest[HEAD_BYTES..HEAD_BYTES + length]);
        rest = &rest[HEAD_BYTES + length + CHECKSUM_BYTES..];
    }
    vec![[&[0], &stream[..]].concat(), frames]
}
