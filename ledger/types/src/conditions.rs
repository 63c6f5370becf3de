//! Defines the conditions that an owner can set on a topic.
//!
//! A contract is a WebAssembly module that checks each batch. Sealing encrypts each batch with a key of its own. A
//! delivery deadline limits how long a sender may take to serve a batch. The entries that install a contract, and that
//! end a quarantine, are here too. A quarantine withholds a sequenced batch from consumers.

use crate::digest::{Commitment, Digest};
use crate::ids::Offset;
use crate::{codec_enum, codec_struct};
use alloc::string::String;
use bytes::Bytes;

/// A partition's conditions. The default has none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Conditions {
    /// `waybill.contract`.
    pub contract: Option<Binding>,
    /// `waybill.sealing`.
    pub sealing: Option<Sealing>,
    /// `waybill.delivery.deadline.ms`: how long a sender has to serve a batch that a reader has demanded.
    pub delivery_deadline_ms: Option<u64>,
}
codec_struct!(Conditions { contract, sealing, delivery_deadline_ms });

impl Conditions {
    /// Whether no condition is set.
    pub fn is_empty(&self) -> bool {
        *self == Conditions::default()
    }
}

/// Identifies the exact contract that a topic uses.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
#[display("{name}@{module}")]
pub struct Binding {
    /// The name under which the topic's owner has installed it.
    pub name: String,
    /// The plain SHA-256 of the module, as `sha256sum` prints it.
    pub module: Digest,
    /// The runtime that executes it.
    pub runtime: Runtime,
}
codec_struct!(Binding { name, module, runtime });

/// A release of the interpreter, together with its limits and host functions.
///
/// Releases count fuel differently, and running out of fuel changes an entry's outcome. A variant must therefore
/// stay as long as any ledger may name it, and a new one needs new [`Rules`](crate::Rules).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Runtime {
    /// wasmi 2.0.6. The permanent default for topics that name no runtime.
    #[default]
    Wasmi2,
}
codec_enum!(Runtime { 1 => Wasmi2 });

impl Runtime {
    /// All runtimes that this build supports.
    pub const ALL: [Runtime; 1] = [Runtime::Wasmi2];

    /// Returns the runtime's name, as it is written in the setting `waybill.contract.runtime`.
    pub const fn name(self) -> &'static str {
        match self {
            Runtime::Wasmi2 => "wasmi-2.0.6",
        }
    }
}

/// When a sender hands out the key of a sealed batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sealing {
    /// As soon as a permitted reader pulls the batch.
    KeyOnPull,
    /// Once the receiver's `Receive` is on the ledger.
    KeyOnReceipt,
}
codec_enum!(Sealing { 1 => KeyOnPull, 2 => KeyOnReceipt });

/// What a sender declares about a batch on a topic with a contract.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Declaration {
    /// The module whose `transform` and `check` the batch has passed. Receivers run this module, even if the topic has
    /// since switched to another.
    pub module: Digest,
    /// The runtime that executed it.
    pub runtime: Runtime,
    /// A pseudonym of the producer's principal, which only its own organisation can resolve.
    pub principal: Digest,
    /// The commitment to the batch before `transform`, under a salt that never leaves the sender. None if there is no
    /// `transform`.
    pub input: Option<Commitment>,
}
codec_struct!(Declaration { module, runtime, principal, input });

/// An organisation publishes a module on the system ledger, so that it can bind its topics to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InstallContract {
    /// The name, which follows the rules for topic names. Modules with the same name are versions of one contract.
    pub name: String,
    /// The WebAssembly module.
    pub module: Bytes,
}
codec_struct!(InstallContract { name, module });

/// Ends the quarantine of a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decide {
    /// The batch's first offset.
    pub offset: Offset,
    /// Whether the batch is released, rejected, or has expired.
    pub ruling: Ruling,
    /// The pseudonym of the user who decides, as in [`Declaration::principal`]. All zeros if anonymous.
    pub principal: Digest,
    /// The reason, which stays on the ledger.
    pub reason: String,
}
codec_struct!(Decide { offset, ruling, principal, reason });

/// How a quarantine ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ruling {
    /// Consumers get the batch.
    Release,
    /// No consumer ever gets the batch.
    Reject,
    /// The batch is rejected because its quarantine has timed out. Any node can submit this ruling.
    Expire,
}
codec_enum!(Ruling { 1 => Release, 2 => Reject, 3 => Expire });
