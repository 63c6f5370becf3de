//! This module collects what a node's operators should know about: failed checks and unusual behaviour.
//!
//! Any layer can put a [`Finding`] into the node's [`Findings`]. The gateway takes the findings out and writes them to
//! the organisation's ledger, where they become [alerts](crate::organisation::alerts).
//!
//! Most findings are about a past event. Some are about a condition, whose end a [`Watch`] recognises.

mod conditions;

pub use conditions::{Condition, Watch};

use conditions::Watches;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, OnceLock};
use waybill_types::codec::Codec;
use waybill_types::{LedgerId, NodeId, OrgId, TopicId, codec_enum, codec_struct};

/// The kind of all findings about behaviour. Every other kind is a [`Check`].
pub const UNUSUAL: &str = "unusual";
/// How many different findings may wait for the organisation's ledger. The next constant limits those about one
/// subject.
const PENDING_MAX: usize = 1024;
const PENDING_PER_SUBJECT_MAX: usize = 128;
/// The maximum length in bytes of a finding's summary and of each value in its evidence. These texts need a limit
/// because they can quote a partner's.
const TEXT_BYTES_MAX: usize = 400;
const EVIDENCE_MAX: usize = 16;
/// If the last command's time is further ahead of the clock than this, we assume that the clock has been set back.
const COMMAND_AHEAD_MS_MAX: u64 = 60_000;
/// The names of the evidence that says where something was found, such as at which of a topic's two sinks. The
/// organisation's ledger folds repeats by it, so a change of this list needs new rules.
const PLACE_NAMES: [&str; 5] = ["path", "topic name", "destination", "group", "measure"];

macro_rules! checks {
    ($($variant:ident, $kind:literal, $summary:literal;)*) => {
        /// An exact check, named after the way in which it fails. `docs/reference/alerts.md` says what to do about
        /// each.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Check {
            $(#[doc = $summary] $variant,)*
        }

        impl Check {
            /// Every check.
            pub const ALL: &[Check] = &[$(Check::$variant),*];

            /// Returns the check's name in alerts, events and metrics.
            pub fn kind(self) -> &'static str {
                match self { $(Check::$variant => $kind),* }
            }

            fn summary(self) -> &'static str {
                match self { $(Check::$variant => $summary),* }
            }
        }
    };
}

