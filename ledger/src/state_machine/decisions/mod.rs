//! An organisation keeps its own copy of what it has decided on the system ledger: its topics, their partitions and
//! settings, its grants, and the rest.
//!
//! The system ledger may be restored from a partner's backup, and then lacks the newest entries. The copy lets the
//! organisation go by its own decisions meanwhile, and publish them again.
//!
//! ```text
//! an entry of ours is on the system ledger -> it is noted here, with its place in the ledger's history
//!     -> a takeover leaves that place out: the decision is lost, and the directory applies it
//!     -> it is submitted again -> the new entry is noted in place of the lost one
//! ```
//!
//! | module | job |
//! |---|---|
//! | this one | keeps the newest decision about each subject |
//! | `subject` | splits entries into decisions |
//! | `lost` | finds the decisions that a history lacks |

mod lost;
mod subject;

pub use lost::{EpochMark, Lost, LostChange};

use super::left_out::CertifiedLeaf;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use subject::{Aspect, Subject};
use waybill_types::codec::{Codec, DecodeError, Reader};
use waybill_types::entry::SystemChange;
use waybill_types::{Digest, Height, Leaf, LedgerEntry, OrgId, TopicId, codec_enum, codec_struct};

/// The limit on the total size of the decisions, in bytes. Beyond it the oldest are forgotten, which every backup of
/// the system ledger is likeliest to have.
const DECISIONS_BYTES_MAX: usize = 32 << 20;
/// The memory that a decision takes beside its encoded change, in bytes.
const DECISION_OVERHEAD_BYTES: usize = 256;

/// What an organisation has decided on the system ledger, and what it still has to learn after its own restore.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Decisions {
    newest: BTreeMap<Subject, Arc<Decision>>,
    /// Derived: the size of `newest`, in bytes.
    bytes: usize,
    /// The epochs of the system ledger in which we have decided something, and those before them.
    epochs: BTreeMap<Digest, NotedEpoch>,
    /// The highest number of a change of access that has been noted, and where that change was.
    last_numbered: Option<(u64, Place)>,
    next_serial: u64,
    /// The decisions with a lower serial number come from a backup. The lost node may have changed its mind since.
    inherited_below: u64,
    /// The partners that may know of restrictions which our own takeover has left out, each with the time from which
    /// our entries are missing, in milliseconds since 1970.
    unheard: BTreeMap<OrgId, u64>,
    /// Whether our takeover is known to have left entries out, and the operator has not confirmed the grants since.
    has_lost_entries: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Decision {
    /// Orders the decisions, and names this one in commands.
    serial: u64,
    /// `None` for a decision that was never on the system ledger.
    place: Option<Place>,
    /// A change of one subject. For a topic's creation, the proof is only the [`CertifiedLeaf`].
    change: SystemChange,
}
codec_struct!(Decision { serial, place, change });

/// Where an entry was in the system ledger's history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Place {
    /// The id of the epoch: see [`EpochMark`].
    epoch: Digest,
    height: Height,
    /// Whether one of our nodes has left the branch with this place. That node starts again from before the branch,
    /// where it cannot see the takeover yet.
    is_left: bool,
}
codec_struct!(Place { epoch, height, is_left });

/// An epoch of the system ledger, in one of its histories.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NotedEpoch {
    /// The id of the epoch before it.
    pub parent: Digest,
    /// The leaf that began it, or `None` for the first epoch.
    pub begun_by: Option<Arc<CertifiedLeaf>>,
    /// The height up to which our entries in it have been noted.
    pub noted_up_to: Height,
}
codec_struct!(NotedEpoch { parent, begun_by, noted_up_to });

/// A recorded entry of ours, split into its decisions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnEntry {
    place: Place,
    /// The entry's number, if it is a numbered change of access.
    number: Option<u64>,
    /// Whether it publishes a private topic.
    is_publication: bool,
    changes: Vec<SystemChange>,
}
codec_struct!(OwnEntry { place, number, is_publication, changes });

/// A change of an organisation's [`Decisions`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DecisionStep {
    /// Our entries in some whole blocks, in order. Blocks that have been noted before are ignored.
    Note {
        /// The epochs up to the last entry's that may be new.
        epochs: BTreeMap<Digest, NotedEpoch>,
        /// The entries, in the order of their heights.
        entries: Vec<OwnEntry>,
    },
    /// A node leaves a branch, for the history with these epochs.
    Leave(Vec<EpochMark>),
    /// Deletes a topic that the system ledger has lost.
    Delete(TopicId),
    /// The lost decisions with these serial numbers are not to be published again.
    GiveUp(BTreeSet<u64>),
    /// We have taken the system ledger over, and partners may know of our entries after the last block that we had.
    ///
    /// The decisions are noted anew. A node that was reset may have noted entries at heights where the history that it
    /// continues has others.
    TakeOver {
        /// The partners that are served nothing until we have heard from them.
        partners: BTreeSet<OrgId>,
        /// The time of that block, in milliseconds since 1970.
        since_ms: u64,
        /// Whether a partner has proved that the ledger was longer.
        has_lost_entries: bool,
    },
    /// A partner has shown all that it knows of our lost restrictions.
    Heard(OrgId),
    /// The operator confirms the grants that a restore has brought back.
    Confirm,
}
codec_enum!(DecisionStep {
    1 => Note { epochs, entries },
    2 => Leave(it),
    3 => Delete(it),
    4 => GiveUp(it),
    5 => TakeOver { partners, since_ms, has_lost_entries },
    6 => Heard(it),
    7 => Confirm,
});

