//! Answers the decision's enquiries about a directory in which no node runs.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use waybill_consensus::node::Superseded;
use waybill_consensus::wall_ms;
use waybill_ledger::genesis::Agreement;
use waybill_node::backup::{AloneState, LastBackup, RestoreState};
use waybill_node::branches::Branch;
use waybill_node::data_dir;
use waybill_setup::credentials::NodeKeys;
use waybill_setup::credentials::renewal::{self, Current};
use waybill_storage::files;
use waybill_types::{Member, NodeId};

use super::comparison::compare;
use super::examination::{NodeCopy, examine};
use super::facts::{Certificate, Enquiry, Facts, Standing, Subject, Upkeep, Validity};
use super::mending::{self, Survivor};
use super::succession::Handover;
use super::{Case, Recover};
use crate::directory::Directory;
use crate::source::Source;
use crate::{Failure, Say};

const YEAR_MS: u64 = 365 * 24 * 3_600_000;

/// Holds what enquiries and the rehearsal have opened or prepared, for the steps that follow.
pub(super) struct Workbench<'a> {
    pub asked: &'a Recover,
    /// `None` if the directory has no configuration.
    directory: Option<&'a Directory>,
    pub say: Say<'a>,
    pub backup: Option<Source>,
    pub copy: Option<NodeCopy>,
    /// Whether the node's ledgers have been copied, even if the copy does not run.
    has_scratch: bool,
    /// The network as a successor would know it.
    pub agreement: Option<Agreement>,
    /// The branches that the comparison has found.
    pub branches: Vec<Branch>,
    pub survivor: Option<Survivor>,
    pub handover: Option<Handover>,
}

impl<'a> Workbench<'a> {
    pub fn new(asked: &'a Recover, directory: Option<&'a Directory>, say: Say<'a>) -> Self {
        Workbench {
            asked,
            directory,
            say,
            backup: None,
            copy: None,
            has_scratch: false,
            agreement: None,
            branches: Vec::new(),
            survivor: None,
            handover: None,
        }
    }

    /// Finds out what is in the directory.
    pub fn subject(&self) -> Result<Subject, Failure> {
        let dir = self.asked.restore.dir.path();
        let without_node = |data: &Path, missing: PathBuf| {
            let journal = data_dir::journal(data);
            let remains = files::is_present(&journal)?.then_some(Subject::Remains { journal, missing });
            Ok(remains.unwrap_or_else(|| Subject::NoNode(dir.to_owned())))
        };
        let Some(config) = self.directory.map(Directory::process) else {
            return without_node(&dir.join("data"), self.asked.restore.dir.config());
        };
        if let Some(handover) = Handover::unfinished(self.case()?)? {
            return Ok(Subject::HalfReplaced { lost: handover.lost });
        }
        if RestoreState::load(&config.data_dir)?.is_some_and(|state| !state.is_finished) {
            return Ok(Subject::NoNode(dir.to_owned()));
        }
        match NodeKeys::find_owner(&config.keys)? {
            Some(_) => Ok(Subject::Stopped),
            None => without_node(&config.data_dir, config.keys.join("node")),
        }
    }

    /// Adds the answer to an enquiry to the facts.
    pub async fn gather(&mut self, enquiry: Enquiry, facts: &mut Facts) -> Result<(), Failure> {
        let case = self.case()?;
        match enquiry {
            Enquiry::Status => return Err("the node does not run".into()),
            Enquiry::Standing => facts.standing = Some(standing(case)?),
            Enquiry::Certificate => facts.certificate = Some(certificate(case)?),
            Enquiry::Examination { backup } => {
                self.backup = case.open_backup(backup.as_deref()).await?;
                self.has_scratch = true;
                let (examination, copy) = examine(case, self.backup.as_ref()).await?;
                self.copy = copy;
                facts.examination = Some(examination);
            }
            Enquiry::Upkeep => facts.upkeep = Some(self.upkeep().await?),
            Enquiry::Siblings { with_backup } => facts.siblings = Some(self.siblings(with_backup)?),
            Enquiry::Comparison { with_backups_topics } => {
                let (comparison, branches) = compare(self.copy()?, self.backup.as_ref(), with_backups_topics).await?;
                self.branches = branches;
                facts.comparison = Some(comparison);
            }
        }
        Ok(())
    }

