//! A node's HTTP port: `/livez`, `/readyz`, `/metrics` and `/events`, and the routes behind the commands
//! `waybill receipt`, `audit`, `network`, `access`, `contract`, `delivery` and `payload`.
//!
//! It is for the organisation's own operators: it listens on loopback unless configured otherwise.

mod access;
mod alerts;
mod audit;
mod contracts;
mod delivery;
mod detector;
mod erasures;
mod events;
mod metrics;
mod network;
mod partner_holds;
mod receipts;
mod rules;

use crate::broker::{Broker, Ledgers};
use crate::server::stopped;
use crate::topics::Topics;
use crate::web;
pub use access::AccessChange;
pub(crate) use access::apply as change_access;
pub use alerts::Expecting;
use audit::Asked;
use bytes::Bytes;
pub use contracts::{Deciding, Installing};
pub use delivery::DeliveryOrder;
pub use erasures::Erasing;
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::header::{CONTENT_TYPE, ORIGIN};
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use metrics_exporter_prometheus::PrometheusHandle;
pub use partner_holds::HoldOrder;
use serde::de::DeserializeOwned;
use std::convert::Infallible;
use std::future::Future;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::task::JoinSet;
use waybill_ledger::contract::Visibility;

/// Operators and scrapers are few.
const CONNECTIONS_MAX: usize = 64;
const HEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// The largest body that an operator's command sends, which is a contract in Base64.
const ORDER_BYTES_MAX: usize = 512 << 10;
/// Histogram samples stay in memory until they are aggregated. This interval bounds them when metrics are not scraped.
const COUNT_EVERY: Duration = Duration::from_secs(5);

/// Serves until `stop` is set.
pub async fn serve(
    broker: Arc<Broker>,
    metrics: PrometheusHandle,
    listener: TcpListener,
    mut stop: watch::Receiver<bool>,
) {
    let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let streams = Arc::new(Semaphore::new(events::STREAMS_MAX));
    let site = web::Site::new(broker.clone());
    let mut connections = JoinSet::new();
    let mut count = tokio::time::interval(COUNT_EVERY);
    loop {
        let accepted = tokio::select! {
            () = stopped(&mut stop) => return,
            _ = count.tick() => {
                let metrics = metrics.clone();
                drop(tokio::task::spawn_blocking(move || metrics.run_upkeep()));
                continue;
            }
            accepted = listener.accept() => accepted,
            Some(_) = connections.join_next() => continue,
        };
        let Ok((stream, address)) = accepted else {
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        };
        let Ok(slot) = slots.clone().try_acquire_owned() else { continue };
        let (broker, metrics, site) = (broker.clone(), metrics.clone(), site.clone());
        let is_local = address.ip().to_canonical().is_loopback();
        let connection = Arc::new(events::Connection { streams: streams.clone(), close: Notify::new() });
        connections.spawn(async move {
            let service = service_fn(|request| {
                answer(broker.clone(), metrics.clone(), site.clone(), connection.clone(), is_local, request)
            });
            let served = hyper::server::conn::http1::Builder::new()
                .timer(TokioTimer::new())
                .header_read_timeout(HEADER_TIMEOUT)
                .serve_connection(TokioIo::new(stream), service);
            let served = tokio::select! {
                served = served => served,
                () = connection.close.notified() => Ok(()),
            };
            if let Err(error) = served {
                tracing::debug!(%error, "an HTTP connection broke");
            }
            drop(slot);
        });
    }
}

type Answer = Response<BoxBody<Bytes, io::Error>>;

async fn answer(
    broker: Arc<Broker>,
    metrics: PrometheusHandle,
    site: Arc<web::Site>,
    connection: Arc<events::Connection>,
    is_local: bool,
    request: Request<Incoming>,
) -> Result<Answer, Infallible> {
    if request.method() == Method::POST {
        return Ok(take(&broker, is_local, request).await);
    }
    if request.method() != Method::GET {
        return Ok(text(StatusCode::METHOD_NOT_ALLOWED, "only GET is answered here"));
    }
    if is_local && web::loopback::serves(request.uri().path()) {
        let page = web::loopback::answer(&site, request.into_parts().0).await;
        return Ok(page.map(|body| body.map_err(|never| match never {}).boxed()));
    }
    let path: Vec<&str> = request.uri().path().split('/').skip(1).collect();
    let query = request.uri().query().unwrap_or_default();
    Ok(match path[..] {
        ["livez"] => text(StatusCode::OK, "ok"),
        ["readyz"] => {
            let health = broker.health.check();
            text(if health.is_ready() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }, health.to_string())
        }
        ["events"] => events::answer(broker.topics.clone(), connection, query, request.headers()).await,
        ["metrics"] => {
            let page = tokio::task::spawn_blocking(move || self::metrics::page(&broker, &metrics));
            text(StatusCode::OK, page.await.unwrap_or_default())
        }
        ["v1", "receipts", topic, partition, offset] => {
            receipts::of_offset(&broker.ledgers, meant(&broker.topics, topic), (partition, offset), query).await
        }
        ["v1", "receipts", topic] => receipts::of_range(&broker.ledgers, meant(&broker.topics, topic), query).await,
        ["v1", "audit"] => audit::answer(&broker.ledgers, Asked::deliveries(None, query)).await,
        ["v1", "audit", topic] => {
            audit::answer(&broker.ledgers, Asked::deliveries(Some(&meant(&broker.topics, topic)), query)).await
        }
        ["v1", "permissions"] => access::permissions(&broker.ledgers, None, query).await,
        ["v1", "permissions", topic] => {
            access::permissions(&broker.ledgers, Some(meant(&broker.topics, topic)), query).await
        }
        ["v1", "access"] => access::tell(&broker.ledgers, query, is_local),
        ["v1", "alerts"] => alerts::list(&broker, query),
        ["v1", "erasures", topic] => erasures::tell(&broker.ledgers, &meant(&broker.topics, topic), query),
        ["v1", "holds", topic] => contracts::holds(&broker.ledgers, &meant(&broker.topics, topic), query),
        ["v1", "partner-holds"] => partner_holds::tell(&broker.ledgers, query).await,
        ["v1", "delivery", topic] => delivery::tell(&broker.topics, topic),
        ["v1", "detector"] => detector::tell(broker.topics.clone(), is_local).await,
        ["v1", "network"] => network::tell(&broker.ledgers).await,
        ["v1", "rules"] => rules::tell(&broker.ledgers.consensus, query),
        ["v1", "evidence"] => audit::answer(&broker.ledgers, Asked::evidence(None, query)).await,
        ["v1", "evidence", topic] => {
            audit::answer(&broker.ledgers, Asked::evidence(Some(&meant(&broker.topics, topic)), query)).await
        }
        _ => text(
            StatusCode::NOT_FOUND,
            "try /livez, /readyz, /metrics, /events, /v1/receipts/TOPIC[/PARTITION/OFFSET], /v1/audit, /v1/audit/TOPIC, /v1/evidence, /v1/permissions, /v1/access, /v1/alerts, /v1/delivery/TOPIC, /v1/detector, /v1/erasures/TOPIC, /v1/holds/TOPIC, /v1/partner-holds, /v1/network, /v1/rules",
        ),
    })
}

