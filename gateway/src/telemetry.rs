//! Logs and metrics of the process.

mod page;
mod reference;

pub use page::Page;

use dashmap::DashMap;
use metrics::Histogram;
use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusHandle, PrometheusRecorder};
use std::hash::Hash;
use std::io::IsTerminal;
use std::time::Duration;
use tokio::time::Instant;
use tracing_subscriber::EnvFilter;

use crate::wire::versions::Api;

/// How long requests take: the time that Kafka calls `TotalTimeMs`.
const REQUEST_SECONDS: &str = "waybill_kafka_request_total_time_seconds";
/// From a fast commit between nearby nodes up to a client's time-out.
const REQUEST_SECONDS_BUCKETS: [f64; 16] =
    [0.0005, 0.001, 0.002, 0.003, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0, 5.0, 10.0, 30.0];

/// The log format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum LogFormat {
    /// Human-readable lines.
    Human,
    /// One JSON object per line.
    Json,
}

/// Starts logging to standard error. `RUST_LOG` chooses what; the default is `info`.
pub fn log(format: LogFormat) {
    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| {
        // These libraries' info logs are noise to an operator. openraft also logs an error each time a member does not
        // respond, which our links report once.
        EnvFilter::new("info,openraft=error,openraft::replication=off,sled=warn")
    });
    let logs = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr);
    // It would report a closed standard error there, and panic.
    let logs = logs.log_internal_errors(false);
    // A second call changes nothing: tests start several networks in one process.
    let _ = match format {
        LogFormat::Human => logs.with_ansi(std::io::stderr().is_terminal()).try_init().map_err(drop),
        LogFormat::Json => logs.json().flatten_event(true).try_init().map_err(drop),
    };
}

/// Installs the metrics recorder. The handle renders the metrics in Prometheus' text format.
pub fn metrics() -> PrometheusHandle {
    let recorder = recorder();
    let handle = recorder.handle();
    // This fails for a second recorder, which only tests create.
    let _ = metrics::set_global_recorder(recorder);
    handle
}

fn recorder() -> PrometheusRecorder {
    let buckets = (Matcher::Full(REQUEST_SECONDS.to_owned()), &REQUEST_SECONDS_BUCKETS);
    let builder = PrometheusBuilder::new().set_buckets_for_metric(buckets.0, buckets.1);
    builder.expect("some buckets").build_recorder()
}

/// The latency histogram of an API: from receiving the whole request to writing its response, including all waiting.
/// Cheap to use but not to create, so each connection keeps its own.
pub fn request_seconds(api: Api) -> Histogram {
    metrics::histogram!(REQUEST_SECONDS, "api" => api.name())
}

/// The minimum interval between log lines about the same subject.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// Rate-limits log lines about recurring events, per subject.
#[derive(Debug)]
pub struct LogLimiter<K: Eq + Hash>(DashMap<K, Report>);

#[derive(Debug, Default)]
struct Report {
    last_at: Option<Instant>,
    untold: u64,
}

impl<K: Eq + Hash> Default for LogLimiter<K> {
    fn default() -> Self {
        LogLimiter(DashMap::new())
    }
}

impl<K: Eq + Hash> LogLimiter<K> {
    /// Records an occurrence. If it should be logged now, returns the number of occurrences since the last line,
    /// including this one.
    pub fn due(&self, about: K, now: Instant) -> Option<u64> {
        let mut report = self.0.entry(about).or_default();
        report.untold += 1;
        if report.last_at.is_some_and(|at| now - at < REPORT_INTERVAL) {
            return None;
        }
        report.last_at = Some(now);
        Some(std::mem::take(&mut report.untold))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_happens_often_is_told_of_once_in_a_while_with_its_number() {
        let (seldom, start) = (LogLimiter::default(), Instant::now());
        let due = |about, after| seldom.due(about, start + Duration::from_secs(after));
        assert_eq!(due("globex is away", 0), Some(1));
        for _ in 0..3 {
            assert_eq!(due("globex is away", 9), None);
        }
        assert_eq!(due("acme is away", 9), Some(1), "another matter");
        assert_eq!(due("globex is away", 10), Some(4));
        assert_eq!(due("globex is away", 11), None);
    }

    #[test]
    fn the_time_of_requests_is_told_in_buckets() {
        let recorder = recorder();
        metrics::with_local_recorder(&recorder, || {
            let seconds = request_seconds(Api::Produce);
            seconds.record(Duration::from_micros(700));
            seconds.record(Duration::from_secs(60));
        });
        let page = recorder.handle().render();
        for (bucket, count) in [("0.0005", 0), ("0.001", 1), ("30", 1), ("+Inf", 2)] {
            let line = format!("{REQUEST_SECONDS}_bucket{{api=\"Produce\",le=\"{bucket}\"}} {count}\n");
            assert!(page.contains(&line), "{line}is not in\n{page}");
        }
    }
}
