//! Starts a node, waits until it is ready, and stops it, whichever way it was set up.

use std::fs;
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Command, ExitStatus};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use super::{BackgroundProcess, Harness};
use crate::http;
use crate::wait::{LIMIT, eventually};

/// How a story sees that a node is ready.
#[derive(Debug)]
pub enum Readiness {
    /// The node prints a line for which this function returns true. This suits nodes whose ports are unknown, or out of
    /// the story's reach.
    Line(fn(&str) -> bool),
    /// The node answers `/readyz` with 200.
    Probe {
        /// The address of its HTTP port.
        http: String,
        /// The address of a Kafka listener that must accept connections too.
        kafka: Option<String>,
    },
}

/// A running `waybill node`, `waybill connector` or `waybill dev`. It is killed when it is dropped.
#[derive(Debug)]
pub struct Process {
    /// The name by which the story knows the node.
    pub name: &'static str,
    running: BackgroundProcess,
    readiness: Readiness,
}

/// The file that tells a test build of `waybill` which misdeeds to commit. `gateway/node/src/misbehave.rs` lists them.
#[derive(Debug)]
pub struct Misdeeds(PathBuf);

impl Harness {
    /// Starts a node whose output goes to the file `log` in the directory. This does not wait until the node is ready.
    pub fn start_node(&self, name: &'static str, log: &str, command: &mut Command, readiness: Readiness) -> Process {
        Process { name, running: self.start(log, command), readiness }
    }

    /// Returns the file of misdeeds for the node with this name.
    pub fn misdeeds(&self, name: &str) -> Misdeeds {
        Misdeeds(self.path().join(format!("{name}.misdeeds")))
    }
}

impl Process {
    /// Waits until the node is ready. Panics at once if it ends before that.
    pub fn wait_until_ready(&self) {
        self.wait_until_ready_within(LIMIT);
    }

    /// Waits until the node is ready, with another limit than the usual one.
    pub fn wait_until_ready_within(&self, limit: Duration) {
        // The node's last reason is printed shortly before the limit, so that a failed story shows it.
        let mut explain_at = Some(Instant::now() + limit.saturating_sub(Duration::from_secs(2)));
        eventually(&format!("{} is ready", self.name), limit, || {
            assert!(!self.running.has_ended(), "{} has ended before it was ready", self.name);
            let Err(reason) = self.check_readiness() else { return Some(()) };
            if explain_at.take_if(|at| *at <= Instant::now()).is_some() {
                println!("{}: {reason}", self.name);
            }
            None
        });
    }

    /// Returns the process id.
    pub fn pid(&self) -> u32 {
        self.running.pid()
    }

    /// Returns what the node has printed since this start.
    pub fn log(&self) -> String {
        self.running.log()
    }

    /// Waits until the node has printed this text, and returns all that it has printed since this start.
    pub fn prints(&self, text: &str) -> String {
        self.running.prints(text)
    }

    /// Sends SIGHUP, which makes the node reload its certificates.
    pub fn reload(&self) {
        self.running.reload();
    }

    /// Suspends the node: its links stay open, but it does not respond.
    pub fn hang(&self) {
        self.running.hang();
    }

    /// Resumes the node.
    pub fn wake(&self) {
        self.running.wake();
    }

    /// Slows the node down until `stop` is set. It runs for about a fifth of the time, with pauses of about 300 ms.
    pub fn stutter_until(&self, stop: &AtomicBool) {
        // The pauses are uneven, or the node's timers would fall into step with them.
        for pause_ms in [180, 390, 270, 420, 210, 330, 300].into_iter().cycle() {
            if stop.load(Ordering::Relaxed) {
                return;
            }
            self.hang();
            thread::sleep(Duration::from_millis(pause_ms));
            self.wake();
            thread::sleep(Duration::from_millis(75));
        }
    }

    /// Waits until the node ends by itself, and returns how.
    pub fn wait_for_end(&mut self) -> ExitStatus {
        self.running.wait_for_end()
    }

    /// Sends SIGKILL. Unlike a power cut, this keeps writes that were not synced.
    pub fn kill(mut self) {
        self.running.kill();
    }

    /// Sends SIGTERM, after which the node must exit with 0.
    pub fn terminate(mut self) {
        self.running.terminate();
    }

    /// Sends SIGINT, after which the node must exit with 0.
    pub fn interrupt(mut self) {
        self.running.interrupt();
    }

    /// Returns the reason why the node is not ready yet, if there is one.
    fn check_readiness(&self) -> Result<(), String> {
        match &self.readiness {
            Readiness::Line(says_ready) if self.log().lines().any(says_ready) => Ok(()),
            Readiness::Line(_) => Err("it has not printed that it is ready".into()),
            Readiness::Probe { http, kafka } => {
                let (status, reason) = http::get(http, "/readyz").ok_or("its HTTP port does not answer")?;
                if status != 200 {
                    return Err(reason);
                }
                if let Some(kafka) = kafka {
                    TcpStream::connect(kafka).map_err(|error| format!("its Kafka listener: {error}"))?;
                }
                Ok(())
            }
        }
    }
}

impl Misdeeds {
    /// Makes the node that this command starts follow the file. The node is honest while the file is missing or empty.
    pub fn pass_to(&self, command: &mut Command) {
        command.env("WAYBILL_MISBEHAVE", &self.0);
    }

    /// Replaces the misdeeds that the node commits from now on.
    pub fn set(&self, misdeeds: &str) {
        fs::write(&self.0, misdeeds).expect("a file of ours");
    }

    /// Returns the file to which the node appends every frame that it gets from other nodes. It does so only if the
    /// story has created that file before the node's start.
    pub fn overheard_file(&self) -> PathBuf {
        self.0.with_extension("overheard")
    }

    /// Returns whether [`Self::set`] has been called for this node.
    pub fn exists(&self) -> bool {
        self.0.exists()
    }
}
