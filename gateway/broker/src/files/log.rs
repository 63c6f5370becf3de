//! This module holds the state of one topic of files at this node, which its tasks and requests share. It also reads
//! the topic's batches.

use super::catalogue::Catalogue;
use super::checking::Checks;
use super::folders::Folders;
use super::layout::{Layout, Note};
use super::{Backlog, FileError, TIMEOUT};
use crate::exchange::{Exchange, deliver};
use bytes::Bytes;
use futures_util::future::join_all;
use parking_lot::{Mutex, RwLock};
use ring::hmac;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use waybill_ledger::manifest::Manifest;
use waybill_ledger::partition::{BatchEntry, Reader};
use waybill_links::Service;
use waybill_node::ledgers::{Ledgers, Partition, order};
use waybill_protocol::error::Refusal;
use waybill_types::files::{DropFiles, DropReason, Guard};
use waybill_types::{Codec, Height, LedgerEntry, LedgerId, NodeId, Offset, OrgId, Outcome, TopicId};

/// How many manifests or notes are read together.
pub(super) const AT_ONCE: usize = 512;
const HEIGHT_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct FileTopicState {
    pub exchange: Arc<Exchange>,
    pub ledger: LedgerId,
    pub catalogue: RwLock<Catalogue>,
    /// The last block that the catalogue reflects, and the log end offset at that block or later.
    pub seen: watch::Sender<(Height, Offset)>,
    /// The manifests whose names the catalogue lacks.
    pub unread: Backlog,
    pub checks: Checks,
    pub folders: Mutex<Folders>,
    /// Whether anybody at this node has asked for its files.
    pub is_wanted: watch::Sender<bool>,
    /// The files that a new log start offset has cut in two, leaving only their end.
    pub truncated: Mutex<Vec<Offset>>,
    /// The layouts of the most recently read large files, cached for clients that read in ranges.
    pub layouts: Mutex<VecDeque<(Offset, Arc<Layout>)>>,
    /// When other nodes were last asked for their heights, and the result.
    elsewhere: tokio::sync::Mutex<(Instant, Height)>,
}

/// Whether the organisation is a party to a topic, and follows it.
pub(super) fn concerns(ledgers: &Ledgers, id: TopicId) -> bool {
    ledgers.system().topic(id).is_some_and(|topic| topic.parties().any(|party| *party == ledgers.org))
        && !ledgers.consensus.following().is_dormant(LedgerId::new(id, 0))
}

impl FileTopicState {
    pub fn new(exchange: Arc<Exchange>, id: TopicId) -> Self {
        let ledgers = &exchange.ledgers;
        let owner = ledgers.system().topic(id).map_or(&ledgers.org, |topic| &topic.owner).clone();
        let catalogue = Catalogue::new(owner).into();
        let elsewhere = (Instant::now(), 0).into();
        FileTopicState {
            exchange,
            ledger: LedgerId::new(id, 0),
            catalogue,
            seen: watch::Sender::default(),
            unread: Backlog::default(),
            checks: Checks::default(),
            is_wanted: watch::Sender::default(),
            truncated: Mutex::default(),
            layouts: Mutex::default(),
            elsewhere,
            folders: Mutex::default(),
        }
    }

    pub fn ledgers(&self) -> &Ledgers {
        &self.exchange.ledgers
    }

    pub fn org(&self) -> &OrgId {
        &self.ledgers().org
    }

    pub fn partition(&self) -> Result<Partition, FileError> {
        let system = self.ledgers().system();
        let topic = system.topic(self.ledger.topic).ok_or_else(|| FileError::NoTopic(self.ledger.topic.to_string()))?;
        Ok(self.ledgers().partition(topic, 0)?)
    }

    pub fn reader(&self) -> Result<Reader, FileError> {
        Ok(self.partition()?.replica.reader.clone())
    }

    /// Waits until the catalogue has every file that any of the organisation's nodes has acknowledged, with the names
    /// from all partners that answer. Returns the height up to which that holds.
    pub async fn settle(&self) -> Result<Height, FileError> {
        self.is_wanted.send_replace(true);
        let height = self.height_elsewhere(&self.partition()?).await.max(self.reader()?.executed_height());
        let settled = async {
            let (seen, end) = *self.seen.subscribe().wait_for(|(seen, _)| *seen >= height).await.ok()?;
            self.unread.tried(end, self.org()).await;
            Some(seen)
        };
        let loading = || FileError::Unavailable("this node is still reading the topic's manifests".into());
        timeout(TIMEOUT, settled).await.ok().flatten().ok_or_else(loading)
    }

    /// Returns the greatest height that the organisation's other nodes have executed. Requests that arrive during one
    /// round of calls share the next round.
    ///
    /// A node that has just started may not yet have re-executed what it has acknowledged, so it also asks partners'
    /// replicas.
    async fn height_elsewhere(&self, partition: &Partition) -> Height {
        let node = &self.ledgers().consensus;
        let arrived_at = Instant::now();
        let replicas = partition.replica.membership();
        let mut ours: Vec<_> = node.roster().nodes_of(self.org()).iter().map(|other| other.id).collect();
        ours.retain(|other| *other != node.id());
        let strangers =
            replicas.members.iter().filter(|it| it.org != *self.org() && !self.exchange.is_settled(partition));
        let strangers: Vec<_> = strangers.map(|member| member.node).collect();
        if ours.is_empty() && strangers.is_empty() {
            return 0;
        }
        let mut known = self.elsewhere.lock().await;
        if known.0 <= arrived_at {
            let asked_at = Instant::now();
            let (ours, strangers) = tokio::join!(self.heights(ours), self.heights(strangers));
            // Skip the f highest answers, because up to f of the replicas may lie.
            let believed = strangers.get((replicas.size() - 1) / 3);
            *known = (asked_at, ours.first().max(believed).copied().unwrap_or(0));
        }
        known.1
    }

