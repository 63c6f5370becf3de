//! This fixture is an in-memory network for tests.
//!
//! It has keys, chains that the real state machines execute, and certificates signed by chosen replicas. The tests of
//! `waybill-identity` also use its public items.

use crate::epochs::Term;
use crate::evidence::{Deliveries, LedgerSource, Level, SourceError, SystemSource};
use crate::genesis::Genesis;
use crate::global::{Anchor, Answer, Command, GlobalLedger};
use crate::partition::SignedLeaf;
use crate::state_machine::{Call, Cluster, StateMachine, SystemState};
use crate::witness::Countersignature;
use bytes::Bytes;
use ring::signature::{Ed25519KeyPair, KeyPair};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use waybill_storage::archive::Archive;
use waybill_types::card::SignedCard;
use waybill_types::entry::{
    Advance, Commit, CreateTopic, Destroy, Erase, Producer, Receive, Refuse, Retrieve, SendEntry, SystemChange,
};
use waybill_types::merkle::{self, Frontier};
use waybill_types::network::{NetworkChange, NodeEntry, OrgEntry, OrganisationNodes};
use waybill_types::receive::{BatchesRoot, ReceivedBatch};
use waybill_types::request::{PullRequest, Request};
use waybill_types::txn::{Marker, TxnId, TxnOutcome};
use waybill_types::vote::{Kind, Scope, preimage};
use waybill_types::{
    Block, Body, Certificate, Checkpoint, ClusterId, Codec, Commitment, Digest, Envelope, Epoch, Equivocation, Header,
    Height, Leaf, LedgerEntry, LedgerId, Member, Membership, NodeId, Offset, OrgId, Origins, Outcome, PublicKey, Rules,
    Salt, Signature, Takeover, TopicId,
};

/// 2023-11-14T22:13:20Z.
pub const START_MS: u64 = 1_700_000_000_000;
pub const ORDERS: TopicId = TopicId([0xab; 16]);
pub const ORDERS_0: LedgerId = LedgerId::new(ORDERS, 0);

pub fn org(name: &str) -> OrgId {
    OrgId::new(name).unwrap()
}

/// Signs as a node. Node n's key comes from the seed in which every byte is n.
pub fn sign(node: NodeId, preimage: &[u8]) -> Signature {
    let key = Ed25519KeyPair::from_seed_unchecked(&[node.0 as u8; 32]).unwrap();
    Signature(key.sign(preimage).as_ref().try_into().unwrap())
}

/// The key that node n has after it has lost its first one.
pub fn renewed_key(node: NodeId) -> PublicKey {
    let key = Ed25519KeyPair::from_seed_unchecked(&[node.0 as u8 | 0x80; 32]).unwrap();
    PublicKey(key.public_key().as_ref().try_into().unwrap())
}

/// Signs with a node's first key, or with the one after it, whichever `key` is.
fn sign_with(node: NodeId, key: Option<PublicKey>, preimage: &[u8]) -> Signature {
    let renewed = key == Some(renewed_key(node));
    sign(if renewed { NodeId(node.0 | 0x80) } else { node }, preimage)
}

/// A node of an organisation, as a member of an epoch.
pub fn member(node: u32, name: &str) -> Member {
    let key = Ed25519KeyPair::from_seed_unchecked(&[node as u8; 32]).unwrap();
    let key = PublicKey(key.public_key().as_ref().try_into().unwrap());
    Member { node: NodeId(node), org: org(name), key }
}

