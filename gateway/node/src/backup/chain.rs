//! Updates a backup's copy of one replica's blocks.

use super::format::{Blocks, Chain, Evidence, LastBlock};
use super::partition::{Copier, PIECE_BYTES, SMALL_PIECE_BYTES};
use super::run::Failure;
use waybill_consensus::node::Stretch;
use waybill_types::Height;

impl Copier<'_> {
    /// Drops the ledger from the backup if the backup's blocks are a branch that this node has left, so that it is
    /// copied afresh.
    pub(super) fn forget_branch(&mut self) -> Result<(), Failure> {
        let reader = &self.replica.reader;
        let ledger = self.replica.ledger;
        let Some(last) = self.out.index.evidence.get(&ledger).and_then(|evidence| evidence.last) else { return Ok(()) };
        let is_branch = match reader.header(last.height)? {
            Some(header) => header.hash() != last.head,
            None => reader.executed_height() < last.height && reader.membership().epoch > last.epoch,
        };
        if is_branch {
            self.out.index.retain(|other| other != ledger);
        }
        Ok(())
    }

    pub(super) fn forget_chain(&mut self) {
        self.out.index.ledgers.entry(self.replica.ledger).or_default().chain = None;
        self.evidence().last = None;
    }

    /// Copies the ledger's new blocks into the backup, up to the height `certified`.
    pub(super) async fn copy_chain(&mut self, certified: Height) -> Result<(), Failure> {
        let reader = &self.replica.reader;
        let unusable = self.unusable;
        let is_usable = |blocks: &Blocks| !unusable.contains(&blocks.piece.digest);
        let first = reader.membership_at(1).as_ref().clone();
        let empty = Chain { cluster: reader.cluster(), first, cut: None, blocks: Vec::new() };
        let earlier = self.out.index.ledgers.get(&self.replica.ledger).and_then(|kept| kept.chain.clone());
        let mut chain = earlier.unwrap_or(empty);
        chain.blocks.truncate(chain.blocks.iter().take_while(|blocks| is_usable(blocks)).count());
        if chain.cut.take_if(|cut| !is_usable(cut)).is_some() {
            chain.blocks.clear();
        }
        if let Some((last, cut)) = Stretch::cut(self.node.global(), reader)?
            && chain.cut.is_none_or(|known| known.last < last)
        {
            chain.cut = Some(Blocks { piece: self.out.piece(vec![cut]).await?, last });
            chain.blocks.retain(|blocks| blocks.last > last);
        }
        if chain.height() < certified {
            chain.blocks.pop_if(|last| last.piece.size_bytes < SMALL_PIECE_BYTES);
        }
        loop {
            let mut last = chain.height();
            let mut stretches = Vec::new();
            let mut size_bytes = 0;
            while last < certified && size_bytes < PIECE_BYTES {
                let (end, stretch) = Stretch::blocks(reader, last, certified)?;
                last = end;
                size_bytes += stretch.size_bytes();
                stretches.push(stretch);
                tokio::task::yield_now().await;
            }
            if !stretches.is_empty() {
                chain.blocks.push(Blocks { piece: self.out.piece(stretches).await?, last });
            }
            self.note_chain(&chain)?;
            self.out.note_progress().await?;
            if last >= certified {
                return Ok(());
            }
        }
    }

    fn note_chain(&mut self, chain: &Chain) -> Result<(), Failure> {
        let reader = &self.replica.reader;
        let height = chain.height();
        self.out.index.ledgers.entry(self.replica.ledger).or_default().chain = Some(chain.clone());
        if let Some(header) = reader.header(height)? {
            let epoch = reader.membership_at(height).epoch;
            self.evidence().last = Some(LastBlock { height, epoch, head: header.hash() });
        }
        Ok(())
    }

    fn evidence(&mut self) -> &mut Evidence {
        self.out.index.evidence.entry(self.replica.ledger).or_default()
    }
}
