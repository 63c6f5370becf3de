//! Raises an alert when an organisation that sequences a ledger alone responds, but leaves our entries out.
//!
//! Where several organisations sequence a ledger, the other replicas would replace such a primary.

use super::{Context, ROUND};
use crate::node::Movements;
use std::collections::{BTreeMap, BTreeSet};
use waybill_ledger::findings::{Check, Finding, Subject, Watch};
use waybill_types::{LedgerId, OrgId};

/// For how many rounds an envelope may wait. They are counted rather than timed, so that a pause of our own blames
/// nobody.
const ROUNDS_MAX: u32 = 20;

/// An envelope may wait longer if one of the owner's replicas has been away meanwhile. Another that has just started
/// then does not vote for [`waybill_pbft::Timing::recall_wait_ms`].
const ROUNDS_MAX_WITH_ABSENCE: u32 = 2 * ROUNDS_MAX;

/// Our oldest pending envelope on a ledger.
#[derive(Clone, Copy)]
struct UnsequencedEnvelope {
    id: (u64, u64),
    /// For how many rounds it has been the oldest.
    rounds: u32,
    /// The number of rounds at which the alert is first raised.
    rounds_max: u32,
}

pub(super) async fn run(context: Context) {
    // A ledger's value is `None` while the organisation that sequences it is away.
    let mut waiting: BTreeMap<LedgerId, Option<UnsequencedEnvelope>> = BTreeMap::new();
    let mut movements = Movements::of(&context.replicas);
    let mut _watch;
    loop {
        waybill_tasks::tick(ROUND).await;
        let before = std::mem::take(&mut waiting);
        let responding = context.responding();
        for replica in movements.take(before.keys().copied()).into_values().flatten() {
            let progress = *replica.progress.borrow();
            let Some(oldest) = progress.relayed.filter(|_| progress.learner && !progress.halted) else { continue };
            let orderers = replica.membership();
            let there = orderers.members.iter().filter(|member| responding.contains(&member.node)).count();
            let Some(owner) = orderers.members.first().map(|member| &member.org) else { continue };
            // While we copy a backlog, the envelope may be in the blocks to come.
            let is_level = progress.executed >= context.network.global().height(replica.ledger);
            if !orderers.is_of_one_organisation() || owner == context.network.org() {
                continue;
            }
            if there < orderers.quorum() {
                waiting.insert(replica.ledger, None);
                continue;
            }
            let waited = before.get(&replica.ledger).copied().flatten().filter(|envelope| envelope.id == oldest);
            let rounds = waited.map_or(0, |envelope| envelope.rounds + u32::from(is_level));
            let mut rounds_max = waited.map_or(ROUNDS_MAX, |envelope| envelope.rounds_max);
            if there < orderers.size() {
                rounds_max = ROUNDS_MAX_WITH_ABSENCE;
            }
            waiting.insert(replica.ledger, Some(UnsequencedEnvelope { id: oldest, rounds, rounds_max }));
            if is_level && rounds >= rounds_max && rounds.is_multiple_of(ROUNDS_MAX) {
                let is_admitted = replica.reader.submitters().present().contains_key(&context.network.me());
                let finding = finding(&context, owner, is_admitted).on(replica.ledger);
                context.findings.raise(finding.with("waiting for", format_args!("{} s", (ROUND * rounds).as_secs())));
            }
        }
        _watch = watch(&context, &waiting);
    }
}

/// Ends the alerts about the ledgers on which no envelope has waited for a whole round.
fn watch(context: &Context, waiting: &BTreeMap<LedgerId, Option<UnsequencedEnvelope>>) -> Watch {
    let delayed = waiting.iter().filter(|(_, oldest)| oldest.is_none_or(|envelope| envelope.rounds > 0));
    let topics = BTreeSet::from_iter(delayed.map(|(ledger, _)| ledger.topic));
    let has_ended = move |finding: &Finding| !topics.contains(&finding.topic.unwrap_or(LedgerId::SYSTEM.topic));
    context.findings.watch(&[Check::Unordered], has_ended)
}

/// Blames the owner, unless it may be waiting for its operator: an owner that has yet to follow a takeover of the
/// system ledger cannot admit any node that has joined since.
fn finding(context: &Context, owner: &OrgId, is_admitted: bool) -> Finding {
    if is_admitted || !context.network.global().was_system_taken_over() {
        return Finding::failed(Check::Unordered, Subject::Partner(owner.clone()));
    }
    let advice = format!("{owner} may not have followed the system ledger's takeover: ask it to run `waybill recover`");
    Finding::failed(Check::Unordered, Subject::Topic).with("advice", advice)
}