/// Builds a genesis whose node n belongs to the n-th of `orgs`, counted from 1. All nodes sequence the system ledger.
pub fn genesis(orgs: &[&str]) -> Genesis {
    // Every test needs a genesis before it can open a ledger, so the sizes do not change under an open one.
    crate::tuning::shrink();
    let key = |number: u32| {
        let key = Ed25519KeyPair::from_seed_unchecked(&[number as u8; 32]).unwrap();
        PublicKey(key.public_key().as_ref().try_into().unwrap())
    };
    let mut names = orgs.to_vec();
    names.sort_unstable();
    names.dedup();
    let organisations = names.iter().map(|name| OrgEntry {
        id: org(name),
        ca_certificate: Bytes::from_static(b"not used here"),
        root_key: PublicKey([9; 32]),
    });
    let nodes = (1..).zip(orgs).map(|(number, name)| NodeEntry {
        id: NodeId(number),
        org: org(name),
        key: key(number),
        peer_address: format!("127.0.0.1:{number}"),
        connector_address: None,
    });
    Genesis {
        name: "test".into(),
        created_ms: START_MS,
        organisations: organisations.collect(),
        nodes: nodes.collect(),
        system_replicas: (1..=orgs.len() as u32).map(NodeId).collect(),
        approval_percent: 50,
        rules: Rules::FIRST,
    }
}

/// acme and globex trade, initech and umbrella witness.
pub fn four() -> Genesis {
    genesis(&["acme", "globex", "initech", "umbrella"])
}

/// Returns the genesis of `four` with rules 0.2 from the start, as in the receipts' test vectors.
pub fn four_upgraded() -> Genesis {
    Genesis { rules: Rules::SECOND, ..four() }
}

/// The root key that goes by this name. Its seed is the name, padded with zeros.
pub fn root(name: &str) -> PublicKey {
    PublicKey(root_pair(name).public_key().as_ref().try_into().unwrap())
}

/// Signs with the root key that goes by this name.
pub fn sign_as_root(name: &str, preimage: &[u8]) -> Signature {
    Signature(root_pair(name).sign(preimage).as_ref().try_into().unwrap())
}

fn root_pair(name: &str) -> Ed25519KeyPair {
    let mut seed = [0; 32];
    seed[..name.len()].copy_from_slice(name.as_bytes());
    Ed25519KeyPair::from_seed_unchecked(&seed).unwrap()
}

/// Returns the genesis of `four` with rules 0.3, and with roots that can sign. Nodes 11 and 12 also belong to acme.
pub fn rooted() -> Genesis {
    let mut genesis = four();
    genesis.organisations.iter_mut().for_each(|org| org.root_key = root(org.id.as_str()));
    for Member { node, key, .. } in [member(11, "acme"), member(12, "acme")] {
        genesis.nodes.push(NodeEntry {
            id: node,
            key,
            peer_address: format!("127.0.0.1:{node}"),
            ..genesis.nodes[0].clone()
        });
    }
    Genesis { name: "roots".into(), rules: "0.3".parse().unwrap(), ..genesis }
}

/// A first change, which gives an organisation these nodes and this root. Each signer is an organisation and the name
/// of a root.
pub fn change(genesis: &Genesis, nodes: &[Member], root_key: PublicKey, signers: &[(&str, &str)]) -> NetworkChange {
    let entry = |Member { node, org, key }: Member| NodeEntry { id: node, org, key, ..genesis.nodes[0].clone() };
    let its = OrgEntry { id: nodes[0].org.clone(), root_key, ..genesis.organisations[0].clone() };
    let mut change =
        genesis.roster().change_to(OrganisationNodes { org: its, nodes: nodes.iter().cloned().map(entry).collect() });
    let digest = genesis.roster().to_sign(&change).0;
    let sign = |root| Signature(root_pair(root).sign(&digest).as_ref().try_into().unwrap());
    change.consents = signers.iter().map(|(name, root)| (org(name), sign(root))).collect();
    change.consents.sort_by(|left, right| left.0.cmp(&right.0));
    change
}

/// A countersignature, a second after the checkpoint.
pub fn countersign(checkpoint: &Checkpoint, witness: &Member) -> Countersignature {
    Countersignature::new(checkpoint, witness, checkpoint.time_ms / 1000 + 1, |message| sign(witness.node, message))
}

