//! This module defines the options of a restore, which all of its steps consult.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;
use waybill_setup::directory::{Listening, NodeDir};
use waybill_types::{NodeId, OrgId};

/// Prints a line for the operator.
pub type Say<'a> = &'a dyn Fn(String);

/// What the operator has asked for.
#[derive(Clone)]
pub struct Restore {
    /// The root's directory.
    pub root: PathBuf,
    /// The successor's directory.
    pub dir: NodeDir,
    /// The address and ports, where they differ from the lost node's.
    pub listening: Listening,
    /// The successor's number, or `None` to pick a free one.
    pub id: Option<NodeId>,
    /// Whether the organisation's other nodes are lost too.
    pub dismisses_all: bool,
    /// The organisations that are not waited for.
    pub without: BTreeSet<OrgId>,
    /// Whether members that are switched off are also not waited for.
    pub leaves_out_members: bool,
    /// How many offsets takeovers skip, if not the default.
    pub gap: Option<u32>,

    /// Whether to give up the contents of damaged pieces.
    pub skips_damaged: bool,
    /// Whether changes of the system ledger that only hidden members know of are given up.
    pub loses_changes: bool,
    /// How long each step waits for other nodes.
    pub patience: Duration,
}

/// Returns the message that tells the operator when a gap of this size is safe.
pub fn gap_advice(gap: u32) -> String {
    format!(
        "A gap of {gap} is safe only if no partition took {gap} or more records after its newest copy. Otherwise offsets are used twice, and \
         consumers that keep their own offsets may skip new records. Groups go back by themselves."
    )
}
