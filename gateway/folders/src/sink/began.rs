//! Decides which files a new sink takes. It ignores files that were dropped before it was configured, unless its
//! predecessor on another node had yet to write them.

use waybill_ledger::organisation::sinks::Unwritten;
use waybill_ledger::partition::{BatchEntry, ReadError, Reader};
use waybill_types::{Offset, codec_struct};

/// When a sink began, and what it inherited. Times are in milliseconds since 1970.
pub(super) struct Began {
    pub configured_ms: u64,
    /// When the sink first had access to its topic.
    pub opened_ms: u64,
    /// The files that the sink's predecessor had yet to write.
    pub inherited: Option<Unwritten>,
}
codec_struct!(Began { configured_ms, opened_ms, inherited });

impl Began {
    /// The log start, or an earlier offset if files that [concern](Self::concerns) the sink have expired.
    pub fn first_offset(&self, reader: &Reader) -> Result<Offset, ReadError> {
        let mut candidates = 0..reader.log_start_offset();
        while !candidates.is_empty() {
            let middle = candidates.start.midpoint(candidates.end);
            match reader.entry_at(middle)? {
                Some(entry) if entry.time_ms >= self.configured_ms => candidates.end = middle,
                _ => candidates.start = middle + 1,
            }
        }
        Ok(self.inherited.iter().map(Unwritten::first).fold(candidates.end, Offset::min))
    }

    /// Whether the sink tries to write a file.
    pub fn concerns(&self, manifest: &BatchEntry) -> bool {
        manifest.dropped.is_none() || manifest.time_ms >= self.configured_ms || self.has_inherited(manifest)
    }

    /// Whether missing this file raises an alert.
    pub fn expects(&self, manifest: &BatchEntry) -> bool {
        manifest.time_ms >= self.opened_ms || self.has_inherited(manifest)
    }

    fn has_inherited(&self, manifest: &BatchEntry) -> bool {
        self.inherited.as_ref().zip(manifest.file()).is_some_and(|(inherited, file)| inherited.contains(file))
    }
}
