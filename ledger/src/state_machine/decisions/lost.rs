//! Finds the decisions that one history of the system ledger lacks, and puts them in an order in which they can be
//! published again.

use super::{Decision, Decisions, Place};
use crate::state_machine::left_out::{CertifiedLeaf, LeftOutLeaf};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use waybill_types::entry::{RepeatTopic, SystemChange};
use waybill_types::{Codec, Digest, Height, codec_struct};

/// An epoch of the system ledger after the first. A list of these in order, a *lineage*, names one history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochMark {
    /// Tells the epoch from those that have the same number in other histories.
    pub id: Digest,
    /// The last height of the previous epoch.
    pub base: Height,
}
codec_struct!(EpochMark { id, base });

impl EpochMark {
    /// The id of the first epoch, which all histories share.
    pub const FIRST: Digest = Digest::ZERO;

    /// The lineage that a node will have once it has left its blocks after `shared`.
    pub fn leaving(lineage: &[EpochMark], shared: Height) -> Vec<EpochMark> {
        let takeover = EpochMark { id: Digest([u8::MAX; 32]), base: shared };
        lineage.iter().copied().filter(|mark| mark.base < shared).chain([takeover]).collect()
    }
}

/// The decisions that the system ledger has lost.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lost {
    /// The changes, in the order in which they are to be published.
    pub changes: Vec<LostChange>,
    /// The highest number of a change of access that was lost, or 0. The queue must not forward those again, because it
    /// has only the newest of them, and knows nothing of the operator's confirmation.
    pub(in crate::state_machine) numbered: u64,
}

/// A change that publishes lost decisions again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostChange {
    /// The change. A topic's creation has its whole proof, and its first settings.
    pub change: SystemChange,
    /// The serial numbers of its decisions.
    pub serials: Vec<u64>,
    /// Whether this node's copy of the system ledger shows the takeover. Until then the node goes by the change, but
    /// cannot tell what is left to publish.
    pub is_due: bool,
    /// Whether it comes from a backup, and the operator has not confirmed the restore.
    pub is_inherited: bool,
}

/// How a history relates to a place.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Standing {
    /// The history has the place, or may yet reach it.
    Kept,
    /// A node has left the place, and this history does not show the takeover yet.
    Left,
    LeftOut,
}

/// For each noted epoch, the height up to which a history has it. `None` if the history may still grow to all of it.
type Reach = BTreeMap<Digest, Option<Height>>;

impl Decisions {
    /// Returns what the history with this lineage has lost.
    pub fn lost(&self, lineage: &[EpochMark]) -> Lost {
        let reach = self.reach(lineage);
        let mut lost: Vec<_> = self.newest.values().map(|it| (it, standing(it.place, &reach))).collect();
        lost.retain(|(_, standing)| *standing != Standing::Kept);
        lost.sort_by_key(|(decision, _)| (rank(&decision.change), decision.serial));

        let mut changes = Vec::<LostChange>::new();
        // Settings are only valid together, so those of one topic become one change. So do its moves.
        let mut joined = BTreeMap::new();
        for (decision, standing) in lost {
            let Some(change) = self.with_whole_proof(decision) else { continue };
            let group = match &change {
                SystemChange::AlterSettings(it) => Some((it.topic, true)),
                SystemChange::MovePartitions(it) => Some((it.topic, false)),
                _ => None,
            };
            let next = LostChange {
                change,
                serials: vec![decision.serial],
                is_due: standing == Standing::LeftOut,
                is_inherited: decision.serial < self.inherited_below,
            };
            let at = group.map_or(changes.len(), |group| *joined.entry(group).or_insert(changes.len()));
            match changes.get_mut(at) {
                Some(earlier) => earlier.join(next),
                None => changes.push(next),
            }
        }
        let last = self.last_numbered.filter(|(_, place)| standing(Some(*place), &reach) != Standing::Kept);
        Lost { changes, numbered: last.map_or(0, |(number, _)| number) }
    }

    /// Whether some decision is in blocks that a copy of the system ledger has yet to get. That copy has this lineage,
    /// and ends at `height`.
    pub fn are_ahead_of(&self, lineage: &[EpochMark], height: Height) -> bool {
        let reach = self.reach(lineage);
        let current = lineage.last().map_or(EpochMark::FIRST, |mark| mark.id);
        let is_to_come = |place: &Place| {
            reach.get(&place.epoch) == Some(&None)
                && !place.is_left
                && (place.epoch != current || place.height > height)
        };
        self.newest.values().any(|decision| decision.place.iter().any(is_to_come))
    }

