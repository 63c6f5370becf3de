//! Decides what `waybill recover` does. Nothing here reads a file, a socket or a clock.
//!
//! ```text
//! an enquiry has failed         -> refuse
//! it runs                       -> requests that it can serve, and what must wait until it is stopped
//! no node                       -> a successor from the backup
//! an unfinished succession      -> continue it
//! dismissed, or never run       -> nothing
//! an invalid certificate        -> renew it, and decide anew
//! reset, or votes or blocks lost for good -> a successor that inherits the disk
//! otherwise                     -> repairs after which it keeps its key
//! ```

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use waybill_consensus::node::{ShownBy, Superseded};
use waybill_node::branches;
use waybill_node::health::Kind;
use waybill_types::takeover::GAP;

use super::facts::{
    Answer, Comparison, Enquiry, Examination, Examined, Facts, LostBlocks, Options, Peer, Standing, Subject, Validity,
};
use super::plan::{Advice, Finding, Keeper, Loss, Plan, Refusal, Repair, Request, Step, Succession, Witness};

/// The problems of a running node that can be repaired only while it is stopped.
const NEED_A_STOP: [(Kind, Repair); 5] = [
    (Kind::LedgerTime, Repair::Time),
    (Kind::BlocksLost, Repair::Blocks),
    (Kind::NeedsTakeover, Repair::Takeover),
    (Kind::PayloadsLost, Repair::Batches),
    (Kind::CertificateExpires, Repair::Certificate),
];

/// The result of [`decide`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// These facts are lacking. The caller adds them, and asks again.
    Needs(Enquiry),
    /// This is what `--yes` does.
    Plan(Plan),
    /// Nothing may be done. The plan has only findings.
    Refusal(Plan, Refusal),
}

/// Decides on the steps of a recovery.
pub fn decide(facts: &Facts) -> Decision {
    let mut plan = Plan::default();
    if let Some(fault) = &facts.fault {
        return Decision::Refusal(plan, Refusal::Fault(fault.clone()));
    }
    let decided = match &facts.subject {
        Subject::Running => for_running_node(facts, &mut plan),
        Subject::NoNode(dir) => match &facts.options.backup {
            Some(backup) => {
                plan.found.push(Finding::NoNode(dir.clone()));
                plan.steps.push(Step::Restore(backup.clone()));
                plan.lost.push(Loss::SinceBackup);
                Ok(())
            }
            None => Err(Refusal::NoNodeNorBackup(dir.clone()).into()),
        },
        Subject::Remains { journal, missing } => {
            Err(Refusal::Remains { journal: journal.clone(), missing: missing.clone() }.into())
        }
        Subject::HalfReplaced { lost } => {
            plan.found.push(Finding::Unfinished);
            plan.steps.push(Step::Continue);
            plan.lost.extend(lost.iter().cloned().map(Loss::NamedEarlier));
            Ok(())
        }
        Subject::Stopped => for_stopped_node(facts, &mut plan),
    };
    match decided {
        Ok(()) => Decision::Plan(plan),
        Err(Halt::Needs(enquiry)) => Decision::Needs(enquiry),
        Err(Halt::Refuses(refusal)) => Decision::Refusal(Plan { found: plan.found, ..Plan::default() }, refusal),
    }
}

/// Why the rules end without a plan.
enum Halt {
    Needs(Enquiry),
    Refuses(Refusal),
}

impl From<Refusal> for Halt {
    fn from(refusal: Refusal) -> Self {
        Halt::Refuses(refusal)
    }
}

/// Returns a fact, or ends the decision with the enquiry that supplies it.
fn known<T>(fact: &Option<T>, enquiry: Enquiry) -> Result<&T, Halt> {
    fact.as_ref().ok_or(Halt::Needs(enquiry))
}

