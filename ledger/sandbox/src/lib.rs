//! This crate runs contracts, which are WebAssembly modules, deterministically and within fixed limits.
//!
//! `docs/reference/contracts.md` describes the ABI.
//!
//! # Invariants
//! - Whether a module loads depends only on its bytes and the [`Runtime`].
//! - A [`Run`], including its fuel and the text of a [`Fault`], depends only on the module, the runtime and the hook's
//!   arguments.
//! - A machine that runs out of memory panics instead of reporting a fault that other replicas would not see.
//!
//! # Adding a runtime
//! The module `wasmi2` is frozen: its interpreter, limits, prices and host functions decide outcomes on ledgers. To
//! change any of them, add a variant to [`Runtime`], a module beside `wasmi2`, and an arm to each `match` in
//! `module.rs`. Cargo links only one release per major version from a registry, so a second wasmi 2.x has to come from
//! another source.
#![forbid(unsafe_code)]

extern crate alloc;

mod floats;
mod hook;
mod module;
mod outcome;
mod state;
#[cfg(test)]
mod tests;
mod wasmi2;

pub use floats::explain_floats;
pub use hook::{Batch, Call, Decision, Delivery, Hook, Record};
pub use module::{Module, Pass};
pub use outcome::{Event, Fault, LoadError, Permission, Run, Verdict};
pub use state::State;
pub use waybill_types::conditions::Runtime;

use waybill_types::Digest;
use waybill_types::digest::Hasher;

/// The size of the largest module.
pub const MODULE_BYTES_MAX: usize = 256 << 10;
/// Longer reasons are cut to this length.
pub const REASON_BYTES_MAX: usize = 256;
/// The maximum number of headers in a record that a contract reads or writes.
pub const HEADERS_MAX: usize = 1024;

/// A module's identity: its plain SHA-256, as `sha256sum` prints it.
pub fn hash(bytes: &[u8]) -> Digest {
    let mut hasher = Hasher::untagged();
    hasher.update(bytes);
    hasher.finish()
}
