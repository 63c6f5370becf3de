//! Keeps the organisation's own copy of its decisions on the system ledger, and publishes again those that a takeover
//! has left out.
//!
//! [`Decisions`] says what is kept, and [`Ledgers::system`] already shows what was lost. This module does the writing.
//!
//! | module | job |
//! |---|---|
//! | this one | notes our entries, on the organisation ledger or at this node |
//! | `repeating` | submits the lost decisions again, and says why the others wait |
//! | `staleness` | finds out whether this node lacks decisions that our other nodes have |

mod repeating;
mod staleness;

pub(super) use repeating::{await_published, waits_for_topic};
pub use repeating::{needs_confirmation, repeat_lost};
pub use staleness::knows_own_decisions;

use super::write;
use crate::ledgers::Ledgers;
use crate::log_limiter::LogLimiter;
use repeating::Refusals;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use waybill_consensus::node::Node;
use waybill_ledger::global::DecisionSearch;
use waybill_ledger::state_machine::decisions::{DecisionStep, Decisions, EpochMark, Lost};
use waybill_ledger::state_machine::home::HomeStep;
use waybill_tasks::blocking;
use waybill_types::entry::SystemChange;
use waybill_types::{Height, LedgerId, NodeId, OrgId};

/// The pause in which entries accumulate, so that one command notes several.
const PAUSE: Duration = Duration::from_millis(100);
/// How long our other nodes leave a round to the node that looks after the system ledger.
const STEP_IN_AFTER: Duration = Duration::from_secs(1);
/// How often to try again while a decision is lost or not noted.
const RETRY_EVERY: Duration = Duration::from_secs(2);

/// A message for the operator: the organisation ledger or this node's archive has failed.
pub type Failure = Box<dyn std::error::Error + Send + Sync>;

/// Where decisions are kept.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Store {
    /// On the organisation ledger, which needs rules 0.5.
    Home,
    /// In this node's archive, from a takeover under earlier rules until nothing of it is left to do. While they are
    /// there, the node goes by them.
    Local,
}

/// The decisions as they will be once this node has left a branch of the system ledger.
#[derive(Clone, Debug)]
pub struct AfterBranch {
    decisions: Decisions,
    lineage: Vec<EpochMark>,
    /// What the node will go by, and publish again.
    pub lost: Lost,
    /// Whether lost topics and partitions can be published again, which needs rules 0.5.
    pub can_repeat_topics: bool,
}

/// Notes our entries and repeats the lost ones, until the node stops. After each round, `report` gets a line for each
/// lost change that waits.
pub async fn run(ledgers: Ledgers, report: impl Fn(Vec<String>)) {
    let node = &ledgers.consensus;
    let mut changes = node.system_changed();
    let mut searches = [(Store::Home, DecisionSearch::default()), (Store::Local, DecisionSearch::default())];
    let mut refusals = Refusals::default();
    let failures = LogLimiter::default();
    loop {
        sleep(if node.looks_after(LedgerId::SYSTEM) { PAUSE } else { STEP_IN_AFTER }).await;
        changes.borrow_and_update();
        let round = async {
            // An entry that is not noted yet may replace a lost decision, so nothing is repeated before that.
            for (store, search) in &mut searches {
                note(&ledgers, *store, search).await?;
            }
            let waiting = repeating::round(&ledgers, &mut refusals).await?;
            end_local_store(node).await?;
            Ok::<_, Failure>(waiting)
        };
        let is_done = match round.await {
            Ok(waiting) => {
                report(waiting);
                repeating::is_done(&ledgers.system())
            }
            Err(error) => {
                if let Some(count) = failures.due((), Instant::now()) {
                    tracing::info!(%error, count, "our changes of the system ledger are noted later");
                }
                false
            }
        };
        tokio::select! {
            changed = changes.changed() => if changed.is_err() { return },
            () = sleep(RETRY_EVERY), if !is_done => {}
        }
    }
}

/// Applies a step to the decisions. [`Ledgers::system`] shows it when this returns.
pub async fn decide(ledgers: &Ledgers, step: DecisionStep) -> Result<(), Failure> {
    let node = &ledgers.consensus;
    if is_kept_at_home(node) {
        Store::Home.apply(ledgers, step.clone()).await?;
    }
    let is_needed = !is_kept_at_home(node) && matches!(step, DecisionStep::TakeOver { .. });
    if is_needed || node.global().local_decisions().is_some() {
        Store::Local.apply(ledgers, step).await?;
    }
    Ok(())
}

impl AfterBranch {
    /// Works out what leaving our blocks after `shared` would mean, and changes nothing. This blocks.
    pub fn find(node: &Node, shared: Height) -> Result<Self, Failure> {
        let global = node.global();
        let mut decisions = global.system().decisions().map(|it| Decisions::clone(it)).unwrap_or_default();
        let mut search = DecisionSearch::default();
        while let Some(step) = global.next_decisions(node.org(), &decisions, &mut search)? {
            decisions.apply(step);
        }
        let lineage = EpochMark::leaving(&global.lineage(), shared);
        decisions.apply(DecisionStep::Leave(lineage.clone()));
        let can_repeat_topics = is_kept_at_home(node);
        if !can_repeat_topics {
            let mut topics = decisions.lost(&lineage).changes;
            topics.retain(|lost| matches!(lost.change, SystemChange::RepeatTopic(_)));
            decisions.apply(DecisionStep::GiveUp(topics.into_iter().flat_map(|lost| lost.serials).collect()));
        }
        Ok(AfterBranch { lost: decisions.lost(&lineage), decisions, lineage, can_repeat_topics })
    }

