//! The table of the HTTP port's routes.

use super::call::Call;
use super::{
    BACKUP_PATH, Confirming, Deciding, Expecting, Founding, GivingUp, HoldOrder, Installing, InvitationOrder, Planned,
    ProposalOrder, access, alerts, audit, backups, contracts, delivery, detector, erasures, events, health,
    invitations, losses, metrics, network, partner_holds, proposals, receipts, rules, takeovers,
};
use crate::reply::{Refused, Reply, text};
use crate::status::Status;
use axum::http::Method;
use serde::de::DeserializeOwned;
use std::sync::Arc;
use waybill_broker::broker::Broker;
use waybill_tasks::BoxFuture;

/// The largest body that an operator's command sends, which is a contract in Base64.
const ORDER_BYTES_MAX: usize = 512 << 10;

/// The body of a 404.
pub(super) const HINT: &str = "try /livez, /readyz, /metrics, /events, /v1/receipts/TOPIC[/PARTITION/OFFSET], /v1/audit, /v1/audit/TOPIC, /v1/evidence, /v1/forks/TOPIC/PARTITION, /v1/permissions, /v1/access, /v1/alerts, /v1/delivery/TOPIC, /v1/detector, /v1/erasures/TOPIC, /v1/holds/TOPIC, /v1/losses, /v1/partner-holds, /v1/network, /v1/proposals, /v1/rules, /v1/status, /v1/takeovers";

/// One method at one path.
pub struct Route {
    /// GET or POST.
    pub method: Method,
    /// With `{name}` for each parameter.
    pub path: &'static str,
    /// An order that is obeyed because it comes from the node's own machine, and refused from any other.
    pub trusts_loopback: bool,
    pub(super) handler: Box<dyn Fn(Call) -> BoxFuture<'static, Reply> + Send + Sync>,
}

/// All that the HTTP port serves, apart from the read-only web page.
pub fn routes() -> Vec<Route> {
    vec![
        get("/livez", health::live),
        get("/readyz", health::ready),
        get("/metrics", metrics::tell),
        get("/events", events::stream),
        get("/v1/receipts/{topic}", receipts::of_range),
        get("/v1/receipts/{topic}/{partition}/{offset}", receipts::of_offset),
        get("/v1/forks/{topic}/{partition}", receipts::of_fork),
        get("/v1/audit", audit::deliveries),
        get("/v1/audit/{topic}", audit::deliveries),
        get("/v1/evidence", audit::evidence),
        get("/v1/evidence/{topic}", audit::evidence),
        get("/v1/permissions", access::permissions),
        get("/v1/permissions/{topic}", access::permissions),
        get("/v1/access", access::tell),
        order("/v1/access", access::change),
        get(Expecting::PATH, alerts::list),
        order(Expecting::PATH, alerts::expect),
        order(Installing::PATH, contracts::install),
        get("/v1/holds/{topic}", contracts::holds),
        order(Deciding::PATH, contracts::decide),
        get(HoldOrder::PATH, partner_holds::tell),
        order(HoldOrder::PATH, partner_holds::order),
        get("/v1/delivery/{topic}", delivery::tell),
        order("/v1/delivery", delivery::order),
        get("/v1/erasures/{topic}", erasures::tell),
        order("/v1/erasures", erasures::order),
        get(GivingUp::PATH, losses::tell),
        order(GivingUp::PATH, losses::order),
        post(BACKUP_PATH, backups::send),
        order(Confirming::PATH, backups::confirm),
        get("/v1/detector", detector::tell),
        get("/v1/rules", rules::tell),
        post("/v1/rules", rules::leave_out),
        get(Status::PATH, health::status),
        get(InvitationOrder::PATH, invitations::tell),
        order(InvitationOrder::PATH, invitations::order),
        get(ProposalOrder::PATH, proposals::tell),
        order(ProposalOrder::PATH, proposals::order),
        get("/v1/network", network::tell),
        // The organisations' roots have signed these changes, so anyone may submit them.
        Route { trusts_loopback: false, ..post("/v1/network", network::take) },
        get(Founding::PATH, takeovers::plan_founding),
        get(Planned::PATH, takeovers::plan),
        // So has the root these.
        Route { trusts_loopback: false, ..post(Planned::PATH, takeovers::carry_out) },
    ]
}

/// Handlers are boxed, so that axum's generic code is compiled for one type and not for each of them.
fn get<F>(path: &'static str, handler: impl Fn(Call) -> F + Send + Sync + 'static) -> Route
where
    F: Future<Output = Reply> + Send + 'static,
{
    Route { method: Method::GET, path, trusts_loopback: false, handler: Box::new(move |call| Box::pin(handler(call))) }
}

fn post<F>(path: &'static str, handler: impl Fn(Call) -> F + Send + Sync + 'static) -> Route
where
    F: Future<Output = Reply> + Send + 'static,
{
    Route { method: Method::POST, trusts_loopback: true, ..get(path, handler) }
}

/// An order given as JSON. The response is its result, or the reason for refusal.
fn order<T, E, F>(path: &'static str, obey: fn(Arc<Broker>, T) -> F) -> Route
where
    T: DeserializeOwned + Send + 'static,
    E: ToString + 'static,
    F: Future<Output = Result<String, E>> + Send + 'static,
{
    post(path, move |mut call: Call| async move {
        let body = call.read(ORDER_BYTES_MAX, "the request body is too long").await?;
        let wanted = serde_json::from_slice(&body).map_err(Refused::bad_request)?;
        text(obey(call.port.broker.clone(), wanted).await.map_err(Refused::conflict)?)
    })
}
