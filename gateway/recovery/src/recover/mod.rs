//! Implements `waybill recover`, which finds out what has happened to a node, and repairs it.
//!
//! ```text
//! facts -> decide -> it needs more: gather those, and decide again
//!                 -> a refusal: print it
//!                 -> a plan: rehearse it on a copy, print it, and with --yes carry out its steps
//! ```
//!
//! Only [`decide`] chooses what is done. Gathering and rehearsing change nothing but a copy of the node's ledgers, and
//! any error in them ends the command. The steps for a running node are sent by the command itself.
//!
//! | module | job |
//! |---|---|
//! | `facts`, `plan` | the decision's input and output |
//! | `decision` | the rules |
//! | `wording` | the words for findings, steps, losses and refusals |
//! | `gathering` | answers the decision's enquiries about a directory |
//! | `examination` | starts the copy, and asks peers and the backup about the node |
//! | `comparison` | finds the blocks that they have beyond the copy, and where they contradict it |
//! | `steps` | rehearses and carries out the steps for a directory |
//! | `succession` | puts a successor in the node's directory |
//! | `mending` | makes the repairs that need no successor |
//!
//! # Adding a rule
//! 1. Add a field to `facts`, and fill it where its struct is made. A fact that is costly, or that cannot always be
//!    had, gets an `Enquiry` of its own.
//! 2. Add a finding, step, loss or refusal to `plan`. The compiler then asks for its words, and for a step's work.
//! 3. Write the rule in `decision`, and a row in the table of its tests.

mod comparison;
mod decision;
mod examination;
mod facts;
mod gathering;
mod mending;
mod plan;
mod steps;
mod succession;
mod wording;

use std::cell::{Cell, RefCell};
use std::error::Error;
use std::io;
use std::iter::successors;
use std::path::PathBuf;

use waybill_consensus::node::NodeError;
use waybill_ledger::genesis::Agreement;
use waybill_node::data_dir;
use waybill_setup::config::ProcessConfig;
use waybill_setup::credentials::Root;
use waybill_storage::fault::{Cause, Diagnose, Fault};
use waybill_storage::files;
use waybill_storage::table::TableError;
use waybill_types::Digest;

