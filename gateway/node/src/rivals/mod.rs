//! Deals with *rivals*: successors that continue the system ledger without knowing of each other.
//!
//! Two restores from separate copies of a backup and a root sign different changes of the network under one number. A
//! node that has one of them refuses the other's node, so each partner stays with the successor that it has followed
//! first.
//!
//! ```text
//! two nodes compare their lineages -> each notes the rival, raises an alert, and tells its peers
//!     -> the root dismisses the rival on the ledger that is to stay -> the rival stops
//!     -> its partners link to the chosen node, and find that their ledgers have diverged
//! ```
//! From there on a partner leaves ordinary [branches](crate::branches), so one with entries of its own waits for its
//! operator. Only the root's signatures count here, so a lineage may come from anybody.

mod lineage;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::{Mutex, Notify};
use waybill_consensus::node::{Node, SmallFile, Superseded};
use waybill_ledger::findings::{Check, Finding, Subject};
use waybill_ledger::global::StoreError;
use waybill_ledger::roster::Roster;
use waybill_links::{CallError, Service};
use waybill_storage::hint::Hint;
use waybill_tasks::{Tasks, blocking};
use waybill_types::{Codec, LedgerId, NetworkChange, NodeEntry, NodeId, codec_struct};

use crate::backup::takeovers_since;
use crate::health::{Kind, Notices, Problem};
use crate::ledgers::Ledgers;
use crate::registry;
pub use lineage::{ChoiceError, Lineage, Standing};

/// The size limit of an encoded lineage, which is enough for several hundred changes.
pub const LINEAGE_BYTES_MAX: u32 = 1 << 20;
/// The file in the data directory with the rivals that are noted.
const FILE: &str = "rivals";
/// How many rivals are noted at a time.
const RIVALS_MAX: usize = 8;
const LOOK_EVERY: Duration = Duration::from_secs(2);
const CALL_TIMEOUT: Duration = Duration::from_secs(3);

/// The rivals that a node knows of.
pub struct Rivals {
    ledgers: Ledgers,
    notices: Notices,
    file: SmallFile,
    noted: Mutex<Vec<Rival>>,
    has_news: Notify,
    /// Our lineage, with the roster that was in force when it was read.
    ours: parking_lot::Mutex<Option<(Arc<Roster>, Arc<Lineage>)>>,
}

#[derive(Clone, PartialEq, Eq)]
struct Rival {
    /// The rival's lineage, which has been verified.
    changes: Vec<NetworkChange>,
    /// Whether the root has chosen it. This is stored, because a partner that has left its branch no longer has the
    /// lineage that was dropped, and must still not go back to that.
    is_chosen: bool,
}
codec_struct!(Rival { changes, is_chosen });

/// Whether a stopped node has noted a rival between which and its own lineage the root has yet to choose. A
/// damaged note is logged and ignored, since the node hears of its rivals again when it runs.
pub fn is_contested_in(data_dir: &Path) -> bool {
    let noted: Option<Vec<Rival>> = SmallFile::new(data_dir.join(FILE)).load();
    noted.iter().flatten().any(|rival| !rival.is_chosen)
}

impl Rivals {
    /// Loads the rivals that are noted in a data directory, and starts acting on them.
    pub fn start(ledgers: Ledgers, data_dir: &Path, notices: Notices, tasks: &Tasks) -> Arc<Self> {
        let file = SmallFile::new(data_dir.join(FILE));
        let noted = Mutex::new(file.load().unwrap_or_default());
        let rivals = Arc::new(Rivals { ledgers, notices, file, noted, has_news: Notify::new(), ours: <_>::default() });
        let hearing = rivals.clone();
        rivals.node().services().register(Service::Rivals, move |_, request| {
            let rivals = hearing.clone();
            async move {
                let request = Some(request).filter(|request| request.len() <= LINEAGE_BYTES_MAX as usize)?;
                let changes = Vec::<NetworkChange>::from_bytes(&request).ok()?;
                rivals.hear(&changes).await.or_log("a peer's news of a second successor is refused")?;
                Some(true.to_bytes())
            }
        });
        tasks.restarting("rivals", rivals.clone(), Rivals::run);
        rivals
    }

    /// The node whose rivals these are.
    pub fn node(&self) -> &Node {
        &self.ledgers.consensus
    }

    /// The lineage of the organisation that sequences the system ledger alone, as our ledger has it. Returns `None` if
    /// several organisations sequence it, since no single root can re-create it then.
    pub async fn ours(&self) -> Result<Option<Arc<Lineage>>, StoreError> {
        let replicas = self.node().system_replicas();
        let Some(first) = replicas.members.first().filter(|_| replicas.is_of_one_organisation()) else {
            return Ok(None);
        };
        let roster = self.ledgers.system().roster().clone();
        let known = self.ours.lock().clone();
        if let Some((_, ours)) = known.filter(|(then, ours)| Arc::ptr_eq(then, &roster) && ours.org == first.org) {
            return Ok(Some(ours));
        }
        let global = self.node().global().clone();
        let changes = blocking(move || global.network_changes()).await?;
        let ours = Arc::new(Lineage::of(&first.org, self.node().global().genesis(), &changes));
        *self.ours.lock() = Some((roster, ours.clone()));
        Ok(Some(ours))
    }

