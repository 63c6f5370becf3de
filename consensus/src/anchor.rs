//! Copies certified blocks of local ledgers into the global ledger (the paper's 4.3), in batches.
//!
//! The paper's three steps: of each partition, find the last copied block, look for new ones, copy them. Here a stable
//! checkpoint says when to look, the global ledger itself says what was copied, and only whole certified ranges are. The
//! primary's node copies; others do where nothing has come for a while. Copying twice does no harm: the global
//! ledger skips what it has.
//!
//! Of a topic that is for its parties only headers are copied, and the votes that have ended epochs. Each of its nodes completes
//! its own copy of the global ledger with the blocks that it has.

use crate::node::Shared;
use crate::raft::COMMAND_BYTES_MAX;
use crate::replica::ReplicaHandle;
use futures_util::stream::{self, StreamExt};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;
use waybill_ledger::contract::Visibility;
use waybill_ledger::global::{Anchor, Answer, BLOCKS_PER_ANCHOR_MAX, Command, GlobalLedger, Headers, Succession};
use waybill_ledger::partition::Reader;
use waybill_types::{Codec, Height, LedgerId};

/// After a pass, stable checkpoints gather for so long before the next, unless one is of the system ledger.
const PASS_INTERVAL: Duration = Duration::from_millis(50);
/// If no more has been copied for so long, other nodes than the primary's do it.
const STEP_IN_AFTER: Duration = Duration::from_secs(2);
/// One command copies about this much.
const ANCHOR_BYTES: usize = 1 << 20;
/// How long the last blocks of a deleted topic may take: then nobody takes them any more.
const AFTER_DELETION: Duration = Duration::from_secs(30);
/// Each may hold a command's worth of blocks.
const LOOKS_AT_A_TIME: usize = 32;
/// One ledger is copied for so long before the others have their turn.
const TURN: Duration = Duration::from_millis(500);
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// A ledger of which the global ledger may lack certified blocks, here or everywhere.
struct Lagging {
    /// It may outlive its topic.
    replica: ReplicaHandle,
    /// How far it was copied when it was looked at last, as far as that has come here.
    copied: Height,
    /// Since when no more has come.
    since: Instant,
    /// How far we have copied it, as the leader says: that need not have come here, nor be true.
    told: Height,
}