use super::directory::Directory;
use super::source::Source;
use super::{BackupFiles, Failure, Restore, Say};
pub use decision::{Decision, decide};
pub use facts::{Enquiry, Facts, Options, Problem, Status, Subject};
use gathering::Workbench;
pub use plan::{Plan, Refusal, Request, Step};
use succession::Handover;
pub use wording::PlanText;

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
    /// Whether the confirmation covers the plan with this [digest](PlanText::digest). It does not if the operator has
    /// confirmed a preview that showed another plan.
    pub is_covered: Box<dyn Fn(&Digest) -> bool>,
    /// The digest of the plan that has steps, and was not carried out for lack of a confirmation.
    pub unconfirmed: Cell<Option<Digest>>,
    /// All plans that have been presented so far, merged, for `--json`.
    pub presented: RefCell<Option<PlanText>>,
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

    /// Prints the plan for a directory in which no node runs, and carries it out if that is confirmed.
    pub async fn run(&self, say: Say<'_>) -> Result<(), Failure> {
        let directory = Directory::existing(self.restore.dir.path())?;
        let mut _reserved = None;
        if let Some(config) = directory.as_ref().map(Directory::process) {
            _reserved = data_dir::reserve(&config.data_dir)?;
            data_dir::check_unused(&config.data_dir)?;
        }
        let mut earlier_steps = None;
        loop {
            let mut bench = Workbench::new(self, directory.as_ref(), say);
            let taken = Box::pin(self.run_plan(&mut bench, earlier_steps.as_deref())).await;
            let cleared = bench.clear().await;
            let steps = taken?;
            cleared?;
            if steps.last() != Some(&Step::ExamineAgain) {
                return Ok(());
            }
            earlier_steps = Some(steps);
        }
    }

    /// Makes one plan and prints it. Returns the steps that were carried out.
    async fn run_plan(&self, bench: &mut Workbench<'_>, earlier_steps: Option<&[Step]>) -> Result<Vec<Step>, Failure> {
        let say = bench.say;
        let mut facts = Facts::new(self.options(), bench.subject().map_err(with_remedy)?);
        let (plan, verdict) = loop {
            match decide(&facts) {
                Decision::Needs(enquiry) => {
                    if let Err(error) = Box::pin(bench.gather(enquiry, &mut facts)).await {
                        facts.fault = Some(fault_in(&error).ok_or(error)?);
                    }
                }
                Decision::Refusal(plan, refusal) => break (plan, Err(refusal.into())),
                Decision::Plan(plan) if earlier_steps == Some(&plan.steps[..]) => {
                    break (plan, Err("the steps that were taken have had no effect".into()));
                }
                // The rehearsal of a confirmed plan writes its branches to files.
                Decision::Plan(plan) if !(self.is_covered)(&plan.text().digest()) => break (plan, Ok(())),
                Decision::Plan(plan) => {
                    let rehearsed = Box::pin(bench.rehearse(&plan)).await;
                    break (plan, rehearsed.map_err(with_remedy));
                }
            }
        };
        if let Err(obstacle) = verdict {
            if !plan.found.is_empty() {
                self.present(&Plan { found: plan.found, ..Plan::default() }, false, say);
            }
            return Err(obstacle);
        }
        let digest = plan.text().digest();
        let is_confirmed = self.is_confirmed && (self.is_covered)(&digest);
        self.present(&plan, is_confirmed, say);
        if !is_confirmed {
            self.unconfirmed.set((!plan.steps.is_empty()).then_some(digest));
            return Ok(Vec::new());
        }
        Box::pin(bench.carry_out(&plan)).await?;
        Ok(plan.steps)
    }

    fn options(&self) -> Options {
        Options {
            backup: self.backup.clone(),
            ignores_backup: self.ignores_backup,
            was_reset: self.was_reset,
            trusts_clock: false,
            dismisses_all: self.restore.dismisses_all,
            without: self.restore.without.clone(),
            gap: self.restore.gap,
        }
    }

    fn present(&self, plan: &Plan, is_confirmed: bool, say: Say<'_>) {
        let PlanText { found, steps, lost } = plan.text();
        let mut all = self.presented.take().unwrap_or_default();
        all.found.extend(found);
        all.steps.extend(steps);
        all.lost.extend(lost);
        self.presented.replace(Some(all));
        plan.print(is_confirmed, say);
    }
}

/// Returns the fault behind an error of the node's storage or of the operating system. Returns `None` for other errors,
/// whose texts say what to do.
fn fault_in(error: &Failure) -> Option<Fault> {
    let outermost: &(dyn Error + 'static) = error.as_ref();
    let cause = successors(Some(outermost), |&error| error.source()).find_map(|error| {
        let of_system = error.downcast_ref::<io::Error>().map(Diagnose::diagnose).filter(|it| *it != Cause::Unknown);
        of_system
            .or_else(|| error.downcast_ref::<Fault>().map(|fault| fault.cause.clone()))
            .or_else(|| error.downcast_ref::<NodeError>().map(Diagnose::diagnose))
            .or_else(|| error.downcast_ref::<TableError>().map(Diagnose::diagnose))
    });
    Some(Fault::new(cause?, error))
}

/// Adds what to do to an error from before the first step.
fn with_remedy(error: Failure) -> Failure {
    fault_in(&error).map_or(error, |fault| Refusal::Fault(fault).into())
}

impl Case<'_> {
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

    /// Removes the copy of the node's ledgers, unless an unfinished succession needs it.
    fn remove_scratch(self) -> Result<(), Failure> {
        if Handover::unfinished(self)?.is_none() {
            files::remove_dir(&self.scratch())?;
        }
        Ok(())
    }

    /// Where the copy of the node's ledgers is.
    fn scratch(self) -> PathBuf {
        self.directory.process().data_dir.join("recovering")
    }
}
