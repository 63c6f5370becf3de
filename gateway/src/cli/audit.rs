//! `waybill audit`.

use super::client::{Preferred, get};
use super::{CliError, NodeArguments, Output, dates, runtime, unwritten};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use std::io::Write;

/// Filters for an audit.
#[derive(Debug, clap::Args)]
struct NarrowedArguments {
    /// From this offset on.
    #[arg(long, value_name = "OFFSET", requires = "topic", conflicts_with = "evidence")]
    from: Option<u64>,
    /// Up to this offset.
    #[arg(long, value_name = "OFFSET", requires = "topic", conflicts_with = "evidence")]
    to: Option<u64>,
    /// Sent at this time or later: 2023-11-14, or 2023-11-14T22:13:20Z.
    #[arg(long, value_name = "TIME", conflicts_with = "evidence")]
    since: Option<String>,
    /// Sent at this time or earlier. A date means 00:00 UTC, so it leaves that day out.
    #[arg(long, value_name = "TIME", conflicts_with = "evidence")]
    until: Option<String>,
    /// Only batches that this organisation sent, received or was refused.
    #[arg(long, value_name = "ORG", conflicts_with = "evidence")]
    organisation: Option<String>,
    /// Only batches that this consumer group has committed past. Ask a node of the group's own organisation.
    #[arg(long, conflicts_with = "evidence")]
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
    #[arg(long, value_name = "TIME", requires = "permissions")]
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
    let address = arguments.node.address(Preferred::Witness)?;
    dates::remark_on_until(arguments.narrowed.until.as_deref().filter(|_| !arguments.permissions));
    let format = out.format();
    let partition = arguments.partition.map(|partition| format!("&partition={partition}")).unwrap_or_default();
    let path = match (&arguments.topic, arguments.evidence) {
        (topic, _) if arguments.permissions => {
            let topic = topic.as_ref().map(|topic| format!("/{topic}")).unwrap_or_default();
            let at = arguments.at.as_ref().map(|at| format!("&at={}", utf8_percent_encode(at, NON_ALPHANUMERIC)));
            format!("/v1/permissions{topic}?format={format}{}", at.unwrap_or_default())
        }
        (Some(topic), true) => format!("/v1/evidence/{topic}?format={format}{partition}"),
        (Some(topic), false) => {
            format!("/v1/audit/{topic}?format={format}{partition}{}", narrowed(&arguments.narrowed))
        }
        (None, true) => format!("/v1/evidence?format={format}"),
        (None, false) => format!("/v1/audit?format={format}{}", narrowed(&arguments.narrowed)),
    };
    out.claim();
    let mut stdout = std::io::stdout().lock();
    runtime()?.block_on(get(&address, &path, |bytes| stdout.write_all(bytes).map_err(unwritten)))?;
    stdout.flush().map_err(unwritten)
}

/// The query parameters that select batches.
fn narrowed(arguments: &NarrowedArguments) -> String {
    let NarrowedArguments { from, to, since, until, organisation, group } = arguments;
    let from = from.map(|offset| offset.to_string());
    let to = to.map(|offset| offset.to_string());
    let all = [
        ("from", &from),
        ("to", &to),
        ("since", since),
        ("until", until),
        ("organisation", organisation),
        ("group", group),
    ];
    let given = all.into_iter().filter_map(|(name, value)| Some((name, value.as_ref()?)));
    given.map(|(name, value)| format!("&{name}={}", utf8_percent_encode(value, NON_ALPHANUMERIC))).collect()
}
