//! The *anchor* task: copies certified blocks of local ledgers into the global ledger, in batches.
//!
//! For each partition it finds the last copied block, looks for newer ones and copies them. A stable checkpoint
//! triggers this, the global ledger says what has been copied, and only whole certified ranges are copied. Normally the
//! primary's node does it, and other nodes step in if nothing has been copied for a while. Copying twice is harmless:
//! the global ledger skips what it already has.
//!
//! For a parties-only topic, only headers and the votes that ended epochs are copied. Each of the topic's nodes then
//! completes its own copy of the global ledger from the blocks that it has.

use super::replicas::Replicas;
use crate::raft::{COMMAND_BYTES_MAX, Group};
use crate::replica::ReplicaHandle;
use futures_util::stream::{self, StreamExt};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, mpsc};
use tokio::time::Instant;
use waybill_ledger::contract::Visibility;
use waybill_ledger::global::{Anchor, Answer, BLOCKS_PER_ANCHOR_MAX, Command, GlobalLedger, Headers, Succession};
use waybill_ledger::partition::Reader;
use waybill_tasks::spawn_blocking;
use waybill_types::{Codec, Height, LedgerId};

/// The minimum time between passes. A checkpoint of the system ledger starts one immediately.
const PASS_INTERVAL: Duration = Duration::from_millis(50);
/// If nothing has been copied for this long, nodes other than the primary's step in.
const STEP_IN_AFTER: Duration = Duration::from_secs(2);
/// The approximate size of one command.
const ANCHOR_BYTES: usize = 1 << 20;
/// How long we keep trying to copy the last blocks of a deleted topic.
const AFTER_DELETION: Duration = Duration::from_secs(30);
/// How many ledgers are handled concurrently. Each may hold one command's worth of blocks in memory.
const LOOKS_AT_A_TIME: usize = 32;
/// How long one ledger is copied before the others get their turn.
const TURN: Duration = Duration::from_millis(500);
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// A ledger with certified blocks that the global ledger may lack, on this node or on all.
struct Lagging {
    /// It may outlive its topic.
    replica: ReplicaHandle,
    /// The copied height in our global ledger when we last checked.
    copied: Height,
    /// When that height last advanced.
    since: Instant,
    /// How far we have copied it, according to the Raft leader. That may be false.
    told: Height,
}

/// When to check a ledger again.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Next {
    AtOnce,
    Later,
    /// The global ledger has all of it.
    Nothing,
}

pub(super) struct Anchoring {
    global: Arc<GlobalLedger>,
    group: Group,
    replicas: Arc<Replicas>,
    /// The ledgers that have a new certificate, or whose replica has started.
    stable: Mutex<mpsc::UnboundedReceiver<LedgerId>>,
}

impl Anchoring {
    pub(super) fn new(
        global: Arc<GlobalLedger>,
        group: Group,
        replicas: Arc<Replicas>,
        stable: mpsc::UnboundedReceiver<LedgerId>,
    ) -> Arc<Self> {
        Arc::new(Anchoring { global, group, replicas, stable: Mutex::new(stable) })
    }

    pub(super) async fn drive(self: Arc<Self>) {
        let mut stable = self.stable.lock().await;
        let mut lagging: BTreeMap<LedgerId, Lagging> = BTreeMap::new();
        let note = |lagging: &mut BTreeMap<LedgerId, Lagging>, ledger| {
            if let Some(replica) = self.replicas.get(ledger) {
                let copied = self.global.height(ledger);
                lagging.entry(ledger).or_insert_with(|| Lagging {
                    replica,
                    copied,
                    since: Instant::now(),
                    told: copied,
                });
            }
        };
        // After a panic, nothing else says which ledgers were lagging.
        self.replicas.all().iter().for_each(|replica| note(&mut lagging, replica.ledger));
        let mut next_look = STEP_IN_AFTER;
        loop {
            tokio::select! {
                ledger = stable.recv() => match ledger {
                    Some(ledger) => note(&mut lagging, ledger),
                    None => return,
                },
                () = tokio::time::sleep(next_look), if !lagging.is_empty() => {}
            }
            while let Ok(ledger) = stable.try_recv() {
                note(&mut lagging, ledger);
            }
            next_look = if self.pass(&mut lagging).await { Duration::ZERO } else { STEP_IN_AFTER / 4 };
            let next_pass = Instant::now() + PASS_INTERVAL;
            while let Ok(Some(ledger)) = tokio::time::timeout_at(next_pass, stable.recv()).await {
                note(&mut lagging, ledger);
                next_look = Duration::ZERO;
                if ledger == LedgerId::SYSTEM {
                    break;
                }
            }
        }
    }

