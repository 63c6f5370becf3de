//! Holds the state that a node keeps while organisations and nodes join or leave.
//!
//! | module | holds |
//! |---|---|
//! | `invitations` | the codes that this node has issued, and who has used them |
//! | `proposals` | the changes of the network that wait for signatures |
//! | `spreading` | passing proposals on to other nodes, and submitting signed ones to the system ledger |
//! | `file` | how the lists of invitations and proposals are stored |

mod file;
mod invitations;
mod proposals;
mod spreading;

pub use file::SaveError;
pub use invitations::{CodeError, Invitations, Issued, Usage};
pub use proposals::{Approval, Pending, ProposalError, Proposals};
pub use spreading::{OrderError, order, run};
