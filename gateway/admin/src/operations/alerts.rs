//! Who sees an alert, and marking one as expected.

use super::{AdminCommand, Applying, Authorised};
use serde::{Deserialize, Serialize};
use waybill_broker::access::{CLUSTER, Session};
use waybill_broker::audit::{Change, Explain};
use waybill_broker::broker::Broker;
use waybill_ledger::findings::Subject;
use waybill_ledger::organisation::alerts::Alert;
use waybill_ledger::organisation::{AclOperation, ResourceKind};
use waybill_protocol::error::{Failure, Refusal};

/// Marks an alert as expected.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Expecting {
    /// The alert's number.
    pub expect: u64,
}

impl Expecting {
    /// Where alerts are listed and marked.
    pub const PATH: &str = "/v1/alerts";
}

/// There is no such alert, or the organisation's ledger has not taken the mark.
#[derive(Debug, thiserror::Error)]
#[error("{}", .0.explain())]
pub struct ExpectingError(pub Failure);

impl AdminCommand for Expecting {
    type Error = ExpectingError;

    fn authorise(&self, broker: &Broker, session: &Session) -> Result<(), Failure> {
        session.cluster(AclOperation::Alter)?;
        let id = self.expect;
        let reason = match broker.alerts.list().iter().find(|alert| alert.id == id) {
            _ if session.is_super_user() => return Ok(()),
            Some(alert) if is_visible(session, alert) && !is_about(session, alert) => return Ok(()),
            Some(alert) if is_visible(session, alert) => {
                format!("alert {id} is about you, so another user must mark it")
            }
            _ => format!("there is no alert {id} that you may see"),
        };
        session.note_refusal("alert", &id.to_string(), &reason);
        Err(Failure::new(Refusal::ClusterDenied, reason))
    }

    fn change(&self, _: &Broker) -> Change {
        Change::new("alert", "expect", self.expect.to_string())
    }

    fn apply(self, Authorised { broker, session, .. }: Authorised) -> Applying<Self::Error> {
        Box::pin(async move {
            let by = if session.is_operator() { "an operator" } else { session.context.principal.user() };
            let marked = broker.alerts.mark_expected(self.expect, by).await;
            marked.map(|()| format!("alert {} is marked as expected", self.expect)).map_err(ExpectingError)
        })
    }
}

/// An alert outlives its topic, and our access to it. Then ACLs apply to the name that it had last.
pub fn is_visible(session: &Session, alert: &Alert) -> bool {
    session.may_see(ResourceKind::Cluster, CLUSTER) && alert.finding.topic.is_none_or(|id| session.may_see_known(id))
}

/// The detector learns from a mark, so a stolen password must not be enough to silence the alerts about its use.
pub fn is_about(session: &Session, alert: &Alert) -> bool {
    matches!(&alert.finding.subject, Subject::User(name) if name == session.context.principal.user())
}
