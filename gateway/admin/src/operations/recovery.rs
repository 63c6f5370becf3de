//! This module serves the commands that `waybill recover` sends to a running node.

use crate::dispatch::{AdminCommand, Applying, Authorised};
use serde::{Deserialize, Serialize};
use waybill_broker::audit::Change;
use waybill_broker::broker::Broker;
use waybill_types::calendar::utc;

/// A decision that an operator makes during a recovery.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(tag = "action", rename_all = "kebab-case")]
pub enum Recovering {
    /// Confirm that the node's clock is right.
    TrustClock,
    /// Follow the takeovers that have left out some of this node's blocks. Those branches are saved to files first.
    LeaveBranches,
}

/// The branches could not be saved, because our disk or store has failed.
#[derive(Debug, thiserror::Error)]
#[error("the branches cannot be written to files: {0}")]
pub struct RecoveringError(waybill_node::branches::Failure);

impl AdminCommand for Recovering {
    type Done = String;
    type Error = RecoveringError;

    fn change(&self, broker: &Broker) -> Option<Change> {
        let action = match self {
            Recovering::TrustClock => "trust-clock",
            Recovering::LeaveBranches => "leave-branches",
        };
        Some(Change::new("node", action, broker.ledgers.node.to_string()))
    }

    fn apply(self, Authorised { broker, .. }: Authorised) -> Applying<Self::Error> {
        Box::pin(async move {
            Ok(match self {
                Recovering::TrustClock => {
                    broker.ledgers.consensus.time().confirm().await;
                    format!("The node trusts its clock, which shows {}.", utc(broker.ledgers.now_ms()))
                }
                Recovering::LeaveBranches => match broker.branches.leave_all().await.map_err(RecoveringError)? {
                    Some(dir) => {
                        // A hidden member's branch of the system ledger has no files.
                        let kept = dir.is_dir().then(|| format!("The branches are kept in {}. ", dir.display()));
                        kept.unwrap_or_default()
                            + "The node starts again by itself. Check `waybill status` in a minute: further branches may show."
                    }
                    None => "The node has no branch to leave.".to_owned(),
                },
            })
        })
    }
}