fn for_running_node(facts: &Facts, plan: &mut Plan) -> Result<(), Halt> {
    if facts.options.was_reset {
        return Err(Refusal::ResetOfRunningNode.into());
    }
    if facts.options.trusts_clock {
        plan.steps.push(Step::Request(Request::TrustClock));
        return Ok(());
    }
    let status = known(&facts.status, Enquiry::Status)?;
    plan.found.extend(status.problems.iter().map(|problem| Finding::Reported(problem.text.clone())));
    if status.siblings > 0 && status.connected_siblings == 0 {
        plan.found.push(Finding::NoSiblingConnected);
    }
    // A node that is rejoining catches up and takes over by that step, and serves partners no earlier.
    let is_alone = status.has(Kind::Alone);
    if status.has(Kind::Restored) && !is_alone {
        plan.found.extend(status.reopened_grants.iter().cloned().map(Finding::GrantToReopen));
        plan.steps.push(Step::Request(Request::Serve));
        plan.advice.extend((!status.reopened_grants.is_empty()).then_some(Advice::LeaveOutGrants));
    }
    // A branch explains halted replicas and a missing quorum, and leaving it ends both.
    let has_branch = status.has(Kind::LeftOut);
    if has_branch {
        plan.steps.push(Step::Request(Request::LeaveBranches));
        plan.lost.extend(status.branches.unpublishable.iter().cloned().map(Loss::UnpublishablePartition));
        plan.lost.extend((!status.branches.has_no_records).then_some(Loss::RecordsOfBranches));
    }
    if is_alone {
        plan.steps.push(Step::Request(Request::Rejoin));
        plan.lost.extend((status.conflicts > 0).then_some(Loss::Conflicts(status.conflicts)));
    }
    let later =
        NEED_A_STOP.into_iter().filter(|(kind, _)| status.has(*kind) && !(is_alone && *kind == Kind::NeedsTakeover));
    plan.steps.extend(later.map(|(_, repair)| Step::AfterStop(repair)));
    if (status.has(Kind::PartitionsHalted) || status.has(Kind::SystemHalted)) && !has_branch {
        plan.steps.push(Step::AfterStop(Repair::Examination));
    }
    if status.has(Kind::NoQuorum) && !has_branch {
        plan.advice.push(Advice::RunAgainWhenConnected);
    }
    if plan.found.is_empty() && status.has_backup {
        plan.advice.push(Advice::BackupNotCompared);
    }
    Ok(())
}

fn for_stopped_node(facts: &Facts, plan: &mut Plan) -> Result<(), Halt> {
    let options = &facts.options;
    let standing = known(&facts.standing, Enquiry::Standing)?;
    if standing.superseded == Some(Superseded::Dismissed) || !standing.is_listed {
        plan.found.push(Finding::Dismissed);
        return Ok(());
    }
    if !standing.has_run {
        plan.found.push(Finding::NeverRun);
        return Ok(());
    }

    let certificate = known(&facts.certificate, Enquiry::Certificate)?;
    if certificate.validity != Validity::Good {
        plan.found.push(Finding::CertificateEnds { end_ms: certificate.end_ms });
    }
    if certificate.validity == Validity::Invalid {
        // No peer can be asked without a valid certificate.
        plan.steps.extend([Step::RenewCertificate, Step::ExamineAgain]);
        return Ok(());
    }

    let backup = chosen_backup(options, standing)?;
    let examined = match known(&facts.examination, Enquiry::Examination { backup: backup.clone() })? {
        Examination::Started(examined) => examined,
        Examination::JournalLost(reason) => {
            plan.found.push(Finding::JournalDamaged(reason.clone()));
            return replace(facts, standing, None, backup, plan);
        }
    };
    let witness = witness_of_reset(options, standing, examined)?;
    plan.found.extend(witness.clone().map(Finding::Reset));
    plan.found.extend(examined.journal_damage.clone().map(Finding::JournalDamaged));
    let is_interrupted = |peer: &Peer| examined.interrupted.contains(&peer.node);
    let silent = examined.peers.iter().filter(|(peer, answer)| *answer == Answer::Silent || is_interrupted(peer));
    let silent = Vec::from_iter(silent.map(|(peer, _)| peer.clone()));
    if !silent.is_empty() {
        plan.found.push(Finding::Silent(silent));
    }
    plan.found.extend(examined.has_rival.then_some(Finding::TwoSuccessors));
    let has_lost_votes = witness.is_some() || examined.journal_damage.is_some();
    let mut has_lost_blocks = false;
    for lost in &examined.incomplete {
        has_lost_blocks |= needs_takeover(lost, options.gap.unwrap_or(GAP), plan)?;
    }
    let mut peers = examined.peers.iter().map(|(peer, _)| peer);
    if has_lost_blocks
        && !has_lost_votes
        && let Some(peer) = peers.find(|peer| is_interrupted(peer) && !options.without.contains(&peer.org))
    {
        return Err(Refusal::PeerInterrupted(peer.clone()).into());
    }
    if has_lost_votes || has_lost_blocks {
        // A successor gets a certificate of its own.
        return replace(facts, standing, Some(examined), backup, plan);
    }
    if certificate.validity == Validity::Due {
        plan.steps.push(Step::RenewCertificate);
    }
    mend(facts, examined, plan)
}

