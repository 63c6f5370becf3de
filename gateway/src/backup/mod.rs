//! `waybill backup` and `waybill restore`. The format and the node's side are in [`waybill_node::backup`].
//!
//! | module | holds |
//! |---|---|
//! | `shelf` | the files of a backup in its folder or bucket |
//! | `source` | a backup as its root reads it |
//! | `restore` | the steps of a restore, in their order |
//! | `directory` | the successor's configuration, keys and archive |
//! | `talk`, `survivor`, `comeback` | how a successor, which no node knows yet, gets into the network: the protocol, and its two sides |
//! | `payloads` | the successor's payloads, and which are lost |

mod comeback;
mod directory;
mod payloads;
mod restore;
mod shelf;
mod source;
mod survivor;
mod talk;

pub use restore::{Restore, Say};
pub use shelf::{Checked, Shelf, Updated};
pub(crate) use survivor::start;

/// A message for the operator.
type Failure = Box<dyn std::error::Error + Send + Sync>;
