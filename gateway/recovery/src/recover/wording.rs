//! Puts plans and refusals into words for the operator.

use std::fmt;

use waybill_setup::credentials::IF_THE_ROOT_IS_LOST;
use waybill_storage::fault::Cause;
use waybill_types::Digest;
use waybill_types::calendar::utc;
use waybill_types::digest::Hasher;
use waybill_types::plural::{agreeing, count};

use super::plan::{Advice, Finding, Keeper, Loss, Plan, Refusal, Repair, Request, Step, Succession, Witness};
use crate::report::SINCE_THE_COPY;
use crate::request::{Say, gap_advice};

/// The lines of a plan's sections, which `--json` prints as fields.
#[derive(Clone, Debug, Default)]
pub struct PlanText {
    /// What happened.
    pub found: Vec<String>,
    /// What the command does.
    pub steps: Vec<String>,
    /// What is lost if the steps are taken.
    pub lost: Vec<String>,
}

impl PlanText {
    /// Identifies what the plan does and loses, so that a confirmation can be held to the plan that was shown.
    pub fn digest(&self) -> Digest {
        Hasher::digest(b"waybill-recovery-plan", [&self.steps[..], &self.lost].concat().join("\n").as_bytes())
    }
}

impl Plan {
    /// Returns the plan in words.
    pub fn text(&self) -> PlanText {
        PlanText {
            found: self.found.iter().map(Finding::text).collect(),
            steps: self.steps.iter().flat_map(Step::lines).collect(),
            lost: self.lost.iter().map(Loss::text).collect(),
        }
    }

    /// Prints the plan.
    pub fn print(&self, is_confirmed: bool, say: Say<'_>) {
        let PlanText { found, steps, lost } = self.text();
        let section = |title: &str, lines: &[String], otherwise: &str| {
            say(format!("{title}\n  {}", if lines.is_empty() { otherwise.to_owned() } else { lines.join("\n  ") }));
        };
        section("What happened", &found, "Nothing is wrong with this node.");
        section("What --yes does", &steps, "Nothing.");
        if !steps.is_empty() || !lost.is_empty() {
            section("What is lost", &lost, "Nothing.");
        }
        self.advice.iter().map(Advice::text).for_each(say);
        if is_confirmed && !steps.is_empty() {
            say(String::new());
        }
    }
}

impl Finding {
    fn text(&self) -> String {
        match self {
            Finding::Reported(text) => text.trim_end_matches(": run `waybill recover`").to_owned(),
            Finding::GrantToReopen(grant) => format!("This grant is from the backup, and would be reopened: {grant}."),
            Finding::NoSiblingConnected => {
                "none of our other nodes is connected: start them, or add --dismiss-all if they are lost".into()
            }
            Finding::NoNode(dir) => format!("{} has no node.", dir.display()),
            Finding::Unfinished => "An earlier `waybill recover --yes` has not finished.".into(),
            Finding::Dismissed => "This node is no longer in the network. Point its clients at your other node, and \
                                   wipe this disk: erasures do not reach it."
                .into(),
            Finding::NeverRun => "This node has never run: start it.".into(),
            Finding::NotRejoined => {
                "This node was restored while the core was off, and rejoins only while it runs: start it, \
                                     and see `waybill status`."
                    .into()
            }
            Finding::CertificateEnds { end_ms } => format!("The node's certificate ends at {}.", utc(*end_ms)),
            Finding::Reset(witness) => {
                format!("This node was reset to an older copy of its disk: {witness} knows of a history that it lacks.")
            }
            Finding::JournalDamaged(reason) => format!("This node has lost a part of its journal: {reason}."),
            Finding::Silent(peers) => {
                format!("No answer from {}.", Vec::from_iter(peers.iter().map(ToString::to_string)).join(", "))
            }
            Finding::BlocksMissing(ledger, heights) => {
                format!("{ledger}: blocks {} to {} are missing from the archive.", heights.start(), heights.end())
            }
            Finding::BlocksAtPartner(ledger) => {
                format!("{ledger}: a partner has them, and the node fetches them when it runs.")
            }
            Finding::BlocksInBackup(ledger) => format!("{ledger}: blocks are missing from the archive."),
            Finding::BatchesInBackup(batches) => format!(
                "{} that the backup has {} missing from the stores, or damaged.",
                count(*batches, "batch"),
                agreeing(*batches, "is", "are")
            ),
            Finding::TwoSuccessors => "The system ledger has more than one successor. Their root ends that with \
                                       `waybill network choose NODE --yes`, at the running node that is to stay."
                .into(),
            Finding::SiblingsSilent => "If all our other nodes are lost for good, add --dismiss-all.".into(),
            Finding::Quorumless(ledgers) => format!(
                "{} {}.",
                count(*ledgers, "ledger"),
                agreeing(*ledgers, "has lost the nodes that sequenced it", "have lost the nodes that sequenced them")
            ),
            Finding::TimeAhead { ledger, time_ms } => format!("{ledger}: its time has run ahead to {}.", utc(*time_ms)),
            Finding::TimeStaysAhead(ledger, obstacle) => {
                format!("{ledger}: its time is ahead of this machine's, and stays: {obstacle}.")
            }
        }
    }
}

