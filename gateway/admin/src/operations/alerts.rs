//! This module serves `waybill alerts`: it decides who sees an alert, lists alerts, and marks one as expected.

use crate::dispatch::{AdminCommand, Applying, Authorised, Call, Encoded, Format, Request};
use crate::missing_evidence::MissingEvidence;
use crate::reply::{Refused, Reply, text, typed};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use waybill_broker::access::{CLUSTER, Session};
use waybill_broker::audit::{Change, Explain};
use waybill_broker::broker::Broker;
use waybill_ledger::findings::Subject;
use waybill_ledger::organisation::alerts::Alert;
use waybill_ledger::organisation::{AclOperation, ResourceKind};
use waybill_observe::alerts::AlertView;
use waybill_protocol::error::{Failure, Refusal};

/// Lists the alerts that the caller may see. In JSON, each alert has a line of its own.
#[derive(Clone, Debug)]
pub struct ListAlerts {
    /// Whether the node answers with a table or with JSON.
    pub format: Format,
}

impl Request for ListAlerts {
    fn encode(&self) -> Encoded {
        // The route takes no `format=table`.
        Encoded::of::<Self>().optional("format", (self.format == Format::Json).then_some(self.format))
    }
}

/// Marks an alert as expected.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Expecting {
    /// The alert's number.
    pub expect: u64,
}

/// There is no such alert, or the organisation's ledger has not taken the mark.
#[derive(Debug, thiserror::Error)]
#[error("{}", .0.explain())]
pub struct ExpectingError(pub Failure);

impl AdminCommand for Expecting {
    type Done = String;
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

    fn change(&self, _: &Broker) -> Option<Change> {
        Some(Change::new("alert", "expect", self.expect.to_string()))
    }

    fn apply(self, Authorised { broker, session, .. }: Authorised) -> Applying<Self::Error> {
        Box::pin(async move {
            let by = if session.is_operator() { "an operator" } else { session.context.principal.user() };
            let marked = broker.alerts.mark_expected(self.expect, by).await;
            marked.map(|()| format!("alert {} is marked as expected", self.expect)).map_err(ExpectingError)
        })
    }
}

/// Whether the session may see an alert. An alert can outlive its topic, or our access to the topic. ACLs then apply to
/// the topic's last known name.
pub fn is_visible(session: &Session, alert: &Alert) -> bool {
    session.may_see(ResourceKind::Cluster, CLUSTER) && alert.finding.topic.is_none_or(|id| session.may_see_known(id))
}

/// Whether an alert is about the session's own user, who then may not mark it unless they are a super user. The
/// detector learns from marks, so a stolen password must not be enough to silence the alerts about its use.
pub fn is_about(session: &Session, alert: &Alert) -> bool {
    matches!(&alert.finding.subject, Subject::User(name) if name == session.context.principal.user())
}

/// Counts the open alerts that the session may see, by their kind.
pub(super) fn count_open(broker: &Broker, session: &Session) -> BTreeMap<String, usize> {
    let mut counts = BTreeMap::new();
    for alert in broker.alerts.list().into_iter().filter(|alert| alert.is_open() && is_visible(session, alert)) {
        *counts.entry(alert.finding.kind).or_default() += 1;
    }
    counts
}

/// Lists the alerts, oldest first, so that the newest is at the bottom of the terminal.
pub(super) async fn list(call: Call) -> Reply {
    // A node that is cut off from our other nodes still shows what it has, since the operator needs that most then.
    let is_behind = call.ledgers().organisation_loaded().await.is_err();
    let warning = "most of our nodes do not answer, so the newest alerts may be missing";
    Ok(MissingEvidence(Vec::from_iter(is_behind.then(|| warning.to_owned()))).attach(listed(&call)?))
}

fn listed(call: &Call) -> Reply {
    let broker = &call.broker;
    let mut alerts = broker.alerts.list();
    let names = broker.naming.names();
    alerts.retain(|alert| is_visible(&call.session, alert));
    let views = alerts.iter().rev().map(|alert| AlertView::of(alert, &broker.ledgers.consensus, &names));
    match call.query() {
        "format=json" => {
            let lines: String = views.map(|view| format!("{}\n", view.to_json())).collect();
            typed("application/x-ndjson", lines)
        }
        "" if !broker.ledgers.system().rules().know_alerts() => {
            text("alerts need rules 0.2: see `waybill network rules`\n")
        }
        "" if alerts.is_empty() => text("no alerts\n"),
        "" => text(views.map(|view| view.to_string()).collect::<Vec<_>>().join("\n")),
        _ => Err(Refused::bad_request("the only parameter is format=json")),
    }
}
