//! `waybill fork`.

use super::client::{Preferred, get};
use super::{CliError, NodeArguments, runtime, say};
use std::fs::{self, File};
use std::io::BufReader;
use std::path::PathBuf;
use waybill_ledger::genesis::Genesis;
use waybill_ledger::receipt::verify_fork;

#[derive(Debug, clap::Subcommand)]
pub(super) enum ForkCommand {
    /// Ask a node that has raised the alert `fork` for its proof.
    Export {
        /// The topic.
        #[arg(long)]
        topic: String,
        /// The partition.
        #[arg(long)]
        partition: u32,
        /// The file to write.
        #[arg(short, long, value_name = "FILE")]
        output: PathBuf,
        #[command(flatten)]
        node: NodeArguments,
    },
    /// Verify such a proof, offline.
    Verify {
        /// The proof.
        file: PathBuf,
        /// The network's genesis file. It is the only thing trusted, so use your own copy.
        #[arg(long, value_name = "FILE")]
        genesis: PathBuf,
    },
}

pub(super) fn run(command: &ForkCommand) -> Result<(), CliError> {
    match command {
        ForkCommand::Export { topic, partition, output, node } => {
            let (address, path) = (node.address(Preferred::Trader)?, format!("/v1/forks/{topic}/{partition}"));
            let mut proof = Vec::new();
            runtime()?.block_on(get(&address, &path, |bytes| {
                proof.extend_from_slice(bytes);
                Ok(())
            }))?;
            fs::write(output, &proof).map_err(|error| CliError::file(output, error))?;
            say(format_args!("proof of the fork of {topic}-{partition}: {} bytes in {}", proof.len(), output.display()))
        }
        ForkCommand::Verify { file, genesis } => {
            let input = File::open(file).map_err(|error| CliError::file(file, error))?;
            let (genesis, changes) = Genesis::load_with_changes(genesis)?;
            let proved = verify_fork(BufReader::new(input), &genesis, &changes);
            say(format_args!(
                "{}",
                proved.map_err(|error| CliError::CheckFailed(format!("{} proves nothing: {error}", file.display())))?
            ))
        }
    }
}
