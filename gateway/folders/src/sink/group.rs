//! Writes consecutive files in groups that share their syncs, until a file fails.

use super::names::Admitted;
use super::order::Setback;
use super::{Sink, Target};
use crate::session::Failure;
use crate::settings::OnExisting;
use crate::state::{Key, Row};
use std::collections::VecDeque;
use waybill_broker::files::File;
use waybill_ledger::findings::Check;
use waybill_types::Offset;

/// The size limit of a group, whose files are in memory together. A larger file is a group of its own, and is streamed.
pub(super) const GROUP_BYTES: u64 = 8 << 20;

/// The results for the first files of a group. The remaining files have not been tried.
pub(super) type Outcomes = Vec<Result<(), Setback>>;

/// The first file that needs another attempt, if there is one.
type Stopped = Option<(Offset, Setback)>;

impl Sink {
    pub(super) async fn write_files(&self, offsets: &[Offset]) -> Result<Stopped, Failure> {
        let mut wanted = Vec::new();
        let mut stopped = None;
        for &offset in offsets {
            match self.why_dropped(offset)? {
                Some(setback) => stopped = self.unless_final(offset, setback).await?,
                None => wanted.push(offset),
            }
            if stopped.is_some() {
                break;
            }
        }

        let found = self.session.topic.files_at(&wanted).await.unwrap_or_else(|error| vec![Err(error)]);
        let mut files = VecDeque::new();
        for (offset, file) in wanted.into_iter().zip(found) {
            match file {
                Ok(file) => {
                    self.unwritten.lock().name(offset, &file.manifest.name);
                    files.push_back(file);
                }
                Err(error) => {
                    if let Some(earlier) = self.unless_final(offset, error.into()).await? {
                        stopped = Some(earlier);
                        break;
                    }
                }
            }
        }

        while let Some(first) = files.front().map(|file| file.entry.base_offset) {
            let (keys, group): (Vec<_>, Vec<_>) = self.claim_group(&mut files).into_iter().unzip();
            if group.is_empty() {
                return Ok(Some((first, Setback::Waits("another file of its name is being written"))));
            }
            let stopped = self.write_group(group).await?;
            keys.iter().for_each(|key| _ = self.claimed.lock().remove(key));
            if stopped.is_some() {
                return Ok(stopped);
            }
        }
        Ok(stopped)
    }

    /// Takes the next group of files, and claims their names so that no other group writes them at the same time. A
    /// trigger always starts a new group, because it depends on the outcomes of all earlier files.
    fn claim_group(&self, files: &mut VecDeque<File>) -> Vec<(Key, File)> {
        let mut group = Vec::new();
        let mut bytes = 0_u64;
        while let Some(file) = files.front() {
            let key = self.session.state.key(file.manifest.name.as_bytes());
            bytes = bytes.saturating_add(file.manifest.size);
            let fits = group.is_empty() || bytes <= GROUP_BYTES && !self.is_trigger(file);
            if !fits || !self.claimed.lock().insert(key) {
                break;
            }
            group.extend(files.pop_front().map(|file| (key, file)));
        }
        group
    }

    async fn write_group(&self, group: Vec<File>) -> Result<Stopped, Failure> {
        let names = group.iter().map(|file| file.manifest.name.clone()).collect();
        let occupants = match self.occupants(&group[0].entry.sender, names).await {
            Ok(occupants) => occupants,
            Err(setback) => return Ok(Some((group[0].entry.base_offset, setback))),
        };
        let mut admitted = Vec::new();
        let mut stopped = None;
        for (file, occupant) in group.iter().zip(occupants) {
            match self.admit(file, occupant).await {
                Ok(file) => admitted.push(file),
                Err(setback) => stopped = self.unless_final(file.entry.base_offset, setback).await?,
            }
            if stopped.is_some() {
                break;
            }
        }

        let mut left = &admitted[..];
        while !left.is_empty() {
            let outcomes = match &self.target {
                Target::Bucket(bucket) => self.write_to_bucket(bucket, left).await?,
                Target::Disk(disk) => self.write_to_folder(disk, left).await?,
            };
            let (tried, untried) = left.split_at(outcomes.len());
            let mut failed = None;
            for (it, outcome) in tried.iter().zip(outcomes) {
                match outcome {
                    Ok(()) => self.on_written(it),
                    Err(setback) => failed = failed.or(self.unless_final(it.offset(), setback).await?),
                }
            }
            if failed.is_some() {
                return Ok(failed);
            }
            left = untried;
        }
        Ok(stopped)
    }

    /// Raises alerts, before these files appear, for those that are late or that replace a version which no application
    /// has taken.
    pub(super) async fn alert_before_writing(&self, files: &[Admitted]) {
        let Some(sender) = files.first().map(|first| &first.file.entry.sender) else { return };
        if !self.settings.order_timeout.is_zero() {
            let is_late =
                |offset: &Offset| self.unwritten.lock().get(*offset).is_some_and(|it| it.is_aside && !it.has_alert);
            let late: Vec<_> = files.iter().map(Admitted::offset).filter(is_late).collect();
            self.alert(Check::FileStuck, &late, sender, "it is written now, perhaps after later files").await;
        }
        if self.settings.on_existing == OnExisting::ReplaceAndAlert {
            let replacing: Vec<_> =
                files.iter().filter(|it| it.replaces.is_some() && !it.is_asked_again).map(Admitted::offset).collect();
            self.alert(Check::FileReplaced, &replacing, sender, "it has replaced an earlier version").await;
        }
    }

    fn on_written(&self, written: &Admitted) {
        let offset = written.offset();
        let sender = &written.file.entry.sender;
        self.unwritten.lock().remove(offset);
        if written.is_asked_again {
            self.session.state.write([Row::Again(offset).unset()]);
        }
        self.count("written");
        written.file.sign();
        self.on_checked(offset, sender);
    }
}