    /// Returns the heights of the nodes that answer, highest first.
    async fn heights(&self, nodes: Vec<NodeId>) -> Vec<Height> {
        let node = &self.ledgers().consensus;
        let ask = |other| node.call(other, Service::Height, self.ledger.to_bytes(), HEIGHT_TIMEOUT);
        let answers = join_all(nodes.into_iter().filter(|other| node.responds(*other)).map(ask)).await;
        let mut heights: Vec<_> = answers.iter().flatten().flat_map(Height::from_bytes).collect();
        heights.sort_unstable_by(|left, right| right.cmp(left));
        heights
    }

    /// Returns the slot to which a name hashes. The hash's key never leaves the organisation, so outsiders cannot
    /// search the ledger for a name.
    pub fn slot(&self, name: &str) -> Result<u16, FileError> {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &self.ledgers().organisation().secret().ok_or(Refusal::NotLeader)?);
        // Group names are hashed with the same key. They are UTF-8, and this prefix is not.
        let tag = hmac::sign(&key, &[&b"\xfffile"[..], &self.ledger.topic.0, name.as_bytes()].concat());
        Ok(u16::from_be_bytes([tag.as_ref()[0], tag.as_ref()[1]]) % Guard::SLOTS)
    }

    /// The entries at these offsets, without those that are cut off. Ascending neighbours are looked up together.
    pub fn entries(&self, offsets: &[Offset]) -> Result<Vec<Arc<BatchEntry>>, FileError> {
        let reader = self.reader()?;
        let mut entries = Vec::with_capacity(offsets.len());
        for near in offsets.chunk_by(|before, after| (1..16).contains(&(after - before))) {
            for page in reader.pages(near[0]..=near[near.len() - 1]) {
                entries.extend(page?.into_iter().filter(|entry| near.binary_search(&entry.base_offset).is_ok()));
            }
        }
        Ok(entries)
    }

    /// The key and the value of each batch. They must fit into memory together.
    pub async fn records(
        &self,
        entries: &[Arc<BatchEntry>],
        within: Duration,
    ) -> Result<Vec<Result<(Bytes, Bytes), FileError>>, FileError> {
        let partition = self.partition()?;
        let batches = Box::pin(deliver::pieces(&self.exchange, &partition, entries, Instant::now() + within)).await?;
        let records = batches.into_iter().map(|batch| match batch? {
            // An empty batch has been erased, has failed the contract's `check`, or was given up.
            batch if batch.is_empty() => Err(FileError::NoFile),
            batch => batch.as_single().ok_or(FileError::Mismatch),
        });
        Ok(records.collect())
    }

    pub async fn manifests(
        &self,
        entries: &[Arc<BatchEntry>],
        within: Duration,
    ) -> Result<Vec<Result<Manifest, FileError>>, FileError> {
        let parse = |(name, json): (Bytes, Bytes)| Manifest::parse(&name, &json).map_err(|_| FileError::Mismatch);
        Ok(self.records(entries, within).await?.into_iter().map(|record| record.and_then(parse)).collect())
    }

    pub async fn notes(
        &self,
        mut entries: &[Arc<BatchEntry>],
        within: Duration,
    ) -> Result<Vec<Result<Note, FileError>>, FileError> {
        let parse = |(_, json): (Bytes, Bytes)| serde_json::from_slice(&json).map_err(|_| FileError::Mismatch);
        let mut notes = Vec::with_capacity(entries.len());
        while let Some(page) = entries.split_off(..waybill_node::payloads::at_once(entries)).filter(|it| !it.is_empty())
        {
            notes.extend(self.records(page, within).await?.into_iter().map(|record| record.and_then(parse)));
        }
        Ok(notes)
    }

    /// Drops files, oldest first. Stops at the first ledger entry that is rejected, and returns the last outcome.
    pub async fn drop_files(
        &self,
        mut files: Vec<Offset>,
        reason: DropReason,
        guard: Option<Guard>,
    ) -> Result<Outcome, FileError> {
        let replica = self.partition()?.replica;
        files.sort_unstable();
        files.dedup();
        for some in files.chunks(DropFiles::FILES_MAX) {
            let drop = DropFiles { files: some.to_vec(), reason, guard };
            let outcome = order(&replica, LedgerEntry::DropFiles(drop)).await.map_err(|error| {
                tracing::debug!(ledger = %replica.ledger, %error, "dropping files has no outcome");
                Refusal::RequestTimedOut
            })?;
            match outcome {
                Outcome::Recorded => {
                    metrics::counter!("waybill_files_dropped_total", "reason" => reason.to_string())
                        .increment(some.len() as u64);
                }
                rejected => return Ok(rejected),
            }
        }
        Ok(Outcome::Recorded)
    }
}