/// One ledger's blocks, executed by its real state machine.
pub struct Chain {
    pub genesis: Genesis,
    pub ledger: LedgerId,
    pub cluster: ClusterId,
    pub membership: Membership,
    pub blocks: Vec<Block>,
    pub leaves: Vec<Leaf>,
    pub certificates: Vec<Certificate>,
    state_machine: StateMachine,
    origins: Origins,
    tree: Frontier,
    numbers: BTreeMap<NodeId, u64>,
}

impl Chain {
    pub fn system(genesis: &Genesis) -> Self {
        Chain::begin(genesis, LedgerId::SYSTEM, genesis.system_body(), genesis.system_membership())
    }

    pub fn partition(genesis: &Genesis, system: &Chain, ledger: LedgerId) -> Self {
        let mut state = None;
        SystemState::replay(&mut state, &system.leaves);
        let state = state.unwrap();
        Chain::begin(genesis, ledger, state.first_body(ledger).unwrap(), state.membership(ledger).unwrap())
    }

    fn begin(genesis: &Genesis, ledger: LedgerId, body: Body, membership: Membership) -> Self {
        let cluster = ClusterId::new(genesis.network_id(), ledger, Body::digest(&body.to_bytes()));
        let ordered_by =
            Cluster { network: genesis.network_id(), id: cluster, membership: Arc::new(membership.clone()) };
        let mut chain = Chain {
            genesis: genesis.clone(),
            ledger,
            cluster,
            membership,
            blocks: Vec::new(),
            leaves: Vec::new(),
            certificates: Vec::new(),
            state_machine: StateMachine::begin(ordered_by, ledger, body.config.clone().unwrap()).unwrap(),
            origins: Origins::default(),
            tree: Frontier::default(),
            numbers: BTreeMap::new(),
        };
        chain.execute_body(body);
        chain
    }

    /// Executes one envelope per group, and returns the outcomes.
    pub fn execute(&mut self, time_ms: u64, groups: Vec<(u32, Vec<LedgerEntry>)>) -> Vec<Outcome> {
        let origins = self.state_machine.origins();
        let envelopes = groups.into_iter().map(|(node, mut entries)| {
            let node = NodeId(node);
            entries.iter_mut().for_each(|entry| self.sign_request(node, entry));
            let number = self.numbers.entry(node).or_default();
            *number += 1;
            let key = origins.get(&node).copied();
            Envelope::new(self.cluster, node, 0, *number - 1, entries, |preimage| sign_with(node, key, preimage))
        });
        let body = Body { proposed_time_ms: time_ms, checkpoint: true, config: None, envelopes: envelopes.collect() };
        self.execute_body(body)
    }

    /// Executes the first envelope of a node, which `forger` has signed.
    pub fn execute_forged(&mut self, node: u32, forger: u32, entry: LedgerEntry) -> Vec<Outcome> {
        let envelope =
            Envelope::new(self.cluster, NodeId(node), 0, 0, vec![entry], |bytes| sign(NodeId(forger), bytes));
        self.execute_body(Body {
            proposed_time_ms: START_MS,
            checkpoint: true,
            config: None,
            envelopes: vec![envelope],
        })
    }

    /// Gives a `Retrieve` the receiver's signed request, where the rules demand one.
    fn sign_request(&self, connector: NodeId, entry: &mut LedgerEntry) {
        let LedgerEntry::Retrieve(Retrieve { receiver, first, last, request: Request::Digest(_) }) = entry.clone()
        else {
            return;
        };
        if self.state_machine.terms().rules(self.genesis.rules) == Rules::FIRST {
            return;
        }
        let signer = self.genesis.nodes.iter().find(|node| node.org == receiver).unwrap().id;
        let network = self.genesis.network_id();
        let ledger = self.ledger;
        let time_ms = START_MS;
        let request =
            PullRequest { network, ledger, receiver, signer, connector, first, last, time_ms, nonce: [4; 16] };
        *entry = LedgerEntry::Retrieve(Retrieve::requested(first, last, &request.sign(|bytes| sign(signer, bytes))));
    }

