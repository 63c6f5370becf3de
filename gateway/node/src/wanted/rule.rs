//! This module holds the rule that says whether a node should hold a batch. It reads nothing, so that a table can test
//! it.

/// How a batch has come to be the organisation's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Origin {
    /// The organisation has sent the batch.
    Sent,
    /// A partner has sent the batch.
    Received,
}

/// Whether a node should hold a batch. Each answer asks for more than the one before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Want {
    /// The stores should have no copy, or need none.
    No,
    /// We have not signed for this partner's batch yet. A stored copy is kept, but a missing one is no loss.
    Unsigned,
    /// An existing copy is kept and backed up. A missing copy is no loss, since our nodes may have had a reason to drop
    /// it.
    IfAny,
    /// The batch is missing if the node has no copy.
    Yes,
}

/// Whether a batch is still part of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Life {
    /// Consumers can read the batch.
    Live,
    /// The batch's file is dropped, but one of our sinks or receipt archives has yet to write it.
    KeptForSink,
    /// The batch is deleted, dropped or erased, or it is a marker and never had a payload.
    Gone,
}

/// What the ledgers say of a batch, as far as the rule depends on it.
#[derive(Clone, Copy, Debug)]
pub(super) enum Facts {
    Sent {
        is_live: bool,
        /// Whether the payload is rebuilt from a source's original file, so that no store has it.
        is_in_place: bool,
    },
    Received(ReceivedFacts),
}

/// What the ledgers say of a partner's batch.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReceivedFacts {
    pub life: Life,
    /// Whether an operator has declined the topic and dropped our copies.
    pub is_declined: bool,
    /// Whether the ledger has our organisation's receipt.
    pub is_signed_for: bool,
    /// Whether consumers are kept from the batch, for example by a quarantine.
    pub is_withheld: bool,
    /// Whether our replica still follows the ledger.
    pub is_followed: bool,
    /// Whether the sender has replaced the payload since it was sent.
    pub is_rewritten: bool,
    /// Whether we pull the topic's batches before a consumer asks for them.
    pub pulls_ahead: bool,
    /// Whether an operator has given the batch up as lost.
    pub is_given_up: bool,
}

/// Decides whether a node with a connector should hold a batch.
pub(super) fn want(facts: Facts) -> Want {
    match facts {
        Facts::Sent { is_live: true, is_in_place: false } => Want::Yes,
        Facts::Sent { .. } => Want::No,
        Facts::Received(batch) => match batch {
            ReceivedFacts { life: Life::Gone, .. } | ReceivedFacts { is_declined: true, .. } => Want::No,
            ReceivedFacts { is_signed_for: false, .. } => Want::Unsigned,
            ReceivedFacts { life: Life::KeptForSink, .. } | ReceivedFacts { is_withheld: true, .. } => Want::IfAny,
            // A former reader destroys copies on proofs that it does not store, so it cannot tell erased from lost.
            ReceivedFacts { is_followed: false, .. } => Want::IfAny,
            // The earlier payload may be destroyed, and the rewrite is pulled only when a consumer asks for it.
            ReceivedFacts { is_rewritten: true, pulls_ahead: false, .. } => Want::IfAny,
            ReceivedFacts { is_given_up: true, .. } => Want::IfAny,
            _ => Want::Yes,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_holds_its_organisations_live_batches_unless_they_stay_in_place() {
        for (is_live, is_in_place, expected) in
            [(true, false, Want::Yes), (true, true, Want::No), (false, false, Want::No), (false, true, Want::No)]
        {
            let facts = Facts::Sent { is_live, is_in_place };
            assert_eq!(want(facts), expected, "{facts:?}");
        }
    }

    #[test]
    fn a_node_holds_what_its_organisation_has_signed_for_unless_it_may_have_dropped_it() {
        let signed = ReceivedFacts {
            life: Life::Live,
            is_declined: false,
            is_signed_for: true,
            is_withheld: false,
            is_followed: true,
            is_rewritten: false,
            pulls_ahead: true,
            is_given_up: false,
        };
        let unsigned = ReceivedFacts { is_signed_for: false, ..signed };
        let lazy = ReceivedFacts { pulls_ahead: false, ..signed };
        for (case, facts, expected) in [
            ("signed for", signed, Want::Yes),
            ("on a lazy topic", lazy, Want::Yes),
            ("rewritten", ReceivedFacts { is_rewritten: true, ..signed }, Want::Yes),
            ("rewritten on a lazy topic", ReceivedFacts { is_rewritten: true, ..lazy }, Want::IfAny),
            ("kept for a sink", ReceivedFacts { life: Life::KeptForSink, ..signed }, Want::IfAny),
            ("withheld", ReceivedFacts { is_withheld: true, ..signed }, Want::IfAny),
            ("at a former reader", ReceivedFacts { is_followed: false, ..signed }, Want::IfAny),
            ("given up", ReceivedFacts { is_given_up: true, ..signed }, Want::IfAny),
            ("unsigned", unsigned, Want::Unsigned),
            ("unsigned and kept for a sink", ReceivedFacts { life: Life::KeptForSink, ..unsigned }, Want::Unsigned),
            ("unsigned and withheld", ReceivedFacts { is_withheld: true, ..unsigned }, Want::Unsigned),
            ("unsigned at a former reader", ReceivedFacts { is_followed: false, ..unsigned }, Want::Unsigned),
            ("gone", ReceivedFacts { life: Life::Gone, ..signed }, Want::No),
            ("gone and unsigned", ReceivedFacts { life: Life::Gone, ..unsigned }, Want::No),
            ("gone and given up", ReceivedFacts { life: Life::Gone, is_given_up: true, ..signed }, Want::No),
            ("declined", ReceivedFacts { is_declined: true, ..signed }, Want::No),
            ("declined and unsigned", ReceivedFacts { is_declined: true, ..unsigned }, Want::No),
        ] {
            assert_eq!(want(Facts::Received(facts)), expected, "{case}");
        }
    }
}
