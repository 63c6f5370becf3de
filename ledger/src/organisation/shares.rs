//! This module stores how far share groups (KIP-932) have got in each partition.
//!
//! A position's start offset is stored as the group's committed offset, so that lag, evidence and limits work as they
//! do for any group.

use super::Organisation;
use super::command::{Answer, CommittedOffset, Refusal, SaveGroup};
use super::state::{Group, State};
use bytes::Bytes;
use std::collections::BTreeMap;
use waybill_types::{LedgerId, Offset, codec_enum, codec_struct};

/// A share group's position in one partition. Every offset before `next` is done with, unless it is outstanding.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SharePosition {
    /// No record from here on has been delivered.
    pub next: Offset,
    /// In the order of their offsets.
    pub outstanding: Vec<Outstanding>,
}
codec_struct!(SharePosition { next, outstanding });

/// Consecutive records that the group is not done with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Outstanding {
    /// The offset of the first.
    pub first: Offset,
    /// How many there are.
    pub count: u16,
    /// How many deliveries of each have failed.
    pub deliveries: u16,
    /// If this is set, they are not delivered again, and wait to be written to the group's dead-letter topic.
    pub dead_letter: Option<DeadLetter>,
}
codec_struct!(Outstanding { first, count, deliveries, dead_letter });

/// Why a record goes to a dead-letter topic (KIP-1191).
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::FromRepr)]
#[repr(u8)]
pub enum DeadLetter {
    /// A member has rejected it.
    Rejected = 1,
    /// The record's last permitted delivery has failed.
    Exhausted = 2,
}
codec_enum!(DeadLetter as u8);

impl SharePosition {
    /// The position of a group that is done with everything before an offset, and nothing after it.
    pub fn at(next: Offset) -> Self {
        SharePosition { next, outstanding: Vec::new() }
    }

    /// Kafka's share-partition start offset: the first that the group is not done with.
    pub fn start(&self) -> Offset {
        self.outstanding.first().map_or(self.next, |records| records.first)
    }

    /// How many outstanding records are at or after an offset.
    pub fn outstanding_from(&self, offset: Offset) -> u64 {
        let count = |it: &Outstanding| (it.first + Offset::from(it.count) - it.first.max(offset)).max(0).unsigned_abs();
        self.outstanding.iter().map(count).sum()
    }
}

/// The changes of one share group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SaveShareGroup {
    /// The name of the share group.
    pub group: String,
    /// The version of this save. The save is refused unless it exceeds the stored version, so that a write which has
    /// timed out cannot undo a later one.
    pub version: u64,
    /// The time of the save by the coordinator's clock, in milliseconds since 1970.
    pub time_ms: i64,
    /// The group's members as the coordinator encodes them, if they have changed.
    pub members: Option<Bytes>,
    /// The positions that have changed.
    pub positions: BTreeMap<LedgerId, SharePosition>,
    /// Whether all other positions are deleted.
    pub is_whole: bool,
}
codec_struct!(SaveShareGroup { group, version, time_ms, members, positions, is_whole });

/// What a share group has besides its committed offsets.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Shares {
    /// The version of the last save, or 0 if the group is not a share group.
    pub(super) version: u64,
    /// The positions that have outstanding records. The committed offset fully describes any other position.
    pub(super) positions: BTreeMap<LedgerId, SharePosition>,
}
codec_struct!(Shares { version, positions });

impl Organisation {
    /// Grows with each change of a share group. `None` if there is no share group of this name.
    pub fn share_version(&self, group: &str) -> Option<u64> {
        self.state.read().groups.get(group).map(|group| group.shares.version).filter(|version| *version > 0)
    }

    /// The records that wait for a dead-letter topic, for each group and partition that has any.
    pub fn dead_letters(&self) -> Vec<(String, LedgerId, Vec<Outstanding>)> {
        let state = self.state.read();
        let mut all = Vec::new();
        for (name, group) in &state.groups {
            for (ledger, position) in &group.shares.positions {
                let dead: Vec<_> = position.outstanding.iter().filter(|it| it.dead_letter.is_some()).copied().collect();
                all.extend((!dead.is_empty()).then(|| (name.clone(), *ledger, dead)));
            }
        }
        all
    }

    /// A group's positions. Those of a consumer group are its committed offsets.
    pub fn positions(&self, group: &str) -> BTreeMap<LedgerId, SharePosition> {
        let state = self.state.read();
        let Some(Group { offsets, shares, .. }) = state.groups.get(group) else { return BTreeMap::new() };
        let positions = offsets.iter().map(|((topic, partition), committed)| {
            let ledger = LedgerId::new(*topic, *partition);
            (ledger, shares.positions.get(&ledger).cloned().unwrap_or_else(|| SharePosition::at(committed.offset)))
        });
        positions.collect()
    }
}

