//! What a topic's owner can demand of every exchange on it: a contract, sealing, a deadline for deliveries.

use crate::digest::{Commitment, Digest};
use crate::ids::Offset;
use crate::{codec_struct, codec_tags};
use alloc::string::String;
use bytes::Bytes;
use core::fmt;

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
    /// Whether nothing is demanded.
    pub fn is_empty(&self) -> bool {
        *self == Conditions::default()
    }
}

/// Names a contract exactly.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Binding {
    /// The name under which the topic's owner has installed it.
    pub name: String,
    /// The plain SHA-256 of the module, as `sha256sum` prints it.
    pub module: Digest,
    /// What runs it.
    pub runtime: Runtime,
}
codec_struct!(Binding { name, module, runtime });

/// A release of the interpreter, with the limits and host functions around it. Releases count fuel differently, and running out of fuel
/// is an outcome: a variant stays for as long as any ledger may name it, and a new one needs new [`Rules`](crate::Rules).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Runtime {
    /// wasmi 2.0.6. It runs the contracts of topics that name no runtime, for good.
    #[default]
    Wasmi2,
}
codec_tags!(Runtime { 1 => Wasmi2 });

impl Runtime {
    /// All that this program has.
    pub const ALL: [Runtime; 1] = [Runtime::Wasmi2];

    /// Its name in `waybill.contract.runtime`.
    pub const fn name(self) -> &'static str {
        match self {
            Runtime::Wasmi2 => "wasmi-2.0.6",
        }
    }
}

/// As `waybill.contract` has it: `name@sha256`.
impl fmt::Display for Binding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@", self.name)?;
        self.module.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// When a sender hands out the key of a sealed batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sealing {
    /// To whoever may pull the batch.
    KeyOnPull,
    /// Once the receiver's `Receive` is on the ledger.
    KeyOnReceipt,
}
codec_tags!(Sealing { 1 => KeyOnPull, 2 => KeyOnReceipt });

/// What a sender declares of a batch on a topic with a contract.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Declaration {
    /// The module whose `transform` and `check` the batch has passed. Receivers run this one again, also after it was replaced.
    pub module: Digest,
    /// What has run it.
    pub runtime: Runtime,
    /// A pseudonym of the producer's principal, which only its own organisation can resolve.
    pub principal: Digest,
    /// The commitment to the batch before `transform`, under a salt that never leaves the sender. None if there is no `transform`.
    pub input: Option<Commitment>,
}
codec_struct!(Declaration { module, runtime, principal, input });

/// An organisation publishes a module on the system ledger, so that it can bind its topics to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InstallContract {
    /// The rules for names of topics apply. Several modules can have one name: they are versions of one contract.
    pub name: String,
    /// The WebAssembly.
    pub module: Bytes,
}
codec_struct!(InstallContract { name, module });

/// Ends the hold on a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decide {
    /// The batch's first offset.
    pub offset: Offset,
    /// What becomes of it.
    pub ruling: Ruling,
    /// Who decides, as [`Declaration::principal`] names users. All zeros if nobody has signed in.
    pub principal: Digest,
    /// Why. It stays on the ledger.
    pub reason: String,
}
codec_struct!(Decide { offset, ruling, principal, reason });

/// How a hold ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ruling {
    /// Consumers get the batch.
    Release,
    /// No consumer ever gets it.
    Reject,
    /// It is rejected because its deadline has passed. Any node can submit this.
    Expire,
}
codec_tags!(Ruling { 1 => Release, 2 => Reject, 3 => Expire });
