//! This module is the table of all operations. Each row has a request's type, its route with the permission that a user
//! needs, and its handler.
//!
//! | handler | what it is |
//! |---|---|
//! | `command` | The type is an [`AdminCommand`], and has its own audit line and errors. The answer is a sentence |
//! | `question(f)` | `f` takes the decoded request, and returns its [answer](Question::Answer) |
//! | `json(f)` | `f` reads the request from the call, and returns its answer, which is indented for people |
//! | `raw(f)` | `f` reads the request from the call, and writes the response: a report, bytes or a stream |
//!
//! A handler other than `command` must itself tell the audit log what it changes.

use super::network::{hiding, member_limits, proposals, rules, takeovers, unpulled};
use super::{
    access, alerts, audit, backups, cards, contracts, declaration, delivery, detector, erasures, events, feeds, files,
    groups, health, holds, invitations, keys, losses, metrics, network, partners, passwords, quarantine, receipts,
    records, recovery, search, statements, topics,
};
use crate::dispatch::Needs::{self, ByCommand, Cluster, Grants, SuperUser, Topics};
use crate::dispatch::route::{as_user, at_port, get, on_page, post};
use crate::dispatch::{AdminCommand, Call, Encoded, Entry, Handler, Operation, Question, Request, Route};
use crate::reply::{self, Refused, Reply};
use serde::de::DeserializeOwned;
use waybill_consensus::node::Awaited::{Countersignature, Evidence};
use waybill_kafka::api::direct::AdminChange;

const APPLY: Needs = SuperUser("apply or export a file");
const BACK_UP: Needs = SuperUser("take a backup");
const CHANGE_NETWORK: Needs = SuperUser("change the network");
const TAKE_OVER: Needs = SuperUser("take over ledgers");

/// Implements [`Operation`] for the type of each row, and lists the rows that have a handler in `ENTRIES`.
macro_rules! table {
    ($($request:ty => $route:expr $(, $kind:ident $(($function:path))?)?;)*) => {
        $(impl Operation for $request {
            const ROUTE: Route = $route;
        })*

        $($(json_request!($request, $kind);)?)*

        static ENTRIES: &[Entry] = &[$($(
            Entry { route: <$request>::ROUTE, handler: handler!($request, $kind $(, $function)?) },
        )?)*];
    };
}

/// Implements [`Request`] for the types that the dispatcher decodes from JSON. The others encode themselves.
macro_rules! json_request {
    ($request:ty, json) => {};
    ($request:ty, raw) => {};
    ($request:ty, $command_or_question:ident) => {
        impl Request for $request {
            fn encode(&self) -> Encoded {
                Encoded::of::<Self>().json(self)
            }
        }
    };
}

/// Wraps a row's function. This fails to compile if the function takes or answers another type than the row's.
macro_rules! handler {
    ($request:ty, command) => {
        Handler::Command(|call| Box::pin(run_command::<$request>(call)))
    };
    ($request:ty, question, $function:path) => {
        Handler::Checked(|call| Box::pin(call.answer::<$request, _, _>($function)))
    };
    ($request:ty, json, $function:path) => {
        Handler::Checked(|call| Box::pin(answer_in_json::<$request>($function(call))))
    };
    ($request:ty, raw, $function:path) => {
        Handler::Checked(|call| Box::pin($function(call)))
    };
}

