//! This module opens a connector's stores, and hands them on to a successor node.

use crate::backup::Importer;
use crate::options::Options;
use crate::store::choice::Choice;
use crate::store::disk::{DiskOptions, OpenError};
use crate::store::object::inherited;
use crate::store::{Progress, Store};
use std::io;
use std::path::Path;
use std::sync::Arc;
use waybill_identity::Identity;
use waybill_storage::files;
use waybill_storage::table::Resources;
use waybill_tasks::{BoxFuture, Tasks, spawn_blocking};
use waybill_types::{NetworkId, NodeId};

/// Cache size for the stores' indexes. It can be small, because the newest positions are in memory anyway.
const INDEX_CACHE_BYTES: u64 = 8 << 20;
const PROGRESS_DIR: &str = "removed";
/// The file that names the predecessor under whose number this node stores its payloads. Only release 0.4 wrote it,
/// when it made a successor on the predecessor's disk.
const FIRST_OWNER_FILE: &str = "stores-of";

/// The stores of a connector.
#[derive(Clone, Debug)]
pub struct Stores {
    /// The payloads that this organisation has sent.
    pub outbox: Arc<dyn Store>,
    /// The payloads that this organisation has received.
    pub inbox: Arc<dyn Store>,
    /// The keys of sealed batches: always on the local disk, wherever payloads are.
    pub keys: Arc<dyn Store>,
    /// The signed pull requests that this connector has served.
    pub requests: Arc<dyn Store>,
    /// How far removal, rewriting and checks have got on each ledger.
    pub progress: Progress,
}

impl Stores {
    /// Like [`open`](Self::open), in this network's part of a bucket or database.
    pub async fn of_network(
        dir: &Path,
        node: NodeId,
        network: &NetworkId,
        options: &Options,
        tasks: &Tasks,
    ) -> Result<Self, OpenError> {
        let node = first_owner(dir).map_err(sled::Error::Io)?.unwrap_or(node);
        Self::open(dir, node, &Options { store: options.store.of_network(network), ..options.clone() }, tasks).await
    }

    /// Checks that the stores' bucket or database, if they have one, can be used now. Nothing in `dir` is changed.
    pub async fn check(
        dir: &Path,
        node: NodeId,
        network: &NetworkId,
        options: &Options,
        tasks: &Tasks,
    ) -> Result<(), OpenError> {
        let node = first_owner(dir).map_err(sled::Error::Io)?.unwrap_or(node);
        options.store.of_network(network).check("outbox", node, tasks).await
    }

    /// Hands the stores in `dir` to whichever node runs there next. That node [adopts](crate::Leftovers) the payloads
    /// that are in a bucket or a database.
    pub fn leave_to_successor(dir: &Path, options: &Options) -> io::Result<()> {
        if let Choice::Bucket(_) = options.store {
            ["outbox", "inbox"].iter().try_for_each(|name| inherited::set_aside(&dir.join(name)))?;
        }
        match std::fs::remove_file(dir.join(FIRST_OWNER_FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            removed => removed?,
        }
        Self::forget_progress(dir)
    }

    /// Resets the cursors in `dir`, so that the next start scans every ledger. A restore may have rewound some ledgers.
    pub fn forget_progress(dir: &Path) -> io::Result<()> {
        files::remove_dir(&dir.join(PROGRESS_DIR))
    }

    /// Returns an importer that fills these stores from a backup. The error is a message about the node's sealing
    /// secret.
    pub fn importer(&self, identity: &Identity) -> Result<Importer, String> {
        Importer::new(identity, self.outbox.clone(), self.inbox.clone(), self.keys.clone())
    }

    /// Closes stores that were not passed to a connector. Resolves when every write that they have accepted is durable.
    pub async fn close(&self) {
        for store in [&self.outbox, &self.inbox, &self.keys, &self.requests] {
            store.close().await;
        }
    }

    /// Opens the stores of a node's connector, with their local files below `dir`. Needs a tokio runtime.
    pub fn open<'a>(
        dir: &'a Path,
        node: NodeId,
        options: &'a Options,
        tasks: &'a Tasks,
    ) -> BoxFuture<'a, Result<Self, OpenError>> {
        Box::pin(async move {
            let resources = Resources::new(INDEX_CACHE_BYTES);
            // Keys and requests are small.
            let small = DiskOptions { segment_bytes: options.disk.segment_bytes.min(4 << 20), ..options.disk.clone() };
            let received = options.store.for_received();
            let [sent_dir, received_dir, keys_dir, requests_dir] =
                ["outbox", "inbox", "data-keys", "requests"].map(|name| dir.join(name));
            let (outbox, inbox, keys, requests) = tokio::try_join!(
                options.store.open("outbox", node, &sent_dir, &resources, &options.disk, tasks),
                received.open("inbox", node, &received_dir, &resources, &options.disk, tasks),
                Choice::Disk.open("data-keys", node, &keys_dir, &resources, &small, tasks),
                Choice::Disk.open("requests", node, &requests_dir, &resources, &small, tasks),
            )?;
            let dir = dir.to_owned();
            let noting = spawn_blocking("payload-store", move || {
                remove_common_index(&dir.join("index"));
                Progress::open(&dir.join(PROGRESS_DIR))
            });
            let progress = noting.await.map_err(|error| sled::Error::Io(std::io::Error::other(error)))??;
            Ok(Stores { outbox, inbox, keys, requests, progress })
        })
    }
}

/// Deletes the index that all stores shared before release 0.2. Each store now has its own.
fn remove_common_index(dir: &Path) {
    match std::fs::remove_dir_all(dir) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            tracing::warn!(%error, dir = %dir.display(), "this index from an earlier release can be deleted");
        }
        _ => {}
    }
}

fn first_owner(dir: &Path) -> io::Result<Option<NodeId>> {
    Ok(files::load(&dir.join(FIRST_OWNER_FILE))?
        .and_then(|bytes| Some(NodeId(u32::from_be_bytes(*bytes.first_chunk()?)))))
}
