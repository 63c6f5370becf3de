//! This module restores a new organisation ledger from the snapshot in a backup.
//!
//! The snapshot is sent in parts through the Raft log, so that nodes which join later get it too.

use super::Organisation;
use super::command::{Answer, Command, Refusal};
use super::leaders::Leaders;
use super::state::State;
use super::txns::TxnPhase;
use bytes::Bytes;
use std::collections::BTreeSet;
use std::sync::Arc;
use waybill_types::codec::{Codec, DecodeError};
use waybill_types::codec_struct;
use waybill_types::txn::TxnOutcome;

/// The size of one part of the snapshot, which is well below the size limit of a command.
const PART_BYTES: usize = 4 << 20;

/// One part of a snapshot. The snapshot replaces the ledger's state once its last part has arrived.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestorePart {
    /// The position of this part in the snapshot, in bytes.
    pub offset: u64,
    /// The content of this part.
    pub bytes: Bytes,
    /// Whether this is the snapshot's last part.
    pub is_last: bool,
}
codec_struct!(RestorePart { offset, bytes, is_last });

/// What a successor takes from the snapshot of an organisation whose nodes are all lost.
#[derive(Debug)]
pub struct Inheritance {
    /// The commands that restore the state, to be applied in order.
    pub commands: Vec<Command>,
    /// The producer id and number of each transaction that is known to be committed, and may lack markers.
    pub committed: BTreeSet<(i64, u64)>,
}

impl Inheritance {
    /// Prepares a backup's snapshot for a successor.
    ///
    /// The lost nodes' registrations and leader assignments are left out. So are all transactional ids: their producers
    /// may have had later epochs since the backup, so they must get new producer ids. The offsets of transactions that
    /// are known to be committed are kept. The terms of invitations are left out too, since they may have been revoked
    /// or applied since the backup.
    pub fn of(snapshot: &Bytes) -> Result<Self, DecodeError> {
        let mut state = State::from_bytes(snapshot)?;
        let mut committed = BTreeSet::new();
        for (_, txn) in std::mem::take(&mut state.txns).iter() {
            if matches!(txn.phase, TxnPhase::Prepare | TxnPhase::Complete) && txn.marker.ending == TxnOutcome::Commit {
                committed.insert((txn.marker.producer_id, txn.marker.number));
                state.store_offsets(txn.offsets.clone());
            }
        }
        state.leaders = Leaders::default();
        state.gateways.forget_nodes();
        state.arriving.clear();
        state.terms = Arc::default();
        Arc::make_mut(&mut Arc::make_mut(&mut state.home).decisions).inherit();
        let snapshot = state.to_bytes();
        let part = |offset: usize| {
            let end = snapshot.len().min(offset + PART_BYTES);
            let bytes = snapshot.slice(offset..end);
            let is_last = end == snapshot.len();
            Command::Restore(RestorePart { offset: offset as u64, bytes, is_last })
        };
        Ok(Inheritance { commands: (0..snapshot.len()).step_by(PART_BYTES).map(part).collect(), committed })
    }
}

impl Organisation {
    /// Returns the producer id that will be handed out next. All earlier ids of this organisation are lower.
    pub fn next_producer_id(&self) -> i64 {
        self.state.read().next_producer_id()
    }
}

