//! Finds what depends on a branch of the system ledger.
//!
//! | in the branch | once it is left |
//! |---|---|
//! | we created a topic, or added partitions | they go on, and are published again; before rules 0.5 they become branches |
//! | we changed or deleted a topic, or changed access | that stays in force, and is published again |
//! | a partner created a topic, or added partitions | they become branches from their first block |
//! | a partner deleted a topic | it is back, and its ledgers are executed again |

use std::collections::BTreeMap;
use std::sync::Arc;

use waybill_consensus::node::{Diverged, Node, Rewinds};
use waybill_consensus::replica::ReplicaHandle;
use waybill_ledger::global::CheckedListing;
use waybill_ledger::organisation::{Command, EarlyStart, NoteTopics};
use waybill_ledger::state_machine::{SystemState, Topic};
use waybill_tasks::blocking;
use waybill_types::entry::SystemChange;
use waybill_types::plural::{agreeing, count};
use waybill_types::{LedgerEntry, LedgerId, TopicId};

use super::{Branch, Branches, Failure};
use crate::backup::describe;
use crate::ledgers::Ledgers;
use crate::registry::decisions::AfterBranch;

/// What leaving a branch of the system ledger means, beside the partitions that become branches.
#[derive(Clone)]
pub(super) struct SystemBranch {
    /// At a hidden member, the extract that is to replace its own.
    extract: Option<Arc<CheckedListing>>,
    /// How many entries of ours the extract loses.
    pub own_entries: usize,
    /// The changes of the network among them. Roots have signed those, so they are submitted again as they are.
    network_changes: Vec<LedgerEntry>,
    decisions: AfterBranch,
    /// The names of our partitions that become branches, because the rules do not let us publish them again.
    pub unpublishable: Vec<String>,
    /// The partners' ledgers that keep their blocks, and are executed again.
    pub rewinds: Rewinds,
    /// The partners' topics that the system ledger no longer has.
    vanishing: BTreeMap<TopicId, Arc<Topic>>,
}

impl SystemBranch {
    /// Reads the branch, and appends the partitions that become branches with it. `branches` has the system ledger's
    /// own branch, unless this node has only an extract. This blocks.
    pub fn read(node: &Node, diverged: &Diverged, branches: &mut Vec<Branch>) -> Result<Self, Failure> {
        let Diverged { takeover, shared, extract } = diverged;
        let global = node.global();
        let decisions = AfterBranch::find(node, takeover.certified.min(*shared))?;
        let kept = extract.as_ref().map_or_else(|| global.system_at(*shared), |it| Ok(it.state().clone()))?;
        let after = kept.with_lost_topics(node.org(), &decisions.lost).with_home(&node.organisation().home());

        let is_network_change =
            |entry: &LedgerEntry| matches!(entry, LedgerEntry::System(SystemChange::ChangeNetwork(_)));
        branches.iter_mut().for_each(|branch| branch.repeated.retain(is_network_change));
        let own: Vec<_> = extract.iter().flat_map(|extract| extract.own_left_out()).collect();

        let now = global.system();
        let mut rewinds = Rewinds::new();
        let mut unpublishable = Vec::new();
        let mut vanishing = BTreeMap::new();
        for replica in unknown_to(node, &after) {
            let ledger = replica.ledger;
            if now.owner_of(ledger.topic) == Some(node.org()) && !decisions.can_repeat_topics {
                unpublishable.push(describe(&now, ledger));
            }
            let gone = now.topic(ledger.topic).filter(|it| it.owner != *node.org() && after.topic(it.id).is_none());
            vanishing.extend(gone.map(|topic| (topic.id, topic.clone())));
            // The topic's owner may publish it again, and we must not then vote for other blocks at the same heights.
            let has_voted = replica.progress().borrow().member && !replica.membership().is_of_one_organisation();
            if has_voted && after.topic(ledger.topic).is_none() {
                rewinds.insert(ledger, global.whole_height(ledger));
            }
            branches.push(Branch::after(node, &replica.reader, 0)?);
        }
        // A node keeps nothing of a deleted topic's replicas but their blocks in the global ledger. The cut of a
        // deleted topic is not valid for a living one.
        for ledger in after.topics().filter(|topic| now.is_deleted(topic.id)).flat_map(|topic| topic.ledgers()) {
            let is_cut = global.cut_at(ledger).height > 0;
            rewinds.insert(ledger, if is_cut { 0 } else { global.whole_height(ledger) });
        }
        Ok(SystemBranch {
            extract: extract.clone(),
            own_entries: own.len(),
            network_changes: own.into_iter().filter(|entry| is_network_change(entry)).cloned().collect(),
            decisions,
            unpublishable,
            rewinds,
            vanishing,
        })
    }

