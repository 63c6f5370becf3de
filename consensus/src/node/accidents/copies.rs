//! Copies certified ledgers for a backup, and seeds the archive of a node that has not started yet.
//!
//! The seeded node has made no promises about these blocks, so it starts like a learner that has fetched them.

use crate::node::ledgers::feed::next_range;
use crate::node::ledgers::starter::CHECKPOINT_INTERVAL;
use bytes::Bytes;
use std::error::Error;
use std::path::Path;
use std::sync::Arc;
use waybill_ledger::genesis::Genesis;
use waybill_ledger::global::{Anchor, GlobalLedger, ImportBeforeCut};
use waybill_ledger::partition::{Cut, Partition, Reader};
use waybill_ledger::rebuild;
use waybill_storage::archive::Archive;
use waybill_types::{ClusterId, Codec, Height, LedgerId, Membership, NetworkId, codec_enum};

type Failure = Box<dyn Error + Send + Sync>;

/// One step that advances a copy of a ledger.
#[derive(Clone, Debug)]
pub enum Stretch {
    /// An encoded [`Cut`], in place of the blocks up to it.
    Cut(Bytes),
    /// Blocks of one epoch, with the certificate of the last.
    Blocks(Box<Anchor>),
}
codec_enum!(Stretch { 1 => Cut(it), 2 => Blocks(it) });

impl Stretch {
    /// The cut after which this node has all blocks of a ledger, with its height. `None` if it has them from the first.
    pub fn cut(global: &GlobalLedger, reader: &Reader) -> Result<Option<(Height, Self)>, Failure> {
        let cuts = [global.cut_of(reader.ledger())?, reader.cut()?];
        Ok(cuts.into_iter().flatten().max_by_key(Cut::height).map(|cut| (cut.height(), Stretch::Cut(cut.to_bytes()))))
    }

    /// About a mebibyte of the blocks after a height, with the height of the last. `certified` must have a certificate.
    pub fn blocks(reader: &Reader, after: Height, certified: Height) -> Result<(Height, Self), Failure> {
        let range = next_range(reader, after, certified)?;
        Ok((range.certificate.checkpoint.height, Stretch::Blocks(Box::new(range))))
    }

    /// The approximate size of the stretch.
    pub fn size_bytes(&self) -> usize {
        match self {
            Stretch::Cut(cut) => cut.len(),
            Stretch::Blocks(range) => range.blocks.iter().map(|block| block.body.len() + size_of_val(block)).sum(),
        }
    }
}

/// The archive in a node's directory, while the node does not run.
pub struct Seeding {
    archive: Archive,
    network: NetworkId,
}

/// One ledger in the archive that is being seeded.
pub struct Seeded {
    partition: Partition,
    reader: Reader,
}

impl Seeding {
    /// Opens the archive of a stopped node. `dir` is [`NodeParts::dir`](crate::node::NodeParts::dir).
    pub async fn open(dir: &Path, network: NetworkId) -> Result<Self, Failure> {
        crate::node::storage::wait_until_closed(dir).await;
        Ok(Seeding { archive: Archive::open(&dir.join("archive"))?, network })
    }

    /// Opens a ledger as far as the archive has it. `first` are the replicas of its first epoch.
    pub fn ledger(&self, ledger: LedgerId, cluster: ClusterId, first: Membership) -> Result<Seeded, Failure> {
        let open =
            || Partition::open(self.archive.clone(), self.network, ledger, cluster, first.clone(), CHECKPOINT_INTERVAL);
        let (partition, reader) = rebuild::open_replayed(&self.archive, open)?;
        Ok(Seeded { partition, reader })
    }

    /// Gives the archive a hidden member's extract of the system ledger, unless it has a later one.
    pub fn import_extract(&self, exported: &Bytes) -> Result<(), Failure> {
        Ok(GlobalLedger::import_extract(&self.archive, exported)?)
    }

    /// Begins to give the global ledger its rows before a ledger's cut at `height`, unless its copy of the ledger
    /// reaches that far. The global ledger must not be open.
    pub fn import_before_cut(&self, ledger: LedgerId, height: Height) -> Result<Option<ImportBeforeCut>, Failure> {
        Ok(ImportBeforeCut::begin(&self.archive, ledger, height)?)
    }

    /// Opens the archive's global ledger.
    pub fn global(&self, genesis: &Genesis) -> Result<GlobalLedger, Failure> {
        Ok(GlobalLedger::open(self.archive.clone(), Arc::new(genesis.clone()))?)
    }

    /// Opens the archive's global ledger if it is based on a hidden member's extract.
    pub fn extract(&self, genesis: &Genesis) -> Result<Option<GlobalLedger>, Failure> {
        if !GlobalLedger::has_stored_extract(&self.archive)? {
            return Ok(None);
        }
        Ok(Some(self.global(genesis)?).filter(GlobalLedger::has_extract))
    }

    /// Rewinds a ledger so that `last` is its last block. The ledger must not be open.
    pub fn rewind(&self, ledger: LedgerId, last: Height) -> Result<(), Failure> {
        Ok(rebuild::reset(&self.archive, ledger, last)?)
    }

    /// Prepares another node's archive for use by that node's successor.
    pub fn inherit(&self) -> Result<(), Failure> {
        Ok(GlobalLedger::unshare(&self.archive)?)
    }

    /// Makes up for a journal that has lost its end, as far as the archive can.
    pub fn do_without_journal(&self) -> Result<(), Failure> {
        rebuild::adopt_global_blocks(&self.archive)?;
        self.inherit()
    }

    /// Makes all ledgers durable.
    pub fn finish(self) -> Result<(), Failure> {
        Ok(self.archive.flush()?)
    }
}

impl Seeded {
    /// Whether this is the system ledger, and it hides its members.
    pub fn hides_members(&self) -> bool {
        self.partition.system().is_some_and(|system| system.hides_members())
    }

    /// A reader of the ledger, as far as it has been seeded.
    pub fn reader(&self) -> &Reader {
        &self.reader
    }

    /// Feeds the global ledger with this ledger's blocks, for as long as it accepts them. It accepts none of a private
    /// topic, or after a cut that it lacks. The node feeds those once it runs.
    pub fn feed(&self, global: &GlobalLedger) -> Result<(), Failure> {
        let ledger = self.reader.ledger();
        let newest = self.reader.latest_certificate().map_or(0, |certificate| certificate.checkpoint.height);
        let mut fed = global.whole_height(ledger);
        while (self.reader.skipped_height()..newest).contains(&fed) {
            let Ok(height) = global.feed(&next_range(&self.reader, fed, newest)?)? else { break };
            fed = height;
        }
        Ok(())
    }

    /// Executes the parts of these stretches that the ledger lacks, and writes them to the archive. Fails if the result
    /// differs from what was certified.
    pub fn extend(&mut self, stretches: Vec<Stretch>) -> Result<(), Failure> {
        let Seeded { partition, reader } = self;
        for stretch in stretches {
            match stretch {
                Stretch::Cut(cut) => drop(partition.skip_to(reader.verify_cut(&cut)?)?),
                Stretch::Blocks(range) => {
                    for block in range.blocks {
                        if block.header.height > partition.executed_height() {
                            partition.apply(block.header.height, block.body)?;
                        }
                    }
                    partition.certified(&range.certificate)?;
                }
            }
        }
        partition.flush_now()?;
        Ok(())
    }
}
