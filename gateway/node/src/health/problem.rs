//! Lists what can be wrong with a node, in the words that `/readyz`, the log and the web page use.

use super::{Peer, Unwritable};
use crate::backup::Reopening;
use crate::reconcile::{Copying, Refusing, Shortfall};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use waybill_consensus::node::{DOUBT_DAYS_MAX, Doubt};
use waybill_types::OrgId;
use waybill_types::calendar::utc;
use waybill_types::plural::{agreeing, count};

/// How many topics a warning names.
const TOPICS_NAMED_MAX: usize = 10;

/// The result of a check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Health {
    /// What is wrong with this node. Any of these makes it unready.
    pub faults: Vec<Problem>,
    /// What is wrong with other nodes, or with single partitions or tasks.
    pub warnings: Vec<Problem>,
}

/// One thing that is wrong. It displays as a sentence that says what to do.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
#[display("{text}")]
pub struct Problem {
    /// The kind of problem. A check finds at most one problem of each kind.
    pub kind: Kind,
    text: String,
}

/// The kinds of problems. The first seven are faults. Their names appear in metrics and in the log.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::Display, strum::IntoStaticStr, strum::VariantArray,
)]
#[strum(serialize_all = "kebab-case")]
pub enum Kind {
    /// The node is no longer in the network.
    Left,
    /// Most organisations refuse the node's certificate.
    Refused,
    /// The node's clock is too far from the median of the organisations' clocks.
    Clock,
    /// The node's replica of the system ledger has stopped.
    SystemHalted,
    /// The node cannot serve reads yet.
    Starting,
    /// The node has not caught up.
    Behind,
    /// The node is new, and does not have its organisation's payloads yet.
    Copying,
    /// The node's organisation has been removed from the network, and the node runs on alone.
    Removed,
    /// The node was restored while the core was off, and has yet to rejoin, or to take over its shared partitions.
    Alone,
    /// Other nodes are not connected.
    PeersAway,
    /// Too few replicas are connected to sequence anything on the system ledger.
    NoQuorum,
    /// Too few of its organisation's nodes are connected to write the organisation ledger.
    NoMajority,
    /// Partitions cannot be written.
    Unwritable,
    /// Other nodes' clocks are off.
    PeerClock,
    /// Replicas of partitions have stopped on this node.
    PartitionsHalted,
    /// Tasks have failed within the last minute.
    TasksFailed,
    /// Too few of its organisation's nodes are up for `acks=all`.
    TooFewCopies,
    /// One of its organisation's nodes is being replaced, and has not been dismissed yet.
    Replacing,
    /// A store of payloads does not work.
    StoreFailing,
    /// Dismissed nodes may have left payloads in the bucket or database that the node has not adopted yet.
    Adopting,
    /// The node lacks batches of its organisation, and the nodes or stores that may have them do not answer.
    PayloadsMissing,
    /// Batches of its organisation are lost.
    PayloadsLost,
    /// The node was restored from a backup, and still withholds some partitions from partners.
    Restored,
    /// The last line of its audit log could not be written.
    AuditLogFailing,
    /// Work waits, and does not advance.
    Stalled,
    /// The node doubts its clock.
    TimeDoubted,
    /// Ledgers that the node's organisation sequences have run ahead of the clock.
    LedgerTime,
    /// The node has lost blocks of ledgers that it sequences alone.
    BlocksLost,
    /// Ledgers of its organisation have lost their replicas.
    NeedsTakeover,
    /// A takeover has left out blocks that the node has.
    LeftOut,
    /// A takeover has left out changes of its organisation, and the system ledger does not have them again yet.
    Unpublished,
    /// Two successors continue the system ledger separately, and their root has not chosen one.
    TwoSuccessors,
    /// One of its certificates expires soon.
    CertificateExpires,
}

/// The warnings that other tasks find. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Notices(Arc<Mutex<BTreeMap<Kind, Problem>>>);

impl Notices {
    /// Replaces or ends the warning of this kind.
    pub fn set(&self, kind: Kind, problem: Option<Problem>) {
        let mut all = self.0.lock();
        all.remove(&kind);
        all.extend(problem.map(|problem| (kind, problem)));
    }

    /// Whether there is a warning of this kind.
    pub fn has(&self, kind: Kind) -> bool {
        self.0.lock().contains_key(&kind)
    }

    pub(super) fn all(&self) -> Vec<Problem> {
        self.0.lock().values().cloned().collect()
    }
}

impl Health {
    /// Whether a load balancer should send clients here.
    pub fn is_ready(&self) -> bool {
        self.faults.is_empty()
    }

