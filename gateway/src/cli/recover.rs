//! `waybill recover` diagnoses a node after an accident, and repairs it.
//!
//! If the node is running, the command asks it over HTTP, and makes only the repairs that need no stop. [`Recover`]
//! handles a stopped node. Either way, [`decide`] chooses the steps.

use super::client::{Preferred, ask, send};
use super::confirm::{AsShown, Plan, Repeated, TO_GO_ON};
use super::rejoin::LoneNode;
use super::restore::{SUCCESSOR_OPTIONS, TakeoverArguments, run_with_node};
use super::{CliError, NodeArguments, Output};
use serde_json::json;
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use waybill_admin::operations::backups::Confirming;
use waybill_admin::operations::health::ShowStatus;
use waybill_admin::operations::recovery::Recovering;
use waybill_node::data_dir;
use waybill_node::health::Kind;
use waybill_recovery::{
    Decision, Enquiry, Facts, Options, PlanText, Problem, Recover, Request, Restore, Status, Step, Subject, decide,
};
use waybill_setup::directory::{Listening, NodeDir, become_owner};

/// How long a node that has just started may take to reach a successor, and to find out whether it has a branch.
const BRANCH_FOUND_WITHIN: Duration = Duration::from_secs(12);
const ASK_EVERY: Duration = Duration::from_secs(1);

#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    /// Carry out the plan. Without this, nothing is changed.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    as_shown: AsShown,
    /// The directory of the organisation's root, if it is not the node's root.dir.
    #[arg(long, value_name = "DIR")]
    root: Option<PathBuf>,
    /// The folder or bucket that `waybill backup` was given. By default the last one that the node knows of.
    #[arg(long, value_name = "SOURCE")]
    backup: Option<String>,
    /// Do not use that one.
    #[arg(long, conflicts_with = "backup")]
    no_backup: bool,
    /// The stopped node was reset to a snapshot, even if no partner or backup can show that.
    #[arg(long)]
    was_reset: bool,
    /// Instead, tell a running node that its clock is right, so that retention goes on.
    #[arg(long, conflicts_with_all = ["root", "backup", "was_reset"])]
    trust_clock: bool,
    #[command(flatten)]
    takeover: TakeoverArguments,
    #[command(flatten)]
    listening: Listening,
    #[command(flatten)]
    node: NodeArguments,
}

pub(super) fn run(arguments: Arguments, out: &Output) -> Result<(), CliError> {
    let dir = match &arguments.node.dir {
        Some(dir) if !arguments.node.login.is_given() => Some(NodeDir::new(dir)),
        _ => arguments.node.found_dir()?,
    };
    let config =
        dir.as_ref().map(|dir| Recover::config_in(dir.path())).transpose().map_err(CliError::Restore)?.flatten();
    let runs = config.as_ref().is_some_and(|config| data_dir::check_unused(&config.data_dir).is_err());
    let lone = config.as_ref().zip(dir.as_ref()).filter(|_| runs && !arguments.trust_clock);
    let lone = lone.map(|(config, dir)| LoneNode::open(config, dir, arguments.root.clone())).transpose()?.flatten();
    let Some(dir) = dir.filter(|_| !runs && !arguments.trust_clock) else {
        return super::runtime()?.block_on(ask_node(&arguments, lone.as_ref(), out));
    };

    if let Some(config) = &config {
        become_owner(&config.data_dir).map_err(|error| CliError::file(&config.data_dir, error))?;
    }
    let root = arguments.root.or(config.and_then(|config| config.root)).unwrap_or_else(|| dir.root());
    let restore = Restore { leaves_out_members: true, ..arguments.takeover.restore(root, dir, arguments.listening)? };
    let recover = Recover {
        restore,
        backup: arguments.backup,
        ignores_backup: arguments.no_backup,
        was_reset: arguments.was_reset,
        is_confirmed: arguments.yes,
        is_covered: Box::new(move |digest| arguments.as_shown.covers(&Plan::from(*digest))),
        unconfirmed: Default::default(),
        presented: Default::default(),
    };
    let done = run_with_node(recover.run(&|line| say!(out, "{line}")));
    let unconfirmed = recover.unconfirmed.take().map(Plan::from);
    let presented = recover.presented.take();
    let has_no_steps = presented.as_ref().is_some_and(|plan| plan.steps.is_empty());
    presented.iter().for_each(|plan| add_fields(plan, arguments.yes && unconfirmed.is_none(), out));
    done?;
    if has_no_steps {
        out.warn_of_unused(&SUCCESSOR_OPTIONS, "the plan has no steps");
    }
    unconfirmed.map_or(Ok(()), |plan| end_preview(&plan, arguments.yes, out))
}

