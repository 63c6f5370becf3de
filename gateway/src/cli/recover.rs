//! `waybill recover` diagnoses a node after an accident, and repairs it.
//!
//! If the node is running, the command asks it over HTTP, and makes only the repairs that need no stop. [`Recover`]
//! handles a stopped node.

use super::backup::{TakeoverArguments, run_with_node};
use super::client::{Preferred, ask, send};
use super::{CliError, NodeArguments, Output};
use serde_json::json;
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use waybill_admin::operations::backups::Confirming;
use waybill_admin::operations::health::ShowStatus;
use waybill_admin::operations::recovery::Recovering;
use waybill_admin::status::Status;
use waybill_node::data_dir;
use waybill_node::health::Kind;
use waybill_recovery::{Plan, Recover, Restore};
use waybill_setup::directory::{Listening, NodeDir, become_owner};

/// The problems that can be repaired only while the node is stopped, each with a description of the repair.
const NEED_A_STOP: [(Kind, &str); 5] = [
    (Kind::LedgerTime, "sets the time of those ledgers back"),
    (Kind::BlocksLost, "takes the blocks from the backup, or else goes on without them"),
    (Kind::NeedsTakeover, "takes over those partitions"),
    (Kind::PayloadsLost, "takes those batches that the backup has"),
    (Kind::CertificateExpires, "renews the certificate for links"),
];

/// How long a node that has just started may take to reach a successor, and to find out whether it has a branch.
const BRANCH_FOUND_WITHIN: Duration = Duration::from_secs(12);
const ASK_EVERY: Duration = Duration::from_secs(1);

#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    /// Carry out the plan. Without this, nothing is changed.
    #[arg(long)]
    yes: bool,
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
    let Some(dir) = dir.filter(|_| !runs && !arguments.trust_clock) else {
        return super::runtime()?.block_on(ask_node(&arguments, out));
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
        presented: Default::default(),
    };
    let done = run_with_node(recover.run(&|line| say!(out, "{line}")));
    recover.presented.take().iter().for_each(|plan| add_fields(plan, arguments.yes, out));
    done
}

fn add_fields(Plan { found, steps, lost }: &Plan, is_confirmed: bool, out: &Output) {
    out.fields(json!({ "found": found, "steps": steps, "lost": lost, "confirmed": is_confirmed }));
}

async fn ask_node(arguments: &Arguments, out: &Output) -> Result<(), CliError> {
    if arguments.was_reset {
        return Err(CliError::Incomplete(
            "--was-reset is for a stopped node: stop it, and run this on its machine".into(),
        ));
    }
    let address = arguments.node.address(Preferred::Trader)?;
    if arguments.trust_clock {
        say!(out, "{}", send(&address, &Recovering::TrustClock).await?);
        return Ok(());
    }
    let mut status: Status = ask(&address, &ShowStatus).await?;
    let deadline = Instant::now() + BRANCH_FOUND_WITHIN;
    while may_find_branch(&status) && Instant::now() < deadline {
        sleep(ASK_EVERY).await;
        status = ask(&address, &ShowStatus).await?;
    }
    let has = |kind| has_problem(&status, kind);
    let found =
        status.problems.iter().map(|problem| problem.text.trim_end_matches(": run `waybill recover`").to_owned());
    let mut plan = Plan { found: found.collect(), ..Plan::default() };
    if has(Kind::Restored) {
        plan.steps.push(
            "Serves partners, although an organisation that was off may know of later erasures or revocations.".into(),
        );
    }
    if has(Kind::LeftOut) {
        plan.steps.push("Writes those blocks to files with their records and receipts, restarts the node, and follows the takeover.".into());
        plan.lost.push(
            "Consumers can no longer read the records of those blocks. Send yours again, and restart their producers."
                .into(),
        );
    }
    let mut later: Vec<_> = NEED_A_STOP.into_iter().filter(|(kind, _)| has(*kind)).map(|(_, step)| step).collect();
    let has_halted = (has(Kind::PartitionsHalted) || has(Kind::SystemHalted)) && !has(Kind::LeftOut);
    later.extend(has_halted.then_some("compares its ledgers with partners', and makes a successor if it was reset"));
    plan.steps.extend(later.iter().map(|step| format!("Once the node is stopped: {step}.")));
    let mut siblings = status.links.iter().filter(|link| link.organisation == status.organisation).peekable();
    let is_alone = siblings.peek().is_some() && siblings.all(|link| !link.connected);
    plan.found.extend(
        is_alone.then(|| {
            "none of our other nodes is connected: start them, or add --dismiss-all if they are lost".to_owned()
        }),
    );

    add_fields(&plan, arguments.yes, out);
    if plan.present(arguments.yes, &|line| say!(out, "{line}")) {
        if has(Kind::Restored) {
            say!(out, "{}", send(&address, &Confirming {}).await?);
        }
        if has(Kind::LeftOut) {
            say!(out, "{}", send(&address, &Recovering::LeaveBranches).await?);
        }
    }
    if has(Kind::NoQuorum) && !has(Kind::LeftOut) {
        say!(out, "Run this again once the other nodes are connected: they may show more.");
    }
    if plan.found.is_empty() && status.last_backup.is_some() {
        say!(out, "Its backup was not looked at, since the node runs. `waybill backup` compares the two.");
    }
    if is_alone || !later.is_empty() {
        return Err(CliError::Incomplete(
            "the rest cannot be done while the node runs: stop it, and run this again on its machine".into(),
        ));
    }
    Ok(())
}

fn has_problem(status: &Status, kind: Kind) -> bool {
    status.problems.iter().any(|problem| problem.kind == <&str>::from(kind))
}

/// Returns whether the node shows the problems that precede the report of a branch, in which case it is worth waiting
/// for that report.
fn may_find_branch(status: &Status) -> bool {
    let signs = [Kind::Starting, Kind::NoQuorum, Kind::Unwritable, Kind::PartitionsHalted, Kind::SystemHalted];
    !has_problem(status, Kind::LeftOut) && signs.into_iter().any(|kind| has_problem(status, kind))
}