    /// Faults, then warnings.
    pub fn problems(&self) -> impl Iterator<Item = &Problem> {
        self.faults.iter().chain(&self.warnings)
    }
}

/// The body of `/readyz`: `ok` or `not ready`, then one line for each problem.
impl fmt::Display for Health {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_ready() { "ok" } else { "not ready" })?;
        self.faults.iter().try_for_each(|fault| write!(f, "\nfault: {fault}"))?;
        self.warnings.iter().try_for_each(|warning| write!(f, "\nwarning: {warning}"))
    }
}

impl Problem {
    fn new(kind: Kind, text: impl Into<String>) -> Self {
        Problem { kind, text: text.into() }
    }

    pub(super) fn left() -> Self {
        Self::new(Kind::Left, "this node has left the network and gets no new records: stop it")
    }

    pub(super) fn removed(org: &OrgId) -> Self {
        let text = format!(
            "{org} has been removed from the network, and exchanges nothing with partners: this node runs on alone, with its private \
             topics, receipts and backups"
        );
        Self::new(Kind::Removed, text)
    }

    /// Each sentence says what the replacement of one node waits for.
    pub fn replacing(sentences: Vec<String>) -> Self {
        Self::new(Kind::Replacing, some_of(sentences))
    }

    /// Describes a node that has not rejoined. `waits_for` says why not, and what to do.
    pub fn alone(is_confirmed: bool, waits_for: impl fmt::Display) -> Self {
        let clients = match is_confirmed {
            true => "Our own clients can read the shared topics as the backup has them",
            false => "`waybill restore --confirm` lets our own clients read the shared topics as the backup has them",
        };
        let text = format!(
            "this node was restored while the core was off, and runs alone with its private topics and receipts. It signs \
             and serves nothing shared. {clients}. To rejoin, it waits for {waits_for}"
        );
        Self::new(Kind::Alone, text)
    }

    /// Describes a node that has rejoined, and has shared partitions left to take over.
    pub fn rejoined(waits_for: impl fmt::Display) -> Self {
        Self::new(
            Kind::Alone,
            format!("this node has rejoined. To take over its shared partitions, it waits for {waits_for}"),
        )
    }

    pub(super) fn audit_log_failing() -> Self {
        Self::new(
            Kind::AuditLogFailing,
            "the audit log cannot be written, so its lines are lost: the node's log says why",
        )
    }

    pub(super) fn refused() -> Self {
        let text = "most organisations refuse this node: it has left the network, has not been added yet, or needs a new \
                    certificate; the log has their reason";
        Self::new(Kind::Refused, text)
    }

    pub(super) fn clock(offset_ms: i64) -> Self {
        let text = format!(
            "this node's clock is {} the median of the organisations, and at 60 s or more it cannot vote: set the machine's clock, \
             then restart the node, which reads it only when it starts",
            offset(offset_ms)
        );
        Self::new(Kind::Clock, text)
    }

    pub(super) fn system_halted() -> Self {
        Self::new(Kind::SystemHalted, "this node's replica of the system ledger has stopped: the log says why")
    }

    pub(super) fn starting() -> Self {
        Self::new(
            Kind::Starting,
            "this node has not joined its clusters yet: it needs other nodes to get the list of topics",
        )
    }

    pub(super) fn behind() -> Self {
        Self::new(Kind::Behind, "this node has not caught up: it is fetching the blocks that it has missed")
    }

    pub(super) fn copying(Copying { batches, offsets_left }: Copying) -> Self {
        let progress = match offsets_left {
            Some(left) => {
                format!("it has copied {}, and has {} left to check", count(batches, "batch"), count(left, "offset"))
            }
            None => "it is fetching the ledgers first".into(),
        };
        Self::new(Kind::Copying, format!("this node is new, and is copying its organisation's payloads: {progress}"))
    }

    pub(super) fn too_few_copies(refusing: Refusing) -> Self {
        let cause = match refusing {
            Refusing::Everywhere => "most of this organisation's nodes that store payloads are down".to_owned(),
            Refusing::Topics(topics) => {
                format!(
                    "{} {} a min.insync.replicas above the number of this organisation's nodes that are up",
                    count(topics, "topic"),
                    agreeing(topics, "has", "have")
                )
            }
        };
        Self::new(Kind::TooFewCopies, format!("{cause}: producers with acks=all are refused"))
    }

