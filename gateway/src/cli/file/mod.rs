//! `waybill file` sends, fetches, lists and removes files.
//!
//! This crate is built without optimisation, so the code here reads, hashes and copies bytes only in large pieces.

mod download;
mod folder;
mod get;
mod inputs;
mod log;
mod names;
mod order;
mod partial;
mod pipe;
mod progress;
mod send;
mod triggers;
mod upload;

use super::receipt::content;
use super::remote::RemoteError;
use super::{CliError, NodeArguments, Output, runtime};
use std::fs::File;
use std::io::{self, Read};
use std::time::Duration;
use waybill_admin::typed;
use waybill_types::digest::Hasher;
use waybill_types::plural::count;

#[derive(Debug, clap::Args)]
pub(super) struct FileArguments {
    #[command(subcommand)]
    command: FileCommand,
    #[command(flatten)]
    node: NodeArguments,
    /// How long to keep trying after the connection to the node is lost, or while it cannot serve the topic.
    #[arg(long, value_name = "SECONDS", default_value_t = 120, global = true, value_parser = typed::seconds)]
    retry_for: u64,
}

#[derive(Debug, clap::Subcommand)]
enum FileCommand {
    /// Send files and folders. Run it again to resume.
    Send(send::Arguments),
    /// Fetch a file or a folder. Run it again to resume.
    Get(get::Arguments),
    /// List files, and who has received each.
    Ls(names::ListArguments),
    /// Show what has become of each name: waiting, skipped, sent, written or refused, and why.
    Log(log::LogArguments),
    /// Have your organisation's sinks write a file again.
    Rewrite(log::RewriteArguments),
    /// Delete files, or erase them everywhere.
    Rm(names::RemoveArguments),
    /// Export the proof of what a file was, and of who has received it.
    Receipt(content::FileArguments),
}

pub(super) fn run(FileArguments { command, node, retry_for }: FileArguments, out: &Output) -> Result<(), CliError> {
    let runtime = runtime()?;
    let done = runtime.block_on(async {
        let mut remote = node.connect().await?.telling(out);
        remote.patience = Duration::from_secs(retry_for);
        match command {
            FileCommand::Send(arguments) => send::run(&mut remote, &arguments, out).await,
            FileCommand::Get(arguments) => get::run(&mut remote, &arguments, out).await,
            FileCommand::Ls(arguments) => names::list(&mut remote, arguments, out).await,
            FileCommand::Log(arguments) => log::show(&mut remote, arguments, out).await,
            FileCommand::Rewrite(arguments) => log::rewrite(&mut remote, arguments, out).await,
            FileCommand::Receipt(arguments) => content::of_file(&mut remote, arguments, out).await,
            FileCommand::Rm(arguments) => names::remove(&mut remote, arguments, out).await,
        }
    });
    // Do not wait for the runtime's threads, since one may still be blocked on standard input.
    runtime.shutdown_timeout(Duration::ZERO);
    done.map_err(CliError::escaped)
}

/// Reports an error of a local file as a refusal, so that the transfer is not retried.
impl From<io::Error> for RemoteError {
    fn from(error: io::Error) -> Self {
        RemoteError::Refused(error.to_string())
    }
}

/// Hashes up to `bytes` bytes from the file's current position, on a blocking thread.
async fn hash(file: &File, bytes: u64) -> io::Result<Hasher> {
    let mut file = file.try_clone()?.take(bytes);
    waybill_tasks::blocking(move || {
        let mut hasher = Hasher::untagged();
        let mut buffer = vec![0; bytes.min(1 << 20) as usize];
        while let read @ 1.. = file.read(&mut buffer)? {
            hasher.update(&buffer[..read]);
        }
        Ok(hasher)
    })
    .await
}

fn files(number: usize) -> String {
    count(number, "file")
}
