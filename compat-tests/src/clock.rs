//! Gives one process a wrong clock.

use std::fs;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

const LIBRARY: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/clock.so"));

/// A clock that is off by a fixed time.
#[derive(Debug)]
pub struct WrongClock {
    library: String,
    offset_s: String,
}

impl WrongClock {
    /// Puts the library that shifts the clock at this path. The checkout's path may have spaces, which `LD_PRELOAD`
    /// does not allow.
    pub fn ahead_by(seconds: i64, library: &Path) -> Self {
        // A process may have it mapped.
        if !library.exists() {
            fs::write(library, LIBRARY).expect("a file of ours");
        }
        WrongClock { library: library.display().to_string(), offset_s: seconds.to_string() }
    }

    /// The same for a clock that shows this time now.
    pub fn showing(now: SystemTime, library: &Path) -> Self {
        let seconds = |time: SystemTime| {
            let since = time.duration_since(UNIX_EPOCH).expect("after 1970");
            i64::try_from(since.as_secs()).expect("a time")
        };
        Self::ahead_by(seconds(now) - seconds(SystemTime::now()), library)
    }

    /// The variables that give a process this clock.
    pub fn environment(&self) -> [(&'static str, &str); 2] {
        [("LD_PRELOAD", &self.library), ("CLOCK_OFFSET_S", &self.offset_s)]
    }
}
