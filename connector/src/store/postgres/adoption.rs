//! This module adopts a dismissed node's rows by changing their `node`, so that no payload leaves the database.
//!
//! A row does not name its network, and nodes of two networks may have the same number. Their `fence` rows tell them
//! apart, since every release that writes labels writes its fence first:
//!
//! | row | is adopted |
//! |---|---|
//! | with a label, and no other network has a fence under the number | always |
//! | with a label, otherwise | if our network knows the label's ledger |
//! | without a label | if one of our ledgers names it |
//!
//! The dismissed node's fence row stays, with an empty token. That shuts out its statements that are under way, and a
//! new token shows that it has written since.

use super::link::Parameters;
use super::{PostgresStore, Shared, bytes_of, key_of, sql};
use crate::store::{Adopted, Adopter, Heir, Label, Pending, StoreError, unavailable};
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use tokio_postgres::types::Type;
use waybill_types::{Commitment, NodeId};

/// Rows that one statement moves. The store's own writes wait meanwhile.
const MOVED_AT_ONCE: usize = 1024;

/// What the fence rows under a dismissed node's number say.
struct Fences {
    /// Whether our network's node has a token, with which it can write.
    is_open: bool,
    /// Whether a node of another network has written under the same number.
    is_shared: bool,
}

impl Adopter for PostgresStore {
    fn part(&self) -> NodeId {
        NodeId(self.shared.node.unsigned_abs())
    }

    fn has_leftovers(&self, node: NodeId) -> Pending<'_, Result<bool, StoreError>> {
        Box::pin(async move {
            let part = number(node)?;
            Ok(self.shared.fences(part).await?.is_open || !self.shared.rows_after(part, &[], 1).await?.is_empty())
        })
    }

    fn adopt<'a>(&'a self, node: NodeId, heir: &'a dyn Heir) -> Pending<'a, Result<Adopted, StoreError>> {
        Box::pin(async move { self.shared.adopt(number(node)?, heir).await })
    }

    fn adopt_named<'a>(
        &'a self,
        node: NodeId,
        keys: Vec<Commitment>,
        heir: &'a dyn Heir,
    ) -> Pending<'a, Result<u64, StoreError>> {
        Box::pin(async move {
            let shared = &self.shared;
            let part = number(node)?;
            let mut adopted = 0;
            for keys in keys.chunks(MOVED_AT_ONCE) {
                let keys = bytes_of(keys);
                let parameters: Parameters<'_> =
                    &[(&part, Type::INT4), (&shared.name, Type::TEXT), (&keys, Type::BYTEA_ARRAY)];
                let found = Vec::from_iter(shared.asking.ask(sql::FIND, parameters).await?.iter().filter_map(key_of));
                if !found.is_empty() {
                    heir.prepare(BTreeSet::new()).await?;
                    adopted += shared.move_here(part, &found).await?;
                }
            }
            Ok(adopted)
        })
    }
}

impl Shared {
    async fn adopt(&self, part: i32, heir: &dyn Heir) -> Result<Adopted, StoreError> {
        if self.fences(part).await?.is_open {
            heir.prepare(BTreeSet::new()).await?;
            // The dismissed node may have deleted any row, and not vacuumed it.
            self.vacuum.on_any_deleted();
            self.asking.ask(sql::SHUT_OUT, &[(&part, Type::INT4), (&self.fence, Type::BYTEA)]).await?;
        }
        let mut adopted = Adopted::default();
        let mut after = Vec::new();
        loop {
            let rows = self.rows_after(part, &after, MOVED_AT_ONCE).await?;
            let Some((last, _)) = rows.last() else { return Ok(adopted) };
            after = last.0.0.to_vec();
            // Read the fences after the rows, so that they include the fence of every row's writer.
            let is_shared = self.fences(part).await?.is_shared;
            let mut keys = Vec::new();
            let mut ledgers = BTreeSet::new();
            for (key, label) in rows {
                match label {
                    Some(label) if !is_shared || heir.knows(label.ledger) => {
                        keys.push(key);
                        ledgers.insert(label.ledger);
                    }
                    Some(_) => {}
                    None => adopted.has_doubtful = true,
                }
            }
            if !keys.is_empty() {
                heir.prepare(ledgers).await?;
                adopted.payloads += self.move_here(part, &keys).await?;
            }
        }
    }

    async fn fences(&self, part: i32) -> Result<Fences, StoreError> {
        self.ready().await?;
        let rows = self.asking.ask(sql::FENCES, &[(&part, Type::INT4)]).await?;
        let mut fences = Fences { is_open: false, is_shared: false };
        for row in rows {
            let key: &[u8] = row.get(0);
            fences.is_open |= key == self.fence.as_slice() && row.get::<_, bool>(1);
            fences.is_shared |= key.starts_with(self.name.as_bytes()) && key != self.fence.as_slice();
        }
        Ok(fences)
    }

    /// The keys and labels of a part's next rows, in the order of their keys.
    async fn rows_after(
        &self,
        part: i32,
        after: &[u8],
        limit: usize,
    ) -> Result<Vec<(Commitment, Option<Label>)>, StoreError> {
        let statement = if self.ready().await? { sql::PAGE_WITH_LABELS } else { sql::PAGE_WITHOUT_LABELS };
        let limit = limit as i64;
        let parameters: Parameters<'_> =
            &[(&part, Type::INT4), (&self.name, Type::TEXT), (&after, Type::BYTEA), (&limit, Type::INT8)];
        let rows = self.asking.ask(statement, parameters).await?;
        let labelled = rows.iter().filter_map(|row| {
            let label = row.get::<_, Option<&[u8]>>(1).and_then(Label::from_bytes);
            Some((key_of(row)?, label))
        });
        Ok(labelled.collect())
    }

    /// Gives these rows of a part our number, or deletes them if we have the same payloads. Returns how many were new.
    async fn move_here(&self, part: i32, keys: &[Commitment]) -> Result<u64, StoreError> {
        let keys = bytes_of(keys);
        let parameters: Parameters<'_> =
            &[(&self.node, Type::INT4), (&self.name, Type::TEXT), (&part, Type::INT4), (&keys, Type::BYTEA_ARRAY)];
        // Keep our own writes out, since one of the same payload would make the statement fail.
        let alone = self.token.lock().await;
        let moved = self.committing.ask(sql::MOVE, parameters).await;
        drop(alone);
        // The rows' earlier versions stay in the table's files. They may be orphans with records of any batch.
        self.vacuum.on_any_deleted();
        let mut payloads = 0;
        for row in moved? {
            payloads += row.get::<_, i64>(0).unsigned_abs();
            self.used_bytes.fetch_add(row.get::<_, i64>(1).unsigned_abs(), Ordering::AcqRel);
        }
        Ok(payloads)
    }
}

fn number(node: NodeId) -> Result<i32, StoreError> {
    i32::try_from(node.0).map_err(|_| unavailable("the node's number is too large"))
}
