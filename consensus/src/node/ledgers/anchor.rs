//! The *anchor* task shares with the core the blocks that the [feed](super::feed) has put into our copy of the global
//! ledger.
//!
//! It sends whole certified ranges through Raft, and our copy records how far each ledger has been shared. Normally the
//! primary's node shares a ledger, and other replicas' nodes step in if nothing has been shared for a while. Sharing
//! twice is harmless, because the global ledger skips the blocks that it already has.
//!
//! A member is not in the Raft group. It shares only the ledgers that it sequences without the core, and trusts the
//! core's answer on how far they have been shared.
//!
//! For a parties-only topic, only headers and the votes that ended epochs are shared. For a private topic, nothing is
//! shared until it is published.

use super::feed::next_range;
use super::replicas::Replicas;
use super::sharing::{Sharing, has_room};
use crate::node::network::roster::Network;
use crate::replica::ReplicaHandle;
use futures_util::stream::{self, StreamExt};
use std::collections::BTreeMap;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, mpsc};
use tokio::time::Instant;
use waybill_ledger::global::{Answer, Command, GlobalLedger, Reason, Rejected};
use waybill_ledger::partition::Reader;
use waybill_ledger::state_machine::Visibility;
use waybill_storage::hint::Hint;
use waybill_tasks::spawn_blocking;
use waybill_types::{Height, LedgerId};

/// If nothing has been shared for this long, nodes other than the primary's step in.
const STEP_IN_AFTER: Duration = Duration::from_secs(2);
/// How often the task checks the ledgers that are not fully shared yet.
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// How long we keep trying to share the last blocks of a deleted topic.
const AFTER_DELETION: Duration = Duration::from_secs(30);
/// How many ledgers are handled concurrently. Each may hold one command's worth of blocks in memory.
const LOOKS_AT_A_TIME: usize = 32;
/// How long one ledger is shared before the others get their turn.
const TURN: Duration = Duration::from_millis(500);

/// A ledger with certified blocks that other nodes may lack.
struct Lagging {
    /// The ledger's replica, which may outlive its topic.
    replica: ReplicaHandle,
    /// The shared height when we last checked.
    shared: Height,
    /// When that height last advanced.
    since: Instant,
    /// The height up to which the Raft leader says that we have shared the ledger. The leader may be lying.
    told: Height,
}

/// When to check a ledger again.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Next {
    AtOnce,
    Later,
    /// The ledger needs no further check.
    Nothing,
}

pub(crate) struct Anchoring {
    network: Arc<Network>,
    global: Arc<GlobalLedger>,
    sharing: Sharing,
    replicas: Arc<Replicas>,
    /// The ledgers that the feed has looked at.
    fed: Mutex<mpsc::UnboundedReceiver<LedgerId>>,
}

impl Anchoring {
    pub(crate) fn new(
        network: Arc<Network>,
        sharing: Sharing,
        replicas: Arc<Replicas>,
        fed: mpsc::UnboundedReceiver<LedgerId>,
    ) -> Arc<Self> {
        Arc::new(Anchoring { global: network.global().clone(), network, sharing, replicas, fed: Mutex::new(fed) })
    }

    pub(crate) async fn run(self: Arc<Self>) {
        let mut fed = self.fed.lock().await;
        let mut changes = self.network.changes();
        let mut lagging: BTreeMap<LedgerId, Lagging> = BTreeMap::new();
        // Start with all ledgers, because a restart after a panic has lost the record of which ones were lagging.
        self.replicas.all().iter().for_each(|replica| self.note(&mut lagging, replica.ledger));
        let mut system = self.global.system();
        let mut next_look = LOOK_EVERY;
        loop {
            tokio::select! {
                ledger = fed.recv() => match ledger {
                    Some(ledger) => self.note(&mut lagging, ledger),
                    None => return,
                },
                Ok(()) = changes.changed() => {
                    let before = std::mem::replace(&mut system, self.global.system());
                    let published = before.topics_at_home().filter(|topic| !system.is_at_home(topic.id));
                    let published = published.map(|topic| system.topic(topic.id).unwrap_or(topic));
                    published.flat_map(|topic| topic.ledgers()).for_each(|ledger| self.note(&mut lagging, ledger));
                }
                () = tokio::time::sleep(next_look), if !lagging.is_empty() => {}
            }
            while let Ok(ledger) = fed.try_recv() {
                self.note(&mut lagging, ledger);
            }
            // Skip the pass while sharing is impossible, since the other nodes may be away for days.
            if !self.sharing.is_open() && !self.network.is_member() {
                next_look = LOOK_EVERY;
                continue;
            }
            next_look = if self.pass(&mut lagging).await { Duration::ZERO } else { LOOK_EVERY };
        }
    }

