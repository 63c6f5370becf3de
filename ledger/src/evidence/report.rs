//! Translates a leaf into the evidence that it gives about offsets.
//!
//! The index, the cut and the verifier all use this one translation, so that they agree.

use super::Level;
use crate::state_machine::RefuseReason;
use waybill_types::conditions::Ruling;
use waybill_types::{Leaf, LedgerEntry, Offset, OrgId, Outcome};

/// Evidence of one level about one organisation.
pub struct Report<'a> {
    /// What has happened, such as a retrieval or a receipt.
    pub level: Level,
    /// The organisation that the evidence is about.
    pub org: &'a OrgId,
    /// The offsets that the evidence covers.
    pub about: About,
    /// Whether the report counts only for batches that the reporting organisation has sent.
    pub is_senders_word: bool,
}

/// The offsets that a [`Report`] covers.
#[derive(Clone, Copy)]
pub enum About {
    /// An inclusive range of offsets.
    Offsets(Offset, Offset),
    /// The whole batch that has this offset.
    Batch(Offset),
}

impl<'a> Report<'a> {
    /// What a leaf by `actor` reports. Returns `None` for sends, rewrites, drops and the ends of transactions, which
    /// are handled separately.
    pub fn of(leaf: &'a Leaf, actor: &'a OrgId) -> Option<Self> {
        use About::{Batch, Offsets};
        if leaf.outcome != Outcome::Recorded {
            return None;
        }
        let (level, org, about) = match &leaf.entry {
            LedgerEntry::Retrieve(served) => (Level::Retrieved, &served.receiver, Offsets(served.first, served.last)),
            LedgerEntry::Receive(receive) => (Level::Received, actor, Offsets(receive.first, receive.last)),
            LedgerEntry::ReceiveAgain(again) => (Level::Rechecked, actor, Offsets(again.first, again.last)),
            LedgerEntry::RecordRoots(roots) => {
                (Level::of_record_roots(roots.revision), actor, Offsets(roots.first, roots.last))
            }
            LedgerEntry::FilesChecked(checked) => (Level::Checked, actor, Offsets(checked.first, checked.last)),
            LedgerEntry::Commit(commit) => (Level::Committed, actor, Offsets(0, commit.offset.saturating_sub(1))),
            LedgerEntry::Refuse(refuse) => {
                let by_receiver = refuse.reason == RefuseReason::FailedCheck as u16 && refuse.to == *actor;
                (if by_receiver { Level::FailedCheck } else { Level::Refused }, &refuse.to, Batch(refuse.offset))
            }
            LedgerEntry::Erase(erase) => (Level::Erased, actor, Offsets(erase.first, erase.last)),
            LedgerEntry::Destroy(destroy) => {
                let level = if destroy.kept.is_some() { Level::Kept } else { Level::Destroyed };
                (level, actor, Offsets(destroy.first, destroy.last))
            }
            LedgerEntry::Dispute(dispute) => (Level::Disputed, &dispute.receiver, Offsets(dispute.first, dispute.last)),
            LedgerEntry::NotServed(claim) => (Level::NotServed, actor, Offsets(claim.first, claim.last)),
            LedgerEntry::Answer(answer) => (Level::Answered, &answer.reader, Offsets(answer.first, answer.last)),
            LedgerEntry::Decide(decide) => {
                let level = if decide.ruling == Ruling::Release { Level::Released } else { Level::Rejected };
                (level, actor, Batch(decide.offset))
            }
            _ => return None,
        };
        // The owner erases whole batches, whereas a sender can erase only its own records.
        let erases_own = matches!(&leaf.entry, LedgerEntry::Erase(erase) if erase.records_only);
        Some(Report { level, org, about, is_senders_word: level.is_senders_word() || erases_own })
    }
}
