//! Measures the resources that a process has used so far.

use metrics::{
    Counter, CounterFn, Gauge, Histogram, HistogramFn, Key, KeyName, Metadata, Recorder, SharedString, Unit,
};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// `USER_HZ` of Linux, on every architecture that Rust runs on but Alpha and IA-64.
const TICKS_PER_SECOND: f64 = 100.0;

/// CPU seconds of all threads of this process, ended ones included.
pub fn cpu_seconds() -> f64 {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    // The name before may contain anything; user and system time are the 14th and 15th field.
    let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace();
    let ticks: u64 = fields.skip(11).take(2).filter_map(|field| field.parse::<u64>().ok()).sum();
    ticks as f64 / TICKS_PER_SECOND
}

/// Memory of this process.
pub fn resident_bytes() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap_or_default();
    line.split_whitespace().next().and_then(|kib| kib.parse::<u64>().ok()).unwrap_or_default() * 1024
}

/// Counts of the node's own metrics, by name whatever the labels.
#[derive(Clone, Default)]
pub struct Metrics {
    counts: Arc<Mutex<HashMap<String, Arc<Count>>>>,
}

#[derive(Default)]
struct Count {
    count: AtomicU64,
    /// Of a histogram's values, which are seconds.
    nanos: AtomicU64,
}

impl Metrics {
    fn count_of(&self, name: &str) -> Arc<Count> {
        let mut counts = self.counts.lock();
        match counts.get(name) {
            Some(count) => count.clone(),
            None => counts.entry(name.to_string()).or_default().clone(),
        }
    }

    /// How far a counter is, or how many values a histogram has.
    pub fn count(&self, name: &str) -> u64 {
        self.count_of(name).count.load(Ordering::Relaxed)
    }

    /// The sum of a histogram of seconds.
    pub fn seconds(&self, name: &str) -> f64 {
        self.count_of(name).nanos.load(Ordering::Relaxed) as f64 / 1e9
    }
}

impl CounterFn for Count {
    fn increment(&self, value: u64) {
        self.count.fetch_add(value, Ordering::Relaxed);
    }
    fn absolute(&self, value: u64) {
        self.count.fetch_max(value, Ordering::Relaxed);
    }
}

impl HistogramFn for Count {
    fn record(&self, value: f64) {
        self.count.fetch_add(1, Ordering::Relaxed);
        self.nanos.fetch_add(Duration::from_secs_f64(value.max(0.0)).as_nanos() as u64, Ordering::Relaxed);
    }
}

impl Recorder for Metrics {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        Counter::from_arc(self.count_of(key.name()))
    }
    fn register_gauge(&self, _: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::noop()
    }
    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::from_arc(self.count_of(key.name()))
    }
}
