//! This module creates the async runtime on which a command runs.

use std::io;
use std::time::Duration;
use tokio::runtime::Builder;

/// Runs async code for a program's main thread. In the simulator, that code runs on its machine's runtime instead.
#[derive(Debug)]
pub struct Runtime(Option<tokio::runtime::Runtime>);

impl Runtime {
    /// Runs all tasks on the calling thread.
    pub fn single_threaded() -> io::Result<Self> {
        Self::build(Builder::new_current_thread())
    }

    /// Creates a runtime with a worker thread for each processor.
    pub fn multi_threaded() -> io::Result<Self> {
        Self::build(Builder::new_multi_thread())
    }

    /// Runs the future to its end.
    pub fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        match &self.0 {
            Some(runtime) => runtime.block_on(future),
            None => crate::block_on(future),
        }
    }

    /// Drops all tasks, and waits at most this long for blocking jobs.
    pub fn shutdown_timeout(self, timeout: Duration) {
        if let Some(runtime) = self.0 {
            runtime.shutdown_timeout(timeout);
        }
    }

    fn build(mut builder: Builder) -> io::Result<Self> {
        #[cfg(feature = "simulation")]
        if crate::simulation::scheduler().is_some() {
            return Ok(Runtime(None));
        }
        builder.enable_all().build().map(|runtime| Runtime(Some(runtime)))
    }
}
