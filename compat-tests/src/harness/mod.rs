//! Starts the stories' background processes, and keeps their logs if a story fails.
//!
//! Nodes, commands and other people's servers all start here. Any process is a [`BackgroundProcess`]. A node is a
//! [`Process`], which also knows when it is ready. The modules [`network`](crate::network),
//! [`organisations`](crate::organisations) and [`companies`](crate::companies) differ only in the commands with which
//! they set their nodes up.

mod node;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, kill_process_group, waitid};
use tempfile::TempDir;

pub use self::node::{Misdeeds, Process, Readiness};
use crate::binary;
use crate::wait::{LIMIT, eventually};

/// How many of a log's last lines a failed story prints.
const LINES_PRINTED: usize = 20;

/// A temporary directory, and the logs of the processes that were started in it. Clones and processes share it, and it
/// is deleted with the last of them. If the story is failing by then, the logs are [kept](Self::keep_logs).
#[derive(Clone, Debug)]
pub struct Harness(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    directory: TempDir,
    logs: Mutex<Vec<Log>>,
}

#[derive(Debug)]
struct Log {
    /// Unique in this process, since a story may have several machines with the same files.
    name: String,
    /// Stays readable when a story deletes a node's directory.
    file: File,
}

impl Default for Harness {
    fn default() -> Self {
        Self::new()
    }
}

impl Harness {
    /// An empty directory.
    pub fn new() -> Self {
        let directory = TempDir::with_prefix("waybill-test-").expect("a temporary directory");
        Self(Arc::new(Shared { directory, logs: Mutex::default() }))
    }

    /// The directory.
    pub fn path(&self) -> &Path {
        self.0.directory.path()
    }

    /// Starts a process, which appends both of its output streams to the file `log` in the directory.
    pub fn start(&self, log: &str, command: &mut Command) -> BackgroundProcess {
        self.start_redirected(log, command, |_| ())
    }

    /// The same, but `redirect` may connect some of its streams elsewhere.
    pub fn start_redirected(
        &self,
        log: &str,
        command: &mut Command,
        redirect: impl FnOnce(&mut Command),
    ) -> BackgroundProcess {
        let path = self.path().join(log);
        let output = File::options().create(true).append(true).open(&path).expect("a log file");
        let log_start = output.metadata().expect("a log file").len();
        self.0.remember(log, File::open(&path).expect("a log file"));

        command.stdin(Stdio::null()).stdout(output.try_clone().expect("a second handle")).stderr(output);
        redirect(command);
        let child = command.spawn().unwrap_or_else(|error| panic!("{command:?}: {error}"));
        BackgroundProcess { child, log: path, log_start, _harness: self.clone() }
    }

    /// Treats a file in the directory as a log, although a process that was started elsewhere writes it.
    pub fn adopt_log(&self, log: &str) {
        let path = self.path().join(log);
        self.0.remember(log, File::options().create(true).read(true).append(true).open(path).expect("a log file"));
    }

    /// Copies all logs to `target/logs/TEST`, and prints their places and last lines. This is for failures that do not
    /// unwind through the harness's owner, such as one story's on a shared network.
    pub fn keep_logs(&self) {
        self.0.keep_logs();
    }
}

impl Shared {
    fn remember(&self, log: &str, file: File) {
        static COUNT: AtomicUsize = AtomicUsize::new(0);
        let inode = |file: &File| file.metadata().expect("an open file").ino();
        let mut logs = self.logs.lock().unwrap_or_else(PoisonError::into_inner);
        if logs.iter().all(|known| inode(&known.file) != inode(&file)) {
            let number = COUNT.fetch_add(1, Ordering::Relaxed);
            logs.push(Log { name: format!("{number}-{}", log.replace('/', "-")), file });
        }
    }

    /// Does not panic, since it may run while a panic unwinds.
    fn keep_logs(&self) {
        for log in self.logs.lock().unwrap_or_else(PoisonError::into_inner).iter() {
            if let Err(error) = log.keep() {
                eprintln!("the log {} could not be kept: {error}", log.name);
            }
        }
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        if thread::panicking() {
            self.keep_logs();
        }
    }
}

impl Log {
    fn keep(&self) -> io::Result<()> {
        let bytes = read_from(&self.file, 0)?;
        let copy = folder_of_this_test()?.join(&self.name);
        fs::write(&copy, &bytes)?;

        let text = String::from_utf8_lossy(&bytes);
        let lines: Vec<&str> = text.lines().collect();
        // `.ci/run` finds the logs by these words.
        eprintln!("--- whole log: {}", copy.display());
        eprintln!("{}", lines[lines.len().saturating_sub(LINES_PRINTED)..].join("\n"));
        Ok(())
    }
}

/// Where the running test keeps its logs. Those of an earlier run are removed.
fn folder_of_this_test() -> io::Result<PathBuf> {
    static USED: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());
    let test = thread::current().name().unwrap_or("unnamed").replace("::", ".");
    let folder = binary::target_directory().join("logs").join(test);
    let mut used = USED.lock().unwrap_or_else(PoisonError::into_inner);
    if used.insert(folder.clone()) && folder.exists() {
        fs::remove_dir_all(&folder)?;
    }
    fs::create_dir_all(&folder)?;
    Ok(folder)
}

