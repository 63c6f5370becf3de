//! `waybill fork`.

use super::client::{Preferred, get};
use super::{NodeArguments, Reason, runtime, say};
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

pub(super) fn run(command: &ForkCommand) -> Result<(), Reason> {
    match command {
        ForkCommand::Export { topic, partition, output, node } => {
            let (address, path) = (node.address(Preferred::Trader)?, format!("/v1/forks/{topic}/{partition}"));
            let mut proof = Vec::new();
            let answered = runtime()?.block_on(get(&address, &path, |bytes| {
                proof.extend_from_slice(bytes);
                Ok(())
            }));
            answered?.map_err(|(_, reason)| reason)?;
            fs::write(output, &proof).map_err(|error| format!("{}: {error}", output.display()))?;
            say(format_args!("proof of the fork of {topic}-{partition}: {} bytes in {}", proof.len(), output.display()))
        }
        ForkCommand::Verify { file, genesis } => {
            let input = File::open(file).map_err(|error| format!("{}: {error}", file.display()))?;
            let (genesis, changes) = Genesis::load_with_changes(genesis).map_err(|error| error.to_string())?;
            let proved = verify_fork(BufReader::new(input), &genesis, &changes);
            say(format_args!("{}", proved.map_err(|error| format!("{} proves nothing: {error}", file.display()))?))
        }
    }
}
