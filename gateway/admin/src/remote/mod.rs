//! What commands ask as a user. They log in on a Kafka listener, which [hands](waybill_broker::server::handover) the connection
//! over, and then speak HTTP/1.1. None of this is served on the operators' port.
//!
//! Every request is a POST, so that no name is in a path. An error is a sentence for the user, and status 503 says that repeating
//! the request may help. Handlers authorise through the [`Call`]'s session. A new route is a line in [`route`].

mod call;
pub mod files;
pub mod keys;
pub mod receipts;
mod stall;

use crate::reply::{Refused, Reply};
use axum::body::Body;
use axum::http::{Method, Request, StatusCode};
use axum::response::IntoResponse;
use call::{Call, Connection};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use serde::Serialize;
use serde::de::DeserializeOwned;
use stall::TimedWrites;
use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use waybill_broker::broker::Broker;
use waybill_broker::server::handover::{Handler, Handover};
use waybill_tasks::BoxFuture;

/// A request in JSON that is answered in JSON.
pub trait Question: Serialize + DeserializeOwned {
    /// Its route.
    const PATH: &'static str;
    /// What it gets.
    type Answer: Serialize + DeserializeOwned;
}

/// What serves the commands that reach a node's Kafka listeners.
pub fn handler(broker: Arc<Broker>) -> Handler {
    Arc::new(move |handover| Box::pin(serve(broker.clone(), handover)))
}

fn route(path: &str, call: Call) -> Option<BoxFuture<'static, Reply>> {
    Some(match path {
        keys::Create::PATH => call.answer(keys::create),
        keys::List::PATH => call.answer(keys::list),
        keys::Revoke::PATH => call.answer(keys::revoke),
        files::Prepare::PATH => call.answer(files::sending::prepare),
        files::Put::PATH => Box::pin(files::sending::put(call)),
        files::Begin::PATH => call.answer(files::sending::begin),
        files::WRITE_PATH => Box::pin(files::sending::write(call)),
        files::Complete::PATH => call.answer(files::sending::complete),
        files::Watch::PATH => call.answer(files::reading::watch),
        files::Find::PATH => call.answer(files::reading::find),
        files::List::PATH => call.answer(files::reading::list),
        files::Read::PATH => Box::pin(files::reading::read(call)),
        files::ReadSmall::PATH => Box::pin(files::reading::read_small(call)),
        files::Remove::PATH => call.answer(files::sending::remove),
        receipts::OfRecords::PATH => Box::pin(receipts::of_records(call)),
        receipts::OfFile::PATH => Box::pin(receipts::of_file(call)),
        _ => return None,
    })
}

async fn serve(broker: Arc<Broker>, Handover { socket, session, share, stop }: Handover) {
    let (idle_max, address) = (broker.settings.connection_idle_max, session.context.address);
    let connection = Arc::new(Connection { share, upload: Default::default() });
    let service = service_fn(move |request: Request<Incoming>| {
        let (head, body) = request.into_parts();
        let call = Call::new(broker.clone(), session.clone(), connection.clone(), Body::new(body));
        let routed = route(head.uri.path(), call).filter(|_| head.method == Method::POST);
        async move {
            let reply = match routed {
                Some(reply) => reply.await,
                None => {
                    Err(Refused(StatusCode::NOT_IMPLEMENTED, "the node does not know this command: upgrade it".into()))
                }
            };
            Ok::<_, Infallible>(reply.unwrap_or_else(|Refused(status, reason)| (status, reason).into_response()))
        }
    });
    let mut builder = hyper::server::conn::http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(idle_max);
    let mut served = pin!(builder.serve_connection(TokioIo::new(TimedWrites::new(socket, idle_max)), service));
    let ended = tokio::select! {
        ended = served.as_mut() => ended,
        () = stop.stopping() => {
            served.as_mut().graceful_shutdown();
            served.await
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%address, %error, "a command's connection broke");
    }
}
