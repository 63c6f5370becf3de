//! These tests build the vectors of `docs/reference/receipt-format.md`, and check the verdict on each.
//!
//! With `WAYBILL_RECEIPT_RECORD=1`, vectors that are missing from `compat-tests/receipt/vectors` are written there.
//! Recorded vectors are never changed, because a receipt must verify for ever.

use super::bundles::{eventful, told};
use super::*;
use crate::receipt::bundle::{Certified, Claim, Extract, FrameWriter, Head, Section};
use std::path::Path;
use strum::VariantArray;
use waybill_ledger::evidence::path::shared_path;
use waybill_ledger::fixture::{four_upgraded, handed_over, member, sign};
use waybill_ledger::partition::SignedLeaf;
use waybill_types::entry::Retrieve;
use waybill_types::request::{PullRequest, Request};
use waybill_types::{Certificate, Digest, Envelope, Leaf, LedgerEntry, Membership, NodeId, merkle};

/// Leaves under one certificate, as a forger who has every key can change them.
#[derive(Clone)]
pub(super) struct Part {
    pub certificate: Certificate,
    pub membership: Membership,
    pub leaves: Vec<(u64, SignedLeaf)>,
    pub tree: Vec<Digest>,
}

impl Part {
    pub fn new(chain: &Chain, indices: &[u64], membership: Membership) -> Self {
        let certificate = chain.certificate_covering(*indices.last().unwrap()).unwrap().unwrap();
        let tree = chain.leaves[..certificate.checkpoint.tree_size as usize].iter().map(Leaf::hash).collect();
        let leaves = indices.iter().map(|index| (*index, chain.signed_leaf(*index).unwrap().unwrap())).collect();
        Part { certificate, membership, leaves, tree }
    }

    /// A node signs the entry of one of the leaves anew, in an envelope of `count`.
    pub fn reissue(&mut self, which: usize, node: u32, count: usize, change: impl FnOnce(&mut LedgerEntry)) {
        let SignedLeaf { leaf, signed } = &mut self.leaves[which].1;
        let node = NodeId(node);
        change(&mut leaf.entry);
        let cluster = self.certificate.checkpoint.cluster;
        let all = vec![leaf.entry.clone(); count];
        let envelope = Envelope::new(cluster, node, 1, which as u64, all, |bytes| sign(node, bytes));
        leaf.origin = Some((envelope.header, 0));
        *signed = Some((envelope.signature, envelope.path(0)));
    }

    /// These replicas sign a tree with the leaves as they are now.
    pub fn certify(&mut self, signers: &[u8]) {
        self.leaves.iter().for_each(|(index, signed)| self.tree[*index as usize] = signed.leaf.hash());
        let Certificate { checkpoint, signatures } = &mut self.certificate;
        checkpoint.tree_size = self.tree.len() as u64;
        checkpoint.tree_root = merkle::root(&self.tree);
        checkpoint.epoch = self.membership.epoch;
        let signed = |index: u8| sign(self.membership.members[usize::from(index)].node, checkpoint.text().as_bytes());
        *signatures = signers.iter().map(|index| (*index, signed(*index))).collect();
    }

    pub fn proof(&self, which: usize) -> Proof {
        let (index, SignedLeaf { leaf, signed }) = self.leaves[which].clone();
        let (signature, branch) = signed.unwrap();
        Proof { leaf: leaf.to_bytes(), signature, branch, index, path: merkle::path(&self.tree, index as usize) }
    }

    pub fn note(&self) -> Note {
        Note::new(&self.certificate, &self.membership).unwrap()
    }

    pub fn indices(&self) -> Vec<u64> {
        self.leaves.iter().map(|(index, _)| *index).collect()
    }

    pub fn certified(&self) -> Certified {
        let extracts = self.leaves.iter().map(|(index, leaf)| Extract::of_leaf(*index, leaf.clone()).unwrap());
        let subtrees = shared_path(&self.indices(), self.tree.len() as u64).into_iter();
        let path = subtrees.map(|subtree| merkle::root(&self.tree[subtree.start as usize..subtree.end as usize]));
        Certified::new(self.certificate.clone(), extracts.collect(), path.collect())
    }
}