    pub(super) fn stores_failing(stores: &[(&str, String)]) -> Self {
        let mut errors: Vec<_> = stores.iter().map(|(_, error)| error.as_str()).collect();
        errors.dedup();
        let names: Vec<_> = stores.iter().map(|(name, _)| *name).collect();
        Self::new(
            Kind::StoreFailing,
            format!("a payload store is failing ({}): {}", names.join(", "), errors.join("; ")),
        )
    }

    pub(super) fn adopting(wait: &str) -> Self {
        let text = format!(
            "erasures are not confirmed until the payloads that dismissed nodes have left in the bucket or database \
             are adopted: {wait}"
        );
        Self::new(Kind::Adopting, text)
    }

    pub(super) fn payloads_missing(Shortfall { awaited, at_partners, .. }: Shortfall) -> Self {
        let parts = [
            (awaited, "wait for another of its nodes or a store"),
            (at_partners, "are only at partners, who have not supplied them"),
        ];
        let parts: Vec<_> =
            parts.iter().filter(|(count, _)| *count > 0).map(|(count, why)| format!("{count} {why}")).collect();
        Self::new(
            Kind::PayloadsMissing,
            format!("this node lacks batches that its organisation has sent or received: {}", parts.join(", and ")),
        )
    }

    pub(super) fn payloads_lost(batches: u64) -> Self {
        let text = format!(
            "{} that this organisation has sent or received {} lost, and consumers stop at {them}: `waybill recover` takes \
             {them} from a backup. Otherwise `waybill payload lost` lists {them}, and lets consumers skip {them}",
            count(batches, "batch"),
            agreeing(batches, "is", "are"),
            them = agreeing(batches, "it", "them")
        );
        Self::new(Kind::PayloadsLost, text)
    }

    pub(super) fn restored(withheld: &[String], reopening: &Reopening) -> Self {
        let mut effects = Vec::new();
        if !withheld.is_empty() {
            let more = if withheld.len() > TOPICS_NAMED_MAX { "; and more" } else { "" };
            effects.push(format!(
                "serves partners nothing of {}, and may withhold the partners' batches there from its clients, until it has \
                 caught up on erasures and revocations ({}{more})",
                count(withheld.len(), "partition"),
                withheld[..withheld.len().min(TOPICS_NAMED_MAX)].join("; ")
            ));
        }
        if reopening.changes > 0 {
            let changes = count(reopening.changes, "change");
            effects.push(format!("does not publish {changes} of access again, which a takeover has left out"));
        }
        if !reopening.partners.is_empty() {
            let partners = some_of(reopening.partners.iter().map(OrgId::to_string).collect());
            effects.push(format!("serves nothing to {partners}, whose release cannot show lost revocations"));
        }
        let text = format!(
            "this node was restored from a backup, and {}: unless that ends when partners are back, check the grants that \
             `waybill recover` lists, and reopen them with `waybill restore --confirm`",
            effects.join(", and ")
        );
        Self::new(Kind::Restored, text)
    }

    /// Each line names a change, and says what it waits for.
    pub fn unpublished(changes: Vec<String>) -> Self {
        let text = format!(
            "a takeover has left changes of ours out of the system ledger, and partners do not have them again yet: {}",
            some_of(changes)
        );
        Self::new(Kind::Unpublished, text)
    }

    pub(super) fn peers_away(away: &[&Peer]) -> Self {
        let names: Vec<_> = away.iter().map(ToString::to_string).collect();
        Self::new(Kind::PeersAway, format!("not connected to {}", names.join(", ")))
    }

    pub(super) fn no_quorum() -> Self {
        let text = "too few nodes are connected for a quorum of the system ledger: changes that concern other organisations wait \
                    until more are back";
        Self::new(Kind::NoQuorum, text)
    }

    pub(super) fn no_majority() -> Self {
        let text = "no majority of our own nodes is connected: consumer groups, new producers, and changes of users and ACLs wait \
                    until more are back";
        Self::new(Kind::NoMajority, text)
    }

    pub(super) fn unwritable(all: &[Unwritable], we: &OrgId) -> Self {
        let describe = |stalled: &Unwritable| {
            let Unwritable { topic, waits_for, .. } = stalled;
            let owner = if topic.owner == *we { String::new() } else { format!(" of {}", topic.owner) };
            format!("{}{owner} ({}) waits for {waits_for}", topic.name, stalled.ranges())
        };
        let mut named: Vec<_> = all.iter().take(TOPICS_NAMED_MAX).map(describe).collect();
        named.extend((all.len() > named.len()).then(|| "waybill_partition_unwritable names the others".to_owned()));
        let partitions: usize = all.iter().map(|stalled| stalled.partitions.len()).sum();
        Self::new(
            Kind::Unwritable,
            format!("{} cannot be written: {}", count(partitions, "partition"), named.join("; ")),
        )
    }

