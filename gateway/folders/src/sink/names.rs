//! Decides which sender may write under a name, and when.
//!
//! An existing file is replaced only if the sink itself wrote those bytes under exactly this name. It therefore does
//! not matter which spellings a file system treats as one name, and a file that a local program has written or changed
//! is never replaced.

use super::order::Setback;
use super::{Sink, Target};
use crate::medium::{self, Stamp, unless_absent};
use crate::patterns::{TRIGGER_METADATA, split_extension};
use crate::settings::OnExisting;
use crate::state::{Key, Row};
use futures_util::future::join_all;
use std::io::{self, ErrorKind};
use waybill_broker::files::{File, Stage};
use waybill_ledger::findings::Check;
use waybill_storage::table::Change;
use waybill_types::{Offset, OrgId, codec_struct};

const IS_THERE: &str = "a file with its name and content is there";

/// The stamp of the file that has a name, `None` if the name is free, or the reason why no file can be written there.
pub(super) type Occupant = io::Result<Option<Stamp>>;

/// The last file that a sink has begun to put under a name.
pub(super) struct Written {
    pub manifest: Offset,
    /// The file's sender and a keyed hash of its SHA-256, followed by the same pair for the file that it replaces,
    /// which a crash may have left in place.
    versions: Vec<(OrgId, Key)>,
}
codec_struct!(Written { manifest, versions });

/// A file that may be written.
#[derive(Clone)]
pub(super) struct Admitted {
    pub file: File,
    /// The name to write: the file's own name, or that name with a version number.
    pub name: String,
    pub replaces: Option<Stamp>,
    pub is_asked_again: bool,
    /// The change to the state that must be durable before the file appears.
    pub row: Option<Change>,
}

impl Admitted {
    pub fn offset(&self) -> Offset {
        self.file.entry.base_offset
    }
}

impl Sink {
    pub(super) async fn occupants(&self, sender: &OrgId, names: Vec<String>) -> Result<Vec<Occupant>, Setback> {
        match &self.target {
            Target::Disk(disk) => {
                disk.occupants(&self.session.state, names, !self.is_us(sender)).await.map_err(Setback::Paused)
            }
            Target::Bucket(bucket) => {
                Ok(join_all(names.iter().map(|name| bucket.stamp(name))).await.into_iter().map(unless_absent).collect())
            }
        }
    }

    pub(super) fn is_trigger(&self, file: &File) -> bool {
        let (key, marked) = TRIGGER_METADATA;
        file.manifest.metadata.get(key).is_some_and(|value| value == marked)
            || self.settings.trigger.matches(&file.manifest.name)
    }

    pub(super) async fn admit(&self, file: &File, occupant: Occupant) -> Result<Admitted, Setback> {
        let state = &self.session.state;
        let name = &file.manifest.name;
        if self.settings.exclude.covers(name) {
            return Err(Setback::Skipped("it matches `exclude`".into()));
        }
        if medium::is_folder_marker(name, file.manifest.size) {
            return Err(Setback::Skipped("it only marks a folder".into()));
        }
        self.check_turn(file)?;

        let offset = file.entry.base_offset;
        let row = Row::Name(state.key(name.as_bytes()));
        let earlier: Option<Written> = state.read(row)?;
        let mut written = Written {
            manifest: earlier.as_ref().map_or(offset, |earlier| earlier.manifest.max(offset)),
            versions: vec![(file.entry.sender.clone(), state.key(&file.manifest.sha256.0))],
        };
        let is_asked_again = self.is_asked_again(offset)?;
        let mut admitted =
            Admitted { file: file.clone(), name: name.clone(), replaces: None, is_asked_again, row: None };
        if written.manifest > offset && !self.keeps_versions() && !is_asked_again {
            let reason = "a newer version has been written".into();
            return Err(match self.settings.on_existing {
                OnExisting::Replace => Setback::Skipped(reason),
                _ => Setback::Lost(Check::FileReplaced, reason),
            });
        }

        if let Some(stamp) = occupant? {
            // If the sink keeps every version, a file with the same bytes may be an earlier delivery and not this one.
            let may_be_this =
                !self.keeps_versions() || earlier.as_ref().is_none_or(|earlier| earlier.manifest == offset);
            let versions = earlier.map(|earlier| earlier.versions).unwrap_or_default();
            if may_be_this && self.is_there(file, name, stamp).await? {
                // Keep the earlier `versions`: sending the same bytes must not let a sender replace a local file later.
                state.write([row.set(&Written { versions, ..written })]);
                return Err(Setback::Skipped(IS_THERE.into()));
            }
            match self.settings.on_existing {
                OnExisting::Wait => return Err(Setback::Waits("an earlier file of its name has not been taken out")),
                OnExisting::Number => return Ok(Admitted { name: self.numbered_name(file).await?, ..admitted }),
                OnExisting::Replace | OnExisting::ReplaceAndAlert => {
                    written.versions.push(self.replaceable(file, stamp, versions).await?);
                    admitted.replaces = Some(stamp);
                }
            }
        }
        Ok(Admitted { row: Some(row.set(&written)), ..admitted })
    }

