//! `waybill payload`: what is in topics, beyond what Kafka's tools can do with it.

use super::client::{Preferred, get_text, post};
use super::{NodeArguments, Reason, runtime, say};
use clap::Subcommand;
use waybill_gateway::http::Erasing;

/// Where a node takes erasures, and tells of them.
const PATH: &str = "/v1/erasures";

#[derive(Debug, Subcommand)]
pub(super) enum PayloadCommand {
    /// Erase records everywhere: those that this organisation has sent, or batches of a topic that it owns. Consumers pass them from then on.
    Erase(EraseArguments),
}

#[derive(Debug, clap::Args)]
pub(super) struct EraseArguments {
    /// The topic.
    #[arg(long)]
    topic: String,
    /// The partition.
    #[arg(long, required_unless_present = "status")]
    partition: Option<i32>,
    /// The offset of a record, or a range like 5-9. Of what others have sent, the whole batches go that have them.
    #[arg(long, required_unless_present = "status", value_parser = offsets)]
    offsets: Option<(i64, i64)>,
    /// Why. It stays on the ledger, where partners read it: name nobody.
    #[arg(long, required_unless_present = "status")]
    reason: Option<String>,
    /// Show what is erased, instead.
    #[arg(long, conflicts_with_all = ["partition", "offsets", "reason"])]
    status: bool,
    /// As JSON instead of a table.
    #[arg(long, requires = "status")]
    json: bool,
    #[command(flatten)]
    node: NodeArguments,
}

pub(super) fn run(command: PayloadCommand) -> Result<(), Reason> {
    let PayloadCommand::Erase(EraseArguments { topic, partition, offsets, reason, json, node, .. }) = command;
    let (address, runtime) = (node.address(Preferred::Trader)?, runtime()?);
    let (Some(partition), Some((first, last)), Some(reason)) = (partition, offsets, reason) else {
        let path = format!("{PATH}/{topic}?format={}", if json { "json" } else { "table" });
        let answer = runtime.block_on(get_text(&address, &path))?.map_err(|(_, reason)| reason)?;
        return say(format_args!("{answer}"));
    };
    let erasing = Erasing { topic, partition, first, last, reason };
    let erasing = serde_json::to_string(&erasing).map_err(|error| error.to_string())?;
    say(format_args!("{}", runtime.block_on(post(&address, PATH, erasing))?.trim_end()))
}

pub(super) fn offsets(text: &str) -> Result<(i64, i64), Reason> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    match (first.trim().parse(), last.trim().parse()) {
        (Ok(first), Ok(last)) if first <= last => Ok((first, last)),
        _ => Err("write the offset of a record, like 5, or a range, like 5-9".into()),
    }
}
