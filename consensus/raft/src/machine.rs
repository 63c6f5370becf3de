//! Defines the trait that a ledger implements to be replicated by a Raft group.

use std::collections::BTreeSet;
use std::io::{self, Read, Write};

use bytes::Bytes;

/// A deterministic state machine. Its methods may block, and are only called on blocking threads.
///
/// `meta` is an opaque marker of how far the machine has applied. The machine must store it *atomically* with its
/// state, so that after a crash [`applied`](Machine::applied) matches exactly the state that survived. An in-memory
/// machine starts empty and returns `None`; it is then restored from the last snapshot and the log.
///
/// `apply` and `install_snapshot` are never called concurrently. `write_snapshot` may run concurrently with `apply`.
///
/// An `Err` means that the machine cannot continue, for example because its storage failed, and stops the group. An
/// invalid *command* must produce an answer, not an error.
pub trait Machine: Send + Sync + 'static {
    /// The `meta` of the current state, or `None` if nothing has been applied.
    fn applied(&self) -> Option<Bytes>;

    /// Applies a command and returns its answer. For Raft's own entries there is no command, and only `meta` changes.
    fn apply(&self, meta: Bytes, command: Option<&Bytes>) -> io::Result<Bytes>;

    /// Called after each batch of entries has been applied, before their answers are returned and the applied index is
    /// published.
    fn end_batch(&self) {}

    /// Writes a consistent snapshot of the state, and returns its `meta`.
    fn write_snapshot(&self, out: &mut dyn Write) -> io::Result<Bytes>;

    /// Checks whether a snapshot from another node may be installed. Its checksum has been verified. Only the machine
    /// can verify its content, and it must do so if members do not trust each other.
    ///
    /// Returns the generations of the group's members (see [`Setup::members`](super::Setup::members)) that the snapshot
    /// proves, from the first on, or an empty list. They may include changes that this node has not heard of yet.
    fn verify_snapshot(&self, meta: &Bytes, input: &mut dyn Read) -> io::Result<Vec<BTreeSet<u64>>>;

    /// Replaces the state.
    fn install_snapshot(&self, meta: Bytes, input: &mut dyn Read) -> io::Result<()>;
}
