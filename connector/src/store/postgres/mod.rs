//! This store keeps payloads in PostgreSQL, for organisations whose storage is a database.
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
//! their own connection, so they do not wait behind a large group. Labels are in a second table.
//!
//! A statement that we have given up on may still reach the server and commit. To fence off such statements, each write
//! presents a token that must match the store's `fence` row. The token is replaced after a start and after each failed
//! write.

mod address;
mod adoption;
mod link;
mod sql;
mod vacuum;

pub use address::DatabaseAddress;

use super::{
    Adopter, Census, Kept, Label, Labelled, Pending, Presence, Reading, Record, Removed, Store, StoreError, closed,
    unavailable,
};
use crate::model::{Write, Writes, gather};
use bytes::{BufMut, Bytes, BytesMut};
use link::{ANSWER_TIMEOUT, AskError, Link, Parameters};
use ring::rand::{SecureRandom, SystemRandom};
use std::collections::{HashMap, HashSet};
use std::error::Error;
use std::iter::{from_fn, once};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{Mutex, OnceCell, OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio_postgres::Row;
use tokio_postgres::types::{IsNull, ToSql, Type, to_sql_checked};
use vacuum::Vacuum;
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
/// Rows in one step of a walk over the table.
const PAGE_ROWS: i64 = 4096;
/// The pause after such a step has failed.
const PAGE_RETRY: Duration = Duration::from_secs(5);

/// Payloads in a table.
#[derive(Debug)]
pub struct PostgresStore {
    shared: Arc<Shared>,
    queue: mpsc::UnboundedSender<QueuedRow>,
    room: Arc<Semaphore>,
    writes: Writes,
    committer: Tasks,
    /// The tasks of the connections. They are stopped after the committer, which needs them to empty its queue.
    connections: Tasks,
}

#[derive(Debug)]
struct Shared {
    node: i32,
    name: String,
    /// One connection for group commits, and one for everything else.
    committing: Link,
    asking: Link,
    vacuum: Vacuum,
    /// The total size of the stored payloads. It is too low while the rows are being counted after a start.
    used_bytes: AtomicU64,
    /// Whether there is a table of labels that we may use. It is set once the table of payloads is known to exist.
    has_labels: OnceCell<bool>,
    /// The key of our `fence` row.
    fence: Vec<u8>,
    /// The token in our `fence` row, or `None` while an earlier write may still commit. It is locked during each write.
    token: Mutex<Option<[u8; 16]>>,
}

/// A payload to be committed. The semaphore bounds how many there are.
#[derive(Debug)]
struct QueuedRow {
    record: Record,
    kept: oneshot::Sender<Result<(), StoreError>>,
    _room: OwnedSemaphorePermit,
    _write: Write,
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
        let committer = tasks.group();
        let connections = tasks.group();
        let link = || Link::new(name, address.clone(), connections.clone());
        let shared = Arc::new(Shared {
            node: i32::try_from(node.0).map_err(|_| unavailable("the node's number is too large"))?,
            name: name.to_owned(),
            committing: link(),
            asking: link(),
            vacuum: Vacuum::new(link()),
            used_bytes: AtomicU64::new(0),
            has_labels: OnceCell::new(),
            fence: [name.as_bytes(), &address.network].concat(),
            token: Mutex::default(),
        });
        match shared.ready().await {
            Err(AskError::Unavailable(error)) => {
                tracing::warn!(store = name, error, "the database is unavailable: requests that need it will wait");
            }
            ready => _ = ready?,
        }
        connections.job("database-size", shared.clone().measure());
        let (queue, waiting) = mpsc::unbounded_channel();
        committer.graceful("database-commits", run_commits(shared.clone(), waiting, committer.clone()));
        let room = Arc::new(Semaphore::new(QUEUE_BYTES));
        let writes = Writes::default();
        Ok(PostgresStore { shared, queue, room, writes, committer, connections })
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
        let waiting = QueuedRow { record, kept, _room: room, _write: self.writes.begin() };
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
async fn run_commits(shared: Arc<Shared>, mut queue: mpsc::UnboundedReceiver<QueuedRow>, tasks: Tasks) {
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
    /// Resolves when the database answers and has the table. Says whether labels can be stored.
    async fn ready(&self) -> Result<bool, AskError> {
        let ready = || async {
            // Check first: if another user created the tables, this one may lack the privilege to create any.
            let found = self.asking.ask(sql::HAS_TABLES, &[]).await?;
            let has = |table| found.iter().all(|row| row.get::<usize, bool>(table));
            if !has(0) {
                self.asking.run(sql::MAKE_PAYLOADS, ANSWER_TIMEOUT).await?;
            }
            self.ask(sql::READ_SALT, &[(&Vec::<u8>::new(), Type::BYTEA)]).await?;
            let labels = async {
                if !has(1) {
                    self.asking.run(sql::MAKE_LABELS, ANSWER_TIMEOUT).await?;
                }
                let is_allowed = self.asking.ask(sql::MAY_USE_LABELS, &[]).await?.iter().all(|row| row.get(0));
                if is_allowed { Ok(true) } else { Err(AskError::Refused("it lacks SELECT, INSERT or UPDATE".into())) }
            };
            match labels.await {
                Err(AskError::Refused(error)) => {
                    tracing::warn!(
                        store = self.name,
                        error,
                        "this user cannot create or use the table waybill_labels, so payloads \
                        that no ledger names are not destroyed: start once as the owner of waybill_payloads"
                    );
                    Ok(false)
                }
                labels => labels,
            }
        };
        self.has_labels.get_or_try_init(ready).await.copied()
    }

    /// Runs a statement whose first parameters are the node and the box.
    async fn ask(&self, statement: &str, more: Parameters<'_>) -> Result<Vec<Row>, AskError> {
        let ours: Parameters<'_> = &[(&self.node, Type::INT4), (&self.name, Type::TEXT)];
        self.asking.ask(statement, &[ours, more].concat()).await
    }

    /// Runs a statement about some payloads.
    async fn ask_about(&self, statement: &str, commitments: &[Commitment]) -> Result<Vec<Row>, AskError> {
        self.ready().await?;
        self.ask(statement, &[(&bytes_of(commitments), Type::BYTEA_ARRAY)]).await
    }

    /// The next payloads in the order of their keys, with their sizes.
    async fn page(&self, after: &[u8]) -> Result<Vec<(Commitment, u64)>, AskError> {
        self.ready().await?;
        let rows = self.ask(sql::PAGE, &[(&after, Type::BYTEA), (&PAGE_ROWS, Type::INT8)]).await?;
        Ok(rows.iter().filter_map(|row| Some((key_of(row)?, row.get::<_, i32>(1).unsigned_abs().into()))).collect())
    }

    /// Adds up the sizes of the rows in steps, because one statement over a large table would time out. Rows that are
    /// written during the count may be counted twice, which is acceptable for a metric.
    async fn measure(self: Arc<Self>) {
        let mut after = Vec::new();
        loop {
            let Ok(page) = self.page(&after).await else {
                tokio::time::sleep(PAGE_RETRY).await;
                continue;
            };
            self.used_bytes.fetch_add(page.iter().map(|(_, bytes)| bytes).sum(), Ordering::AcqRel);
            let Some((last, _)) = page.get(PAGE_ROWS as usize - 1) else { return };
            after = last.0.0.to_vec();
        }
    }

    /// Returns the token that writes must present. If there is none, it installs a new token, which shuts out all
    /// earlier writes.
    async fn fence(&self, token: &mut Option<[u8; 16]>) -> Result<[u8; 16], StoreError> {
        if let Some(token) = token {
            return Ok(*token);
        }
        self.ready().await?;
        let mut new = [0; 16];
        SystemRandom::new().fill(&mut new).map_err(|_| unavailable("the system's random number generator failed"))?;
        let parameters: Parameters<'_> =
            &[(&self.node, Type::INT4), (&self.fence, Type::BYTEA), (&&new[..], Type::BYTEA)];
        self.committing.ask(sql::FENCE, parameters).await?;
        Ok(*token.insert(new))
    }

    async fn commit(&self, group: &[QueuedRow]) -> Result<(), StoreError> {
        // Deduplicate, because one statement must not update a row twice.
        let records: HashMap<_, _> = group.iter().map(|waiting| (waiting.record.commitment, &waiting.record)).collect();
        let commitments: Vec<&[u8]> = records.values().map(|record| &record.commitment.0.0[..]).collect();
        let salts: Vec<&[u8]> = records.values().map(|record| &record.salt.0[..]).collect();
        let batches: Vec<Parts<'_>> = records.values().map(|record| Parts(&record.parts)).collect();
        let labels: Vec<_> =
            records.values().map(|record| record.label.map(|label| label.to_bytes().to_vec())).collect();
        let (statement, count) = if self.ready().await? { (sql::KEEP, 8) } else { (sql::KEEP_UNLABELLED, 7) };
        let mut token = self.token.lock().await;
        loop {
            // An open connection may be dead, or its server no longer the primary. That is worth a second try.
            let is_last_try = token.is_none();
            let shown = self.fence(&mut token).await?;
            let parameters: Parameters<'_> = &[
                (&self.node, Type::INT4),
                (&self.name, Type::TEXT),
                (&self.fence, Type::BYTEA),
                (&&shown[..], Type::BYTEA),
                (&commitments, Type::BYTEA_ARRAY),
                (&salts, Type::BYTEA_ARRAY),
                (&batches, Type::BYTEA_ARRAY),
                (&labels, Type::BYTEA_ARRAY),
            ];
            let error = match self.committing.ask_once(statement, &parameters[..count]).await {
                Ok(rows) if rows.len() == records.len() => {
                    let new =
                        rows.iter().filter(|row| row.get(1)).map(|row| u64::from(row.get::<_, i32>(0).unsigned_abs()));
                    self.used_bytes.fetch_add(new.sum(), Ordering::AcqRel);
                    return Ok(());
                }
                Ok(_) => unavailable("another process writes to the database in this node's name"),
                Err(error) => error.into(),
            };
            *token = None;
            if is_last_try {
                return Err(error);
            }
        }
    }

    async fn read(&self, commitments: &[Commitment]) -> Result<HashMap<Commitment, Kept>, StoreError> {
        let kept = |row: &Row| {
            let salt = Salt(row.get::<_, &[u8]>(1).try_into().ok()?);
            Some((key_of(row)?, Kept { batch: Bytes::copy_from_slice(row.get(2)), salt }))
        };
        Ok(self.ask_about(sql::READ, commitments).await?.iter().filter_map(kept).collect())
    }

    /// Returns the subset of these payloads that have labels.
    async fn labelled(&self, commitments: &[Commitment]) -> Result<HashSet<Commitment>, StoreError> {
        if commitments.is_empty() || !self.ready().await? {
            return Ok(HashSet::new());
        }
        Ok(self.ask_about(sql::FIND_LABELLED, commitments).await?.iter().filter_map(key_of).collect())
    }

    async fn find(&self, commitments: &[Commitment]) -> Result<Vec<Presence>, StoreError> {
        let labelled = self.labelled(commitments).await?;
        let others: Vec<_> = commitments.iter().copied().filter(|key| !labelled.contains(key)).collect();
        let rows = if others.is_empty() { Vec::new() } else { self.ask_about(sql::FIND, &others).await? };
        let unlabelled: HashSet<_> = rows.iter().filter_map(key_of).collect();
        let presence = |key| match (labelled.contains(key), unlabelled.contains(key)) {
            (true, _) => Presence::Labelled,
            (false, true) => Presence::Unlabelled,
            (false, false) => Presence::Absent,
        };
        Ok(commitments.iter().map(presence).collect())
    }

    async fn list(&self, after: Labelled, limit: usize) -> Result<Vec<Labelled>, StoreError> {
        if !self.ready().await? {
            return Ok(Vec::new());
        }
        let label = &after.label.to_bytes()[..];
        let key = &after.key.0.0[..];
        let limit = limit as i64;
        let end = [&label[..Label::LEDGER_BYTES], &[u8::MAX]].concat();
        let range: Parameters<'_> =
            &[(&label, Type::BYTEA), (&key, Type::BYTEA), (&end, Type::BYTEA), (&limit, Type::INT8)];
        Ok(self.ask(sql::LIST, range).await?.iter().filter_map(|row| Labelled::from_bytes(row.get(0))).collect())
    }

    async fn census(&self, from: &[u8]) -> Result<Census, StoreError> {
        let keys: Vec<_> = self.page(from).await?.into_iter().map(|(key, _)| key).collect();
        let unlabelled = self.find(&keys).await?.into_iter().filter(|found| *found == Presence::Unlabelled).count();
        let next = keys.get(PAGE_ROWS as usize - 1).map(|last| Bytes::copy_from_slice(&last.0.0));
        Ok(Census { unlabelled: unlabelled as u64, next })
    }

    async fn remove(&self, commitments: &[Commitment]) -> Result<Removed, StoreError> {
        let mut removed = Removed::default();
        for commitments in commitments.chunks(REMOVED_AT_ONCE) {
            for row in
                self.ask_about(sql::REMOVE, commitments).await.inspect_err(|_| self.vacuum.on_deleted(commitments))?
            {
                let payloads = row.get::<_, i64>(0).unsigned_abs();
                let bytes = row.get::<_, i64>(1).unsigned_abs();
                if payloads > 0 {
                    self.vacuum.on_deleted(commitments);
                }
                removed = removed + Removed { payloads, bytes };
                let less = |used: u64| used.saturating_sub(bytes);
                self.used_bytes.update(Ordering::AcqRel, Ordering::Acquire, less);
            }
        }
        Ok(removed)
    }
}

/// The commitment in a row's first column.
fn key_of(row: &Row) -> Option<Commitment> {
    row.get::<_, &[u8]>(0).try_into().ok().map(|key| Commitment(Digest(key)))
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
            let wanted = &commitment.0.0[..];
            let shared = &self.shared;
            shared.ready().await?;
            let rows = shared.ask(sql::READ_SALT, &[(&wanted, Type::BYTEA)]).await?;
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
            self.shared.vacuum.run(&commitments).await?;
            Ok(removed)
        })
    }

    fn destroys_in_bulk(&self) -> bool {
        true
    }

    fn find(&self, commitments: Vec<Commitment>) -> Pending<'_, Result<Vec<Presence>, StoreError>> {
        Box::pin(async move { self.shared.find(&commitments).await })
    }

    fn list(&self, after: Labelled, limit: usize) -> Pending<'_, Result<Vec<Labelled>, StoreError>> {
        Box::pin(self.shared.list(after, limit))
    }

    fn census(&self, from: Bytes) -> Pending<'_, Result<Census, StoreError>> {
        Box::pin(async move { self.shared.census(&from).await })
    }

    fn settle(&self) -> Pending<'_, Result<(), StoreError>> {
        Box::pin(async move {
            self.writes.earlier().await;
            self.shared.fence(&mut *self.shared.token.lock().await).await.map(drop)
        })
    }

    fn check(&self) -> Pending<'_, Result<(), StoreError>> {
        Box::pin(async move {
            self.shared.ready().await?;
            self.shared.asking.ask(sql::PROBE, &[]).await?;
            self.shared.vacuum.check().await
        })
    }

    fn adopter(&self) -> Option<&dyn Adopter> {
        Some(self)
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
