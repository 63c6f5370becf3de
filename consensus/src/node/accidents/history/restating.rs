//! Gives a peer a fresh statement, when another instance of this node has dialled that peer.
//!
//! If this node has been quiet since it was copied, the copy has all of its statements. It lacks a fresh one, so it
//! stops when the peer shows it that. A peer that asks without cause gains nothing: our own chain has the statement.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};
use waybill_links::Service;
use waybill_types::Codec;

use super::{History, Statement};
use crate::node::network::services::Services;

/// How long a caller waits for the disk. It then gets the previous statement, if any. That answer still keeps our link,
/// and the copy is shown the fresh statement when it dials again.
const MADE_WITHIN: Duration = Duration::from_secs(1);
/// The pause after each fresh statement, which bounds the syncs that peers can cause.
const PAUSE: Duration = Duration::from_millis(500);

pub struct Restater {
    history: Arc<History>,
    wanted: Notify,
    newest: watch::Sender<Option<Statement>>,
}

impl Restater {
    /// Starts answering. Call this only after the node has asked its peers at startup: until then it may be the copy,
    /// and must not hold a link against the original.
    pub fn register(history: Arc<History>, services: &Services) -> Arc<Self> {
        let restater = Arc::new(Restater { history, wanted: Notify::new(), newest: watch::Sender::new(None) });
        let answering = restater.clone();
        services.register(Service::Restate, move |_, _| {
            let mut newest = answering.newest.subscribe();
            answering.wanted.notify_one();
            async move {
                let _ = timeout(MADE_WITHIN, newest.changed()).await;
                Some(newest.borrow().to_bytes())
            }
        });
        restater
    }

    pub async fn run(self: Arc<Self>) {
        loop {
            self.wanted.notified().await;
            match self.history.fresh_statement().await {
                Ok(statement) => _ = self.newest.send_replace(Some(statement)),
                Err(error) => tracing::debug!(%error, "this node's history cannot be stored now"),
            }
            sleep(PAUSE).await;
        }
    }
}