/// Returns the address of the backup to use.
fn chosen_backup(options: &Options, standing: &Standing) -> Result<Option<String>, Refusal> {
    if options.backup.is_some() || options.ignores_backup {
        return Ok(options.backup.clone());
    }
    standing.last_backup.clone().map_err(Refusal::LastBackupUnknown)
}

/// Returns who knows that the node was reset, if anybody does.
fn witness_of_reset(options: &Options, standing: &Standing, examined: &Examined) -> Result<Option<Witness>, Refusal> {
    let noted = match &standing.superseded {
        Some(Superseded::Reset(ShownBy::Backup)) if !examined.backup_shows_reset && !options.ignores_backup => {
            return Err(Refusal::NewerBackupNotNamed);
        }
        Some(Superseded::Reset(ShownBy::Backup)) => Some(Witness::Backup),
        Some(Superseded::Reset(ShownBy::Peer(name))) => Some(Witness::Noted(name.clone())),
        Some(Superseded::Dismissed) | None => None,
    };
    let peer = examined.peers.iter().find(|(_, answer)| *answer == Answer::ShowsReset);
    Ok(peer
        .map(|(peer, _)| Witness::Peer(peer.clone()))
        .or(examined.backup_shows_reset.then_some(Witness::Backup))
        .or(noted)
        .or(options.was_reset.then_some(Witness::Operator))
        .or(examined.keeper_of_forgotten_blocks.clone().map(Witness::Peer)))
}

/// Adds lost blocks to the plan. Returns true if their ledger can only continue through a successor's takeover.
fn needs_takeover(lost: &LostBlocks, gap: u32, plan: &mut Plan) -> Result<bool, Refusal> {
    let ledger = lost.ledger.clone();
    plan.found.push(Finding::BlocksMissing(ledger.clone(), lost.heights.clone()));
    if lost.height_at_peers >= *lost.heights.end() {
        plan.found.push(Finding::BlocksAtPartner(ledger));
        Ok(false)
    } else if *lost.heights.start() == 1 && lost.height_at_peers == 0 {
        // A takeover needs a certified block to continue from.
        plan.lost.push(Loss::WholeLedger(ledger));
        Ok(false)
    } else if lost.known_end > lost.kept_end + i64::from(gap) {
        Err(Refusal::GapBelowLostBlocks(ledger, gap))
    } else {
        plan.lost.push(Loss::RecordsFrom(ledger, lost.kept_end));
        Ok(true)
    }
}

/// Plans the repairs after which the node keeps its key.
fn mend(facts: &Facts, examined: &Examined, plan: &mut Plan) -> Result<(), Halt> {
    let options = &facts.options;
    let upkeep = known(&facts.upkeep, Enquiry::Upkeep)?;
    // The batches come first, because the running copy tells which are wanted, and the other repairs end the copy.
    if upkeep.missing_batches > 0 {
        plan.found.push(Finding::BatchesInBackup(upkeep.missing_batches));
        plan.steps.push(Step::TakeBatchesFromBackup);
    }
    if !examined.completed_by_backup.is_empty() {
        plan.found.extend(examined.completed_by_backup.iter().cloned().map(Finding::BlocksInBackup));
        plan.steps.push(Step::TakeBlocksFromBackup(examined.completed_by_backup.clone()));
    }

    let mut ledgers = Vec::new();
    for (ledger, time) in upkeep.ahead.iter().cloned() {
        match time {
            Ok(time_ms) => {
                ledgers.push(ledger.clone());
                plan.found.push(Finding::TimeAhead { ledger, time_ms });
            }
            Err(obstacle) => plan.found.push(Finding::TimeStaysAhead(ledger, obstacle)),
        }
    }
    if !ledgers.is_empty() {
        plan.steps.push(Step::SetTimeBack { ledgers, now_ms: upkeep.now_ms });
    }

    if upkeep.is_alone {
        // The node's shared partitions look quorumless, but only its rejoining may take them over.
        plan.found.push(Finding::NotRejoined);
        return Ok(());
    }
    let running = upkeep.siblings.iter().find(|node| examined.has_answered(**node));
    let (dismissed, kept, quorumless) = match (options.dismisses_all, running) {
        (true, Some(node)) => return Err(Refusal::SiblingRuns(*node).into()),
        (true, None) => (upkeep.siblings.clone(), BTreeSet::new(), upkeep.quorumless_alone),
        (false, _) => (BTreeSet::new(), upkeep.siblings.clone(), upkeep.quorumless),
    };
    if !kept.is_empty() && running.is_none() {
        plan.found.push(Finding::SiblingsSilent);
    }
    if quorumless > 0 || !dismissed.is_empty() {
        plan.found.push(Finding::Quorumless(quorumless));
        if options.gap.is_some() && !upkeep.allows_gap {
            return Err(Refusal::GapNeedsNewerRules.into());
        }
        plan.steps.push(Step::TakeOver { dismissed, kept, gap: options.gap.unwrap_or(GAP) });
        plan.lost.push(Loss::WritesOfLostNodes);
        plan.advice.extend(options.gap.map(Advice::Gap));
    }
    Ok(())
}