impl fmt::Display for Witness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Witness::Peer(peer) => write!(f, "{peer}"),
            Witness::Backup => f.write_str("its backup"),
            Witness::Noted(name) => f.write_str(name),
            Witness::Operator => f.write_str("its operator"),
        }
    }
}

impl Step {
    fn lines(&self) -> Vec<String> {
        match self {
            Step::Request(request) => vec![request.text().into()],
            Step::AfterStop(repair) => vec![format!("Once the node is stopped: {}.", repair.text())],
            Step::Restore(backup) => vec![format!(
                "Makes a successor from {backup}, dismisses the lost node, and takes over what that sequenced."
            )],
            Step::Continue => vec!["Continues it.".into()],
            Step::RenewCertificate => {
                vec!["Renews the certificate with the root. Check first that this machine's clock is right.".into()]
            }
            Step::ExamineAgain => vec![
                "Then examines the node, which needs a valid certificate, and carries out the plan for what that shows."
                    .into(),
            ],
            Step::TakeBatchesFromBackup => vec!["Takes those batches from the backup.".into()],
            Step::TakeBlocksFromBackup(ledgers) => {
                ledgers.iter().map(|ledger| format!("{ledger}: takes them from the backup.")).collect()
            }
            Step::SetTimeBack { ledgers, now_ms } => {
                let now = utc(*now_ms);
                let line =
                    |ledger| format!("{ledger}: sets its time back to this machine's, {now}. Receipts will say so.");
                ledgers.iter().map(line).collect()
            }
            Step::TakeOver { dismissed, kept: _, gap } => {
                let dismissals =
                    dismissed.iter().map(|node| format!("Dismisses node {node}, which must never start again."));
                dismissals.chain([format!("Takes them over. Their offsets jump by {gap}.")]).collect()
            }
            Step::Replace(succession) => succession.lines(),
        }
    }
}

impl Request {
    fn text(self) -> &'static str {
        match self {
            Request::TrustClock => "Tells the node that its clock is right.",
            Request::Serve => {
                "Serves partners, although an organisation that was off may know of later erasures or revocations."
            }
            Request::Rejoin => {
                "Has the network admit the node and dismiss the lost one, restarts the node, and takes over its shared partitions."
            }
            Request::LeaveBranches => {
                "Writes the partitions among them to files with their records and receipts, restarts the node, and follows the takeover."
            }
        }
    }
}

impl Repair {
    fn text(self) -> &'static str {
        match self {
            Repair::Time => "sets the time of those ledgers back",
            Repair::Blocks => "takes the blocks from the backup, or else goes on without them",
            Repair::Takeover => "takes over those partitions, or says why it cannot",
            Repair::Batches => "takes those batches that the backup has",
            Repair::Certificate => "renews the certificate for links",
            Repair::Examination => "compares its ledgers with partners', and makes a successor if it was reset",
        }
    }
}

impl Succession {
    fn lines(&self) -> Vec<String> {
        let Succession { predecessor, gap, .. } = self;
        let mut lines = vec![
            format!(
                "Replaces node {predecessor} by a successor with new keys in this directory, which keeps what this disk has."
            ),
            format!("Takes over the partitions that the node sequenced alone. Their offsets jump by {gap}."),
        ];
        lines.extend(self.backup.iter().map(|address| format!("Takes what this disk lacks from {address}.")));
        lines.extend(self.dismisses_others.then(|| "Dismisses the organisation's other nodes.".to_owned()));
        for (ledger, blocks, keeper) in &self.regained {
            let keeper = match keeper {
                Keeper::Disk => "this disk",
                Keeper::Backup => "the backup",
                Keeper::OtherNodes => "other nodes",
            };
            lines.push(format!("{ledger}: gets {} back from {keeper}.", count(*blocks, "later block")));
        }
        lines
    }
}

impl Loss {
    fn text(&self) -> String {
        match self {
            Loss::UnpublishablePartition(name) => format!(
                "{name}: the system ledger has lost it, and it cannot be published again before rules 0.5. Its records are \
                 kept in files. Create it again."
            ),
            Loss::RecordsOfBranches => {
                "Consumers can no longer read the records of those blocks. Send yours again, and restart their producers."
                    .into()
            }
            Loss::Conflicts(topics) => format!(
                "In {} that the lost node had shared, consumers can no longer read the records that this node took. Send them \
                 again from its branches. A topic that was deleted here is deleted for partners too.",
                count(*topics, "topic")
            ),
            Loss::SinceBackup => "What only the lost node knew after its backup. If hidden members prove later changes, the \
                restore names them, and goes on only with --lose-changes."
                .into(),
            Loss::NamedEarlier(text) => text.clone(),
            Loss::WholeLedger(ledger) => format!(
                "{ledger}: no copy is in reach. Name a backup with --backup, or delete the topic and create it again."
            ),
            Loss::RecordsFrom(ledger, offset) => {
                format!("{ledger}: the records from offset {offset} on that no partner has.")
            }
            Loss::WritesOfLostNodes => "Writes that only the lost nodes had.".into(),
            Loss::OnlyThisNodeKnew { has_backup } => {
                let remedy = " If you have a backup, name it with --backup: it cannot be added afterwards.";
                format!(
                    "What only this node knew {SINCE_THE_COPY}: changes to users, ACLs and offsets, records and \
                     erasures in private topics, and batches that no partner has pulled.{}",
                    if *has_backup { "" } else { remedy }
                )
            }
            Loss::TopicUnknownToBackup(ledger) => {
                format!("{ledger}: the backup does not know its topic. Create that again.")
            }
            Loss::Branch { branch, kept_in } => format!(
                "{}. They are not in the history that goes on, and are kept in {}.",
                branch.summary,
                kept_in.display()
            ),
        }
    }
}

