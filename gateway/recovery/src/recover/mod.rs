//! Implements `waybill recover`, which examines and repairs a node that is not running.
//!
//! ```text
//! a copy of its ledgers starts without links -> partners and the backup are compared with it -> the plan is printed
//!     -> it was reset, or has lost votes or blocks for good: a successor takes its place, and inherits its disk
//!     -> otherwise: it is mended as it is
//! ```
//!
//! | module | job |
//! |---|---|
//! | `examination` | starts the copy, and asks peers and the backup whether the node is outdated |
//! | `comparison` | finds the blocks that they have beyond the copy, and where they contradict it |
//! | `succession` | puts a successor in the node's directory |
//! | `mending` | makes the repairs that need no successor |

mod comparison;
mod examination;
mod mending;
mod succession;

use std::cell::RefCell;
use std::path::PathBuf;

use waybill_consensus::node::Superseded;
use waybill_ledger::genesis::Agreement;
use waybill_node::backup::{LastBackup, RestoreState};
use waybill_node::data_dir;
use waybill_storage::files;
use waybill_types::calendar::utc;

use super::directory::Directory;
use super::source::Source;
use super::{BackupFiles, Failure, Restore, Say};
use examination::Examination;
use succession::Handover;
use waybill_setup::config::ProcessConfig;
use waybill_setup::credentials::renewal::Current;
use waybill_setup::credentials::{NodeKeys, Root, renewal};

/// What the operator has asked for.
pub struct Recover {
    /// The options that `recover` shares with a restore.
    pub restore: Restore,
    /// The backup to use instead of the last one that the node knows of.
    pub backup: Option<String>,
    /// Whether to ignore the last backup that the node knows of.
    pub ignores_backup: bool,
    /// Whether the operator says that the node was reset.
    pub was_reset: bool,
    /// Whether to carry out the plan.
    pub is_confirmed: bool,
    /// All plans that have been presented so far, merged, for `--json`.
    pub presented: RefCell<Option<Plan>>,
}

/// What the operator reads before anything is done.
#[derive(Default)]
pub struct Plan {
    /// What happened.
    pub found: Vec<String>,
    /// What the command does.
    pub steps: Vec<String>,
    /// What is lost if the steps are taken.
    pub lost: Vec<String>,
}

impl Plan {
    /// Prints the plan. Returns true if it has steps and the operator has confirmed them.
    pub fn present(&self, is_confirmed: bool, say: Say<'_>) -> bool {
        let section = |title: &str, lines: &[String], otherwise: &str| {
            say(format!("{title}\n  {}", if lines.is_empty() { otherwise.to_owned() } else { lines.join("\n  ") }));
        };
        section("What happened", &self.found, "Nothing is wrong with this node.");
        section("What --yes does", &self.steps, "Nothing.");
        if !self.steps.is_empty() || !self.lost.is_empty() {
            section("What is lost", &self.lost, "Nothing.");
        }
        if !self.steps.is_empty() {
            say(if is_confirmed {
                String::new()
            } else {
                "Nothing was changed. To go on, run this again with --yes.".into()
            });
        }
        is_confirmed && !self.steps.is_empty()
    }
}

/// The node that is being recovered, with the operator's options.
#[derive(Clone, Copy)]
struct Case<'a> {
    asked: &'a Recover,
    directory: &'a Directory,
    say: Say<'a>,
}

impl Recover {
    /// The settings of the node or connector in a directory, if it has any.
    pub fn config_in(dir: &std::path::Path) -> Result<Option<ProcessConfig>, Failure> {
        Ok(Directory::existing(dir)?.map(|directory| directory.process().clone()))
    }

    /// Prints the plan, and carries it out if that is confirmed.
    pub async fn run(&self, say: Say<'_>) -> Result<(), Failure> {
        let Some(directory) = Directory::existing(self.restore.dir.path())? else {
            return self.restore_backup(say).await;
        };
        let case = Case { asked: self, directory: &directory, say };
        let config = directory.process();
        let _reserved = data_dir::reserve(&config.data_dir)?;
        data_dir::check_unused(&config.data_dir)?;
        if let Some(handover) = Handover::unfinished(case)? {
            let plan = Plan {
                found: vec!["An earlier `waybill recover --yes` has not finished.".into()],
                steps: vec!["Continues it.".into()],
                lost: handover.lost.clone(),
            };
            return if self.present(&plan, say) { handover.carry_out(case).await } else { Ok(()) };
        }
        if NodeKeys::owner(&config.keys).is_err()
            || RestoreState::load(&config.data_dir)?.is_some_and(|state| !state.is_finished)
        {
            return self.restore_backup(say).await;
        }
        if let Some(found) = nothing_to_recover(config) {
            self.present(&Plan { found: vec![found.into()], ..Plan::default() }, say);
            return Ok(());
        }
        if !self.renew_certificate(config, say)? {
            return Ok(());
        }
        let recovered = Box::pin(case.recover()).await;
        if Handover::unfinished(case)?.is_none() {
            files::remove_dir(&case.scratch())?;
        }
        recovered
    }

