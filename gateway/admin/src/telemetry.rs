//! Sets up the process's metrics recorder, and renders its metrics for Prometheus.

mod page;
mod reference;

pub use page::Page;

use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusHandle, PrometheusRecorder};
use waybill_kafka::server::connection::REQUEST_SECONDS;

/// The buckets for the durations of requests. They range from a fast commit between nearby nodes up to a client's
/// time-out.
const REQUEST_SECONDS_BUCKETS: [f64; 16] =
    [0.0005, 0.001, 0.002, 0.003, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0, 5.0, 10.0, 30.0];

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

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;
    use waybill_kafka::server::connection::request_seconds;
    use waybill_protocol::wire::versions::Api;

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