impl OwnEntry {
    /// Splits a recorded leaf that `owner` has submitted in the epoch with this id. Returns `None` if it decides
    /// nothing. `prove` is called only for a leaf that creates or enlarges a topic.
    pub fn of<E>(
        owner: &OrgId,
        epoch: Digest,
        leaf: &Leaf,
        prove: impl FnOnce() -> Result<CertifiedLeaf, E>,
    ) -> Result<Option<Self>, E> {
        let LedgerEntry::System(change) = &leaf.entry else { return Ok(None) };
        let mut changes = Vec::new();
        if let Some(mut creation) = subject::creation_in(owner, leaf) {
            creation.proof = prove()?.to_bytes();
            changes.push(SystemChange::RepeatTopic(Box::new(creation)));
        }
        changes.extend(subject::split(change));
        Ok((!changes.is_empty()).then(|| OwnEntry {
            place: Place { epoch, height: leaf.height, is_left: false },
            number: if let SystemChange::Numbered(numbered) = change { Some(numbered.number) } else { None },
            is_publication: matches!(change, SystemChange::PublishTopic(_)),
            changes,
        }))
    }
}

impl Decisions {
    /// Whether nothing has ever been noted here.
    pub fn is_empty(&self) -> bool {
        self.epochs.is_empty() && self.newest.is_empty() && !self.awaits_anything()
    }

    /// Whether the epoch with this id has been noted.
    pub fn knows_epoch(&self, id: Digest) -> bool {
        self.epochs.contains_key(&id)
    }

    /// The partners that must be heard before they are served, each with the time from which our entries are missing.
    pub fn unheard(&self) -> &BTreeMap<OrgId, u64> {
        &self.unheard
    }

    /// Whether our takeover has left entries out, so that the grants in force need the operator's confirmation.
    pub fn has_lost_entries(&self) -> bool {
        self.has_lost_entries
    }

    /// Whether a partner or the operator has yet to speak after our own takeover.
    pub fn awaits_anything(&self) -> bool {
        self.has_lost_entries || !self.unheard.is_empty()
    }

    /// Marks all decisions as coming from a backup.
    pub fn inherit(&mut self) {
        self.inherited_below = self.next_serial;
    }

    /// Applies a step.
    pub fn apply(&mut self, step: DecisionStep) {
        match step {
            DecisionStep::Note { epochs, entries } => self.note(epochs, entries),
            DecisionStep::Leave(lineage) => self.leave(&lineage),
            DecisionStep::Delete(id) => self.decide(None, SystemChange::DeleteTopic(id)),
            DecisionStep::GiveUp(serials) => self.retain(|decision| !serials.contains(&decision.serial)),
            DecisionStep::TakeOver { partners, since_ms, has_lost_entries } => {
                self.retain(|_| false);
                (self.epochs, self.last_numbered) = Default::default();
                for partner in partners {
                    let known_ms = self.unheard.entry(partner).or_insert(since_ms);
                    *known_ms = since_ms.min(*known_ms);
                }
                self.has_lost_entries |= has_lost_entries;
            }
            DecisionStep::Heard(partner) => drop(self.unheard.remove(&partner)),
            DecisionStep::Confirm => (self.inherited_below, self.has_lost_entries) = (0, false),
        }
    }

    /// The changes of the decisions with these serial numbers, in that order. A decision that has been replaced
    /// meanwhile is left out.
    pub(super) fn changes(&self, serials: &[u64]) -> Vec<(u64, SystemChange)> {
        let all: BTreeMap<u64, &SystemChange> = self.newest.values().map(|it| (it.serial, &it.change)).collect();
        serials.iter().filter_map(|serial| Some((*serial, (*all.get(serial)?).clone()))).collect()
    }

    /// The highest number of a change of access that has been noted.
    pub(super) fn last_number(&self) -> u64 {
        self.last_numbered.map_or(0, |(number, _)| number)
    }

    fn note(&mut self, epochs: BTreeMap<Digest, NotedEpoch>, mut entries: Vec<OwnEntry>) {
        for (id, epoch) in epochs {
            self.epochs.entry(id).or_insert(epoch);
        }
        entries.retain(|it| self.epochs.get(&it.place.epoch).is_some_and(|epoch| epoch.noted_up_to < it.place.height));
        for OwnEntry { place, number, is_publication, changes } in entries {
            self.epochs.entry(place.epoch).and_modify(|epoch| epoch.noted_up_to = place.height);
            if let Some(number) = number.filter(|number| *number > self.last_number()) {
                self.last_numbered = Some((number, place));
            }
            for change in changes {
                let Some(subject) = Subject::of(&change) else { continue };
                let known = self.newest.get(&subject);
                // A private topic is published with the settings that it had at home, which are older than any others.
                let is_from_home = is_publication && !matches!(subject, Subject::Topic(_, Aspect::Creation));
                // A node that was off may bring the end of a branch after we have decided otherwise in a later epoch.
                let is_late = |known: &Decision| known.place.is_some_and(|it| self.precedes(place.epoch, it.epoch));
                if !known.is_some_and(|known| is_from_home || is_late(known)) {
                    self.decide(Some(place), change);
                }
            }
        }
        self.forget_oldest();
    }

