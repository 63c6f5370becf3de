//! This module queries the sources and sinks on all of the organisation's nodes, including separate connectors. The
//! node that asks must have authorised the user.

use super::log::{AT_ONCE, FileTopicState};
use super::{Event, FileError, Files, SinkView};
use futures_util::future::join_all;
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;
use waybill_links::Service;
use waybill_types::{Codec, NodeId, Offset, TopicId, codec_enum};

#[derive(Clone)]
pub(super) enum Request {
    /// See [`SourceView::unsent`](super::SourceView::unsent).
    Unsent { prefix: String, after: String, limit: u32 },
    /// Asks what the sinks have done with these files.
    Events { manifests: Vec<Offset> },
    /// Tells the sink with this path, or every sink, to write a file again.
    Rewrite { manifest: Offset, sink: Option<String> },
}
codec_enum!(Request { 1 => Unsent { prefix, after, limit }, 2 => Events { manifests }, 3 => Rewrite { manifest, sink } });

/// What the source or sink at `path` reports about one file. Each variant answers the [`Request`] variant that has the
/// same code.
pub(super) enum Report {
    Unsent { path: String, name: String, event: Event },
    Event { path: String, manifest: Offset, event: Event },
    Rewrite { path: String, error: Option<String> },
}
codec_enum!(Report { 1 => Unsent { path, name, event }, 2 => Event { path, manifest, event }, 3 => Rewrite { path, error } });

impl Files {
    /// Begins to answer the organisation's other nodes.
    pub(crate) fn answer_siblings(self: &Arc<Self>) {
        let files = Arc::downgrade(self);
        self.exchange.ledgers.consensus.services().register(Service::Folders, move |_, request| {
            let files = files.upgrade();
            async move {
                let (topic, request) = <(TopicId, Request)>::from_bytes(&request).ok()?;
                let log = files?.logs.lock().get(&topic).cloned();
                let reports = if let Some(log) = log { answer(&log, request).await } else { Vec::new() };
                Some(reports.to_bytes())
            }
        });
    }
}

/// Returns the reports of all nodes, and the nodes that have not answered. Releases up to 0.3 refuse the call.
pub(super) async fn ask(log: &FileTopicState, request: Request, within: Duration) -> (Vec<Report>, Vec<NodeId>) {
    let node = &log.ledgers().consensus;
    let mut others: Vec<_> = node.roster().nodes_of(log.org()).iter().map(|other| other.id).collect();
    others.retain(|other| *other != node.id());
    let mut silent: Vec<_> = others.extract_if(.., |other| !node.responds(*other)).collect();

    let encoded = (log.ledger.topic, request.clone()).to_bytes();
    let calls = join_all(others.iter().map(|other| node.call(*other, Service::Folders, encoded.clone(), within)));
    let (mut reports, answers) = tokio::join!(answer(log, request), calls);
    for (other, answer) in others.into_iter().zip(answers) {
        match answer.map(|bytes| Vec::<Report>::from_bytes(&bytes)) {
            Ok(Ok(theirs)) => reports.extend(theirs),
            _ => silent.push(other),
        }
    }
    (reports, silent)
}

async fn answer(log: &FileTopicState, request: Request) -> Vec<Report> {
    let source = log.folders.lock().source.as_ref().and_then(Weak::upgrade);
    let sinks: Vec<_> = log.folders.lock().sinks.iter().filter_map(Weak::upgrade).collect();
    let mut reports = Vec::new();
    match request {
        Request::Unsent { prefix, after, limit } => {
            let Some(source) = source else { return reports };
            for (name, event) in source.unsent(&prefix, &after, AT_ONCE.min(limit as usize)) {
                reports.push(Report::Unsent { path: source.path(), name, event });
            }
        }
        Request::Events { manifests } => {
            for sink in sinks {
                for manifest in manifests.iter().copied().take(AT_ONCE) {
                    reports.extend(sink.event(manifest).map(|event| Report::Event {
                        path: sink.path(),
                        manifest,
                        event,
                    }));
                }
            }
        }
        Request::Rewrite { manifest, sink: wanted } => {
            for sink in sinks {
                let path = sink.path();
                if wanted.as_ref().is_none_or(|wanted| Path::new(wanted) == Path::new(&path)) {
                    let error = write_again(log, &*sink, manifest).await.err().map(|error| error.to_string());
                    reports.push(Report::Rewrite { path, error });
                }
            }
        }
    }
    reports
}

async fn write_again(log: &FileTopicState, sink: &dyn SinkView, manifest: Offset) -> Result<(), FileError> {
    // The asking node may be ahead of this one.
    Box::pin(log.settle()).await?;
    let entry = log.entries(&[manifest])?.pop().filter(|entry| entry.is_manifest()).ok_or(FileError::NoFile)?;
    sink.write_again(&entry).await.map_err(FileError::Invalid)
}