/// Gives the command for a plan that was not carried out. If it was confirmed, the confirmation was for another plan.
fn end_preview(plan: &Plan, was_confirmed: bool, out: &Output) -> Result<(), CliError> {
    let repeated = Repeated::typed(out).with_yes().with_plan(plan);
    if !was_confirmed {
        return repeated.say(TO_GO_ON, out);
    }
    let reason = "the last plan above is not one that a preview has shown, so it was not carried out. To do that, run";
    Err(repeated.unconfirmed(reason.into(), out))
}

fn add_fields(PlanText { found, steps, lost }: &PlanText, is_confirmed: bool, out: &Output) {
    out.fields(json!({ "found": found, "steps": steps, "lost": lost, "confirmed": is_confirmed }));
}

async fn ask_node(arguments: &Arguments, lone: Option<&LoneNode>, out: &Output) -> Result<(), CliError> {
    let needs_stop = || {
        CliError::Incomplete(
            "the rest cannot be done while the node runs: stop it, and run this again on its machine".into(),
        )
    };
    let options = Options { was_reset: arguments.was_reset, trusts_clock: arguments.trust_clock, ..Options::default() };
    let mut facts = Facts::new(options, Subject::Running);
    let plan = loop {
        match decide(&facts) {
            Decision::Needs(Enquiry::Status) => {
                let conflicts = lone.map_or(0, LoneNode::conflicts);
                facts.status = Some(Status { conflicts, ..settled_status(arguments).await? });
            }
            Decision::Needs(_) => return Err(needs_stop()),
            Decision::Refusal(_, refusal) => return Err(CliError::Incomplete(refusal.to_string())),
            Decision::Plan(plan) => break plan,
        }
    };
    if !plan.steps.contains(&Step::Request(Request::Rejoin)) {
        out.warn_of_unused(&SUCCESSOR_OPTIONS, "the node runs");
    }
    // `--trust-clock` names its only step, which needs no preview and no further confirmation.
    let shown = Plan::from(plan.text().digest());
    let is_confirmed = arguments.trust_clock || arguments.yes && arguments.as_shown.covers(&shown);
    if !arguments.trust_clock {
        add_fields(&plan.text(), is_confirmed, out);
        plan.print(is_confirmed, &|line| say!(out, "{line}"));
    }
    if !is_confirmed && !plan.steps.is_empty() {
        end_preview(&shown, arguments.yes, out)?;
    }
    if is_confirmed {
        for step in &plan.steps {
            match step {
                Step::Request(request) => say!(out, "{}", send_request(arguments, lone, request).await?),
                Step::AfterStop(_) => {}
                _ => return Err(needs_stop()),
            }
        }
    }
    if plan.needs_stop() { Err(needs_stop()) } else { Ok(()) }
}

/// Sends a request to the running node, and returns what that says about it.
async fn send_request(arguments: &Arguments, lone: Option<&LoneNode>, request: &Request) -> Result<String, CliError> {
    let address = arguments.node.address(Preferred::Trader)?;
    match request {
        Request::TrustClock => send(&address, &Recovering::TrustClock).await,
        Request::Serve => send(&address, &Confirming::default()).await,
        Request::LeaveBranches => send(&address, &Recovering::LeaveBranches).await,
        Request::Rejoin => {
            let elsewhere = "rejoining needs the node's files: run this on its machine, with --dir and without a login";
            lone.ok_or(CliError::Incomplete(elsewhere.into()))?.rejoin(&address, &arguments.takeover).await
        }
    }
}

/// Asks the running node for its status, and again for a while if it may be about to find a branch.
async fn settled_status(arguments: &Arguments) -> Result<Status, CliError> {
    let address = arguments.node.address(Preferred::Trader)?;
    let mut status = facts_in(ask(&address, &ShowStatus).await?);
    let deadline = Instant::now() + BRANCH_FOUND_WITHIN;
    while may_find_branch(&status) && Instant::now() < deadline {
        sleep(ASK_EVERY).await;
        status = facts_in(ask(&address, &ShowStatus).await?);
    }
    Ok(status)
}

fn facts_in(status: waybill_admin::status::Status) -> Status {
    let siblings = status.links.iter().filter(|link| link.organisation == status.organisation);
    let problems = status.problems.iter().map(|it| Problem { kind: it.kind.clone(), text: it.text.clone() });
    Status {
        problems: problems.collect(),
        siblings: siblings.clone().count(),
        connected_siblings: siblings.filter(|link| link.connected).count(),
        has_backup: status.last_backup.is_some(),
        reopened_grants: status.reopened_grants.clone(),
        branches: status.branch_cost.clone().unwrap_or_default(),
        conflicts: 0,
    }
}

/// Returns whether the node shows the problems that precede the report of a branch, in which case it is worth waiting
/// for that report.
fn may_find_branch(status: &Status) -> bool {
    let signs = [Kind::Starting, Kind::NoQuorum, Kind::Unwritable, Kind::PartitionsHalted, Kind::SystemHalted];
    !status.has(Kind::LeftOut) && signs.into_iter().any(|kind| status.has(kind))
}
