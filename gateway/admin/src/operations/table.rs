//! The table of the operators' routes, and what a user needs for each.

use super::call::{About, Call};
use super::cards::{self, Publishing};
use super::member_limits::{self, Limiting};
use super::{
    AccessChange, BACKUP_PATH, BackedUp, Confirming, Deciding, DeliveryCommand, Erasing, Expecting, Founding, GivingUp,
    Hiding, HoldCommand, Installing, InvitationCommand, Planned, ProposalCommand, Recovering, Unbinding, access,
    alerts, audit, backups, contracts, delivery, detector, erasures, events, health, hiding, hub, losses, metrics,
    network, partner_holds, proposals, receipts, rules, statements, takeovers, unpulled,
};
use crate::commands::{AdminCommand, PartnerCommand};
use crate::declaration::Declaration;
use crate::feeds::{Feed, FeedCommand};
use crate::partners::Partner;
use crate::reply::{Refused, Reply};
use crate::status::Status;
use axum::http::Method;
use serde::de::DeserializeOwned;
use waybill_consensus::node::Awaited;
use waybill_ledger::organisation::AclOperation;
use waybill_tasks::BoxFuture;

/// The body of a 404.
pub(super) const HINT: &str = "try /livez, /readyz, /metrics, /events, /v1/receipts/TOPIC[/PARTITION/OFFSET], /v1/audit, /v1/audit/TOPIC, /v1/evidence, /v1/forks/TOPIC/PARTITION, /v1/permissions, /v1/access, /v1/alerts, /v1/cards, /v1/contracts, /v1/declaration, /v1/delivery/TOPIC, /v1/detector, /v1/erasures/TOPIC, /v1/feeds, /v1/hidden-members, /v1/holds/TOPIC, /v1/losses, /v1/member-limits, /v1/partner-holds, /v1/partners, /v1/partners/ORG, /v1/network, /v1/proposals, /v1/rules, /v1/statement, /v1/status, /v1/takeovers, /v1/unpulled/ORG";

/// One method at one path.
pub struct Route {
    /// GET or POST.
    pub method: Method,
    /// With `{name}` for each parameter.
    pub path: &'static str,
    /// A command that is executed because it comes from the node's own machine, and refused from any other.
    pub trusts_loopback: bool,
    /// Whether the HTTP port serves it without its token.
    pub is_public: bool,
    /// What a user needs for it.
    pub needs: Needs,
    /// The evidence that it waits for.
    pub(super) awaits: Option<(About, Awaited)>,
    pub(super) handler: Box<dyn Fn(Call) -> BoxFuture<'static, Reply> + Send + Sync>,
}

impl Route {
    fn public(self) -> Self {
        Route { is_public: true, ..self }
    }

    fn awaiting(self, awaited: Awaited) -> Self {
        Route { awaits: Some((About::Topics, awaited)), ..self }
    }

    fn awaiting_partner(self, awaited: Awaited) -> Self {
        Route { awaits: Some((About::Partner, awaited)), ..self }
    }
}

/// The permission for a route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Needs {
    /// No command uses it, so it is served only on the HTTP port.
    HttpPort,
    /// `Describe` on the topic in the path or, without one, on the cluster and on every topic.
    Topics,
    /// `Describe` on the cluster.
    Cluster,
    /// Being a super user. The text follows "may not".
    SuperUser(&'static str),
    /// What the command in the body says.
    ByCommand,
}

impl Needs {
    pub(super) fn check(self, call: &Call) -> Result<(), Refused> {
        let session = &call.session;
        let checked = match (self, call.parameter(0)) {
            _ if session.is_operator() => Ok(()),
            (Needs::HttpPort, _) => return Err(Refused::not_found("this is served only on http.listener")),
            (Needs::Topics, Some(topic)) => session.known_topic(topic, AclOperation::Describe),
            (Needs::Topics, None) => session.every_topic(),
            (Needs::Cluster, _) => session.cluster(AclOperation::Describe),
            (Needs::SuperUser(what), _) => session.super_user(what),
            (Needs::ByCommand, _) => Ok(()),
        };
        checked.map_err(Refused::denied)
    }
}