/// A receipt before it has a format.
#[derive(Clone)]
pub(super) struct Draft {
    pub genesis: Genesis,
    pub offset: Offset,
    pub system_steps: Vec<Part>,
    pub created: Part,
    pub steps: Vec<Part>,
    /// Sent, retrieved, received and committed.
    pub evidence: Part,
    /// The organisation that each is about.
    pub names: [&'static str; 4],
    pub changes: Vec<NetworkChange>,
    pub countersignatures: Vec<Countersignature>,
    pub cards: Vec<SignedCard>,
    pub inclusions: Vec<Inclusion>,
}

impl Draft {
    /// Of a delivery in the partition's second epoch.
    pub fn new(genesis: Genesis) -> Self {
        let (system, mut orders) = handed_over(&genesis);
        let delivery =
            [(1, send(1, 2)), (1, retrieve("globex", 20, 20)), (2, receive(20, 21)), (2, fixture::commit(22))];
        let first = orders.leaves.len() as u64;
        for (second, (node, entry)) in (7..).zip(delivery) {
            orders.execute(START_MS + 1000 * second, vec![(node, vec![entry])]);
        }
        orders.certify(&[1, 2, 3]);
        let step = Part::new(&orders, &[orders.leaf_of_epoch(2).unwrap().unwrap()], orders.membership.clone());
        let replicas = waybill_ledger::epochs::decided(&step.leaves[0].1.leaf).unwrap().membership.clone();
        let evidence = Part::new(&orders, &Vec::from_iter(first..first + 4), replicas);
        let created = Part::new(&system, &[1], system.membership.clone());
        Draft::of(genesis, 20, created, step, evidence)
    }

    pub fn of(genesis: Genesis, offset: Offset, created: Part, step: Part, evidence: Part) -> Self {
        let names = ["acme", "globex", "globex", "globex"];
        let changes = Vec::new();
        let countersignatures = Vec::new();
        let system_steps = Vec::new();
        let steps = vec![step];
        let cards = Vec::new();
        let inclusions = Vec::new();
        Draft {
            genesis,
            offset,
            system_steps,
            created,
            steps,
            evidence,
            names,
            changes,
            countersignatures,
            cards,
            inclusions,
        }
    }

    pub fn text(&self) -> String {
        let evidence = self.names.into_iter().enumerate().map(|(which, name)| Evidence {
            level: Level::VARIANTS[which],
            org: org(name),
            proof: self.evidence.proof(which),
        });
        let steps = |parts: &[Part]| {
            (2..).zip(parts).map(|(epoch, step)| Step { epoch, proof: step.proof(0), note: step.note() }).collect()
        };
        let receipt = Receipt {
            network_name: self.genesis.name.clone(),
            network: self.genesis.network_id(),
            topic: "orders".into(),
            topic_id: fixture::ORDERS,
            partition: 0,
            offset: self.offset,
            owner: org("acme"),
            changes: self.changes.clone(),
            cards: self.cards.clone(),
            inclusions: self.inclusions.clone(),
            countersignatures: self.countersignatures.clone(),
            system_steps: steps(&self.system_steps),
            created: self.created.proof(0),
            system_note: self.created.note(),
            partition_steps: steps(&self.steps),
            evidence: evidence.collect(),
            partition_note: self.evidence.note(),
        };
        receipt.to_text()
    }

    pub fn bundle(&self) -> Vec<u8> {
        let changes = self.changes.clone();
        let countersignatures = self.countersignatures.clone();
        let cards = self.cards.clone();
        let inclusions = self.inclusions.clone();
        let steps = self.system_steps.iter().map(Part::certified).collect();
        let head =
            Head { network: self.genesis.network_id(), steps, created: self.created.certified(), changes, cards };
        let claims = vec![Claim { first: self.offset, last: self.offset, leaves: self.evidence.indices() }];
        let steps = self.steps.iter().map(Part::certified).collect();
        let mut frames = FrameWriter::new();
        frames.push(&head.to_bytes());
        frames.push(
            &Section {
                partition: 0,
                steps,
                evidence: self.evidence.certified(),
                claims,
                countersignatures,
                inclusions,
            }
            .to_bytes(),
        );
        frames.finish()
    }