impl Advice {
    fn text(&self) -> String {
        match self {
            Advice::RunAgainWhenConnected => {
                "Run this again once the other nodes are connected: they may show more.".into()
            }
            Advice::LeaveOutGrants => {
                "To leave out a grant that was revoked after the backup, run `waybill restore --confirm --except ORG:TOPICS` instead."
                    .into()
            }
            Advice::BackupNotCompared => {
                "Its backup was not looked at, since the node runs. `waybill backup` compares the two.".into()
            }
            Advice::Gap(gap) => gap_advice(*gap),
        }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Refusal::Fault(fault) => write!(f, "{fault}. Nothing was changed. {}", remedy(&fault.cause)),
            Refusal::Remains { journal, missing } => write!(
                f,
                "{} is the journal of a node, but {} is missing: put that back, or move what is left of the node \
                 away, and name its backup with --backup",
                journal.display(),
                missing.display()
            ),
            Refusal::LastBackupUnknown(fault) => write!(
                f,
                "{fault}. That file says where the node's backup is: name the backup with --backup, or go on without \
                 one with --no-backup"
            ),
            Refusal::PeerInterrupted(peer) => write!(
                f,
                "{peer} may have the missing blocks, and has stopped answering: run this again, or give its blocks up \
                 with --without {}",
                peer.org
            ),
            Refusal::ResetOfRunningNode => {
                f.write_str("--was-reset is for a stopped node: stop it, and run this on its machine")
            }
            Refusal::NoNodeNorBackup(dir) => {
                write!(
                    f,
                    "{} has no node: name its directory with --dir, or its backup with --backup. \
                 {IF_THE_ROOT_IS_LOST}",
                    dir.display()
                )
            }
            Refusal::NewerBackupNotNamed => f.write_str(
                "this node was reset, and the backup that has refused it has what it lacks: name that with --backup, \
                 or give it up with --no-backup",
            ),
            Refusal::GapBelowLostBlocks(ledger, gap) => write!(
                f,
                "{ledger} has lost blocks with more than {gap} offsets, so a takeover would use some twice: name a \
                 backup with --backup, leave out --gap, or delete the topic"
            ),
            Refusal::GapBelowBranch(branch, gap) => {
                write!(f, "--gap {gap} is too small for what the node took after its reset ({})", branch.summary)
            }
            Refusal::GapNeedsNewerRules => f.write_str("--gap needs rules 0.4: leave it out"),
            Refusal::SiblingRuns(node) => write!(
                f,
                "our node {node} still runs: leave out --dismiss-all, and dismiss a lost node with `waybill remove`"
            ),
            Refusal::SiblingSilent(node) => write!(
                f,
                "this node needs a successor, and our node {node} does not answer: start it, or add --dismiss-all if \
                 all others are lost"
            ),
            Refusal::StateLost => f.write_str(
                "this node's journal is lost, and with it its users, groups and private topics: check that its disk \
                 is mounted, or name a backup with --backup",
            ),
        }
    }
}

impl std::error::Error for Refusal {}

/// Returns what the operator can do about an error with this cause.
fn remedy(cause: &Cause) -> &'static str {
    match cause {
        Cause::System => {
            "This is no sign of damage. Check that the disk is mounted, works and has room, that this user may use the \
             node's files, and that `ulimit -n` allows enough open files. Then run this again"
        }
        Cause::OtherFormat => {
            "This is no sign of damage. Run this again with the release of Waybill that the node last ran, or a later one"
        }
        Cause::JournalDamaged { .. } | Cause::ArchiveDamaged => {
            "The damage has outlasted a repair, so the disk may be failing. Copy the node to another disk and run this \
             again there, or restore its backup into an empty directory"
        }
        Cause::FileDamaged => "Check the disk, and run this again once that file is dealt with",
        Cause::Unknown => {
            "The cause is not known, so a successor might lose what can still be saved. Keep a copy of the node's \
             directory, and report this error. If you cannot wait, move `journal` out of the data directory, and run \
             this again: the plan then says what a successor loses"
        }
    }
}
