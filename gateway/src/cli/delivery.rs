//! `waybill delivery` handles batches that their sender has not served in time.

use super::client::{Preferred, send, show_report};
use super::payload::offsets;
use super::{CliError, NodeArguments, Output, runtime};
use clap::Subcommand;
use waybill_admin::operations::delivery::{DeliveryCommand, ShowDelivery};

#[derive(Debug, Subcommand)]
pub(super) enum DeliverySubcommand {
    /// Show a topic's deadline, whether this organisation waits or skips, and where readers have made claims.
    Status(Target),
    /// As the sender, reply to a reader's claim that batches were not served. Receipts show both.
    Answer {
        #[command(flatten)]
        target: Target,
        /// The partition.
        #[arg(long)]
        partition: i32,
        /// The offset of a record, or a range like 5-9.
        #[arg(long, value_parser = offsets)]
        offsets: (i64, i64),
        /// The organisation that made the claim.
        #[arg(long)]
        reader: String,
        /// The reply. It stays on the ledger, where partners can read it, so do not include personal data.
        #[arg(long)]
        text: String,
    },
    /// Let this organisation's consumers skip the batches that it has claimed as not served.
    Skip(Target),
    /// Make consumers wait for such batches. This is the default.
    Wait(Target),
}

#[derive(Debug, clap::Args)]
pub(super) struct Target {
    /// The topic.
    topic: String,
    #[command(flatten)]
    node: NodeArguments,
}

pub(super) fn run(command: DeliverySubcommand, out: &Output) -> Result<(), CliError> {
    let (node, command) = match command {
        DeliverySubcommand::Status(Target { topic, node }) => {
            return runtime()?.block_on(show_report(
                &node.address(Preferred::Trader)?.telling(out),
                &ShowDelivery { topic, format: out.format() },
                out,
            ));
        }
        DeliverySubcommand::Answer {
            target: Target { topic, node },
            partition,
            offsets: (first, last),
            reader,
            text,
        } => (node, DeliveryCommand::Answer { topic, partition, first, last, reader, text }),
        DeliverySubcommand::Skip(Target { topic, node }) => (node, DeliveryCommand::Skip { topic }),
        DeliverySubcommand::Wait(Target { topic, node }) => (node, DeliveryCommand::Wait { topic }),
    };
    out.say(format_args!(
        "{}",
        runtime()?.block_on(send(&node.address(Preferred::Trader)?.telling(out), &command))?.trim_end()
    ))
}
