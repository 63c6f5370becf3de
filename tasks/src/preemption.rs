//! This module lets the simulator find races between tasks, although it has only one thread.

/// Marks a place where the caller reads state that other tasks change.
///
/// On a real machine those tasks can run at any moment, and this function does nothing. The simulator may run them
/// here, even while the caller holds a lock.
#[inline]
pub fn preemption_point() {
    #[cfg(feature = "simulation")]
    if let Some(scheduler) = crate::simulation::scheduler() {
        scheduler.on_preemption_point();
    }
}
