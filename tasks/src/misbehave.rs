//! This module holds the switches with which tests make a node misbehave, or make its tasks panic.

use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::LazyLock;
use tokio::sync::watch;

/// The environment variable that names the file which tells a process how to misbehave.
pub const VARIABLE: &str = "WAYBILL_MISBEHAVE";

/// The active misdeeds, each with its simulated machine, if any.
static SWITCHED_ON: Mutex<BTreeSet<(Option<&str>, Misdeed)>> = Mutex::new(BTreeSet::new());
static DOOMED: LazyLock<watch::Sender<String>> = LazyLock::new(watch::Sender::default);

/// A way to misbehave, by its name. It is switched on for a whole process, or in the simulator for one machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Misdeed(pub &'static str);

impl Misdeed {
    /// Whether it is switched on for the caller's process or simulated machine.
    pub fn is_on(self) -> bool {
        let switched_on = SWITCHED_ON.lock();
        !switched_on.is_empty() && switched_on.contains(&(simulated_machine(), self))
    }

    /// Switches it on or off.
    pub fn switch(self, is_on: bool) {
        let key = (simulated_machine(), self);
        if is_on {
            SWITCHED_ON.lock().insert(key);
        } else {
            SWITCHED_ON.lock().remove(&key);
        }
    }

    /// Counts the misdeed as committed, so that a test can tell a misdeed that was contained from one that never
    /// happened.
    pub fn count(self) {
        metrics::counter!("waybill_misdeeds_total", "kind" => self.0).increment(1);
    }
}

/// The file that tells the caller's node what to do. Simulated machines share one environment, so theirs is
/// `MACHINE.misdeeds`.
pub fn instructions_file() -> Option<PathBuf> {
    match simulated_machine() {
        Some(machine) => Some(PathBuf::from(format!("{machine}.misdeeds"))).filter(|file| file.exists()),
        None => std::env::var_os(VARIABLE).map(PathBuf::from),
    }
}

fn simulated_machine() -> Option<&'static str> {
    #[cfg(feature = "simulation")]
    if let Some(scheduler) = crate::simulation::scheduler() {
        return Some(scheduler.machine());
    }
    None
}

/// Makes all tasks of this name that now run in this process panic. Those that start later are spared.
pub fn panic_in(name: &str) {
    DOOMED.send_replace(name.to_owned());
}

#[allow(clippy::panic)]
pub(crate) async fn panicking_on_demand<T>(name: &'static str, work: impl Future<Output = T>) -> T {
    let mut doomed = DOOMED.subscribe();
    let asked = async { while doomed.changed().await.is_ok() && *doomed.borrow() != name {} };
    tokio::select! {
        biased;
        result = work => result,
        () = asked => panic!("a test has asked for this panic"),
    }
}
