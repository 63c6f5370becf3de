//! This module defines what the comparison needs of Waybill and of Kafka alike.

use std::path::Path;
use std::time::Duration;

use crate::report::await_quiet;

/// Brokers on this machine. They are killed when it is dropped.
pub trait System {
    /// Its name in the results.
    fn name(&self) -> String;

    /// Starts it, and waits until it is ready.
    fn start(&mut self);

    /// Kills its processes.
    fn stop(&mut self);

    /// Its processes; none unless it is started.
    fn pids(&self) -> Vec<u32>;

    /// Where producers connect.
    fn sender(&self) -> &str;

    /// Those of its processes that hold a replica.
    fn replica_pids(&self) -> Vec<u32> {
        self.pids()
    }

    /// Where another organisation's consumers connect, if there is one.
    fn partner(&self) -> Option<&str> {
        None
    }

    /// Whether it serves share consumers.
    fn has_share_groups(&self) -> bool {
        true
    }

    /// Whether its code is compiled while it runs.
    fn compiles_while_running(&self) -> bool {
        false
    }

    /// The view changes so far, summed over all nodes, if it has views.
    fn view_changes(&self) -> Option<f64> {
        None
    }

    /// Its build of `waybill`, if it is one.
    fn binary(&self) -> Option<&Path> {
        None
    }

    /// Waits until it is quiet. False if it is not at the limit.
    fn settle(&self, limit: Duration) -> bool {
        await_quiet(&self.pids(), limit)
    }
}
