//! This is the node's side of backups; `waybill backup` and `waybill restore` do the rest.
//!
//! A backup consists of an *index*, which the node has signed, and the *pieces* that the index names by their hashes.
//! Each piece is encrypted to the organisation's root, and never changes. Anyone who carries or stores a backup can
//! therefore check it, but can neither read nor alter it.
//!
//! | module | holds |
//! |---|---|
//! | `format` | the index, and the messages between the command and the node |
//! | `run` | one run: which backup it continues, and the moment that it captures |
//! | `partition` | which of a ledger's pieces can stay, and writing the new ones |
//! | `selection` | which batches a backup should have, and which version of each payload |
//! | `chain` | the pieces that hold a replica's blocks |
//! | `evidence` | the pieces with all else that receipts, audits and statements need |
//! | `last` | when and where the node was last backed up |
//! | `results` | what the last run has come to in each destination, and the alerts about that |
//! | `schedule` | when a destination needs a run besides the nightly one |
//! | `catch_up` | what a successor must catch up on before it serves partners or hands out received batches |
//! | `alone` | the state of a successor that was made while the core was off, until it has rejoined |

mod alone;
mod catch_up;
mod chain;
mod evidence;
mod format;
mod last;
mod partition;
mod reopening;
mod results;
mod run;
mod schedule;
mod selection;

pub use alone::{ALONE_FILE, Alone, AloneState, Gaps};
pub use catch_up::{INHERITED_BACKUP_FILE, RestoreCatchUp, RestoreState, may_have_sent, takeovers_since};
pub use format::{
    BackupRequest, Batches, BeforeCut, Blocks, Chain, Evidence, Frame, Index, IndexError, Kept, Lacking, LastBlock,
    Piece, REQUEST_BYTES_MAX, Rows, Signed, State, Unchained,
};
pub use last::{BACKUP_AGE_MS_MAX, Completed, LastBackup};
pub use reopening::{Reopening, ReopeningError, describe_grant};
pub use results::{Destination, Ended, Outcome, Results, Written};
pub use run::{Backups, BeginError, EXTRACT_FILE, LACKING_FILE, OwnFile, REMOVAL_FILE, Run, S3_KEY_FILE};
pub use schedule::{Due, keeps_system_ledger_alone};

use waybill_ledger::state_machine::SystemState;
use waybill_types::LedgerId;

/// Describes a ledger for the operator, such as `orders, partition 3`. It names the owner too, if several topics have
/// that name.
pub fn describe(system: &SystemState, ledger: LedgerId) -> String {
    match system.topic(ledger.topic) {
        Some(topic) if system.topics_named(&topic.name).nth(1).is_some() => {
            format!("{}, partition {}", topic.full_name(), ledger.partition)
        }
        Some(topic) => format!("{}, partition {}", topic.name, ledger.partition),
        None if ledger == LedgerId::SYSTEM => "the system ledger".to_owned(),
        None => ledger.to_string(),
    }
}