    /// Checks both formats of a changed copy against this draft's genesis.
    pub fn check(&self, name: &str, change: impl FnOnce(&mut Draft)) {
        let mut changed = self.clone();
        change(&mut changed);
        check(&self.genesis, &format!("{name}.v1"), changed.text().as_bytes());
        check(&self.genesis, &format!("{name}.v2"), &changed.bundle());
    }
}

/// A vector's name starts with its verdict.
pub(super) fn check(genesis: &Genesis, name: &str, file: &[u8]) {
    let error = told(file, genesis).err();
    assert_eq!(name.split('.').next(), Some(error.as_ref().map_or("valid", VerifyError::code)), "{name}: {error:?}");
    record(&genesis.name, name, file, |path| genesis.save(path).unwrap());
}

pub(super) fn record(network: &str, name: &str, file: &[u8], save_genesis: impl FnOnce(&Path)) {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../compat-tests/receipt/vectors").join(network);
    let path = folder.join(format!("{name}.receipt"));
    if std::env::var_os("WAYBILL_RECEIPT_RECORD").is_some() && !path.exists() {
        std::fs::create_dir_all(&folder).unwrap();
        save_genesis(&folder.join("genesis.json"));
        std::fs::write(&path, file).unwrap();
    }
    assert!(path.exists(), "{name} is not recorded: run this test with WAYBILL_RECEIPT_RECORD=1");
}

#[test]
fn each_forgery_is_rejected_for_its_own_reason_in_both_formats() {
    let good = Draft::new(four_upgraded());
    good.check("valid.second-epoch", |_| {});
    good.check("signature.wrong-signature", |draft| {
        let SignedLeaf { leaf, signed } = &mut draft.evidence.leaves[2].1;
        signed.as_mut().unwrap().0 = sign(NodeId(1), &leaf.origin.unwrap().0.preimage());
    });
    good.check("cosignature.wrong-signature", |draft| draft.evidence.certificate.signatures[2].1.0[40] ^= 1);
    good.check("tree.wrong-tree", |draft| draft.evidence.tree[0] = Digest::ZERO);
    good.check("tree.replaced-leaf", |draft| draft.evidence.reissue(0, 1, 1, |sent| *sent = send(1, 3)));
    good.check("epoch.cut-chain", |draft| draft.steps.clear());
    good.check("epoch.old-epoch", |draft| {
        draft.evidence.membership = draft.steps[0].membership.clone();
        draft.evidence.certify(&[1, 2, 3]);
    });
    good.check("network.another-network", |draft| *draft = Draft::new(Genesis { created_ms: 1, ..four_upgraded() }));
    good.check("quorum.too-few-signers", |draft| draft.evidence.certify(&[0, 1]));
    good.check("signer.one-organisation-twice", |draft| draft.evidence.certify(&[0, 1, 1]));
    good.check("statement.another-offset", |draft| draft.offset += 1);
    check(&good.genesis, "malformed.cut-short.v2", good.bundle().split_last_chunk::<12>().unwrap().0);

    // Even with all replicas on its side, a sender cannot speak for a receiver.
    let lie = |draft: &mut Draft, node, change: fn(&mut Retrieve)| {
        draft.evidence.reissue(1, node, 1, |entry| {
            let LedgerEntry::Retrieve(retrieve) = entry else { unreachable!() };
            change(retrieve);
        });
        draft.evidence.certify(&[0, 1, 2]);
    };
    good.check("request.more-than-was-asked", |draft| lie(draft, 1, |retrieve| retrieve.last += 1));
    good.check("request.signed-by-the-sender", |draft| {
        lie(draft, 1, |retrieve| {
            let signed = retrieve.signed_request(four_upgraded().network_id(), fixture::ORDERS_0, NodeId(1));
            let own = PullRequest { signer: NodeId(1), ..signed.unwrap().request };
            *retrieve = Retrieve::requested(20, 20, &own.sign(|bytes| sign(NodeId(1), bytes)));
        })
    });
    good.check("request.wrong-signature", |draft| {
        lie(draft, 1, |retrieve| {
            let Request::Signed(request) = &mut retrieve.request else { unreachable!() };
            request.time_ms += 1;
        })
    });
    good.check("statement.a-strangers-word", |draft| {
        lie(draft, 3, |retrieve| retrieve.request = Request::Digest(Digest::ZERO))
    });
}

#[test]
fn several_replicas_of_one_organisation_are_one_witness() {
    let good =
        Draft::new(Genesis { name: "shared-trust".into(), ..fixture::genesis(&["acme", "globex", "initech", "acme"]) });
    for (name, signers) in [("valid.two-organisations", [1, 2, 3]), ("organisations.one-organisation", [0, 1, 2])] {
        good.check(name, |Draft { steps, evidence, .. }| {
            evidence.membership.members =
                vec![member(1, "acme"), member(4, "acme"), member(6, "acme"), member(2, "globex")];
            steps[0].reissue(0, 1, 1, |vote| *vote = LedgerEntry::Reconfigure(evidence.membership.clone().into()));
            steps[0].certify(&[0, 1, 2]);
            evidence.certify(&signers);
        });
    }
}

#[test]
fn a_bundle_with_every_level_is_valid() {
    let global = eventful();
    check(global.genesis(), "valid.every-level.v2", &crate::receipt::content_fixture::bundle(&global, 0..=Offset::MAX));
}

/// The four leaves lie in different quarters of the tree, where they share the least, and none is alone in its
/// envelope.
#[test]
fn four_levels_among_a_million_entries_take_less_than_5_kb() {
    let mut draft = Draft::new(four_upgraded());
    let Draft { created, evidence, steps, .. } = &mut draft;
    evidence.membership = steps.remove(0).membership;
    for (which, (node, count)) in [(1, 256), (1, 4), (2, 4), (2, 4)].into_iter().enumerate() {
        evidence.leaves[which].0 = 1000 + ((which as u64) << 18);
        evidence.reissue(which, node, count, |_| {});
    }
    for (part, size) in [(created, 1000), (evidence, 1_000_000)] {
        part.tree.resize(size, Digest::ZERO);
        part.certify(&[0, 1, 2]);
    }
    let file = draft.bundle();
    assert!(file.len() < 5000, "{} bytes", file.len());
    let story = told(&file, &draft.genesis).unwrap().remove(0);
    assert_eq!((story.checkpoint.tree_size, story.events.len()), (1_000_000, 4));
    assert_eq!(story.events[1].requested_by(), Some(NodeId(2)));
    check(&draft.genesis, "valid.million.v2", &file);
}