table! {
    // The node and its health.
    health::CheckLiveness => at_port("/livez").public(), raw(health::live);
    health::CheckReadiness => at_port("/readyz").public(), raw(health::ready);
    metrics::ShowMetrics => at_port("/metrics").public(), raw(metrics::tell);
    events::StreamEvents => at_port("/events"), raw(events::stream);
    detector::ShowDetector => at_port("/v1/detector"), raw(detector::tell);
    health::ShowStatus => get("/v1/status", Cluster), json(health::status);
    alerts::ListAlerts => get("/v1/alerts", Cluster), raw(alerts::list);
    alerts::Expecting => post("/v1/alerts", ByCommand), command;

    // Receipts and audits.
    receipts::OfRange => get("/v1/receipts/{topic}", Topics).awaiting(Countersignature),
        raw(receipts::evidence::of_range);
    receipts::OfOffset => get("/v1/receipts/{topic}/{partition}/{offset}", Topics).awaiting(Countersignature),
        raw(receipts::evidence::of_offset);
    receipts::OfFork => get("/v1/forks/{topic}/{partition}", Topics), raw(receipts::evidence::of_fork);
    receipts::OfRecords => as_user("/v1/receipts/records").and_at("/v1/receipts/listed"), raw(receipts::of_records);
    receipts::OfFile => as_user("/v1/receipts/file").and_at("/v1/receipts/file-version"), raw(receipts::of_file);
    receipts::OwnCopy => as_user("/v1/receipts/own-copy"), raw(receipts::own_copy::send_copy);
    receipts::SignedGenesis => as_user("/v1/receipts/genesis"), question(receipts::signed_genesis);
    statements::ExportStatement => get("/v1/statement", Topics).awaiting_partner(Countersignature),
        raw(statements::send);
    audit::ListDeliveries => get("/v1/audit", Topics).and_at("/v1/audit/{topic}").awaiting(Evidence),
        raw(audit::deliveries);
    audit::ListEvidence => get("/v1/evidence", Topics).and_at("/v1/evidence/{topic}").awaiting(Evidence),
        raw(audit::evidence);

    // Partners, and what they may do.
    access::ListPermissions => get("/v1/permissions", Cluster).and_at("/v1/permissions/{topic}"),
        raw(access::listing::permissions);
    access::ListAccess => get("/v1/access", Cluster), raw(access::listing::tell);
    access::AccessChange => post("/v1/access", Grants), command;
    holds::ListHolds => get("/v1/partner-holds", Topics).awaiting(Evidence), raw(holds::tell);
    holds::HoldCommand => post("/v1/partner-holds", Grants), command;
    partners::ListPartners => get("/v1/partners", Cluster), json(partners::list);
    partners::ShowPartner => get("/v1/partners/{organisation}", Cluster).awaiting_partner(Evidence),
        json(partners::show);
    partners::PartnerCommand => post("/v1/partners", SuperUser("accept, decline or limit partners")), command;
    feeds::ListFeeds => get("/v1/feeds", Cluster), json(feeds::list);
    feeds::FeedCommand => post("/v1/feeds", SuperUser("change how the organisation reads a topic")), command;
    declaration::ShowDeclaration => get("/v1/declaration", APPLY), json(declaration::state::show);
    declaration::Step => post("/v1/declaration", APPLY), raw(declaration::state::take_step);

    // Contracts, and the batches that they quarantine.
    contracts::ListContracts => get("/v1/contracts", Topics), raw(contracts::list);
    contracts::Installing => post("/v1/contracts", ByCommand), command;
    contracts::Unbinding => post("/v1/contract-removals", ByCommand), command;
    quarantine::ListQuarantined => get("/v1/holds/{topic}", Topics), raw(quarantine::quarantined);
    quarantine::Deciding => post("/v1/holds", ByCommand), raw(quarantine::decide_as_named_user);

    // Payloads that were not delivered, must be erased, or are lost.
    delivery::ShowDelivery => get("/v1/delivery/{topic}", Topics).awaiting(Evidence), raw(delivery::tell);
    delivery::DeliveryCommand => post("/v1/delivery", ByCommand), command;
    erasures::ListErasures => get("/v1/erasures/{topic}", Topics).awaiting(Evidence), raw(erasures::tell);
    erasures::Erasing => post("/v1/erasures", ByCommand), command;
    losses::ListLosses => get("/v1/losses", Topics), raw(losses::tell);
    losses::GivingUp => post("/v1/losses", ByCommand), command;

    // Backups and recovery.
    backups::TakeBackup<'_> => post("/v1/backup", BACK_UP).awaiting(Countersignature), raw(backups::send);
    backups::BackedUp => post("/v1/backed-up", BACK_UP), raw(backups::note);
    backups::Confirming => post("/v1/restored", SuperUser("confirm a restore")), command;
    recovery::Recovering => post("/v1/recovery", SuperUser("recover a node")), command;
    takeovers::PlanFounding => get("/v1/founding", TAKE_OVER), json(takeovers::plan_founding);
    takeovers::PlanTakeovers => get("/v1/takeovers", TAKE_OVER), json(takeovers::plan);
    takeovers::TakeOver => post("/v1/takeovers", TAKE_OVER).signed_by_root(), json(takeovers::apply);

    // The network of organisations.
    network::ListChanges => get("/v1/network", Cluster), raw(network::tell);
    network::SubmitChanges<'_> => post("/v1/network", CHANGE_NETWORK).signed_by_root(), raw(network::take);
    proposals::ListProposals => get("/v1/proposals", Cluster), json(proposals::tell);
    proposals::ProposalCommand => post("/v1/proposals", CHANGE_NETWORK), command;
    invitations::ShowInviter => get("/v1/invitations", Cluster), json(invitations::inviter);
    invitations::InvitationCommand => post("/v1/invitations", SuperUser("invite")), command;
    unpulled::ListUnpulled => get("/v1/unpulled/{organisation}", Cluster).awaiting_partner(Evidence),
        raw(unpulled::tell);
    rules::ShowRules => get("/v1/rules", Cluster), raw(rules::tell);
    rules::LeaveOut => post("/v1/rules", SuperUser("leave nodes out of a vote")), raw(rules::leave_out);
    member_limits::ListLimits => get("/v1/member-limits", Cluster), raw(member_limits::tell);
    member_limits::Limiting => post("/v1/member-limits", Grants), command;
    hiding::ShowHiding => get("/v1/hidden-members", Cluster), raw(hiding::tell);
    hiding::Hiding => post("/v1/hidden-members", CHANGE_NETWORK), command;
    cards::ListCards => get("/v1/cards", Cluster), json(cards::tell);
    cards::Publishing => post("/v1/cards", Grants), command;

    // Users and their credentials.
    keys::Create => as_user("/v1/keys/create"), question(keys::create);
    keys::List => as_user("/v1/keys/list"), question(keys::list);
    keys::Revoke => as_user("/v1/keys/revoke"), question(keys::revoke);
    passwords::SetPassword => as_user("/v1/passwords"), question(passwords::set);

    // Topics, their records, and groups.
    topics::List => as_user("/v1/topics/list"), question(topics::list);
    topics::Describe => as_user("/v1/topics/describe"), question(topics::describe);
    topics::Create => as_user("/v1/topics/create"), question(topics::create);
    topics::Configure => as_user("/v1/topics/configure"), question(topics::configure);
    topics::AddPartitions => as_user("/v1/topics/add-partitions"), question(topics::add_partitions);
    topics::Delete => as_user("/v1/topics/delete"), question(topics::delete);
    records::OpenToWrite => as_user("/v1/records/open-to-write"), question(records::open_to_write);
    records::WriteBatches => as_user("/v1/records/write"), raw(records::write);
    records::OpenToRead => as_user("/v1/records/open-to-read"), question(records::open_to_read);
    records::Read => as_user("/v1/records/read"), raw(records::read);
    search::Search => as_user("/v1/find"), question(search::step);
    groups::List => as_user("/v1/groups/list"), question(groups::list);
    groups::Describe => as_user("/v1/groups/describe"), question(groups::describe);
    groups::FindCoordinator => as_user("/v1/groups/coordinator"), question(groups::find_coordinator);
    groups::Reset => as_user("/v1/groups/reset"), question(groups::reset);
    groups::Delete => as_user("/v1/groups/delete"), question(groups::delete);
    AdminChange => on_page();

    // Files.
    files::Prepare => as_user("/v1/files/prepare"), question(files::sending::prepare);
    files::PutSmall => as_user("/v1/files/put"), raw(files::staging::put);
    files::StageSmall => as_user("/v1/files/stage-small"), raw(files::staging::stage_small);
    files::Stage => as_user("/v1/files/stage"), question(files::staging::stage);
    files::Submit => as_user("/v1/files/submit"), raw(files::staging::submit);
    files::Begin => as_user("/v1/files/begin"), question(files::sending::begin);
    files::Append => as_user("/v1/files/write"), raw(files::sending::write);
    files::Complete => as_user("/v1/files/complete"), question(files::sending::complete);
    files::Remove => as_user("/v1/files/remove"), question(files::sending::remove);
    files::Watch => as_user("/v1/files/watch"), question(files::reading::watch);
    files::Find => as_user("/v1/files/find"), question(files::reading::find);
    files::List => as_user("/v1/files/list"), question(files::reading::list);
    files::Read => as_user("/v1/files/read"), raw(files::reading::read);
    files::ReadSmall => as_user("/v1/files/read-small"), raw(files::reading::read_small);
    files::ListVersions => as_user("/v1/files/versions"), question(files::history::list);
    files::FindVersion => as_user("/v1/files/find-version"), question(files::history::find);
    files::Log => as_user("/v1/files/log"), question(files::history::log);
    files::Rewrite => as_user("/v1/files/rewrite"), question(files::history::rewrite);
    files::RewriteVersion => on_page();
}

/// Returns the routes of all operations that are served over HTTP.
pub fn routes() -> impl Iterator<Item = Route> {
    ENTRIES.iter().map(|entry| entry.route)
}

/// Finds the entry for a request, and the values of the parameters in its path.
pub(crate) fn find(method: &str, path: &str) -> Option<(&'static Entry, Vec<String>)> {
    ENTRIES.iter().find_map(|entry| Some((entry, entry.route.parameters_in(method, path)?)))
}

async fn run_command<C: AdminCommand + DeserializeOwned>(mut call: Call) -> Reply {
    let command: C = call.command().await?;
    call.execute(command).await
}

async fn answer_in_json<Q: Question>(answering: impl Future<Output = Result<Q::Answer, Refused>>) -> Reply {
    reply::json(&answering.await?)
}

#[cfg(test)]
mod tests;