    /// The lineages between which and ours the root has yet to choose.
    pub async fn contested(&self) -> Result<Vec<Lineage>, StoreError> {
        let Some(ours) = self.ours().await? else { return Ok(Vec::new()) };
        let mut rivals: Vec<_> = self.noted.lock().await.iter().map(|it| ours.with(it.changes.clone())).collect();
        rivals.retain(|rival| ours.standing_to(rival) == Standing::Contested);
        Ok(rivals)
    }

    /// Takes in the lineage that another node's ledger has. Returns ours if the two contradict each other.
    pub async fn hear(&self, changes: &[NetworkChange]) -> Result<Option<Arc<Lineage>>, StoreError> {
        let Some(ours) = self.ours().await? else { return Ok(None) };
        let theirs = ours.verify_other(self.ledgers.system().roster(), changes);
        let standing = ours.standing_to(&theirs);
        let mut noted = self.noted.lock().await;
        let is_known = noted.iter().any(|rival| ours.with(rival.changes.clone()).extends(&theirs));
        if !is_known && matches!(standing, Standing::Contested | Standing::Dropped) {
            noted.retain(|rival| !theirs.extends(&ours.with(rival.changes.clone())));
            let is_chosen = standing == Standing::Dropped;
            noted.insert(0, Rival { changes: theirs.changes, is_chosen });
            noted.truncate(RIVALS_MAX);
            self.has_news.notify_one();
        }
        Ok((standing != Standing::Agrees).then_some(ours))
    }

    /// Removes a rival's lineage from a list of changes, unless the root has chosen it. Such a lineage may have changes
    /// whose numbers happen to follow ours.
    pub async fn without_rivals(&self, mut changes: Vec<NetworkChange>) -> Result<Vec<NetworkChange>, StoreError> {
        let Some(ours) = self.ours().await? else { return Ok(changes) };
        let theirs = Lineage::of(&ours.org, self.node().global().genesis(), &changes);
        if ours.standing_to(&theirs) == Standing::Dropped {
            self.hear(&changes).await?;
        }
        let noted = self.noted.lock().await;
        let chosen = noted.iter().filter(|rival| rival.is_chosen).map(|rival| ours.with(rival.changes.clone()));
        let mut standings = chosen.chain([Lineage::clone(&ours)]).map(|lineage| lineage.standing_to(&theirs));
        if standings.any(|standing| matches!(standing, Standing::Contested | Standing::Chosen)) {
            changes.retain(|change| change.part.org.id != ours.org);
        }
        Ok(changes)
    }

    /// The nodes with which it is worth comparing lineages now, although we have no link to them.
    pub async fn suspects(&self, ours: &Lineage) -> Vec<NodeEntry> {
        let node = self.node();
        let noted = self.noted.lock().await;
        let of_rivals = noted.iter().filter_map(|rival| rival.changes.last()).flat_map(|last| &last.part.nodes);
        if ours.org == *node.org() {
            let roster = node.roster();
            let refusing = roster.members().iter().filter(|member| node.links().refuses_us(member.node));
            of_rivals.chain(refusing.filter_map(|member| roster.node(member.node))).cloned().collect()
        } else if registry::reaches_system(&self.ledgers) {
            // The successor that we follow keeps in touch with its rivals, and tells us.
            Vec::new()
        } else {
            // A rival may have taken the address of the successor that we follow.
            of_rivals.chain(ours.nodes()).cloned().collect()
        }
    }

    /// Our organisation's nodes from which the system ledger was last taken over. Another restore from their backup
    /// gets their addresses.
    pub async fn predecessors(&self, ours: &Lineage) -> Vec<NodeEntry> {
        let replica = self.node().replica(LedgerId::SYSTEM).filter(|_| ours.org == *self.node().org());
        let Some(reader) = replica.map(|replica| replica.reader.clone()) else { return Vec::new() };
        let terms = reader.terms();
        let takeovers = blocking(move || takeovers_since(&reader, 0)).await;
        let takeovers = takeovers.or_log("a second successor is looked for later").unwrap_or_default();
        let last = takeovers.iter().rfind(|takeover| takeover.set_back_to_ms.is_none());
        let lost = last.and_then(|takeover| terms.of(takeover.epoch.checked_sub(1)?));
        let members = lost.iter().flat_map(|term| &term.membership.members);
        members.filter_map(|member| ours.entry_of(member.node)).cloned().collect()
    }