    /// Returns the state's rows for a file that has appeared.
    pub(super) fn rows_of_written(&self, it: &Admitted) -> [Change; 2] {
        let how = match it.replaces {
            Some(_) => "it has replaced another version",
            None if it.name != it.file.manifest.name => {
                "its name was taken, so it has its version before its extension"
            }
            None => "",
        };
        self.rows_of_end(it.offset(), &it.file.entry.sender, Stage::Written, how)
    }

    fn keeps_versions(&self) -> bool {
        matches!(self.settings.on_existing, OnExisting::Wait | OnExisting::Number)
    }

    fn check_turn(&self, file: &File) -> Result<(), Setback> {
        let sender = &file.entry.sender;
        let name = &file.manifest.name;
        let offset = file.entry.base_offset;
        if self.keeps_versions() && self.unwritten.lock().has_version_before(sender, name, offset) {
            return Err(Setback::Behind("an earlier version is not written yet"));
        }
        if !self.is_trigger(file) {
            return Ok(());
        }
        if self.unwritten.lock().has_data_before(sender, name, offset) {
            return Err(Setback::Behind("it is a trigger, and its data is not written yet"));
        }
        if self.has_lost_its_data(file)? {
            return Err(Setback::Skipped("it was withdrawn with its data".into()));
        }
        Ok(())
    }

    /// Returns the file's name with a number before its extension. The number is the manifest's offset, so it grows
    /// with each version and is the same after a crash.
    async fn numbered_name(&self, file: &File) -> Result<String, Setback> {
        let (stem, extension) = split_extension(&file.manifest.name);
        let name = format!("{stem}.{}{extension}", file.entry.base_offset);
        match self.occupants(&file.entry.sender, vec![name.clone()]).await?.remove(0)? {
            None => Ok(name),
            Some(stamp) if self.is_there(file, &name, stamp).await? => Err(Setback::Skipped(IS_THERE.into())),
            Some(_) => Err(Setback::Taken("its name is taken, with and without its number")),
        }
    }

    /// Returns the version that occupies the file's name, if the sink wrote it and the file's sender may replace it.
    /// Fails with `AlreadyExists` otherwise.
    async fn replaceable(
        &self,
        file: &File,
        stamp: Stamp,
        mut versions: Vec<(OrgId, Key)>,
    ) -> io::Result<(OrgId, Key)> {
        versions.retain(|(sender, _)| [sender, &self.owner].contains(&&file.entry.sender));
        if !versions.is_empty() {
            let found = self.content_of_occupant(file, &file.manifest.name, stamp).await?;
            versions.retain(|(_, content)| *content == found);
        }
        versions.into_iter().next().ok_or(ErrorKind::AlreadyExists.into())
    }

    async fn is_there(&self, file: &File, name: &str, stamp: Stamp) -> io::Result<bool> {
        Ok(stamp.size == file.manifest.size
            && self.content_of_occupant(file, name, stamp).await? == self.session.state.key(&file.manifest.sha256.0))
    }

    /// Returns a keyed hash of the content of the file that occupies a name. The hash is cached, so that a file that
    /// waits for its name does not read the same occupant twice.
    async fn content_of_occupant(&self, file: &File, name: &str, stamp: Stamp) -> io::Result<Key> {
        let offset = file.entry.base_offset;
        let is_own_name = name == file.manifest.name;
        let known = self.unwritten.lock().get(offset).and_then(|waiting| waiting.occupant);
        if let Some((_, content)) = known.filter(|(known, _)| is_own_name && *known == stamp) {
            return Ok(content);
        }
        let sha256 = medium::sha256(self.settings.medium.content(&name.into(), stamp, 0), stamp.size).await?;
        let content = self.session.state.key(&sha256.0);
        if let Some(waiting) = self.unwritten.lock().get(offset).filter(|_| is_own_name) {
            waiting.occupant = Some((stamp, content));
        }
        Ok(content)
    }
}