    fn execute_body(&mut self, body: Body) -> Vec<Outcome> {
        let height = self.blocks.len() as Height + 1;
        let before = self.blocks.last().map(|block| block.header.clone());
        let time_ms = body.proposed_time_ms.max(before.as_ref().map_or(0, |header| header.time_ms));
        let mut next_offset = before.as_ref().map_or(0, |header| header.next_offset);
        let mut leaves = Vec::new();
        if let Some(config) = &body.config {
            let entry = LedgerEntry::Config(config.clone());
            leaves.push(Leaf { height, time_ms, origin: None, entry, outcome: Outcome::Recorded });
        }
        self.state_machine.begin_block(time_ms);
        for envelope in &body.envelopes {
            assert!(self.origins.advance(&envelope.header));
            for (place, entry) in (0..).zip(&envelope.entries) {
                let call = Call { origin: envelope.header.origin, height, time_ms, next_offset };
                let (outcome, _) = self.state_machine.execute(&call, entry);
                if let Outcome::Appended { .. } = outcome {
                    next_offset += i64::from(entry.offset_count());
                }
                let origin = Some((envelope.header, place));
                leaves.push(Leaf { height, time_ms, origin, entry: entry.clone(), outcome });
            }
        }
        self.state_machine.end_block(height, time_ms);
        leaves.iter().for_each(|leaf| self.tree.push(leaf.hash()));
        let encoded = body.to_bytes();
        let header = Header {
            ledger: self.ledger,
            height,
            previous: before.map_or(Digest::ZERO, |header| header.hash()),
            body: Body::digest(&encoded),
            time_ms,
            next_offset,
            tree_size: self.tree.size(),
            tree_root: self.tree.root(),
        };
        let outcomes: Vec<_> = leaves.iter().map(|leaf| leaf.outcome).collect();
        self.blocks.push(Block { header, body: encoded, outcomes: outcomes.clone() });
        self.leaves.extend(leaves);
        outcomes
    }

    /// The replicas with these indices sign the last block, and the certificate is kept.
    pub fn certify(&mut self, signers: &[u8]) -> Certificate {
        let header = &self.blocks.last().unwrap().header;
        let checkpoint = Checkpoint {
            network: self.genesis.network_id(),
            ledger: self.ledger,
            cluster: self.cluster,
            epoch: self.state_machine.terms().at(header.height).membership.epoch,
            height: header.height,
            head: header.hash(),
            time_ms: header.time_ms,
            tree_size: header.tree_size,
            tree_root: header.tree_root,
            state_root: self.state_machine.state_root(&self.origins),
        };
        let certificate = self.signed(checkpoint, signers);
        self.certificates.push(certificate.clone());
        certificate
    }

    /// These nodes vote for these members of the next epoch, in one block.
    pub fn vote(&mut self, time_ms: u64, voters: &[u32], members: &[Member]) -> Vec<Outcome> {
        let epoch = self.state_machine.terms().current().membership.epoch + 1;
        let wanted = Membership { epoch, members: members.to_vec() };
        self.execute(
            time_ms,
            voters.iter().map(|node| (*node, vec![LedgerEntry::Reconfigure(wanted.clone().into())])).collect(),
        )
    }

    /// The step to acme's node 11 after the last block, which the root of this name has signed.
    pub fn takeover(&self, root_name: &str, change: impl FnOnce(&mut Takeover)) -> LedgerEntry {
        let mut takeover = Takeover {
            cluster: self.cluster,
            epoch: self.state_machine.terms().current().membership.epoch + 1,
            successor: member(11, "acme"),
            certified: self.certificates.last().unwrap().checkpoint.height,
            last: self.blocks.last().unwrap().header.clone(),
            without: vec![org("initech")],
            skipped: waybill_types::takeover::GAP,
            set_back_to_ms: None,
            root: root(root_name),
            signature: Signature([0; 64]),
            consents: Vec::new(),
        };
        change(&mut takeover);
        takeover.signature = Signature(root_pair(root_name).sign(&takeover.signed().0).as_ref().try_into().unwrap());
        LedgerEntry::TakeOver(Box::new(takeover))
    }

