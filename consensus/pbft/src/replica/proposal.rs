//! Decides whether a backup accepts a fresh proposal. Proposals that a new view carries over were accepted before, and
//! are not checked again.

use super::Replica;
use crate::Sequence;
use crate::config::NEWER_THAN_THE_RULES;
use crate::io::Signatures;
use crate::log::{Content, Offer};

impl<S: Signatures> Replica<S> {
    /// Checks the offer for the sequence after the tip, and says why it is not acceptable now. A correct primary's
    /// offer passes once we have executed as far as the primary, since we then have the same state.
    pub(crate) fn judge(&mut self, sequence: Sequence, offer: &Offer) -> Result<Content, &'static str> {
        let known = self.log.get(sequence).and_then(|slot| slot.body(&offer.digest));
        let content = known.map(|stored| stored.content.clone()).ok_or("its body is gone")?;
        if sequence <= self.view_floor() {
            return Err("below where its view begins");
        }
        if self.is_silent_about(sequence) {
            return Err("we may have agreed to another before our machine stopped");
        }
        if !self.is_drained() {
            return Err("after a closing body that is not executed");
        }
        if sequence == 1 {
            let first = offer.digest == self.config.first_digest();
            return if first { Ok(content) } else { Err("not the first body that we were given") };
        }
        let body = &offer.body;
        if body.config.is_some() {
            return Err("a configuration outside an envelope, after the first body");
        }
        if body.envelopes.is_empty() && !body.checkpoint {
            return Err("empty, and asks for no checkpoint");
        }
        if body.envelopes.len() > self.config.limits.body_envelopes {
            return Err("more envelopes than the limit");
        }
        if body.proposed_time_ms.abs_diff(self.now) > self.config.timing.proposed_time_tolerance_ms {
            return Err("its time is too far from our clock");
        }
        if sequence - self.executed > self.config.limits.window.saturating_mul(4) {
            return Err("too far ahead of what we have executed");
        }
        self.judge_envelopes(offer)?;
        Ok(content)
    }

    /// Checks that every envelope is for this cluster, is the next of its origin, and is signed by it.
    fn judge_envelopes(&mut self, offer: &Offer) -> Result<(), &'static str> {
        let mut after = self.tip.origins.clone();
        for envelope in &offer.body.envelopes {
            if envelope.header.cluster != self.config.cluster {
                return Err("an envelope for another cluster");
            }
            if !self.config.allows(envelope) {
                return Err(NEWER_THAN_THE_RULES);
            }
            if !after.advance(&envelope.header) {
                return Err("an envelope that is not the next of its origin");
            }
            let key = self.origins.get(&envelope.header.origin).copied();
            let key = key.ok_or("an envelope of a node that may not submit")?;
            if !self.keys.verifies_envelope(&key, envelope) {
                return Err("an envelope that its origin has not signed");
            }
        }
        Ok(())
    }
}
