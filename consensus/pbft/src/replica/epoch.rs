//! Ends an epoch, so that a ledger's replicas can change.
//!
//! Membership changes through entries on the ledger itself. A body with such an entry is a *closing* body: nothing
//! after it is proposed, accepted or executed until it has executed. The pipeline is therefore empty when the ledger
//! reports whether the epoch ends there. If it does, nothing more is sequenced in this epoch. The replicas continue,
//! changing views if necessary, until that height has a stable checkpoint: **the old epoch certifies its own last
//! height**, and with that state the members of the next epoch. The next epoch runs in a new `Replica`, and no vote
//! carries over.
//!
//! A view change can bring back a closing body from an earlier view, at a sequence below a proposal from a later view.
//! That proposal may even be committed. If the epoch ends below it, the proposal is void: no replica has executed it,
//! and its envelopes are submitted again.

use super::Replica;
use crate::Sequence;
use crate::io::{Event, Output, Signatures};
use crate::message::Message;
use alloc::vec::Vec;
use bytes::Bytes;
use waybill_types::{Certificate, Envelope};

/// Returns the reply to a message from an epoch that has ended. The reply carries `last`, the certificate of that
/// epoch's last height. Only messages that ask for something get a reply, since two replicas would otherwise keep
/// answering each other.
pub fn answer_straggler(message: &Bytes, last: &Certificate) -> Option<Bytes> {
    let (epoch, message) = Message::from_wire(message).ok()?;
    // A waiting replica keeps sending one of these three messages. If it only waits for its own submission, it only
    // sends complaints.
    let asks = matches!(message, Message::Status(_) | Message::Complain(_) | Message::ViewChange(_));
    (asks && epoch == last.checkpoint.epoch).then(|| Message::Stable(last.clone()).to_wire(epoch))
}

impl<S: Signatures> Replica<S> {
    /// Our envelopes that this epoch has not executed, in order, to be submitted in the next epoch.
    pub fn into_submissions(self) -> Vec<Envelope> {
        self.submissions.ours().cloned().collect()
    }

    /// Whether there is no closing body between the last executed sequence and the tip.
    pub(crate) fn is_drained(&self) -> bool {
        self.tip.closing <= self.executed
    }

    /// Handles the ledger's report that the epoch ends at sequence `last`.
    pub(crate) fn end_epoch(&mut self, last: Sequence, out: &mut Vec<Output>) {
        if last <= self.config.base {
            // The report is about the end of the previous epoch. This epoch has not executed anything yet.
            return;
        }
        if self.delivered.sequence != last {
            // The epoch ended at a body that is not a closing one, and later bodies were already delivered.
            self.halted = true;
            out.push(Output::Event(Event::ShellMisbehaved("ended the epoch with a body that does not close")));
            return;
        }
        self.log.end_at(last);
        self.wanted.retain(|(at, _)| *at <= last);
        self.tip = self.delivered.clone();
        self.retire(out);
    }

    /// Ends the epoch once its last height has a stable checkpoint.
    pub(crate) fn retire(&mut self, out: &mut Vec<Output>) {
        let stable = self.checkpoints.stable.as_ref();
        let last = stable.filter(|stable| Some(stable.checkpoint.height) == self.log.end() && !self.halted);
        if let Some(certificate) = last.cloned() {
            self.halted = true;
            out.push(Output::EpochEnded(certificate));
        }
    }
}
