//! `waybill payload` erases records and gives up lost batches, which Kafka's tools cannot do.

mod by_key;
mod last_preview;
mod lost;

use super::client::{Preferred, fetch_report, send};
use super::confirm::AsShown;
use super::find::ByKeyArguments;
use super::{CliError, NodeArguments, Output, runtime};
use clap::Subcommand;
use waybill_admin::operations::erasures::{Erasing, ListErasures};

#[derive(Debug, Subcommand)]
pub(super) enum PayloadCommand {
    /// Erase records everywhere: those that this organisation sent, or batches of a topic that it owns. Consumers skip
    /// them from then on. After its own or the partner's removal, erase this organisation's copies alone.
    Erase(Box<EraseArguments>),
    /// List the batches that this organisation has sent or received, and lost, or give them up so that consumers skip
    /// them.
    Lost(lost::Arguments),
}

#[derive(Debug, clap::Args)]
pub(super) struct EraseArguments {
    /// The topic.
    topic: String,
    /// The partition.
    #[arg(long, required_unless_present_any = ["status", "keyed"], conflicts_with = "keyed")]
    partition: Option<i32>,
    /// Erase this offset, or a range like 5-9, at once and without a preview. For records that others sent, their whole
    /// batches are erased, although their sender could erase just these.
    #[arg(long, required_unless_present_any = ["status", "keyed"], conflicts_with = "keyed", value_parser = offsets)]
    offsets: Option<(i64, i64)>,
    #[command(flatten)]
    by_key: ByKeyArguments,
    /// Erase what --key finds. Without this, --key only shows what would go.
    #[arg(long, conflicts_with = "status")]
    yes: bool,
    #[command(flatten)]
    as_shown: AsShown,
    /// The reason. It stays on the ledger, where partners can read it, so do not include personal data.
    #[arg(long, required_unless_present = "status")]
    reason: Option<String>,
    /// List the erasures instead of making one.
    #[arg(long, conflicts_with_all = ["partition", "offsets", "reason", "keyed"])]
    status: bool,
    #[command(flatten)]
    node: NodeArguments,
}

pub(super) fn run(command: PayloadCommand, out: &Output) -> Result<(), CliError> {
    match command {
        PayloadCommand::Erase(arguments) => erase(*arguments, out),
        PayloadCommand::Lost(arguments) => runtime()?.block_on(lost::run(arguments, out)),
    }
}

fn erase(arguments: EraseArguments, out: &Output) -> Result<(), CliError> {
    if arguments.by_key.is_given()? {
        return runtime()?.block_on(by_key::erase(&arguments, out));
    }
    if arguments.as_shown.is_given() {
        return Err(CliError::usage("--as-shown belongs to the preview of --key"));
    }
    let EraseArguments { topic, partition, offsets, reason, node, .. } = arguments;
    let address = node.address(Preferred::Trader)?.telling(out);
    let runtime = runtime()?;
    let (Some(partition), Some((first, last)), Some(reason)) = (partition, offsets, reason) else {
        let answer = runtime.block_on(fetch_report(&address, &ListErasures { topic, format: out.format() }))?;
        return out.document(answer);
    };
    let erasing = Erasing { topic, partition, first, last, reason };
    out.say(format_args!("{}", runtime.block_on(send(&address, &erasing))?.trim_end()))
}

pub(super) fn offsets(text: &str) -> Result<(i64, i64), CliError> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    match (first.trim().parse(), last.trim().parse()) {
        (Ok(first), Ok(last)) if first <= last => Ok((first, last)),
        _ => Err(CliError::usage("write the offset of a record, like 5, or a range, like 5-9")),
    }
}
