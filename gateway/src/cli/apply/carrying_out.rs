//! Sends a plan's steps to the node, and decides what still happens after one has failed.
//!
//! | what fails | what follows |
//! |---|---|
//! | a partner's grants in one step | they are changed one at a time, with the additions first |
//! | an addition | the removals are made. It is then tried again, since they may have made room for it |
//! | a restriction | the later steps that could give too much access are left out, and the others are taken |

use crate::cli::client::{Target, send};
use crate::cli::invite::Inviting;
use crate::cli::output::complain;
use crate::cli::{CliError, NodeArguments, Output};
use futures_util::future::join_all;
use futures_util::stream::{self, StreamExt};
use hyper::StatusCode;
use serde_json::json;
use std::cell::Cell;
use std::fmt::Display;
use waybill_admin::operations::declaration::{Plan, Step};
use waybill_admin::operations::invitations::InvitationCommand;
use waybill_types::network::Role;

/// The number of steps that are sent concurrently. Steps that arrive together are sequenced in one block.
const STEPS_AT_ONCE: usize = 8;

/// Carries out the plan, and returns the number of changes that were not made.
pub(super) async fn carry_out(
    plan: &Plan,
    grants_per_step: usize,
    address: &Target,
    node: &NodeArguments,
    out: &Output,
) -> usize {
    let sender = Sender { grants_per_step, send: async |step: &Step| send(address, step).await.map(drop) };
    let lacks_restriction = Cell::new(false);
    let note = |step: &Step, outcome: Outcome| {
        lacks_restriction.update(|lacks| lacks || outcome.is_err() && step.restricts_partner());
        report(step, outcome, out);
    };
    let failed = sender.take_stages(&plan.stages, &note).await;
    failed + change_invitations(plan, lacks_restriction.get(), address, node, out).await
}

/// Why a step was not taken.
#[derive(Clone, derive_more::Display)]
enum Failure {
    /// The node has refused it, and nothing has changed.
    Refused(String),
    /// The node or a ledger has not answered, so the step may still take effect.
    Unanswered(String),
}

impl From<CliError> for Failure {
    fn from(error: CliError) -> Self {
        let kind = if error.has_status(StatusCode::CONFLICT) { Failure::Refused } else { Failure::Unanswered };
        kind(error.to_string())
    }
}

type Outcome = Result<(), Failure>;

struct Sender<F> {
    /// See [`Current`](waybill_admin::operations::declaration::Current).
    grants_per_step: usize,
    send: F,
}

impl<F: AsyncFn(&Step) -> Result<(), CliError>> Sender<F> {
    /// Reports the outcome of each step that is tried, and returns the number of steps that were not taken.
    async fn take_stages(&self, stages: &[Vec<Step>], report: &dyn Fn(&Step, Outcome)) -> usize {
        let mut made = 0;
        let mut has_revoked = false;
        let mut lacks_restriction = false;
        let mut refused_additions = Vec::new();
        for stage in stages {
            let is_cautious = lacks_restriction;
            // A group begins with its additions, so the steps that are left out are at its front.
            let left_out =
                |group: &[Step]| if is_cautious { group.partition_point(Step::needs_restrictions) } else { 0 };
            let at_once = STEPS_AT_ONCE / Plan::groups(stage).count().clamp(1, STEPS_AT_ONCE);
            let groups = Plan::groups(stage).map(|group| self.take_group(&group[left_out(group)..], at_once));
            let mut taken = stream::iter(groups).buffered(STEPS_AT_ONCE).flat_map(stream::iter);
            while let Some((step, outcome)) = taken.next().await {
                made += usize::from(outcome.is_ok());
                has_revoked |= outcome.is_ok() && matches!(step, Step::Revoke(_));
                lacks_restriction |= outcome.is_err() && step.restricts_partner();
                match outcome {
                    Err(failure @ Failure::Refused(_)) if step.is_addition() => refused_additions.push((step, failure)),
                    outcome => report(step, outcome),
                }
            }
        }
        if lacks_restriction {
            complain("later changes are left out if they could give more access than the file does");
        }
        for (step, failure) in refused_additions {
            let may_fit_now = has_revoked && !lacks_restriction;
            let outcome = if may_fit_now { self.take(std::slice::from_ref(step)).await } else { Err(failure) };
            made += usize::from(outcome.is_ok());
            report(step, outcome);
        }
        stages.iter().map(Vec::len).sum::<usize>() - made
    }

