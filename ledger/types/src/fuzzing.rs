//! Provides building blocks for the fuzz targets of all crates, and the target for this crate's own decoders.
//!
//! The module is built only with the feature `fuzzing`, and is not part of the API. A target is one function with two
//! callers: the fuzzer (`consensus/fuzz`) and a test that replays the corpus.

use crate::access::{
    AccessRequest, AlterAccess, AlterSettings, AskAccess, DeclineAccess, Grant, OfferTopics, PartnerOperation,
    TopicPattern,
};
use crate::block::{Leaf, Rejection};
use crate::claims::{Answer, Demand, Dispute, NotServed};
use crate::conditions::{Decide, InstallContract, Ruling};
use crate::entry::{
    AddPartitions, Advance, Beginning, Commit, Config, CreateTopic, Destroy, Erase, Founders, LedgerEntry,
    MovePartitions, Policy, Producer, Receive, Refuse, Retention, Retrieve, Rewrite, Rewritten, SendEntry,
    SystemChange,
};
use crate::files::{Chunk, DropFiles, DropReason, FilesChecked, Guard, Piece, PieceKind};
use crate::holds::{EndPartnerHold, HoldPartner, HoldScope};
use crate::membership::{Admission, Member, Reconfiguration};
use crate::merkle;
use crate::network::{NetworkChange, NodeEntry, OrgEntry, OrganisationNodes, Role};
use crate::request::{CompactRequest, Request};
use crate::sealing::SealingKey;
use crate::txn::{Marker, TxnId, TxnOutcome};
use crate::vote::Kind;
use crate::{
    Block, Body, Certificate, Checkpoint, ClusterId, Codec, Commitment, Digest, Envelope, Equivocation, Header,
    LedgerId, Membership, NetworkId, NodeId, OrgId, Outcome, PublicKey, Rules, Signature, TopicId,
};
use alloc::{boxed::Box, string::String, vec, vec::Vec};
use bytes::Bytes;

/// One fuzz target.
#[derive(Clone, Copy, Debug)]
pub struct Target {
    /// Its name, and that of its corpus' directory.
    pub name: &'static str,
    /// Runs one input, and returns whether all of it was valid.
    ///
    /// # Panics
    /// If a property does not hold, which is how the fuzzer finds bugs.
    pub run: fn(&[u8]) -> bool,
    /// Valid inputs made from real values, at least one for each variant.
    pub seeds: fn() -> Vec<Vec<u8>>,
    /// The memory limit for a run: a fixed number of bytes, plus a number per byte of input.
    pub memory_bytes: (usize, usize),
}

/// Decoding must allocate for the data that is present, not for claimed lengths: a few small buffers, plus at most the
/// in-memory size of the most compact list item per input byte.
pub const DECODER_MEMORY_BYTES: (usize, usize) = (128 << 10, 64);

/// Decodes all of `bytes`, if they are a `T`.
///
/// # Panics
/// If the value has another encoding than the one that it came from.
pub fn canonical<T: Codec>(bytes: &[u8]) -> Option<T> {
    let bytes = Bytes::copy_from_slice(bytes);
    let value = T::from_bytes(&bytes).ok()?;
    assert_eq!(value.to_bytes(), bytes, "one value has one encoding");
    Some(value)
}

/// Reads decisions from the front of a fuzzer's input. Returns zeros once it is exhausted.
#[derive(Clone, Debug)]
pub struct Choices<'a> {
    rest: &'a [u8],
}

impl<'a> Choices<'a> {
    /// Starts at the front.
    pub fn new(input: &'a [u8]) -> Self {
        Choices { rest: input }
    }

