//! This module stores a member's extract.
//!
//! From the extract it derives the state, keys, topics and epochs that other nodes derive from the system ledger's
//! blocks.

use super::{CheckedListing, ExtractError};
use crate::epochs::Term;
use crate::global::keys::Key;
use crate::global::stage::{Stage, stored};
use crate::global::{GlobalLedger, KnownEpoch, KnownTopic, StoreError, check_rules};
use crate::keyring::Keyring;
use crate::partition::ProvedLeaf;
use crate::state_machine::{SystemEvent, SystemState};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;
use waybill_storage::archive::Archive;
use waybill_types::codec::DecodeError;
use waybill_types::entry::SystemChange;
use waybill_types::{
    Certificate, Codec, Digest, Height, Leaf, LedgerEntry, LedgerId, NodeId, OrgId, Outcome, Signature, TopicId,
    codec_struct,
};

/// Leaves of the system ledger, by their indices.
pub(super) type Leaves = BTreeMap<u64, Arc<ProvedLeaf>>;

/// The part of the system ledger that a hidden member has. It is empty on all other nodes.
#[derive(Debug)]
pub(in crate::global) struct Extract {
    pub(super) leaves: Arc<Leaves>,
    /// The digest of the last list. It is zero after a restart, so that the core sends a full list, which reveals any
    /// leaves that a damaged archive has lost.
    pub(super) digest: Digest,
    /// The state after its leaves, once it is attested.
    pub(super) state: Option<Arc<SystemState>>,
    /// The last attestation, and the number of its row.
    last: Option<(u64, Attestation)>,
}

/// The core's signatures on the statement that a list was complete.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Attestation {
    member: OrgId,
    certificate: Certificate,
    list: Digest,
    signatures: BTreeMap<NodeId, Signature>,
    /// Whether this list brought new leaves. If not, a later attestation of the same list covers more of the ledger,
    /// and replaces this one.
    has_news: bool,
    /// Our leaves that a takeover has left out. They prove what the lost replicas had certified.
    left_out: Vec<ProvedLeaf>,
}
codec_struct!(Attestation { member, certificate, list, signatures, has_news, left_out });

/// The state, keys and topics that result from replaying an extract's leaves.
#[derive(Debug)]
pub(super) struct Replayed {
    pub state: Arc<SystemState>,
    pub keyring: Keyring,
    topics: BTreeMap<TopicId, KnownTopic>,
}

impl Default for Extract {
    fn default() -> Self {
        Extract { leaves: Arc::default(), digest: Digest::ZERO, state: None, last: None }
    }
}

impl Extract {
    /// Returns the extract's state if it is still the one to use. That ends once the member has joined the core and its
    /// copy of the ledger, which has the height `blocks`, has caught up with the extract.
    pub fn state_beside(&self, blocks: Height) -> Option<&Arc<SystemState>> {
        self.state.as_ref().filter(|_| self.height() > blocks || !self.is_of_core())
    }

    /// The height up to which the extract is complete.
    pub fn height(&self) -> Height {
        self.certificate().map_or(0, |certificate| certificate.checkpoint.height)
    }

    /// A leaf with its proof.
    pub fn proved(&self, index: u64) -> Option<&ProvedLeaf> {
        self.leaves.get(&index).map(Arc::as_ref)
    }

    /// Iterates over the extract's leaves, in the order of their indices.
    pub fn leaves(&self) -> impl DoubleEndedIterator<Item = &Leaf> {
        self.leaves.values().map(|proved| &proved.signed.leaf)
    }

    /// The leaves of the blocks after a height, with their proofs, in order.
    pub fn proved_after(&self, height: Height) -> impl Iterator<Item = &ProvedLeaf> {
        let earlier = self.leaves.values().rfind(|proved| proved.signed.leaf.height <= height);
        self.leaves.range(earlier.map_or(0, |proved| proved.index + 1)..).map(|(_, proved)| proved.as_ref())
    }

    pub(super) fn certificate(&self) -> Option<&Certificate> {
        self.last.as_ref().map(|(_, last)| &last.certificate)
    }