    /// Handles every lagging ledger, several at a time. Returns true if there is more to do right away.
    async fn pass(&self, lagging: &mut BTreeMap<LedgerId, Lagging>) -> bool {
        let looks = std::mem::take(lagging).into_iter().map(|(ledger, known)| self.look(ledger, known));
        // A slow ledger must not hold up the others, least of all the system ledger.
        let mut looks = stream::iter(looks).buffer_unordered(LOOKS_AT_A_TIME);
        let mut more = false;
        while let Some((ledger, known, next)) = looks.next().await {
            more |= next == Next::AtOnce;
            if next != Next::Nothing {
                lagging.insert(ledger, known);
            }
        }
        more
    }

    async fn look(&self, ledger: LedgerId, mut known: Lagging) -> (LedgerId, Lagging, Next) {
        let next = self.bring_up_to_date(ledger, &mut known).await;
        (ledger, known, next)
    }

    async fn bring_up_to_date(&self, ledger: LedgerId, known: &mut Lagging) -> Next {
        let progress = *known.replica.progress().borrow();
        let copied = self.global.height(ledger);
        if copied > known.copied {
            (known.copied, known.since) = (copied, Instant::now());
        }
        let (mut next, mut is_whole, mut knows_members) = (Next::Later, true, true);
        if self.global.visibility(ledger) == Visibility::Parties {
            match self.complete(&known.replica, copied).await {
                Ok(true) => next = Next::AtOnce,
                Ok(false) => {}
                Err(reason) => tracing::warn!(%ledger, %reason, "cannot store blocks for audits and receipts yet"),
            }
            is_whole = self.global.whole_height(ledger) >= progress.stable;
            let members = self.global.membership_of(ledger).map(|members| members.epoch);
            knows_members = members >= Some(known.replica.membership().epoch);
        }
        // Learners leave copying to the members, which see each certificate no later than they do.
        let is_copied = progress.learner || copied >= progress.stable && knows_members;
        let is_over = !self.replicas.contains(ledger) && known.since.elapsed() > AFTER_DELETION;
        if is_over || is_copied && is_whole {
            return Next::Nothing;
        }
        if is_copied {
            return next;
        }
        #[cfg(feature = "misbehave")]
        crate::misbehave::offer_forged(&self.group, || build(&known.replica.reader, copied).ok()?).await;
        let stands_still = known.since.elapsed() >= STEP_IN_AFTER;
        if !progress.primary && !stands_still {
            return next;
        }
        let from = if stands_still { copied } else { copied.max(known.told) };
        match self.copy(&known.replica, from).await {
            Ok((height, more)) => {
                known.told = height;
                if more {
                    next = Next::AtOnce;
                }
                if stands_still {
                    known.since = Instant::now();
                }
            }
            Err(reason) => tracing::debug!(%ledger, %reason, "blocks could not be copied into the global ledger yet"),
        }
        next
    }

    /// Copies certified ranges up to the newest certificate, or until the turn is over. Returns the last copied height, and
    /// whether there may be more.
    async fn copy(&self, replica: &ReplicaHandle, copied: Height) -> Result<(Height, bool), String> {
        let (mut copied, since) = (copied, Instant::now());
        while since.elapsed() < TURN {
            let (global, reader) = (self.global.clone(), replica.reader.clone());
            let built = spawn_blocking("anchor", move || next_command(&global, &reader, copied)).await;
            let Some((command, last)) = built.map_err(|error| error.to_string())?? else { return Ok((copied, false)) };
            let answer =
                self.group.write(command.to_bytes(), WRITE_TIMEOUT).await.map_err(|error| error.to_string())?;
            match Answer::from_bytes(&answer).map_err(|error| error.to_string())? {
                Answer::Anchored(height) if height > copied => copied = height,
                Answer::Anchored(height) => return Ok((height, false)),
                Answer::Rejected(rejected) => return Err(format!("blocks {} to {last}: {rejected}", copied + 1)),
            }
            metrics::counter!("waybill_anchored_commands_total").increment(1);
        }
        Ok((copied, true))
    }

