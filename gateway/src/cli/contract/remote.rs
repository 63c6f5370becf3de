//! These are the subcommands of `waybill contract` that talk to a node: they install, list and remove contracts, and
//! handle quarantined batches.

use crate::cli::client::{Preferred, fetch_report, send};
use crate::cli::payload::offsets;
use crate::cli::{CliError, NodeArguments, Output, runtime};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::{Args, Subcommand};
use serde_json::json;
use std::path::PathBuf;
use waybill_admin::dispatch::Request;
use waybill_admin::operations::contracts::{Installing, ListContracts, Unbinding};
use waybill_admin::operations::quarantine::{Deciding, ListQuarantined};

#[derive(Debug, Subcommand)]
pub(in crate::cli) enum RemoteCommand {
    /// Publish a contract to the network, and print the topic setting that names it.
    Install {
        /// A .wasm file, or a contract's directory, which is built first.
        path: PathBuf,
        /// The contract's name; by default the file's. A module with the same name takes over the contract's state.
        #[arg(long)]
        name: Option<String>,
        /// Bind this topic to the contract, replacing its current one. May be repeated.
        #[arg(long = "topic", value_name = "TOPIC")]
        topics: Vec<String>,
        #[command(flatten)]
        node: NodeArguments,
    },
    /// List contracts, and the topics that use them.
    List {
        #[command(flatten)]
        node: NodeArguments,
    },
    /// Take the contract off a topic. Quarantined batches still wait for a decision or their deadline.
    Remove {
        /// A topic of this organisation.
        topic: String,
        #[command(flatten)]
        node: NodeArguments,
    },
    /// List the batches that a topic's contract has quarantined.
    Holds {
        /// The topic.
        topic: String,
        #[command(flatten)]
        node: NodeArguments,
    },
    /// Release quarantined batches to consumers.
    Release(Decision),
    /// Reject quarantined batches: no consumer ever gets them.
    Reject(Decision),
}

#[derive(Debug, Args)]
pub(in crate::cli) struct Decision {
    /// The topic.
    topic: String,
    /// The partition.
    #[arg(long)]
    partition: i32,
    /// An offset, or a range like 5-9. Applies to every quarantined batch that contains one of them.
    #[arg(long, value_parser = offsets)]
    offsets: (i64, i64),
    /// The reason. It stays on the ledger, where partners can read it.
    #[arg(long)]
    reason: Option<String>,
    /// Decide as this Kafka user, for contracts that ask who decides. The password is read from standard input.
    #[arg(long)]
    user: Option<String>,
    #[command(flatten)]
    node: NodeArguments,
}

pub(in crate::cli) fn run(command: RemoteCommand, out: &Output) -> Result<(), CliError> {
    match command {
        RemoteCommand::Install { path, name, topics, node } => {
            let (path, module) = super::project::load(&path)?;
            let name = name.unwrap_or_else(|| path.file_stem().unwrap_or_default().to_string_lossy().into_owned());
            let fields = json!({ "name": name, "sha256": module.hash().to_string(), "topics": topics });
            post(&node, &Installing { name, module: STANDARD.encode(module.bytes()), topics }, out)?;
            out.fields(fields);
            out.fields(json!({ "full_names": out.topics().all() }));
            Ok(())
        }
        RemoteCommand::List { node } => show(&node, &ListContracts { format: out.format() }, out),
        RemoteCommand::Remove { topic, node } => post(&node, &Unbinding { topic }, out),
        RemoteCommand::Holds { topic, node } => show(&node, &ListQuarantined { topic, format: out.format() }, out),
        RemoteCommand::Release(decision) => decide(decision, true, out),
        RemoteCommand::Reject(decision) => decide(decision, false, out),
    }
}

fn decide(decision: Decision, release: bool, out: &Output) -> Result<(), CliError> {
    let Decision { topic, partition, offsets: (first, last), reason, user, node } = decision;
    let password = user.as_ref().map(|_| crate::cli::password::read("Password")).transpose()?.unwrap_or_default();
    let reason = reason.unwrap_or_default();
    post(&node, &Deciding { topic, partition, first, last, release, reason, user, password }, out)
}

fn show(node: &NodeArguments, request: &impl Request, out: &Output) -> Result<(), CliError> {
    let answer = runtime()?.block_on(fetch_report(&node.address(Preferred::Trader)?.telling(out), request))?;
    out.document(answer)
}

fn post(node: &NodeArguments, wanted: &impl Request, out: &Output) -> Result<(), CliError> {
    out.say(format_args!("{}", runtime()?.block_on(send(&node.address(Preferred::Trader)?.telling(out), wanted))?))
}
