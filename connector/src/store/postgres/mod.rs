//! Payloads in PostgreSQL, for organisations whose storage is a database.
//!
//! All nodes and connectors of an organisation can share one database, each with its own rows in one table:
//!
//! | column | holds |
//! |---|---|
//! | `node` | the number of the node or connector that keeps the payload |
//! | `box` | `outbox` (what it sent) or `inbox` (what it received) |
//! | `commitment` | the payload's commitment on the ledger |
//! | `salt` | the commitment's salt |
//! | `batch` | the record batch, as Kafka's clients make it |
//! | `kept_at` | when it was stored |
//!
//! Writes use group commit: payloads that arrive during one commit go into the next, as a single statement. Reads have
//! their own connection, so they do not wait behind a large group.

mod address;
mod link;

pub use address::DatabaseAddress;

use super::{Kept, Pending, Reading, Record, Removed, Store, StoreError, closed};
use crate::model::gather;
use bytes::{BufMut, Bytes, BytesMut};
use link::{AskError, Link};
use std::collections::HashMap;
use std::error::Error;
use std::iter::{from_fn, once};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::{OnceCell, OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio_postgres::types::{IsNull, ToSql, Type, to_sql_checked};
use waybill_tasks::Tasks;
use waybill_types::{Commitment, Digest, NodeId, Salt};

/// Payload bytes in one transaction, unless a single payload has more.
const GROUP_BYTES: usize = 8 << 20;
/// Payloads in one transaction.
const GROUP_COUNT: usize = 4096;
/// Payload bytes queued for commit. Above this limit, writers wait.
const QUEUE_BYTES: usize = 64 << 20;
/// PostgreSQL limits both a value and a protocol message to 1 GiB.
const BATCH_BYTES_MAX: usize = 900 << 20;
/// Payloads that one statement removes.
const REMOVED_AT_ONCE: usize = 10_000;

/// Creating the table concurrently would fail, so an advisory lock (with an arbitrary number) serialises it. Statements
/// that are sent together run as one transaction.
const MAKE_TABLE: &str = "
SELECT pg_advisory_xact_lock(8730914752);
CREATE TABLE IF NOT EXISTS waybill_payloads (
    node       integer     NOT NULL,
    box        text        NOT NULL,
    commitment bytea       NOT NULL,
    salt       bytea       NOT NULL,
    batch      bytea       NOT NULL,
    kept_at    timestamptz NOT NULL DEFAULT now(),
    PRIMARY KEY (node, box, commitment)
);
COMMENT ON TABLE waybill_payloads IS 'Record batches that Waybill keeps for this organisation. Waybill removes them when their topics'' retention says so.';
COMMENT ON COLUMN waybill_payloads.node IS 'The number of the node or connector that keeps it';
COMMENT ON COLUMN waybill_payloads.box IS 'outbox: sent by this organisation; inbox: received from another one';
COMMENT ON COLUMN waybill_payloads.commitment IS 'By what the ledger knows it: SHA-256 over batch and salt';
COMMENT ON COLUMN waybill_payloads.batch IS 'The record batch, as Kafka''s clients make it';
";

const KEEP: &str = "
INSERT INTO waybill_payloads (node, box, commitment, salt, batch)
SELECT $1, $2, * FROM unnest($3::bytea[], $4::bytea[], $5::bytea[])
ON CONFLICT (node, box, commitment) DO UPDATE SET salt = excluded.salt, batch = excluded.batch
RETURNING octet_length(batch), xmax = 0";

const READ: &str =
    "SELECT commitment, salt, batch FROM waybill_payloads WHERE node = $1 AND box = $2 AND commitment = ANY($3)";

const READ_SALT: &str = "SELECT salt FROM waybill_payloads WHERE node = $1 AND box = $2 AND commitment = $3";

const REMOVE: &str = "
WITH removed AS (
    DELETE FROM waybill_payloads WHERE node = $1 AND box = $2 AND commitment = ANY($3) RETURNING octet_length(batch) AS bytes
) SELECT count(*), coalesce(sum(bytes), 0)::bigint FROM removed";

const USED: &str =
    "SELECT coalesce(sum(octet_length(batch)), 0)::bigint FROM waybill_payloads WHERE node = $1 AND box = $2";

/// Payloads in a table.
#[derive(Debug)]
pub struct PostgresStore {
    shared: Arc<Shared>,
    queue: mpsc::UnboundedSender<Waiting>,
    room: Arc<Semaphore>,
    committer: Tasks,
    /// Stopped after the committer, which needs them to empty its queue.
    connections: Tasks,
}

#[derive(Debug)]
struct Shared {
    node: i32,
    name: String,
    /// One connection for group commits, and one for everything else.
    committing: Link,
    asking: Link,
    used_bytes: AtomicU64,
    /// Set once the table exists and `used_bytes` is loaded.
    is_ready: OnceCell<()>,
}

/// A payload to be committed. The semaphore bounds how many there are.
#[derive(Debug)]
struct Waiting {
    record: Record,
    kept: oneshot::Sender<Result<(), StoreError>>,
    _room: OwnedSemaphorePermit,
}

impl PostgresStore {
    /// Opens a node's store `name`, creating the table if needed. If the database is down, the store still opens and
    /// its operations wait. If it denies access, opening fails.
    pub(crate) async fn open(
        name: &str,
        node: NodeId,
        address: &DatabaseAddress,
        tasks: &Tasks,
    ) -> Result<Self, StoreError> {
        let (committer, connections) = (tasks.group(), tasks.group());
        let link = || Link::new(name, address.clone(), connections.clone());
        let (committing, asking) = (link(), link());
        let node =
            i32::try_from(node.0).map_err(|_| StoreError::Unavailable("the node's number is too large".into()))?;
        let (used_bytes, is_ready) = (AtomicU64::new(0), OnceCell::new());
        let shared = Arc::new(Shared { node, name: name.to_owned(), committing, asking, used_bytes, is_ready });
        match shared.ready().await {
            Err(AskError::Unavailable(error)) => {
                tracing::warn!(store = name, error, "the database is unavailable: requests that need it will wait");
            }
            ready => ready?,
        }
        let (queue, waiting) = mpsc::unbounded_channel();
        committer.graceful("database-commits", commit_all(shared.clone(), waiting, committer.clone()));
        Ok(PostgresStore { shared, queue, room: Arc::new(Semaphore::new(QUEUE_BYTES)), committer, connections })
    }

    async fn keep(&self, record: Record) -> Result<(), StoreError> {
        let size_bytes = record.size_bytes();
        if size_bytes > BATCH_BYTES_MAX {
            return Err(StoreError::TooLarge { size_bytes });
        }
        // Add a per-payload overhead, so that many empty payloads still count.
        let room = (size_bytes + 256).min(QUEUE_BYTES) as u32;
        let room = self.room.clone().acquire_many_owned(room).await.map_err(|_| closed())?;
        let (kept, is_kept) = oneshot::channel();
        let waiting = Waiting { record, kept, _room: room };
        self.queue.send(waiting).map_err(|_| closed())?;
        is_kept.await.map_err(|_| closed())?
    }
}

impl Drop for PostgresStore {
    fn drop(&mut self) {
        self.committer.stop();
    }
}

/// Commits queued payloads, group by group, until `tasks` stop and the queue is empty.
async fn commit_all(shared: Arc<Shared>, mut queue: mpsc::UnboundedReceiver<Waiting>, tasks: Tasks) {
    loop {
        let first = tokio::select! {
            biased;
            () = tasks.stopping(), if !queue.is_closed() => {
                queue.close();
                continue;
            }
            first = queue.recv() => first,
        };
        let Some(first) = first else { return };
        let queued = once(first).chain(from_fn(|| queue.try_recv().ok())).take(GROUP_COUNT);
        let group = gather(queued, |waiting| waiting.record.size_bytes(), GROUP_BYTES);
        let committed = shared.commit(&group).await;
        for waiting in group {
            // The waiter may be gone. The payload is stored regardless.
            let _ = waiting.kept.send(committed.clone());
        }
    }
}

impl Shared {
    /// Resolves when the database answers and has the table.
    async fn ready(&self) -> Result<(), AskError> {
        let ready = || async {
            // Check first: if another user created the table, this one may lack the privilege to create tables.
            let found = self.asking.ask("SELECT to_regclass('waybill_payloads') IS NOT NULL", &[]).await?;
            if found.iter().any(|row| !row.get::<_, bool>(0)) {
                self.asking.run(MAKE_TABLE).await?;
            }
            let used = self.asking.ask(USED, &[&self.node, &self.name]).await?;
            let used_bytes = used.iter().map(|row| row.get::<_, i64>(0).unsigned_abs()).sum();
            self.used_bytes.store(used_bytes, Ordering::Release);
            Ok(())
        };
        self.is_ready.get_or_try_init(ready).await.copied()
    }

    async fn commit(&self, group: &[Waiting]) -> Result<(), StoreError> {
        self.ready().await?;
        // Deduplicate, because one statement must not update a row twice.
        let records: HashMap<_, _> = group.iter().map(|waiting| (waiting.record.commitment, &waiting.record)).collect();
        let commitments: Vec<&[u8]> = records.values().map(|record| &record.commitment.0.0[..]).collect();
        let salts: Vec<&[u8]> = records.values().map(|record| &record.salt.0[..]).collect();
        let batches: Vec<Parts<'_>> = records.values().map(|record| Parts(&record.parts)).collect();
        let parameters: [&(dyn ToSql + Sync); 5] = [&self.node, &self.name, &commitments, &salts, &batches];
        let rows = self.committing.ask(KEEP, &parameters).await?;
        let new = rows.iter().filter(|row| row.get(1)).map(|row| u64::from(row.get::<_, i32>(0).unsigned_abs()));
        self.used_bytes.fetch_add(new.sum(), Ordering::AcqRel);
        Ok(())
    }

    async fn read(&self, commitments: &[Commitment]) -> Result<HashMap<Commitment, Kept>, StoreError> {
        self.ready().await?;
        let wanted = bytes_of(commitments);
        let rows = self.asking.ask(READ, &[&self.node, &self.name, &wanted]).await?;
        let kept = |row: &tokio_postgres::Row| {
            let commitment = Commitment(Digest(row.get::<_, &[u8]>(0).try_into().ok()?));
            let salt = Salt(row.get::<_, &[u8]>(1).try_into().ok()?);
            Some((commitment, Kept { batch: Bytes::copy_from_slice(row.get(2)), salt }))
        };
        Ok(rows.iter().filter_map(kept).collect())
    }

    async fn remove(&self, commitments: &[Commitment]) -> Result<Removed, StoreError> {
        self.ready().await?;
        let mut removed = Removed::default();
        for commitments in commitments.chunks(REMOVED_AT_ONCE) {
            let wanted = bytes_of(commitments);
            for row in self.asking.ask(REMOVE, &[&self.node, &self.name, &wanted]).await? {
                let bytes = row.get::<_, i64>(1).unsigned_abs();
                removed.payloads += row.get::<_, i64>(0).unsigned_abs();
                removed.bytes += bytes;
                let less = |used: u64| Some(used.saturating_sub(bytes));
                let _ = self.used_bytes.fetch_update(Ordering::AcqRel, Ordering::Acquire, less);
            }
        }
        Ok(removed)
    }
}

fn bytes_of(commitments: &[Commitment]) -> Vec<&[u8]> {
    commitments.iter().map(|commitment| &commitment.0.0[..]).collect()
}

/// A batch in pieces, as one value.
#[derive(Debug)]
struct Parts<'a>(&'a [Bytes]);

