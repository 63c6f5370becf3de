//! Gives every enquiry each of its possible answers, and checks what must hold for all decisions that result.

use super::*;

#[test]
fn every_decision_keeps_the_invariants() {
    let subjects = [
        Subject::Running,
        Subject::NoNode("/n".into()),
        Subject::Remains { journal: "/j".into(), missing: "/k".into() },
        Subject::HalfReplaced { lost: Vec::new() },
        Subject::Stopped,
    ];
    let mut successions = 0;
    for subject in subjects {
        for (backup, ignores_backup) in [(None, false), (None, true), (Some(NAMED), false)] {
            for [was_reset, dismisses_all, has_gap] in flags() {
                let backup = backup.map(String::from);
                let gap = has_gap.then_some(10);
                let options = Options { backup, ignores_backup, was_reset, dismisses_all, gap, ..Options::default() };
                explore(&mut Facts::new(options, subject.clone()), &mut successions);
            }
        }
    }
    assert!(successions > 10_000, "only {successions} combinations lead to a successor");
}

/// Returns all combinations of `N` flags.
fn flags<const N: usize>() -> impl Iterator<Item = [bool; N]> {
    (0..1_u32 << N).map(|bits| std::array::from_fn(|index| (bits >> index) & 1 == 1))
}

/// Checks every decision that these facts can lead to, and leaves them as they were.
fn explore(facts: &mut Facts, successions: &mut u64) {
    let enquiry = match decide(facts) {
        Decision::Needs(enquiry) => enquiry,
        Decision::Refusal(plan, _) => return assert!(plan.steps.is_empty() && plan.lost.is_empty(), "{facts:#?}"),
        Decision::Plan(plan) => {
            *successions += u64::from(matches!(plan.steps.last(), Some(Step::Replace(_))));
            return check(facts, &plan).unwrap_or_else(|broken| panic!("not true: {broken}\n{facts:#?}\n{plan:#?}"));
        }
    };
    for cause in [Cause::System, Cause::OtherFormat, Cause::Unknown, Cause::ArchiveDamaged] {
        facts.fault = Some(Fault { cause, text: String::new() });
        assert!(matches!(decide(facts), Decision::Refusal(_, Refusal::Fault(_))), "{facts:#?}");
    }
    facts.fault = None;
    match enquiry {
        Enquiry::Status => with_each(facts, |it| &mut it.status, statuses(), successions),
        Enquiry::Standing => with_each(facts, |it| &mut it.standing, standings(), successions),
        Enquiry::Certificate => {
            let all =
                [Validity::Good, Validity::Due, Validity::Invalid].map(|validity| Certificate { end_ms: 5, validity });
            with_each(facts, |it| &mut it.certificate, all, successions);
        }
        Enquiry::Examination { backup } => {
            with_each(facts, |it| &mut it.examination, examinations(backup.is_some()), successions);
        }
        Enquiry::Upkeep => {
            let all = upkeeps(&siblings_in(facts));
            with_each(facts, |it| &mut it.upkeep, all, successions);
        }
        Enquiry::Siblings { .. } => {
            let all =
                if examined(facts).is_some() { vec![siblings_in(facts)] } else { vec![[].into(), [SIBLING].into()] };
            with_each(facts, |it| &mut it.siblings, all, successions);
        }
        Enquiry::Comparison { .. } => {
            let contradicted = Copies { height_at_peers: Some(7), contradicted: vec![branch(6)], ..copies() };
            let all =
                [copies(), contradicted].map(|copies| Comparison { ledgers: vec![copies], ..Comparison::default() });
            with_each(facts, |it| &mut it.comparison, all, successions);
        }
    }
}

fn with_each<T>(
    facts: &mut Facts,
    field: fn(&mut Facts) -> &mut Option<T>,
    answers: impl IntoIterator<Item = T>,
    successions: &mut u64,
) {
    assert!(field(facts).is_none(), "the decision asks for what it knows, and would never end");
    for answer in answers {
        *field(facts) = Some(answer);
        explore(facts, successions);
    }
    *field(facts) = None;
}

