//! Verifies the receiver's signed request in a `Retrieve` entry.
//!
//! Without this check, a sender could report a pull that nobody asked for.

use super::{Call, StateMachine};
use crate::signatures::verify_request;
use waybill_types::entry::Retrieve;

impl StateMachine {
    /// Whether a node of the receiver has asked the origin's connector for these offsets of this ledger.
    pub(super) fn was_requested(&self, call: &Call, retrieve: &Retrieve) -> bool {
        let config = self.config();
        let Some(signed) = retrieve.signed_request(self.cluster.network, config.ledger, call.origin) else {
            return false;
        };
        let request = &signed.request;
        if retrieve.first < request.first || request.last < retrieve.last {
            return false;
        }
        // Checking the last offset is enough, because the offsets before it were sequenced no later.
        let ordered_ms = self.exchange().and_then(|exchange| exchange.ordered_by_ms(retrieve.last));
        if self.rules().deliver_at_once() && !request.covers_time(ordered_ms.unwrap_or(call.time_ms)) {
            return false;
        }
        let members = self.submitters.keys_of(request.signer);
        let mut keys = members.filter(|member| member.org == retrieve.receiver).map(|member| &member.key);
        let Some(newest) = keys.next() else { return false };
        // The key may have been rotated since the pull. Trying only one older key bounds the cost of a forgery.
        verify_request(&signed, newest) || keys.next().is_some_and(|key| verify_request(&signed, key))
    }
}