impl ToSql for Parts<'_> {
    fn to_sql(&self, _: &Type, out: &mut BytesMut) -> Result<IsNull, Box<dyn Error + Sync + Send>> {
        self.0.iter().for_each(|part| out.put_slice(part));
        Ok(IsNull::No)
    }

    fn accepts(ty: &Type) -> bool {
        *ty == Type::BYTEA
    }

    to_sql_checked!();
}

impl Store for PostgresStore {
    fn keep(&self, record: Record) -> Pending<'_, Result<(), StoreError>> {
        Box::pin(self.keep(record))
    }

    fn read(&self, commitments: Vec<Commitment>) -> Pending<'_, Vec<Reading>> {
        Box::pin(async move {
            match self.shared.read(&commitments).await {
                Ok(kept) => commitments.iter().map(|commitment| Ok(kept.get(commitment).cloned())).collect(),
                Err(error) => commitments.iter().map(|_| Err(error.clone())).collect(),
            }
        })
    }

    fn salt(&self, commitment: Commitment) -> Pending<'_, Result<Option<Salt>, StoreError>> {
        Box::pin(async move {
            let (wanted, shared) = (&commitment.0.0[..], &self.shared);
            shared.ready().await?;
            let rows = shared.asking.ask(READ_SALT, &[&shared.node, &shared.name, &wanted]).await?;
            Ok(rows.first().and_then(|row| row.get::<_, &[u8]>(0).try_into().ok()).map(Salt))
        })
    }

    fn remove(&self, commitments: Vec<Commitment>) -> Pending<'_, Result<Removed, StoreError>> {
        Box::pin(async move { self.shared.remove(&commitments).await })
    }

    /// Purging the database's own log and backups is up to its operator.
    fn destroy(&self, commitments: Vec<Commitment>) -> Pending<'_, Result<Removed, StoreError>> {
        Box::pin(async move {
            let removed = self.shared.remove(&commitments).await?;
            if removed.payloads > 0 {
                self.shared.asking.run("VACUUM waybill_payloads").await?;
            }
            Ok(removed)
        })
    }

    fn used_bytes(&self) -> u64 {
        self.shared.used_bytes.load(Ordering::Acquire)
    }

    fn close(&self) -> Pending<'_, ()> {
        Box::pin(async move {
            self.room.close();
            self.committer.shutdown().await;
            self.connections.shutdown().await;
        })
    }
}
