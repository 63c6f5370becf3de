//! This module holds a bundle's leaves of one ledger, with the certificate and signatures that prove them.

use crate::receipt::VerifyError;
use crate::receipt::verify::Trusted;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use waybill_ledger::evidence::path::shared_path;
use waybill_ledger::evidence::{NOT_IN_ENVELOPE, NOT_IN_TREE, path, signer};
use waybill_ledger::partition::{Excerpt, SignedLeaf};
use waybill_types::envelope::EnvelopeHeader;
use waybill_types::{
    Certificate, Checkpoint, ClusterId, Codec, Digest, Epoch, Height, Leaf, LedgerEntry, Member, NodeId, Outcome,
    Signature, codec_struct, merkle,
};

/// Leaves by their index, each with the node that signed it.
pub(super) type Leaves = BTreeMap<u64, (Leaf, Member)>;

/// A [`Certificate`] without its ledger's identity, and leaves of its tree.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Certified {
    pub epoch: Epoch,
    pub height: Height,
    pub head: Digest,
    pub time_ms: u64,
    pub tree_size: u64,
    pub tree_root: Digest,
    pub state_root: Digest,
    pub signatures: Vec<(u8, Signature)>,
    pub extracts: Vec<Extract>,
    /// The shared Merkle path from the leaves of all extracts to `tree_root`.
    pub path: Vec<Digest>,
}
codec_struct!(Certified { epoch, height, head, time_ms, tree_size, tree_root, state_root, signatures, extracts, path });

/// Some entries of one executed envelope.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Extract {
    pub height: Height,
    pub time_ms: u64,
    /// The leaf index of the envelope's first entry.
    pub first_leaf: u64,
    pub origin: NodeId,
    pub incarnation: u64,
    pub number: u64,
    pub count: u32,
    pub signature: Signature,
    pub entries: Vec<ExtractedEntry>,
    /// The path from the entries to the root that the origin signed.
    pub branch: Vec<Digest>,
}
codec_struct!(Extract { height, time_ms, first_leaf, origin, incarnation, number, count, signature, entries, branch });

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ExtractedEntry {
    /// The entry's index in its envelope.
    pub place: u32,
    pub entry: LedgerEntry,
    pub outcome: Outcome,
}
codec_struct!(ExtractedEntry { place, entry, outcome });

impl Certified {
    pub fn new(certificate: Certificate, extracts: Vec<Extract>, path: Vec<Digest>) -> Self {
        let Certificate { checkpoint, signatures } = certificate;
        let Checkpoint { epoch, height, head, time_ms, tree_size, tree_root, state_root, .. } = checkpoint;
        Certified { epoch, height, head, time_ms, tree_size, tree_root, state_root, signatures, extracts, path }
    }

    /// The entries with their leaves' indices. They are not verified.
    pub fn entries(&self) -> impl Iterator<Item = (u64, &LedgerEntry)> {
        self.extracts.iter().flat_map(|extract| {
            extract.entries.iter().map(move |it| (extract.first_leaf + u64::from(it.place), &it.entry))
        })
    }

    /// Checks the certificate, the paths and all signatures. Errors name `section`.
    pub(super) fn verify(&self, trusted: &Trusted, section: &str) -> Result<(Certificate, Leaves), VerifyError> {
        let Certified { epoch, height, head, time_ms, tree_size, tree_root, state_root, .. } = *self;
        let Trusted { network, ledger, cluster, .. } = *trusted;
        let checkpoint =
            Checkpoint { network, ledger, cluster, epoch, height, head, time_ms, tree_size, tree_root, state_root };
        let certificate = Certificate { checkpoint, signatures: self.signatures.clone() };
        certificate.verify(&trusted.membership).map_err(|reason| VerifyError::Certificate { ledger, reason })?;
        let leaves =
            self.leaves(trusted).map_err(|reason| VerifyError::Evidence { section: section.into(), reason })?;
        Ok((certificate, leaves))
    }

    /// Reduces a verified proof to the part that proves the leaves in `kept`.
    pub(super) fn narrow(&self, cluster: ClusterId, kept: &BTreeSet<u64>) -> Option<Self> {
        let mut hashes = Vec::new();
        let mut extracts = Vec::new();
        for extract in &self.extracts {
            hashes.extend(extract.leaves(extract.header(cluster)?).map(|(index, leaf)| (index, leaf.hash())));
            extracts.push(extract.narrow(kept)?);
        }
        extracts.retain(|extract| !extract.entries.is_empty());
        let path = path::narrow(&hashes, self.tree_size, &self.path, &Vec::from_iter(kept.iter().copied()))?;
        Some(Certified { extracts, path, signatures: self.signatures.clone(), ..*self })
    }