/// All that the HTTP port serves, apart from the read-only web page.
pub fn routes() -> Vec<Route> {
    use Needs::{ByCommand, Cluster, HttpPort, SuperUser, Topics};
    const APPLY: Needs = SuperUser("apply or export a file");
    const TAKE_OVER: Needs = SuperUser("take over ledgers");
    vec![
        get("/livez", HttpPort, health::live).public(),
        get("/readyz", HttpPort, health::ready).public(),
        get("/metrics", HttpPort, metrics::tell).public(),
        get("/events", HttpPort, events::stream),
        get("/v1/receipts/{topic}", Topics, receipts::of_range).awaiting(Awaited::Countersignature),
        get("/v1/receipts/{topic}/{partition}/{offset}", Topics, receipts::of_offset)
            .awaiting(Awaited::Countersignature),
        get("/v1/statement", Topics, statements::send).awaiting_partner(Awaited::Countersignature),
        get("/v1/forks/{topic}/{partition}", Topics, receipts::of_fork),
        get("/v1/audit", Topics, audit::deliveries).awaiting(Awaited::Evidence),
        get("/v1/audit/{topic}", Topics, audit::deliveries).awaiting(Awaited::Evidence),
        get("/v1/evidence", Topics, audit::evidence).awaiting(Awaited::Evidence),
        get("/v1/evidence/{topic}", Topics, audit::evidence).awaiting(Awaited::Evidence),
        get("/v1/permissions", Cluster, access::permissions),
        get("/v1/permissions/{topic}", Cluster, access::permissions),
        get("/v1/access", Cluster, access::tell),
        command::<AccessChange>("/v1/access"),
        get(Expecting::PATH, Cluster, alerts::list),
        command::<Expecting>(Expecting::PATH),
        get(Installing::PATH, Topics, contracts::list),
        command::<Installing>(Installing::PATH),
        command::<Unbinding>(Unbinding::PATH),
        get("/v1/holds/{topic}", Topics, contracts::quarantined),
        post(Deciding::PATH, ByCommand, contracts::decide),
        get(HoldCommand::PATH, Topics, partner_holds::tell).awaiting(Awaited::Evidence),
        command::<HoldCommand>(HoldCommand::PATH),
        get(Partner::PATH, Cluster, health::partners),
        command::<PartnerCommand>(Partner::PATH),
        get("/v1/partners/{organisation}", Cluster, hub::partner).awaiting_partner(Awaited::Evidence),
        get(Feed::PATH, Cluster, hub::feeds),
        command::<FeedCommand>(Feed::PATH),
        get(Declaration::PATH, APPLY, hub::declaration),
        post(Declaration::PATH, APPLY, hub::step),
        get("/v1/delivery/{topic}", Topics, delivery::tell).awaiting(Awaited::Evidence),
        command::<DeliveryCommand>("/v1/delivery"),
        get("/v1/erasures/{topic}", Topics, erasures::tell).awaiting(Awaited::Evidence),
        command::<Erasing>("/v1/erasures"),
        get(GivingUp::PATH, Topics, losses::tell),
        command::<GivingUp>(GivingUp::PATH),
        post(BACKUP_PATH, SuperUser("take a backup"), backups::send).awaiting(Awaited::Countersignature),
        post(BackedUp::PATH, SuperUser("take a backup"), backups::note),
        command::<Confirming>(Confirming::PATH),
        command::<Recovering>(Recovering::PATH),
        get("/v1/detector", HttpPort, detector::tell),
        get(Limiting::PATH, Cluster, member_limits::tell),
        command::<Limiting>(Limiting::PATH),
        get(Hiding::PATH, Cluster, hiding::tell),
        command::<Hiding>(Hiding::PATH),
        get(Publishing::PATH, Cluster, cards::tell),
        command::<Publishing>(Publishing::PATH),
        get("/v1/rules", Cluster, rules::tell),
        post("/v1/rules", SuperUser("leave nodes out of a vote"), rules::leave_out),
        get(Status::PATH, Cluster, health::status),
        get(InvitationCommand::PATH, Cluster, proposals::inviter),
        command::<InvitationCommand>(InvitationCommand::PATH),
        get(ProposalCommand::PATH, Cluster, proposals::tell),
        command::<ProposalCommand>(ProposalCommand::PATH),
        get("/v1/unpulled/{organisation}", Cluster, unpulled::tell).awaiting_partner(Awaited::Evidence),
        get("/v1/network", Cluster, network::tell),
        // The organisations' roots have signed these changes, so the HTTP port takes them from anywhere.
        Route { trusts_loopback: false, ..post("/v1/network", SuperUser("change the network"), network::take) },
        get(Founding::PATH, TAKE_OVER, takeovers::plan_founding),
        get(Planned::PATH, TAKE_OVER, takeovers::plan),
        // So has the root these.
        Route { trusts_loopback: false, ..post(Planned::PATH, TAKE_OVER, takeovers::apply) },
    ]
}

/// Handlers are boxed, so that axum's generic code is compiled for one type and not for each of them.
fn get<F>(path: &'static str, needs: Needs, handler: impl Fn(Call) -> F + Send + Sync + 'static) -> Route
where
    F: Future<Output = Reply> + Send + 'static,
{
    let handler = Box::new(move |call| Box::pin(handler(call)) as _);
    Route { method: Method::GET, path, trusts_loopback: false, is_public: false, needs, awaits: None, handler }
}

/// Unless it executes an [`AdminCommand`], the handler must tell the audit log what it changes.
fn post<F>(path: &'static str, needs: Needs, handler: impl Fn(Call) -> F + Send + Sync + 'static) -> Route
where
    F: Future<Output = Reply> + Send + 'static,
{
    Route { method: Method::POST, trusts_loopback: true, ..get(path, needs, handler) }
}

fn command<T: AdminCommand + DeserializeOwned + Send + 'static>(path: &'static str) -> Route {
    post(path, Needs::ByCommand, |mut call: Call| async move {
        let command: T = call.command().await?;
        call.execute(command).await
    })
}
