//! Stores the newest history statement of each peer.
//!
//! Only a statement's author can judge it, so nothing is verified here.

use std::collections::BTreeMap;
use std::future::ready;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use waybill_types::{Codec, NodeId, codec_struct};

use super::Statement;
use crate::node::network::services::Services;
use crate::node::storage::small_file::SmallFile;
use waybill_links::Service;

const STORE_EVERY: Duration = Duration::from_secs(3);

/// A request to exchange statements. The answer is the statement that the peer keeps afterwards.
#[derive(Default)]
pub struct Exchange {
    pub(super) newest: Option<Statement>,
    /// The statement that the caller has seen at the peer and recognised as its own. The peer replaces no other
    /// statement, so a copy of a node cannot destroy the proof against it.
    pub(super) replaces: Option<Statement>,
}
codec_struct!(Exchange { newest, replaces });

pub struct PeerStatements {
    file: SmallFile,
    statements: Mutex<BTreeMap<NodeId, Statement>>,
    has_changed: AtomicBool,
}

impl PeerStatements {
    pub fn open(dir: &Path, services: &Services) -> Arc<Self> {
        let file = SmallFile::new(dir.join("history-of-peers"));
        let statements = Mutex::new(file.load().unwrap_or_default());
        let peer_statements = Arc::new(PeerStatements { file, statements, has_changed: AtomicBool::new(false) });
        let answering = peer_statements.clone();
        services.register(Service::History, move |from, request| {
            ready(
                Exchange::from_bytes(&request).ok().map(|exchange| answering.exchange(from.node, exchange).to_bytes()),
            )
        });
        peer_statements
    }

    fn exchange(&self, peer: NodeId, Exchange { newest, replaces }: Exchange) -> Option<Statement> {
        let mut statements = self.statements.lock();
        if let Some(newest) = newest.filter(|_| statements.get(&peer) == replaces.as_ref()) {
            statements.insert(peer, newest);
            self.has_changed.store(true, Ordering::Relaxed);
        }
        statements.get(&peer).cloned()
    }

    pub async fn run(self: Arc<Self>) {
        loop {
            waybill_tasks::tick(STORE_EVERY).await;
            self.store().await;
        }
    }

    pub async fn store(&self) {
        if self.has_changed.swap(false, Ordering::Relaxed) {
            let statements = self.statements.lock().clone();
            if let Err(error) = self.file.store(&statements).await {
                tracing::debug!(%error, "the statements of peers are not stored yet");
                self.has_changed.store(true, Ordering::Relaxed);
            }
        }
    }
}
