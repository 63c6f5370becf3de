//! This module serves the requests about individual versions of files, and about their history.

use super::reading::{row, version};
use super::{FILES_AT_ONCE, Row, Version};
use crate::dispatch::{AdminCommand, Applying, Authorised, Call};
use serde::{Deserialize, Serialize};
use waybill_broker::files::{Activity, FileError, Listed, Search, Step};
use waybill_types::Offset;
use waybill_types::calendar::utc;

/// Asks for a page of versions, oldest first.
#[derive(Debug, Serialize, Deserialize)]
pub struct ListVersions {
    /// The topic to list.
    pub topic: String,
    /// The prefix that the files' names must have.
    pub prefix: String,
    /// 0, or the last page's `next`.
    pub from: Offset,
}

/// A page of versions. It may be empty although more follow.
#[derive(Debug, Serialize, Deserialize)]
pub struct VersionPage {
    /// Oldest first.
    pub versions: Vec<VersionRow>,
    /// How many files are left out because their names cannot be read now.
    pub unknown: usize,
    /// The cursor for the next page, if there may be more versions.
    pub next: Option<Offset>,
}

/// A line of `waybill file ls --versions --json`.
#[derive(Debug, Serialize, Deserialize)]
pub struct VersionRow {
    /// What `ls` says of any file.
    #[serde(flatten)]
    pub file: Row,
    /// The manifest's offset again, under the name that `--version` and the log use.
    pub version: Offset,
    /// See [`File::state`](waybill_broker::files::File::state).
    pub state: String,
    /// Whether the topic still offers its bytes.
    pub has_bytes: bool,
}

/// Looks up a version for reading. If its bytes are gone, the error says why.
#[derive(Debug, Serialize, Deserialize)]
pub struct FindVersion {
    /// The topic that has the file.
    pub topic: String,
    /// The file's name.
    pub name: String,
    /// The offset of the version's manifest.
    pub offset: Offset,
}

/// Asks for a page of the log of what has happened to files.
#[derive(Debug, Serialize, Deserialize)]
pub struct Log {
    /// The topic that has the files.
    pub topic: String,
    /// The prefix that the files' names must have.
    pub prefix: String,
    /// Offset 0, or the last page's `next`.
    pub from: LogCursor,
}

/// A position in the log. The log lists the topic's versions first, and then the names that sources have not sent.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LogCursor {
    /// The versions from this one on.
    Offset(Offset),
    /// The unsent names after this one.
    UnsentAfter(String),
}

/// A page of the log. It may be empty although more follow.
#[derive(Debug, Serialize, Deserialize)]
pub struct LogPage {
    /// The page's lines. The lines about one file are adjacent.
    pub lines: Vec<LogLine>,
    /// The ids of the organisation's nodes that did not answer.
    pub silent_nodes: Vec<u64>,
    /// How many files are left out because their names cannot be read now.
    pub unknown: usize,
    /// The cursor for the next page, if there may be more lines.
    pub next: Option<LogCursor>,
}

/// A line of `waybill file log --json`.
#[derive(Debug, Serialize, Deserialize)]
pub struct LogLine {
    /// The file's name.
    pub name: String,
    /// The file's version, or `None` if the file is not in the topic.
    pub version: Option<Offset>,
    /// `waiting`, `skipped`, `sent`, `written` or `refused`.
    pub state: String,
    /// The path of the source or sink, or `None` for a line that comes from the ledger.
    pub path: Option<String>,
    /// When this happened, in UTC.
    pub time: String,
    /// The reason for the state, which may be empty.
    pub reason: String,
}

/// Asks sinks to write a file again. The answer lists their paths. The request is not idempotent: each repetition
/// writes the file again.
#[derive(Debug, Serialize, Deserialize)]
pub struct Rewrite {
    /// The topic that has the file.
    pub topic: String,
    /// The file's name.
    pub name: String,
    /// The file's version, or `None` for the newest.
    pub offset: Option<Offset>,
    /// The path of the only sink that should write the file, or `None` for all sinks.
    pub sink: Option<String>,
}

