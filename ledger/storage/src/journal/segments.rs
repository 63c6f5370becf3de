//! This module manages the journal's set of segments.
//!
//! It keeps their files open, and creates, removes and reuses them.

use std::collections::{BTreeMap, HashMap};
use std::fs::{self, File, OpenOptions};
use std::io;
use std::ops::RangeInclusive;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use rustix::fs::Advice;

use super::format::{self, FIRST_RECORD};
use super::{Options, directory};
use crate::fault::{Cause, Fault};

/// How many idle files are kept open for reading. A payload store has thousands of segments, and the default limit is
/// 1,024 open files per process.
const OPEN_FILES_MAX: usize = 64;

/// An open segment. Readers hold it in an `Arc`, and its file is not reused while they do.
#[derive(Debug)]
pub(super) struct Segment {
    pub number: u64,
    pub nonce: u64,
    pub path: PathBuf,
    pub file: File,
}

/// Why [`Segments::open`] failed.
#[derive(Debug)]
pub(super) enum SegmentError {
    Unknown,
    Header { file: PathBuf, what: &'static str },
    Io { file: PathBuf, source: io::Error },
}

#[derive(Debug)]
pub(super) struct Segments {
    dir: PathBuf,
    spares_max: usize,
    set: Mutex<Set>,
    /// Held while removing segments, because concurrent removals could leave gaps.
    removal: Mutex<()>,
}

#[derive(Debug, Default)]
struct Set {
    /// Every segment of the journal. The weak reference finds a segment that has left `open` but still has readers.
    /// That way there is at most one `Segment` per number, and its reference count is accurate.
    known: BTreeMap<u64, Weak<Segment>>,
    open: HashMap<u64, OpenFile>,
    clock: u64,
    spares: Vec<PathBuf>,
}

#[derive(Debug)]
struct OpenFile {
    /// Keeps the file open.
    _segment: Arc<Segment>,
    last_used: u64,
}

impl Segments {
    /// Creates the set from a directory listing. Deletes surplus spares, and any half-created segment left
    /// by a crash.
    pub fn new(dir: &Path, listing: directory::Listing, options: &Options) -> io::Result<Self> {
        let spares_max = options.spare_segments;
        let mut spares = listing.spares;
        for excess in spares.drain(spares_max.min(spares.len())..) {
            fs::remove_file(excess)?;
        }
        match fs::remove_file(directory::making_path(dir)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let known = listing.segments.into_iter().map(|number| (number, Weak::new())).collect();
        let set = Mutex::new(Set { known, spares, ..Set::default() });
        Ok(Self { dir: dir.to_owned(), spares_max, set, removal: Mutex::new(()) })
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    pub fn numbers(&self) -> Vec<u64> {
        self.set.lock().known.keys().copied().collect()
    }

    pub fn has(&self, number: u64) -> bool {
        self.set.lock().known.contains_key(&number)
    }

    /// Returns the numbers of the oldest and the newest segment. An open journal has at least one.
    pub fn numbers_range(&self) -> RangeInclusive<u64> {
        let set = self.set.lock();
        let oldest = set.known.keys().next().copied().unwrap_or(0);
        oldest..=set.known.keys().next_back().copied().unwrap_or(0)
    }

    /// Returns the segment with this number, opening it if needed.
    pub fn open(&self, number: u64) -> Result<Arc<Segment>, SegmentError> {
        let mut set = self.set.lock();
        let Some(known) = set.known.get(&number) else { return Err(SegmentError::Unknown) };
        let segment = match known.upgrade() {
            Some(segment) => segment,
            None => Arc::new(open_segment(&self.dir, number)?),
        };
        set.keep_open(&segment);
        Ok(segment)
    }

    /// Creates the segment `number` with room for `file_bytes`, in a spare file if one is left and `reuse` allows it.
    pub fn create(&self, number: u64, file_bytes: u64, reuse: bool, preallocate: bool) -> io::Result<Arc<Segment>> {
        debug_assert!(
            self.set.lock().known.keys().next_back() < Some(&number),
            "a new segment must follow all existing ones"
        );
        let spare = if reuse { self.set.lock().spares.pop() } else { None };
        let (file, nonce) = directory::create_segment(&self.dir, number, file_bytes, spare, preallocate)?;
        let path = directory::segment_path(&self.dir, number);
        let segment = Arc::new(Segment { number, nonce, path, file });
        self.set.lock().keep_open(&segment);
        Ok(segment)
    }

    /// Advises the kernel to drop a synced segment from the page cache, so that the memory is reused for later segments
    /// instead of growing.
    pub fn drop_from_page_cache(&self, number: u64) {
        if let Ok(segment) = self.open(number)
            && let Err(error) = rustix::fs::fadvise(&segment.file, 0, None, Advice::DontNeed)
        {
            tracing::debug!(path = %segment.path.display(), %error, "cannot drop a segment from the page cache");
        }
    }

    /// Removes the segments below `number`, but never the newest, which is being written. Each removal is made durable
    /// before the next, oldest first, so a crash leaves no gap.
    pub fn remove_before(&self, number: u64) -> io::Result<usize> {
        let _one_at_a_time = self.removal.lock();
        let mut removed = 0;
        while self.remove_oldest_below(number)? {
            removed += 1;
        }
        Ok(removed)
    }

    fn remove_oldest_below(&self, number: u64) -> io::Result<bool> {
        let oldest = self.set.lock().known.keys().next().copied().filter(|oldest| *oldest < number);
        oldest.map_or(Ok(false), |oldest| self.remove_one(oldest))
    }

    /// Removes one segment, unless it is the newest.
    pub fn remove(&self, number: u64) -> io::Result<bool> {
        let _one_at_a_time = self.removal.lock();
        self.remove_one(number)
    }

    fn remove_one(&self, number: u64) -> io::Result<bool> {
        debug_assert!(self.removal.is_locked(), "segments must be removed one at a time, or a crash could leave a gap");
        let reusable = {
            let mut set = self.set.lock();
            if !set.known.contains_key(&number) || set.known.keys().next_back() == Some(&number) {
                return Ok(false);
            }
            set.open.remove(&number);
            // A segment with readers must not be overwritten. Its file is deleted instead, and disappears after the
            // last reader.
            let read = set.known.remove(&number).is_some_and(|segment| segment.strong_count() > 0);
            !read && set.spares.len() < self.spares_max
        };
        let path = directory::segment_path(&self.dir, number);
        let spare = directory::spare_path(&self.dir, number);
        let gone = if reusable { fs::rename(&path, &spare) } else { fs::remove_file(&path) };
        if let Err(error) = gone {
            self.set.lock().known.insert(number, Weak::new());
            return Err(error);
        }
        // The spare must not be written before this sync, or a crash could bring it back under its old name.
        directory::sync_directory(&self.dir)?;
        if reusable {
            self.set.lock().spares.push(spare);
        }
        Ok(true)
    }
}

impl Set {
    fn keep_open(&mut self, segment: &Arc<Segment>) {
        debug_assert!(
            self.known.get(&segment.number).and_then(Weak::upgrade).is_none_or(|known| Arc::ptr_eq(&known, segment)),
            "a segment must be open only once, or its file could be reused under a reader"
        );
        self.clock += 1;
        self.known.insert(segment.number, Arc::downgrade(segment));
        let last_used = self.clock;
        self.open.insert(segment.number, OpenFile { _segment: Arc::clone(segment), last_used });
        if self.open.len() > OPEN_FILES_MAX {
            let oldest = self.open.iter().min_by_key(|(_, open)| open.last_used).map(|(number, _)| *number);
            oldest.and_then(|number| self.open.remove(&number));
        }
    }
}

fn open_segment(dir: &Path, number: u64) -> Result<Segment, SegmentError> {
    let path = directory::segment_path(dir, number);
    let mut block = Vec::new();
    let opened = OpenOptions::new().read(true).write(true).open(&path).and_then(|file| {
        block = vec![0; (FIRST_RECORD + format::RECORD_HEADER_BYTES).min(file.metadata()?.len()) as usize];
        file.read_exact_at(&mut block, 0)?;
        Ok(file)
    });
    let file = match opened {
        Ok(file) => file,
        Err(source) => return Err(SegmentError::Io { file: path, source }),
    };
    if format::is_of_other_version(&block) {
        let source = Fault::new(Cause::OtherFormat, "it is a segment of another version of the journal").into();
        return Err(SegmentError::Io { file: path, source });
    }
    match format::parse_segment_header(&block, number)
        .or_else(|what| format::nonce_despite_damage(&block, number).ok_or(what))
    {
        Ok(nonce) => Ok(Segment { number, nonce, path, file }),
        Err(what) => Err(SegmentError::Header { file: path, what }),
    }
}
