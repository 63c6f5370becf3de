//! Holds on partners.

use super::{
    AdminCommand, Applying, Authorised, InvalidOrganisation, UnknownTopic, find_topic, parse_organisation, with_fields,
};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use waybill_broker::access::Session;
use waybill_broker::audit::Change;
use waybill_broker::broker::Broker;
use waybill_node::holds::{self, HoldError};
use waybill_observe::detector::Signal;
use waybill_protocol::error::Failure;

/// What an operator decides about a partner.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "action", rename_all = "lowercase", deny_unknown_fields)]
pub enum HoldCommand {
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

impl HoldCommand {
    /// Where holds are listed, and commands taken.
    pub const PATH: &str = "/v1/partner-holds";
}

/// Why a [`HoldCommand`] has failed.
#[derive(Debug, thiserror::Error)]
pub enum HoldCommandError {
    /// The operator's mistake.
    #[error(transparent)]
    UnknownTopic(#[from] UnknownTopic),
    /// The operator's mistake.
    #[error(transparent)]
    InvalidOrganisation(#[from] InvalidOrganisation),
    /// The operator has named something that cannot be paused.
    #[error("{0:?} is not one of pulls, writes, both")]
    InvalidScope(String),
    /// The command is well formed, and the hold was not placed or ended.
    #[error(transparent)]
    Hold(#[from] HoldError),
}

impl AdminCommand for HoldCommand {
    type Error = HoldCommandError;

    fn authorise(&self, _: &Broker, session: &Session) -> Result<(), Failure> {
        session.may_change_grants()
    }

    fn change(&self, _: &Broker) -> Change {
        let (action, topic) = match self {
            HoldCommand::Place { topic, .. } => ("place", topic),
            HoldCommand::Release { topic, .. } => ("release", topic),
            HoldCommand::Revoke { topic, .. } => ("revoke", topic),
        };
        with_fields(Change::new("hold", action, topic), self, &["partner", "pause", "reason"])
    }

    fn apply(self, Authorised { broker, session, .. }: Authorised) -> Applying<Self::Error> {
        Box::pin(apply(broker, session, self))
    }
}

async fn apply(broker: Arc<Broker>, session: Session, command: HoldCommand) -> Result<String, HoldCommandError> {
    let (HoldCommand::Place { topic, partner, reason, .. }
    | HoldCommand::Release { topic, partner, reason }
    | HoldCommand::Revoke { topic, partner, reason }) = &command;
    let ledgers = &broker.ledgers;
    let topic = find_topic(&broker.naming, topic)?.id;
    let partner = parse_organisation(partner)?;
    let by = &if session.is_operator() { "the HTTP port".into() } else { session.context.principal.to_string() };
    match &command {
        HoldCommand::Place { pause, .. } => {
            let scope = pause.parse().map_err(|_| HoldCommandError::InvalidScope(pause.clone()))?;
            Ok(holds::place(ledgers, topic, &partner, scope, reason, by).await?)
        }
        HoldCommand::Release { .. } => Ok(holds::release(ledgers, topic, &partner, reason, by).await?),
        HoldCommand::Revoke { .. } => {
            let revoked = holds::revoke(ledgers, topic, &partner, reason, by).await?;
            session.count(None, Signal::PermissionChanges, 1);
            Ok(revoked)
        }
    }
}
