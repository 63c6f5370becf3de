//! This crate serves the node's web page. The node renders the HTML, and a script keeps it up to date.
//! `docs/guides/web.md` is the manual.
//!
//! ```text
//! HTTP port, from loopback -> Host -------------------------> Viewer (operator) -> pages
//! web.listener -> TLS ------> Host -> session ---- GET -----> Viewer (user) -----> pages
//!                                             '--- POST ----> Origin, token -----> actions
//! ```
//!
//! # Invariants
//! - Values reach HTML only through `maud`, which escapes them. The content security policy allows no inline script or
//!   style, except the checker's own.
//! - Pages find topics and groups only through a [`Viewer`], which asks the same gate that authorises Kafka requests.
//! - A GET changes nothing, with two exceptions: it can finish a sign-in, and it can pull the batches of a lazy topic
//!   once the user has agreed.
//! - A clerk's pages, which are in [`pages::exchange`], never say topic, partition, offset or batch.
//! - Every list on a page has a bounded length.
//!
//! # Layout
//! | module | holds |
//! |---|---|
//! | [`loopback`], [`secure`] | the two ways in: the HTTP port and `web.listener` |
//! | [`provider`], [`paths`] | the sign-in through a provider; the paths of all sign-ins |
//! | [`sessions`] | who is signed in |
//! | [`viewer`] | what a visitor may see and change |
//! | [`pages`], [`actions`] | what is shown, and what buttons do |
//! | [`certificate`] | a receipt as one HTML page, and the checker that runs in a browser |
//! | [`decisions`] | who signed each grant |
//! | [`transfers`] | uploads and downloads of files |
//! | [`download`], [`statement`] | downloads of receipts and certificates; of monthly statements |
//! | [`local_time`] | times in the viewer's zone |
//! | [`server`] | handing the listener's requests to the router |
//! | [`request`], [`response`] | cookies and forms; security headers and static files |
#![deny(clippy::unwrap_used, clippy::panic)]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::panic))]

// `codec_struct!` names it.
extern crate alloc;

mod actions;
pub mod certificate;
mod decisions;
mod download;
mod local_time;
mod loopback;
mod pages;
mod paths;
mod provider;
mod request;
mod response;
mod secure;
mod server;
mod sessions;
mod statement;
mod transfers;
mod viewer;

pub use loopback::local_page;
pub use provider::ProviderClient;

use axum::http::{StatusCode, Uri};
use axum::response::Response;
use decisions::Decisions;
use pages::exchange::{self, Direction};
use pages::{Loaded, Visit, file_log, files, find, record_parts, records, requests};
use parking_lot::Mutex;
use request::Fields;
use sessions::Notice;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use viewer::Viewer;
use waybill_admin::missing_evidence::MissingEvidence;
use waybill_admin::reply::Refused;
use waybill_auth::tls::Keystore;
use waybill_broker::broker::Broker;
use waybill_consensus::node::Awaited;
use waybill_http::{Admission, Closing, Protocol, Server};
use waybill_tasks::{Tasks, spawn_blocking};
use waybill_transport::TcpListener;

/// The number of pages that are rendered at once. Further requests wait, so that browsers cannot take many cores away
/// from the exchange of records.
const RENDERING_MAX: usize = 2;
/// The limit on dropped receipts, and separately on pages of records, that are read at once. Each takes megabytes of
/// memory.
const READING_MAX: usize = 4;
/// A query's length is limited because every link and form of a page may repeat the query.
const QUERY_BYTES_MAX: usize = 8 << 10;

/// A bound `web.listener`.
#[derive(Debug)]
pub struct WebListener {
    /// The bound socket.
    pub socket: TcpListener,
    /// The key store of the Kafka listeners. The page answers to the names in its certificate.
    pub keystore: Keystore,
    /// Further names that it answers to, in lower case.
    pub hosts: Vec<String>,
    /// The page's client registration at the identity provider, if people sign in there.
    pub client: Option<ProviderClient>,
}

/// Starts serving the page over HTTPS. When `tasks` stops, the socket and all its connections are closed at once.
pub fn serve(broker: Arc<Broker>, listener: WebListener, tasks: &Tasks) {
    let WebListener { socket, keystore, hosts, client } = listener;
    let server = Server {
        name: "web",
        connection_name: "web-connection",
        tls: Some(keystore.config.clone()),
        admission: Admission {
            connections_max: 256,
            // A browser opens up to six connections. One host must not be able to take all that the server has.
            connections_per_host_max: 64,
            takes_client_descriptor: false,
            on_refused: || {},
        },
        protocol: Protocol {
            read_timeout: waybill_admin::http::READ_TIMEOUT,
            write_timeout: Some(transfers::STALL_TIMEOUT),
            buffer_bytes: None,
            headers_max: None,
            // The drain timeout is long because the transfer of a large file may take as long as a session lasts.
            closing: Closing::After {
                lifetime: Duration::from_secs(300),
                drain_timeout: Duration::from_secs(12 * 3600),
            },
        },
        tcp_user_timeout: None,
        linger: None,
    };
    let router = secure::router(broker, keystore, hosts, client);
    server.start(vec![socket], server::handler(router), tasks);
}

