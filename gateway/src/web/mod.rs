//! The web page: HTML rendered here, and a script that keeps it current. `docs/web.md` is its manual.
//!
//! ```text
//! HTTP port, from loopback -> Host -------------------------> Viewer (operator) -> pages
//! web.listener -> TLS ------> Host -> session ---- GET -----> Viewer (user) -----> pages
//!                                             '--- POST ----> Origin, token -----> actions
//! ```
//!
//! # Invariants
//! - Values reach HTML only through `maud`, which escapes them. The content security policy allows no inline script or style.
//! - Pages find topics and groups only through a [`Viewer`], which asks the gate that Kafka requests pass.
//! - GET changes nothing, and no list on a page is unbounded.
//!
//! # Layout
//! | module | holds |
//! |---|---|
//! | [`loopback`], [`secure`], [`listener`] | the two doors, and the socket of the second |
//! | [`sessions`] | who is signed in |
//! | [`viewer`] | what they may see and change |
//! | [`pages`], [`actions`] | what is shown, and what buttons do |
//! | [`layout`], [`widgets`], [`lists`] | markup that pages share |
//! | [`decisions`] | who signed each rule for partners |
//! | [`request`], [`response`] | HTTP in and out |

mod actions;
mod decisions;
mod layout;
mod listener;
mod lists;
pub(crate) mod loopback;
mod pages;
mod request;
mod response;
mod secure;
mod sessions;
mod viewer;
mod widgets;

pub use listener::{WebListener, serve};

use crate::broker::Broker;
use decisions::Decisions;
use hyper::{StatusCode, Uri};
use pages::Visit;
use parking_lot::Mutex;
use response::Reply;
use sessions::Notice;
use std::sync::Arc;
use tokio::sync::Semaphore;
use viewer::Viewer;

/// Further requests wait, so that browsers cannot take many cores from the exchange.
const RENDERING_MAX: usize = 2;

/// The pages behind one door.
pub(crate) struct Site {
    broker: Arc<Broker>,
    decisions: Mutex<Decisions>,
    rendering: Arc<Semaphore>,
}

impl Site {
    pub(crate) fn new(broker: Arc<Broker>) -> Arc<Self> {
        Arc::new(Site { broker, decisions: Mutex::default(), rendering: Arc::new(Semaphore::new(RENDERING_MAX)) })
    }

    /// Renders on a blocking thread: pages read ledgers from disk, and verify receipts.
    async fn render(self: &Arc<Self>, viewer: Viewer, uri: Uri, notice: Option<Notice>) -> Reply {
        let (site, permit) = (self.clone(), self.rendering.clone().acquire_owned().await);
        let rendered = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            pages::answer(&Visit::new(&site, &viewer, &uri), notice)
        });
        let failed = |_| response::text(StatusCode::INTERNAL_SERVER_ERROR, "The page failed: see the node's log.");
        rendered.await.unwrap_or_else(failed)
    }
}
