//! What commands ask as a user. They log in on a Kafka listener, which [hands](waybill_kafka::server::handover) the connection
//! over, and then speak HTTP/1.1. What is in this module is not served on the operators' port.
//!
//! Its own requests are POSTs, so that no file's name is in a path. An error is a sentence for the user, and status 503 says that
//! repeating the request may help. Handlers authorise through the [`Call`]'s session. A new route is a line in [`route`].
//!
//! Any other request goes to the operators' routes in [`crate::http`].

#[path = "remote/call.rs"]
mod call;
#[path = "operations/files/mod.rs"]
pub mod files;
#[path = "operations/groups.rs"]
pub mod groups;
#[path = "operations/keys.rs"]
pub mod keys;
#[path = "operations/passwords.rs"]
pub mod passwords;
#[path = "operations/receipts/mod.rs"]
pub mod receipts;
#[path = "operations/records.rs"]
pub mod records;
#[path = "operations/search.rs"]
pub mod search;
#[path = "operations/topics.rs"]
pub mod topics;

use crate::http::UserRoutes;
use crate::reply::{Refused, Reply};
use axum::body::Body;
use axum::http::request::Parts;
use axum::http::{Method, Request};
use axum::response::IntoResponse;
use call::{Call, Connection};
use futures_util::{FutureExt, stream};
use hyper::body::Incoming;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::sync::Arc;
use waybill_broker::access::Session;
use waybill_broker::audit::Door;
use waybill_broker::broker::Broker;
use waybill_http::{Closing, Protocol};
use waybill_kafka::server::handover::{Handler, Handover};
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
    let operators = UserRoutes::new(broker.clone());
    Arc::new(move |handover| Box::pin(serve(broker.clone(), operators.clone(), handover)))
}

fn route(head: Parts, call: Call, operators: &UserRoutes) -> BoxFuture<'static, Reply> {
    match if head.method == Method::POST { head.uri.path() } else { "" } {
        keys::Create::PATH => call.answer(keys::create),
        keys::List::PATH => call.answer(keys::list),
        keys::Revoke::PATH => call.answer(keys::revoke),
        passwords::SetPassword::PATH => call.answer(passwords::set),
        files::Prepare::PATH => call.answer(files::sending::prepare),
        files::Put::PATH => Box::pin(files::staging::put(call)),
        files::Put::STAGE_PATH => Box::pin(files::staging::stage_small(call)),
        files::Stage::PATH => call.answer(files::staging::stage),
        files::SUBMIT_PATH => Box::pin(files::staging::submit(call)),
        files::Begin::PATH => call.answer(files::sending::begin),
        files::WRITE_PATH => Box::pin(files::sending::write(call)),
        files::Complete::PATH => call.answer(files::sending::complete),
        files::Watch::PATH => call.answer(files::reading::watch),
        files::Find::PATH => call.answer(files::reading::find),
        files::List::PATH => call.answer(files::reading::list),
        files::Read::PATH => Box::pin(files::reading::read(call)),
        files::ReadSmall::PATH => Box::pin(files::reading::read_small(call)),
        files::ListVersions::PATH => call.answer(files::history::list),
        files::FindVersion::PATH => call.answer(files::history::find),
        files::Log::PATH => call.answer(files::history::log),
        files::Rewrite::PATH => call.answer(files::history::rewrite),
        files::Remove::PATH => call.answer(files::sending::remove),
        receipts::OfRecords::PATH | receipts::OfRecords::LISTED_PATH => Box::pin(receipts::of_records(call)),
        receipts::SignedGenesis::PATH => call.answer(receipts::signed_genesis),
        receipts::OfFile::PATH | receipts::OfFile::VERSION_PATH => Box::pin(receipts::of_file(call)),
        receipts::OwnCopy::PATH => Box::pin(receipts::own_copy(call)),
        search::Search::PATH => call.answer(search::step),
        topics::List::PATH => call.answer(topics::list),
        topics::Describe::PATH => call.answer(topics::describe),
        topics::Create::PATH => call.answer(topics::create),
        topics::Configure::PATH => call.answer(topics::configure),
        topics::AddPartitions::PATH => call.answer(topics::add_partitions),
        topics::Delete::PATH => call.answer(topics::delete),
        records::OpenToWrite::PATH => call.answer(records::open_to_write),
        records::Write::PATH => Box::pin(records::write(call)),
        records::OpenToRead::PATH => call.answer(records::open_to_read),
        records::Read::PATH => Box::pin(records::read(call)),
        groups::List::PATH => call.answer(groups::list),
        groups::Describe::PATH => call.answer(groups::describe),
        groups::FindCoordinator::PATH => call.answer(groups::find_coordinator),
        groups::Reset::PATH => call.answer(groups::reset),
        groups::Delete::PATH => call.answer(groups::delete),
        _ => operate(head, call, operators),
    }
}

/// The body is read within the connection's limits, and only if the route asks for it.
fn operate(head: Parts, mut call: Call, operators: &UserRoutes) -> BoxFuture<'static, Reply> {
    let session = call.session.clone();
    let bytes_max = UserRoutes::body_bytes_max(&session);
    let body = stream::once(async move { call.read(bytes_max).await.map_err(|Refused(_, reason)| reason) });
    let answered = operators.answer(session, Request::from_parts(head, Body::from_stream(body)));
    Box::pin(async { Ok(answered.await) })
}

async fn serve(broker: Arc<Broker>, operators: UserRoutes, Handover { socket, context, share, stop }: Handover) {
    let idle_max = broker.settings.connection_idle_max;
    let address = context.address;
    let connection =
        Arc::new(Connection { share, stop: stop.clone(), upload: Default::default(), staged: Default::default() });
    let answer = move |request: Request<Incoming>| {
        let (head, body) = request.into_parts();
        let request = format!("{} {}", head.method, head.uri.path());
        let session = Session::new(broker.gate.clone(), context.clone(), Door::Command, request);
        let reply = route(head, Call::new(broker.clone(), session, connection.clone(), Body::new(body)), &operators);
        reply.map(|reply| reply.unwrap_or_else(|Refused(status, reason)| (status, reason).into_response())).boxed()
    };
    let protocol = Protocol {
        read_timeout: idle_max,
        write_timeout: Some(idle_max),
        buffer_bytes: None,
        headers_max: None,
        closing: Closing::AtStop(stop),
    };
    if let Err(error) = protocol.serve(socket, answer).await {
        tracing::debug!(%address, %error, "a command's connection broke");
    }
}
