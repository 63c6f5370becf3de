//! This module reports the state of each file at sources, on the ledger, and at sinks.

use super::siblings::{self, Report, Request};
use super::{Delivery, Event, File, FileError, FileTopic, Search, Stage};
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;
use waybill_ledger::partition::Withheld;
use waybill_types::files::DropReason;
use waybill_types::{NodeId, Offset};

const ANSWER_WITHIN: Duration = Duration::from_secs(3);

/// The state of one file in one place.
pub struct Step {
    /// The file's name.
    pub name: String,
    /// The version of the file, or `None` while the file is not in the topic.
    pub file: Option<File>,
    /// The path of the source or sink, or `None` if the step describes the ledger.
    pub path: Option<String>,
    /// What has last happened there.
    pub event: Event,
}

/// One page of steps.
pub struct Activity<Cursor> {
    /// The page's steps. The steps of one file are adjacent.
    pub steps: Vec<Step>,
    /// The organisation's nodes that have not answered. Their sources and sinks are missing.
    pub silent: Vec<NodeId>,
    /// See [`Versions::unknown`](super::Versions::unknown).
    pub unknown: usize,
    /// Where the next page begins, if there is one.
    pub next: Option<Cursor>,
}

/// Both methods are authorised like [`versions`](Self::versions).
impl FileTopic {
    /// What has become of the files in the topic.
    pub async fn activity(&self, search: Search<'_>) -> Result<Activity<Offset>, FileError> {
        let versions = Box::pin(self.versions(search)).await?;
        let manifests = versions.files.iter().map(|file| file.entry.base_offset).collect();
        let (reports, silent) = Box::pin(siblings::ask(&self.log, Request::Events { manifests }, ANSWER_WITHIN)).await;
        let mut at_sinks = BTreeMap::<Offset, Vec<_>>::new();
        for report in reports {
            if let Report::Event { path, manifest, event } = report {
                at_sinks.entry(manifest).or_default().push((path, event));
            }
        }

        let mut steps = Vec::new();
        for file in versions.files {
            let step = |path, event| Step { name: file.manifest.name.clone(), file: Some(file.clone()), path, event };
            steps.push(step(None, on_ledger(&file)?));
            for (path, event) in at_sinks.remove(&file.entry.base_offset).unwrap_or_default() {
                steps.push(step(Some(path), event));
            }
            tokio::task::coop::consume_budget().await;
        }
        Ok(Activity { steps, silent, unknown: versions.unknown, next: versions.next })
    }

    /// The names after `after` that sources have seen and not sent, in their order.
    pub async fn unsent(&self, prefix: &str, after: &str, limit: usize) -> Result<Activity<String>, FileError> {
        self.listed_sender()?;
        let request = Request::Unsent { prefix: prefix.into(), after: after.into(), limit: limit as u32 + 1 };
        let (reports, silent) = Box::pin(siblings::ask(&self.log, request, ANSWER_WITHIN)).await;
        let mut by_name = BTreeMap::<String, Vec<_>>::new();
        for report in reports {
            if let Report::Unsent { path, name, event } = report {
                by_name.entry(name.clone()).or_default().push(Step { name, file: None, path: Some(path), event });
            }
        }

        let has_more = by_name.len() > limit;
        let steps: Vec<_> = by_name.into_values().take(limit).flatten().collect();
        let next = steps.last().filter(|_| has_more).map(|last| last.name.clone());
        Ok(Activity { steps, silent, unknown: 0, next })
    }
}

impl fmt::Display for Stage {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Stage::Waiting => "waiting",
            Stage::Skipped => "skipped",
            Stage::Sent => "sent",
            Stage::Written => "written",
            Stage::Refused => "refused",
        })
    }
}

fn on_ledger(file: &File) -> Result<Event, FileError> {
    let (stage, reason) = match (file.entry.dropped, file.entry.withheld) {
        (Some(DropReason::Refused), _) => (Stage::Refused, "another organisation's file has its name".into()),
        (Some(DropReason::Abandoned), _) | (_, Some(Withheld::Rejected)) => (Stage::Refused, "it was rejected".into()),
        (None, Some(Withheld::Quarantined)) => (Stage::Waiting, "the topic's contract has quarantined it".into()),
        _ => at_partners(file)?,
    };
    Ok(Event { time_ms: file.entry.time_ms, stage, reason })
}

fn at_partners(file: &File) -> Result<(Stage, String), FileError> {
    let deliveries = file.deliveries()?;
    let mut groups = BTreeMap::<&str, Vec<&str>>::new();
    for (org, delivery) in &deliveries {
        let words = match delivery {
            Delivery::Checked(_) => "received by",
            Delivery::Refused => "failed the check at",
            _ if file.entry.dropped.is_some() => "not received by",
            Delivery::Due => "not yet received by",
            Delivery::Unread => "not yet read at",
            Delivery::Unanswered => "the topic is not yet accepted by",
            Delivery::Declined => "the topic is declined by",
        };
        groups.entry(words).or_default().push(org.as_str());
    }

    let mut clauses: Vec<_> = groups.iter().map(|(words, orgs)| format!("{words} {}", orgs.join(", "))).collect();
    if clauses.is_empty() {
        clauses.push("no partner reads the topic".into());
    }
    clauses.extend(file.entry.dropped.map(|reason| format!("since {reason}")));
    let is_refused = deliveries.values().any(|delivery| *delivery == Delivery::Refused);
    Ok((if is_refused { Stage::Refused } else { Stage::Sent }, clauses.join("; ")))
}
