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
//! # Changes
//! A change is an [`AdminCommand`], whose type has its audit line and its errors. Every way in passes it to
//! [`execute`](crate::dispatch::execute). The web page calls that function directly, because the rest of the dispatcher
//! only serves HTTP requests. A command's row has a handler other than `command` if its body or its answer has another
//! form, or if a user must be denied before the body is read. A request that makes several changes, or that starts a
//! stream, executes the commands whose rows say `part_of`.
//!
//! # Exceptions
//! In these cases the operation's own code writes the audit line, and the row names that line with `logging`.
//!
//! - Where a row says `AsKafka` or `ByFiles`, the code of the Kafka or S3 request authorises and audits, so that both
//!   behave alike. A declaration's steps that remove ACLs or change grants call such code too. Writing records and
//!   files is no command, since the audit log counts it as access.
//! - S3 keys are no commands. The line of a new key has the id that the change produces, a revocation's permission
//!   depends on an owner who must first be read from the ledger, and their denials record no attempted change.
//! - Exports of content, and searches, change nothing. They write their line once they have found what they export.
//! - [`files::Rewrite`] and [`files::RewriteVersion`] end in the same code, but the command line finds the file by its
//!   name and the web page by its offset alone.

use super::network::{hiding, member_limits, proposals, rivals, rules, takeovers, unpulled};
use super::{
    access, acls, alerts, audit, backups, cards, clerks, contracts, declaration, delivery, detector, erasures, events,
    feeds, files, groups, health, holds, invitations, keys, losses, metrics, network, partners, passwords, quarantine,
    receipts, records, recovery, search, statements, topics,
};
use crate::dispatch::Needs::{
    self, AsKafka, ByCommand, ByFiles, ByHandler, Cluster, ForEachItem, Grants, SuperUser, Topics,
};
use crate::dispatch::Permission::{OnCluster, OnFile, OnGroup, OnTopic};
use crate::dispatch::route::{as_user, at_port, get, on_page, part_of, post};
use crate::dispatch::{
    AdminCommand, Applying, Call, CommandError, Encoded, Entry, Handler, Operation, Question, Request, Route,
};
use crate::reply::{self, Refused, Reply};
use serde::de::DeserializeOwned;
use waybill_consensus::node::Awaited::{Countersignature, Evidence};
use waybill_ledger::organisation::AclOperation::{Alter, AlterConfigs, Create, Delete, Describe, Read, Write};

