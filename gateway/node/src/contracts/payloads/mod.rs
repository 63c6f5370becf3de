//! Runs the hooks of a contract that see payloads.
//!
//! A sender runs `transform` and `check` before it commits to a batch. Each reader runs `check` again.

mod ahead;
mod receiving;
mod sending;

pub(crate) use ahead::{check_ahead, has_contract};
pub use receiving::Checker;
pub use sending::{Declared, prepare};

use waybill_protocol::batch::{self, Canonical, RecordsError};
use waybill_sandbox::{Fault, Module, Pass, Permission, Record};

/// Why a batch does not pass.
#[derive(Debug, thiserror::Error)]
enum Violation {
    #[error("record {0} of the batch: {1}")]
    Denied(usize, String),
    #[error("record {0} of the batch: {1}")]
    Fault(usize, Fault),
    #[error("the topic's contract cannot read the {0}")]
    Unreadable(#[from] RecordsError),
}

impl Violation {
    /// The message without the contract's own words, which may quote the payload.
    fn redacted(&self) -> String {
        match self {
            Violation::Denied(index, _) => format!("record {index} of the batch is denied"),
            other => other.to_string(),
        }
    }
}

/// Runs a contract's `check` on every record of a batch, and adds the fuel that it uses to `fuel`.
fn check(module: &Module, batch: &Canonical, fuel: &mut u64) -> Result<(), Violation> {
    let mut pass = module.check();
    batch::inspect(batch, |index, mut record| step(&mut pass, index, &mut record, fuel))
}

fn step(pass: &mut Pass, index: usize, record: &mut Record, fuel: &mut u64) -> Result<(), Violation> {
    let run = pass.run(record);
    *fuel += run.fuel;
    match run.result {
        Ok(Permission::Allow) => Ok(()),
        Ok(Permission::Deny(reason)) => Err(Violation::Denied(index, reason)),
        Err(fault) => Err(Violation::Fault(index, fault)),
    }
}