    async fn run(self: Arc<Self>) {
        let rivals = self.clone();
        let _watch = self.node().findings().watch(&[Check::TwoSuccessors], move |_| {
            rivals.noted.try_lock().is_ok_and(|noted| noted.iter().all(|rival| rival.is_chosen))
        });
        let mut stored = None::<Vec<Rival>>;
        let mut told = BTreeSet::new();
        loop {
            if stored.as_ref().is_none_or(Vec::is_empty) && self.noted.lock().await.is_empty() {
                self.has_news.notified().await;
            }
            if let Some(ours) = self.ours().await.or_log("a second successor is dealt with later") {
                let noted = self.review(ours.as_deref()).await;
                if stored.as_ref() != Some(&noted) {
                    told.clear();
                    self.report(ours.as_deref(), &noted);
                    if self.file.store(&noted).await.or_log("a second successor is noted later").is_some() {
                        stored = Some(noted.clone());
                    }
                }
                if let Some(ours) = ours.filter(|_| !noted.is_empty()) {
                    // Tell the peers first, because following a choice closes our links.
                    self.tell_peers(&ours, &noted, &mut told).await;
                    for rival in noted.into_iter().filter(|rival| rival.is_chosen) {
                        self.follow(&ours, &ours.with(rival.changes));
                    }
                }
            }
            tokio::select! {
                () = waybill_tasks::tick(LOOK_EVERY) => {}
                () = self.has_news.notified() => {}
            }
        }
    }

    /// Forgets the rivals that the root has dropped or that our ledger has caught up with, and returns the others.
    async fn review(&self, ours: Option<&Lineage>) -> Vec<Rival> {
        let mut noted = self.noted.lock().await;
        noted.retain_mut(|rival| {
            let Some(ours) = ours else { return false };
            let theirs = ours.with(rival.changes.clone());
            match ours.standing_to(&theirs) {
                Standing::Agrees if ours.extends(&theirs) => {
                    self.node().forget_adopted_roster();
                    false
                }
                Standing::Agrees => rival.is_chosen,
                Standing::Chosen => false,
                standing => {
                    rival.is_chosen = standing == Standing::Dropped;
                    true
                }
            }
        });
        noted.clone()
    }

    fn report(&self, ours: Option<&Lineage>, noted: &[Rival]) {
        let contested: Vec<_> = noted.iter().filter(|rival| !rival.is_chosen).collect();
        let Some(ours) = ours.filter(|_| !contested.is_empty()) else {
            return self.notices.set(Kind::TwoSuccessors, None);
        };
        let others: Vec<_> = contested.iter().map(|rival| ours.with(rival.changes.clone()).name()).collect();
        let others = others.join(" and ");
        let problem = Problem::two_successors(&ours.org, ours.org == *self.node().org(), &ours.name(), &others);
        self.notices.set(Kind::TwoSuccessors, Some(problem));
        let finding = Finding::failed(Check::TwoSuccessors, Subject::Topic).on(LedgerId::SYSTEM).with("of", &ours.org);
        self.node().findings().raise(finding.with("followed here", ours.name()).with("not followed", others));
    }

    /// A successor tells all its peers, and a partner tells the successor that it follows.
    async fn tell_peers(&self, ours: &Lineage, noted: &[Rival], told: &mut BTreeSet<NodeId>) {
        let node = self.node();
        let roster = node.roster();
        let mut untold = node.connected();
        told.retain(|peer| untold.contains(peer));
        untold
            .retain(|peer| !told.contains(peer) && [Some(node.org()), roster.owner(*peer)].contains(&Some(&ours.org)));
        let tell = |peer: NodeId| async move {
            for rival in noted {
                match node.call(peer, Service::Rivals, rival.changes.to_bytes(), CALL_TIMEOUT).await {
                    // Releases before 0.5 refuse the call.
                    Ok(_) | Err(CallError::Refused) => {}
                    Err(CallError::NoAnswer | CallError::NoLink) => return None,
                }
            }
            Some(peer)
        };
        told.extend(join_all(untold.into_iter().map(tell)).await.into_iter().flatten());
    }

    /// Stops a successor that the root has dropped, and links a partner to the one that it has chosen.
    fn follow(&self, ours: &Lineage, chosen: &Lineage) {
        let node = self.node();
        let roster = node.roster();
        if ours.org == *node.org() {
            if chosen.nodes().iter().all(|entry| entry.id != node.id()) {
                node.supersede(Superseded::Dismissed);
            }
            return;
        }
        // The numbers of these changes need not fit our roster, so they are applied unchecked. That gives a root that
        // is the whole core no new power, since it approves all changes anyway.
        let mut next = Roster::clone(&roster);
        chosen.changes[ours.shared_with(chosen)..].iter().for_each(|change| next.apply(change));
        if roster.core().eq([&ours.org]) && roster.lacks_changes_of(&ours.org, &next) {
            tracing::warn!("the root of {} has chosen {}, which may connect now", ours.org, chosen.name());
            node.adopt_roster(next);
        }
    }
}
