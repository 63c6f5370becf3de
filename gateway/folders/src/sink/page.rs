//! Takes a page of one sender's manifests through the sink. A file that fails holds up no other.

use super::names::refusal;
use super::{Pending, Sink};
use crate::medium::{Medium, Stamp, folder, unless_absent};
use crate::session::Failure;
use crate::state::{Key, Row};
use futures_util::future::join_all;
use metrics::counter;
use std::io::{self, ErrorKind};
use std::time::Duration;
use tokio::time::Instant;
use waybill_broker::files::{File, FileError};
use waybill_ledger::findings::Check;
use waybill_tasks::{Backoff, blocking};
use waybill_types::Offset;

/// The files of a group are in memory together. A larger file is a group of its own, and is streamed.
pub(super) const GROUP_BYTES: u64 = 8 << 20;
const RETRY_FIRST: Duration = Duration::from_millis(250);
const RETRY_MAX: Duration = Duration::from_secs(10);

/// What has become of each file of a group.
pub(super) type Outcomes = Vec<(File, Result<(), Failure>)>;

impl Sink {
    /// Returns the offsets that need another attempt. Fails if the state does.
    pub(super) async fn write_page(&self, mut page: Vec<Offset>) -> Result<Vec<Offset>, Failure> {
        let (state, now) = (&self.session.state, Instant::now());
        let is_due = |offset: &Offset| self.retries.lock().get(offset).is_none_or(|(at, _)| *at <= now);
        let due: Vec<_> = page.iter().copied().filter(is_due).collect();
        let Ok(files) = self.session.topic.files_at(&due).await else { return Ok(page) };
        let (mut group, mut group_bytes) = (Vec::<(Key, File)>::new(), 0_u64);
        for (offset, file) in due.into_iter().zip(files) {
            let Ok(file) = file.map_err(|error| self.on_failure(offset, error.into())) else { continue };
            if state.read::<Pending>(Row::Pending(offset))?.is_none_or(|pending| pending.is_written) {
                self.pass_over(&file).await;
                continue;
            }
            let (key, size) = (state.key(file.manifest.name.as_bytes()), file.manifest.size);
            if group_bytes.saturating_add(size) > GROUP_BYTES || self.claimed.lock().contains(&key) {
                self.write_group(std::mem::take(&mut group)).await?;
                group_bytes = 0;
            }
            if self.claimed.lock().insert(key) {
                group.push((key, file));
                group_bytes += size;
            } else {
                self.postpone(offset);
            }
        }
        self.write_group(group).await?;
        if self.stalled.lock().is_empty() {
            self.session.status.resume();
        }
        page.retain(|offset| self.retries.lock().contains_key(offset));
        Ok(page)
    }

    async fn write_group(&self, group: Vec<(Key, File)>) -> Result<(), Failure> {
        if group.is_empty() {
            return Ok(());
        }
        let (mut admitted, mut outcomes) = (Vec::new(), Outcomes::new());
        for ((key, file), there) in group.iter().zip(self.stamps(&group).await) {
            match async { self.admit(file, *key, unless_absent(there)?).await }.await {
                Ok(Some(file)) => admitted.push(file),
                Ok(None) => {
                    self.count("skipped");
                    self.pass_over(file).await;
                }
                Err(failure) => outcomes.push((file.clone(), Err(failure))),
            }
        }
        outcomes.extend(match &self.settings.medium {
            _ if admitted.is_empty() => Vec::new(),
            Medium::Folder(folder) => self.write_to_folder(folder, admitted).await?,
            Medium::Bucket(bucket) => self.write_to_bucket(bucket, admitted).await?,
        });
        group.iter().for_each(|(key, _)| _ = self.claimed.lock().remove(key));
        for (file, outcome) in outcomes {
            let (offset, sender) = (file.entry.base_offset, &file.entry.sender);
            let refused = if let Err(Failure::Storage(error)) = &outcome { refusal(error) } else { None };
            match (outcome, refused) {
                (Ok(()), _) => {
                    self.count("written");
                    self.on_read(&file);
                }
                (Err(_), Some(reason)) => {
                    self.count("refused");
                    let reason = format!("a file from {sender}: {reason}");
                    self.session.status.alert(Check::SinkRefused, &reason, Some(("offset", offset as u64)));
                    self.pass_over(&file).await;
                }
                (Err(failure), None) => self.on_failure(offset, failure),
            }
        }
        Ok(())
    }

    /// What is under each name now.
    async fn stamps(&self, group: &[(Key, File)]) -> Vec<io::Result<Stamp>> {
        let manifests = Vec::from_iter(group.iter().map(|(_, file)| file.manifest.clone()));
        match self.settings.medium.clone() {
            Medium::Bucket(bucket) => join_all(manifests.iter().map(|it| bucket.stamp(&it.name))).await,
            Medium::Folder(medium) => {
                let looking = blocking(move || {
                    let root = medium.create().map_err(|error| error.to_string());
                    let stamp = |name| folder::stamp(&root.clone().map_err(io::Error::other)?, name);
                    manifests.iter().map(|it| stamp(&it.name)).collect()
                });
                looking.await
            }
        }
    }

    /// A file that is not written now is still read, since the node leaves its checks to the sink.
    async fn pass_over(&self, file: &File) {
        self.session.state.write([Pending::row(&file.entry, true)]);
        let checked =
            if self.is_ours(file) || self.is_signed(file.entry.base_offset) { Ok(()) } else { file.check().await };
        match checked {
            Ok(()) => self.on_read(file),
            Err(error) => self.on_failure(file.entry.base_offset, error.into()),
        }
    }

    fn on_read(&self, file: &File) {
        let offset = file.entry.base_offset;
        self.stop_trying(offset);
        match self.is_ours(file) {
            true => self.session.state.write([Row::Pending(offset).unset()]),
            false => _ = self.unsigned.lock().insert(offset, Instant::now()),
        }
    }

    fn on_failure(&self, offset: Offset, failure: Failure) {
        match failure {
            Failure::Topic(FileError::NoFile | FileError::Mismatch) => {
                self.session.state.write([Row::Pending(offset).unset()]);
                return self.stop_trying(offset);
            }
            // Those two mean that an application has just taken or changed a file.
            Failure::Storage(error) if !matches!(error.kind(), ErrorKind::NotFound | ErrorKind::Interrupted) => {
                self.stalled.lock().insert(offset);
                self.session.status.pause(&error);
            }
            _ => _ = self.stalled.lock().remove(&offset),
        }
        self.postpone(offset);
    }

    fn postpone(&self, offset: Offset) {
        let (now, mut retries) = (Instant::now(), self.retries.lock());
        let (at, backoff) = retries.entry(offset).or_insert((now, Backoff::new(RETRY_FIRST, RETRY_MAX)));
        *at = now + backoff.whole_pause();
    }

    fn stop_trying(&self, offset: Offset) {
        self.retries.lock().remove(&offset);
        self.stalled.lock().remove(&offset);
    }

    fn is_ours(&self, file: &File) -> bool {
        file.entry.sender == self.session.status.broker.ledgers.org
    }

    fn count(&self, result: &'static str) {
        counter!("waybill_sink_files_total", "topic" => self.settings.topic.clone(), "result" => result).increment(1);
    }
}
