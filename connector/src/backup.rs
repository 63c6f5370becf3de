//! This module is the connector's part of backups.
//!
//! It exports, encrypts and imports payloads. `waybill-node` decides what a backup consists of.
//!
//! | module | holds |
//! |---|---|
//! | `batches` | exporting payloads with their keys from a node, and importing them into its successor |
//! | `cipher` | encryption to an organisation's root |
//! | `destination` | the folder or bucket that holds a backup |

mod batches;
mod cipher;
mod destination;

pub(crate) use batches::export;
pub use batches::{Exported, Importer};
pub use cipher::{RootLock, RootOpener};
pub use destination::{Destination, DestinationError, MISTYPED_BUCKET, is_mistyped_bucket};