    /// Returns a line for the system ledger, and one for each of the partitions that become branches.
    pub fn describe(&self, branches: &[Branch]) -> Vec<String> {
        let kept = self.decisions.lost.changes.len();
        let published = match kept {
            0 => String::new(),
            _ => format!(", and {} {} published again", count(kept, "change"), agreeing(kept, "is", "are")),
        };
        let describe = |branch: &Branch| match branch.reader.ledger() {
            LedgerId::SYSTEM => format!("{branch}{published}"),
            _ => branch.to_string(),
        };
        let extract = self.extract.as_ref().map(|_| {
            format!(
                "the system ledger: later blocks, in which we have signed {}{published}",
                count(self.own_entries, "time")
            )
        });
        extract.into_iter().chain(branches.iter().map(describe)).collect()
    }

    /// Makes our own changes outlast the branch. This must come before anything is rewound.
    pub async fn keep_decisions(&self, branches: &Branches) -> Result<(), Failure> {
        self.decisions.clone().keep(&branches.ledgers).await?;
        let again = self.network_changes.iter().map(|entry| (LedgerId::SYSTEM, entry.clone()));
        branches.change(|state| state.repeated.extend(again)).await
    }

    /// Lets the groups that read a vanishing topic begin at the start of the next one with its name. Their offsets go
    /// with the topic, and its owner may create it again to send the lost records.
    pub async fn keep_groups(&self, ledgers: &Ledgers) -> Result<(), Failure> {
        let organisation = ledgers.organisation();
        for group in organisation.groups() {
            let committed = organisation.committed_all(&group).into_iter().map(|(topic, ..)| topic);
            let read = committed.chain(organisation.positions(&group).into_keys().map(|ledger| ledger.topic));
            let noted = organisation.group_topics(&group);
            let mut early = BTreeMap::new();
            for topic in read.filter_map(|id| self.vanishing.get(&id)) {
                let names = [topic.full_name().to_string(), topic.name.to_string()];
                let names = names.into_iter().chain(noted.committed_as.get(&topic.id).cloned());
                early.extend(names.map(|name| (name, Some(EarlyStart::Waiting))));
            }
            if !early.is_empty() {
                let note = Command::NoteTopics(NoteTopics { group, early, ..NoteTopics::default() });
                let written = ledgers.write_organisation(note).await;
                written.map_err(|_| "our organisation's ledger does not answer: start a majority of our nodes")?;
            }
        }
        Ok(())
    }

    /// Replaces our extract, if this node has one.
    pub async fn adopt_extract(self, node: &Node) -> Result<(), Failure> {
        let Some(extract) = self.extract else { return Ok(()) };
        let global = node.global().clone();
        Ok(blocking(move || global.adopt(&extract)).await?)
    }
}

/// Lets a hidden member's successor follow a takeover that has left out the end of its backup's extract. The restore is
/// the operator's own command, so it needs no further consent.
pub async fn follow_during_restore(node: &Node) -> Result<(), Failure> {
    let diverged = node.diverged().into_iter().find_map(|it| Some((it.extract?, it.takeover.certified.min(it.shared))));
    let Some((extract, shared)) = diverged else { return Ok(()) };
    let global = node.global().clone();
    // The takeover stays listed for a moment after an earlier call has followed it.
    if Arc::ptr_eq(&global.system_on_ledger(), extract.state()) {
        return Ok(());
    }
    let reading = node.clone();
    blocking(move || AfterBranch::find(&reading, shared)).await?.inherit(node).await?;
    Ok(blocking(move || global.adopt(&extract)).await?)
}

/// Returns a branch of a ledger that our own node has sequenced, followed by the branches that depend on it.
///
/// Each partition that was registered in a branch of the system ledger is returned too, as a branch from its first
/// block. The exception is our own partitions that were private before, which are published again.
pub fn with_dependants(node: &Node, branch: Branch) -> Result<Vec<Branch>, Failure> {
    let mut dependants = Vec::new();
    if branch.reader.ledger() == LedgerId::SYSTEM {
        let after = node.global().system_at(branch.shared)?.with_home(&node.organisation().home());
        for replica in unknown_to(node, &after) {
            dependants.push(Branch::after(node, &replica.reader, 0)?);
        }
    }
    Ok([branch].into_iter().chain(dependants).collect())
}

/// Returns our replicas of the partitions that a directory does not have, or has with another first block.
fn unknown_to(node: &Node, system: &SystemState) -> Vec<ReplicaHandle> {
    let is_known = |replica: &ReplicaHandle| {
        replica.ledger == LedgerId::SYSTEM
            || system.is_deleted(replica.ledger.topic)
            || system.cluster(node.network(), replica.ledger) == Some(replica.cluster)
    };
    node.replicas().into_iter().filter(|replica| !is_known(replica)).collect()
}
