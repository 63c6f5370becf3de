//! The floor is a broker that does only what no build of Waybill could leave out, for the same clients.
//!
//! Parts that are timed alone do not add up on a small machine, where a sync needs the processors too and a woken
//! thread finds its caches cold. So they run together here, in plain threads of one process. It has no ledger, index,
//! contract, permission, recovery or time-out, and it answers only what the benchmark's clients ask.
//!
//! | module | part |
//! |---|---|
//! | [`serve`] | Kafka's requests; a batch's CRC and SHA-256; reading it back |
//! | [`parts`] | synced files, encrypted links, copies, and the signatures and messages of a block |

mod parts;
mod serve;

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

use tempfile::TempDir;

use super::setup::Setup;
use super::system::System;

pub use serve::serve;

/// Set to a setup's name, it makes this program the floor.
pub const VARIABLE: &str = "WAYBILL_BENCH_FLOOR";

/// The floor of one setup.
pub struct Floor {
    setup: Setup,
    address: String,
    running: Option<(Child, TempDir)>,
}

impl Floor {
    /// One that is not started yet.
    pub fn new(setup: Setup) -> Self {
        Self { setup, address: String::new(), running: None }
    }
}

impl System for Floor {
    fn name(&self) -> String {
        format!("floor-{}", self.setup.name())
    }

    fn has_share_groups(&self) -> bool {
        false
    }

    fn start(&mut self) {
        let directory = TempDir::with_prefix("waybill-bench-floor-").expect("a temporary directory");
        let mut command = Command::new(std::env::current_exe().expect("this program"));
        command.env(VARIABLE, self.setup.name()).current_dir(&directory).stdout(Stdio::piped());
        let (child, _) = self.running.insert((command.spawn().expect("this program starts"), directory));
        let line = BufReader::new(child.stdout.take().expect("piped")).lines().next();
        self.address = line.and_then(Result::ok).expect("the floor's address");
    }

    fn stop(&mut self) {
        if let Some((mut child, _directory)) = self.running.take() {
            // It may have ended.
            let _ = child.kill().and_then(|()| child.wait());
        }
    }

    fn pids(&self) -> Vec<u32> {
        self.running.iter().map(|(child, _)| child.id()).collect()
    }

    fn sender(&self) -> &str {
        &self.address
    }
}

impl Drop for Floor {
    fn drop(&mut self) {
        self.stop();
    }
}
