//! A step proves the change from one epoch of a ledger to the next.
//!
//! It is the entry that decided the new replicas, with the old replicas' certificate for their last height. If the old
//! replicas were lost, it is a takeover signed by their root, with the successor's certificate.

use super::signers::UNCERTIFIED_KEY;
use super::story::{Handover, Witnesses};
use super::text::{Lines, ParseError, line};
use super::verify::{Trusted, VerifyError};
use super::{Note, Orderers};
use waybill_ledger::epochs;
use waybill_ledger::epochs::{may_follow, taken_over};
use waybill_ledger::evidence::Proof;
use waybill_types::{Certificate, Codec, Epoch, Leaf, Member, Membership, Reconfiguration, Takeover};

/// More epochs than any honest ledger has. Bounds the work that a file can cause.
const STEPS_MAX: usize = 1024;
/// What a step's first line starts with.
const LABEL: &str = "epoch";

/// The proof of an epoch's start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The epoch that began.
    pub epoch: Epoch,
    /// The deciding vote, or the takeover.
    pub proof: Proof,
    /// The checkpoint of the previous epoch's last height or, after a takeover, the successor's checkpoint that covers
    /// it.
    pub note: Note,
}

impl Step {
    pub(super) fn render(&self, text: &mut String) {
        line(text, format_args!("{LABEL} {}", self.epoch));
        super::proof::render(&self.proof, text);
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
            let proof = super::proof::parse(lines)?;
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
    if let Some(takeover) = Leaf::from_bytes(&step.proof.leaf).ok().as_ref().and_then(taken_over) {
        take_over(trusted, takeover).map_err(error)?;
    }
    let certificate = trusted.certified(&step.note)?;
    let (leaf, actor) = trusted.proved(&step.proof, &certificate).map_err(error)?;
    hand_over(trusted, &leaf, actor, &certificate).map_err(error)?;
    if trusted.membership.epoch != step.epoch {
        return Err(error("the entry begins another epoch"));
    }
    Ok(())
}

/// Moves on to a successor's epoch. This must happen before the takeover's leaf is proved, because the successor signed
/// that proof.
pub(super) fn take_over(trusted: &mut Trusted, takeover: &Takeover) -> Result<(), &'static str> {
    if !takeover.follows(trusted.cluster, &trusted.membership) {
        return Err("the takeover does not follow these replicas, or its root has not signed it");
    }
    if !trusted.signers.keyring().knows_parties_of(takeover) {
        return Err(UNCERTIFIED_KEY);
    }
    trusted.signers.add([takeover.successor.clone()], &trusted.membership, None);
    trusted.earlier.push((takeover.last.height, Orderers::new(&trusted.membership)));
    trusted.membership = takeover.membership();
    Ok(())
}

/// Moves on to the epoch that a proved leaf has decided on. A takeover must have been through [`take_over`].
pub(super) fn hand_over(
    trusted: &mut Trusted,
    leaf: &Leaf,
    actor: Member,
    certificate: &Certificate,
) -> Result<(), &'static str> {
    let mut handover = Handover {
        ledger: trusted.ledger,
        members: trusted.membership.members.clone(),
        actor,
        time_ms: leaf.time_ms,
        height: leaf.height,
        witnesses: Witnesses::new(certificate, &trusted.membership),
        takeover: taken_over(leaf).cloned(),
    };
    if let Some(takeover) = &handover.takeover {
        handover.height = takeover.last.height;
        trusted.handovers.push(handover);
        return Ok(());
    }
    let Reconfiguration { membership: next, origins, left } = decided(leaf, certificate, &trusted.membership)?;
    handover.members.clone_from(&next.members);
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