    pub fn signed(&self, checkpoint: Checkpoint, signers: &[u8]) -> Certificate {
        let text = checkpoint.text();
        let terms = self.state_machine.terms();
        let members = &terms.of(checkpoint.epoch).unwrap_or(terms.current()).membership.members;
        let signed = |index: &u8| {
            let member = &members[usize::from(*index)];
            (*index, sign_with(member.node, Some(member.key), text.as_bytes()))
        };
        let signatures = signers.iter().map(signed).collect();
        Certificate { checkpoint, signatures }
    }
}

impl LedgerSource for Chain {
    fn ledger(&self) -> LedgerId {
        self.ledger
    }
    fn signed_leaf(&self, index: u64) -> Result<Option<SignedLeaf>, SourceError> {
        let Some(leaf) = self.leaves.get(index as usize).cloned() else { return Ok(None) };
        let body = Body::from_bytes(&self.blocks[leaf.height as usize - 1].body).unwrap();
        let signed = leaf.origin.map(|(header, place)| {
            let envelope = body.envelopes.iter().find(|envelope| envelope.header == header).unwrap();
            (envelope.signature, envelope.path(place as usize))
        });
        Ok(Some(SignedLeaf { leaf, signed }))
    }
    fn inclusion(&self, index: u64, tree_size: u64) -> Result<Option<Vec<Digest>>, SourceError> {
        let hashes: Vec<_> = self.leaves.iter().take(tree_size as usize).map(Leaf::hash).collect();
        Ok(Some(merkle::path(&hashes, index as usize)))
    }
    fn certificate_covering(&self, index: u64) -> Result<Option<Certificate>, SourceError> {
        Ok(self.certificates.iter().find(|certificate| certificate.checkpoint.tree_size > index).cloned())
    }
    fn leaf_of_epoch(&self, epoch: Epoch) -> Result<Option<u64>, SourceError> {
        let begins = |leaf: &Leaf| Term::begun_by(leaf).is_some_and(|term| term.membership.epoch == epoch);
        Ok(self.leaves.iter().position(begins).map(|at| at as u64))
    }
}

impl SystemSource for Chain {
    fn topic_created(&self, name: &str) -> Result<Option<u64>, SourceError> {
        let creates = |leaf: &Leaf| match &leaf.entry {
            LedgerEntry::System(SystemChange::CreateTopic(create)) => create.name == name,
            LedgerEntry::System(SystemChange::AddPartitions(add)) => add.topic.name == name,
            _ => false,
        };
        Ok(self.leaves.iter().rposition(|leaf| leaf.outcome == Outcome::Recorded && creates(leaf)).map(|at| at as u64))
    }
    fn keyring(&self) -> crate::keyring::Keyring {
        let mut keyring =
            self.state_machine.config().founding.as_ref().map(crate::keyring::Keyring::new).unwrap_or_default();
        for leaf in self.leaves.iter().filter(|leaf| leaf.outcome == Outcome::Recorded) {
            if let LedgerEntry::System(SystemChange::ChangeNetwork(change)) = &leaf.entry {
                keyring.learn(change);
            }
        }
        keyring
    }
    fn rules(&self) -> Rules {
        self.state_machine.rules()
    }
    fn card_at(&self, org: &OrgId, time_ms: u64) -> Option<SignedCard> {
        let mut state = None;
        SystemState::replay(&mut state, &self.leaves);
        state?.card_at(org, time_ms).cloned()
    }
}