/// The state that the pages share. The HTTP port and `web.listener` each have their own.
pub(crate) struct Site {
    broker: Arc<Broker>,
    decisions: Mutex<Decisions>,
    rendering: Arc<Semaphore>,
    uploads: Arc<Semaphore>,
    browsing: Semaphore,
    transfers: Arc<Semaphore>,
}

impl Site {
    pub(crate) fn new(broker: Arc<Broker>) -> Arc<Self> {
        Arc::new(Site {
            broker,
            decisions: Mutex::default(),
            rendering: Arc::new(Semaphore::new(RENDERING_MAX)),
            uploads: Arc::new(Semaphore::new(READING_MAX)),
            browsing: Semaphore::new(READING_MAX),
            transfers: Arc::new(Semaphore::new(transfers::TRANSFERS_MAX)),
        })
    }

    /// Renders on a blocking thread: pages read ledgers from disk, and verify receipts.
    async fn render(self: &Arc<Self>, viewer: Viewer, uri: Uri, notice: Option<Notice>) -> Response {
        let query = uri.query().unwrap_or_default();
        if query.len() > QUERY_BYTES_MAX {
            return response::text(StatusCode::URI_TOO_LONG, "The address is too long: search for a shorter text.");
        }
        let query = Fields::parse(query.as_bytes());
        let awaited = match uri.path() {
            "/ui/receipt" | pages::receipt::FILE | pages::evidence::CONTENT => Some(Awaited::Countersignature),
            "/ui/topic" | records::PATH => Some(Awaited::Evidence),
            _ => None,
        };
        let named = |name: &str| viewer.evidence_topic(query.text(name).trim()).ok().map(|named| named.topic.id);
        let missing = match awaited.and_then(|it| Some((it, named("topic").or_else(|| named("name"))?))) {
            Some((awaited, topic)) => {
                MissingEvidence::await_topic(&self.broker.ledgers.consensus, topic, awaited).await
            }
            None => MissingEvidence::default(),
        };
        let loaded = match uri.path() {
            "/ui/topic" => Loaded::Files(Box::pin(files::load(&self.broker, &viewer, &query)).await),
            "/ui/groups" | "/ui/group" => Loaded::Groups(Box::pin(waybill_admin::groups::states(&self.broker)).await),
            records::PATH => Loaded::Records(Box::pin(records::load(self, &viewer, &query)).await),
            find::PATH => Loaded::Found(Box::pin(find::load(self, &viewer, &query)).await),
            file_log::PATH => Loaded::FileLog(Box::pin(file_log::load(&self.broker, &viewer, &query)).await),
            exchange::SENT => Loaded::Exchanged(Box::pin(exchange::load(self, &viewer, &query, Direction::Sent)).await),
            exchange::RECEIVED => {
                Loaded::Exchanged(Box::pin(exchange::load(self, &viewer, &query, Direction::Received)).await)
            }
            exchange::SEARCH => Loaded::Searched(Box::pin(exchange::search::load(self, &viewer, &query)).await),
            paths::CONFIRM_SHARING => Loaded::Sharing(Box::pin(requests::load(&self.broker, &viewer, &query)).await),
            pages::evidence::CONTENT => {
                let download = Box::pin(pages::evidence::download(&self.broker, &viewer, &query)).await;
                return missing.attach(download.unwrap_or_else(|reason| not_downloaded(&viewer, &reason)));
            }
            record_parts::BYTES => {
                let download = Box::pin(record_parts::download(self, &viewer, &query)).await;
                return download.unwrap_or_else(|reason| not_downloaded(&viewer, &reason));
            }
            files::RECEIPT => {
                let download = Box::pin(files::receipt(&self.broker, &viewer, &query)).await;
                return download.unwrap_or_else(|reason| not_downloaded(&viewer, &reason));
            }
            paths::STATEMENT => {
                let download = Box::pin(statement::download(&self.broker, &viewer, &query)).await;
                return download.unwrap_or_else(|Refused(status, reason)| response::text(status, &reason));
            }
            _ => Loaded::Nothing,
        };
        let site = self.clone();
        let permit = self.rendering.clone().acquire_owned().await;
        let rendered = spawn_blocking("web-page", move || {
            let _permit = permit;
            missing.attach(pages::answer(&Visit::new(&site, &viewer, &uri, &missing), loaded, notice))
        });
        let failed = |_| response::text(StatusCode::INTERNAL_SERVER_ERROR, "The page failed: see the node's log.");
        rendered.await.unwrap_or_else(failed)
    }
}

fn not_downloaded(viewer: &Viewer, reason: &str) -> Response {
    let plain = "This cannot be downloaded now. Go back and try again later, or tell your administrator.";
    response::text(StatusCode::NOT_FOUND, &viewer.explain(plain, reason))
}
