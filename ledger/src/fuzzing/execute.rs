//! This module fuzzes the entries that an organisation can put on a ledger.
//!
//! Every replica executes them, so a panic here would stop all replicas.

use super::{DATABASE_MEMORY_BYTES, STORY, with_archive};
use crate::fixture;
use crate::fixture::{Chain, ORDERS_0};
use crate::global::{Anchor, Answer, Command, GlobalLedger};
use crate::partition::{Applied, Partition, Reader, Tip, verify_range};
use crate::state_machine::SystemState;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};
use waybill_storage::archive::Archive;
use waybill_types::fuzzing::{Choices, Target, canonical, sample_entries};
use waybill_types::txn::TxnOutcome;
use waybill_types::vote::{Scope, preimage};
use waybill_types::{
    Block, Body, Certificate, ClusterId, Codec, Envelope, Equivocation, Height, LedgerEntry, LedgerId, Membership,
    NetworkId, NodeId, Outcome, Rules, Signature,
};

/// A ledger (`0`: a topic's, `1`: the system's, `2`: a topic's by the newest rules), then blocks of one envelope each,
/// see [`Ledger::block`].
pub(super) const EXECUTE: Target =
    Target { name: "ledger_execute", run: run_execute, seeds: execute_seeds, memory_bytes: DATABASE_MEMORY_BYTES };

const BLOCKS_MAX: usize = 32;
const CHECKPOINT_INTERVAL: u64 = 4;

/// The system ledger of the standard story by the newest rules.
static UPGRADED: LazyLock<Chain> = LazyLock::new(|| fixture::story(&fixture::four_upgraded()).0);

fn run_execute(input: &[u8]) -> bool {
    let mut choices = Choices::new(input);
    let kind = choices.below(4);
    let system: &Chain = if kind == 2 { &UPGRADED } else { &STORY.0 };
    let (body, ledger, membership) = beginning(system, kind % 2 == 1);
    with_archive(|archive| {
        with_archive(|global| {
            let mut ledger = Ledger::begin(archive, global, system, body, ledger, membership);
            let mut understood = true;
            for _ in 0..BLOCKS_MAX {
                if choices.is_empty() || !ledger.goes_on {
                    break;
                }
                understood &= ledger.block(&mut choices);
            }
            ledger.assert_replay();
            understood
        })
    })
}

fn beginning(chain: &Chain, system: bool) -> (Body, LedgerId, Membership) {
    if system {
        return (chain.genesis.system_body(), LedgerId::SYSTEM, chain.genesis.system_membership());
    }
    let mut state = None;
    SystemState::replay(&mut state, &chain.leaves);
    let partition = state.and_then(|state| Some((state.first_body(ORDERS_0)?, ORDERS_0, state.membership(ORDERS_0)?)));
    partition.unwrap_or_else(|| unreachable!("the story creates this topic"))
}

/// One ledger, run as a shell runs it, with the global ledger that it is anchored in.
struct Ledger {
    archive: Archive,
    /// What was decided, by height.
    bodies: BTreeMap<Height, Bytes>,
    partition: Partition,
    reader: Reader,
    global: GlobalLedger,
    membership: Membership,
    cluster: ClusterId,
    numbers: BTreeMap<NodeId, u64>,
    commands: u64,
    /// Until the epoch ends: these replicas certify no further.
    goes_on: bool,
}

impl Ledger {
    fn begin(
        archive: Archive,
        global: Archive,
        system: &Chain,
        body: Body,
        ledger: LedgerId,
        membership: Membership,
    ) -> Ledger {
        let genesis = &system.genesis;
        let body = body.to_bytes();
        let cluster = ClusterId::new(genesis.network_id(), ledger, Body::digest(&body));
        let (partition, reader) = open(archive.clone(), genesis.network_id(), ledger, cluster, membership.clone());
        let global = GlobalLedger::open(global, Arc::new(genesis.clone()));
        let mut this = Ledger {
            archive,
            bodies: BTreeMap::new(),
            partition,
            reader,
            global: global.unwrap_or_else(|error| unreachable!("{error}")),
            membership,
            cluster,
            numbers: BTreeMap::new(),
            commands: 0,
            goes_on: true,
        };
        if ledger != LedgerId::SYSTEM {
            let certificate = system.certificates[system.certificates.len() - 1].clone();
            this.anchor(LedgerId::SYSTEM, system.blocks.clone(), certificate);
        }
        this.execute(body);
        this
    }