    /// Whether there is nothing left.
    pub fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    /// What is left.
    pub fn rest(&self) -> &'a [u8] {
        self.rest
    }

    /// The next byte.
    pub fn byte(&mut self) -> u8 {
        self.take(1).first().copied().unwrap_or(0)
    }

    /// One of `0..count`, for a `count` of at least 1.
    pub fn below(&mut self, count: u8) -> u8 {
        self.byte() % count
    }

    /// The next eight bytes as a number.
    pub fn number(&mut self) -> u64 {
        let mut bytes = [0; 8];
        let taken = self.take(8);
        bytes[..taken.len()].copy_from_slice(taken);
        u64::from_be_bytes(bytes)
    }

    /// The next bytes, as many as there are and at most `count`.
    pub fn take(&mut self, count: usize) -> &'a [u8] {
        let (taken, rest) = self.rest.split_at(count.min(self.rest.len()));
        self.rest = rest;
        taken
    }

    /// Bytes with a `u16` length prefix.
    pub fn bytes(&mut self) -> &'a [u8] {
        let length = usize::from(u16::from_be_bytes([self.byte(), self.byte()]));
        self.take(length)
    }
}

/// The fuzz targets of this crate.
pub const TARGETS: [Target; 1] = [VALUES];

/// Everything that is on a ledger or speaks of one: a byte that says of which type, then its encoding.
pub const VALUES: Target =
    Target { name: "types_values", run: run_value, seeds: value_seeds, memory_bytes: DECODER_MEMORY_BYTES };

fn run_value(input: &[u8]) -> bool {
    let Some((kind, bytes)) = input.split_first() else { return false };
    match kind {
        0 => run_body(bytes),
        1 => canonical::<Envelope>(bytes).is_some_and(|envelope| {
            assert_paths(&envelope);
            true
        }),
        2 => canonical::<LedgerEntry>(bytes).is_some_and(|entry| {
            if let LedgerEntry::Equivocation(proof) = &entry {
                assert_unproved(proof);
            }
            true
        }),
        3 => canonical::<Block>(bytes).is_some_and(|block| {
            block.header.hash();
            true
        }),
        4 => canonical::<Leaf>(bytes).is_some_and(|leaf| {
            leaf.hash();
            true
        }),
        5 => canonical::<Certificate>(bytes).is_some_and(|certificate| {
            let membership = sample_membership();
            assert!(certificate.verify(&membership).is_err(), "nobody has signed that");
            // A note exists of whatever could be one: it is made before it is verified.
            let _no_such_member = certificate.note(&membership);
            certificate.digest();
            true
        }),
        6 => canonical::<Membership>(bytes).is_some_and(|membership| {
            assert!(membership.quorum() <= membership.size().max(1));
            membership.organisations();
            true
        }),
        7 => canonical::<Config>(bytes).is_some(),
        8 => canonical::<Outcome>(bytes).is_some(),
        9 => canonical::<Checkpoint>(bytes).is_some_and(|checkpoint| checkpoint.text().ends_with('\n')),
        _ => false,
    }
}

/// Mutations never hit a valid envelope root, so also try with the roots corrected, and decode the body strictly.
fn run_body(bytes: &[u8]) -> bool {
    let strict = canonical::<Body>(bytes);
    let Ok(agreed) = Body::from_agreed(&Bytes::copy_from_slice(bytes)) else {
        assert!(strict.is_none(), "whatever is a body can be agreed on");
        return false;
    };
    assert_eq!(agreed.to_bytes(), bytes, "one body has one encoding");
    let mut repaired = agreed;
    for envelope in &mut repaired.envelopes {
        let header = envelope.header;
        let signature = envelope.signature;
        let entries = core::mem::take(&mut envelope.entries);
        let cluster = header.cluster;
        let origin = header.origin;
        let incarnation = header.incarnation;
        let number = header.number;
        *envelope = Envelope::new(cluster, origin, incarnation, number, entries, |_| signature);
    }
    assert_eq!(canonical::<Body>(&repaired.to_bytes()), Some(repaired));
    true
}

