//! This module turns new alerts into events.

use super::GAP;
use crate::alerts::AlertView;
use serde_json::json;
use waybill_ledger::organisation::alerts::Alert;
use waybill_ledger::organisation::events::{Event, EventLog};
use waybill_node::ledgers::Ledgers;
use waybill_node::names::Names;

/// The type of these events.
pub(super) const ALERT: &str = "alert";

/// Whether there are alerts that the log does not have yet.
pub(super) fn are_due(ledgers: &Ledgers) -> bool {
    let organisation = ledgers.organisation();
    organisation.alerts(|alerts| alerts.last_id()) > organisation.events(EventLog::last_alert)
}

/// Reads new alerts until the budget is spent. Returns their events, and the id of the last alert read. Alerts that
/// ended before `since_ms` get no event.
pub(super) fn read(ledgers: &Ledgers, names: &Names<'_>, since_ms: u64, budget_bytes: &mut u64) -> (Vec<Event>, u64) {
    let mut last = ledgers.organisation().events(EventLog::last_alert);
    let new: Vec<Alert> =
        ledgers.organisation().alerts(|alerts| alerts.iter().filter(|alert| alert.id > last).cloned().collect());
    let mut events = Vec::new();
    for alert in &new {
        let missed = alert.id - std::mem::replace(&mut last, alert.id) - 1;
        if alert.last_ms < since_ms {
            continue;
        }
        if missed > 0 {
            let data = json!({ "reason": "alerts_dropped", "missed": missed, "topic": "*" }).to_string();
            events.push(Event {
                kind: GAP.into(),
                time_ms: alert.first_ms,
                topic: "*".into(),
                full_name: "*".into(),
                data,
            });
        }
        let view = AlertView::of(alert, &ledgers.consensus, names);
        let data = view.to_json().to_string();
        let topic = view.topic.unwrap_or_default();
        let full_name = view.full_name.unwrap_or_default();
        let event = Event { kind: ALERT.into(), time_ms: alert.first_ms, topic, full_name, data };
        *budget_bytes = budget_bytes.saturating_sub(event.size_bytes());
        events.push(event);
        if *budget_bytes == 0 {
            break;
        }
    }
    (events, last)
}