    /// One block: how far time goes on, who speaks, how many ledger entries, each behind its length, and what is done
    /// afterwards. Whether all of the ledger entries were understood.
    fn block(&mut self, choices: &mut Choices<'_>) -> bool {
        let time_ms = match choices.byte() {
            u8::MAX => choices.number(),
            exponent => self.partition.tip().time_ms.saturating_add(1 << (exponent % 40)),
        };
        let origin = NodeId(u32::from(choices.below(6)));
        let count = choices.below(8);
        let flags = choices.byte();
        let mut understood = true;
        let mut entries = Vec::new();
        let rules = self.partition.rules().unwrap_or(Rules::FIRST);
        for _ in 0..count {
            match canonical::<LedgerEntry>(choices.bytes()) {
                Some(LedgerEntry::Equivocation(proof)) if flags & 1 == 1 => {
                    entries.push(LedgerEntry::Equivocation(Box::new(self.signed(*proof))));
                }
                Some(entry) if rules.allow(&entry) => entries.push(entry),
                // No replica would agree to it.
                Some(_) => {}
                None => understood = false,
            }
        }
        let number = self.numbers.entry(origin).or_default();
        // An envelope out of order leaves no trace.
        let skipped = flags & 2 == 2;
        let named = *number + u64::from(skipped);
        *number += u64::from(!skipped && !entries.is_empty());
        let envelope = Envelope::new(self.cluster, origin, 1, named, entries, |_| Signature([0; 64]));
        let envelopes = Vec::from_iter(Some(envelope).filter(|envelope| !envelope.entries.is_empty()));
        let applied =
            self.execute(Body { proposed_time_ms: time_ms, checkpoint: true, config: None, envelopes }.to_bytes());
        self.goes_on = !applied.outcomes.contains(&Outcome::Reconfigured);
        self.read(choices.number(), choices.number());
        if flags & 4 == 4 {
            self.flush();
            self.read(choices.number(), choices.number());
        }
        understood
    }

    /// The accused replica signs both votes, as it may have done.
    fn signed(&self, mut proof: Equivocation) -> Equivocation {
        let member = self.membership.members.get(usize::from(proof.replica));
        if let Some(node) = member.map(|member| member.node) {
            let scope = Scope { network: self.reader.network(), cluster: self.cluster, epoch: proof.epoch };
            for (digest, signature) in [&mut proof.first, &mut proof.second] {
                *signature = fixture::sign(node, &preimage(proof.kind, scope, proof.view, proof.sequence, digest));
            }
        }
        proof.in_order()
    }

    /// Executes, certifies and anchors one block.
    fn execute(&mut self, body: Bytes) -> Applied {
        let before: Tip = self.partition.tip().clone();
        let height = before.height + 1;
        self.bodies.insert(height, body.clone());
        let applied = self.partition.apply(height, body).unwrap_or_else(|error| unreachable!("{error}"));
        let Some(checkpoint) = applied.checkpoint.clone() else { unreachable!("every body asks for a checkpoint") };
        let text = checkpoint.text();
        let signers = (0..).zip(&self.membership.members).take(self.membership.quorum());
        let signatures = signers.map(|(index, member)| (index, fixture::sign(member.node, text.as_bytes()))).collect();
        let certificate = Certificate { checkpoint, signatures };
        let block = self.reader.block(height).ok().flatten();
        let block = block.unwrap_or_else(|| unreachable!("the block was just executed"));
        let verified = verify_range(&before, std::slice::from_ref(&block), &certificate, &self.membership);
        assert!(
            verified.is_ok_and(|verified| verified.tip() == self.partition.tip()),
            "others verify what was executed"
        );
        self.partition.certified(&certificate).unwrap_or_else(|error| unreachable!("{error}"));
        self.anchor(before.ledger, vec![block], certificate);
        applied
    }

    fn anchor(&mut self, ledger: LedgerId, blocks: Vec<Block>, certificate: Certificate) {
        let height = certificate.checkpoint.height;
        let command = Command::Anchor(Anchor { ledger, blocks, certificate }).to_bytes();
        self.commands += 1;
        let answer =
            self.global.apply(&self.commands.to_be_bytes(), &command).map(|answer| Answer::from_bytes(&answer));
        assert!(matches!(answer, Ok(Ok(Answer::Anchored(anchored))) if anchored == height), "{answer:?}");
    }

