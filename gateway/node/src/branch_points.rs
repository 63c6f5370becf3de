//! Records the points from which ledgers have gone on with another history, so that our cursors go back to them.
//!
//! A cursor beyond such a point would skip whatever the other history has before it.
//!
//! | Cursor | Goes back |
//! |---|---|
//! | of the organisation: groups, events, given-up batches | once, when the first of our nodes has noted the point. The organisation's ledger then has it as [`Lowered`] |
//! | of one node: sinks, the receipt archive | when its owner next looks, by [`BranchPoints::left_since`] |
//!
//! A point is on the disk before the ledger is rewound, and stays pending until the organisation's cursors have gone
//! back, so a kill at any moment loses nothing.

use std::io;
use std::path::Path;

use tokio::sync::{Mutex, watch};
use waybill_consensus::node::{Node, Obstacle, SmallFile};
use waybill_consensus::replica::ReplicaHandle;
use waybill_ledger::organisation::Organisation;
use waybill_ledger::partition::{ReadError, Reader};
use waybill_protocol::error::Refusal;
use waybill_storage::fault::Fault;
use waybill_storage::hint::Hint;
use waybill_types::takeover::GAP;
use waybill_types::{Codec, Digest, Epoch, Height, LedgerId, Offset, Takeover, codec_struct, hex};

use crate::ledgers::Ledgers;
use crate::{choices, received};

/// The file in the data directory that has the node's [`BranchPoints`].
pub const FILE: &str = "branch-points";
/// How many points stay in the file after they have been dealt with, for sinks and archives that are not running.
const SETTLED_MAX: u64 = 4096;

/// The last state of a ledger that two histories share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BranchPoint {
    /// The ledger that has gone on with another history.
    pub ledger: LedgerId,
    /// The last block that both histories have.
    pub height: Height,
    /// The first offset after that block.
    pub offset: Offset,
    /// The hash of the first block that was left, or of the takeover if this node had no such block. All our nodes that
    /// leave one branch have the same.
    id: Digest,
    /// Whether this node had blocks beyond the point.
    had_blocks: bool,
    /// Where our copy ended before it was rewound.
    pub end: Offset,
    /// The epoch of our copy before it was rewound.
    pub epoch: Epoch,
    /// Whether the other history may have records at offsets that consumers have passed. Otherwise those offsets are
    /// all in the takeover's gap.
    pub reuses_offsets: bool,
}
codec_struct!(BranchPoint { ledger, height, offset, id, had_blocks, end, epoch, reuses_offsets });

/// The last point of a partition to which the organisation's cursors have gone back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lowered {
    /// The point, as the first of our nodes noted it.
    pub point: BranchPoint,
    /// When the cursors went back, in milliseconds since 1970.
    pub time_ms: u64,
}
codec_struct!(Lowered { point, time_ms });

/// The points that this node has noted.
pub struct BranchPoints {
    file: SmallFile,
    noted: watch::Sender<Noted>,
    /// Held while the file is changed.
    changing: Mutex<()>,
}

/// The content of the file. Points are numbered from 1, in the order in which they were noted.
#[derive(Clone, Default)]
pub struct Noted {
    points: Vec<(u64, BranchPoint)>,
    /// The number of the last point to which the organisation's cursors have gone back.
    settled: u64,
}
codec_struct!(Noted { points, settled });

impl BranchPoint {
    /// Returns the point after which our copy of a ledger is about to be left. `None` if it has no later block.
    pub fn of_branch(node: &Node, reader: &Reader, height: Height, offset: Offset) -> Result<Option<Self>, ReadError> {
        if reader.executed_height() <= height {
            return Ok(None);
        }
        let ledger = reader.ledger();
        let end = reader.log_end_offset();
        // The first block is missing only if the ledger was cut after it.
        let witness = reader.header(height + 1)?.or(reader.header(reader.executed_height())?);
        // A sibling's branch may be longer than ours, so a smaller gap never counts as enough.
        let skips_branch = |it: &Takeover| it.skipped >= GAP && it.last.next_offset == offset && end <= *it.gap().end();
        let is_skipped =
            node.diverged().iter().any(|it| it.takeover.last.ledger == ledger && skips_branch(&it.takeover));
        Ok(Some(BranchPoint {
            ledger,
            height,
            offset,
            id: witness.map_or(Digest::ZERO, |header| header.hash()),
            had_blocks: true,
            end,
            epoch: reader.membership().epoch,
            reuses_offsets: !is_skipped,
        }))
    }

    /// Returns the point from which we are about to take a partition over. Our own groups may have read further at the
    /// lost nodes. `None` if the gap is the usual one, which skips whatever they can have read.
    fn of_takeover(step: &Takeover) -> Option<Self> {
        (step.skipped < GAP && step.set_back_to_ms.is_none()).then(|| BranchPoint {
            ledger: step.last.ledger,
            height: step.last.height,
            offset: step.last.next_offset,
            id: step.signed(),
            had_blocks: false,
            end: step.last.next_offset,
            epoch: step.epoch.saturating_sub(1),
            reuses_offsets: true,
        })
    }

    /// Whether the organisation's cursors have gone back to this point already.
    pub fn is_lowered(&self, organisation: &Organisation) -> bool {
        Lowered::last(organisation, self.ledger)
            .is_some_and(|it| (it.point.id, it.point.offset) == (self.id, self.offset))
    }