/// Plans a successor. `examined` is `None` if the journal is lost.
fn replace(
    facts: &Facts,
    standing: &Standing,
    examined: Option<&Examined>,
    backup: Option<String>,
    plan: &mut Plan,
) -> Result<(), Halt> {
    let options = &facts.options;
    let is_behind_backup = |examined: &Examined| {
        examined.backup_shows_reset || examined.journal_damage.is_some() && !examined.is_beyond_backup
    };
    let backup_is_newer = backup.is_some() && examined.is_none_or(is_behind_backup);
    let siblings = known(&facts.siblings, Enquiry::Siblings { with_backup: backup_is_newer })?;
    let kept = if options.dismisses_all { BTreeSet::new() } else { siblings.clone() };
    if let Some(silent) = kept.iter().find(|node| examined.is_some_and(|examined| !examined.has_answered(**node))) {
        return Err(Refusal::SiblingSilent(*silent).into());
    }
    let state_from = match examined {
        _ if backup_is_newer => Keeper::Backup,
        Some(_) => Keeper::Disk,
        None if !kept.is_empty() => Keeper::OtherNodes,
        None => return Err(Refusal::StateLost.into()),
    };
    if kept.is_empty() {
        plan.lost.push(Loss::OnlyThisNodeKnew { has_backup: backup.is_some() });
    }

    let gap = options.gap.unwrap_or(GAP);
    let mut succession = Succession {
        predecessor: standing.node,
        kept,
        dismisses_others: options.dismisses_all,
        state_from,
        backup,
        gap,
        branches: Vec::new(),
        rewinds: Default::default(),
        unusable: BTreeSet::new(),
        regained: Vec::new(),
    };
    if let Some(examined) = examined {
        let with_backups_topics = backup_is_newer && succession.kept.is_empty();
        let comparison = known(&facts.comparison, Enquiry::Comparison { with_backups_topics })?;
        succession.rewinds.extend(examined.incomplete.iter().map(|lost| (lost.ledger.id, lost.kept_height)));
        choose_histories(comparison, &mut succession);
        let forgotten = comparison.unknown_to_backup.iter();
        plan.lost.extend(forgotten.map(|branch| Loss::TopicUnknownToBackup(branch.ledger.clone())));
    }
    for branch in succession.branches.iter().cloned() {
        if gap < GAP && branch.offsets.end - branch.offsets.start > i64::from(gap) {
            return Err(Refusal::GapBelowBranch(branch, gap).into());
        }
        plan.lost.push(Loss::Branch { branch, kept_in: standing.data_dir.join(branches::DIR) });
    }
    plan.steps.push(Step::Replace(succession));
    Ok(())
}

/// Chooses the history that each ledger continues from. Where another copy contradicts the disk, that copy wins,
/// because partners must not be rolled back.
fn choose_histories(comparison: &Comparison, succession: &mut Succession) {
    for copies in &comparison.ledgers {
        let shared = copies.contradicted.first().map(|branch| branch.shared);
        succession.rewinds.extend(copies.contradicted.iter().map(|branch| (branch.ledger.id, branch.shared)));
        succession.branches.extend_from_slice(&copies.contradicted);
        let backup_is_on_branch =
            shared.is_some_and(|shared| copies.backup_parts_after != Some(shared) && copies.height_in_backup > shared);
        if backup_is_on_branch {
            succession.unusable.insert(copies.ledger.id);
        }
        let (longest, keeper) = match copies.height_at_peers {
            Some(height) if height >= copies.height_in_backup || backup_is_on_branch => (height, Keeper::OtherNodes),
            _ => (copies.height_in_backup, Keeper::Backup),
        };
        let ours = shared.unwrap_or(copies.height_on_disk);
        if longest > ours {
            succession.regained.push((copies.ledger.clone(), longest - ours, keeper));
        }
    }
    succession.branches.extend_from_slice(&comparison.unknown_to_backup);
}