    fn note(&self, lagging: &mut BTreeMap<LedgerId, Lagging>, ledger: LedgerId) {
        if let Some(replica) = self.replicas.get(ledger).filter(|_| !self.global.system().is_at_home(ledger.topic)) {
            let shared = self.global.shared_height(ledger);
            lagging.entry(ledger).or_insert_with(|| Lagging { replica, shared, since: Instant::now(), told: shared });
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
        if self.network.is_member() && (!progress.member || self.has_replica_in_core(&known.replica)) {
            let global = self.global.clone();
            let noted = spawn_blocking("anchor", move || global.note_shared(ledger, Height::MAX)).await;
            return if matches!(noted, Ok(Ok(()))) { Next::Nothing } else { Next::Later };
        }
        let shared = self.global.shared_height(ledger);
        if shared > known.shared {
            known.shared = shared;
            known.since = Instant::now();
        }
        let is_over = !self.replicas.contains(ledger) && known.since.elapsed() > AFTER_DELETION;
        // Learners leave sharing to the members, which see each certificate no later than they do.
        let is_shared = progress.stable <= shared
            && self.global.has_unshared(ledger).or_log("the ledger is looked at again") == Some(false);
        if is_over || progress.learner || is_shared {
            return Next::Nothing;
        }
        #[cfg(feature = "misbehave")]
        crate::misbehave::offer_forged(self.sharing.group(), || {
            next_command(&self.global, &known.replica.reader, shared).ok()?
        })
        .await;
        let stands_still = known.since.elapsed() >= known.replica.busy_partitions.stretch(STEP_IN_AFTER);
        let is_refused = self.network.is_member() && !has_room(&self.global.system(), ledger);
        if !progress.primary && !stands_still || !self.sharing.is_open() || is_refused {
            return Next::Later;
        }
        if stands_still && let Err(reason) = self.adopt_unshared_cut(&known.replica).await {
            tracing::debug!(%ledger, %reason, "a ledger cannot be continued from its cut yet");
            return Next::Later;
        }
        let from = if stands_still { shared } else { shared.max(known.told) };
        match self.share(&known.replica, from).await {
            Ok((height, more)) => {
                known.told = height;
                if stands_still {
                    known.since = Instant::now();
                }
                if more { Next::AtOnce } else { Next::Later }
            }
            Err(reason) => {
                tracing::debug!(%ledger, %reason, "blocks could not be shared through the global ledger yet");
                Next::Later
            }
        }
    }

    /// Feeds a restored replica's cut into the global ledger if the blocks before it will never arrive. Such a replica
    /// normally waits for Raft to bring the earlier blocks. If no other organisation sequences the ledger and Raft does
    /// not have them, nobody can supply them.
    async fn adopt_unshared_cut(&self, replica: &ReplicaHandle) -> Result<(), Box<dyn Error + Send + Sync>> {
        let global = self.global.clone();
        let ledger = replica.ledger;
        let is_missing = replica.reader.skipped_height() > global.whole_height(ledger);
        if !is_missing || self.network.is_member() || !replica.membership().is_only_of(self.network.org()) {
            return Ok(());
        }
        self.sharing.catch_up().await?;
        let cut = replica.reader.cut()?.ok_or("the replica's cut is missing")?;
        Ok(spawn_blocking("anchor", move || global.feed_cut(ledger, cut)).await??)
    }

    fn has_replica_in_core(&self, replica: &ReplicaHandle) -> bool {
        let roster = self.network.roster();
        replica.ledger == LedgerId::SYSTEM || replica.membership().members.iter().any(|it| roster.is_core(&it.org))
    }

    /// Shares certified ranges up to the newest certificate, or until the turn is over. Returns the last shared height,
    /// and whether there may be more.
    async fn share(
        &self,
        replica: &ReplicaHandle,
        mut shared: Height,
    ) -> Result<(Height, bool), Box<dyn Error + Send + Sync>> {
        let since = Instant::now();
        while since.elapsed() < TURN {
            let global = self.global.clone();
            let reader = replica.reader.clone();
            let Some(command) = spawn_blocking("anchor", move || next_command(&global, &reader, shared)).await?? else {
                return Ok((shared, false));
            };
            let answer = self.sharing.write(&command).await?;
            let is_member = self.network.is_member();
            if let Answer::Anchored(height) = answer
                && is_member
            {
                let global = self.global.clone();
                spawn_blocking("anchor", move || global.note_taken(command, height)).await??;
            }
            match answer {
                // A member may be wrong about what the core has.
                Answer::Rejected(Rejected { reason: Reason::Gap, height, .. }) if is_member && height != shared => {
                    shared = height;
                }
                Answer::Anchored(height) if height > shared => shared = height,
                Answer::Anchored(height) => return Ok((height, false)),
                Answer::Rejected(rejected) => return Err(format!("the blocks after {shared}: {rejected}").into()),
            }
            metrics::counter!("waybill_anchored_commands_total").increment(1);
        }
        Ok((shared, true))
    }
}

/// Builds the command that shares the blocks after `shared`. Blocks that the feed has not copied, as under rules before
/// 0.3, come from the replica.
fn next_command(
    global: &GlobalLedger,
    reader: &Reader,
    shared: Height,
) -> Result<Option<Command>, Box<dyn Error + Send + Sync>> {
    let ledger = reader.ledger();
    if global.whole_height(ledger) > shared || global.visibility(ledger) != Visibility::Network {
        return Ok(global.next_command(ledger, shared)?);
    }
    let newest = reader.latest_certificate().map(|certificate| certificate.checkpoint.height);
    newest
        .filter(|newest| *newest > shared)
        .map(|newest| next_range(reader, shared, newest).map(Command::Anchor))
        .transpose()
}
