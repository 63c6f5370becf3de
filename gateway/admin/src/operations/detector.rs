//! The route `/v1/detector` shows the state of the anomaly detector.
//!
//! It lists the series that the detector follows, with their usual ranges for the current hour.

use crate::dispatch::Call;
use crate::reply::{JSON, Refused, Reply, typed};
use serde_json::{Value, json};
use waybill_broker::broker::Broker;
use waybill_detector::SeriesStatus;
use waybill_tasks::spawn_blocking;

/// Shows what the detector follows, and what it finds usual in this hour.
pub struct ShowDetector;

pub(super) async fn tell(call: Call) -> Reply {
    // The usual ranges are private, since an attacker who knew them could stay within them.
    if !call.is_insider() {
        return Err(Refused::forbidden("the detector is shown only on the node's own machine: ask there"));
    }
    let broker = call.broker.clone();
    typed(JSON, spawn_blocking("http-request", move || describe(&broker).to_string() + "\n").await?)
}

fn describe(broker: &Broker) -> Value {
    let leader = broker.ledgers.consensus.organisation_status().current().leader;
    let describe = |SeriesStatus { series, tally, usual, history_hours }: SeriesStatus| {
        json!({
            "subject": series.subject.to_string(),
            "topic": series.topic.map(|topic| broker.naming.name_of(topic)),
            "feature": series.signal.name(),
            "value": tally.value(series.signal.shape()).map(|value| value.round() as u64),
            "usual_low": usual.map(|usual| usual.low as u64),
            "usual_high": usual.map(|usual| usual.high as u64),
            "history_hours": history_hours,
        })
    };
    let series = broker.detection.statuses().map(|all| all.into_iter().map(describe).collect::<Vec<_>>());
    json!({ "node": leader, "series": series })
}