const APPLY: Needs = SuperUser("apply or export a file");
const BACK_UP: Needs = SuperUser("take a backup");
const CHANGE_NETWORK: Needs = SuperUser("change the network");
const TAKE_OVER: Needs = SuperUser("take over ledgers");
const PRODUCE: Needs = AsKafka("Produce", &[OnTopic(Write)]);
const FETCH: Needs = AsKafka("Fetch", &[OnTopic(Read)]);
const READ_FILES: Needs = ByFiles(&[OnTopic(Read)]);
const WRITE_FILES: Needs = ByFiles(&[OnTopic(Write)]);
const REWRITE_FILES: Needs = ByFiles(&[OnTopic(Read), OnTopic(Alter)]);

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
    alerts::Expecting => post("/v1/alerts", ByCommand(&[OnCluster(Alter)])), command;

    // Receipts and audits.
    receipts::OfRange => get("/v1/receipts/{topic}", Topics).awaiting(Countersignature),
        raw(receipts::evidence::of_range);
    receipts::OfOffset => get("/v1/receipts/{topic}/{partition}/{offset}", Topics).awaiting(Countersignature),
        raw(receipts::evidence::of_offset);
    receipts::OfFork => get("/v1/forks/{topic}/{partition}", Topics), raw(receipts::evidence::of_fork);
    receipts::OfRecords => as_user("/v1/receipts/records", ByHandler(&[OnTopic(Read)]))
        .logging(&["topic receipt"]).and_at("/v1/receipts/listed"), raw(receipts::of_records);
    receipts::OfFile => as_user("/v1/receipts/file", ByHandler(&[OnFile]))
        .logging(&["file receipt"]).and_at("/v1/receipts/file-version"), raw(receipts::of_file);
    receipts::OwnCopy => as_user("/v1/receipts/own-copy", ByHandler(&[OnTopic(Read)])).logging(&["file own-copy"]),
        raw(receipts::own_copy::send_copy);
    receipts::SignedGenesis => as_user("/v1/receipts/genesis", ByHandler(&[OnTopic(Describe)])),
        question(receipts::signed_genesis);
    receipts::OfSchemas => as_user("/v1/receipts/schemas", ByHandler(&[OnTopic(Read)])),
        question(receipts::schemas::answer);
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
    access::AccessChange => post("/v1/access", Grants).logging(&["topic create"]), command;
    access::PreviewSharing => get("/v1/requests/{organisation}/{topic}", SuperUser("share a topic")),
        json(access::unoffered::tell);
    holds::ListHolds => get("/v1/partner-holds", Topics).awaiting(Evidence), raw(holds::tell);
    holds::HoldCommand => post("/v1/partner-holds", Grants), command;
    partners::ListPartners => get("/v1/partners", Cluster), json(partners::list);
    partners::ShowPartner => get("/v1/partners/{organisation}", Cluster).awaiting_partner(Evidence),
        json(partners::show);
    partners::PartnerCommand => post("/v1/partners", SuperUser("accept, decline or limit partners")), command;
    feeds::ListFeeds => get("/v1/feeds", Cluster), json(feeds::list);
    feeds::FeedCommand => post("/v1/feeds", SuperUser("change how the organisation reads a topic")), command;
    declaration::ShowDeclaration => get("/v1/declaration", APPLY), json(declaration::state::show);
    declaration::Step => post("/v1/declaration", APPLY).logging(&["acl create", "acl delete"]),
        raw(declaration::steps::take);
    declaration::terms::ChangeTerms => part_of::<declaration::Step>();
    declaration::steps::SetQuota => part_of::<declaration::Step>();

    // Contracts, and the batches that they quarantine.
    contracts::ListContracts => get("/v1/contracts", Topics), raw(contracts::list);
    contracts::Installing => post("/v1/contracts", ByCommand(&[OnCluster(Alter), OnTopic(AlterConfigs)])), command;
    contracts::Unbinding => post("/v1/contract-removals", ByCommand(&[OnTopic(AlterConfigs)])), command;
    quarantine::ListQuarantined => get("/v1/holds/{topic}", Topics), raw(quarantine::quarantined);
    quarantine::Deciding => post("/v1/holds", ByCommand(&[OnTopic(Alter)])), raw(quarantine::decide_as_named_user);

    // Payloads that were not delivered, must be erased, or are lost.
    delivery::ShowDelivery => get("/v1/delivery/{topic}", Topics).awaiting(Evidence), raw(delivery::tell);
    delivery::DeliveryCommand => post("/v1/delivery", ByCommand(&[OnTopic(Alter)])), command;
    erasures::ListErasures => get("/v1/erasures/{topic}", Topics).awaiting(Evidence), raw(erasures::tell);
    erasures::Erasing => post("/v1/erasures", ByCommand(&[OnTopic(Delete)])), command;
    losses::ListLosses => get("/v1/losses", Topics), raw(losses::tell);
    losses::GivingUp => post("/v1/losses", ByCommand(&[OnTopic(Delete)])), command;

    // Backups and recovery.
    backups::TakeBackup<'_> => post("/v1/backup", BACK_UP).awaiting(Countersignature), raw(backups::send);
    backups::BeginBackup => part_of::<backups::TakeBackup>();
    backups::BackedUp => post("/v1/backed-up", BACK_UP), raw(backups::note);
    backups::AboutDestination => get("/v1/backed-up", BACK_UP), json(backups::tell);
    backups::BackupFailed => post("/v1/backup-failures", BACK_UP), command;
    backups::Confirming => post("/v1/restored", SuperUser("confirm a restore")), command;
    recovery::Recovering => post("/v1/recovery", SuperUser("recover a node")), command;
    takeovers::PlanFounding => get("/v1/founding", TAKE_OVER), json(takeovers::plan_founding);
    rivals::ListRivals => get("/v1/rivals", TAKE_OVER), json(rivals::list);
    takeovers::PlanTakeovers => get("/v1/takeovers", TAKE_OVER), json(takeovers::plan);
    takeovers::TakeOver => post("/v1/takeovers", TAKE_OVER).signed_by_root(), json(takeovers::apply);
    takeovers::TakeOverPartition => part_of::<takeovers::TakeOver>();

    // The network of organisations.
    network::ListChanges => get("/v1/network", Cluster), raw(network::tell);
    network::SubmitChanges<'_> => post("/v1/network", CHANGE_NETWORK).signed_by_root(), raw(network::take);
    network::SubmitChange => part_of::<network::SubmitChanges>();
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

    // Users and their credentials. A user's own keys need no permission, except to create one without a password.
    keys::Create => as_user("/v1/keys/create", ByHandler(&[OnCluster(Alter)])).logging(&["user create-key"]),
        question(keys::create);
    keys::List => as_user("/v1/keys/list", ByHandler(&[OnCluster(Describe)])), question(keys::list);
    keys::Revoke => as_user("/v1/keys/revoke", ByHandler(&[OnCluster(Alter)])).logging(&["user revoke-key"]),
        question(keys::revoke);
    passwords::SetPassword => as_user("/v1/passwords", AsKafka("AlterUserScramCredentials", &[OnCluster(Alter)]))
        .logging(&["user set-password", "user delete-password"]), question(passwords::set);
    clerks::List => as_user("/v1/clerks/list", ByHandler(&[OnCluster(Describe)])), question(clerks::list);
    clerks::SetClerk => as_user("/v1/clerks/set", ByHandler(&[OnCluster(Alter)]))
        .logging(&["user set-password", "user delete-password"]), question(clerks::set);
    // An ACL for a partner is a grant, and also needs what `Grants` stands for.
    acls::Create => on_page(AsKafka("CreateAcls", &[OnCluster(Alter)])).logging(&["acl create"]);
    acls::Delete => on_page(AsKafka("DeleteAcls", &[OnCluster(Alter)])).logging(&["acl delete"]);

    // Topics, their records, and groups. `Create` on the cluster also lets a user create any topic.
    topics::List => as_user("/v1/topics/list", ForEachItem(OnTopic(Describe))), question(topics::list);
    topics::Describe => as_user("/v1/topics/describe", ByHandler(&[OnTopic(Describe)])), question(topics::describe);
    topics::Create => as_user("/v1/topics/create", AsKafka("CreateTopics", &[OnTopic(Create)]))
        .logging(&["topic create"]), question(run);
    topics::Configure => as_user("/v1/topics/configure", AsKafka("IncrementalAlterConfigs", &[OnTopic(AlterConfigs)]))
        .logging(&["topic configure"]), question(topics::configure);
    topics::AddPartitions => as_user("/v1/topics/add-partitions", AsKafka("CreatePartitions", &[OnTopic(Alter)]))
        .logging(&["topic add-partitions"]), question(run);
    topics::Delete => as_user("/v1/topics/delete", AsKafka("DeleteTopics", &[OnTopic(Delete)]))
        .logging(&["topic delete", "name free"]), question(topics::delete);
    records::OpenToWrite => as_user("/v1/records/open-to-write", PRODUCE).logging(&["topic create"]),
        question(records::open_to_write);
    records::WriteBatches => as_user("/v1/records/write", PRODUCE), raw(records::write);
    records::OpenToRead => as_user("/v1/records/open-to-read", FETCH), question(records::open_to_read);
    records::Read => as_user("/v1/records/read", FETCH), raw(records::read);
    search::Search => as_user("/v1/find", ByHandler(&[OnTopic(Read)])).logging(&["topic find"]), question(search::step);
    groups::List => as_user("/v1/groups/list", ForEachItem(OnGroup(Describe))), question(groups::list);
    groups::Describe => as_user("/v1/groups/describe", ByHandler(&[OnGroup(Describe)])), question(groups::describe);
    groups::FindCoordinator => as_user("/v1/groups/coordinator", ByHandler(&[OnGroup(Describe)])),
        question(groups::find_coordinator);
    groups::Reset => as_user("/v1/groups/reset", AsKafka("OffsetCommit", &[OnGroup(Read), OnTopic(Read)]))
        .logging(&["group reset-offsets"]), question(run);
    groups::Delete => as_user("/v1/groups/delete", AsKafka("DeleteGroups", &[OnGroup(Delete)]))
        .logging(&["group delete"]), question(run);

    // Files. `Prepare` also needs `Create` if the topic is new, and `Remove` needs `Delete` if it erases.
    files::Prepare => as_user("/v1/files/prepare", WRITE_FILES).logging(&["topic create"]),
        question(files::sending::prepare);
    files::PutSmall => as_user("/v1/files/put", WRITE_FILES), raw(files::staging::put);
    files::StageSmall => as_user("/v1/files/stage-small", WRITE_FILES), raw(files::staging::stage_small);
    files::Stage => as_user("/v1/files/stage", WRITE_FILES), question(files::staging::stage);
    files::Submit => as_user("/v1/files/submit", WRITE_FILES), raw(files::staging::submit);
    files::Begin => as_user("/v1/files/begin", WRITE_FILES), question(files::sending::begin);
    files::Append => as_user("/v1/files/write", WRITE_FILES), raw(files::sending::write);
    files::Complete => as_user("/v1/files/complete", WRITE_FILES), question(files::sending::complete);
    files::Remove => as_user("/v1/files/remove", WRITE_FILES).logging(&["file erase"]),
        question(files::sending::remove);
    files::Watch => as_user("/v1/files/watch", ByFiles(&[OnFile])), question(files::reading::watch);
    files::Find => as_user("/v1/files/find", ByFiles(&[OnFile])), question(files::reading::find);
    files::List => as_user("/v1/files/list", READ_FILES), question(files::reading::list);
    files::Read => as_user("/v1/files/read", READ_FILES), raw(files::reading::read);
    files::ReadSmall => as_user("/v1/files/read-small", READ_FILES), raw(files::reading::read_small);
    files::ListVersions => as_user("/v1/files/versions", READ_FILES), question(files::history::list);
    files::FindVersion => as_user("/v1/files/find-version", READ_FILES), question(files::history::find);
    files::Log => as_user("/v1/files/log", READ_FILES), question(files::history::log);
    files::Rewrite => as_user("/v1/files/rewrite", REWRITE_FILES).logging(&["file rewrite"]),
        question(files::history::rewrite);
    files::RewriteVersion => on_page(REWRITE_FILES).logging(&["file rewrite"]);
}

/// Returns the routes of all operations that are served over HTTP.
pub fn routes() -> impl Iterator<Item = Route> {
    ENTRIES.iter().map(|entry| entry.route)
}

/// Finds the entry for a request, and the values of the parameters in its path.
pub(crate) fn find(method: &str, path: &str) -> Option<(&'static Entry, Vec<String>)> {
    ENTRIES.iter().find_map(|entry| Some((entry, entry.route.parameters_in(method, path)?)))
}

async fn run_command<C: AdminCommand<Done = String> + DeserializeOwned>(mut call: Call) -> Reply {
    let command: C = call.command().await?;
    call.execute(command).await
}

/// Answers a question with the result of the command that it is.
fn run<C: AdminCommand>(call: Call, command: C) -> Applying<CommandError<C::Error>, C::Done> {
    call.run(command)
}

async fn answer_in_json<Q: Question>(answering: impl Future<Output = Result<Q::Answer, Refused>>) -> Reply {
    reply::json(&answering.await?)
}

#[cfg(test)]
mod tests;
