//! `waybill backup` copies a running node into a folder or bucket, and tells the node what has become of the run.

use super::client::{Preferred, Target, ask, open, send};
use super::error::AskError;
use super::output::complain;
use super::{CliError, NodeArguments, Output};
use bytes::BytesMut;
use serde_json::json;
use std::path::PathBuf;
use waybill_admin::operations::backups::{AboutDestination, BackedUp, BackupFailed, KnownDestination, TakeBackup};
use waybill_consensus::wall_ms;
use waybill_node::backup::{Ended, Frame, Outcome};
use waybill_node::health::some_of;
use waybill_recovery::{BackupError, BackupFiles, Remembered, Updated};
use waybill_setup::config::ProcessConfig;
use waybill_setup::directory::account::Account;
use waybill_setup::directory::become_owner;
use waybill_types::calendar::utc;
use waybill_types::plural::{agreeing, count};

#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    /// A folder, or a bucket such as s3://bucket/prefix, for this node alone. Credentials come from the environment.
    #[arg(value_name = "DEST")]
    destination: String,
    /// Verify everything in DEST, and rewrite what is damaged. Otherwise each run reads a sample.
    #[arg(long)]
    verify: bool,
    /// Replace a backup whose index is damaged.
    #[arg(long)]
    anew: bool,
    /// Go on although DEST has lost its backup, or is on another file system than before, as with a new disk.
    #[arg(long)]
    new_destination: bool,
    /// Do nothing unless the last run has failed, the backup is over a day old, or the only node of a core that hides
    /// its members has changed its system ledger.
    #[arg(long, conflicts_with = "new_destination")]
    if_due: bool,
    /// Leave out the batches that partners have sent, and remove those that DEST has. Their receipts stay.
    #[arg(long)]
    without_received: bool,
    #[command(flatten)]
    node: NodeArguments,
}

pub(super) fn run(arguments: &Arguments, out: &Output) -> Result<(), CliError> {
    let backup_files = BackupFiles::new(&arguments.destination);
    let destination = backup_files.as_ref().map_or(arguments.destination.clone(), BackupFiles::absolute_address);
    let node = arguments.node.address(Preferred::Trader);
    if let Ok(backup_files) = &backup_files {
        arguments.act_as_service(backup_files)?;
    }
    super::runtime()?.block_on(async {
        let node = node.inspect_err(|error| arguments.leave_failure(&destination, error))?;
        let known = match ask(&node, &AboutDestination { destination: destination.clone() }).await {
            Ok(known) => Some(known),
            // Only a run that is due counts as failed.
            Err(error) if arguments.if_due => return Err(error),
            // A node of release 0.4 remembers no destinations.
            Err(CliError::Node(AskError::UnknownRoute(_))) => None,
            Err(error) => {
                arguments.leave_failure(&destination, &error);
                return Err(error);
            }
        };
        if arguments.if_due {
            let due = known.as_ref().and_then(|known| known.due.as_ref());
            out.fields(json!({ "due": due }));
            let Some(reason) = due else {
                // A timer runs this every two minutes, so it stays silent unless more was asked.
                out.warn_of_unused(&["--verify", "--anew"], "no backup is due");
                return Ok(());
            };
            say!(out, "A backup is due: {reason}.");
        }
        let copied = async { copy(arguments, &node, &backup_files?, known.as_ref(), out).await }.await;
        match &copied {
            // The node has noted an incomplete backup with what it lacks. A run that has overtaken ours reports too.
            Ok(()) | Err(CliError::Incomplete(_) | CliError::Backup(BackupError::Overtaken(_))) => {}
            Err(_) if known.is_none() => {}
            Err(error) => {
                let failed = BackupFailed { destination: destination.clone(), reason: error.to_string() };
                if send(&node, &failed).await.is_err() {
                    arguments.leave_failure(&destination, error);
                }
            }
        }
        copied
    })
}

