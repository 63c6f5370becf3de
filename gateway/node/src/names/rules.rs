//! Decides what a name means for one use.
//!
//! [`decide`] implements the table in `docs/concepts/names.md`, row by row.

use waybill_ledger::organisation::{AclOperation, BoundBy};

/// What a client wants to do under a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Use {
    /// Anything but the following.
    Describe,
    /// Fetch records or files.
    Read,
    /// Send records or files, which creates a missing topic.
    Write,
    /// Ask for a new topic, as CreateTopics does.
    Create {
        /// Whether the topic's name or settings are those of an application's internal state.
        is_state: bool,
    },
}

impl From<AclOperation> for Use {
    fn from(operation: AclOperation) -> Self {
        match operation {
            AclOperation::Read => Use::Read,
            AclOperation::Write => Use::Write,
            _ => Use::Describe,
        }
    }
}

/// All that the rules ask about a name.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Facts {
    /// We have a topic of this name.
    pub is_own: bool,
    /// It is `ORG.x` for another organisation, and that prefix is not ours.
    pub is_full: bool,
    /// We have reserved, granted or deleted it, or its prefix is ours.
    pub is_reserved: bool,
    /// Our clients have seen it as an empty topic.
    pub is_awaited: bool,
    /// The name alone says that it holds an application's internal state.
    pub is_state_name: bool,
    /// Who has bound it.
    pub bound_by: Option<BoundBy>,
    /// It is `ORG.x`, and bound to a topic of another organisation than ORG.
    pub is_bound_to_third_party: bool,
    /// A partner's rule names both the topic and us. Only needed for [`Use::Create`].
    pub is_granted_exactly: bool,
    /// Whether we can use the partner's topic that the name could mean: the topic to which it is bound, whose full name
    /// it is, or that was first shared under this plain name.
    pub sharing: Sharing,
    /// How far that partner is trusted with plain names.
    pub trust: Trust,
}

/// Whether we can use a partner's topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Sharing {
    /// There is no such topic.
    #[default]
    Absent,
    NotGranted,
    Unaccepted,
    Declined,
    Shared {
        reads: bool,
        writes: bool,
    },
}

/// Whether writes under plain names may reach a partner.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Trust {
    #[default]
    None,
    /// It is in the core, and `plain.names.of.partners` is not set.
    Core,
    /// That setting covers it.
    Listed,
}

/// Where a name leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Meaning {
    /// To our own topic.
    Own,
    /// To the partner's topic.
    Partner,
    /// To nothing yet, and a write or CreateTopics makes a topic of ours.
    Free,
    /// To a partner's topic that cannot be used now. Nothing is created.
    Taken,
    /// To the partner's topic, but not for writes.
    NotForWrites,
    /// To nothing, until an operator frees it.
    Suspended,
}

/// Returns what a name means, by the first rule that applies.
pub(super) fn decide(facts: &Facts, wanted: Use) -> Meaning {
    let Facts { is_full, is_reserved, is_awaited, bound_by, sharing, trust, .. } = *facts;
    if facts.is_own {
        return Meaning::Own;
    }
    if facts.is_bound_to_third_party {
        return Meaning::Suspended;
    }
    if let Use::Create { is_state } = wanted {
        let is_taken = match bound_by {
            // A tool that browses a partner's `connect-configs` must not make our Connect adopt it.
            Some(BoundBy::Client | BoundBy::WaitingClient) if !is_full => !facts.is_state_name,
            Some(_) => true,
            None if is_full => facts.is_granted_exactly || !matches!(sharing, Sharing::Absent | Sharing::NotGranted),
            None => facts.is_granted_exactly && !is_reserved && !is_state,
        };
        return if is_taken { Meaning::Taken } else { Meaning::Free };
    }
    let Sharing::Shared { reads, writes } = sharing else {
        return if is_full || bound_by.is_some() { Meaning::Taken } else { Meaning::Free };
    };
    if is_full {
        // Reading and writing are granted one after the other, and a client that waits must outlast the first.
        let is_lacking = wanted == Use::Read && !reads || wanted == Use::Write && !writes;
        return if is_awaited && is_lacking { Meaning::Taken } else { Meaning::Partner };
    }
    let carries_writes = match bound_by {
        Some(BoundBy::Operator | BoundBy::Upgrade) => true,
        // Without this binding, a write would have gone to a topic of our own.
        Some(BoundBy::WaitingClient) => trust == Trust::Listed,
        None if is_reserved => return Meaning::Free,
        None if is_awaited && trust != Trust::Listed && (wanted == Use::Write || !reads) => return Meaning::Free,
        Some(BoundBy::Client) | None => trust != Trust::None,
    };
    if wanted == Use::Write && !carries_writes { Meaning::NotForWrites } else { Meaning::Partner }
}

/// Whether a topic holds an application's internal state, which is never shared by default.
pub fn is_own_state(name: &str, settings: &[(String, String)]) -> bool {
    let compacted = |(key, value): &(String, String)| key == "cleanup.policy" && value.contains("compact");
    // The suffixes of Kafka Streams' changelog, repartition and foreign-key join topics.
    let of_streams = ["-changelog", "-repartition", "-subscription-registration-topic", "-subscription-response-topic"];
    let of_connect = ["connect-configs", "connect-offsets", "connect-status"];
    name.starts_with('_')
        || of_connect.contains(&name)
        || settings.iter().any(compacted)
        || of_streams.iter().any(|end| name.ends_with(end))
}
