//! Defines what a ledger's leaves say about a batch, and how a leaf is proved.
//!
//! Cuts, the global ledger's index, receipts and audits all build on this module, so that they agree with each other.

mod inclusion;
mod level;
pub mod path;
mod proof;
mod record_tree;
mod report;
mod source;

pub use inclusion::{Included, Inclusion, signed_batches};
pub use level::Level;
pub use proof::{BAD_SIGNATURE, NOT_IN_ENVELOPE, NOT_IN_TREE, signer};
pub use proof::{Proof, SignedLeaf};
pub use record_tree::{ChosenRecord, ChosenRecords, RecordTree};
pub use report::{About, Report};
pub use source::{Deliveries, LedgerSource, SourceError, SystemSource};
