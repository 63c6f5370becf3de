//! `waybill audit` prints past deliveries, past permissions, or the proof that replicas have signed conflicting
//! messages.

use super::client::{Preferred, Target, download};
use super::{CliError, NodeArguments, Output, dates, runtime, unwritten};
use std::io::Write;
use waybill_admin::dispatch::Request;
use waybill_admin::operations::access::ListPermissions;
use waybill_admin::operations::audit::{ListDeliveries, ListEvidence};

/// Filters for an audit.
#[derive(Clone, Debug, clap::Args)]
struct NarrowedArguments {
    /// From this offset on.
    #[arg(long, value_name = "OFFSET", requires = "topic", conflicts_with_all = ["evidence", "permissions"])]
    from: Option<u64>,
    /// Up to this offset.
    #[arg(long, value_name = "OFFSET", requires = "topic", conflicts_with_all = ["evidence", "permissions"])]
    to: Option<u64>,
    /// Sent at this time or later: 2023-11-14, 2023-11-14T22:13:20Z, or 30d for so long ago.
    #[arg(long, value_name = "TIME", conflicts_with_all = ["evidence", "permissions"], value_parser = dates::since)]
    since: Option<String>,
    /// Sent at this time or earlier. A date means 00:00 UTC, so it leaves that day out.
    #[arg(long, value_name = "TIME", conflicts_with_all = ["evidence", "permissions"], value_parser = dates::past)]
    until: Option<String>,
    /// Only batches that this organisation sent, received or was refused.
    #[arg(long, value_name = "ORG", conflicts_with_all = ["evidence", "permissions"])]
    organisation: Option<String>,
    /// Only batches that this consumer group has committed past. Ask a node of the group's own organisation.
    #[arg(long, conflicts_with_all = ["evidence", "permissions"])]
    group: Option<String>,
}

#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    /// The topic. By default, all topics that the node keeps.
    topic: Option<String>,
    /// Instead of deliveries, list replicas proved to have signed conflicting messages. Covers all ledgers unless a
    /// topic is named (`__system` is the system ledger).
    #[arg(long)]
    evidence: bool,
    /// Instead of deliveries, list who could read and write topics, and when.
    #[arg(long, conflicts_with = "evidence")]
    permissions: bool,
    /// Only the permissions at this time: 2023-11-14, or 2023-11-14T22:13:20Z.
    #[arg(long, value_name = "TIME", requires = "permissions", conflicts_with_all = ["evidence", "partition", "from", "to", "since", "until", "organisation", "group"], value_parser = dates::past)]
    at: Option<String>,
    /// One partition only.
    #[arg(long, requires = "topic", conflicts_with = "permissions")]
    partition: Option<u32>,
    #[command(flatten)]
    narrowed: NarrowedArguments,
    #[command(flatten)]
    node: NodeArguments,
}

/// Prints the audit of topics, or the replicas proved to have signed conflicting messages.
pub(super) fn run(arguments: &Arguments, out: &Output) -> Result<(), CliError> {
    let address = arguments.node.address(Preferred::Witness)?.telling(out);
    dates::remark_on_until(arguments.narrowed.until.as_deref());
    let format = out.format();
    let topic = arguments.topic.clone();
    let partition = arguments.partition;
    if arguments.permissions {
        return print(&address, &ListPermissions { topic, at: arguments.at.clone(), format }, out);
    }
    if arguments.evidence {
        return print(&address, &ListEvidence { topic, partition, format }, out);
    }
    let NarrowedArguments { from, to, since, until, organisation, group } = arguments.narrowed.clone();
    print(&address, &ListDeliveries { topic, partition, from, to, since, until, organisation, group, format }, out)
}

/// Prints the rows as they arrive, since an audit can be larger than memory.
fn print(node: &Target, request: &impl Request, out: &Output) -> Result<(), CliError> {
    out.claim();
    let mut stdout = std::io::stdout().lock();
    runtime()?.block_on(download(node, request, |bytes| stdout.write_all(bytes).map_err(unwritten)))?;
    stdout.flush().map_err(unwritten)
}
