//! Detects that this replica has lost its own votes.
//!
//! A replica that was restored from a backup, or started with an empty disk and its old key, must not vote, because it
//! could contradict itself. It cannot detect this alone, but peers show it its own signatures: in certificates, in view
//! changes, in the prepares that answer its proposals, and in reminders of its prepares. The replica halts when it sees
//! a signature that it has no record of. This is the second line of defence. The first is that the shell binds each key
//! to its journal.

use super::Replica;
use crate::io::{Output, Signatures};
use crate::message::{Prepared, Reminder};
use crate::new_view::{Claim, VerifiedOpening};
use crate::vote::Kind;
use crate::{ReplicaIndex, Sequence, View};
use alloc::vec::Vec;
use waybill_types::Certificate;

impl<S: Signatures> Replica<S> {
    /// Checks that we remember our signature, if there is one, on a verified certificate above the low watermark.
    pub(crate) fn remembers_checkpoint(&mut self, certificate: &Certificate, out: &mut Vec<Output>) -> bool {
        let me = self.config.me;
        let height = certificate.checkpoint.height;
        let signed = certificate.signatures.iter().any(|(index, _)| *index == me);
        // A single replica does not sync its checkpoints, so it may lose one that it will simply sign again.
        let will_sign_again =
            self.config.membership.size() == 1 && self.log.get(height).is_some_and(|slot| slot.prepared.is_some());
        let forgotten = signed && !will_sign_again && height > self.checkpoints.signed.max(self.log.low());
        if forgotten {
            self.forget("a checkpoint", 0, height, out);
        }
        !forgotten
    }

    /// Checks that we remember our signatures, if there are any, in a verified opening.
    pub(crate) fn remembers_opening(&mut self, view: View, opening: &VerifiedOpening, out: &mut Vec<Output>) -> bool {
        if view > self.view && opening.replicas.contains(&self.config.me) {
            self.forget("a view change", view, 0, out);
            return false;
        }
        self.remembers_claims(&opening.claims, out)
    }

    /// Checks that we remember our signatures, if there are any, in verified view changes.
    pub(crate) fn remembers_claims(&mut self, claims: &[Claim], out: &mut Vec<Output>) -> bool {
        let prepared = claims.iter().flat_map(|claim| &claim.prepared);
        prepared.into_iter().all(|prepared| self.remembers_prepared(prepared, out))
    }

    /// Checks that we remember our prepare or proposal, if there is one, in a verified prepared certificate.
    fn remembers_prepared(&mut self, prepared: &Prepared, out: &mut Vec<Output>) -> bool {
        let Prepared { view, sequence, prepares, .. } = prepared;
        let me = self.config.me;
        let signed = self.config.primary(*view) == me || prepares.iter().any(|(index, _)| *index == me);
        !signed || self.remembers_vote(*view, *sequence, out)
    }

    /// Handles a peer's reminder of one of our prepares. A peer sends a reminder if our status showed no proposal at
    /// that sequence, or if we have since prepared a different one. The status may be out of date, so we may know the
    /// vote by now.
    pub(crate) fn on_reminder(&mut self, from: ReplicaIndex, reminder: Reminder, out: &mut Vec<Output>) {
        let Reminder { view, sequence, digest, signature } = reminder;
        if !self.log.contains(sequence) || view < self.view {
            return;
        }
        if !self.keys.verifies(self.config.me, Kind::Prepare, view, sequence, &digest, &signature) {
            return self.blame(from, "a reminder of what we have not signed", out);
        }
        let accepted = self.log.get(sequence).and_then(|slot| slot.accepted.as_ref());
        if accepted.is_some_and(|accepted| accepted.view == view && accepted.digest != digest) {
            return self.forget("two contents for one place", view, sequence, out);
        }
        self.remembers_vote(view, sequence, out);
    }

    /// Checks that we remember proposing or accepting something at this sequence, in this view or a later one. The
    /// caller has verified our signature on it.
    pub(crate) fn remembers_vote(&mut self, view: View, sequence: Sequence, out: &mut Vec<Output>) -> bool {
        let accepted = self.log.get(sequence).and_then(|slot| slot.accepted.as_ref());
        // Votes from earlier views may have been dropped from the journal, along with those views' openings.
        let known = view < self.view
            || !self.log.contains(sequence)
            || self.is_silent_about(sequence)
            || accepted.is_some_and(|accepted| accepted.view >= view);
        if !known {
            self.forget("a proposal or a prepare", view, sequence, out);
        }
        known
    }

    pub(crate) fn forget(&mut self, what: &'static str, view: View, sequence: Sequence, out: &mut Vec<Output>) {
        self.halted = true;
        out.push(Output::Forgotten { what, view, sequence });
    }
}