/// Each entry's path leads to the envelope's root, and no other one's does.
fn assert_paths(envelope: &Envelope) {
    let count = envelope.entries.len();
    for (index, entry) in envelope.entries.iter().enumerate().take(4) {
        let leaf = merkle::leaf_hash(&entry.to_bytes());
        let path = envelope.path(index);
        let leads =
            |at: u64, size: usize| merkle::verify_inclusion(&leaf, at, size as u64, &path, &envelope.header.root);
        assert!(leads(index as u64, count), "a path leads to its root");
        assert!(!leads(count as u64, count), "there is nothing behind the last");
    }
}

/// Whoever brings a proof brings one for a key that they do not have.
fn assert_unproved(proof: &Equivocation) {
    let Checkpoint { network, cluster, .. } = sample_certificate().checkpoint;
    assert!(!proof.verifies(network, cluster, &PublicKey([1; 32])), "nobody has signed that");
    let ordered = proof.clone().in_order();
    assert!(ordered.first.0 <= ordered.second.0);
}

fn value_seeds() -> Vec<Vec<u8>> {
    let envelope = sample_envelope(sample_entries());
    let config = sample_config();
    let body =
        Body { proposed_time_ms: 7, checkpoint: true, config: Some(config.clone()), envelopes: vec![envelope.clone()] };
    let empty = Body { proposed_time_ms: 8, ..Body::default() };
    let mut seeds = vec![tagged(0, &body), tagged(0, &empty), tagged(1, &envelope)];
    seeds.extend(sample_entries().iter().map(|entry| tagged(2, entry)));
    let header = sample_header(&body);
    let outcomes = sample_outcomes();
    seeds.push(tagged(3, &Block { header, body: body.to_bytes(), outcomes: outcomes.clone() }));
    for (place, (entry, outcome)) in sample_entries().into_iter().zip(outcomes.iter().cycle()).enumerate() {
        let origin = (place > 0).then_some((envelope.header, place as u32));
        seeds.push(tagged(4, &Leaf { height: 2, time_ms: 9, origin, entry, outcome: *outcome }));
    }
    let certificate = sample_certificate();
    seeds.extend([tagged(5, &certificate), tagged(6, &sample_membership()), tagged(7, &config)]);
    seeds.extend(outcomes.iter().map(|outcome| tagged(8, outcome)));
    seeds.push(tagged(9, &certificate.checkpoint));
    let of_files = [Rejection::UploadNotOpen, Rejection::TooManyUploads, Rejection::NameChanged];
    seeds.extend(of_files.map(|rejection| tagged(8, &Outcome::Rejected(rejection))));
    seeds
}

fn tagged(kind: u8, value: &impl Codec) -> Vec<u8> {
    let mut bytes = vec![kind];
    value.encode(&mut bytes);
    bytes
}

/// An organisation's name that is well-formed.
///
/// # Panics
/// If it is not.
pub fn org(name: &str) -> OrgId {
    OrgId::new(name).unwrap_or_else(|_| unreachable!("a DNS label"))
}

/// Four members of four organisations, whose keys nobody has.
pub fn sample_membership() -> Membership {
    let names = ["acme", "globex", "initech", "umbrella"];
    let member =
        |(node, name): (u32, &&str)| Member { node: NodeId(node), org: org(name), key: PublicKey([node as u8; 32]) };
    Membership { epoch: 1, members: (1..).zip(&names).map(member).collect() }
}

/// An envelope with these entries, signed by nobody.
pub fn sample_envelope(entries: Vec<LedgerEntry>) -> Envelope {
    Envelope::new(ClusterId(Digest([3; 32])), NodeId(1), 4, 5, entries, |_| Signature([6; 64]))
}

/// A certificate, signed by nobody.
pub fn sample_certificate() -> Certificate {
    let checkpoint = Checkpoint {
        network: NetworkId(Digest([1; 32])),
        ledger: LedgerId::new(TopicId([2; 16]), 0),
        cluster: ClusterId(Digest([3; 32])),
        epoch: 1,
        height: 4,
        head: Digest([5; 32]),
        time_ms: 6,
        tree_size: 7,
        tree_root: Digest([8; 32]),
        state_root: Digest([9; 32]),
    };
    Certificate { checkpoint, signatures: (0..3).map(|index| (index, Signature([index; 64]))).collect() }
}