impl State {
    /// Adds one part of a snapshot, and installs the snapshot after its last part. A part may be repeated, and a part
    /// at offset 0 starts the transfer again.
    pub(super) fn restore(&mut self, RestorePart { offset, bytes, is_last }: RestorePart) -> Result<Answer, Refusal> {
        let offset = usize::try_from(offset).ok().filter(|offset| *offset <= self.arriving.len());
        self.arriving.truncate(offset.ok_or(Refusal::Malformed)?);
        self.arriving.extend_from_slice(&bytes);
        if is_last {
            let mut restored = State::from_bytes(&std::mem::take(&mut self.arriving).into());
            if let Ok(restored) = &mut restored {
                restored.producer_ids_used = restored.producer_ids_used.max(self.producer_ids_used);
            }
            restored.and_then(|restored| self.replace(restored)).map_err(|_| Refusal::Malformed)?;
        }
        Ok(Answer::Restored(is_last))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::organisation::{
        AddToTxn, CommitOffsets, CommittedOffset, EndTxn, InitTxn, OffsetCommit, Registration, SaveGroup, TxnCommand,
        TxnStep,
    };
    use waybill_types::{NodeId, TopicId};

    const TOPIC: TopicId = TopicId([7; 16]);

    fn apply(ledger: &Organisation, command: &Command) -> Answer {
        Answer::from_bytes(&ledger.apply(&command.to_bytes())).unwrap()
    }

    /// Begins a transaction that commits offset 5 for the group of its own name.
    fn transact(ledger: &Organisation, id: &str, ending: Option<TxnOutcome>) -> i64 {
        let step = |step| apply(ledger, &Command::Txn(TxnCommand { id: id.into(), time_ms: 100, step }));
        let Answer::Txn(producer) = step(TxnStep::Init(InitTxn { timeout_ms: 1000, current: None })) else { panic!() };
        let committed = CommittedOffset { offset: 5, leader_epoch: -1, metadata: String::new(), time_ms: 0 };
        let entries = vec![OffsetCommit { topic: TOPIC, partition: 0, committed }];
        let offsets = Some(CommitOffsets { group: id.into(), entries });
        step(TxnStep::Add(AddToTxn { producer, may_begin: true, partitions: Vec::new(), offsets }));
        ending.map(|ending| step(TxnStep::End(EndTxn { producer, ending, bumps_epoch: false })));
        producer.id
    }

    #[test]
    fn a_successor_gets_decided_offsets_and_neither_nodes_nor_producer_ids() {
        let lost = Organisation::new(3).unwrap();
        apply(&lost, &Command::RegisterGateway(Registration { node: NodeId(1), listeners: Vec::new() }));
        let decided = transact(&lost, "decided", Some(TxnOutcome::Commit));
        transact(&lost, "aborted", Some(TxnOutcome::Abort));
        transact(&lost, "open", None);

        let successor = Organisation::after_total_loss(3, 1).unwrap();
        let inheritance = Inheritance::of(&lost.snapshot());
        let Inheritance { commands, committed } = inheritance.unwrap();
        assert_eq!(apply(&successor, &commands[0]), Answer::Restored(true));
        assert_eq!(committed, [(decided, 100)].into());
        assert_eq!((successor.groups(), successor.gateways()), (vec!["decided".to_owned()], Vec::new()));
        assert_eq!(successor.committed("decided", TOPIC, 0).unwrap().offset, 5);
        assert_eq!(transact(&successor, "decided", None), (3 << 48) + (1 << 32));
        assert_eq!(apply(&Organisation::new(4).unwrap(), &commands[0]), Answer::Refused(Refusal::Malformed));
    }

    #[test]
    fn a_large_state_arrives_in_parts_that_survive_repetition_and_a_snapshot() {
        let lost = Organisation::new(3).unwrap();
        for group in ["a", "b", "c"] {
            apply(&lost, &Command::SaveGroup(SaveGroup { group: group.into(), metadata: vec![1; 3 << 20].into() }));
        }
        let commands = Inheritance::of(&lost.snapshot()).unwrap().commands;
        let [first, second, third] = &commands[..] else { panic!("{} parts", commands.len()) };
        let successor = Organisation::new(3).unwrap();
        let later = Organisation::new(3).unwrap();
        assert_eq!(apply(&successor, second), Answer::Refused(Refusal::Malformed));
        for part in [first, second, second] {
            assert_eq!(apply(&successor, part), Answer::Restored(false));
        }
        assert!(successor.groups().is_empty());
        later.install(&successor.snapshot()).unwrap();
        assert_eq!(apply(&later, third), Answer::Restored(true));
        assert!(later.snapshot() == lost.snapshot());
    }
}
