//! This module says, in plain words, who sequenced a story's events and who countersigned them.

use super::Story;
use std::collections::BTreeSet;
use std::fmt;
use waybill_ledger::witness::CLOCK_TOLERANCE_MS;
use waybill_types::calendar::utc;
use waybill_types::{Membership, OrgId};

/// The organisations that sequence a ledger in one epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Orderers {
    /// The organisations' names, sorted and without duplicates.
    pub organisations: Vec<OrgId>,
    /// How many replicas they run.
    pub replicas: usize,
}

impl Orderers {
    pub(super) fn new(membership: &Membership) -> Self {
        let organisations: BTreeSet<_> = membership.members.iter().map(|member| member.org.clone()).collect();
        Orderers { organisations: organisations.into_iter().collect(), replicas: membership.size() }
    }

    /// Returns the organisation, if a single one sequences the ledger.
    pub fn alone(&self) -> Option<&OrgId> {
        self.organisations.first().filter(|_| self.organisations.len() == 1)
    }
}

impl fmt::Display for Orderers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.alone(), self.replicas) {
            (Some(org), 1) => write!(f, "{org} alone, on one node"),
            (Some(org), replicas) => write!(f, "{org} alone, on {replicas} of its own nodes"),
            (None, _) => {
                let names: Vec<_> = self.organisations.iter().map(OrgId::as_str).collect();
                write!(f, "{} organisations together ({})", names.len(), names.join(", "))
            }
        }
    }
}

impl Story {
    /// "Sequenced by ...", as a sentence.
    pub(super) fn who_ordered(&self) -> String {
        let all: Vec<_> = self.orderers.iter().map(Orderers::to_string).collect();
        format!("Sequenced by {}.", all.join(", then by "))
    }

    /// Returns an organisation that has sequenced some of the story alone, if there is one.
    pub(super) fn lone_orderer(&self) -> Option<&OrgId> {
        self.orderers.iter().find_map(Orderers::alone)
    }

    /// A sentence on the countersignatures, unless several organisations have certified the checkpoint anyway.
    pub(super) fn who_countersigned(&self) -> Option<String> {
        if self.countersignatures.is_empty() {
            let org = self.orderers.last()?.alone()?;
            return Some(format!("NOT COUNTERSIGNED: order and times rest on the word of {org}."));
        }
        let all: Vec<_> = self.countersignatures.iter().map(ToString::to_string).collect();
        Some(format!("Countersigned by {}.", all.join(", by ")))
    }

    /// Returns a warning if a witness countersigned the latest event before its recorded time, by more than the clock
    /// tolerance.
    pub(super) fn time_warning(&self) -> Option<String> {
        let latest_ms = self.events.iter().map(|event| event.time_ms).max()?;
        let witness = self.countersignatures.iter().min_by_key(|signed| signed.time_s)?;
        let seen_ms = witness.time_s.saturating_mul(1000);
        (latest_ms > seen_ms.saturating_add(CLOCK_TOLERANCE_MS)).then(|| {
            format!(
                "TIMES CONTRADICT: the ledger says {}, but {} had countersigned that by {}. \
                 One of the clocks was wrong.",
                utc(latest_ms),
                witness.org,
                utc(seen_ms)
            )
        })
    }
}
