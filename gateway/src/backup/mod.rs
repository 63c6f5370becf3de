//! `waybill backup` and `waybill restore`. The format and the node's side are in [`waybill_node::backup`].
//!
//! | module | holds |
//! |---|---|
//! | `backup_files` | the files of a backup in its folder or bucket |
//! | `source` | a backup as its root reads it |
//! | `restore` | the steps of a restore, in their order |
//! | `directory` | the successor's configuration, keys and archive |
//! | `rejoin` | how a successor, which no node knows yet, gets into the network |
//! | `payloads` | the successor's payloads, and which are lost |

mod backup_files;
mod directory;
mod payloads;
mod rejoin;
mod restore;
mod source;

pub use backup_files::{BackupError, BackupFiles, Checked, Updated};
pub(crate) use rejoin::server::start;
pub use restore::{Restore, Say};

/// A message for the operator.
type Failure = Box<dyn std::error::Error + Send + Sync>;
