//! Lets the simulator, which has one thread, find races between tasks.

/// Marks a read of state that other tasks change. On a real machine they can do so at any moment, and this does nothing. The
/// simulator may run them here, also while the caller holds a lock.
#[inline]
pub fn preemption_point() {
    #[cfg(feature = "simulation")]
    if let Some(scheduler) = crate::simulation::scheduler() {
        scheduler.on_preemption_point();
    }
}