    fn decide(&mut self, place: Option<Place>, mut change: SystemChange) {
        let Some(subject) = Subject::of(&change) else { return };
        match (&mut change, self.newest.get(&subject).map(|known| &known.change)) {
            // A hold adds to the one in force.
            (SystemChange::HoldPartner(hold), Some(SystemChange::HoldPartner(held))) => {
                hold.scope = held.scope.with(hold.scope);
            }
            // The creation stays, because the topic's receipts need it on the system ledger.
            (SystemChange::DeleteTopic(id), _) => {
                let aspects =
                    Subject::Topic(*id, Aspect::Setting(String::new()))..Subject::Topic(*id, Aspect::Deletion);
                for aspect in Vec::from_iter(self.newest.range(aspects).map(|(subject, _)| subject.clone())) {
                    self.bytes -= self.newest.remove(&aspect).map_or(0, |gone| gone.bytes());
                }
            }
            _ => {}
        }
        self.insert(subject, Decision { serial: self.next_serial, place, change });
        self.next_serial += 1;
    }

    fn insert(&mut self, subject: Subject, decision: Decision) {
        self.bytes += decision.bytes();
        self.bytes -= self.newest.insert(subject, Arc::new(decision)).map_or(0, |replaced| replaced.bytes());
    }

    fn retain(&mut self, is_kept: impl Fn(&Decision) -> bool) {
        self.newest.retain(|_, decision| {
            let stays = is_kept(decision);
            self.bytes -= if stays { 0 } else { decision.bytes() };
            stays
        });
    }

    /// Makes room for a tenth of the limit, so that not every later step has to sort the decisions.
    fn forget_oldest(&mut self) {
        if self.bytes <= DECISIONS_BYTES_MAX {
            return;
        }
        let sizes: BTreeMap<u64, usize> = self.newest.values().map(|it| (it.serial, it.bytes())).collect();
        let mut room = DECISIONS_BYTES_MAX / 10 * 9;
        let mut fits = |bytes: usize| room.checked_sub(bytes).inspect(|left| room = *left).is_some();
        let oldest_kept = sizes.iter().rev().take_while(|(_, bytes)| fits(**bytes)).last().map(|(serial, _)| *serial);
        self.retain(|decision| oldest_kept.is_some_and(|oldest| decision.serial >= oldest));
    }

    /// Whether one epoch comes before another in the latter's history.
    fn precedes(&self, earlier: Digest, later: Digest) -> bool {
        self.ancestry(later).skip(1).any(|epoch| epoch == earlier)
    }

    /// An epoch's id, followed by the ids of the epochs before it.
    fn ancestry(&self, epoch: Digest) -> impl Iterator<Item = Digest> + '_ {
        let parent = |id: &Digest| self.epochs.get(id).filter(|_| *id != EpochMark::FIRST).map(|epoch| epoch.parent);
        std::iter::successors(Some(epoch), parent).take(self.epochs.len() + 1)
    }
}

/// Whether two changes decide the same subject, so that the later one replaces the earlier.
pub(super) fn overlap(one: &SystemChange, other: &SystemChange) -> bool {
    let subjects = |change| BTreeSet::from_iter(subject::split(change).iter().filter_map(Subject::of));
    !subjects(one).is_disjoint(&subjects(other))
}

impl Decision {
    fn bytes(&self) -> usize {
        self.change.to_bytes().len() + DECISION_OVERHEAD_BYTES
    }
}

impl Codec for Decisions {
    fn encode(&self, out: &mut Vec<u8>) {
        Vec::from_iter(self.newest.values().cloned()).encode(out);
        self.epochs.encode(out);
        self.last_numbered.encode(out);
        (self.next_serial, self.inherited_below).encode(out);
        self.unheard.encode(out);
        self.has_lost_entries.encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let mut decisions = Decisions::default();
        for _ in 0..u32::decode(input)? {
            // Each decision is decoded again from a copy, so that it does not keep the whole snapshot in memory.
            let decision = Decision::from_bytes(&Decision::decode(input)?.to_bytes())?;
            let subject = Subject::of(&decision.change).ok_or(DecodeError::Invalid("a decision has no subject"))?;
            decisions.insert(subject, decision);
        }
        (decisions.epochs, decisions.last_numbered) = Codec::decode(input)?;
        (decisions.next_serial, decisions.inherited_below) = Codec::decode(input)?;
        (decisions.unheard, decisions.has_lost_entries) = Codec::decode(input)?;
        Ok(decisions)
    }
}
