//! A step from one epoch of a ledger to the next: the transaction that decided the new replicas, with the old replicas'
//! certificate for their last height.

use super::story::{Handover, Witnesses};
use super::text::{Lines, ParseError, line};
use super::verify::{Trusted, VerifyError};
use super::{Note, Orderers};
use crate::epochs::{self, may_follow};
use crate::evidence::Proof;
use waybill_types::{Certificate, Epoch, Leaf, Member, Membership, Reconfiguration};

/// More epochs than any honest ledger has. Bounds the work that a file can cause.
const STEPS_MAX: usize = 1024;
/// What a step's first line starts with.
const LABEL: &str = "epoch";

/// The proof of an epoch's start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The epoch that began.
    pub epoch: Epoch,
    /// The deciding vote.
    pub proof: Proof,
    /// The checkpoint of the previous epoch's last height.
    pub note: Note,
}

impl Step {
    pub(super) fn render(&self, text: &mut String) {
        line(text, format_args!("{LABEL} {}", self.epoch));
        self.proof.render(text);
        text.push('\n');
        self.note.render(text);
        text.push('\n');
    }

    /// Parses all consecutive steps, each with the empty line after it.
    pub(super) fn parse_all(lines: &mut Lines<'_>) -> Result<Vec<Self>, ParseError> {
        let mut steps = Vec::new();
        while lines.peek()?.split_once(' ').is_some_and(|(label, _)| label == LABEL) {
            if steps.len() == STEPS_MAX {
                return Err(ParseError::TooLarge);
            }
            let epoch = lines.number(LABEL, "epoch and its number")?;
            let proof = Proof::parse(lines)?;
            let note = Note::parse(lines)?;
            lines.empty()?;
            steps.push(Step { epoch, proof, note });
        }
        Ok(steps)
    }
}

/// Verifies all steps from a ledger's first replicas on. Afterwards `trusted` holds the last epoch's replicas.
pub(super) fn follow(steps: &[Step], trusted: &mut Trusted) -> Result<(), VerifyError> {
    steps.iter().try_for_each(|step| take(step, trusted))
}

fn take(step: &Step, trusted: &mut Trusted) -> Result<(), VerifyError> {
    let error = |reason| VerifyError::Evidence { section: format!("{LABEL} {}", step.epoch), reason };
    let certificate = trusted.certified(&step.note)?;
    let (leaf, actor) = trusted.proved(&step.proof, &certificate).map_err(error)?;
    hand_over(trusted, &leaf, actor, &certificate).map_err(error)?;
    if trusted.membership.epoch != step.epoch {
        return Err(error("the entry begins another epoch"));
    }
    Ok(())
}

/// Moves on to the epoch that a proved leaf has decided on.
pub(super) fn hand_over(
    trusted: &mut Trusted,
    leaf: &Leaf,
    actor: Member,
    certificate: &Certificate,
) -> Result<(), &'static str> {
    let Reconfiguration { membership: next, origins, left } = decided(leaf, certificate, &trusted.membership)?;
    let handover = Handover {
        ledger: trusted.ledger,
        members: next.members.clone(),
        actor,
        time_ms: leaf.time_ms,
        height: leaf.height,
        witnesses: Witnesses::new(certificate, &trusted.membership),
    };
    trusted.signers.add(next.members.iter().cloned().chain(origins), &trusted.membership, epochs::wanted_rules(&left));
    next.members.iter().try_for_each(|member| trusted.signers.check(member))?;
    trusted.earlier.push((leaf.height, Orderers::new(&trusted.membership)));
    trusted.membership = next;
    trusted.handovers.push(handover);
    Ok(())
}

/// The reconfiguration that follows `current`, provided that the leaf decided it in the last block that `current`
/// certified.
fn decided(leaf: &Leaf, certificate: &Certificate, current: &Membership) -> Result<Reconfiguration, &'static str> {
    let next = epochs::decided(leaf).ok_or("the entry decides on no replicas")?;
    // An epoch ends with the deciding block, so that block's certificate is the epoch's last.
    if leaf.height != certificate.checkpoint.height {
        return Err("the checkpoint is not that of the epoch's last block");
    }
    if !may_follow(current, &next.membership) {
        return Err("these replicas cannot follow those before them");
    }
    Ok(next.clone())
}