    /// Stores the decisions, so that the node goes by them from now on. This must come before the branch is left.
    pub async fn keep(self, ledgers: &Ledgers) -> Result<(), Failure> {
        let node = &ledgers.consensus;
        if is_kept_at_home(node) {
            note(ledgers, Store::Home, &mut DecisionSearch::default()).await?;
            Store::Home.apply(ledgers, DecisionStep::Leave(self.lineage)).await?;
        }
        if !is_kept_at_home(node) || node.global().local_decisions().is_some() {
            change_local(node, move |_| Some(self.decisions)).await?;
        }
        Ok(())
    }

    /// Like `keep`, for a successor whose backup has the branch. Its organisation ledger is still empty, and gets the
    /// backup's decisions later.
    pub async fn inherit(mut self, node: &Node) -> Result<(), Failure> {
        if is_kept_at_home(node) {
            return Ok(());
        }
        self.decisions.inherit();
        change_local(node, move |_| Some(self.decisions)).await
    }
}

/// Whether all connected nodes of a partner run a release that cannot show what our takeover has left out, and there
/// is such a node.
pub(crate) fn cannot_answer(node: &Node, partner: &OrgId) -> bool {
    let roster = node.roster();
    let mut connected = roster.nodes_of(partner).iter().filter(|entry| node.responds(entry.id)).peekable();
    connected.peek().is_some() && connected.all(|entry| is_of_earlier_release(node, entry.id))
}

/// Whether a node says that it runs release 0.4 or an earlier one.
pub(crate) fn is_of_earlier_release(node: &Node, other: NodeId) -> bool {
    node.links().about(other).is_some_and(|about| !about.rules.keep_decisions())
}

/// Whether the organisation ledger keeps the decisions. Once it does, it goes on even if a takeover brings earlier
/// rules back.
fn is_kept_at_home(node: &Node) -> bool {
    node.global().system().rules().keep_decisions() || !node.organisation().home().decisions().is_empty()
}

/// Notes all our entries that are in this node's copy of the system ledger, if the store is in use.
async fn note(ledgers: &Ledgers, store: Store, search: &mut DecisionSearch) -> Result<(), Failure> {
    while let Some(decisions) = store.decisions(&ledgers.consensus) {
        let node = ledgers.consensus.clone();
        let mut moved = search.clone();
        let found = blocking(move || {
            Ok::<_, Failure>((node.global().next_decisions(node.org(), &decisions, &mut moved)?, moved))
        });
        let (step, moved) = found.await?;
        *search = moved;
        let Some(step) = step else { break };
        store.apply(ledgers, step).await?;
    }
    Ok(())
}

/// Drops the decisions that this node keeps itself, once nothing of them is left to do.
async fn end_local_store(node: &Node) -> Result<(), Failure> {
    let system = node.global().system();
    let is_over = node.global().local_decisions().is_some_and(|decisions| !decisions.awaits_anything());
    if is_over && repeating::is_done(&system) && system.queued().next().is_none() {
        change_local(node, move |now| now.filter(|now| system.decisions().is_none_or(|seen| **seen != *now))).await?;
    }
    Ok(())
}

async fn change_local(
    node: &Node,
    change: impl FnOnce(Option<Decisions>) -> Option<Decisions> + Send + 'static,
) -> Result<(), Failure> {
    let node = node.clone();
    Ok(blocking(move || node.global().change_local_decisions(node.org(), change)).await?)
}

impl Store {
    /// The store that the node goes by.
    fn in_force(node: &Node) -> Store {
        if node.global().local_decisions().is_some() { Store::Local } else { Store::Home }
    }

    /// The decisions in this store, or `None` if it is not in use.
    fn decisions(self, node: &Node) -> Option<Arc<Decisions>> {
        match self {
            Store::Home => is_kept_at_home(node).then(|| node.organisation().home().decisions().clone()),
            Store::Local => node.global().local_decisions(),
        }
    }

    async fn apply(self, ledgers: &Ledgers, step: DecisionStep) -> Result<(), Failure> {
        let node = &ledgers.consensus;
        match self {
            // Without a majority, the write would wait for long and log an error.
            Store::Home if !node.reaches_organisation_majority() => {
                Err("a majority of the organisation's own nodes is not connected".into())
            }
            Store::Home => write(ledgers, HomeStep::Decide(step)).await.map(drop).map_err(message),
            Store::Local => {
                let applied = move |decisions: Option<Decisions>| {
                    let mut decisions = decisions.unwrap_or_default();
                    decisions.apply(step);
                    Some(decisions)
                };
                change_local(node, applied).await
            }
        }
    }
}

fn message(failure: waybill_protocol::error::Failure) -> Failure {
    failure.into_parts().1.into()
}
