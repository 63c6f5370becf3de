//! Summarises a branch: the blocks of one ledger after some height, and the entries in them that matter.

use std::fmt;
use std::ops::Range;

use waybill_consensus::node::Node;
use waybill_ledger::partition::{ReadError, Reader};
use waybill_types::entry::SystemChange;
use waybill_types::files::DropReason;
use waybill_types::{Height, LedgerEntry, Offset, Outcome};

use crate::backup::describe;
use crate::policy::sparing::decides_removal;
use waybill_types::plural::count;

/// Blocks of this node that the ledger goes on without.
#[derive(Clone, Debug)]
pub struct Branch {
    /// Reads our copy of the ledger, which still includes the branch.
    pub reader: Reader,
    /// The last block before the branch.
    pub shared: Height,
    /// The last block that stays certified when the branch is left. The successor may never serve the blocks from there
    /// up to `shared` again.
    pub(super) certified: Height,
    /// The offsets of its batches.
    pub offsets: Range<Offset>,
    name: String,
    /// How many entries after `certified` our organisation has signed.
    pub(super) own_entries: u64,
    /// Our entries that must be submitted again after the branch is left.
    pub(super) repeated: Vec<LedgerEntry>,
    /// The blocks in which other organisations have restricted or erased something.
    pub(super) restricting: Vec<Height>,
}

impl Branch {
    /// Reads all blocks after `shared` as a branch.
    pub fn after(node: &Node, reader: &Reader, shared: Height) -> Result<Self, ReadError> {
        Self::of_takeover(node, reader, shared, shared)
    }

    /// Like `after`, for a takeover that also leaves out the certificates above the height `certified`.
    pub(super) fn of_takeover(
        node: &Node,
        reader: &Reader,
        shared: Height,
        certified: Height,
    ) -> Result<Self, ReadError> {
        let mut certified = certified.min(shared);
        let cut = node.global().cut_at(reader.ledger()).height;
        while certified > cut
            && reader.certificate_covering(certified)?.is_none_or(|it| it.checkpoint.height != certified)
        {
            certified -= 1;
        }
        let system = node.global().system();
        let first = reader.header(shared)?.map_or(reader.log_start_offset(), |header| header.next_offset);
        let mut branch = Branch {
            reader: reader.clone(),
            shared,
            certified,
            offsets: first..reader.log_end_offset(),
            name: describe(&system, reader.ledger()),
            own_entries: 0,
            repeated: Vec::new(),
            restricting: Vec::new(),
        };
        for height in certified + 1..=reader.executed_height() {
            for leaf in reader.leaves(height)?.into_iter().flatten() {
                let Some((envelope, _)) = leaf.origin.filter(|_| !matches!(leaf.outcome, Outcome::Rejected(_))) else {
                    continue;
                };
                let is_ours = system.roster().owner(envelope.origin) == Some(node.org());
                branch.own_entries += u64::from(is_ours);
                if height <= shared {
                    continue;
                }
                if is_ours {
                    branch.repeated.extend(repeated(node, leaf.entry, first));
                } else if restriction(leaf.entry, first).is_some() && branch.restricting.last() != Some(&height) {
                    branch.restricting.push(height);
                }
            }
        }
        Ok(branch)
    }
}

impl fmt::Display for Branch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.name, count(self.reader.executed_height().saturating_sub(self.shared), "block"))?;
        if !self.offsets.is_empty() {
            write!(f, " with offsets {} to {}", self.offsets.start, self.offsets.end - 1)?;
        }
        write!(f, ", in which we have signed {}", count(self.own_entries, "time"))
    }
}

/// Returns the part of an entry that must stay in force once the branch is left. Both histories have the same batches
/// before the offset `end`.
///
/// A change of retention or compaction counts too. The successor takes it back only if it keeps more records.
pub(super) fn restriction(entry: LedgerEntry, end: Offset) -> Option<LedgerEntry> {
    match entry {
        LedgerEntry::Erase(mut erase) if erase.first < end => {
            erase.last = erase.last.min(end - 1);
            Some(LedgerEntry::Erase(erase))
        }
        LedgerEntry::DropFiles(mut drop) if drop.reason == DropReason::Erased => {
            drop.files.retain(|file| *file < end);
            drop.guard = None;
            (!drop.files.is_empty()).then_some(LedgerEntry::DropFiles(drop))
        }
        LedgerEntry::System(change) => match change.unnumbered().clone() {
            SystemChange::AlterAccess(mut change) => {
                change.removed.retain(|rule| rule.allow);
                change.added.retain(|rule| !rule.allow);
                (change.removed.len() + change.added.len() > 0).then_some(SystemChange::AlterAccess(change))
            }
            SystemChange::AlterSettings(mut change) => {
                change.changes.retain(|(name, _)| decides_removal(name));
                (!change.changes.is_empty()).then_some(SystemChange::AlterSettings(change))
            }
            // A change of the network is kept, because roots have signed it and it may remove an organisation.
            change @ SystemChange::ChangeNetwork(_) => Some(change),
            change => change.only_restricts().then_some(change),
        }
        .map(LedgerEntry::System),
        _ => None,
    }
}

/// Returns what we must submit again for one of our own entries in a branch, if anything.
fn repeated(node: &Node, entry: LedgerEntry, end: Offset) -> Option<LedgerEntry> {
    let change = match &entry {
        LedgerEntry::System(change) => change,
        // We could not sign again for batches that have been deleted or erased since.
        LedgerEntry::Receive(receive) => return (receive.last < end).then_some(entry),
        _ => return restriction(entry, end),
    };
    match change {
        // The change is still queued on the organisation ledger, which forwards it again in the right order.
        SystemChange::Numbered(numbered)
            if node.organisation().home().queue().iter().any(|it| it.numbered == *numbered) =>
        {
            None
        }
        SystemChange::DeleteTopic(_)
        | SystemChange::AlterSettings(_)
        | SystemChange::InstallContract(_)
        | SystemChange::OfferTopics(_)
        | SystemChange::OfferTo(_)
        | SystemChange::HideMembers(_)
        | SystemChange::AskAccess(_) => Some(entry),
        _ => restriction(entry, end),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use waybill_types::entry::Erase;

    #[test]
    fn an_erasure_never_reaches_offsets_that_the_other_branch_may_use_for_other_records() {
        let erase =
            |first, last| LedgerEntry::Erase(Erase { first, last, reason: "asked".into(), records_only: false });
        assert_eq!(restriction(erase(3, 9), 5), Some(erase(3, 4)));
        assert_eq!(restriction(erase(5, 9), 5), None);
    }
}