    pub fn case(&self) -> Result<Case<'a>, Failure> {
        let directory = self.directory.ok_or("the directory has no node")?;
        Ok(Case { asked: self.asked, directory, say: self.say })
    }

    pub fn copy(&self) -> Result<&NodeCopy, Failure> {
        Ok(self.copy.as_ref().ok_or("the copy of the node's ledgers does not run")?)
    }

    pub fn backup(&self) -> Result<&Source, Failure> {
        Ok(self.backup.as_ref().ok_or("no backup is open")?)
    }

    /// Shuts the copy down if it runs, which frees the node's port.
    pub async fn close_copy(&mut self) {
        self.branches.clear();
        if let Some(copy) = self.copy.take() {
            copy.close().await;
        }
    }

    /// Leaves nothing behind but what an unfinished succession needs.
    pub async fn clear(mut self) -> Result<(), Failure> {
        self.close_copy().await;
        if self.has_scratch { self.case()?.remove_scratch() } else { Ok(()) }
    }

    async fn upkeep(&self) -> Result<Upkeep, Failure> {
        let case = self.case()?;
        let copy = self.copy()?;
        let node = &copy.node;
        let roster = node.roster();
        let others = roster.nodes_of(node.org()).iter().map(|other| other.id);
        let siblings: BTreeSet<_> = others.filter(|other| *other != node.id()).collect();
        let quorumless_without = |lost: &BTreeSet<NodeId>| {
            let is_left = |member: &Member| roster.member(member.node).is_some() && !lost.contains(&member.node);
            let memberships = node.replicas().into_iter().map(|replica| replica.reader.membership());
            memberships.filter(|replicas| replicas.is_only_of(node.org()) && !replicas.has_quorum(is_left)).count()
        };
        let missing_batches = match &self.backup {
            Some(backup) if case.directory.load()?.has_connector => {
                mending::take_batches(case, copy, backup, false).await?
            }
            _ => 0,
        };
        let ahead = node.plan_time_steps().into_iter();
        Ok(Upkeep {
            quorumless: quorumless_without(&BTreeSet::new()),
            quorumless_alone: quorumless_without(&siblings),
            siblings,
            is_alone: AloneState::load(&self.case()?.directory.process().data_dir)?.is_some(),
            allows_gap: node.global().system().rules().takeovers_have_options(),
            now_ms: node.clock().now_ms(),
            ahead: ahead.map(|(ledger, step)| (copy.named(ledger), step.map(|step| step.last.time_ms))).collect(),
            missing_batches,
        })
    }

    fn siblings(&mut self, with_backup: bool) -> Result<BTreeSet<NodeId>, Failure> {
        let prepared = self.case()?.directory.load()?;
        let org = &prepared.identity.org;
        let mut agreement = prepared.agreement;
        if let Some(copy) = &self.copy {
            agreement.catch_up(&copy.node.global().network_changes()?)?;
        }
        if with_backup {
            agreement.catch_up(&self.backup()?.state.changes)?;
        }
        let agreement = self.agreement.insert(agreement.seen_by(org, &[]));
        let nodes = agreement.roster().nodes_of(org).iter().map(|node| node.id);
        Ok(nodes.filter(|node| *node != prepared.identity.node).collect())
    }
}

fn standing(case: Case<'_>) -> Result<Standing, Failure> {
    let config = case.directory.process();
    let (_, node) = NodeKeys::owner(&config.keys)?;
    Ok(Standing {
        node,
        data_dir: config.data_dir.clone(),
        is_listed: config.own_agreement()?.roster().node(node).is_some(),
        has_run: !NodeKeys::are_unused(&config.keys) || files::is_present(&data_dir::journal(&config.data_dir))?,
        superseded: Superseded::noted_in(&config.data_dir)?,
        last_backup: LastBackup::noted_in(&config.data_dir).map(|last| last.map(|last| last.destination)),
    })
}

fn certificate(case: Case<'_>) -> Result<Certificate, Failure> {
    let config = case.directory.process();
    let agreement = config.own_agreement()?;
    let current = Current::find(&config.keys, agreement.roster())?;
    let end_ms = current.expiry_s * 1000;
    // A certificate that was issued while the clock was ahead ends too late, and may not have begun yet.
    let has_not_begun = || end_ms > wall_ms() + YEAR_MS && case.directory.load().is_err();
    let validity = if !renewal::is_due(current.expiry_s) {
        Validity::Good
    } else if current.has_expired() || has_not_begun() {
        Validity::Invalid
    } else {
        Validity::Due
    };
    Ok(Certificate { end_ms, validity })
}