    /// Adds some of the blocks whose headers our global ledger already has. Returns true if there are more.
    async fn complete(&self, replica: &ReplicaHandle, copied: Height) -> Result<bool, String> {
        let (global, reader) = (self.global.clone(), replica.reader.clone());
        let completed = spawn_blocking("anchor", move || {
            let ledger = reader.ledger();
            if reader.skipped_height() > global.whole_height(ledger)
                && let Some(cut) = reader.cut().map_err(|error| error.to_string())?
            {
                global.complete_from(ledger, cut).map_err(|error| error.to_string())?;
            }
            let next = global.whole_height(ledger) + 1;
            let last = copied.min(reader.executed_height()).min(next + BLOCKS_PER_ANCHOR_MAX as Height - 1);
            let blocks = reader.blocks(next, last, ANCHOR_BYTES).map_err(|error| error.to_string())?;
            if blocks.is_empty() {
                return Ok(false);
            }
            let whole = global.complete(ledger, &blocks).map_err(|error| error.to_string())?;
            let whole = whole.map_err(|error| error.to_string())?;
            Ok(whole < copied.min(reader.executed_height()))
        });
        completed.await.map_err(|error| error.to_string())?
    }
}

/// The next command to submit, and the height that it reaches.
fn next_command(global: &GlobalLedger, reader: &Reader, copied: Height) -> Result<Option<(Command, Height)>, String> {
    let ledger = reader.ledger();
    let for_parties = global.visibility(ledger) == Visibility::Parties;
    let next_epoch = reader.terms().at(copied.saturating_add(1)).membership.epoch;
    if for_parties && global.membership_of(ledger).is_some_and(|known| known.epoch < next_epoch) {
        let last = reader.header(copied).map_err(|error| error.to_string())?;
        let proved = last.map(|last| Succession::prove(reader, next_epoch, last.tree_size)).transpose();
        let succession = proved.map_err(|error| error.to_string())?.flatten();
        return Ok(succession.map(|succession| (Command::Succession(succession), copied)));
    }
    let Some(Anchor { blocks, certificate, .. }) = build(reader, copied)? else { return Ok(None) };
    let end = certificate.checkpoint.height;
    let command = if for_parties {
        let headers = blocks.into_iter().map(|block| block.header).collect();
        Command::Headers(Headers { ledger, headers, certificate })
    } else {
        Command::Anchor(Anchor { ledger, blocks, certificate })
    };
    Ok(Some((command, end)))
}

/// The next range: as many blocks as fit in one command, up to a certificate that covers them.
fn build(reader: &Reader, copied: Height) -> Result<Option<Anchor>, String> {
    let text = |error: waybill_ledger::partition::ReadError| error.to_string();
    let Some(newest) = reader.latest_certificate() else { return Ok(None) };
    let newest = newest.checkpoint.height;
    if newest <= copied {
        return Ok(None);
    }
    // A command's blocks must be from one epoch, because its certificate is only valid for that one.
    let newest = newest.min(reader.terms().end_of(copied + 1).unwrap_or(Height::MAX));
    let mut blocks = reader.blocks(copied + 1, newest, ANCHOR_BYTES).map_err(text)?;
    let Some(fits) = blocks.last().map(|block| block.header.height) else { return Ok(None) };
    let Some(certificate) = reader.certificate_covering(fits).map_err(text)? else { return Ok(None) };
    let end = certificate.checkpoint.height;
    if end > fits {
        blocks.extend(reader.blocks(fits + 1, end, COMMAND_BYTES_MAX).map_err(text)?);
    }
    if blocks.last().map(|block| block.header.height) != Some(end) {
        return Err(format!("the blocks up to height {end} do not fit in one command"));
    }
    Ok(Some(Anchor { ledger: reader.ledger(), blocks, certificate: certificate.as_ref().clone() }))
}