    /// Each peer comes with its clock minus the median.
    pub(super) fn peer_clocks(peers: &[(Peer, i64)]) -> Self {
        let describe =
            |(peer, offset_ms): &(Peer, i64)| format!("the clock of {peer} is {} the median", offset(*offset_ms));
        let clocks: Vec<_> = peers.iter().map(describe).collect();
        Self::new(
            Kind::PeerClock,
            format!(
                "{}: at 60 s or more such a node counts as failed. If this machine's clock is right, tell its operators",
                clocks.join(", ")
            ),
        )
    }

    pub(super) fn partitions_halted(halted: usize) -> Self {
        let text = format!(
            "{} {} stopped on this node: waybill_replica_halted says which, the log says why. See `waybill recover`",
            count(halted, "partition"),
            agreeing(halted, "has", "have")
        );
        Self::new(Kind::PartitionsHalted, text)
    }

    pub(super) fn tasks_failed(tasks: &[&str]) -> Self {
        let text = format!("tasks have failed within the last minute: {}; the log says why", tasks.join(", "));
        Self::new(Kind::TasksFailed, text)
    }

    pub(super) fn stalled(work: Vec<String>) -> Self {
        Self::new(Kind::Stalled, format!("work does not advance: {}", some_of(work)))
    }

    pub(super) fn time_doubted(doubt: Doubt, now_ms: u64) -> Self {
        let text = format!(
            "this node doubts its clock, which shows {}: {doubt}. It removes nothing by age until others agree with the clock, or for \
             {DOUBT_DAYS_MAX} days. If that time is wrong, set the clock and restart the node; if it is right, run `waybill recover \
             --trust-clock`",
            utc(now_ms)
        );
        Self::new(Kind::TimeDoubted, text)
    }

    pub(super) fn ledger_time(ledgers: Vec<String>) -> Self {
        Self::to_recover(Kind::LedgerTime, "run ahead of the clock, so new receipts bear a wrong date", ledgers)
    }

    pub(super) fn blocks_lost(ledgers: Vec<String>) -> Self {
        Self::to_recover(
            Kind::BlocksLost,
            "lost blocks that no other node has supplied, and cannot be written",
            ledgers,
        )
    }

    pub(super) fn needs_takeover(ledgers: Vec<String>) -> Self {
        Self::to_recover(Kind::NeedsTakeover, "lost the nodes that did the sequencing, and cannot be written", ledgers)
    }

    pub(crate) fn left_out(branches: Vec<String>) -> Self {
        Self::to_recover(
            Kind::LeftOut,
            "been taken over without blocks that this node has, so this node cannot follow",
            branches,
        )
    }

    /// `ours` and `others` name the nodes of the successor that this node is or follows, and those of its rivals.
    pub(crate) fn two_successors(org: &OrgId, is_own: bool, ours: &str, others: &str) -> Self {
        let command = "`waybill network choose NODE --yes` at the node that is to stay";
        let remedy = match is_own {
            true => format!("Each partner stays with the one that it has followed first. Run {command}"),
            false => format!("This node stays with {ours}. Ask {org} to run {command}"),
        };
        let text = format!("{org} has more than one successor: {ours} and {others} go on separately. {remedy}");
        Self::new(Kind::TwoSuccessors, text)
    }

    /// `what` follows "has" or "have".
    fn to_recover(kind: Kind, what: &str, ledgers: Vec<String>) -> Self {
        let subject = count(ledgers.len(), "ledger");
        let has = agreeing(ledgers.len(), "has", "have");
        Self::new(kind, format!("{subject} {has} {what} ({}): run `waybill recover`", some_of(ledgers)))
    }

    /// Each sentence names a certificate, and says what to do.
    pub fn certificates_expire(sentences: Vec<String>) -> Self {
        Self::new(Kind::CertificateExpires, some_of(sentences))
    }
}

/// Sorts the items and joins the first few into one line, which says how many more there are.
pub fn some_of(mut items: Vec<String>) -> String {
    items.sort();
    if items.len() > TOPICS_NAMED_MAX {
        let more = items.drain(TOPICS_NAMED_MAX..).count();
        items.push(format!("and {more} more"));
    }
    items.join("; ")
}

fn offset(offset_ms: i64) -> String {
    let seconds = offset_ms.unsigned_abs().saturating_add(500) / 1_000;
    format!("{seconds} s {}", if offset_ms < 0 { "behind" } else { "ahead of" })
}
