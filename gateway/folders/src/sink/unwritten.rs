//! Tracks the files that a sink has yet to write, by the offsets of their manifests. The module does no I/O.

use crate::medium::Stamp;
use crate::patterns::folder_of;
use crate::state::Key;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use waybill_broker::files::Event;
use waybill_types::{Height, Offset, OrgId};

/// One file that the sink has yet to write.
pub(super) struct UnwrittenFile {
    pub sender: OrgId,
    /// The offset of the file's first batch.
    pub file: Offset,
    pub time_ms: u64,
    /// The file's name, which is empty until its manifest has been read.
    name: Arc<str>,
    /// Why the last attempt has failed.
    pub event: Option<Event>,
    pub failing_since: Option<Instant>,
    /// Whether later files go ahead of it.
    pub is_aside: bool,
    pub has_alert: bool,
    /// Whether the file has been queued to be read for our signature, without waiting for its turn to be written.
    pub is_checked_ahead: bool,
    /// If the file was dropped: the height of a block at or after the drop, and when the sink noticed.
    pub dropped: Option<(Height, Instant)>,
    /// The stamp of the file that was last found under this name, with a keyed hash of its content.
    pub occupant: Option<(Stamp, Key)>,
}

#[derive(Default)]
pub(super) struct Unwritten {
    files: BTreeMap<Offset, UnwrittenFile>,
    aside: BTreeSet<(OrgId, Arc<str>, Offset)>,
    /// For each sender, the offset up to which files have already waited for a stuck file's whole time-out.
    delayed_through: HashMap<OrgId, Offset>,
    /// The files that the folder or bucket has failed to store.
    pub stalled: BTreeSet<Offset>,
}

impl Unwritten {
    pub fn add(&mut self, offset: Offset, sender: &OrgId, file: Offset, time_ms: u64) {
        self.files.entry(offset).or_insert_with(|| UnwrittenFile {
            sender: sender.clone(),
            file,
            time_ms,
            name: Arc::default(),
            event: None,
            failing_since: None,
            is_aside: false,
            has_alert: false,
            is_checked_ahead: false,
            dropped: None,
            occupant: None,
        });
    }

    pub fn get(&mut self, offset: Offset) -> Option<&mut UnwrittenFile> {
        self.files.get_mut(&offset)
    }

    pub fn iter(&mut self) -> impl Iterator<Item = (Offset, &mut UnwrittenFile)> {
        self.files.iter_mut().map(|(offset, waiting)| (*offset, waiting))
    }

    pub fn remove(&mut self, offset: Offset) -> Option<UnwrittenFile> {
        let waiting = self.files.remove(&offset)?;
        self.aside.remove(&(waiting.sender.clone(), waiting.name.clone(), offset));
        self.stalled.remove(&offset);
        Some(waiting)
    }

    pub fn name(&mut self, offset: Offset, name: &str) {
        let Some(waiting) = self.files.get_mut(&offset).filter(|waiting| waiting.name.is_empty()) else { return };
        let unknown = std::mem::replace(&mut waiting.name, name.into());
        if self.aside.remove(&(waiting.sender.clone(), unknown, offset)) {
            self.step_aside(offset);
        }
    }

    pub fn step_aside(&mut self, offset: Offset) {
        if let Some(waiting) = self.files.get_mut(&offset) {
            waiting.is_aside = true;
            self.aside.insert((waiting.sender.clone(), waiting.name.clone(), offset));
        }
    }

    /// Whether a file that has just failed has used up its time. The files that waited behind it then get no time of
    /// their own. Otherwise a thousand stuck files would hold up the next file for a thousand time-outs.
    pub fn is_overdue(&mut self, offset: Offset, now: Instant, timeout: Duration) -> bool {
        let last = self.files.last_key_value().map_or(offset, |(last, _)| *last);
        let Some(waiting) = self.files.get_mut(&offset) else { return true };
        let is_overdue = *waiting.failing_since.get_or_insert(now) + timeout <= now;
        if is_overdue && !waiting.is_aside {
            self.delayed_through.insert(waiting.sender.clone(), last);
        }
        is_overdue || self.delayed_through.get(&waiting.sender).is_some_and(|through| offset <= *through)
    }

    /// Whether an earlier version of a name has stepped aside.
    pub fn has_version_before(&self, sender: &OrgId, name: &str, offset: Offset) -> bool {
        self.aside.range((sender.clone(), name.into(), 0)..(sender.clone(), name.into(), offset)).next().is_some()
    }

    /// Whether an earlier file in or below a trigger's folder has stepped aside. A file whose name is not known yet
    /// counts too.
    pub fn has_data_before(&self, sender: &OrgId, trigger: &str, offset: Offset) -> bool {
        let folder = folder_of(trigger);
        let from_folder = self.aside.range((sender.clone(), folder.into(), 0)..);
        let mut below = from_folder.take_while(|(of, name, _)| of == sender && name.starts_with(folder));
        below.any(|(.., earlier)| *earlier < offset) || self.has_version_before(sender, "", offset)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_files(count: Offset) -> (Unwritten, OrgId) {
        let mut unwritten = Unwritten::default();
        let acme = OrgId::new("acme").unwrap();
        (0..count).for_each(|offset| unwritten.add(offset, &acme, offset, 0));
        (unwritten, acme)
    }

    #[test]
    fn a_trigger_waits_for_what_may_be_its_data() {
        let (mut unwritten, acme) = with_files(1);
        let waits =
            |unwritten: &Unwritten| ["done", "a/done", "b/done"].map(|name| unwritten.has_data_before(&acme, name, 5));
        unwritten.step_aside(0);
        assert_eq!(waits(&unwritten), [true, true, true]);
        unwritten.name(0, "a/data");
        assert_eq!(waits(&unwritten), [true, true, false]);
        assert!(!unwritten.has_data_before(&OrgId::new("abc").unwrap(), "done", 5));
        unwritten.remove(0);
        assert_eq!(waits(&unwritten), [false, false, false]);
    }

    #[test]
    fn stuck_files_share_one_timeout() {
        let (mut unwritten, acme) = with_files(2);
        let start = Instant::now();
        let timeout = Duration::from_secs(60);
        assert_eq!([start, start + timeout].map(|now| unwritten.is_overdue(0, now, timeout)), [false, true]);
        unwritten.add(2, &acme, 2, 0);
        assert_eq!([1, 2].map(|offset| unwritten.is_overdue(offset, start + timeout, timeout)), [true, false]);
    }
}
