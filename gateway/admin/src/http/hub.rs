//! `/v1/partners/ORG`, `/v1/feeds` and `/v1/declaration`: the routes with which a company runs many partners.

use super::call::Call;
use crate::declaration::{self, Step};
use crate::feeds::Feed;
use crate::profile::Profile;
use crate::reply::{Refused, Reply, json, text};
use waybill_tasks::spawn_blocking;

pub(super) async fn partner(call: Call) -> Reply {
    let broker = private(&call)?.port.broker.clone();
    let name = call.parameter(0).unwrap_or_default().to_owned();
    let unknown = format!(
        "there is no other organisation {name:?} in the network: see `waybill partner list`, and `waybill status` for invitations"
    );
    let found = spawn_blocking("http-request", move || Profile::of(&broker, &name, &|_| true, &|_| true)).await?;
    json(&found.ok_or_else(|| Refused::not_found(unknown))?)
}

pub(super) async fn feeds(call: Call) -> Reply {
    let ledgers = private(&call)?.ledgers().clone();
    json(&spawn_blocking("http-request", move || Feed::all(&ledgers)).await?)
}

pub(super) async fn declaration(call: Call) -> Reply {
    let broker = private(&call)?.port.broker.clone();
    broker.ledgers.organisation_loaded().await.map_err(|_| Refused::conflict("most of our nodes do not answer"))?;
    json(&declaration::current(&broker, &call.session))
}

pub(super) async fn step(mut call: Call) -> Reply {
    let step: Step = call.command().await?;
    declaration::take(&call.port.broker, &call.session, step).await.map_err(Refused::conflict)?;
    text("done")
}

/// These name all of the organisation's topics, private ones included.
fn private(call: &Call) -> Result<&Call, Refused> {
    if !call.is_insider() {
        return Err(Refused::forbidden("this is private to the organisation: ask on the node's machine, or log in"));
    }
    call.session.every_topic().map_err(Refused::denied)?;
    Ok(call)
}
