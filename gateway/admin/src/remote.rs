//! This module serves the commands that have logged in as a user. They log in on a Kafka listener, which
//! [hands](waybill_kafka::server::handover) the connection over, and then speak HTTP/1.1.
//!
//! An error is a sentence for the user, and status 503 says that repeating the request may help.

use crate::dispatch::{Call, Login, Route, Way, dispatch};
use crate::operations::table;
use crate::reply::{Refused, Reply};
use axum::body::Body;
use axum::http::{Request, StatusCode};
use axum::response::IntoResponse;
use futures_util::FutureExt;
use hyper::body::Incoming;
use std::sync::Arc;
use waybill_broker::access::Session;
use waybill_broker::audit::Door;
use waybill_broker::broker::Broker;
use waybill_http::{Closing, Protocol};
use waybill_kafka::server::handover::{Handler, Handover};

/// Returns the handler for the connections that a node's Kafka listeners hand over.
pub fn handler(broker: Arc<Broker>) -> Handler {
    Arc::new(move |handover| Box::pin(serve(broker.clone(), handover)))
}

async fn serve(broker: Arc<Broker>, Handover { socket, context, share, stop }: Handover) {
    let idle_max = broker.settings.connection_idle_max;
    let address = context.address;
    let login = Arc::new(Login { share, stop: stop.clone(), uploads: Default::default() });
    let respond = move |request: Request<Incoming>| {
        let request_line = format!("{} {}", request.method(), request.uri().path());
        let session = Session::new(broker.gate.clone(), context.clone(), Door::Command, request_line);
        answer(broker.clone(), session, login.clone(), request).map(IntoResponse::into_response).boxed()
    };
    let protocol = Protocol {
        read_timeout: idle_max,
        write_timeout: Some(idle_max),
        buffer_bytes: None,
        headers_max: None,
        closing: Closing::AtStop(stop),
    };
    if let Err(error) = protocol.serve(socket, respond).await {
        tracing::debug!(%address, %error, "a command's connection broke");
    }
}

async fn answer(broker: Arc<Broker>, session: Session, login: Arc<Login>, request: Request<Incoming>) -> Reply {
    let (head, body) = request.into_parts();
    let Some((entry, parameters)) = table::find(head.method.as_str(), head.uri.path()) else {
        return Err(Refused(StatusCode::NOT_IMPLEMENTED, "the node does not know this command: upgrade it".into()));
    };
    let call = Call::new(broker, session, Way::Login(login), parameters, head, Body::new(body));
    admit(&entry.route, &call)?;
    dispatch(entry, call).await
}

/// Keeps anonymous commands on other machines from the operations that the HTTP port serves too.
fn admit(route: &Route, call: &Call) -> Result<(), Refused> {
    // Require a login from other machines. A resource without ACLs is open by default, and a listener without logins is
    // often reachable by the whole company.
    if route.is_at_port() && call.session.context.principal.logged_in().is_none() && !call.connection.is_local() {
        let reason = "from another machine this command needs a login: give --command-config a file with one";
        call.session.note_refusal("", "", reason);
        return Err(Refused::forbidden(reason));
    }
    Ok(())
}