fn read_from(mut file: &File, start: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    file.seek(SeekFrom::Start(start))?;
    file.read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// A process in the background. Killed when dropped.
#[derive(Debug)]
pub struct BackgroundProcess {
    child: Child,
    log: PathBuf,
    /// Earlier processes have written the bytes before this.
    log_start: u64,
    _harness: Harness,
}

impl BackgroundProcess {
    /// The process id.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Its standard input, if that was [redirected](Harness::start_redirected) to a pipe. Taking it closes the pipe.
    pub fn stdin(&mut self) -> &mut Option<ChildStdin> {
        &mut self.child.stdin
    }

    /// What this process has printed so far.
    pub fn log(&self) -> String {
        let bytes = File::open(&self.log).and_then(|file| read_from(&file, self.log_start));
        String::from_utf8_lossy(&bytes.expect("a log file")).into_owned()
    }

    /// Waits until it has printed this text, and returns all that it has printed.
    pub fn prints(&self, text: &str) -> String {
        let printed = || Some(self.log()).filter(|printed| printed.contains(text));
        eventually(&format!("{} has {text:?}", self.log.display()), LIMIT, printed)
    }

    /// Polls until `ask` returns a value. Panics at once if the process ends before that.
    pub fn wait_for<T>(&mut self, what: &str, mut ask: impl FnMut(&Self) -> Option<T>) -> T {
        eventually(what, LIMIT, || {
            self.expect_running();
            ask(self)
        })
    }

    /// Panics if it has ended.
    #[track_caller]
    pub fn expect_running(&mut self) {
        if let Some(status) = self.status() {
            panic!("the process of {} has ended by itself: {status}", self.log.display());
        }
    }

    /// Returns whether it has ended. Unlike [`Self::status`], this does not reap it, and so needs no exclusive borrow.
    fn has_ended(&self) -> bool {
        let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        // An error means that the process has been reaped already.
        !matches!(waitid(WaitId::Pid(Pid::from_child(&self.child)), options), Ok(None))
    }

    /// How it has ended, if it has.
    pub fn status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().expect("a child of ours")
    }

    /// How it has ended, if it does in this time.
    pub fn status_within(&mut self, limit: Duration) -> Option<ExitStatus> {
        let started = Instant::now();
        while self.status().is_none() && started.elapsed() < limit {
            thread::sleep(Duration::from_millis(10));
        }
        self.status()
    }

    /// Waits until it ends, and returns how.
    #[track_caller]
    pub fn wait_for_end(&mut self) -> ExitStatus {
        let Some(status) = self.status_within(LIMIT) else {
            panic!("the process of {} still runs after {} s", self.log.display(), LIMIT.as_secs());
        };
        status
    }

    /// Waits for its end, which must come with this exit code and this text.
    #[track_caller]
    pub fn ends(mut self, code: i32, text: &str) {
        let status = self.wait_for_end();
        let printed = self.log();
        assert!(status.code() == Some(code) && printed.contains(text), "{text}? {status}: {printed}");
    }

    /// SIGSTOP: its connections stay open, but it does not respond.
    pub fn hang(&self) {
        self.signal(Signal::STOP);
    }

    /// SIGCONT.
    pub fn wake(&self) {
        self.signal(Signal::CONT);
    }

    /// SIGHUP, by which a service manager has certificates loaded again.
    pub fn reload(&self) {
        self.signal(Signal::HUP);
    }

    /// SIGTERM, as from a service manager. It must exit with 0.
    #[track_caller]
    pub fn terminate(&mut self) {
        self.stop_cleanly(Signal::TERM);
    }

    /// SIGINT, as from Ctrl-C. It must exit with 0.
    #[track_caller]
    pub fn interrupt(&mut self) {
        self.stop_cleanly(Signal::INT);
    }

    /// SIGKILL. Unlike a power cut, this keeps writes that were not synced.
    pub fn kill(&mut self) {
        self.child.kill().and_then(|()| self.child.wait()).expect("a child of ours");
    }

    /// SIGKILL for what is left of the process group that it was started to lead.
    pub fn kill_group(&self) {
        // The group may be empty.
        let _ = kill_process_group(Pid::from_child(&self.child), Signal::KILL);
    }

    /// Sends a signal, and does not wait.
    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).expect("a child of ours that nobody has waited for");
    }

    #[track_caller]
    fn stop_cleanly(&mut self, signal: Signal) {
        self.signal(signal);
        let status = self.wait_for_end();
        assert!(status.success(), "a clean stop exits with 0: {status}");
    }
}

impl Drop for BackgroundProcess {
    fn drop(&mut self) {
        match self.child.try_wait() {
            Ok(Some(status)) if thread::panicking() => {
                eprintln!("the process of {} had ended: {status}", self.log.display());
            }
            // It may end by itself meanwhile.
            _ => _ = self.child.kill().and_then(|()| self.child.wait()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn echo(harness: &Harness, text: &str) -> String {
        let mut running = harness.start("node/echo.log", Command::new("echo").arg(text));
        running.wait_for_end();
        running.log()
    }

    #[test]
    fn only_a_failed_story_keeps_its_logs_and_they_are_whole() {
        for (name, fails, expected) in [("harness-passes", false, &[][..]), ("harness-fails", true, &["1\n2\n", "3\n"])]
        {
            let story = thread::Builder::new().name(name.into()).spawn(move || {
                let harness = Harness::new();
                let node = harness.path().join("node");
                fs::create_dir(&node).unwrap();
                assert_eq!([echo(&harness, "1"), echo(&harness, "2")], ["1\n", "2\n"]);
                fs::remove_dir_all(&node).unwrap();
                fs::create_dir(&node).unwrap();
                echo(&harness, "3");
                assert!(!fails, "on purpose");
            });
            assert_eq!(story.unwrap().join().is_err(), fails);

            let folder = binary::target_directory().join("logs").join(name);
            let files = fs::read_dir(&folder).into_iter().flatten();
            let mut kept: Vec<String> = files.map(|file| fs::read_to_string(file.unwrap().path()).unwrap()).collect();
            kept.sort();
            assert_eq!(kept, expected);
            assert_eq!(fs::remove_dir_all(folder).is_ok(), fails);
        }
    }
}
