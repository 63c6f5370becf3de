//! Notes which ledgers and consumers are stuck, and finds the ledgers that need `waybill recover`.

use std::time::Duration;

use waybill_consensus::node::{Node, Waiter};
use waybill_consensus::replica::ReplicaHandle;
use waybill_ledger::partition::BatchEntry;
use waybill_types::{LedgerId, NodeId};

use super::Quorums;
use super::{Kind, Notices, Problem};
use crate::backup::describe;
use crate::ledgers::Ledgers;

const LOOK_EVERY: Duration = Duration::from_secs(5);

/// A consumer's wait for the next batch that it needs. Unless the wait is [ended](Self::end), the consumer counts as
/// stuck at that batch, even if the fetch is cancelled.
pub struct ConsumerWait<'a> {
    node: &'a Node,
    entry: &'a BatchEntry,
    has_ended: bool,
}

impl<'a> ConsumerWait<'a> {
    /// Begins a wait. Call it before the batch is read.
    pub fn begin(ledgers: &'a Ledgers, entry: &'a BatchEntry) -> Self {
        ConsumerWait { node: &ledgers.consensus, entry, has_ended: false }
    }

    /// Ends the wait, because the consumer has the batch or may skip it.
    pub fn end(mut self) {
        self.has_ended = true;
    }
}

impl Drop for ConsumerWait<'_> {
    fn drop(&mut self) {
        let BatchEntry { ledger, base_offset, sender, .. } = self.entry;
        let node = self.node;
        let offset = base_offset.unsigned_abs();
        if self.has_ended {
            return node.waits().pass(*ledger, Waiter::Consumer, offset..=offset);
        }
        let cause = if sender == node.org() {
            "this node cannot read it: see `waybill payload lost`".to_owned()
        } else if node.roster().nodes_of(sender).iter().any(|theirs| node.responds(theirs.id)) {
            format!("{sender} is connected and does not deliver it: the log says why")
        } else {
            let place = if node.is_member() { " in the core" } else { "" };
            format!(
                "{sender} is not connected. If it is gone for good, `waybill remove {sender}`{place} lets consumers pass"
            )
        };
        node.waits().note(
            *ledger,
            Waiter::Consumer,
            offset,
            format!("consumers wait for the batch of {sender} at offset {offset}: {cause}"),
        );
    }
}

pub(super) async fn run(node: &Node, quorums: &Quorums, notices: &Notices) {
    loop {
        waybill_tasks::tick(LOOK_EVERY).await;
        let system = node.global().system();
        let roster = node.roster();
        let online = quorums.online();
        let mut damaged = Vec::new();
        let mut quorumless = Vec::new();
        for replica in node.replicas() {
            node.waits().set(replica.ledger, Waiter::Ledger, ledger_wait(&replica, &online));
            let replicas = replica.reader.membership();
            if replicas.is_only_of(node.org()) && !system.is_frozen(replica.ledger.topic) {
                if replica.lost_blocks().is_some() {
                    damaged.extend((replicas.size() == 1).then_some(replica.ledger));
                } else if roster.has_lost(&replica.membership()) && roster.member(node.id()).is_some() {
                    quorumless.push(replica.ledger);
                }
            }
        }
        // A clock that is behind makes every ledger look ahead.
        let ahead = if node.time().certain_ms().is_some() { node.ledgers_ahead() } else { Vec::new() };
        let named = |ledgers: Vec<LedgerId>| {
            (!ledgers.is_empty()).then(|| Vec::from_iter(ledgers.into_iter().map(|ledger| describe(&system, ledger))))
        };
        notices.set(Kind::BlocksLost, named(damaged).map(Problem::blocks_lost));
        notices.set(Kind::NeedsTakeover, named(quorumless).map(Problem::needs_takeover));
        notices.set(Kind::LedgerTime, named(ahead).map(Problem::ledger_time));
    }
}

/// Returns the position at which a ledger waits, and for what. A ledger that has stopped or lacks a quorum gives
/// `None`, since other warnings report that.
fn ledger_wait(replica: &ReplicaHandle, online: &[NodeId]) -> Option<(u64, String)> {
    let progress = *replica.progress().borrow();
    let (position, what) = match replica.oldest_unanswered() {
        _ if progress.halted
            || !progress.takes_part()
            || replica.lost_blocks().is_some() && replica.membership().size() == 1 =>
        {
            return None;
        }
        Some(number) => (number, "sequence an entry of ours"),
        None if progress.behind || progress.executed == 0 => (progress.executed, "supply its next blocks"),
        None => return None,
    };
    let replicas = replica.membership();
    let names = Vec::from_iter(replicas.members.iter().map(|member| format!("node {} of {}", member.node, member.org)));
    let reason = format!("it stands at block {}, and waits for {} to {what}", progress.executed, names.join(", "));
    replicas.has_quorum(|member| online.contains(&member.node)).then_some((position, reason))
}