impl State {
    pub(super) fn save_share_group(&mut self, save: SaveShareGroup) -> Result<Answer, Refusal> {
        let SaveShareGroup { group: name, version, time_ms, members, positions, is_whole } = save;
        let before = self.groups.get(&name);
        let stored_version = before.map_or(0, |group| group.shares.version);
        if version <= stored_version || stored_version == 0 && members.is_none() {
            return Err(Refusal::Outdated);
        }
        let is_new = |at: &&LedgerId| before.is_none_or(|it| !it.offsets.contains_key(&(at.topic, at.partition)));
        if positions.keys().filter(is_new).count() > self.offsets_left() {
            return Err(Refusal::TooManyOffsets);
        }
        if let Some(metadata) = members {
            self.save_group(SaveGroup { group: name.clone(), metadata })?;
        }
        let group = self.groups.get_mut(&name).ok_or(Refusal::Outdated)?;
        self.offset_count -= group.offsets.len();
        if is_whole {
            group.offsets.clear();
            group.shares.positions.clear();
        }
        for (ledger, position) in positions {
            let committed =
                CommittedOffset { offset: position.start(), leader_epoch: -1, metadata: String::new(), time_ms };
            group.offsets.insert((ledger.topic, ledger.partition), committed);
            match position.outstanding.is_empty() {
                true => group.shares.positions.remove(&ledger),
                false => group.shares.positions.insert(ledger, position),
            };
        }
        self.offset_count += group.offsets.len();
        group.shares.version = version;
        Ok(Answer::GroupSaved(stored_version > 0))
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Command, Inheritance, Limits};
    use super::*;
    use waybill_types::{Codec, TopicId};

    const ORDERS: LedgerId = LedgerId::new(TopicId([1; 16]), 0);
    const INVOICES: LedgerId = LedgerId::new(TopicId([2; 16]), 3);

    fn apply(ledger: &Organisation, command: Command) -> Answer {
        Answer::from_bytes(&ledger.apply(&command.to_bytes())).unwrap()
    }

    fn save(version: u64, positions: &[(LedgerId, SharePosition)]) -> SaveShareGroup {
        let members = Some(Bytes::from_static(b"members"));
        let positions = positions.iter().cloned().collect();
        SaveShareGroup { group: "workers".into(), version, members, positions, ..SaveShareGroup::default() }
    }

    fn with_a_hole() -> SharePosition {
        SharePosition {
            next: 20,
            outstanding: vec![Outstanding {
                first: 5,
                count: 3,
                deliveries: 2,
                dead_letter: Some(DeadLetter::Rejected),
            }],
        }
    }

    #[test]
    fn a_position_is_a_committed_offset_and_a_backup_has_all_of_it() {
        let ledger = Organisation::new(1).unwrap();
        apply(&ledger, Command::SaveShareGroup(save(1, &[(ORDERS, with_a_hole()), (INVOICES, SharePosition::at(9))])));
        assert_eq!(ledger.committed("workers", ORDERS.topic, 0).unwrap().offset, 5);
        assert_eq!([0, 6, 8].map(|offset| with_a_hole().outstanding_from(offset)), [3, 2, 0]);

        let restored = Organisation::new(1).unwrap();
        for command in Inheritance::of(&ledger.snapshot()).unwrap().commands {
            apply(&restored, command);
        }
        assert_eq!(restored.positions("workers"), [(ORDERS, with_a_hole()), (INVOICES, SharePosition::at(9))].into());
        assert_eq!(restored.share_version("workers"), Some(1));
    }

    #[test]
    fn a_late_write_undoes_nothing() {
        let ledger = Organisation::new(1).unwrap();
        apply(&ledger, Command::SaveShareGroup(save(2, &[(ORDERS, SharePosition::at(20))])));
        let late = save(1, &[(ORDERS, with_a_hole())]);
        assert_eq!(apply(&ledger, Command::SaveShareGroup(late.clone())), Answer::Refused(Refusal::Outdated));
        assert_eq!(ledger.positions("workers"), [(ORDERS, SharePosition::at(20))].into());

        apply(&ledger, Command::DeleteGroup("workers".into()));
        apply(&ledger, Command::SaveShareGroup(SaveShareGroup { members: None, ..late }));
        assert_eq!(ledger.snapshot(), Organisation::new(1).unwrap().snapshot(), "earlier releases can read it");
    }

    #[test]
    fn positions_count_as_offsets_and_go_with_their_topic() {
        let ledger = Organisation::with_limits(1, Limits { offsets_max: 1, ..Limits::default() }).unwrap();
        apply(&ledger, Command::SaveShareGroup(save(1, &[(ORDERS, with_a_hole())])));
        let second = Command::SaveShareGroup(save(2, &[(INVOICES, with_a_hole())]));
        assert_eq!(apply(&ledger, second.clone()), Answer::Refused(Refusal::TooManyOffsets));
        apply(&ledger, Command::ForgetTopic(ORDERS.topic));
        assert!(ledger.state.read().groups["workers"].shares.positions.is_empty());
        assert_eq!(apply(&ledger, second), Answer::GroupSaved(true));
        apply(&ledger, Command::SaveShareGroup(SaveShareGroup { is_whole: true, ..save(3, &[]) }));
        assert!(ledger.positions("workers").is_empty());
    }
}
