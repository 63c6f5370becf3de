//! `waybill file ls` lists a topic's files, and `waybill file rm` deletes or erases them.

use super::files;
use super::progress::Progress;
use crate::cli::output::{remark, unwritten};
use crate::cli::remote::Remote;
use crate::cli::table::Table;
use crate::cli::{CliError, Output};
use serde_json::json;
use std::io;
use waybill_admin::operations::files::{List, ListVersions, Remove, Removed, Row, VersionRow};
use waybill_protocol::text::{grouped, plain};
use waybill_types::plural::count;

#[derive(Debug, clap::Args)]
pub(super) struct ListArguments {
    /// The topic.
    topic: String,
    /// Only names with this prefix.
    prefix: Option<String>,
    /// List every version, oldest first, including replaced and deleted ones.
    #[arg(long)]
    versions: bool,
}

#[derive(Debug, clap::Args)]
pub(super) struct RemoveArguments {
    /// The topic.
    topic: String,
    /// The files.
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    /// Also destroy the name, and every version, upload and copy. Partners sign that they have.
    #[arg(long, requires = "reason")]
    erase: bool,
    /// The reason. It stays on the ledger, so it should name neither the file nor a person.
    #[arg(long, value_name = "TEXT", requires = "erase")]
    reason: Option<String>,
}

pub(super) async fn list(
    remote: &mut Remote,
    ListArguments { topic, prefix, versions }: ListArguments,
    out: &Output,
) -> Result<(), CliError> {
    let prefix = prefix.unwrap_or_default();
    if versions {
        return list_versions(remote, &topic, &prefix, out).await;
    }
    let mut table = Table::new(["time", "bytes", "sender", "received by", "name"], out);
    each_page(remote, &topic, &prefix, |rows| table.print(rows, cells)).await.map(remark_on_unknown)
}

async fn list_versions(remote: &mut Remote, topic: &str, prefix: &str, out: &Output) -> Result<(), CliError> {
    let mut table = Table::new(["version", "time", "bytes", "sender", "received by", "state", "name"], out);
    let mut unknown = 0;
    let mut next = Some(0);
    while let Some(from) = next {
        let page = remote.insist(&ListVersions { topic: topic.into(), prefix: prefix.into(), from }).await?;
        unknown += page.unknown;
        next = page.next;
        if !page.versions.is_empty() || next.is_none() {
            table.print(page.versions, version_cells).map_err(unwritten)?;
        }
    }
    remark_on_unknown(unknown);
    Ok(())
}

pub(super) fn remark_on_unknown(unknown: usize) {
    if unknown > 0 {
        remark(&format!("{} cannot be shown now, being quarantined or at a sender that is offline.", files(unknown)));
    }
}

fn version_cells(VersionRow { file, version, state, has_bytes }: VersionRow) -> [String; 7] {
    let [time, bytes, sender, receivers, name] = cells(file);
    let state = if has_bytes { state } else { format!("{state} (no bytes)") };
    [version.to_string(), time, bytes, sender, receivers, state, name]
}

fn cells(row: Row) -> [String; 5] {
    let mut receivers = row.received_by;
    receivers.extend(row.declined_by.iter().map(|org| format!("({org}:declined)")));
    receivers.extend(row.unanswered_by.iter().map(|org| format!("({org}:unanswered)")));
    let receivers = if receivers.is_empty() { "-".to_owned() } else { receivers.join(",") };
    [row.time, grouped(row.size), row.sender, receivers, row.name]
}

/// Lists the names with a prefix. Returns how many files are left out, because their names cannot be read now.
pub(super) async fn each_page(
    remote: &mut Remote,
    topic: &str,
    prefix: &str,
    mut output: impl FnMut(Vec<Row>) -> io::Result<()>,
) -> Result<usize, CliError> {
    let mut unknown = 0;
    let mut next = Some(String::new());
    while let Some(after) = next {
        let page = remote.insist(&List { topic: topic.into(), prefix: prefix.into(), after }).await?;
        output(page.files).map_err(unwritten)?;
        unknown = unknown.max(page.unknown);
        next = page.next;
    }
    Ok(unknown)
}

pub(super) async fn remove(
    remote: &mut Remote,
    RemoveArguments { topic, names, erase, reason }: RemoveArguments,
    out: &Output,
) -> Result<(), CliError> {
    let progress = Progress::new(None);
    progress.clear();
    out.fields(json!({ "removed": [] }));
    for name in names {
        let removal = Remove { topic: topic.clone(), name: name.clone(), erase: reason.clone() };
        let Some(outcome) = progress.outcome(&name, remote.insist(&removal).await)? else { continue };
        if let Some(Removed { versions, .. }) = &outcome {
            out.push("removed", json!({ "name": name, "erased_versions": erase.then_some(versions) }));
        }
        match outcome {
            None => progress.fail(&name, "there is no such file, and folders are not removed whole"),
            Some(_) if !erase => say!(out, "Deleted {}.", plain(&name)),
            Some(Removed { versions, unknown }) => {
                say!(out, "Erased {} of {}.", count(versions, "version"), plain(&name));
                if unknown > 0 {
                    let advice = "cannot be read now, being quarantined or at a sender that is offline, and may have this name: erase it again later";
                    progress.fail(&name, &format!("{} {advice}", files(unknown)));
                }
            }
        }
    }
    progress.finish()
}
