//! This module asks the organisation's sinks to write a file again.

use super::siblings::{self, Report, Request};
use super::{File, FileError, TIMEOUT};
use crate::audit::Change;
use waybill_ledger::organisation::AclOperation;
use waybill_types::access::PartnerOperation;

impl File {
    /// Queues the file at the sink with this path, or at every sink of its topic, and returns their paths. If only some
    /// have queued it, the error names them.
    ///
    /// An importer may book the file twice, so this needs `Alter` besides `Read`.
    pub async fn write_again(&self, sink: Option<&str>) -> Result<Vec<String>, FileError> {
        let topic = &self.topic;
        topic.allow(PartnerOperation::Read)?;
        topic.check_own_acls(AclOperation::Alter)?;
        self.check_has_bytes()?;

        let change = Change::new("file", "rewrite", &*topic.name).with("offset", self.entry.base_offset);
        let begun = topic.session.as_ref().map(|session| session.begin(change));
        let mut queued = Vec::new();
        let mut outcome = Box::pin(self.queue_at(sink, &mut queued)).await;
        if let Some(mut begun) = begun {
            // Log the sinks' own paths and not the path that the user typed, which might contain a file's name by
            // mistake.
            begun.add("sinks", queued.clone());
            outcome = begun.end_with_result(outcome);
        }
        outcome.map(|()| queued)
    }

    async fn queue_at(&self, sink: Option<&str>, queued: &mut Vec<String>) -> Result<(), FileError> {
        let request = Request::Rewrite { manifest: self.entry.base_offset, sink: sink.map(str::to_owned) };
        let (reports, silent) = siblings::ask(&self.topic.log, request, TIMEOUT).await;
        let mut problems = Vec::new();
        for report in reports {
            match report {
                Report::Rewrite { path, error: None } => queued.push(path),
                Report::Rewrite { path, error: Some(error) } => problems.push(format!("{path}: {error}")),
                _ => {}
            }
        }
        if sink.is_none() || queued.is_empty() {
            problems.extend(silent.iter().map(|node| format!("node {} did not answer, and may have a sink", node.0)));
        }

        let problems = problems.join("; ");
        Err(FileError::Invalid(match (queued.is_empty(), problems.is_empty()) {
            (false, true) => return Ok(()),
            (false, false) => format!("the file is queued for {}, but {problems}", queued.join(", ")),
            (true, false) => problems,
            (true, true) if sink.is_some() => {
                "no running sink of this topic has that path: see `waybill file log`".into()
            }
            (true, true) => "the organisation has no running sink for this topic".into(),
        }))
    }
}