/// Takes the backup. `known` is `None` for a node of release 0.4.
async fn copy(
    arguments: &Arguments,
    node: &Target,
    backup_files: &BackupFiles,
    known: Option<&KnownDestination>,
    out: &Output,
) -> Result<(), CliError> {
    let destination = backup_files.absolute_address();
    let remembered = known.and_then(|known| Some(Remembered { time_ms: known.time_ms?, mount: known.mount.clone() }));
    let remembered = remembered.filter(|_| !arguments.new_destination);
    let checked = backup_files.check(arguments.verify, arguments.anew, remembered.as_ref()).await?;
    let request = TakeBackup {
        request: &checked.request,
        without_received: arguments.without_received,
        destination: known.map(|_| destination.as_str()),
    };
    // The node refuses to start another backup for as long as this response is open. It must have the result by the
    // time the response is closed, or it counts the run as interrupted.
    let mut answer = open(node, &request).await?;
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
        match Frame::take(&mut received).map_err(|error| AskError::NoBackup(node.to_string(), error.into()))? {
            None => received.extend_from_slice(&answer.next().await?),
            Some(Frame::Piece(piece)) => {
                written_bytes += piece.len() as u64;
                backup_files.add(piece).await?;
            }
            Some(Frame::Progress(index)) => backup_files.note_progress(index).await?,
            Some(Frame::Done { index, lacking }) => break (index, lacking),
            Some(Frame::Failed(reason)) => return Err(CliError::BackupFailedAtNode(reason, backup_files.to_string())),
        }
    };
    let lacking = Vec::from_iter(lacking.iter().map(ToString::to_string));
    let Updated { time_ms, size_bytes, removed_bytes, system_height, predecessors } =
        backup_files.complete(&checked, index, lacking.is_empty()).await?;
    say!(
        out,
        "{backup_files} shows the node at {}: {size_bytes} bytes; {written_bytes} written, {removed_bytes} removed",
        utc(time_ms)
    );
    out.fields(json!({
        "destination": destination,
        "time": utc(time_ms),
        "bytes": size_bytes,
        "written_bytes": written_bytes,
        "removed_bytes": removed_bytes,
        "lacking": lacking,
        "predecessors": predecessors,
    }));
    let summary = (!lacking.is_empty()).then(|| some_of(lacking.clone()));
    let backed_up = BackedUp { time_ms, destination, mount: checked.mount, system_height, lacking: summary };
    if let Err(error) = send(node, &backed_up).await {
        complain(&format!("warning: `waybill status` will not know of this backup: {error}"));
    }
    if backup_files.keeps_versions() {
        complain(&format!(
            "warning: {backup_files} keeps old versions, so erased records stay there until a lifecycle rule expires those"
        ));
    }
    lacking.iter().for_each(|lacking| complain(lacking));
    for address in &predecessors {
        complain(&format!(
            "{address} stays until a run is complete, with the records that were erased since it was taken"
        ));
    }
    match lacking.len() {
        0 => Ok(()),
        partitions => Err(CliError::Incomplete(format!(
            "the backup can be restored, but is incomplete for {}",
            count(partitions, "partition")
        ))),
    }
}

impl Arguments {
    /// Returns the node's data directory, if the arguments lead to a node on this machine.
    fn data_dir(&self) -> Option<PathBuf> {
        let dir = self.node.found_dir().ok()??;
        ProcessConfig::data_dir_in(&dir.connector_config().unwrap_or_else(|| dir.config())).ok()
    }

    /// Makes a run by root write files that the service's next run can use, if the folder is the service's or a new
    /// one. This must come before the runtime starts its threads.
    fn act_as_service(&self, backup_files: &BackupFiles) -> Result<(), CliError> {
        let (Some(folder), Some(data)) = (backup_files.folder(), self.data_dir()) else { return Ok(()) };
        let Some(account) = Account::of_node(&data) else { return Ok(()) };
        if self.new_destination {
            let given = account.give_backup_folder(folder, BackupFiles::are_in(folder));
            given.map_err(|error| CliError::file(folder, error))?;
        }
        if account.owns(folder) {
            become_owner(&data).map_err(|error| CliError::file(&data, error))?;
        }
        Ok(())
    }

    /// Leaves a failure that the node cannot be told of in its data directory.
    fn leave_failure(&self, destination: &str, error: &CliError) {
        let Some(data) = self.data_dir().filter(|data| data.exists() && !self.if_due) else { return };
        let destination = destination.to_owned();
        let failed = Ended { destination, time_ms: wall_ms(), outcome: Outcome::Failed, reason: error.to_string() };
        if let Err(error) = failed.leave_in(&data) {
            complain(&format!(
                "warning: the node will not learn that this run has failed: {}: {error}",
                data.display()
            ));
        }
    }
}
