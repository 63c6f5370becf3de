//! Feeding is how a node adds to its copy of the global ledger without going through Raft.
//!
//! A node feeds in the certified blocks of the ledgers that it keeps, and its organisation's private topics, so that
//! none of its own work waits for a majority of the Raft group. Its copy of a ledger can therefore be ahead of the
//! blocks that commands have [shared](super::sharing) with all nodes.

use super::anchor::{BlockChecks, Change, OfferedBlocks};
use super::command::{Anchor, Reason, Rejected};
use super::keys::Key;
use super::rows::{KnownTopic, LedgerRow};
use super::stage::Stage;
use super::{CutError, GlobalLedger, StoreError, check_rules};
use crate::partition::ChainEnd;
use crate::partition::{Cut, SnapshotError};
use crate::state_machine::Visibility;
use crate::state_machine::home::Home;
use std::sync::Arc;
use waybill_storage::archive::Archive;
use waybill_types::Digest;
use waybill_types::{Certificate, Header, Height, LedgerId};

impl GlobalLedger {
    /// Adds certified blocks of one epoch that follow the last whole one. Returns the new height of whole blocks.
    pub fn feed(&self, new: &Anchor) -> Result<Result<Height, Rejected>, StoreError> {
        let _one_at_a_time = self.writer.lock();
        let rules = self.system().rules();
        check_rules(rules)?;
        let Some((mut row, terms)) = self.known(new.ledger) else { return Ok(Err(Rejected::unknown(new.ledger))) };
        let height = row.tip.height;
        let rejected = |(reason, detail)| {
            if reason == Reason::Conflict {
                self.scrutiny.suspect(&new.certificate, new.blocks.iter().map(|block| block.header.clone()));
            }
            Ok(Err(Rejected { height, reason, detail }))
        };
        let headers: Vec<&Header> = new.blocks.iter().map(|block| &block.header).collect();
        let blocks = match self.known_already(new.ledger, row.tip.end(), &headers)? {
            Ok(known) if known == headers.len() => return Ok(Ok(height)),
            Ok(known) => &new.blocks[known..],
            Err(reason) => return rejected(reason),
        };
        let told = headers.iter().rfind(|header| (height + 1..=row.shared().height).contains(&header.height));
        if let Some(header) = told
            && self.differs(new.ledger, header)?
        {
            return rejected((Reason::Conflict, format!("another header of height {} is here", header.height)));
        }
        let mut stage = Stage::new(&self.archive);
        let mut change = Change::default();
        row.headers = Some(row.shared());
        let offered = OfferedBlocks { blocks, certificate: &new.certificate };
        let checks = BlockChecks { rules, scrutiny: &self.scrutiny };
        if let Err(reason) = self.append(offered, checks, &mut row, &terms, &mut stage, &mut change)? {
            return rejected(reason);
        }
        // Store the headers separately, so that they survive a cut. The other nodes may not have them yet.
        if self.visibility(new.ledger) == Visibility::Parties {
            blocks.iter().for_each(|block| stage.put(&Key::Header(new.ledger, block.header.height), &block.header));
        }
        let height = row.tip.height;
        self.commit_locally(row, stage, change);
        Ok(Ok(height))
    }

    /// The whole blocks after a height up to the next certificate, for another of our nodes to [feed](Self::feed) its
    /// copy with. `None` if this copy ends before them, or has cut them off.
    pub fn blocks_after(&self, ledger: LedgerId, after: Height) -> Result<Option<Anchor>, StoreError> {
        let Some(first) = after.checked_add(1) else { return Ok(None) };
        let next = Stage::new(&self.archive).at_or_after::<Certificate>(&Key::Certificate(ledger, first))?;
        let Some((last, certificate)) = next.filter(|(last, _)| *last <= self.whole_height(ledger)) else {
            return Ok(None);
        };
        let mut blocks = Vec::new();
        for height in first..=last {
            let Some(block) = self.block(ledger, height)? else { return Ok(None) };
            blocks.push(block);
        }
        Ok(Some(Anchor { ledger, blocks, certificate }))
    }

    /// Continues from a cut, because the blocks before it are no longer available. Existing blocks stay.
    pub fn feed_cut(&self, ledger: LedgerId, cut: Cut) -> Result<(), CutError> {
        let _one_at_a_time = self.writer.lock();
        let (row, terms) = self.known(ledger).ok_or(SnapshotError::OtherLedger)?;
        if cut.height() > row.tip.height {
            let mut stage = Stage::new(&self.archive);
            let mut change = Change::default();
            let mut row = LedgerRow { headers: Some(row.shared()), ..row };
            self.stage_cut(cut, &self.scrutiny, &mut row, &terms, &mut stage, &mut change)?;
            self.commit_locally(row, stage, change);
        }
        Ok(())
    }

    /// Prepares an archive that is not in use for another node, whose Raft log is empty. All its blocks then count as
    /// fed, and none as shared.
    pub fn unshare(archive: &Archive) -> Result<(), StoreError> {
        let mut stage = Stage::new(archive);
        for row in stage.rows::<LedgerRow>(super::keys::LEDGER)? {
            let headers = Some(ChainEnd { height: 0, head: Digest::ZERO });
            stage.put(&Key::Ledger(row.tip.ledger), &LedgerRow { headers, ..row });
        }
        stage.commit();
        archive.write([(Key::Applied.encode(), None)]);
        Ok(())
    }

    /// Updates [`system`](Self::system) to include the organisation's new home. This does not wait for commands, which
    /// can take a long time, because the home may contain a revocation.
    pub fn follow_home(&self, home: Arc<Home>) {
        let mut memory = self.memory.write();
        if Arc::ptr_eq(&memory.home, &home) || home.owner().is_none() {
            return;
        }
        let mut stage = Stage::new(&self.archive);
        // A home still lists a published topic that the system ledger has deleted, and must not make it look private
        // again.
        let system = memory.newest().clone();
        let before = memory.home.clone();
        for topic in home.topics_since(&before).filter(|topic| !system.is_deleted(topic.id)) {
            let known = memory.home_topics.get(&topic.id);
            if known.is_none_or(|known| known.topic.partitions.len() < topic.partitions.len()) {
                let mut known = KnownTopic { topic: (**topic).clone(), leaf_index: KnownTopic::AT_HOME };
                known.topic.policy = topic.created_with.clone();
                stage.put(&Key::HomeTopic(topic.id), &known);
                memory.home_topics.insert(topic.id, Arc::new(known));
            }
        }
        // A lost topic that this home deletes has no other row by which its payloads could be found.
        for known in memory.system.lost_topics().filter_map(|topic| memory.home_topics.get(&topic.id)) {
            stage.put(&Key::HomeTopic(known.topic.id), known);
        }
        stage.commit();
        memory.home = home;
        memory.renew_directory();
        drop(memory);
        self.notify(Some(&[]));
    }
}
