//! These types describe the results of loading a contract and of running one of its hooks.

use crate::MODULE_BYTES_MAX;
use waybill_types::codec_struct;

/// One call of a hook.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Run<T> {
    /// The contract's answer. A fault leaves the state as it was.
    pub result: Result<T, Fault>,
    /// The events that the hook emitted. This is empty after a fault.
    pub events: Vec<Event>,
    /// The fuel it used.
    pub fuel: u64,
}

impl<T> Run<T> {
    /// Converts the answer.
    pub fn map<U>(self, convert: impl FnOnce(T) -> U) -> Run<U> {
        Run { result: self.result.map(convert), events: self.events, fuel: self.fuel }
    }

    /// A result for which no code ran.
    pub(crate) fn free(result: Result<T, Fault>) -> Self {
        Run { result, events: Vec::new(), fuel: 0 }
    }
}

/// The answer of `on_produce`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The batch is appended.
    Allow,
    /// The batch is refused, for this reason.
    Deny(String),
    /// The batch is appended, but withheld until someone releases it.
    Hold {
        /// The reason for the quarantine.
        reason: String,
        /// How long the batch may stay in quarantine before it is rejected.
        timeout_ms: u64,
    },
}

impl Verdict {
    pub(crate) fn into_permission(self) -> Permission {
        match self {
            Verdict::Allow => Permission::Allow,
            Verdict::Deny(reason) | Verdict::Hold { reason, .. } => Permission::Deny(reason),
        }
    }
}

/// The answer of a hook that cannot quarantine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Permission {
    /// The operation is allowed.
    Allow,
    /// The operation is denied, for this reason.
    Deny(String),
}

/// An event that a contract emitted. Neither text contains control characters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The event's name, which the contract chooses.
    pub name: String,
    /// The text that the contract attached to the event.
    pub data: String,
}
codec_struct!(Event { name, data });

/// Why a hook gave no answer. The texts reach ledgers and must not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    /// It ran for too long.
    #[error("the contract ran out of fuel")]
    OutOfFuel,
    /// It exceeded the named limit.
    #[error("the contract exceeded the limit on {0}")]
    Limit(&'static str),
    /// It executed an instruction that traps.
    #[error("the contract trapped: {0}")]
    Trap(&'static str),
    /// It called the named host function from a hook that lacks it.
    #[error("the contract called `{0}`, which this hook may not")]
    Forbidden(&'static str),
    /// It named a field that its hook lacks.
    #[error("the contract used field {0}, which this hook does not have")]
    UnknownField(u32),
}

/// Why bytes are not a contract.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LoadError {
    /// The module has this many bytes.
    #[error("the module has {0} bytes and the limit is {MODULE_BYTES_MAX}: build it with --release and strip it")]
    TooLarge(usize),
    /// It lacks WebAssembly's magic number.
    #[error("this is not a WebAssembly module: use the .wasm file that `waybill contract test` builds")]
    NotWasm,
    /// It is malformed, or uses a feature that contracts lack.
    #[error("the module is not a valid contract: {0}")]
    Invalid(String),
    /// It has too many of something.
    #[error("the module has more than {max} {what}")]
    TooMany {
        /// What there are too many of.
        what: &'static str,
        /// The largest number that is allowed.
        max: u64,
    },
    /// It imports something that the host does not offer.
    #[error("the module imports {0:?}, which contracts do not have: build it for wasm32-unknown-unknown")]
    UnknownImport(String),
    /// It exports no hook, so it would never run.
    #[error("the module exports none of transform, check, on_produce, on_decide, on_fetch and on_deliver")]
    NoHook,
}

impl LoadError {
    /// Explains the error to the author of the module `bytes`, naming the functions that use floating point, if any do.
    pub fn explain(&self, bytes: &[u8]) -> String {
        let floats = matches!(self, LoadError::Invalid(_)).then(|| crate::explain_floats(bytes));
        floats.flatten().unwrap_or_else(|| self.to_string())
    }
}