checks! {
    WrongPayload, "wrong-payload", "A connector served bytes that do not match the batch's commitment.";
    WrongKey, "wrong-key", "A connector served a key that does not open the sealed batch.";
    DamagedPayload, "damaged-payload", "A stored payload no longer matches its commitment.";
    LostPayload, "lost-payload", "Batches that this organisation has sent or received are lost: no node and no partner has them.";
    NotStored, "not-stored", "This node cannot store partners' batches. Consumers still get them, but nothing is signed for them.";
    ReceiptLost, "receipt-lost", "We have received batches, and their ledger can no longer take our signature for them.";
    BadRewrite, "bad-rewrite", "A rewritten batch differs in more than its replaced or erased records.";
    FalseReceipt, "false-receipt", "A partner signed a receipt that does not match what it was served.";
    BadRequest, "bad-request", "A pull request does not carry a valid signature of its caller.";
    ClockDiffers, "clock-differs", "A pull was refused, because the caller's clock and ours differ.";
    CertificateExpires, "certificate-expires", "A certificate of this node expires soon, and the node cannot renew it.";
    DamagedArchive, "damaged-archive", "A file with this node's ledgers was damaged: check the disk.";
    BackupFailed, "backup-failed", "A backup of this node has failed, or lacks something.";
    BackupOverdue, "backup-overdue", "The last backup of this node is more than two days old.";
    DeniedPull, "denied-pull", "A partner tried to pull a batch that it may not read.";
    DeniedEntry, "denied-transaction", "A node submitted a ledger entry that its organisation is not allowed to.";
    UnrequestedDelivery, "unrequested-delivery", "A node reported a delivery that the receiver did not request.";
    WrongContract, "wrong-contract", "A batch was not prepared with the topic's contract or sealing.";
    FailedCheck, "failed-check", "A partner's batch fails the contract's check, and is not delivered.";
    BadFile, "bad-file", "A partner's file does not match its manifest, and is not delivered.";
    FileRefused, "file-refused", "A file of ours was dropped, because another organisation's file has its name.";
    FileWithdrawn, "file-withdrawn", "A file was withdrawn, because its original changed or was removed before every reader had it.";
    FileOpen, "file-open", "A file in a source stays open or keeps changing, and is not sent until it is finished.";
    FileGrew, "file-grew", "An original changed after it was delivered, and is sent again. Readers may have taken an unfinished file.";
    FileStuck, "file-stuck", "A file has held up a source or a sink for too long, so later files go ahead of it.";
    FileExpired, "file-expired", "A file of ours has expired before every reader had it.";
    FileReplaced, "file-replaced", "A version of a file was replaced in a sink before anybody took it: set `on.existing`.";
    FileMissed, "file-missed", "A file has gone before a sink could write it: ask its sender to send it again.";
    SourceSkipped, "source-skipped", "A source cannot send, move or delete one of its files, and continues with the others.";
    SourcePaused, "source-paused", "A source cannot read its folder or bucket, or cannot write to its topic.";
    SourceDeclined, "source-declined", "A reader has declined a source's topic. The originals that it lacks are kept.";
    SourceUnread, "source-unread", "No partner reads a source's topic, so its files reach nobody: share it, or declare the source private.";
    SinkRefused, "sink-refused", "A sink has left out a file whose name is unsafe, or is taken by another file.";
    SinkPaused, "sink-paused", "A sink is full or cannot write, and will resume when it can.";
    ReloadRefused, "reload-refused", "The configuration has a mistake. The node keeps its old sources, sinks and archive, and would not start again.";
    ReceiptArchivePaused, "receipt-archive-paused", "The receipt archive cannot be written. Deleted data stays on the nodes until it can.";
    ReceiptArchiveIncomplete, "receipt-archive-incomplete", "The receipt archive has gone on without content or evidence that this node could not get.";
    TimeStampDelayed, "time-stamp-delayed", "A day of the receipt archive has no time stamp yet, because the authority gives no valid one.";
    DeadLettersWait, "dead-letters-wait", "A dead-letter topic takes nothing. Its share group stops when too many letters wait.";
    MemberNearLimit, "member-near-limit", "A member uses most of what the core allows it: see `waybill network limit`.";
    MemberOverLimit, "member-over-limit", "A member needs more than the core allows it, and is refused: see `waybill network limit`.";
    ForgottenMember, "forgotten-member", "A member that joined after the restored backup asks to come back: `waybill invite` readmits it.";
    ExtractRefused, "extract-refused", "A node of the core has listed entries of the system ledger that it cannot prove, or that contradict earlier ones.";
    FeedLow, "feed-low", "A regular feed has stopped, or has fallen far below its usual level.";
    FeedSilent, "feed-silent", "A topic has not received what it expects.";
    TermRefused, "term-refused", "A partner has joined, and could not be given something that its invitation promised: run `waybill apply`.";
    OverBudget, "over-budget", "A partner has used up its budget, or the disk's room for it, so more is fetched only for clients, and is not signed for.";
    NameRefused, "name-refused", "A write was refused, because its plain name leads to a partner that you have not chosen for it.";
    NameHidden, "name-hidden", "A name of your own hides a topic that a partner has granted: what is written under it stays at home.";
    NameSuspended, "name-suspended", "A name that begins with one organisation's is bound to another's topic, and cannot be used.";
    KeysMisplaced, "keys-misplaced", "A producer chose partitions before its topic existed or was granted, so records with one key may be in two partitions.";
    InvalidMessage, "invalid-message", "A replica sent a message that is forged or breaks the protocol.";
    Equivocation, "equivocation", "A replica signed two different votes for the same position.";
    ForgedBlocks, "forged-blocks", "The global ledger was offered blocks that no quorum has certified.";
    ForgedSignature, "forged-signature", "Certified blocks name a key, or contain a signature, that is not its organisation's.";
    Fork, "fork", "Two histories of one partition were signed.";
    LongerHistory, "longer-history", "A partition was taken over without some blocks that its lost replicas had certified.";
    TwoSuccessors, "two-successors", "Two successors continue the system ledger separately, until their root runs `waybill network choose`.";
    Unordered, "unordered", "A partition's owner is reachable, but does not sequence our ledger entries.";
    TxnContradicted, "txn-contradicted", "A transaction was committed after a partition had aborted it.";
    ReplicaHalted, "replica-halted", "A replica has stopped, and does not go on by itself.";
}

