//! The node's side of backups. The commands `waybill backup` and `waybill restore` do the rest.
//!
//! A backup is an *index*, which the node has signed, and the *pieces* that it names by their hashes. Each piece is encrypted to the
//! organisation's root, and never changes. So whoever carries or stores a backup can check it, but can neither read nor alter it.
//!
//! | module | holds |
//! |---|---|
//! | `format` | the index, and what the command and the node say to each other |
//! | `run` | one run: whose backup it continues, and the moment that it shows |
//! | `partition` | which of a ledger's pieces stay, and the new ones |
//! | `selection` | which batches a backup should have, and which of their payloads |
//! | `chain` | the same for a ledger's blocks and countersignatures |
//! | `last` | when and where the node was last backed up |
//! | `catch_up` | what a successor must catch up on before it serves partners, and what it has received |

mod catch_up;
mod chain;
mod format;
mod last;
mod partition;
mod run;
mod selection;

pub use catch_up::{INHERITED_BACKUP_FILE, RestoreCatchUp, RestoreState, may_have_sent, takeovers_since};
pub use format::{
    BackupRequest, Batches, Blocks, Chain, Evidence, Frame, Index, IndexError, Kept, Lacking, LastBlock, Piece,
    REQUEST_BYTES_MAX, Signed, State,
};
pub use last::{Completed, LastBackup};
pub use run::{Backups, BeginError, EXTRACT_FILE, OwnFile, REMOVAL_FILE, Run, S3_KEY_FILE};

use waybill_ledger::state_machine::SystemState;
use waybill_types::LedgerId;

/// A ledger in words.
pub fn describe(system: &SystemState, ledger: LedgerId) -> String {
    match system.topic(ledger.topic) {
        Some(topic) => format!("{}, partition {}", topic.name, ledger.partition),
        None if ledger == LedgerId::SYSTEM => "the system ledger".to_owned(),
        None => ledger.to_string(),
    }
}
