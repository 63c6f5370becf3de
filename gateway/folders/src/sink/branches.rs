//! Takes a sink back to where its node has left a branch, if the topic uses the branch's offsets again.
//!
//! The sink would otherwise pass over the files at those offsets, or take them for older versions. Files that it has
//! written from the branch stay in its folder.

use super::Pending;
use super::names::Written;
use crate::session::{Failure, Session};
use crate::state::{Key, Row, State};
use std::io;
use waybill_broker::files::Event;
use waybill_storage::table::Change;
use waybill_types::{Codec, Offset};

/// Changes the sink's state for each branch that the node has left since the sink last looked.
pub(super) fn go_back(session: &Session) -> Result<(), Failure> {
    let state = &session.state;
    let broker = &session.status.broker;
    let ledger = session.topic.ledger();
    let seen = state.read(Row::BranchPoint(ledger))?.unwrap_or(0);
    for (number, point) in broker.exchange.branch_points.left_since(&broker.ledgers.consensus, ledger, seen)? {
        let mut changes = if point.reuses_offsets { forget_from(state, point.offset)? } else { Vec::new() };
        changes.push(Row::BranchPoint(ledger).set(&number));
        state.write(changes);
    }
    Ok(())
}

/// Returns the changes after which the state knows nothing of the offsets from `end` on.
fn forget_from(state: &State, end: Offset) -> io::Result<Vec<Change>> {
    let mut changes = Vec::new();
    for row in [Row::Next, Row::Withdrawn] {
        changes.extend(state.read::<Offset>(row)?.filter(|offset| *offset > end).map(|_| row.set(&end)));
    }
    changes.extend(remove_from::<Pending>(state, Row::Pending, end)?);
    changes.extend(remove_from::<Event>(state, Row::Event, end)?);
    changes.extend(remove_from::<bool>(state, Row::Again, end)?);
    for row in state.all::<Key, Written>(Row::Name(Key::default())) {
        let (key, mut written) = row?;
        // The row stays, since it allows the sink to replace the file that it has written.
        if written.manifest >= end {
            written.manifest = end - 1;
            changes.push(Row::Name(key).set(&written));
        }
    }
    Ok(changes)
}

fn remove_from<T: Codec>(state: &State, row: fn(Offset) -> Row, end: Offset) -> io::Result<Vec<Change>> {
    let offsets = state.all::<Offset, T>(row(0)).map(|found| found.map(|(offset, _)| offset));
    let offsets = offsets.collect::<io::Result<Vec<_>>>()?;
    Ok(offsets.into_iter().filter(|offset| *offset >= end).map(|offset| row(offset).unset()).collect())
}
