//! This module holds the fuzz targets of this crate.
//!
//! It is built only with the feature `fuzzing`, and is not part of the API.
//!
//! | target | what comes from another organisation |
//! |---|---|
//! | [`execute`] | ledger entries: executed, certified, verified, anchored, flushed, read |
//! | [`global`] | commands and snapshots of the global ledger |
//! | [`head`] | a snapshot of a partition's certified state |
//! | [`cut`] | a ledger's cut |
//! | [`deletions`] | questions about erasures, and their proofs |
//! | [`listing`] | a hidden member's question about the system ledger, its answer, and proofs of lost leaves |

mod cut;
mod deletions;
mod execute;
mod global;
mod head;
mod listing;

use crate::fixture;
use crate::fixture::Chain;
use std::cell::RefCell;
use std::sync::LazyLock;
use waybill_storage::archive::Archive;
use waybill_types::fuzzing::Target;

/// All of them.
pub const TARGETS: [Target; 7] = [
    execute::EXECUTE,
    global::COMMANDS,
    global::SNAPSHOT,
    head::HEAD,
    cut::CUT,
    deletions::DELETIONS,
    listing::LISTING,
];

/// Allows for the database's own caches: we only measure what an input makes it hold.
const DATABASE_MEMORY_BYTES: (usize, usize) = (64 << 20, 4 << 10);

/// The chains of the standard story: the system ledger's and one partition's.
pub static STORY: LazyLock<(Chain, Chain)> = LazyLock::new(|| fixture::story(&fixture::four()));

thread_local! {
    static ARCHIVES: RefCell<Vec<Archive>> = const { RefCell::new(Vec::new()) };
}

/// Gives `run` an empty archive. It is reused between runs on this thread, because creating one takes longer than most
/// runs.
pub fn with_archive<T>(run: impl FnOnce(Archive) -> T) -> T {
    let archive = ARCHIVES.with(|archives| archives.borrow_mut().pop()).unwrap_or_else(Archive::temporary);
    let result = run(archive.clone());
    archive.clear();
    // Rows that have reached the disk are not cleared.
    if archive.range(..).next().is_none() {
        ARCHIVES.with(|archives| archives.borrow_mut().push(archive));
    }
    result
}