impl Deliveries for Chain {
    fn deliveries(&self, offset: Offset) -> Result<Vec<(Level, OrgId, u64)>, SourceError> {
        let mut found = BTreeMap::new();
        let mut sender = None;
        for (index, leaf) in (0..).zip(&self.leaves) {
            let Some((header, _)) = &leaf.origin else { continue };
            let actor = self.state_machine.org_of(header.origin).unwrap().clone();
            let by_sender = sender.as_ref() == Some(&actor);
            let event = match (&leaf.entry, leaf.outcome) {
                (LedgerEntry::Send(send), Outcome::Appended { base_offset }) => {
                    let covers = (base_offset..base_offset + i64::from(send.record_count)).contains(&offset);
                    covers.then(|| {
                        sender = Some(actor.clone());
                        (Level::Sent, actor)
                    })
                }
                (_, Outcome::Rejected(_)) => None,
                (LedgerEntry::Retrieve(retrieve), _) => ((retrieve.first..=retrieve.last).contains(&offset)
                    && by_sender)
                    .then(|| (Level::Retrieved, retrieve.receiver.clone())),
                (LedgerEntry::Receive(receive), _) => {
                    (receive.first..=receive.last).contains(&offset).then_some((Level::Received, actor))
                }
                (LedgerEntry::Commit(commit), _) => (commit.offset > offset).then_some((Level::Committed, actor)),
                (LedgerEntry::Refuse(refuse), _) => {
                    (refuse.offset == offset && by_sender).then(|| (Level::Refused, refuse.to.clone()))
                }
                (LedgerEntry::Erase(erase), _) => {
                    (erase.first..=erase.last).contains(&offset).then_some((Level::Erased, actor))
                }
                (LedgerEntry::Destroy(destroy), _) => {
                    let level = if destroy.kept.is_some() { Level::Kept } else { Level::Destroyed };
                    (destroy.first..=destroy.last).contains(&offset).then_some((level, actor))
                }
                _ => None,
            };
            if let Some(event) = event {
                found.entry(event).or_insert(index);
            }
        }
        Ok(found.into_iter().map(|((level, org), index)| (level, org, index)).collect())
    }

    /// Returns the batches as they were sent, because this fixture does not support rewrites.
    fn batches(&self, offsets: RangeInclusive<Offset>, _: BatchesRoot) -> Result<Vec<ReceivedBatch>, SourceError> {
        let batch = |leaf: &Leaf| {
            let (LedgerEntry::Send(send), Outcome::Appended { base_offset }) = (&leaf.entry, leaf.outcome) else {
                return None;
            };
            let sender = self.state_machine.org_of(leaf.origin?.0.origin)?.clone();
            let last = base_offset + i64::from(send.record_count) - 1;
            Some(ReceivedBatch { sender, first: base_offset, last, commitment: send.commitment })
        };
        Ok(self.leaves.iter().filter_map(batch).filter(|batch| offsets.contains(&batch.first)).collect())
    }
}

/// A global ledger with all that is certified of these chains, the system ledger's first.
pub fn anchored(archive: Archive, chains: &[&Chain]) -> GlobalLedger {
    let global = GlobalLedger::open(archive, Arc::new(chains[0].genesis.clone())).unwrap();
    for chain in chains {
        for certificate in chain.certificates.iter().cloned() {
            let ledger = chain.ledger;
            let height = certificate.checkpoint.height;
            let blocks = chain.blocks[global.height(ledger) as usize..height as usize].to_vec();
            let answer = global.apply(&[], &Command::Anchor(Anchor { ledger, blocks, certificate }).to_bytes());
            assert_eq!(Answer::from_bytes(&answer.unwrap()), Ok(Answer::Anchored(height)));
        }
    }
    global
}

pub fn create_orders(replicas: &[u32]) -> LedgerEntry {
    create_topic("orders", ORDERS, replicas)
}