    fn leaves(&self, trusted: &Trusted) -> Result<Leaves, &'static str> {
        let mut headers = Vec::new();
        let mut hashes = Vec::new();
        for extract in &self.extracts {
            let header = extract.header(trusted.cluster).ok_or(NOT_IN_ENVELOPE)?;
            hashes.extend(extract.leaves(header).map(|(index, leaf)| (index, leaf.hash())));
            headers.push(header);
        }
        if path::root(&hashes, self.tree_size, &self.path) != Some(self.tree_root) {
            return Err(NOT_IN_TREE);
        }
        let mut leaves = Leaves::new();
        for (extract, header) in self.extracts.iter().zip(headers) {
            let actor = signer(trusted.signers.named(), &header, &extract.signature)?;
            trusted.signers.check(actor)?;
            for (index, leaf) in extract.leaves(header) {
                trusted.check_request(&leaf, actor)?;
                leaves.insert(index, (leaf, actor.clone()));
            }
        }
        Ok(leaves)
    }
}

impl Extract {
    /// An extract of just this leaf. `None` if the leaf was not in an envelope.
    pub fn of_leaf(index: u64, SignedLeaf { leaf, signed }: SignedLeaf) -> Option<Self> {
        let Leaf { height, time_ms, origin, entry, outcome } = leaf;
        let (EnvelopeHeader { origin, incarnation, number, count, .. }, place) = origin?;
        let (signature, branch) = signed?;
        let first_leaf = index.checked_sub(place.into())?;
        let entries = vec![ExtractedEntry { place, entry, outcome }];
        Some(Extract { height, time_ms, first_leaf, origin, incarnation, number, count, signature, entries, branch })
    }

    /// An extract of the `wanted` leaves (in ascending order) that the excerpt contains.
    pub fn of_excerpt(excerpt: Excerpt, wanted: &[u64]) -> Self {
        let Excerpt { height, time_ms, first_leaf, envelope, outcomes } = excerpt;
        let EnvelopeHeader { origin, incarnation, number, count, .. } = envelope.header;
        let signature = envelope.signature;
        let hashes: Vec<_> = envelope.entries.iter().map(hash).collect();
        let entries: Vec<_> = (0..)
            .zip(envelope.entries.into_iter().zip(outcomes))
            .map(|(place, (entry, outcome))| ExtractedEntry { place, entry, outcome })
            .filter(|entry| wanted.binary_search(&(first_leaf + u64::from(entry.place))).is_ok())
            .collect();
        let places: Vec<_> = entries.iter().map(|entry| u64::from(entry.place)).collect();
        let subtree = |range: Range<u64>| merkle::root(&hashes[range.start as usize..range.end as usize]);
        let branch = shared_path(&places, hashes.len() as u64).into_iter().map(subtree).collect();
        Extract { height, time_ms, first_leaf, origin, incarnation, number, count, signature, entries, branch }
    }

    /// Returns a copy that has only the entries whose leaves are in `kept`.
    fn narrow(&self, kept: &BTreeSet<u64>) -> Option<Self> {
        let mut entries = self.entries.clone();
        entries.retain(|entry| kept.contains(&(self.first_leaf + u64::from(entry.place))));
        let places: Vec<_> = entries.iter().map(|entry| u64::from(entry.place)).collect();
        let branch = path::narrow(&self.hashes(), self.count.into(), &self.branch, &places)?;
        Some(Extract { entries, branch, ..*self })
    }

    fn header(&self, cluster: ClusterId) -> Option<EnvelopeHeader> {
        let Extract { origin, incarnation, number, count, .. } = *self;
        let root = path::root(&self.hashes(), count.into(), &self.branch)?;
        Some(EnvelopeHeader { cluster, origin, incarnation, number, count, root })
    }

    /// Returns the hash of each entry, with its index in the envelope.
    fn hashes(&self) -> Vec<(u64, Digest)> {
        self.entries.iter().map(|it| (it.place.into(), hash(&it.entry))).collect()
    }

    fn leaves(&self, header: EnvelopeHeader) -> impl Iterator<Item = (u64, Leaf)> {
        let Extract { height, time_ms, first_leaf, .. } = *self;
        self.entries.iter().cloned().map(move |ExtractedEntry { place, entry, outcome }| {
            let leaf = Leaf { height, time_ms, origin: Some((header, place)), entry, outcome };
            // Saturating is safe: no tree has a leaf at the largest index.
            (first_leaf.saturating_add(place.into()), leaf)
        })
    }
}

fn hash(entry: &LedgerEntry) -> Digest {
    merkle::leaf_hash(&entry.to_bytes())
}
