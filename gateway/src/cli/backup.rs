//! `waybill backup` copies a running node into a folder or bucket, and `waybill restore` makes a successor from that
//! copy.

use super::client::{Preferred, open, send};
use super::error::AskError;
use super::node::organisation;
use super::output::{self, complain};
use super::{CliError, NodeArguments, Output};
use crate::logging;
use bytes::BytesMut;
use serde_json::json;
use std::path::PathBuf;
use std::time::Duration;
use waybill_admin::operations::backups::{BackedUp, Confirming, TakeBackup};
use waybill_node::backup::Frame;
use waybill_recovery::{BackupFiles, Restore, Updated};
use waybill_setup::credentials::{IF_THE_ROOT_IS_LOST, NodeKeys};
use waybill_setup::directory::{Listening, NodeDir};
use waybill_types::NodeId;
use waybill_types::calendar::utc;
use waybill_types::plural::{agreeing, count};

#[derive(Debug, clap::Args)]
pub(super) struct BackupArguments {
    /// A folder, or a bucket such as s3://bucket/prefix, for this node alone. Credentials come from the environment.
    #[arg(value_name = "DEST")]
    destination: String,
    /// Verify everything in DEST, and rewrite what is damaged. Otherwise each run reads a sample.
    #[arg(long)]
    verify: bool,
    /// Replace a backup whose index is damaged.
    #[arg(long)]
    anew: bool,
    /// Leave out the batches that partners have sent, and remove those that DEST has. Their receipts stay.
    #[arg(long)]
    without_received: bool,
    #[command(flatten)]
    node: NodeArguments,
}

#[derive(Debug, clap::Args)]
pub(super) struct RestoreArguments {
    /// The folder or bucket that `waybill backup` was given.
    #[arg(value_name = "SOURCE", required_unless_present = "confirm")]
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
    #[arg(long, value_name = "ORG[:TOPICS]", value_delimiter = ',', requires = "confirm")]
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
    #[arg(long, value_name = "SECONDS", default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..=604_800))]
    wait: u64,
    #[command(flatten)]
    gap: super::take_over::GapArgument,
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

pub(super) fn back_up(arguments: &BackupArguments, out: &Output) -> Result<(), CliError> {
    let backup_files = BackupFiles::new(&arguments.destination)?;
    let address = arguments.node.address(Preferred::Trader)?;
    super::runtime()?.block_on(async {
        let checked = backup_files.check(arguments.verify, arguments.anew).await?;
        let request = TakeBackup { request: &checked.request, without_received: arguments.without_received };
        // The node refuses to start another backup for as long as this response is open.
        let mut answer = open(&address, &request).await?;
        backup_files.check_unchanged(&checked).await?;
        let damaged = checked.request.unusable.len();
        if damaged > 0 {
            complain(&format!(
                "warning: {} in {backup_files} {is} missing or damaged, and {is} written again",
                count(damaged, "file"),
                is = agreeing(damaged, "is", "are")
            ));
        }
        let mut received = BytesMut::new();
        let mut written_bytes = 0;
        let (index, lacking) = loop {
            match Frame::take(&mut received).map_err(|error| AskError::NoBackup(address.to_string(), error.into()))? {
                None => received.extend_from_slice(&answer.next().await?),
                Some(Frame::Piece(piece)) => {
                    written_bytes += piece.len() as u64;
                    backup_files.add(piece).await?;
                }
                Some(Frame::Progress(index)) => backup_files.note_progress(index).await?,
                Some(Frame::Done { index, lacking }) => break (index, lacking),
                Some(Frame::Failed(reason)) => {
                    return Err(CliError::BackupFailedAtNode(reason, backup_files.to_string()));
                }
            }
        };
        let Updated { time_ms, size_bytes, removed_bytes } = backup_files.complete(index).await?;
        say!(
            out,
            "{backup_files} shows the node at {}: {size_bytes} bytes; {written_bytes} written, {removed_bytes} removed",
            utc(time_ms)
        );
        let destination = backup_files.absolute_address();
        out.fields(json!({
            "destination": destination,
            "time": utc(time_ms),
            "bytes": size_bytes,
            "written_bytes": written_bytes,
            "removed_bytes": removed_bytes,
            "lacking": Vec::from_iter(lacking.iter().map(ToString::to_string)),
        }));
        if let Err(error) = send(&address, &BackedUp { time_ms, destination }).await {
            complain(&format!("warning: `waybill status` will not know of this backup: {error}"));
        }
        lacking.iter().for_each(|lacking| complain(&lacking.to_string()));
        match lacking.len() {
            0 => Ok(()),
            partitions => Err(CliError::Incomplete(format!(
                "the backup can be restored, but is incomplete for {}",
                count(partitions, "partition")
            ))),
        }
    })
}

pub(super) fn restore(arguments: RestoreArguments, out: &Output) -> Result<(), CliError> {
    let Some(source) = &arguments.source else {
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
