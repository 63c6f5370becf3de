//! Lists the grants that an operator reopens by confirming a restore, and leaves out those that are not wanted.
//!
//! A backup has the grants of its time. The lost node may have revoked some since, and only honest partners show such a
//! revocation. So the operator has the last word.

use super::RestoreCatchUp;
use crate::ledgers::Ledgers;
use crate::registry::{self, decisions};
use std::collections::BTreeSet;
use std::io;
use std::time::Duration;
use tokio::time::Instant;
use waybill_consensus::node::Node;
use waybill_ledger::state_machine::decisions::DecisionStep;
use waybill_types::access::{AlterAccess, Grant, PartnerOperation, TopicPattern};
use waybill_types::calendar::utc;
use waybill_types::entry::SystemChange;
use waybill_types::{OrgId, Outcome};

const REVOKE_TIMEOUT: Duration = Duration::from_secs(20);
/// Stands for every organisation where an operator names a partner.
const EVERYBODY: &str = "*";

/// What a restored node holds back until its operator confirms.
#[derive(Clone, Debug, Default)]
pub struct Reopening {
    /// How many partitions are withheld.
    pub partitions: usize,
    /// How many lost changes of ours are not published again, because they give access.
    pub changes: usize,
    /// The unheard partners that run a release which cannot show what it knows.
    pub partners: Vec<OrgId>,
    /// The grants that the confirmation puts into effect.
    pub grants: BTreeSet<Grant>,
}

/// Why a restore was not confirmed.
#[derive(Debug, thiserror::Error)]
pub enum ReopeningError {
    /// The operator has named a grant that is not among the reopened ones.
    #[error(
        "--except {0}: the confirmation reopens no such grant, and nothing was changed. `waybill recover` lists them"
    )]
    NoSuchGrant(String),
    /// A grant could not be revoked.
    #[error("the restore is not confirmed, since a grant could not be left out: {0}")]
    NotRevoked(String),
    /// The confirmation could not be written.
    #[error("the confirmation cannot be stored: {0}")]
    NotStored(#[source] io::Error),
}

impl Reopening {
    /// Finds what waits for the operator at this node.
    pub fn find(node: &Node, catch_up: &RestoreCatchUp) -> Self {
        let system = node.global().system();
        let withheld = catch_up.withheld_ledgers(node);
        let unheard = system.decisions().into_iter().flat_map(|decisions| decisions.unheard().keys());
        let partners = Vec::from_iter(
            unheard.filter(|it| !catch_up.is_confirmed() && decisions::cannot_answer(node, it)).cloned(),
        );
        let lost = Vec::from_iter(system.lost_changes().iter().filter(|it| decisions::needs_confirmation(&system, it)));
        if withheld.is_empty() && partners.is_empty() && lost.is_empty() {
            return Reopening::default();
        }

        // A grant is reopened if it applies to a topic that is held back, or is held back itself.
        let mut topics: BTreeSet<_> = withheld.iter().map(|ledger| ledger.topic).collect();
        let mut lost_grants = BTreeSet::new();
        for lost in &lost {
            match &lost.change {
                SystemChange::RepeatTopic(repeat) => topics.extend([repeat.topic.id]),
                SystemChange::EndPartnerHold(end) => topics.extend([end.topic]),
                SystemChange::AlterAccess(AlterAccess { removed, added }) => {
                    lost_grants.extend(added);
                    let undenied = removed.iter().flat_map(|denial| system.topics_matching(node.org(), &denial.topics));
                    topics.extend(undenied.map(|topic| topic.id));
                }
                _ => {}
            }
        }
        let mut grants = system.grants_of(node.org());
        grants.retain(|grant| {
            let is_reopened = lost_grants.contains(grant)
                || partners.iter().any(|partner| grant.partner.as_ref().is_none_or(|named| named == partner))
                || system.topics_matching(node.org(), &grant.topics).any(|topic| topics.contains(&topic.id));
            is_reopened && grant.allow && grant.until_ms.is_none_or(|until_ms| until_ms > node.clock().now_ms())
        });
        Reopening { partitions: withheld.len(), changes: lost.len(), partners, grants }
    }

    /// Whether nothing waits for the operator.
    pub fn is_empty(&self) -> bool {
        self.partitions == 0 && self.changes == 0 && self.partners.is_empty()
    }

    /// Revokes the grants that `except` names, and then confirms the rest. Returns the revoked ones.
    ///
    /// Each exception is a partner, or a partner and its grant's topics as in `globex:orders-*`.
    pub async fn confirm(
        &mut self,
        ledgers: &Ledgers,
        catch_up: &RestoreCatchUp,
        except: &[String],
    ) -> Result<BTreeSet<Grant>, ReopeningError> {
        if let Some(unknown) = except.iter().find(|named| !self.grants.iter().any(|grant| is_named(grant, named))) {
            return Err(ReopeningError::NoSuchGrant(unknown.clone()));
        }
        let (revoked, kept): (BTreeSet<_>, _) =
            std::mem::take(&mut self.grants).into_iter().partition(|it| except.iter().any(|named| is_named(it, named)));
        self.grants = kept;
        if !revoked.is_empty() {
            let change = AlterAccess { removed: revoked.iter().cloned().collect(), added: Vec::new() };
            let ordered = registry::order(ledgers, SystemChange::AlterAccess(change), Instant::now() + REVOKE_TIMEOUT);
            match ordered.await.map_err(|failure| ReopeningError::NotRevoked(failure.into_parts().1))? {
                Outcome::Recorded => {}
                refused => return Err(ReopeningError::NotRevoked(format!("{refused:?}"))),
            }
        }
        let confirmed = decisions::decide(ledgers, DecisionStep::Confirm).await;
        confirmed.map_err(|error| ReopeningError::NotStored(io::Error::other(error)))?;
        catch_up.confirm().await.map_err(ReopeningError::NotStored)?;
        Ok(revoked)
    }
}

/// Describes a grant that allows something, such as "globex may read orders".
pub fn describe_grant(grant: &Grant) -> String {
    let partner = grant.partner.as_ref().map_or("every partner", OrgId::as_str);
    let operation = if grant.operation == PartnerOperation::Read { "read" } else { "write" };
    let until = grant.until_ms.map(|until_ms| format!(" until {}", utc(until_ms))).unwrap_or_default();
    format!("{partner} may {operation} {}{until}", grant.topics)
}

fn is_named(grant: &Grant, named: &str) -> bool {
    let (partner, topics) = named.split_once(':').map_or((named, None), |(partner, topics)| (partner, Some(topics)));
    grant.partner.as_ref().map_or(EVERYBODY, OrgId::as_str) == partner
        && topics.is_none_or(|topics| TopicPattern::from(topics) == grant.topics)
}