    /// Forgets the batches beyond this point that an operator has given up, and then records that all cursors of the
    /// organisation have gone back.
    pub async fn record_as_lowered(&self, ledgers: &Ledgers) -> Result<(), Refusal> {
        received::forget_given_up_from(ledgers, self.ledger, self.offset).await?;
        let lowered = Lowered { point: *self, time_ms: ledgers.now_ms() };
        choices::set(ledgers, self.ledger.topic, &setting(self.ledger), Some(hex::encode(&lowered.to_bytes()))).await
    }

    fn is_still_in(&self, reader: &Reader) -> Result<bool, ReadError> {
        Ok(reader.header(self.height + 1)?.is_some_and(|header| header.hash() == self.id))
    }
}

impl Lowered {
    /// Reads it from the organisation's ledger.
    pub fn last(organisation: &Organisation, ledger: LedgerId) -> Option<Self> {
        let bytes = hex::decode(organisation.reading(ledger.topic, &setting(ledger))?)?;
        Lowered::from_bytes(&bytes.into()).ok()
    }
}

/// Whether a replica still has a branch that another of our nodes has left. The organisation's cursors have gone back
/// by then, and must not move through the branch again.
pub fn is_left_behind(node: &Node, replica: &ReplicaHandle) -> bool {
    let Some(Lowered { point, .. }) = Lowered::last(node.organisation(), replica.ledger) else { return false };
    // A partition that was left as a whole may be published again with the same blocks, so those alone prove nothing.
    let may_be_branch =
        replica.progress().borrow().halted || point.height > 0 && replica.reader.membership().epoch <= point.epoch;
    may_be_branch && point.is_still_in(&replica.reader).or_log("the partition is not served").unwrap_or(true)
}

fn setting(ledger: LedgerId) -> String {
    format!("branch.point.{}", ledger.partition)
}

impl BranchPoints {
    /// Loads the points from a data directory.
    pub fn open(data_dir: &Path) -> Result<Self, Fault> {
        let file = SmallFile::new(data_dir.join(FILE));
        let noted = file.load_or_advise(
            "It says how far groups, sinks and the archive must go back after a restore. Remove it, and check that \
             they have skipped nothing",
        )?;
        Ok(BranchPoints { noted: watch::Sender::new(noted.unwrap_or_default()), file, changing: Mutex::default() })
    }

    /// Stores further points durably.
    pub async fn note(&self, points: Vec<BranchPoint>) -> io::Result<()> {
        if points.is_empty() {
            return Ok(());
        }
        self.change(|noted| {
            for point in points {
                if noted.pending().all(|(_, other)| *other != point) {
                    noted.points.push((noted.points.last().map_or(1, |(last, _)| last + 1), point));
                }
            }
        })
        .await
    }

    /// Carries out a takeover of ours, after noting its point if our groups must go back there.
    pub async fn take_over(&self, node: &Node, step: Takeover) -> Result<(), Obstacle> {
        // Groups must not go back for a step that is invalid, or was carried out long ago.
        let is_due = node.replica(step.last.ledger).is_some_and(|it| step.follows(it.cluster, &it.reader.membership()))
            && node.roster().has_root(node.org(), step.root);
        if let Err(error) = self.note(Vec::from_iter(BranchPoint::of_takeover(&step).filter(|_| is_due))).await {
            tracing::error!(ledger = %step.last.ledger, %error, "the point of a takeover cannot be stored");
            return Err(Obstacle::NotCarriedOut);
        }
        node.take_over(step).await
    }

    /// Watches what is noted.
    pub fn watch(&self) -> watch::Receiver<Noted> {
        self.noted.subscribe()
    }

    /// Notes that the organisation's cursors have gone back to all points up to the one with this number.
    pub async fn settle(&self, number: u64) -> io::Result<()> {
        self.change(|noted| {
            noted.settled = number;
            noted.points.retain(|(other, _)| other + SETTLED_MAX > number);
        })
        .await
    }

    /// Whether consumers must wait in a partition, because their offsets and this replica are of different histories.
    pub fn withholds(&self, node: &Node, replica: &ReplicaHandle) -> bool {
        let is_pending = self.noted.borrow().pending().any(|(_, point)| point.ledger == replica.ledger);
        is_pending || is_left_behind(node, replica)
    }

    /// Returns the branches of a ledger that this node has left, after the point with the number `seen`. Each comes
    /// with its number, which the owner of a cursor stores together with the cursor.
    pub fn left_since(&self, node: &Node, ledger: LedgerId, seen: u64) -> Result<Vec<(u64, BranchPoint)>, ReadError> {
        let is_new =
            |(number, point): &(u64, BranchPoint)| *number > seen && point.ledger == ledger && point.had_blocks;
        let noted: Vec<_> = self.noted.borrow().points.iter().copied().filter(is_new).collect();
        let mut left = Vec::new();
        for (number, point) in noted {
            // A kill can come between noting a point and rewinding the ledger.
            if !node.replica(ledger).map_or(Ok(false), |replica| point.is_still_in(&replica.reader))? {
                left.push((number, point));
            }
        }
        Ok(left)
    }

    async fn change(&self, change: impl FnOnce(&mut Noted)) -> io::Result<()> {
        let _turn = self.changing.lock().await;
        let mut next = self.noted.borrow().clone();
        change(&mut next);
        self.file.store(&next).await?;
        self.noted.send_replace(next);
        Ok(())
    }
}

impl Noted {
    /// The points to which the organisation's cursors have yet to go back, each with its number.
    pub fn pending(&self) -> impl Iterator<Item = &(u64, BranchPoint)> {
        self.points[self.points.partition_point(|(number, _)| *number <= self.settled)..].iter()
    }

    /// Whether any point is pending.
    pub fn has_pending(&self) -> bool {
        self.pending().next().is_some()
    }
}