    /// What gateways, connectors and auditors ask for.
    fn read(&self, first: u64, second: u64) {
        let offset = first as i64;
        let time_ms = second as i64;
        let near = offset.rem_euclid(self.reader.high_watermark().max(1));
        for offset in [offset, near] {
            let found =
                self.reader.entry_at(offset).map(|entry| entry.is_some_and(|entry| entry.last_offset() >= offset));
            assert!(found.is_ok());
            let delivered = [self.reader.retrieves(offset), self.reader.receives(offset), self.reader.commits(offset)];
            assert!(delivered.iter().all(Result::is_ok));
            assert!(self.reader.entries(offset, 3).is_ok());
        }
        assert!(self.reader.last_stable_offset() <= self.reader.high_watermark());
        assert!(self.reader.producers().is_ok());
        assert!(self.reader.entry_for_timestamp(time_ms).is_ok());
        assert!(self.reader.blocks(first, second, 1 << 10).is_ok());
        assert!(self.reader.signed_leaf(first % self.reader.tree_size().max(1)).is_ok());
        assert!(self.reader.inclusion(first, second).is_ok());
    }

    fn flush(&mut self) {
        if let Some(flush) = self.partition.take_flush() {
            let flushed = flush.write().unwrap_or_else(|error| unreachable!("{error}"));
            self.partition.flushed(flushed);
        }
    }

    /// Whoever starts again comes to the same.
    fn assert_replay(&self) {
        let ledger = self.partition.tip().ledger;
        let (mut again, reader) =
            open(self.archive.clone(), self.reader.network(), ledger, self.cluster, self.membership.clone());
        while let Some(body) = self.bodies.get(&(again.executed_height() + 1)) {
            let height = again.executed_height() + 1;
            again.apply(height, body.clone()).unwrap_or_else(|error| unreachable!("{error}"));
        }
        assert_eq!(again.tip(), self.partition.tip(), "whoever starts again comes to the same");
        let seen = |reader: &Reader| (reader.last_stable_offset(), reader.entries(0, usize::MAX).ok());
        assert_eq!(seen(&reader), seen(&self.reader));
    }
}

pub(super) fn open(
    archive: Archive,
    network: NetworkId,
    ledger: LedgerId,
    cluster: ClusterId,
    membership: Membership,
) -> (Partition, Reader) {
    let opened = Partition::open(archive, network, ledger, cluster, membership, CHECKPOINT_INTERVAL);
    opened.unwrap_or_else(|error| unreachable!("{error}"))
}

fn execute_seeds() -> Vec<Vec<u8>> {
    let story = |ledger: u8, blocks: &[(u8, u8, Vec<LedgerEntry>)]| {
        let mut bytes = vec![ledger];
        for (origin, flags, entries) in blocks {
            // Blocks 2^19 ms apart let a transaction expire with the second one after its beginning.
            let exponent = if ledger == 2 { 19 } else { 5 };
            bytes.extend_from_slice(&[exponent, *origin, entries.len() as u8, *flags]);
            for entry in entries {
                let encoded = entry.to_bytes();
                bytes.extend_from_slice(&(encoded.len() as u16).to_be_bytes());
                bytes.extend_from_slice(&encoded);
            }
            let reads = if flags & 4 == 4 { 4 } else { 2 };
            bytes.extend((0..reads).flat_map(|number: u64| number.to_be_bytes()));
        }
        bytes
    };
    let deliveries = vec![
        (1, 0, vec![fixture::send(1, 5), fixture::send(1, 1), fixture::send(1, 10)]),
        (1, 4, vec![fixture::retrieve("globex", 0, 5)]),
        (2, 0, vec![fixture::receive(0, 5), fixture::commit(6)]),
        (1, 6, vec![fixture::refuse("initech", 5)]),
    ];
    let mut seeds = vec![story(0, &deliveries)];
    for (ledger, origin) in [(0, 1), (1, 1)] {
        let each = sample_entries().into_iter().map(|entry| (origin, 5, vec![entry]));
        seeds.push(story(ledger, &each.collect::<Vec<_>>()));
    }
    let topics = vec![
        (1, 0, vec![fixture::create_orders(&[1, 2, 3, 4])]),
        (1, 4, vec![fixture::enlarge_orders(&STORY.0, &[1, 2, 3, 4])]),
    ];
    seeds.push(story(1, &topics));
    let txns = vec![
        (1, 4, [7, 8, 9].map(|id| fixture::send_in_txn(1, id, 1, 0)).to_vec()),
        (1, 0, vec![fixture::marker(7, 1, TxnOutcome::Commit), fixture::marker(8, 1, TxnOutcome::Abort)]),
        (1, 4, vec![fixture::send_in_txn(1, 7, 1, 1), fixture::send_in_txn(1, 8, 2, 1)]),
        (2, 0, vec![fixture::expired("acme", 9, 1), fixture::expired("acme", 8, 2)]),
        (1, 0, vec![fixture::marker(9, 1, TxnOutcome::Commit), fixture::advance(2)]),
    ];
    seeds.push(story(2, &txns));
    seeds
}