fn sample_header(body: &Body) -> Header {
    Header {
        ledger: LedgerId::SYSTEM,
        height: 2,
        previous: Digest([1; 32]),
        body: Body::digest(&body.to_bytes()),
        time_ms: 9,
        next_offset: 10,
        tree_size: 11,
        tree_root: Digest([2; 32]),
    }
}

fn sample_outcomes() -> Vec<Outcome> {
    let rejections = (1..64).map_while(Rejection::from_repr).map(Outcome::Rejected);
    let others = [
        Outcome::Appended { base_offset: 5 },
        Outcome::Duplicate { base_offset: 4 },
        Outcome::Recorded,
        Outcome::Reconfigured,
    ];
    others.into_iter().chain(rejections).collect()
}

/// A takeover that nobody has signed.
pub fn sample_takeover() -> crate::Takeover {
    let checkpoint = sample_certificate().checkpoint;
    let successor = sample_membership().members.remove(0);
    let ledger = checkpoint.ledger;
    let zero = Digest::ZERO;
    crate::Takeover {
        cluster: checkpoint.cluster,
        epoch: 2,
        root: successor.key,
        successor,
        certified: 1,
        last: crate::Header {
            ledger,
            height: 2,
            previous: zero,
            body: zero,
            time_ms: 1,
            next_offset: 3,
            tree_size: 2,
            tree_root: zero,
        },
        without: vec![org("globex")],
        skipped: crate::takeover::GAP,
        set_back_to_ms: None,
        signature: Signature([2; 64]),
        consents: Vec::new(),
    }
}

