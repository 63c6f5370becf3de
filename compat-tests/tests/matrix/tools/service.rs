//! Java programs that run until they are stopped, such as Connect's worker and MirrorMaker.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use waybill_compat_tests::process;
use waybill_compat_tests::wait::{LIMIT, eventually};

use super::Tools;

/// A running program. Killed when dropped; its log is shown if the story fails.
#[derive(Debug)]
pub struct Service {
    child: Child,
    log: PathBuf,
}

impl Service {
    /// Starts the program of this class with a file of settings. Its files lie in the folder and begin with the name.
    pub fn start(tools: &Tools, class: &str, folder: &Path, name: &str, settings: &str) -> Self {
        let file = folder.join(format!("{name}.properties"));
        fs::write(&file, settings).expect("a file of settings");
        let mut command = tools.java();
        // There it tells on which port it listens.
        command.arg("-Dorg.slf4j.simpleLogger.log.org.apache.kafka.connect.runtime.rest.RestServer=info");
        Self::spawn(command, &[class, file.to_str().expect("a plain path")], folder, name)
    }

    /// The same with any JVM; the arguments begin with the class.
    pub fn spawn(mut java: Command, arguments: &[&str], folder: &Path, name: &str) -> Self {
        let log = folder.join(format!("{name}.log"));
        let output = File::create(&log).expect("a log file");
        // A killed JVM leaves the native libraries that it has unpacked.
        java.arg(format!("-Djava.io.tmpdir={}", folder.display())).args(arguments).env_remove("LD_LIBRARY_PATH");
        java.stdin(Stdio::null()).stdout(output.try_clone().expect("a second handle")).stderr(output);
        Self { child: java.spawn().expect("Java"), log }
    }

    /// Waits for an answer, while the program must run.
    pub fn wait_for<T>(&mut self, what: &str, mut ask: impl FnMut(&Self) -> Option<T>) -> T {
        eventually(what, LIMIT, || {
            self.expect_running();
            ask(self)
        })
    }

    /// SIGTERM, and waits for the end.
    pub fn terminate(mut self) {
        process::terminate(&self.child);
        process::wait_for_end(&mut self.child, LIMIT).expect("an end after the signal");
    }

    /// What it has written so far.
    pub fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// Panics if the program has ended by itself.
    pub fn expect_running(&mut self) {
        let ended = self.child.try_wait().expect("a child of ours");
        assert!(ended.is_none(), "it ended by itself: {ended:?}");
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        process::clean_up(&mut self.child, &self.log);
    }
}
