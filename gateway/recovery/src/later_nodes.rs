//! Allows for nodes that the root admitted after the backup was taken, such as the successor of an earlier restore.
//!
//! Such a node may have taken partitions over and appended records that the backup knows nothing of. So the gap of a
//! takeover grows to skip those offsets, and members are waited for, since they may have that node's blocks.

use super::{Failure, Restore, Say, gap_advice};
use waybill_ledger::partition::Reader;
use waybill_types::takeover::{GAP, GAP_MAX};
use waybill_types::{NodeId, Rules};

/// The nodes that came after the backup, oldest first. They are looked up once, before the root's list of nodes
/// changes.
#[derive(Default)]
pub(super) struct LaterNodes(pub Vec<NodeId>);

impl LaterNodes {
    /// Whether the restore may go on without members that are off.
    pub fn let_members_be_left_out(&self, restore: &Restore) -> bool {
        restore.leaves_out_members && self.0.is_empty()
    }

    /// How many offsets the takeover of a partition skips. `asked` is the operator's choice, if there is one.
    pub fn gap_in(&self, reader: &Reader, asked: Option<u32>) -> u32 {
        let may_lack_takeover = self.0.last().is_some_and(|node| reader.membership().index_of(*node).is_none());
        match asked {
            Some(gap) => gap,
            None if may_lack_takeover && reader.rules().is_some_and(Rules::takeovers_have_options) => {
                GAP_MAX - self.room_for_last()
            }
            None => GAP,
        }
    }

    /// Like `gap_in`, for a partition that may lack the takeovers of all these nodes.
    pub fn widest_gap(&self, asked: Option<u32>) -> u32 {
        asked.unwrap_or_else(|| GAP_MAX - self.room_for_last())
    }

    /// Tells the operator what the gap will be, and fails if the rules do not allow the one that was `asked` for.
    pub fn check_gap(&self, asked: Option<u32>, rules: Option<Rules>, say: Say<'_>) -> Result<(), Failure> {
        match asked {
            Some(_) if rules.is_some_and(|rules| !rules.takeovers_have_options()) => {
                return Err("--gap needs rules 0.4: leave it out".into());
            }
            Some(gap) => say(gap_advice(gap)),
            None => {}
        }
        if let Some(node) = self.0.last() {
            let offsets = match asked.is_none() && rules.is_some_and(Rules::takeovers_have_options) {
                true => format!("the gap grows, to skip up to {} records that it took", self.room_for_last()),
                false => "its offsets are used again: a larger gap needs rules 0.4, and no --gap".to_owned(),
            };
            say(format!("Node {node} came after this copy, so all members are waited for."));
            say(format!("In partitions of which nobody supplies its blocks, {offsets}."));
        }
        Ok(())
    }

    /// Returns how far the gap exceeds the previous successor's gap, which is how many of that node's records it can
    /// skip. The amount halves with each successor made from the same copy, which keeps the gap within [`GAP_MAX`].
    fn room_for_last(&self) -> u32 {
        (GAP_MAX - GAP).unbounded_shr(self.0.len() as u32)
    }
}