    /// See [`Plan::present`].
    fn present(&self, plan: &Plan, say: Say<'_>) -> bool {
        let mut all = self.presented.take().unwrap_or_default();
        all.found.extend_from_slice(&plan.found);
        all.steps.extend_from_slice(&plan.steps);
        all.lost.extend_from_slice(&plan.lost);
        self.presented.replace(Some(all));
        plan.present(self.is_confirmed, say)
    }

    async fn restore_backup(&self, say: Say<'_>) -> Result<(), Failure> {
        let dir = self.restore.dir.path().display();
        let backup = self
            .backup
            .as_deref()
            .ok_or_else(|| format!("{dir} has no node: name its directory with --dir, or its backup with --backup"))?;
        let plan = Plan {
            found: vec![format!("{dir} has no node.")],
            steps: vec![format!(
                "Makes a successor from {backup}, dismisses the lost node, and takes over what that sequenced."
            )],
            lost: vec!["What only the lost node knew after its backup.".into()],
        };
        if !self.is_confirmed {
            self.restore.check(BackupFiles::new(backup)?, say).await?;
        }
        if self.present(&plan, say) { self.restore.run(BackupFiles::new(backup)?, say).await } else { Ok(()) }
    }

    /// Renews the node's certificate if that is due and confirmed. Returns false if the certificate has expired and is
    /// not renewed, since no peer can be asked without a valid one.
    fn renew_certificate(&self, config: &ProcessConfig, say: Say<'_>) -> Result<bool, Failure> {
        let agreement = config.own_agreement()?;
        let current = Current::find(&config.keys, agreement.roster())?;
        if !renewal::is_due(current.expiry_s) {
            return Ok(true);
        }
        let end = utc(current.expiry_s * 1000);
        if self.is_confirmed {
            current.renew(&Root::load(&self.restore.root)?)?;
            say(format!("The node's certificate, which was valid until {end}, is renewed."));
        } else {
            say(format!(
                "The node's certificate ends at {end}. If this machine's clock is right, --yes renews it with the root in {}.",
                self.restore.root.display()
            ));
        }
        Ok(self.is_confirmed || !current.has_expired())
    }
}

fn nothing_to_recover(config: &ProcessConfig) -> Option<&'static str> {
    let has_left = || Some(config.own_agreement().ok()?.roster().node(NodeKeys::owner(&config.keys).ok()?.1).is_none());
    if Superseded::noted_in(&config.data_dir) == Some(Superseded::Dismissed) || has_left() == Some(true) {
        return Some(
            "This node is no longer in the network. Point its clients at your other node, and wipe this disk: erasures do not reach it.",
        );
    }
    NodeKeys::are_unused(&config.keys).then_some("This node has never run: start it.")
}

impl Case<'_> {
    async fn recover(self) -> Result<(), Failure> {
        let last = LastBackup::open(&self.directory.process().data_dir).get().filter(|_| !self.asked.ignores_backup);
        let address = self.asked.backup.clone().or(last.map(|last| last.destination));
        let backup = self.open_backup(address.as_deref()).await?;
        let mut plan = Plan::default();
        let examination = Examination::begin(self, backup.as_ref(), &mut plan).await?;
        match examination.copy {
            Some(copy) if !examination.needs_successor => mending::mend(self, copy, backup.as_ref(), plan).await,
            _ => succession::replace(self, examination, address, backup, plan).await,
        }
    }

    async fn open_backup(self, address: Option<&str>) -> Result<Option<Source>, Failure> {
        let Some(address) = address else { return Ok(None) };
        let restore = &self.asked.restore;
        let opened = Source::open(BackupFiles::new(address)?, &Root::load(&restore.root)?, restore.skips_damaged).await;
        let source = opened
            .map_err(|error| format!("{error}. --backup names another backup, and --no-backup goes on without one"))?;
        if source.agreement.genesis != Agreement::load(&self.directory.process().genesis)?.genesis {
            return Err(format!("{address} is a backup of another network").into());
        }
        Ok(Some(source))
    }

    /// Where the copy of the node's ledgers is.
    fn scratch(self) -> PathBuf {
        self.directory.process().data_dir.join("recovering")
    }
}
