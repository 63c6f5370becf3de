//! This module says whether our organisation's nodes are those that the system ledger lists.
//!
//! They are not if our root has replaced them without the network: after a [removal](super::Departure), or in a restore
//! while the core was off. The node then works with the roster from its own files, and its shared ledgers are
//! [frozen](crate::state_machine::SystemState::is_frozen).

use super::Roster;
use std::sync::Arc;
use waybill_types::OrganisationNodes;

/// Where the organisation that uses a roster stands with the network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// The system ledger decides which nodes we have.
    Recorded,
    /// We have been removed, and all other organisations count as having left.
    Removed,
    /// Our node was restored while the core was off, and the network does not know it. The other organisations count as
    /// switched off, so nothing is given up because of their absence.
    Unadmitted,
    /// The network has admitted that node, but our copy of the system ledger may not show it yet.
    Admitted,
}

impl Roster {
    /// Where our organisation stands with the network.
    pub fn standing(&self) -> Standing {
        self.standing
    }

    /// Whether our node has no contact with other organisations, so that only our root has a say in our nodes.
    pub fn are_we_alone(&self) -> bool {
        matches!(self.standing, Standing::Removed | Standing::Unadmitted)
    }

    /// Whether our node was restored while the core was off, and has yet to rejoin.
    pub fn are_we_unadmitted(&self) -> bool {
        self.standing == Standing::Unadmitted
    }

    /// Lists our nodes after each change that our copy of the system ledger may lack. After a removal, the list begins
    /// with the nodes that we had then.
    pub fn unrecorded_parts(&self) -> impl Iterator<Item = &OrganisationNodes> {
        self.unrecorded.iter().map(Arc::as_ref)
    }

    /// Returns this roster for a member that goes on without the network.
    pub(crate) fn unadmitted(self) -> Self {
        Roster { standing: Standing::Unadmitted, ..self }
    }

    /// Returns this roster for a member whose nodes the network has admitted since it had the roster `alone`.
    pub(crate) fn admitted_after(self, alone: &Roster) -> Self {
        Roster { standing: Standing::Admitted, unrecorded: alone.unrecorded.clone(), ..self }
    }
}