/// One observation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// [`UNUSUAL`], or a [`Check::kind`].
    pub kind: String,
    /// The party that the finding is about.
    pub subject: Subject,
    /// The topic concerned, or `None` if the finding concerns no topic or several.
    pub topic: Option<TopicId>,
    /// What was unusual, if this is about behaviour.
    pub unusual: Option<Unusual>,
    /// One sentence that describes the finding.
    pub summary: String,
    /// Details as names and values. They never include a payload.
    pub evidence: Vec<(String, String)>,
}
codec_struct!(Finding { kind, subject, topic, unusual, summary, evidence });

impl Finding {
    /// A check that has failed.
    pub fn failed(check: Check, subject: Subject) -> Self {
        let kind = check.kind().to_owned();
        let summary = check.summary().to_owned();
        Finding { kind, subject, topic: None, unusual: None, summary, evidence: Vec::new() }
    }

    /// Says on which ledger it happened.
    pub fn on(self, ledger: LedgerId) -> Self {
        match ledger {
            LedgerId::SYSTEM => self.with("ledger", "system"),
            _ => Finding { topic: Some(ledger.topic), ..self }.with("partition", ledger.partition),
        }
    }

    /// Adds a piece of evidence.
    pub fn with(mut self, name: &str, value: impl fmt::Display) -> Self {
        self.evidence.push((name.to_owned(), value.to_string()));
        self
    }

    /// Returns the value of the evidence with this name.
    pub fn value_of(&self, name: &str) -> Option<&str> {
        self.evidence.iter().find(|(other, _)| other == name).map(|(_, value)| value.as_str())
    }

    /// Whether the evidence with this name is `value`, as far as [`truncate`](Self::truncate) keeps it.
    pub fn has(&self, name: &str, value: &str) -> bool {
        self.value_of(name).is_some_and(|found| found == value || found == truncated(value))
    }

    /// Returns the evidence that says where this was found. From rules 0.5 on, a repeat must have the same.
    pub(crate) fn place(&self) -> Place {
        PLACE_NAMES.map(|name| self.value_of(name).map(str::to_owned))
    }

    /// Returns the key by which repeats are recognised, apart from their [place](Self::place).
    pub(crate) fn key(&self) -> Key {
        let feature = self.unusual.as_ref().map(|unusual| unusual.feature.clone());
        (self.subject.clone(), self.kind.clone(), self.topic, feature)
    }

    /// Truncates the summary and the evidence to their limits.
    pub fn truncate(&mut self) {
        self.evidence.truncate(EVIDENCE_MAX);
        for text in self.evidence.iter_mut().map(|(_, value)| value).chain([&mut self.summary]) {
            text.truncate(truncated(text).len());
        }
    }
}

fn truncated(text: &str) -> &str {
    &text[..text.floor_char_boundary(TEXT_BYTES_MAX)]
}

pub(crate) type Key = (Subject, String, Option<TopicId>, Option<String>);
pub(crate) type Place = [Option<String>; PLACE_NAMES.len()];

/// The party that a finding is about.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    /// Another organisation.
    Partner(OrgId),
    /// One of our users.
    User(String),
    /// A node of any organisation.
    Node(NodeId),
    /// Nobody in particular: the topic or ledger itself.
    Topic,
}
codec_enum!(Subject { 1 => Partner(org), 2 => User(name), 3 => Node(node), 4 => Topic });

/// A measurement outside its usual range.
#[derive(Clone, Debug)]
pub struct Unusual {
    /// What was measured.
    pub feature: String,
    /// The measured value.
    pub value: f64,
    /// The lower end of the usual range.
    pub usual_low: f64,
    /// The upper end of the usual range.
    pub usual_high: f64,
}
codec_struct!(Unusual { feature, value, usual_low, usual_high });

/// Compares bits, so that a NaN equals itself, as ledger state must.
impl PartialEq for Unusual {
    fn eq(&self, other: &Self) -> bool {
        self.to_bytes() == other.to_bytes()
    }
}

impl Eq for Unusual {}

/// A node's findings that are not on the organisation's ledger yet. Clones share them.
#[derive(Clone, Default, derive_more::Debug)]
#[debug("Findings(..)")]
pub struct Findings(Arc<Shared>);