/// Runs until the node stops.
pub(crate) async fn drive(shared: Arc<Shared>, mut stable: mpsc::UnboundedReceiver<LedgerId>) {
    let mut stop = shared.stopped();
    let mut lagging: BTreeMap<LedgerId, Lagging> = BTreeMap::new();
    let note = |lagging: &mut BTreeMap<LedgerId, Lagging>, ledger| {
        if let Some(replica) = shared.replica(ledger).filter(|_| shared.anchors(ledger)) {
            let copied = shared.global.height(ledger);
            lagging.entry(ledger).or_insert_with(|| Lagging { replica, copied, since: Instant::now(), told: copied });
        }
    };
    let mut next_look = STEP_IN_AFTER;
    loop {
        tokio::select! {
            ledger = stable.recv() => match ledger {
                Some(ledger) => note(&mut lagging, ledger),
                None => return,
            },
            () = tokio::time::sleep(next_look), if !lagging.is_empty() => {}
            _ = stop.wait_for(|stop| *stop) => return,
        }
        while let Ok(ledger) = stable.try_recv() {
            note(&mut lagging, ledger);
        }
        tokio::select! {
            more = pass(&shared, &mut lagging) => next_look = if more { Duration::ZERO } else { STEP_IN_AFTER / 4 },
            _ = stop.wait_for(|stop| *stop) => return,
        }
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

/// Looks at every ledger that lags, several at a time. True if there is more to do at once.
async fn pass(shared: &Shared, lagging: &mut BTreeMap<LedgerId, Lagging>) -> bool {
    let looks = std::mem::take(lagging).into_iter().map(|(ledger, known)| look(shared, ledger, known));
    // One that is slow must not keep the others waiting, least of all the system ledger.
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

/// When a ledger is to be looked at again.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Next {
    AtOnce,
    Later,
    /// The global ledger has all of it.
    Nothing,
}

async fn look(shared: &Shared, ledger: LedgerId, mut known: Lagging) -> (LedgerId, Lagging, Next) {
    let next = bring_up_to_date(shared, ledger, &mut known).await;
    (ledger, known, next)
}

async fn bring_up_to_date(shared: &Shared, ledger: LedgerId, known: &mut Lagging) -> Next {
    let progress = *known.replica.progress().borrow();
    let copied = shared.global.height(ledger);
    if copied > known.copied {
        (known.copied, known.since) = (copied, Instant::now());
    }
    let (mut next, mut is_whole, mut knows_members) = (Next::Later, true, true);
    if shared.global.visibility(ledger) == Visibility::Parties {
        match complete(shared, &known.replica, copied).await {
            Ok(true) => next = Next::AtOnce,
            Ok(false) => {}
            Err(reason) => tracing::warn!(%ledger, %reason, "blocks cannot be kept for audits and receipts yet"),
        }
        is_whole = shared.global.whole_height(ledger) >= progress.stable;
        let members = shared.global.membership_of(ledger).map(|members| members.epoch);
        knows_members = members >= Some(known.replica.membership().epoch);
    }
    // Learners know of a certificate when members do, who are enough to copy.
    let is_copied = progress.learner || copied >= progress.stable && knows_members;
    let is_over = shared.replica(ledger).is_none() && known.since.elapsed() > AFTER_DELETION;
    if is_over || is_copied && is_whole {
        return Next::Nothing;
    }
    if is_copied {
        return next;
    }
    #[cfg(feature = "misbehave")]
    crate::misbehave::offer_forged(shared, || build(&known.replica.reader, copied).ok()?).await;
    let stands_still = known.since.elapsed() >= STEP_IN_AFTER;
    if !progress.primary && !stands_still {
        return next;
    }
    let from = if stands_still { copied } else { copied.max(known.told) };
    match copy(shared, &known.replica, from).await {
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

/// Copies certified ranges until the newest certificate, or for a while; returns the last copied height, and whether there may be
/// more.
async fn copy(shared: &Shared, replica: &ReplicaHandle, copied: Height) -> Result<(Height, bool), String> {
    let (mut copied, since) = (copied, Instant::now());
    while since.elapsed() < TURN {
        let (global, reader) = (shared.global.clone(), replica.reader.clone());
        let built = tokio::task::spawn_blocking(move || next_command(&global, &reader, copied)).await;
        let Some((command, last)) = built.map_err(|error| error.to_string())?? else { return Ok((copied, false)) };
        let answer = shared.write_global(command.to_bytes(), WRITE_TIMEOUT).await.map_err(|error| error.to_string())?;
        match Answer::from_bytes(&answer).map_err(|error| error.to_string())? {
            Answer::Anchored(height) if height > copied => copied = height,
            Answer::Anchored(height) => return Ok((height, false)),
            Answer::Rejected(rejected) => return Err(format!("blocks {} to {last}: {rejected}", copied + 1)),
        }
        metrics::counter!("waybill_anchored_commands_total").increment(1);
    }
    Ok((copied, true))
}

/// What is to be copied next, and up to where.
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

/// Brings our copy of the global ledger some of the blocks whose headers it has. True if there are more.
async fn complete(shared: &Shared, replica: &ReplicaHandle, copied: Height) -> Result<bool, String> {
    let (global, reader) = (shared.global.clone(), replica.reader.clone());
    let completed = tokio::task::spawn_blocking(move || {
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

/// The next range: as many blocks as one command carries, through the certificate that covers them.
fn build(reader: &Reader, copied: Height) -> Result<Option<Anchor>, String> {
    let text = |error: waybill_ledger::partition::ReadError| error.to_string();
    let Some(newest) = reader.latest_certificate() else { return Ok(None) };
    let newest = newest.checkpoint.height;
    if newest <= copied {
        return Ok(None);
    }
    // A command's blocks are of one epoch: its certificate speaks for no other.
    let newest = newest.min(reader.terms().end_of(copied + 1).unwrap_or(Height::MAX));
    let mut blocks = reader.blocks(copied + 1, newest, ANCHOR_BYTES).map_err(text)?;
    let Some(fits) = blocks.last().map(|block| block.header.height) else { return Ok(None) };
    let Some(certificate) = reader.certificate_covering(fits).map_err(text)? else { return Ok(None) };
    let end = certificate.checkpoint.height;
    if end > fits {
        blocks.extend(reader.blocks(fits + 1, end, COMMAND_BYTES_MAX).map_err(text)?);
    }
    if blocks.last().map(|block| block.header.height) != Some(end) {
        return Err(format!("the blocks through height {end} are more than one command carries"));
    }
    Ok(Some(Anchor { ledger: reader.ledger(), blocks, certificate: certificate.as_ref().clone() }))
}
