//! `waybill restore` makes a successor from the copy that [`waybill backup`](super::backup) has written.

use super::client::{Preferred, send};
use super::node::organisation;
use super::output;
use super::{CliError, NodeArguments, Output};
use crate::logging;
use serde_json::json;
use std::path::PathBuf;
use std::time::Duration;
use waybill_admin::operations::backups::Confirming;
use waybill_recovery::{BackupFiles, Restore};
use waybill_setup::credentials::{IF_THE_ROOT_IS_LOST, NodeKeys};
use waybill_setup::directory::{Listening, NodeDir};
use waybill_types::NodeId;

#[derive(Debug, clap::Args)]
pub(super) struct RestoreArguments {
    /// The folder or bucket that `waybill backup` was given.
    #[arg(value_name = "SOURCE", required_unless_present_any = ["confirm", "except"])]
    source: Option<String>,
    /// The directory of the organisation's root.
    #[arg(long, value_name = "DIR")]
    root: Option<PathBuf>,
    /// The successor's number. By default a free one is chosen.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=2_147_483_647))]
    id: Option<u32>,
    #[command(flatten)]
    takeover: TakeoverArguments,
    /// A drill: check that the backup can be restored, and change nothing. The node may be running.
    #[arg(long, conflicts_with = "confirm")]
    check: bool,
    /// Instead, let a running successor serve partners, and the batches that it has received, although it has not
    /// caught up on erasures and revocations.
    #[arg(long, conflicts_with_all = ["source", "root"])]
    confirm: bool,
    /// With --confirm: revoke these grants instead of reopening them. `waybill recover` lists them all.
    #[arg(long, value_name = "ORG[:TOPICS]", value_delimiter = ',', requires = "confirm", conflicts_with_all = ["check", "source", "root"])]
    except: Vec<String>,
    #[command(flatten)]
    listening: Listening,
    #[command(flatten)]
    node: NodeArguments,
}

/// What `restore` and `recover` share.
#[derive(Debug, clap::Args)]
pub(super) struct TakeoverArguments {
    /// The organisation's other nodes are lost too: dismiss them all.
    #[arg(long)]
    dismiss_all: bool,
    /// Do not wait for these organisations. If they have later blocks of what the lost node sequenced alone, they keep
    /// those as a branch.
    #[arg(long, value_name = "ORG,ORG", value_delimiter = ',')]
    without: Vec<String>,
    /// Skip damaged files in the backup, and lose their content.
    #[arg(long)]
    skip_damaged: bool,
    /// Go on although hidden members prove changes of the system ledger that no copy has, and take back those that have
    /// joined since.
    #[arg(long)]
    lose_changes: bool,
    /// How long each step waits for other organisations' nodes.
    #[arg(long, value_name = "SECONDS", default_value_t = 60, value_parser = wait)]
    wait: u64,
    #[command(flatten)]
    gap: super::take_over::GapArgument,
}

/// The options of [`TakeoverArguments`] and [`Listening`], which only a takeover or a successor uses.
pub(super) const SUCCESSOR_OPTIONS: [&str; 8] =
    ["--dismiss-all", "--without", "--lose-changes", "--gap", "--address", "--listen", "--kafka-port", "--http-port"];

fn wait(text: &str) -> Result<u64, &'static str> {
    const WEEK_SECONDS: u64 = 7 * 24 * 60 * 60;
    let seconds = waybill_admin::typed::seconds(text)?;
    if (1..=WEEK_SECONDS).contains(&seconds) { Ok(seconds) } else { Err("write a time from one second to a week") }
}

impl TakeoverArguments {
    pub(super) fn restore(&self, root: PathBuf, dir: NodeDir, listening: Listening) -> Result<Restore, CliError> {
        Ok(Restore {
            root,
            dir,
            listening,
            id: None,
            dismisses_all: self.dismiss_all,
            without: self.without.iter().map(|name| organisation(name)).collect::<Result<_, _>>()?,
            leaves_out_members: false,
            gap: self.gap.gap,

            skips_damaged: self.skip_damaged,
            loses_changes: self.lose_changes,
            patience: Duration::from_secs(self.wait),
        })
    }
}

pub(super) fn restore(arguments: RestoreArguments, out: &Output) -> Result<(), CliError> {
    let Some(source) = &arguments.source else {
        out.warn_of_unused(&[&SUCCESSOR_OPTIONS[..], &["--id"]].concat(), "--confirm makes no successor");
        let address = arguments.node.address(Preferred::Trader)?;
        say!(out, "{}", super::runtime()?.block_on(send(&address, &Confirming { except: arguments.except }))?);
        return Ok(());
    };
    let root = arguments.root.ok_or_else(|| {
        CliError::Usage(format!(
            "only the root can read a backup: name its directory with --root. {IF_THE_ROOT_IS_LOST}"
        ))
    })?;
    if arguments.node.login.is_given() {
        return Err(CliError::usage("a restore makes the new node on this machine, and needs no login: leave it out"));
    }
    let dir = arguments
        .node
        .dir
        .or(arguments.check.then(PathBuf::new))
        .ok_or(CliError::usage("name the successor's directory with --dir"))?;
    let restore = Restore {
        id: arguments.id.map(NodeId),
        ..arguments.takeover.restore(root, NodeDir::new(dir), arguments.listening)?
    };
    if arguments.check {
        let unchecked = SUCCESSOR_OPTIONS.into_iter().filter(|option| *option != "--gap").chain(["--id"]);
        out.warn_of_unused(&Vec::from_iter(unchecked), "--check makes no successor");
    }
    let backup_files = BackupFiles::new(source)?;
    let say = &|line| say!(out, "{line}");
    run_with_node(async {
        if arguments.check { restore.check(backup_files, say).await } else { restore.run(backup_files, say).await }
    })?;
    if !arguments.check
        && let Ok((org, node)) = NodeKeys::owner(&restore.dir.keys())
    {
        out.fields(json!({ "organisation": org.as_str(), "node": node.0, "dir": output::path(restore.dir.path()) }));
    }
    Ok(())
}

/// Runs work that starts a node's consensus.
pub(super) fn run_with_node(
    work: impl Future<Output = Result<(), Box<dyn std::error::Error + Send + Sync>>>,
) -> Result<(), CliError> {
    if std::env::var_os("RUST_LOG").is_some() {
        logging::log(logging::LogFormat::Human);
    }
    let runtime = super::node_runtime()?;
    let restored = runtime.block_on(Box::pin(work));
    runtime.shutdown_timeout(Duration::from_secs(1));
    restored.map_err(CliError::Restore)
}