/// One entry of each kind.
pub fn sample_entries() -> Vec<LedgerEntry> {
    let digest = Digest([7; 32]);
    let batches = crate::receive::BatchesRoot { revision: 1, count: 1, root: digest };
    let send = SendEntry {
        connector: NodeId(1),
        commitment: Commitment(digest),
        size_bytes: 100,
        record_count: 3,
        attributes: 0,
        base_timestamp_ms: 1,
        max_timestamp_ms: 2,
        producer: Some(Producer { id: 1, epoch: 0, base_sequence: 0, txn_number: None }),
        declaration: None,
        piece: None,
    };
    let topic = CreateTopic {
        name: String::from("orders"),
        id: TopicId([2; 16]),
        partitions: vec![vec![NodeId(1), NodeId(2), NodeId(3), NodeId(4)]; 2],
        readers: vec![org("globex")],
        writers: vec![org("acme")],
        settings: vec![(String::from("max.message.bytes"), String::from("1000"))],
        beginnings: vec![sample_beginning(Rules::FIRST)],
    };
    let newer = CreateTopic { beginnings: vec![sample_beginning(Rules::SECOND)], ..topic.clone() };
    let single = SendEntry { record_count: 1, producer: None, ..send.clone() };
    let guard = Guard { slot: 5, seen: Some(2) };
    let piece =
        |file, kind| LedgerEntry::Send(SendEntry { piece: Some(Box::new(Piece { file, kind })), ..single.clone() });
    vec![
        LedgerEntry::Send(SendEntry { producer: None, ..send.clone() }),
        LedgerEntry::Send(SendEntry {
            producer: send.producer.map(|producer| Producer { txn_number: Some(3), ..producer }),
            ..send.clone()
        }),
        LedgerEntry::Marker(Marker { producer_id: 1, producer_epoch: 0, number: 3, ending: TxnOutcome::Commit }),
        LedgerEntry::Expired(TxnId { org: org("acme"), producer_id: 1, number: 3 }),
        LedgerEntry::Send(send),
        LedgerEntry::Retrieve(Retrieve {
            receiver: org("globex"),
            first: 0,
            last: 2,
            request: Request::Digest(digest),
        }),
        LedgerEntry::Retrieve(Retrieve {
            receiver: org("globex"),
            first: 0,
            last: 2,
            request: Request::Signed(Box::new(CompactRequest {
                signer: NodeId(2),
                first: 0,
                last: 2,
                time_ms: 9,
                nonce: [1; 16],
                signature: Signature([2; 64]),
            })),
        }),
        LedgerEntry::Dispute(Dispute { receiver: org("globex"), first: 0, last: 2, salts: digest }),
        LedgerEntry::Demand(Demand { first: 0, last: 2 }),
        LedgerEntry::NotServed(NotServed { first: 0, last: 2, demanded_ms: 9, deadline_ms: 1000 }),
        LedgerEntry::Answer(Answer { reader: org("globex"), first: 0, last: 2, text: String::from("a power cut") }),
        LedgerEntry::Receive(Receive { first: 0, last: 2, salts: digest, batches: None }),
        LedgerEntry::Commit(Commit { group: digest, offset: 3 }),
        LedgerEntry::Refuse(Refuse { to: org("initech"), offset: 0, reason: 1 }),
        LedgerEntry::Config(sample_config()),
        LedgerEntry::Config(Config { rules: Rules::SECOND, ..sample_config() }),
        LedgerEntry::Config(Config {
            retention: Some(Retention { time_ms: Some(1000), bytes: None }),
            ..sample_config()
        }),
        LedgerEntry::Advance(Advance { log_start: 2 }),
        LedgerEntry::Erase(Erase { first: 0, last: 1, reason: String::from("by mistake"), records_only: false }),
        LedgerEntry::Destroy(Destroy { first: 0, last: 1, kept: None }),
        LedgerEntry::Destroy(Destroy { first: 0, last: 1, kept: Some(String::from("a court wants it")) }),
        LedgerEntry::Rewrite(Rewrite {
            erased_through: 1,
            batches: vec![Rewritten {
                first: 0,
                last: 1,
                before: Commitment(digest),
                after: Commitment(Digest([8; 32])),
                size_bytes: 70,
            }],
        }),
        LedgerEntry::System(SystemChange::CreateTopic(newer)),
        LedgerEntry::System(SystemChange::CreateTopic(topic.clone())),
        LedgerEntry::System(SystemChange::DeleteTopic(topic.id)),
        LedgerEntry::System(SystemChange::MovePartitions(MovePartitions {
            topic: topic.id,
            placements: vec![(0, vec![NodeId(2)]), (1, Vec::new())],
        })),
        LedgerEntry::System(SystemChange::PublishTopic(crate::entry::PublishTopic {
            topic: topic.clone(),
            created_ms: 9,
            settings: topic.settings.clone(),
            placements: vec![(0, vec![NodeId(2)])],
        })),
        LedgerEntry::System(SystemChange::RepeatTopic(Box::new(crate::entry::RepeatTopic {
            topic: topic.clone(),
            created_ms: 9,
            settings: topic.settings.clone(),
            proof: Bytes::from_static(b"a proof"),
        }))),
        LedgerEntry::System(SystemChange::Consent(crate::entry::Consent { topic: topic.id, given: true })),
        LedgerEntry::System(SystemChange::Respond(crate::acceptance::Respond {
            owner: org("acme"),
            topic: Some(topic.name.clone()),
            response: crate::acceptance::Response::Declined,
        })),
        LedgerEntry::System(SystemChange::Numbered(crate::entry::Numbered {
            number: 9,
            change: Box::new(SystemChange::AlterAccess(AlterAccess {
                removed: Vec::new(),
                added: vec![sample_rule()],
            })),
        })),
        LedgerEntry::System(SystemChange::AddPartitions(AddPartitions { topic, created_ms: 9, created_height: 2 })),
        LedgerEntry::System(SystemChange::LimitMember(crate::limits::LimitMember {
            member: sample_change().part.org.id,
            measure: crate::limits::Measure::Partitions,
            limit: Some(9),
        })),
        LedgerEntry::System(SystemChange::MeasureMember(crate::limits::MeasureMember {
            member: sample_change().part.org.id,
            held_bytes: 1,
            room_bytes: 2,
        })),
        LedgerEntry::TakeOver(Box::new(sample_takeover())),
        LedgerEntry::TakeOver(Box::new(crate::Takeover { skipped: 1, set_back_to_ms: Some(1), ..sample_takeover() })),
        LedgerEntry::ApplyRetention(crate::entry::ApplyRetention { log_start: 1, as_of_ms: 1 }),
        LedgerEntry::Receive(Receive { first: 0, last: 2, salts: digest, batches: Some(batches) }),
        LedgerEntry::ReceiveAgain(crate::entry::ReceiveAgain { first: 0, last: 2, salts: digest, batches }),
        LedgerEntry::RecordRoots(crate::entry::RecordRoots { first: 0, last: 2, revision: 0, digests: vec![digest] }),
        LedgerEntry::System(SystemChange::PublishCard(Box::new(crate::card::SignedCard {
            card: crate::card::Card {
                org: org("acme"),
                revision: 1,
                legal_name: String::from("Acme Ltd"),
                address: String::from("1 High Street"),
                register_number: String::new(),
            },
            root: PublicKey([1; 32]),
            signature: Signature([2; 64]),
        }))),
        LedgerEntry::Equivocation(Box::new(sample_equivocation())),
        LedgerEntry::Reconfigure(Reconfiguration {
            membership: Membership { epoch: 2, ..sample_membership() },
            origins: sample_membership().members,
            left: vec![NodeId(9)],
        }),
        LedgerEntry::System(SystemChange::ChangeNetwork(sample_change())),
        LedgerEntry::System(SystemChange::AlterAccess(AlterAccess {
            removed: vec![Grant { partner: None, allow: false, ..sample_rule() }],
            added: vec![sample_rule()],
        })),
        LedgerEntry::System(SystemChange::AlterSettings(AlterSettings {
            topic: TopicId([2; 16]),
            changes: vec![(String::from("retention.ms"), Some(String::from("1"))), (String::from("x"), None)],
        })),
        LedgerEntry::System(SystemChange::OfferTopics(OfferTopics {
            topics: sample_rule().topics,
            description: Some(String::from("orders")),
        })),
        LedgerEntry::System(SystemChange::OfferTo(crate::access::OfferTo {
            partner: org("globex"),
            offer: OfferTopics { topics: sample_rule().topics, description: None },
        })),
        LedgerEntry::System(SystemChange::HideMembers(true)),
        LedgerEntry::System(SystemChange::AskAccess(AskAccess {
            request: AccessRequest {
                owner: org("acme"),
                topics: sample_rule().topics,
                operation: PartnerOperation::Write,
            },
            purpose: None,
            unoffered: None,
        })),
        LedgerEntry::System(SystemChange::AskAccess(AskAccess {
            request: AccessRequest { owner: org("acme"), topics: "invoices".into(), operation: PartnerOperation::Read },
            purpose: Some(String::from("Invoices")),
            unoffered: Some(crate::access::TopicContent::Files),
        })),
        LedgerEntry::System(SystemChange::PublishSealingKey(SealingKey { x25519: [9; 32] })),
        LedgerEntry::System(SystemChange::DeclineAccess(DeclineAccess {
            partner: org("globex"),
            topics: sample_rule().topics,
            operation: PartnerOperation::Read,
            reason: String::from("no"),
        })),
        LedgerEntry::System(SystemChange::InstallContract(InstallContract {
            name: String::from("rules"),
            module: Bytes::from_static(b"\0asm"),
        })),
        LedgerEntry::LoadContract(Bytes::from_static(b"\0asm")),
        LedgerEntry::Decide(Decide {
            offset: 1,
            ruling: Ruling::Release,
            principal: Digest([3; 32]),
            reason: String::from("seen"),
        }),
        LedgerEntry::System(SystemChange::HoldPartner(HoldPartner {
            topic: TopicId([2; 16]),
            partner: org("globex"),
            scope: HoldScope::Pulls,
            reason: String::from("copies at night"),
        })),
        LedgerEntry::System(SystemChange::EndPartnerHold(EndPartnerHold {
            topic: TopicId([2; 16]),
            partner: org("globex"),
            revoked: false,
            reason: String::from("a planned export"),
        })),
        LedgerEntry::Config(Config { held_partners: [(org("globex"), HoldScope::Both)].into(), ..sample_config() }),
        LedgerEntry::Config(Config { timestamp_after_ms_max: Some(7_200_000), ..sample_config() }),
        LedgerEntry::Admit(Admission { number: 1, origins: sample_membership().members, left: vec![NodeId(9)] }),
        LedgerEntry::System(SystemChange::ChangeNetwork(NetworkChange { role: Some(Role::Member), ..sample_change() })),
        LedgerEntry::TakeOver(Box::new(sample_founding())),
        LedgerEntry::Config(Config { has_files: true, ..sample_config() }),
        piece(None, PieceKind::Note),
        piece(Some(0), PieceKind::Chunk(Chunk { writer: 1, index: 2, size_bytes: 30, in_place: true })),
        piece(Some(0), PieceKind::Manifest { guard, in_place: true }),
        LedgerEntry::FilesChecked(FilesChecked { first: 0, last: 2 }),
        LedgerEntry::DropFiles(DropFiles { files: vec![0, 2], reason: DropReason::Deleted, guard: Some(guard) }),
    ]
}

