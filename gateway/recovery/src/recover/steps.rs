//! Rehearses and carries out the steps of a plan for a directory in which no node runs.

use waybill_setup::credentials::Root;

use super::gathering::Workbench;
use super::mending::{self, Survivor};
use super::plan::{Plan, Step};
use super::succession::{self, Estate, Handover};
use crate::{BackupFiles, Failure};

impl Workbench<'_> {
    /// Tries the steps as far as that is possible without changing the node, so that most plans which would fail do so
    /// before their first step. A rehearsal can stop a plan, but cannot alter it.
    pub async fn rehearse(&mut self, plan: &Plan) -> Result<(), Failure> {
        let asked = self.asked;
        // A preview of the smaller repairs needs no root.
        let check_root = || if asked.is_confirmed { Root::load(&asked.restore.root).map(drop) } else { Ok(()) };
        for step in &plan.steps {
            match step {
                // The restore itself begins with the same checks.
                Step::Restore(_) if asked.is_confirmed => {}
                Step::Restore(backup) => asked.restore.check(BackupFiles::new(backup)?, self.say).await?,
                Step::RenewCertificate | Step::SetTimeBack { .. } => check_root()?,
                Step::TakeOver { kept, .. } => {
                    check_root()?;
                    self.survivor = Some(Survivor::of(self.case()?, &self.copy()?.node, kept.clone())?);
                }
                Step::Replace(succession) => {
                    self.case()?.directory.check_listening(&asked.restore.listening, self.say)?;
                    let estate = Estate {
                        agreement: self.agreement.take().ok_or("the organisation's nodes have not been listed")?,
                        copy: self.copy.take(),
                        backup: self.backup.take(),
                        branches: std::mem::take(&mut self.branches),
                    };
                    self.handover = Some(succession::prepare(self.case()?, succession, estate).await?);
                }
                // The enquiries have tried these.
                Step::TakeBatchesFromBackup | Step::TakeBlocksFromBackup(_) => {}
                Step::Request(_) | Step::AfterStop(_) | Step::Continue | Step::ExamineAgain => {}
            }
        }
        Ok(())
    }

    /// Carries out the steps of a plan that was rehearsed, in their order.
    pub async fn carry_out(&mut self, plan: &Plan) -> Result<(), Failure> {
        debug_assert!(self.asked.is_confirmed, "steps need the operator's confirmation");
        for step in &plan.steps {
            self.take(step, plan).await?;
        }
        // A successor's steps end with a report of their own.
        let is_mended =
            |last: &Step| !matches!(last, Step::Restore(_) | Step::Continue | Step::Replace(_) | Step::ExamineAgain);
        if plan.steps.last().is_some_and(is_mended) {
            (self.say)(format!("Done. Start the node with:\n  {}", self.case()?.directory.command()));
        }
        Ok(())
    }

    async fn take(&mut self, step: &Step, plan: &Plan) -> Result<(), Failure> {
        const NOT_REHEARSED: &str = "the plan has not been rehearsed";
        match step {
            Step::Request(_) | Step::AfterStop(_) => Err("this step is for a node that runs".into()),
            Step::Restore(backup) => self.asked.restore.run(BackupFiles::new(backup)?, self.say).await,
            Step::Continue => {
                let case = self.case()?;
                Handover::unfinished(case)?.ok_or("the earlier run has finished meanwhile")?.carry_out(case).await
            }
            Step::RenewCertificate => mending::renew_certificate(self.case()?),
            Step::ExamineAgain => Ok(()),
            Step::TakeBatchesFromBackup => {
                mending::take_batches(self.case()?, self.copy()?, self.backup()?, true).await.map(drop)
            }
            Step::TakeBlocksFromBackup(ledgers) => {
                self.close_copy().await;
                mending::take_blocks(self.case()?, self.backup()?, ledgers).await
            }
            Step::SetTimeBack { ledgers, .. } => {
                self.close_copy().await;
                mending::set_time_back(self.case()?, ledgers).await
            }
            Step::TakeOver { .. } => {
                self.close_copy().await;
                self.survivor.take().ok_or(NOT_REHEARSED)?.take_over(self.case()?).await
            }
            Step::Replace(_) => self.handover.take().ok_or(NOT_REHEARSED)?.begin(self.case()?, plan.text().lost).await,
        }
    }
}
