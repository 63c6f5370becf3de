//! This module serves the route from which `waybill network choose` learns of other successors.

use crate::dispatch::{Call, Question, Request};
use crate::reply::Refused;
use crate::wire::Hex;
use waybill_types::NetworkChange;

/// Lists the successors between which and this node's the root has yet to choose, each by its organisation's changes.
#[derive(Clone, Debug)]
pub struct ListRivals;

impl Request for ListRivals {}

impl Question for ListRivals {
    type Answer = Vec<Hex<Vec<NetworkChange>>>;
}

pub(in crate::operations) async fn list(call: Call) -> Result<Vec<Hex<Vec<NetworkChange>>>, Refused> {
    let rivals = call.broker.rivals.contested().await.map_err(Refused::internal)?;
    Ok(rivals.into_iter().map(|rival| Hex(rival.changes)).collect())
}
