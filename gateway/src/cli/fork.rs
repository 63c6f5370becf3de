//! `waybill fork` exports the proof of a fork from a node, and verifies such a proof offline.

use super::client::{Preferred, download};
use super::output;
use super::{CliError, DirArgument, NodeArguments, Output, runtime};
use serde_json::json;
use std::fs::File;
use std::io::{BufReader, Write};
use std::path::PathBuf;
use waybill_admin::operations::receipts::OfFork;
use waybill_ledger::genesis::Genesis;
use waybill_receipts::receipt::verify_fork;
use waybill_types::{Checkpoint, OrgId};

#[derive(Debug, clap::Subcommand)]
pub(super) enum ForkCommand {
    /// Ask a node that has raised the alert `fork` for its proof.
    Export {
        /// The topic.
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
        /// The network's genesis file. It is the only thing trusted, so use your own copy. By default, that of your
        /// node.
        #[arg(long, value_name = "FILE", conflicts_with = "dir")]
        genesis: Option<PathBuf>,
        #[command(flatten)]
        dir: DirArgument,
    },
}

pub(super) fn run(command: &ForkCommand, out: &Output) -> Result<(), CliError> {
    match command {
        ForkCommand::Export { topic, partition, output, node } => {
            let address = node.address(Preferred::Trader)?.telling(out);
            let request = OfFork { topic: topic.clone(), partition: *partition };
            let mut proof = Vec::new();
            runtime()?.block_on(download(&address, &request, |bytes| {
                proof.extend_from_slice(bytes);
                Ok(())
            }))?;
            let created = output::create(output, output::FOR_ALL);
            created.and_then(|mut file| file.write_all(&proof)).map_err(|error| CliError::file(output, error))?;
            super::receipt::saved(&format!("proof of the fork of {topic}-{partition}"), proof.len() as u64, output, out)
        }
        ForkCommand::Verify { file, genesis, dir } => {
            let input = File::open(file).map_err(|error| CliError::file(file, error))?;
            let (genesis, changes) = Genesis::load_with_changes(&dir.genesis(genesis.as_deref())?)?;
            let proved = verify_fork(BufReader::new(input), &genesis, &changes)
                .map_err(|error| CliError::CheckFailed(format!("{} proves nothing: {error}", file.display())))?;
            let block = |it: &Checkpoint| json!({ "height": it.height, "hash": it.head.to_string() });
            out.fields(json!({
                "topic": proved.topic,
                "partition": proved.checkpoints[0].ledger.partition,
                "signed_by": Vec::from_iter(proved.orderers.organisations.iter().map(OrgId::as_str)),
                "blocks": proved.checkpoints.each_ref().map(block),
            }));
            out.say(proved)
        }
    }
}