pub fn create_topic(name: &str, id: TopicId, replicas: &[u32]) -> LedgerEntry {
    LedgerEntry::System(SystemChange::CreateTopic(CreateTopic {
        name: name.into(),
        id,
        partitions: vec![replicas.iter().copied().map(NodeId).collect(); 2],
        readers: vec![org("globex")],
        writers: vec![],
        settings: vec![],
        beginnings: Vec::new(),
    }))
}

/// One more partition for `orders`, as far as this chain of the system ledger has come.
pub fn enlarge_orders(system: &Chain, replicas: &[u32]) -> LedgerEntry {
    let mut state = None;
    SystemState::replay(&mut state, &system.leaves);
    let topic = state.as_ref().and_then(|state| state.topic(ORDERS)).unwrap();
    let placement = replicas.iter().copied().map(NodeId).collect();
    LedgerEntry::System(SystemChange::AddPartitions(topic.with_added_partitions([placement], Vec::new())))
}

pub fn send(node: u32, records: u32) -> LedgerEntry {
    LedgerEntry::Send(SendEntry {
        connector: NodeId(node),
        commitment: Commitment::new(&[b"payload"], &Salt([7; 32])),
        size_bytes: 100 * records,
        record_count: records,
        attributes: 0,
        base_timestamp_ms: START_MS as i64,
        max_timestamp_ms: START_MS as i64,
        producer: None,
        declaration: None,
        piece: None,
    })
}

/// One record, with timestamps that are valid at any time of a ledger.
pub fn send_in_txn(node: u32, id: i64, number: u64, base_sequence: i32) -> LedgerEntry {
    let LedgerEntry::Send(plain) = send(node, 1) else { unreachable!("it is a batch") };
    let producer = Some(Producer { id, epoch: 0, base_sequence, txn_number: Some(number) });
    LedgerEntry::Send(SendEntry {
        attributes: SendEntry::TRANSACTIONAL,
        base_timestamp_ms: 0,
        max_timestamp_ms: 0,
        producer,
        ..plain
    })
}

pub fn marker(producer_id: i64, number: u64, ending: TxnOutcome) -> LedgerEntry {
    LedgerEntry::Marker(Marker { producer_id, producer_epoch: 0, number, ending })
}

pub fn expired(sender: &str, producer_id: i64, number: u64) -> LedgerEntry {
    LedgerEntry::Expired(TxnId { org: org(sender), producer_id, number })
}

pub fn retrieve(receiver: &str, first: Offset, last: Offset) -> LedgerEntry {
    LedgerEntry::Retrieve(Retrieve { receiver: org(receiver), first, last, request: Request::Digest(Digest([1; 32])) })
}

pub fn receive(first: Offset, last: Offset) -> LedgerEntry {
    LedgerEntry::Receive(Receive { first, last, salts: Digest([2; 32]), batches: None })
}

pub fn commit(offset: Offset) -> LedgerEntry {
    LedgerEntry::Commit(Commit { group: Digest([3; 32]), offset })
}

pub fn advance(log_start: Offset) -> LedgerEntry {
    LedgerEntry::Advance(Advance { log_start })
}

pub fn refuse(to: &str, offset: Offset) -> LedgerEntry {
    LedgerEntry::Refuse(Refuse { to: org(to), offset, reason: 1 })
}

/// Continues the standard story: acme erases offsets 0 to 5 and destroys its copies, while globex keeps its own.
pub fn erased(genesis: &Genesis) -> (Chain, Chain) {
    let (system, mut orders) = story(genesis);
    let first = 0;
    let last = 5;
    let erase = LedgerEntry::Erase(Erase { first, last, reason: "request 2041".into(), records_only: false });
    let destroy = |kept| LedgerEntry::Destroy(Destroy { first, last, kept });
    orders.execute(START_MS + 5_000, vec![(1, vec![erase])]);
    let answers = vec![(1, vec![destroy(None)]), (2, vec![destroy(Some("a court wants them".into()))])];
    assert_eq!(orders.execute(START_MS + 6_000, answers), [Outcome::Recorded; 2]);
    orders.certify(&[1, 2, 3]);
    (system, orders)
}