/// Returns the first invariant that a plan breaks.
fn check(facts: &Facts, plan: &Plan) -> Result<(), &'static str> {
    let ensure = |holds: bool, invariant| if holds { Ok(()) } else { Err(invariant) };
    let options = &facts.options;
    let has_answered = |node: &NodeId| examined(facts).is_some_and(|it| it.has_answered(*node));
    for (index, step) in plan.steps.iter().enumerate() {
        let is_last = index + 1 == plan.steps.len();
        let is_for_running_node = matches!(step, Step::Request(_) | Step::AfterStop(_));
        ensure(is_for_running_node == matches!(facts.subject, Subject::Running), "a step fits its node's state")?;
        ensure(!plan.found.is_empty(), "a step has a finding")?;
        match step {
            Step::Restore(_) => ensure(matches!(facts.subject, Subject::NoNode(_)), "no node is restored over")?,
            Step::ExamineAgain => ensure(is_last && index > 0, "only a change is worth another look")?,
            Step::Request(Request::LeaveBranches) => ensure(!plan.lost.is_empty(), "a branch is named as lost")?,
            Step::TakeOver { dismissed, gap, .. } => {
                ensure(dismissed.is_empty() || options.dismisses_all, "no node is dismissed unasked")?;
                ensure(!dismissed.iter().any(has_answered), "no node that runs is dismissed")?;
                ensure(*gap == options.gap.unwrap_or(GAP), "the gap is the operator's")?;
                ensure(plan.lost.contains(&Loss::WritesOfLostNodes), "a takeover names its loss")?;
            }
            Step::Replace(succession) => {
                ensure(demands_successor(facts), "a node is replaced only if a fact demands it")?;
                ensure(plan.steps.len() == 1, "an interrupted succession leaves no other step undone")?;
                let standing = facts.standing.as_ref().unwrap();
                let is_in_network = standing.is_listed && standing.superseded != Some(Superseded::Dismissed);
                ensure(is_in_network && standing.has_run, "only a node of the network that has run is replaced")?;
                ensure(options.dismisses_all || facts.siblings.as_ref() == Some(&succession.kept), "siblings stay")?;
                ensure(succession.backup == wanted_backup(facts), "the backup is used")?;
                let has_state = match succession.state_from {
                    Keeper::Disk => examined(facts).is_some_and(|it| !it.backup_shows_reset),
                    Keeper::Backup => succession.backup.is_some(),
                    Keeper::OtherNodes => !succession.kept.is_empty(),
                };
                ensure(has_state, "the organisation's state comes from somebody who has the newest")?;
                let names_own = plan.lost.iter().any(|loss| matches!(loss, Loss::OnlyThisNodeKnew { .. }));
                ensure(names_own == succession.kept.is_empty(), "what only the node knew is named as lost")?;
                for branch in facts.comparison.iter().flat_map(|it| &it.ledgers).flat_map(|it| &it.contradicted) {
                    let is_named = |loss: &Loss| matches!(loss, Loss::Branch { branch: it, .. } if it == branch);
                    let is_left = succession.rewinds.get(&branch.ledger.id) == Some(&branch.shared);
                    ensure(is_left && succession.branches.contains(branch), "a contradicted branch is left and kept")?;
                    ensure(plan.lost.iter().any(is_named), "a branch is named as lost")?;
                    ensure(branch.offsets.end - branch.offsets.start <= succession.gap.into(), "no offset is reused")?;
                }
            }
            _ => {}
        }
    }
    let is_replaced = matches!(plan.steps.last(), Some(Step::Replace(_)));
    ensure(is_replaced || facts.examination.is_none() || !demands_successor(facts), "an old copy never keeps its key")
}

/// Whether a fact shows that the node has forgotten votes, or has lost blocks that only a takeover can pass.
fn demands_successor(facts: &Facts) -> bool {
    let Some(examined) = examined(facts) else { return facts.examination.is_some() };
    let is_gone = |lost: &LostBlocks| lost.height_at_peers < 9 && lost.kept_height + lost.height_at_peers > 0;
    facts.options.was_reset
        || facts.standing.as_ref().is_some_and(|it| matches!(it.superseded, Some(Superseded::Reset(_))))
        || examined.journal_damage.is_some()
        || examined.backup_shows_reset
        || examined.keeper_of_forgotten_blocks.is_some()
        || examined.peers.iter().any(|(_, answer)| *answer == Answer::ShowsReset)
        || examined.incomplete.iter().any(is_gone)
}

