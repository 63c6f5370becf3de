//! The route `/events` streams the organisation's events as server-sent events.
//!
//! Its query is `topic=NAME&type=TYPE&from=start`. A stream has no queue, only a position in the event log, so a slow
//! reader costs no memory and delays no one.

use crate::dispatch::query::pairs;
use crate::dispatch::{Call, Port};
use crate::reply::{Refused, Reply, typed};
use axum::body::Body;
use axum::http::header::CACHE_CONTROL;
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use futures_util::{StreamExt, stream};
use serde_json::{Value, json};
use std::convert::Infallible;
use std::time::Duration;
use tokio::sync::mpsc;
use waybill_ledger::organisation::events::{Event, EventLog};
use waybill_node::names::{Naming, events_topic};
use waybill_observe::events;
use waybill_observe::events::{EventId, Filter, GAP, to_json};
use waybill_protocol::error::Refusal;

/// Half of the port's connections stay free for health checks and operators.
pub(crate) const STREAMS_MAX: usize = Port::CONNECTIONS_MAX / 2;
const KEEP_ALIVE_EVERY: Duration = Duration::from_secs(10);
/// A reader that stalls for this long is disconnected.
const STALLED_AFTER: Duration = Duration::from_secs(60);
const EVENTS_PER_CHUNK: usize = 256;

/// Streams the organisation's events.
pub struct StreamEvents;

#[derive(Default)]
struct Asked {
    filter: Filter,
    from_start: bool,
    after: Option<EventId>,
}

impl Asked {
    fn parse(query: &str, headers: &HeaderMap) -> Result<Self, String> {
        let mut asked = Asked::default();
        for (name, value) in pairs(query) {
            match name {
                "topic" => asked.filter.add_topics(&value)?,
                "type" => asked.filter.add_types(&value)?,
                "from" if value == "start" => asked.from_start = true,
                _ => {
                    return Err(format!("{name}={value}: unknown parameter; use topic=NAME, type=TYPE and from=start"));
                }
            }
        }
        let last = headers.get("last-event-id").filter(|id| !id.is_empty());
        let last = last.map(|id| String::from_utf8_lossy(id.as_bytes()).parse());
        Ok(Asked { after: last.transpose().map_err(|reason| format!("Last-Event-ID: {reason}"))?, ..asked })
    }
}

pub(super) async fn stream(call: Call) -> Reply {
    let asked = Asked::parse(call.query(), &call.head.headers);
    let Asked { filter, from_start, after } = asked.map_err(Refused::bad_request)?;
    let is_insider = call.is_insider();
    let naming = call.broker.naming.clone();
    let connection = call.connection.clone();
    let Ok(slot) = call.port()?.streams.clone().try_acquire_owned() else {
        let reason = format!(
            "this node serves {STREAMS_MAX} streams already: try later, or read the topic {}",
            events_topic::NAME
        );
        return Err(Refused(StatusCode::TOO_MANY_REQUESTS, reason));
    };
    if let Err(failure) = events::open(&call.broker.events).await {
        let status = if failure.refusal == Refusal::TopicDenied {
            StatusCode::FORBIDDEN
        } else {
            StatusCode::SERVICE_UNAVAILABLE
        };
        return Err(Refused(status, failure.reason.unwrap_or_default()));
    }
    let first = |log: &EventLog| EventId::new(log, if from_start { log.start() } else { log.end() } - 1);
    let mut last = after.unwrap_or_else(|| naming.ledgers.organisation().events(first));
    let (chunks, mut body) = mpsc::channel(1);
    call.tasks().job("event-stream", async move {
        let _slot = slot;
        let mut chunk = keep_alive(last);
        while chunks.send_timeout(chunk, STALLED_AFTER).await.is_ok() {
            let next = tokio::select! {
                next = tokio::time::timeout(KEEP_ALIVE_EVERY, next_chunk(&naming, &filter, is_insider, &mut last)) => next,
                () = chunks.closed() => return,
            };
            chunk = next.unwrap_or_else(|_| keep_alive(last));
        }
        // Close the connection too, since ending the body has no effect while the socket is blocked.
        connection.close();
    });
    let body = stream::poll_fn(move |context| body.poll_recv(context)).map(Ok::<_, Infallible>);
    let mut response = typed("text/event-stream", Body::from_stream(body))?;
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Ok(response)
}

/// Builds a keep-alive message. An id without data is not an event, but it advances the position from which the reader
/// resumes.
fn keep_alive(last: EventId) -> String {
    format!(": keep-alive\nid: {last}\n\n")
}

/// Waits for events after `last` that match the filter. Cancel-safe.
async fn next_chunk(naming: &Naming, filter: &Filter, is_insider: bool, last: &mut EventId) -> String {
    let ledgers = &naming.ledgers;
    loop {
        events::wait_for(ledgers, |log| (*last != EventId::new(log, log.end() - 1)).then_some(())).await;
        let filter = filter.resolved(&naming.names());
        let chunk = ledgers.organisation().events(|log| read(log, &filter, is_insider, last, ledgers.now_ms()));
        if !chunk.is_empty() {
            return chunk;
        }
        tokio::task::yield_now().await;
    }
}

fn read(log: &EventLog, filter: &Filter, is_insider: bool, last: &mut EventId, now_ms: u64) -> String {
    let message = |id, event: &Event| format!("id: {id}\ndata: {}\n\n", to_json(id, event));
    let next = last.offset + 1;
    let gap = if Some(last.started_ms) != log.started_ms() || next > log.end() {
        Some(json!({ "reason": "unknown_id" }))
    } else {
        (next < log.start()).then(|| json!({ "reason": "expired", "missed": log.start() - next }))
    };
    let mut chunk = String::new();
    if let Some(data) = gap {
        *last = EventId::new(log, log.start() - 1);
        chunk =
            message(*last, &Event { kind: GAP.into(), time_ms: now_ms, data: data.to_string(), ..Event::default() });
    }
    for (offset, event) in log.read(last.offset + 1).take(EVENTS_PER_CHUNK) {
        last.offset = offset;
        if filter.matches(event) {
            let redacted = if is_insider { None } else { redact(event) };
            chunk += &message(*last, redacted.as_ref().unwrap_or(event));
        }
    }
    chunk
}

/// Returns a copy of a hook's denial without its reason, or `None` for any other event. A hook that sees records may
/// quote them in its reason, and other machines reach this port without a login.
fn redact(event: &Event) -> Option<Event> {
    let mut data: Value = (event.kind == "denied").then(|| serde_json::from_str(&event.data).ok())??;
    data.get("hook")?;
    data["reason"] = "see the node's log".into();
    Some(Event { data: data.to_string(), ..event.clone() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_reasons_that_may_quote_a_record_are_redacted() {
        let denied = |data: Value| redact(&Event { kind: "denied".into(), data: data.to_string(), ..Event::default() });
        let redacted = denied(json!({"reason": "card 4111", "hook": "check", "count": 2})).unwrap().data;
        assert!(!redacted.contains("4111") && redacted.contains(r#""count":2"#), "{redacted}");
        assert_eq!(denied(json!({"reason": "outside office hours"})), None);
    }
}
