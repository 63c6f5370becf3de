//! `/v1/detector`: what the detector follows, and what it finds usual in this hour.

use super::{Answer, text, typed};
use crate::topics::Topics;
use hyper::StatusCode;
use serde_json::{Value, json};
use std::sync::Arc;
use waybill_detector::Standing;

pub(super) async fn tell(topics: Arc<Topics>, is_local: bool) -> Answer {
    // Whoever knows the usual ranges can stay within them.
    if !is_local {
        return text(StatusCode::FORBIDDEN, "the detector is shown only on the node's own machine: ask there");
    }
    match tokio::task::spawn_blocking(move || describe(&topics).to_string()).await {
        Ok(body) => typed(StatusCode::OK, "application/json", body + "\n"),
        Err(error) => text(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
    }
}

fn describe(topics: &Topics) -> Value {
    let leader = topics.ledgers.consensus.organisation_status().and_then(|status| status.current().leader);
    let describe = |Standing { series, tally, usual, history_hours }: Standing| {
        json!({
            "subject": series.subject.to_string(),
            "topic": series.topic.map(|topic| topics.name_of(topic)),
            "feature": series.signal.name(),
            "value": tally.value(series.signal.shape()).map(|value| value.round() as u64),
            "usual_low": usual.map(|usual| usual.low as u64),
            "usual_high": usual.map(|usual| usual.high as u64),
            "history_hours": history_hours,
        })
    };
    let series = topics.detection.standings().map(|all| all.into_iter().map(describe).collect::<Vec<_>>());
    json!({ "node": leader, "series": series })
}