/// Proof that the replica with this index has prepared two contents for sequence 2 of the chain.
pub fn equivocation(chain: &Chain, replica: u8) -> LedgerEntry {
    let node = chain.membership.members[usize::from(replica)].node;
    let scope = Scope { network: chain.genesis.network_id(), cluster: chain.cluster, epoch: chain.membership.epoch };
    let vote = |byte| {
        let digest = Digest([byte; 32]);
        (digest, sign(node, &preimage(Kind::Prepare, scope, 0, 2, &digest)))
    };
    let epoch = chain.membership.epoch;
    let first = vote(1);
    let second = vote(2);
    let proof = Equivocation { epoch, replica, kind: Kind::Prepare, view: 0, sequence: 2, first, second };
    LedgerEntry::Equivocation(Box::new(proof))
}

/// The standard story: acme creates `orders`, sends three batches, globex takes and commits, initech is refused.
pub fn story(genesis: &Genesis) -> (Chain, Chain) {
    story_of(genesis, create_orders(&[1, 2, 3, 4]))
}

fn story_of(genesis: &Genesis, create: LedgerEntry) -> (Chain, Chain) {
    let mut system = Chain::system(genesis);
    system.certify(&[0, 1, 2]);
    assert_eq!(system.execute(START_MS + 1_000, vec![(1, vec![create])]), [Outcome::Recorded]);
    system.certify(&[0, 1, 2]);
    let mut orders = Chain::partition(genesis, &system, ORDERS_0);
    orders.certify(&[0, 1, 2]);
    orders.execute(START_MS + 2_000, vec![(1, vec![send(1, 5), send(1, 1), send(1, 10)])]);
    orders.certify(&[0, 2, 3]);
    orders.execute(START_MS + 3_000, vec![(1, vec![retrieve("globex", 0, 5)]), (2, vec![receive(0, 5)])]);
    orders.execute(START_MS + 4_000, vec![(2, vec![commit(6)]), (1, vec![refuse("initech", 5)])]);
    orders.certify(&[1, 2, 3]);
    (system, orders)
}

/// The system ledger, certified by a quorum, and the new partition of `orders` with node 1 as its only replica.
pub fn ordered_by_acme(genesis: &Genesis) -> (Chain, Chain) {
    let mut system = Chain::system(genesis);
    system.execute(START_MS, vec![(1, vec![create_orders(&[1])])]);
    system.certify(&[0, 1, 2][..genesis.system_membership().quorum()]);
    let orders = Chain::partition(genesis, &system, ORDERS_0);
    (system, orders)
}

/// Continues the standard story: a newcomer's replica of `orders` replaces umbrella's at block 5, and the trade goes
/// on.
pub fn handed_over(genesis: &Genesis) -> (Chain, Chain) {
    hand_over(story(genesis))
}

/// Returns the story of `handed_over` for a parties-only topic.
pub fn among_parties(genesis: &Genesis) -> (Chain, Chain) {
    let mut create = create_orders(&[1, 2, 3, 4]);
    if let LedgerEntry::System(SystemChange::CreateTopic(create)) = &mut create {
        create.settings.push(("waybill.visibility".into(), "parties".into()));
    }
    hand_over(story_of(genesis, create))
}

fn hand_over((system, mut orders): (Chain, Chain)) -> (Chain, Chain) {
    let mut members = orders.membership.members.clone();
    members[3] = member(5, "newcomer");
    let recorded = Outcome::Recorded;
    assert_eq!(orders.vote(START_MS + 5_000, &[1, 2, 3], &members), [recorded, recorded, Outcome::Reconfigured]);
    orders.certify(&[0, 1, 2]);
    orders.execute(START_MS + 6_000, vec![(1, vec![send(1, 4)]), (2, vec![receive(6, 15)])]);
    orders.certify(&[1, 2, 3]);
    (system, orders)
}