/// Asks one sink to write a version again, for the web page. Unlike [`Rewrite`], it needs no file's name.
pub struct RewriteVersion {
    /// The file's topic.
    pub topic: String,
    /// The offset of the version's manifest.
    pub offset: Offset,
    /// The sink's path.
    pub sink: String,
}

impl AdminCommand for RewriteVersion {
    type Done = String;
    type Error = FileError;

    /// The page logs the result, so that leaves out the file's name.
    fn apply(self, Authorised { broker, session, .. }: Authorised) -> Applying<FileError> {
        let RewriteVersion { topic, offset, sink } = self;
        Box::pin(async move {
            let file = broker.files.open(Some(&session), &topic).await?.version(offset).await?;
            let sinks = file.write_again(Some(&sink)).await?;
            Ok(format!("Version {offset} is queued for {}.", sinks.join(", ")))
        })
    }
}

pub(in crate::operations) async fn list(
    call: Call,
    ListVersions { topic, prefix, from }: ListVersions,
) -> Result<VersionPage, FileError> {
    let page = call.files(&topic).await?.versions(oldest_first(&prefix, from)).await?;
    let mut versions = Vec::new();
    for file in page.files {
        let listed = Listed {
            name: file.manifest.name.as_str().into(),
            offset: file.entry.base_offset,
            size: file.manifest.size,
            etag: file.manifest.etag().into(),
            sender: file.entry.sender.clone(),
            time_ms: file.entry.time_ms,
        };
        versions.push(VersionRow {
            file: row(&listed, &file.deliveries()?),
            version: listed.offset,
            state: file.state(),
            has_bytes: file.check_has_bytes().is_ok(),
        });
        tokio::task::coop::consume_budget().await;
    }
    Ok(VersionPage { versions, unknown: page.unknown, next: page.next })
}

pub(in crate::operations) async fn find(
    call: Call,
    FindVersion { topic, name, offset }: FindVersion,
) -> Result<Version, FileError> {
    let file = call.files(&topic).await?.version_of(&name, offset).await?;
    file.check_has_bytes()?;
    Ok(version(&file))
}

pub(in crate::operations) async fn log(call: Call, Log { topic, prefix, from }: Log) -> Result<LogPage, FileError> {
    let topic = call.files(&topic).await?;
    match from {
        LogCursor::Offset(from) => {
            let activity = topic.activity(oldest_first(&prefix, from)).await?;
            let next = activity.next.map_or(LogCursor::UnsentAfter(String::new()), LogCursor::Offset);
            Ok(log_page(activity, Some(next)))
        }
        LogCursor::UnsentAfter(after) => {
            let activity = topic.unsent(&prefix, &after, FILES_AT_ONCE).await?;
            let next = activity.next.clone().map(LogCursor::UnsentAfter);
            Ok(log_page(activity, next))
        }
    }
}

pub(in crate::operations) async fn rewrite(
    call: Call,
    Rewrite { topic, name, offset, sink }: Rewrite,
) -> Result<Vec<String>, FileError> {
    let topic = call.files(&topic).await?;
    let file = match offset {
        Some(offset) => Box::pin(topic.version_of(&name, offset)).await?,
        None => Box::pin(topic.latest(&topic.name_as_stored(&name).await?)).await?,
    };
    file.write_again(sink.as_deref()).await
}

fn oldest_first(prefix: &str, from: Offset) -> Search<'_> {
    Search { prefix, from, newest_first: false, limit: FILES_AT_ONCE }
}

fn log_page<Cursor>(activity: Activity<Cursor>, next: Option<LogCursor>) -> LogPage {
    let lines = activity.steps.into_iter().map(|Step { name, file, path, event }| LogLine {
        name,
        version: file.map(|file| file.entry.base_offset),
        state: event.stage.to_string(),
        path,
        time: utc(event.time_ms),
        reason: event.reason,
    });
    let silent_nodes = activity.silent.iter().map(|node| node.0.into()).collect();
    LogPage { lines: lines.collect(), silent_nodes, unknown: activity.unknown, next }
}
