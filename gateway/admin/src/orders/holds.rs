//! Holds on partners.

use super::{Order, Told, find_topic, with_fields};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use waybill_broker::access::Session;
use waybill_broker::audit::Change;
use waybill_broker::broker::Broker;
use waybill_broker::observe::detector::Signal;
use waybill_node::holds;
use waybill_protocol::error::Failure;
use waybill_types::OrgId;

/// What an operator decides about a partner.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "action", rename_all = "lowercase", deny_unknown_fields)]
pub enum HoldOrder {
    /// Place a hold.
    Place {
        /// One of our topics.
        topic: String,
        /// Who is to be held.
        partner: String,
        /// `pulls`, `writes` or `both`.
        pause: String,
        /// Why. Every organisation can read it.
        reason: String,
    },
    /// End it, and let the partner go on.
    Release {
        /// One of our topics.
        topic: String,
        /// Who is held.
        partner: String,
        /// Why. Every organisation can read it.
        reason: String,
    },
    /// End it, and take away the access that it has paused.
    Revoke {
        /// One of our topics.
        topic: String,
        /// Who is held.
        partner: String,
        /// Why. Every organisation can read it.
        reason: String,
    },
}

impl HoldOrder {
    /// Where holds are listed, and orders taken.
    pub const PATH: &str = "/v1/partner-holds";
}

impl Order for HoldOrder {
    fn authorise(&self, _: &Broker, session: &Session) -> Result<(), Failure> {
        session.may_change_grants()
    }

    fn change(&self, _: &Broker) -> Change {
        let (action, topic) = match self {
            HoldOrder::Place { topic, .. } => ("place", topic),
            HoldOrder::Release { topic, .. } => ("release", topic),
            HoldOrder::Revoke { topic, .. } => ("revoke", topic),
        };
        with_fields(Change::new("hold", action, topic), self, &["partner", "pause", "reason"])
    }

    fn carry_out(self, broker: Arc<Broker>, session: Session) -> Told {
        Box::pin(carry_out(broker, session, self))
    }
}

async fn carry_out(broker: Arc<Broker>, session: Session, order: HoldOrder) -> Result<String, String> {
    let (HoldOrder::Place { topic, partner, reason, .. }
    | HoldOrder::Release { topic, partner, reason }
    | HoldOrder::Revoke { topic, partner, reason }) = &order;
    let (ledgers, topic) = (&broker.ledgers, find_topic(&broker.naming, topic)?.id);
    let partner = OrgId::new(partner).map_err(|_| format!("{partner:?} is not the name of an organisation"))?;
    let by = &if session.is_operator() { "the HTTP port".into() } else { session.context.principal.to_string() };
    match &order {
        HoldOrder::Place { pause, .. } => holds::place(ledgers, topic, &partner, pause.parse()?, reason, by).await,
        HoldOrder::Release { .. } => holds::release(ledgers, topic, &partner, reason, by).await,
        HoldOrder::Revoke { .. } => {
            let revoked = holds::revoke(ledgers, topic, &partner, reason, by).await?;
            session.count(None, Signal::PermissionChanges, 1);
            Ok(revoked)
        }
    }
}