#[derive(Default)]
struct Shared {
    /// The latest finding of each key and place, and how many there were.
    pending: Mutex<BTreeMap<(Key, Place), (Finding, u64)>>,
    watches: Watches,
    last_command_ms: Mutex<u64>,
    wake: OnceLock<Box<dyn Fn() + Send + Sync>>,
}

impl Findings {
    /// Adds a finding without ever waiting for the ledger. If too many are pending, it is dropped and counted in a
    /// metric.
    pub fn raise(&self, mut finding: Finding) {
        finding.truncate();
        let key = (finding.key(), finding.place());
        let mut pending = self.0.pending.lock();
        let same_subject = pending.values().filter(|(other, _)| other.subject == finding.subject);
        if !pending.contains_key(&key)
            && (pending.len() >= PENDING_MAX || same_subject.count() >= PENDING_PER_SUBJECT_MAX)
        {
            return metrics::counter!("waybill_findings_dropped_total").increment(1);
        }
        let count = pending.get(&key).map_or(0, |(_, count)| *count);
        pending.insert(key, (finding, count + 1));
        drop(pending);
        self.0.wake.get().inspect(|wake| wake());
    }

    /// Takes all findings, each with how often it was raised.
    pub fn take(&self) -> Vec<(Finding, u64)> {
        std::mem::take(&mut *self.0.pending.lock()).into_values().collect()
    }

    /// The time for this node's next command that raises alerts. It must be unique, or the ledger drops the command as
    /// a retry.
    pub fn command_time_ms(&self, now_ms: u64) -> u64 {
        let mut last_ms = self.0.last_command_ms.lock();
        let is_taken = (now_ms..now_ms.saturating_add(COMMAND_AHEAD_MS_MAX)).contains(&last_ms);
        *last_ms = if is_taken { *last_ms + 1 } else { now_ms };
        *last_ms
    }

    /// Registers `wake`, which is then called after each new finding. Only the first registration has any effect.
    pub fn subscribe(&self, wake: impl Fn() + Send + Sync + 'static) {
        let _ = self.0.wake.set(Box::new(wake));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn denied(node: u32, topic: u8) -> Finding {
        Finding::failed(Check::DeniedPull, Subject::Node(NodeId(node))).on(LedgerId::new(TopicId([topic; 16]), 0))
    }

    #[test]
    fn no_two_commands_have_one_time() {
        let findings = Findings::default();
        assert_eq!([5, 5, 6, 900_000, 9].map(|now_ms| findings.command_time_ms(now_ms)), [5, 6, 7, 900_000, 9]);
    }

    #[test]
    fn repeats_are_counted_and_keep_the_latest_evidence() {
        let findings = Findings::default();
        (0..3).for_each(|offset| findings.raise(denied(1, 1).with("offset", offset)));
        assert_eq!(findings.take(), [(denied(1, 1).with("offset", 2), 3)]);
        assert_eq!(findings.take(), []);
    }

    #[test]
    fn findings_about_two_places_wait_side_by_side() {
        let findings = Findings::default();
        ["/in", "/copy", "/in"].into_iter().for_each(|path| findings.raise(denied(1, 1).with("path", path)));
        assert_eq!(findings.take(), [(denied(1, 1).with("path", "/copy"), 1), (denied(1, 1).with("path", "/in"), 2)]);
    }

    #[test]
    fn a_flood_about_one_subject_leaves_room_for_others() {
        let findings = Findings::default();
        (1..=u8::MAX).for_each(|topic| findings.raise(denied(1, topic)));
        findings.raise(denied(2, 1));
        let taken = findings.take();
        assert_eq!((taken.len(), taken.last()), (PENDING_PER_SUBJECT_MAX + 1, Some(&(denied(2, 1), 1))));
    }

    #[test]
    fn long_evidence_is_cut_between_characters() {
        let findings = Findings::default();
        findings.raise(denied(1, 1).with("reason", "€".repeat(1000)));
        let (finding, _) = &findings.take()[0];
        assert_eq!(finding.evidence[1].1, "€".repeat(TEXT_BYTES_MAX / 3));
        assert!(finding.has("reason", &"€".repeat(1000)) && !finding.has("reason", "€"));
    }

    #[test]
    fn every_check_is_in_the_manual() {
        let manual =
            std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/alerts.md")).unwrap();
        for check in Check::ALL {
            assert!(manual.contains(&format!("\n| `{}`", check.kind())), "{check:?}");
        }
    }
}