    /// Takes a group in as few steps as the node allows. Single steps are sent `at_once`.
    async fn take_group<'a>(&self, group: &'a [Step], at_once: usize) -> Vec<(&'a Step, Outcome)> {
        let combines = self.grants_per_step > 1;
        let mut outcomes = Vec::new();
        // After one addition without an answer, further ones would each wait as long, and hold up the removals.
        let mut silence: Option<Failure> = None;
        for piece in group.chunks(if combines { self.grants_per_step } else { usize::MAX }) {
            if combines && piece.len() > 1 && silence.is_none() {
                match self.take(piece).await {
                    Ok(()) => {
                        outcomes.extend(piece.iter().map(|step| (step, Ok(()))));
                        continue;
                    }
                    Err(failure @ Failure::Unanswered(_)) => silence = Some(failure),
                    Err(Failure::Refused(_)) => {}
                }
            }
            let (additions, others) = piece.split_at(piece.partition_point(Step::is_addition));
            for wave in additions.chunks(at_once).chain(others.chunks(at_once)) {
                let taken = match silence.as_ref().filter(|_| wave[0].is_addition()) {
                    Some(failure) => vec![Err(failure.clone()); wave.len()],
                    None => join_all(wave.chunks(1).map(|step| self.take(step))).await,
                };
                let mut failures = taken.iter().filter_map(|outcome| outcome.as_ref().err());
                silence = silence.or(failures.find(|failure| matches!(failure, Failure::Unanswered(_))).cloned());
                outcomes.extend(wave.iter().zip(taken));
            }
        }
        outcomes
    }

    /// Sends one request. Several steps must be changes of grants, and no more than the node takes.
    async fn take(&self, steps: &[Step]) -> Outcome {
        let combined = Step::combining(steps).filter(|_| self.grants_per_step > 0);
        debug_assert!(combined.is_some() || steps.len() == 1, "only grants are combined");
        Ok((self.send)(combined.as_ref().unwrap_or(&steps[0])).await?)
    }
}

/// Withdraws and issues invitations, and returns the number of those changes that were not made. While a restriction is
/// missing, new invitations get no grants.
async fn change_invitations(
    plan: &Plan,
    lacks_restriction: bool,
    address: &Target,
    node: &NodeArguments,
    out: &Output,
) -> usize {
    let mut failed = 0;
    for org in &plan.withdraw {
        let command = InvitationCommand::Withdraw { organisation: org.clone() };
        let withdrawn = send(address, &command).await.map(drop);
        failed += usize::from(!report(format!("withdraw the invitation of {org}"), withdrawn, out));
    }
    if plan.invite.is_empty() {
        return failed;
    }
    let inviting = match Inviting::begin(node).await {
        Ok(inviting) => inviting,
        Err(error) => {
            complain(&format!("nobody is invited: {error}"));
            return failed + plan.invite.len() + plan.terms.values().map(Vec::len).sum::<usize>();
        }
    };
    for org in &plan.invite {
        let terms = plan.terms.get(org).map_or(&[][..], Vec::as_slice);
        match inviting.issue(org.clone(), Role::Member, None, None).await {
            Ok((draft, _)) => {
                // Nobody has the code before it is printed, so nobody can join before its terms are stored.
                let outcomes = add_terms(terms, lacks_restriction, address).await;
                say!(out, "invite {org}: {} (words: {})", draft.code, draft.words);
                out.push("changes", format!("invite {org}").into());
                let code = draft.code.to_string();
                out.push("invitations", json!({ "organisation": org.as_str(), "code": code, "words": draft.words }));
                for (step, outcome) in terms.iter().zip(outcomes) {
                    failed += usize::from(!report(step, outcome, out));
                }
            }
            Err(error) => failed += usize::from(!report(format!("invite {org}"), Err(error), out)) + terms.len(),
        }
    }
    failed
}

/// Takes the steps that give a new invitation its terms, and returns the outcome of each.
async fn add_terms(steps: &[Step], mut lacks_restriction: bool, address: &Target) -> Vec<Result<(), String>> {
    let mut outcomes = Vec::new();
    for step in steps {
        let outcome = match lacks_restriction && step.needs_restrictions() {
            true => Err("it could give more access than the file does, since a restriction has failed".to_owned()),
            false => send(address, step).await.map(drop).map_err(|error| error.to_string()),
        };
        lacks_restriction |= outcome.is_err() && step.restricts_partner();
        outcomes.push(outcome);
    }
    outcomes
}

/// Reports the outcome of a change, and returns whether the change was made.
fn report(change: impl Display, outcome: Result<(), impl Display>, out: &Output) -> bool {
    match &outcome {
        Ok(()) => tell(change, out),
        Err(error) => {
            complain(&format!("NOT DONE, {change}: {error}"));
            out.push("not_done", format!("{change}: {error}").into());
        }
    }
    outcome.is_ok()
}

/// Reports a change that was made, or that a preview would make.
pub(super) fn tell(change: impl Display, out: &Output) {
    say!(out, "{change}");
    out.push("changes", change.to_string().into());
}

#[cfg(test)]
mod tests;
