//! `waybill file log` shows what sources and sinks have done with each file, and `waybill file rewrite` makes sinks
//! write a file again.

use super::names::remark_on_unknown;
use crate::cli::output::{remark, unwritten, word};
use crate::cli::remote::Remote;
use crate::cli::table::Table;
use crate::cli::{CliError, Output};
use serde_json::json;
use std::collections::BTreeSet;
use waybill_admin::operations::files::{FILES_AT_ONCE, Log, LogCursor, LogLine, Rewrite};
use waybill_protocol::text::plain;
use waybill_types::Offset;

#[derive(Debug, clap::Args)]
pub(super) struct LogArguments {
    /// The topic.
    topic: String,
    /// Only names with this prefix.
    prefix: Option<String>,
}

#[derive(Debug, clap::Args)]
pub(super) struct RewriteArguments {
    /// The topic.
    topic: String,
    /// The file.
    name: String,
    /// This version, as `ls --versions` shows it, instead of the current one.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(Offset).range(0..))]
    version: Option<Offset>,
    /// Only the sink with this path, as `log` shows it. The default is every sink of the topic.
    #[arg(long, value_name = "PATH")]
    sink: Option<String>,
}

pub(super) async fn show(
    remote: &mut Remote,
    LogArguments { topic, prefix }: LogArguments,
    out: &Output,
) -> Result<(), CliError> {
    let prefix = prefix.unwrap_or_default();
    let mut table = Table::new(["time", "version", "state", "path", "name", "reason"], out);
    let mut lines = Vec::new();
    let mut silent_nodes = BTreeSet::new();
    let mut unknown = 0;
    let mut next = Some(LogCursor::Offset(0));
    while let Some(from) = next {
        let page = remote.insist(&Log { topic: topic.clone(), prefix: prefix.clone(), from }).await?;
        lines.extend(page.lines);
        silent_nodes.extend(page.silent_nodes);
        unknown += page.unknown;
        next = page.next;
        // Short pages are printed together, so that their columns line up.
        if lines.len() >= FILES_AT_ONCE || next.is_none() {
            table.print(std::mem::take(&mut lines), cells).map_err(unwritten)?;
        }
    }

    for node in silent_nodes {
        remark(&format!("Node {node} did not answer, so its sources and sinks are missing here."));
    }
    remark_on_unknown(unknown);
    Ok(())
}

pub(super) async fn rewrite(remote: &mut Remote, arguments: RewriteArguments, out: &Output) -> Result<(), CliError> {
    let RewriteArguments { topic, name, version, sink } = arguments;
    // Do not retry: if only the answer was lost, a second request would write the file twice.
    let sinks = remote.ask(&Rewrite { topic: topic.clone(), name: name.clone(), offset: version, sink }).await?;
    out.fields(json!({ "name": name, "sinks": sinks }));
    say!(out, "Queued {} for {}.", plain(&name), plain(&sinks.join(", ")));
    remark(&format!("`waybill file log {}` shows what becomes of it.", word(&topic)));
    Ok(())
}

fn cells(LogLine { name, version, state, path, time, reason }: LogLine) -> [String; 6] {
    let version = version.map(|version| version.to_string()).unwrap_or_default();
    [time, version, state, path.unwrap_or_default(), name, reason].map(|it| if it.is_empty() { "-".into() } else { it })
}
