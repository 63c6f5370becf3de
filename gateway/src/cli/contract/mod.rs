//! `waybill contract` creates, tests and installs contracts, and decides on the batches that they quarantine.

mod cases;
mod project;
mod remote;
mod trial;

use super::{CliError, Output};

#[derive(Debug, clap::Subcommand)]
pub(super) enum ContractCommand {
    /// Create a contract in Rust, with test cases.
    New(project::NewArguments),
    /// Build a contract and run its cases. Needs no node.
    Test(trial::TestArguments),
    #[command(flatten)]
    Remote(remote::RemoteCommand),
}

pub(super) fn run(command: ContractCommand, out: &Output) -> Result<(), CliError> {
    match command {
        ContractCommand::New(arguments) => project::create(arguments, out),
        ContractCommand::Test(arguments) => trial::run(arguments, out),
        ContractCommand::Remote(command) => remote::run(command, out),
    }
}