    pub(super) fn leaf(&self, index: u64, hash: Digest) -> Option<&Arc<ProvedLeaf>> {
        self.leaves.get(&index).filter(|proved| proved.signed.leaf.hash() == hash)
    }

    pub(super) fn leaves_not_in<'a>(&'a self, others: &'a Leaves) -> impl Iterator<Item = &'a Arc<ProvedLeaf>> {
        self.leaves.values().filter(|ours| others.get(&ours.index).is_none_or(|other| !Arc::ptr_eq(other, ours)))
    }

    fn is_of_core(&self) -> bool {
        let roster = self.state.as_ref().map(|state| state.roster());
        roster.is_some_and(|roster| roster.viewer().is_some_and(|member| roster.is_core(member)))
    }
}

impl GlobalLedger {
    /// Makes an attested list our extract. If the list brought new leaves, the extract is durable when this returns.
    pub fn adopt(&self, checked: &CheckedListing) -> Result<(), ExtractError> {
        let CheckedListing { before, leaves, replayed, .. } = checked;
        let _one_at_a_time = self.writer.lock();
        if !checked.is_attested() {
            return Err(ExtractError::Unproved("that the list is complete"));
        }
        if !Arc::ptr_eq(before, &self.extract()) {
            return Err(ExtractError::Overtaken);
        }

        let attestation = Attestation {
            member: checked.member.clone(),
            certificate: checked.certificate.clone(),
            list: checked.digest,
            signatures: checked.signatures.clone(),
            has_news: replayed.is_some(),
            left_out: before.leaves_not_in(leaves).map(|proved| ProvedLeaf::clone(proved)).collect(),
        };
        let number = match &before.last {
            Some((number, last)) if !last.has_news && !attestation.has_news => *number,
            last => last.as_ref().map_or(0, |(number, _)| number + 1),
        };
        let gone = attestation.left_out.iter().filter(|gone| !leaves.contains_key(&gone.index));
        let mut rows: Vec<_> = gone.map(|gone| (Key::ExtractLeaf(gone.index).encode(), None)).collect();
        for proved in leaves.values().filter(|new| before.leaves.get(&new.index).is_none_or(|it| !Arc::ptr_eq(it, new)))
        {
            rows.push((Key::ExtractLeaf(proved.index).encode(), Some(proved.to_bytes().into())));
        }
        rows.push((Key::Attestation(number).encode(), Some(attestation.to_bytes().into())));
        self.archive.write(rows);

        let state = Some(checked.state().clone());
        let extract =
            Extract { leaves: leaves.clone(), digest: checked.digest, state, last: Some((number, attestation)) };
        let Some(replayed) = replayed else {
            self.memory.write().extract = Arc::new(extract);
            return Ok(());
        };
        if checked.takeover.is_some() {
            self.forget_left_out(before, checked.state());
        }
        self.show_extract(extract, replayed)?;
        self.notify(None);
        Ok(self.flush()?)
    }

    /// Exports everything that is stored of the extract, for a backup. Returns `None` if this node uses the ledger's
    /// blocks instead.
    pub fn export_extract(&self) -> Result<Option<Bytes>, StoreError> {
        let _one_at_a_time = self.writer.lock();
        let Some(extract) = self.extract_in_use() else { return Ok(None) };
        let attestations = stored::<Attestation>(&self.archive, &Key::Attestation(0), &Key::Attestation(u64::MAX));
        let attestations: Vec<_> = attestations.collect::<Result<_, _>>()?;
        Ok(Some((Vec::from_iter(extract.leaves.values().cloned()), attestations).to_bytes()))
    }