/// Handles an operator's POST.
async fn take(broker: &Broker, is_local: bool, request: Request<Incoming>) -> Answer {
    // Browsers send `Origin`, and no web page may act as an operator.
    if request.headers().contains_key(ORIGIN) {
        return text(StatusCode::FORBIDDEN, "this is not for web pages: use the command line");
    }
    let (head, body) = request.into_parts();
    match head.uri.path() {
        network::PATH => network::take(&broker.ledgers, body).await,
        // This port has no authentication, and may be exposed to metrics collectors.
        _ if !is_local => {
            text(StatusCode::FORBIDDEN, "changes are accepted only from the node's own machine: run the command there")
        }
        rules::PATH => rules::leave_out(&broker.ledgers.consensus, body).await,
        Installing::PATH => obey(body, |wanted| contracts::install(&broker.topics, wanted)).await,
        Deciding::PATH => obey(body, |wanted| contracts::decide(broker, wanted)).await,
        Expecting::PATH => obey(body, |wanted| alerts::expect(broker, wanted)).await,
        delivery::PATH => obey(body, |order| delivery::order(&broker.topics, order)).await,
        HoldOrder::PATH => obey(body, |order| partner_holds::order(&broker.topics, order)).await,
        access::PATH => obey(body, |change| access::apply(&broker.topics, change)).await,
        erasures::PATH => obey(body, |wanted| erasures::order(&broker.topics, wanted)).await,
        _ => text(StatusCode::METHOD_NOT_ALLOWED, "only GET is answered here"),
    }
}

/// Carries out an order given as JSON, and responds with the result or the reason for refusal.
async fn obey<T: DeserializeOwned, Done: Future<Output = Result<String, String>>>(
    body: Incoming,
    order: impl FnOnce(T) -> Done,
) -> Answer {
    let Ok(body) = Limited::new(body, ORDER_BYTES_MAX).collect().await else {
        return text(StatusCode::PAYLOAD_TOO_LARGE, "the request body is too long");
    };
    match serde_json::from_slice(&body.to_bytes()) {
        Ok(wanted) => match order(wanted).await {
            Ok(said) => text(StatusCode::OK, said),
            Err(reason) => text(StatusCode::CONFLICT, reason),
        },
        Err(error) => text(StatusCode::BAD_REQUEST, error.to_string()),
    }
}

fn text(status: StatusCode, body: impl Into<Bytes>) -> Answer {
    typed(status, "text/plain; charset=utf-8", body)
}

fn typed(status: StatusCode, content_type: &'static str, body: impl Into<Bytes>) -> Answer {
    let mut response = Response::new(Full::new(body.into()).map_err(|never| match never {}).boxed());
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, hyper::header::HeaderValue::from_static(content_type));
    response
}

/// Resolves a client's topic name to the name on the global ledger.
fn meant(topics: &Topics, name: &str) -> String {
    let meant = topics.names().find(name).ok().filter(|found| found.has_ledgers()).map(|found| found.topic.id);
    let known = topics.ledgers.consensus.global().topic(name).map(|known| known.topic.id);
    match meant {
        Some(id) if known != Some(id) => id.to_string(),
        _ => name.to_owned(),
    }
}

/// The error response for partitions whose blocks are not all here, because only the topic's parties get them.
fn withheld(ledgers: &Ledgers, topic: &str, partition: Option<u32>) -> Option<Answer> {
    let global = ledgers.consensus.global();
    let topic = &global.topic(topic)?.topic;
    let is_here = |ledger| {
        let kept = ledgers.consensus.replica(ledger).is_some_and(|replica| {
            let progress = *replica.progress().borrow();
            progress.member || progress.learner
        });
        // A deleted topic has no replicas, but the blocks that we had are still here.
        kept || global.height(ledger) > 0 && global.whole_height(ledger) == global.height(ledger)
    };
    let mut asked = topic.ledgers().filter(|ledger| partition.is_none_or(|only| only == ledger.partition));
    if topic.visibility() == Visibility::Network || asked.all(is_here) {
        return None;
    }
    let parties = topic.parties().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    let reason =
        format!("what happens in topic {} is for its parties: ask a node of one of them ({parties})", topic.name);
    Some(text(StatusCode::FORBIDDEN, reason))
}
