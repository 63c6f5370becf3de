//! The connector's side of backups. What a backup consists of is decided in `waybill-node`.
//!
//! | module | holds |
//! |---|---|
//! | `batches` | payloads with their keys, on their way out of a node and into its successor |
//! | `cipher` | encryption to an organisation's root |
//! | `destination` | the folder or bucket that holds a backup |

mod batches;
mod cipher;
mod destination;

pub(crate) use batches::export;
pub use batches::{Exported, Importer};
pub use cipher::{RootLock, RootOpener};
pub use destination::{Destination, DestinationError, MISTYPED_BUCKET, is_mistyped_bucket};
