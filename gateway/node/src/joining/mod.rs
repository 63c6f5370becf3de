//! Holds the state that a node keeps while organisations and nodes join or leave.
//!
//! | module | holds |
//! |---|---|
//! | `invitations` | the codes that this node has issued, and who has used them |
//! | [`terms`] | what the holders of those codes get when they join |
//! | `fulfilment` | giving them that, or cancelling it |
//! | `replacements` | which of those codes are for a node that replaces another |
//! | `dismissal` | whether the organisation can do without the replaced node |
//! | `proposals` | the changes of the network that wait for signatures |
//! | `spreading` | passing proposals on to other nodes, and submitting signed ones to the system ledger |
//! | `file` | how these lists are stored |

mod dismissal;
mod file;
mod fulfilment;
mod invitations;
mod proposals;
mod replacements;
mod spreading;
pub mod terms;

pub use dismissal::{StillNeeded, check_dispensable, dismissal_of, hand_over};
pub use file::SaveError;
pub use fulfilment::run_terms;
pub use invitations::{CodeError, Invitations, Issued, Usage};
pub use proposals::{Approval, Pending, ProposalError, Proposals};
pub use replacements::{Replacement, Replacements};
pub use spreading::{OrderError, order, run};