/// A takeover of the system ledger.
fn sample_founding() -> crate::Takeover {
    let mut founding = sample_takeover();
    founding.last.ledger = LedgerId::SYSTEM;
    founding.consents.push(crate::takeover::Consent {
        org: org("globex"),
        root: PublicKey([3; 32]),
        signature: Signature([4; 64]),
    });
    founding
}

fn sample_rule() -> Grant {
    Grant {
        topics: TopicPattern::Literal(String::from("orders")),
        partner: Some(org("globex")),
        operation: PartnerOperation::Read,
        allow: true,
        until_ms: Some(9),
    }
}

fn sample_beginning(rules: Rules) -> Beginning {
    let policy = (rules != Rules::FIRST).then(|| Policy { readers: vec![org("globex")], ..Policy::default() });
    Beginning { partition: 1, with: Founders { nodes: sample_membership().members, rules }, policy }
}

fn sample_equivocation() -> Equivocation {
    Equivocation {
        epoch: 1,
        replica: 2,
        kind: Kind::Prepare,
        view: 3,
        sequence: 4,
        first: (Digest([5; 32]), Signature([6; 64])),
        second: (Digest([7; 32]), Signature([8; 64])),
    }
}

fn sample_change() -> NetworkChange {
    let node = NodeEntry {
        id: NodeId(5),
        org: org("hooli"),
        key: PublicKey([5; 32]),
        peer_address: String::from("hooli:9094"),
        connector_address: None,
    };
    let hooli = OrgEntry { id: org("hooli"), ca_certificate: Bytes::from_static(b"der"), root_key: PublicKey([6; 32]) };
    let part = OrganisationNodes { org: hooli, nodes: vec![node] };
    NetworkChange { revision: 1, part, role: None, consents: vec![(org("acme"), Signature([7; 64]))] }
}

fn sample_config() -> Config {
    Config {
        version: 1,
        ledger: LedgerId::new(TopicId([2; 16]), 0),
        topic: String::from("orders"),
        owner: org("acme"),
        readers: vec![org("globex")],
        writers: vec![org("acme")],
        origins: sample_membership().members,
        rules: Rules::FIRST,
        batch_bytes_limit: 1000,
        log_append_time: true,
        retention: None,
        compacted: false,
        has_files: false,
        conditions: Default::default(),
        held_partners: Default::default(),
        timestamp_after_ms_max: None,
        founding: None,
    }
}