fn wanted_backup(facts: &Facts) -> Option<String> {
    match (&facts.options.backup, facts.options.ignores_backup) {
        (None, false) => facts.standing.as_ref().unwrap().last_backup.clone().expect("a note that can be read"),
        (named, _) => named.clone(),
    }
}

fn examined(facts: &Facts) -> Option<&Examined> {
    match &facts.examination {
        Some(Examination::Started(examined)) => Some(examined),
        _ => None,
    }
}

fn siblings_in(facts: &Facts) -> BTreeSet<NodeId> {
    let peers = examined(facts).into_iter().flat_map(|it| &it.peers);
    peers.map(|(peer, _)| peer.node).filter(|node| *node == SIBLING).collect()
}

fn statuses() -> Vec<Status> {
    let kinds = [Kind::Restored, Kind::LeftOut, Kind::BlocksLost, Kind::SystemHalted, Kind::NoQuorum];
    let chosen = |has: [bool; 5]| Vec::from_iter(kinds.into_iter().zip(has).filter(|(_, has)| *has).map(|(it, _)| it));
    flags().map(|has| status(&chosen(has))).collect()
}

fn standings() -> Vec<Standing> {
    let mut all = vec![
        Standing { is_listed: false, ..standing() },
        Standing { has_run: false, ..standing() },
        Standing { superseded: Some(Superseded::Dismissed), ..standing() },
        Standing { last_backup: Err(fault(Cause::System)), ..standing() },
    ];
    for shown_by in [None, Some(ShownBy::Backup), Some(ShownBy::Peer(String::new()))] {
        for last in [None, Some(LAST.to_owned())] {
            all.push(Standing {
                superseded: shown_by.clone().map(Superseded::Reset),
                last_backup: Ok(last),
                ..standing()
            });
        }
    }
    all
}

fn examinations(has_backup: bool) -> Vec<Examination> {
    fn answering(answer: Answer, it: &mut Examined) {
        it.peers.push((partner(), answer));
    }
    type Change = fn(&mut Examined);
    let journals: &[Change] = &[|_| {}, |it| it.journal_damage = Some(String::new())];
    let siblings: &[Change] =
        &[|_| {}, |it| it.peers.push((sibling(), Answer::Silent)), |it| it.peers.push((sibling(), Answer::Agrees))];
    let partners: &[Change] = &[
        |it| answering(Answer::Silent, it),
        |it| answering(Answer::Agrees, it),
        |it| answering(Answer::ShowsReset, it),
        |it| {
            answering(Answer::Agrees, it);
            it.interrupted.insert(PARTNER);
        },
        |it| {
            answering(Answer::Agrees, it);
            it.keeper_of_forgotten_blocks = Some(partner());
        },
    ];
    let blocks: &[Change] = &[
        |_| {},
        |it| it.incomplete.push(lost_blocks(5, 9)),
        |it| it.incomplete.push(lost_blocks(1, 0)),
        |it| it.incomplete.push(lost_blocks(5, 0)),
    ];
    let backups: &[Change] = &[
        |_| {},
        |it| it.backup_shows_reset = true,
        |it| (it.is_beyond_backup, it.completed_by_backup) = (true, vec![orders()]),
    ];
    let mut all = vec![Examined::default()];
    for changes in [journals, siblings, partners, blocks, if has_backup { backups } else { &backups[..1] }] {
        let changed = |examined: &Examined, change: &Change| {
            let mut examined = examined.clone();
            change(&mut examined);
            examined
        };
        all = all.iter().flat_map(|it| changes.iter().map(move |change| changed(it, change))).collect();
    }
    all.into_iter().map(Examination::Started).chain([Examination::JournalLost(String::new())]).collect()
}

fn upkeeps(siblings: &BTreeSet<NodeId>) -> Vec<Upkeep> {
    let upkeep = |[is_quorumless, allows_gap, is_ahead, lacks_batches]: [bool; 4]| Upkeep {
        siblings: siblings.clone(),
        quorumless: is_quorumless.into(),
        quorumless_alone: usize::from(is_quorumless) + siblings.len(),
        allows_gap,
        ahead: Vec::from_iter(is_ahead.then(|| (orders(), Ok(99)))),
        missing_batches: lacks_batches.into(),
        ..Upkeep::default()
    };
    flags().map(upkeep).collect()
}