    /// Writes the output of [`export_extract`](Self::export_extract) into an archive that is not in use, unless the
    /// archive's own extract is at least as recent.
    pub fn import_extract(archive: &Archive, exported: &Bytes) -> Result<(), StoreError> {
        let corrupt = |error: DecodeError| StoreError::Corrupt { what: "the backup's extract".into(), error };
        let (leaves, attestations) =
            <(Vec<ProvedLeaf>, Vec<(u64, Attestation)>)>::from_bytes(exported).map_err(corrupt)?;
        let mut stage = Stage::new(archive);
        let place = |(_, it): &(u64, Attestation)| (it.certificate.checkpoint.epoch, it.certificate.checkpoint.height);
        if stage.at_or_before(&Key::Attestation(u64::MAX))?.as_ref().map(place) >= attestations.last().map(place) {
            return Ok(());
        }
        for (first, last) in
            [(Key::ExtractLeaf(0), Key::ExtractLeaf(u64::MAX)), (Key::Attestation(0), Key::Attestation(u64::MAX))]
        {
            archive.remove(first.encode()..last.encode())?;
        }
        leaves.iter().for_each(|proved| stage.put(&Key::ExtractLeaf(proved.index), proved));
        attestations.iter().for_each(|(number, attestation)| stage.put(&Key::Attestation(*number), attestation));
        stage.commit();
        Ok(())
    }

    /// Whether an archive that is not in use has an extract.
    pub fn has_stored_extract(archive: &Archive) -> Result<bool, StoreError> {
        Ok(Stage::new(archive).at_or_before::<Attestation>(&Key::Attestation(u64::MAX))?.is_some())
    }

    /// Whether this node uses an extract instead of the system ledger's blocks.
    pub fn has_extract(&self) -> bool {
        self.memory.read().extracted().is_some()
    }

    /// Returns the checkpoint up to which the core has signed that our extract is complete, or `None` if this node uses
    /// the ledger's blocks instead.
    pub fn extract_certificate(&self) -> Option<Certificate> {
        self.extract_in_use()?.certificate().cloned()
    }

    /// The newest leaf of the extract that a node has submitted.
    pub fn last_submitted_by(&self, node: NodeId) -> Option<Leaf> {
        self.extract().leaves().rfind(|leaf| leaf.origin.is_some_and(|(header, _)| header.origin == node)).cloned()
    }

    /// The leaves that each takeover has left out of our extract.
    pub(super) fn left_out_branches(&self) -> Result<Vec<Vec<ProvedLeaf>>, StoreError> {
        let mut branches = Vec::new();
        for row in stored::<Attestation>(&self.archive, &Key::Attestation(0), &Key::Attestation(u64::MAX)) {
            branches.extend(Some(row?.1.left_out).filter(|left_out| !left_out.is_empty()));
        }
        Ok(branches)
    }

    pub(in crate::global) fn extract(&self) -> Arc<Extract> {
        self.memory.read().extract.clone()
    }

    pub(in crate::global) fn extract_in_use(&self) -> Option<Arc<Extract>> {
        let memory = self.memory.read();
        memory.extracted().map(|_| memory.extract.clone())
    }

    /// Reads the stored extract, after the ledger's blocks have been replayed.
    pub(in crate::global) fn load_extract(&self) -> Result<(), StoreError> {
        let Some(last) = Stage::new(&self.archive).at_or_before::<Attestation>(&Key::Attestation(u64::MAX))? else {
            return Ok(());
        };
        let leaves = stored::<Arc<ProvedLeaf>>(&self.archive, &Key::ExtractLeaf(0), &Key::ExtractLeaf(u64::MAX));
        let leaves: Leaves = leaves.collect::<Result<_, _>>()?;
        let replayed = self.replay_extract(&last.1.member, &leaves, None);
        check_rules(replayed.state.rules())?;
        let state = Some(replayed.state.clone());
        let extract = Extract { leaves: Arc::new(leaves), digest: Digest::ZERO, state, last: Some(last) };
        if extract.state_beside(self.whole_height(LedgerId::SYSTEM)).is_none() {
            self.memory.write().extract = Arc::new(extract);
            return Ok(());
        }
        self.show_extract(extract, &replayed)
    }

