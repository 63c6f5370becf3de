//! This module measures what processes and the disk do for each record.

use std::os::unix::fs::MetadataExt;
use std::{fmt, fs};

use waybill_compat_tests::process::wake_ups;

use crate::load::Times;
use crate::report::{compiling_time, percentile_ms, processor_time_of};

/// A measurement under way.
pub struct Meter {
    /// The sender's processes, and the reader's.
    pids: [Vec<u32>; 2],
    before: Counts,
}

/// The figures for one record.
#[derive(Clone, Copy)]
pub struct Cost {
    counts: Counts,
    p50_ms: f64,
}

#[derive(Clone, Copy)]
struct Counts {
    /// Without Java's compilers, which would come to rest some day.
    processor_ms: [f64; 2],
    wake_ups: [f64; 2],
    /// Of the whole disk, by any process. `None` if Linux does not count them for it.
    flushes: Option<f64>,
}

impl Meter {
    /// Begins to count.
    pub fn start(sender: Vec<u32>, reader: Vec<u32>) -> Self {
        rustix::fs::sync();
        let pids = [sender, reader];
        Meter { before: Counts::now(&pids), pids }
    }

    /// Ends the measurement of the records that have taken these times.
    pub fn stop(self, mut times: Times) -> Cost {
        let before = self.before;
        let now = Counts::now(&self.pids);
        let records = times.len() as f64;
        let each = |now: [f64; 2], before: [f64; 2]| [0, 1].map(|end| (now[end] - before[end]) / records);
        let counts = Counts {
            processor_ms: each(now.processor_ms, before.processor_ms),
            wake_ups: each(now.wake_ups, before.wake_ups),
            flushes: now.flushes.zip(before.flushes).map(|(now, before)| (now - before) / records),
        };
        Cost { counts, p50_ms: percentile_ms(&mut times, 0.5) }
    }
}

impl Counts {
    fn now(pids: &[Vec<u32>; 2]) -> Self {
        let processor_ms = |pids: &Vec<u32>| (processor_time_of(pids) - compiling_time(pids)).as_secs_f64() * 1e3;
        Counts {
            processor_ms: pids.each_ref().map(processor_ms),
            wake_ups: pids.each_ref().map(|pids| pids.iter().map(|pid| wake_ups(*pid) as f64).sum()),
            flushes: flushes(),
        }
    }
}

impl Cost {
    /// Of both ends.
    pub fn processor_ms(&self) -> f64 {
        self.counts.processor_ms.iter().sum()
    }
}

impl fmt::Display for Cost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Counts { processor_ms: [sender_ms, reader_ms], wake_ups: [sender, reader], flushes } = self.counts;
        write!(f, "{sender_ms:.2} + {reader_ms:.2} processor ms; {sender:.0} + {reader:.0} wake-ups; ")?;
        flushes.map_or(Ok(()), |flushes| write!(f, "{flushes:.1} flushes; "))?;
        write!(f, "p50 {:.1} ms", self.p50_ms)
    }
}

/// The flush requests that the disk with the temporary directory has completed.
fn flushes() -> Option<f64> {
    let device = fs::metadata(std::env::temp_dir()).ok()?.dev();
    let directory = format!("/sys/dev/block/{}:{}", rustix::fs::major(device), rustix::fs::minor(device));
    // Linux does not count them for a partition.
    let disk = if fs::exists(format!("{directory}/partition")).ok()? { "/.." } else { "" };
    fs::read_to_string(format!("{directory}{disk}/stat")).ok()?.split_whitespace().nth(15)?.parse().ok()
}