    /// The height up to which our entries in the history with this lineage have been noted.
    pub fn noted_height(&self, lineage: &[EpochMark]) -> Height {
        let starts = [EpochMark { id: EpochMark::FIRST, base: 0 }].into_iter().chain(lineage.iter().copied());
        let ends = lineage.iter().map(|next| next.base).chain([Height::MAX]);
        let noted = starts.zip(ends).filter_map(|(mark, end)| Some(self.epochs.get(&mark.id)?.noted_up_to.min(end)));
        noted.max().unwrap_or(0)
    }

    pub(super) fn leave(&mut self, lineage: &[EpochMark]) {
        let reach = self.reach(lineage);
        let is_left_out = |place: &Place| standing(Some(*place), &reach) == Standing::LeftOut;
        for decision in self.newest.values_mut().filter(|decision| decision.place.iter().any(is_left_out)) {
            Arc::make_mut(decision).place.iter_mut().for_each(|place| place.is_left = true);
        }
        if let Some((_, place)) = self.last_numbered.as_mut().filter(|(_, place)| is_left_out(place)) {
            place.is_left = true;
        }
    }

    fn reach(&self, lineage: &[EpochMark]) -> Reach {
        let ours: BTreeSet<Digest> = lineage.iter().map(|mark| mark.id).chain([EpochMark::FIRST]).collect();
        let ids = [EpochMark::FIRST].into_iter().chain(lineage.iter().map(|mark| mark.id));
        let ends: BTreeMap<Digest, Height> = ids.zip(lineage).map(|(id, next)| (id, next.base)).collect();
        let reach_of = |id: Digest| {
            let shared = self.ancestry(id).find(|epoch| ours.contains(epoch))?;
            ends.get(&shared).map(|end| if shared == id { *end } else { 0 })
        };
        self.epochs.keys().map(|id| (*id, reach_of(*id))).collect()
    }

    /// Returns a decision's change. For a topic, this adds the ends of the earlier epochs to the proof.
    fn with_whole_proof(&self, decision: &Decision) -> Option<SystemChange> {
        let SystemChange::RepeatTopic(repeat) = &decision.change else { return Some(decision.change.clone()) };
        let begun_by = |epoch| self.epochs.get(&epoch)?.begun_by.as_deref().cloned();
        let mut epoch_ends: Vec<_> = self.ancestry(decision.place?.epoch).filter_map(begun_by).collect();
        epoch_ends.reverse();
        let proof = LeftOutLeaf { epoch_ends, certified: CertifiedLeaf::from_bytes(&repeat.proof).ok()? }.to_bytes();
        Some(SystemChange::RepeatTopic(Box::new(RepeatTopic { proof, ..RepeatTopic::clone(repeat) })))
    }
}

impl LostChange {
    fn join(&mut self, other: LostChange) {
        match (&mut self.change, other.change) {
            (SystemChange::AlterSettings(all), SystemChange::AlterSettings(more)) => all.changes.extend(more.changes),
            (SystemChange::MovePartitions(all), SystemChange::MovePartitions(more)) => {
                all.placements.extend(more.placements);
            }
            _ => debug_assert!(false, "only settings and moves are joined"),
        }
        self.serials.extend(other.serials);
        self.is_due &= other.is_due;
        self.is_inherited |= other.is_inherited;
    }
}

fn standing(place: Option<Place>, reach: &Reach) -> Standing {
    let Some(place) = place else { return Standing::LeftOut };
    match reach.get(&place.epoch).copied().flatten() {
        Some(end) if place.height > end => Standing::LeftOut,
        None if place.is_left => Standing::Left,
        _ => Standing::Kept,
    }
}

/// Each kind of change comes after those that it needs. Creations and deletions keep their order, since a name may have
/// been used twice.
fn rank(change: &SystemChange) -> u8 {
    match change {
        SystemChange::InstallContract(_) => 0,
        SystemChange::RepeatTopic(_) | SystemChange::DeleteTopic(_) => 1,
        SystemChange::AlterSettings(_) => 2,
        SystemChange::AlterAccess(_) if change.only_restricts() => 3,
        SystemChange::AlterAccess(_) | SystemChange::Respond(_) => 4,
        _ => 5,
    }
}