    /// Replays an extract's leaves. It resumes from the state of `before` if all the new leaves come after that
    /// extract's last leaf.
    pub(super) fn replay_extract(&self, member: &OrgId, leaves: &Leaves, before: Option<&Extract>) -> Replayed {
        let resumed = before.filter(|before| !before.is_of_core()).and_then(|before| {
            let (last, _) = before.leaves.last_key_value()?;
            let state = before.state_beside(self.whole_height(LedgerId::SYSTEM))?;
            let is_prefix = leaves.range(..=last).count() == before.leaves.len();
            is_prefix.then(|| (last + 1, SystemState::clone(state), self.scrutiny.keyring().clone()))
        });
        let (first, state, mut keyring) = resumed.unwrap_or_else(|| {
            let state = SystemState::seen_by(self.system().config().clone(), member.clone());
            (0, state, Keyring::new(&self.genesis.founding()))
        });

        let mut state = Some(state);
        let mut topics = BTreeMap::new();
        for (leaf_index, proved) in leaves.range(first..) {
            let leaf = &proved.signed.leaf;
            if let (LedgerEntry::System(SystemChange::ChangeNetwork(change)), Outcome::Recorded) =
                (&leaf.entry, leaf.outcome)
            {
                keyring.learn(change);
            }
            for event in SystemState::replay(&mut state, std::slice::from_ref(leaf)) {
                if let SystemEvent::TopicCreated(topic) | SystemEvent::PartitionsAdded(topic) = event {
                    topics.insert(topic.id, KnownTopic { topic: topic.as_ref().clone(), leaf_index: *leaf_index });
                }
            }
        }
        Replayed { state: state.map_or_else(|| self.system(), Arc::new), keyring, topics }
    }

    /// Writes the rows that follow from an extract, and makes it visible.
    fn show_extract(&self, extract: Extract, replayed: &Replayed) -> Result<(), StoreError> {
        if extract.is_of_core() {
            // The blocks that are to come are checked against the keys of their own time.
            self.scrutiny.begin_anew(Keyring::new(&self.genesis.founding()));
            for height in 1..=self.whole_height(LedgerId::SYSTEM) {
                self.scrutiny.learn(&self.system_block(height)?);
            }
        } else {
            self.scrutiny.begin_anew(replayed.keyring.clone());
        }
        self.scrutiny.follow(replayed.state.rules());

        let mut stage = Stage::new(&self.archive);
        let mut memory = self.memory.write();
        for (id, known) in &replayed.topics {
            if memory.topics.get(id).is_none_or(|stored| stored.leaf_index != known.leaf_index) {
                stage.put(&Key::Topic(*id), known);
            }
            if !memory.system.is_deleted(*id) {
                memory.topics.insert(*id, Arc::new(known.clone()));
            }
        }
        for proved in extract.leaves.values() {
            let leaf = &proved.signed.leaf;
            let leaf_index = proved.index;
            let Some(term) = Term::begun_by(leaf) else { continue };
            let known = KnownEpoch { ledger: LedgerId::SYSTEM, leaf_index, time_ms: leaf.time_ms, term };
            stage.put(&Key::Epoch(LedgerId::SYSTEM, known.term.membership.epoch), &known);
            memory.know_epoch(Arc::new(known));
        }
        stage.commit();
        memory.standpoint.iter().for_each(|standpoint| standpoint.teach(&self.scrutiny));
        memory.extract = Arc::new(extract);
        memory.renew_directory();
        Ok(())
    }

    /// Removes the topics that existed only in leaves that a takeover has left out. It also removes the system ledger's
    /// epochs, which `show_extract` then restores from the remaining leaves.
    fn forget_left_out(&self, before: &Extract, after: &SystemState) {
        let mut memory = self.memory.write();
        let topics =
            before.state.iter().flat_map(|state| state.topics()).filter(|topic| after.owner_of(topic.id).is_none());
        let mut keys = Vec::new();
        for topic in topics {
            memory.topics.remove(&topic.id);
            keys.push(Key::Topic(topic.id));
        }
        let epochs = memory.epochs.remove(&LedgerId::SYSTEM).into_iter().flatten();
        keys.extend(epochs.map(|known| Key::Epoch(LedgerId::SYSTEM, known.term.membership.epoch)));
        self.archive.write(keys.into_iter().map(|key| (key.encode(), None)));
    }
}
