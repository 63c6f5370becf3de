//! Gives one process a wrong clock.

use std::path::Path;
use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

use crate::command;
use crate::wait::LIMIT;

const SOURCE: &str = include_str!("clock.c");

/// Builds a library at this path that shifts the clock by `seconds` for any process that has it in `LD_PRELOAD`.
pub fn wrong_by(seconds: i64, library: &Path) {
    let mut compile = Command::new("cc");
    compile.args(["-shared", "-fPIC", "-x", "c", "-"]).arg(format!("-DWRONG_BY={seconds}")).arg("-o").arg(library);
    command::run(&mut compile, SOURCE.as_bytes(), LIMIT).expect_success("cc");
}

/// The same for a clock that shows this time now.
pub fn set_to(now: SystemTime, library: &Path) {
    let seconds = |time: SystemTime| {
        let since = time.duration_since(UNIX_EPOCH).expect("after 1970");
        i64::try_from(since.as_secs()).expect("a time")
    };
    wrong_by(seconds(now) - seconds(SystemTime::now()), library);
}
