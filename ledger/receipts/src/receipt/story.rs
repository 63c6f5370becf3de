//! This module defines [`Story`], the facts that a verified receipt proves, and renders it as text.

use super::{Content, Orderers, Party, SignedFor, in_order};
use core::fmt;
use core::ops::RangeInclusive;
use std::collections::BTreeSet;
use waybill_ledger::evidence::Level;
use waybill_ledger::state_machine::RefuseReason;
use waybill_ledger::witness::Countersignature;
use waybill_types::calendar::utc;
use waybill_types::conditions::Ruling;
use waybill_types::entry::SendEntry;
use waybill_types::plural::{agreeing, count};
use waybill_types::request::Request;
use waybill_types::txn::TxnId;
use waybill_types::{
    Certificate, Checkpoint, Commitment, Height, Leaf, LedgerEntry, LedgerId, Member, Membership, NetworkId, NodeId,
    Offset, OrgId, Takeover, TopicId,
};

/// What a receipt proves. Only verification creates one.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Story {
    /// The network's name.
    pub network: String,
    /// The genesis' digest.
    pub network_id: NetworkId,
    /// The topic's name.
    pub topic: String,
    /// The topic's id.
    pub topic_id: TopicId,
    /// The partition's index.
    pub partition: u32,
    /// The first offset that the story covers.
    pub offset: Offset,
    /// The last offset. All offsets are in one batch, and each event applies to all of them.
    pub last_offset: Offset,
    /// Who created the topic.
    pub owner: OrgId,
    /// When the topic was created, in milliseconds since 1970.
    pub created_ms: u64,
    /// The events, starting with the send.
    pub events: Vec<Event>,
    /// The organisations that signed the events.
    pub parties: Vec<Party>,
    /// The partition's checkpoint that covers all events.
    pub checkpoint: Checkpoint,
    /// Who signed that checkpoint.
    pub witnesses: Witnesses,
    /// The organisations that sequenced the partition, from the first event up to that checkpoint.
    pub orderers: Vec<Orderers>,
    /// The other organisations that have signed that checkpoint, each with its own time.
    pub countersignatures: Vec<Countersignature>,
    /// False if any key was accepted only because the replicas vouch for it, as in receipts from before rules 0.3.
    pub keys_are_certified: bool,
    /// The signers of the system ledger's checkpoint that covers the topic's creation.
    pub system_witnesses: Witnesses,
    /// The earlier changes of replicas, in order: first the system ledger's, then the partition's.
    pub handovers: Vec<Handover>,
    /// What the offsets hold, if the receipt has their records.
    pub content: Option<Content>,
    /// If the receipt has only chosen records of the batch, how many records the batch has in all. The sender and every
    /// receiver of the story have then signed for those records themselves.
    pub chosen_from: Option<u32>,
    /// The commitment that `content` matches.
    pub(super) opened: Option<Commitment>,
}

/// A change of a ledger's replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Handover {
    /// The ledger whose replicas changed: the system ledger or the partition.
    pub ledger: LedgerId,
    /// The replicas from then on.
    pub members: Vec<Member>,
    /// The node whose vote completed the quorum, or the successor.
    pub actor: Member,
    /// When the ledger recorded it, in milliseconds since 1970.
    pub time_ms: u64,
    /// The last block of the previous replicas.
    pub height: Height,
    /// The previous replicas that certified that block, or else the successor.
    pub witnesses: Witnesses,
    /// The takeover that the previous replicas' root signed in place of their votes, if they were lost.
    pub takeover: Option<Takeover>,
}

/// One proved event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// What happened.
    pub level: Level,
    /// The organisation concerned.
    pub org: OrgId,
    /// The node that signed the entry.
    pub actor: Member,
    /// The latest time at which it can have happened, in milliseconds since 1970. The leaf has the time when it was
    /// recorded.
    pub time_ms: u64,
    /// The block that recorded it.
    pub height: Height,
    /// The offsets of the batch, the same in all events of a receipt.
    pub offsets: RangeInclusive<Offset>,
    /// The ledger's entry.
    pub leaf: Leaf,
    /// The entry's index in the ledger's tree.
    pub leaf_index: u64,
    /// The commitment that a receiver has signed for the batch, unless it signed only for offsets.
    pub received: Option<Commitment>,
}

impl Event {
    /// For a retrieval, the receiver's node that signed the request. `None` under rules 0.1.
    pub fn requested_by(&self) -> Option<NodeId> {
        let LedgerEntry::Retrieve(retrieve) = &self.leaf.entry else { return None };
        if let Request::Signed(request) = &retrieve.request { Some(request.signer) } else { None }
    }

    /// The batch's Kafka transaction, if this event is its send.
    pub(super) fn txn(&self) -> Option<TxnId> {
        self.send()?.txn(&self.org)
    }

    pub(super) fn send(&self) -> Option<&SendEntry> {
        if let LedgerEntry::Send(send) = &self.leaf.entry { Some(send) } else { None }
    }
}

/// The organisations whose replicas signed a checkpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Witnesses {
    /// The organisations' names, sorted and without duplicates.
    pub organisations: Vec<OrgId>,
    /// How many replicas signed.
    pub signatures: usize,
    /// How many replicas sequence the ledger.
    pub replicas: usize,
    /// How many organisations those replicas belong to.
    pub replica_organisations: usize,
}

impl Witnesses {
    /// Collects the signers of a certificate that has been verified against `membership`.
    pub(super) fn new(certificate: &Certificate, membership: &Membership) -> Self {
        let signers =
            certificate.signatures.iter().filter_map(|(index, _)| membership.members.get(usize::from(*index)));
        Witnesses {
            organisations: signers.map(|member| member.org.clone()).collect::<BTreeSet<_>>().into_iter().collect(),
            signatures: certificate.signatures.len(),
            replicas: membership.size(),
            replica_organisations: membership.organisations(),
        }
    }

    /// Whether some organisation runs more than one of the replicas, so that one dishonest party counts twice.
    pub fn shared_trust(&self) -> bool {
        self.replica_organisations < self.replicas
    }
}

impl fmt::Display for Witnesses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (place, org) in self.organisations.iter().enumerate() {
            write!(f, "{}{org}", if place == 0 { "" } else { ", " })?;
        }
        write!(f, " ({} of {} replicas signed)", self.signatures, self.replicas)
    }
}

impl fmt::Display for Story {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.title())?;
        writeln!(f, "in network {} ({})\n", self.network, self.network_id.0)?;
        for event in in_order(&self.events) {
            writeln!(f, "{:9}  {}  {event}", event.level, utc(event.time_ms))?;
        }
        writeln!(f)?;
        self.parties.iter().try_for_each(|party| writeln!(f, "{party}"))?;
        let checkpoint = &self.checkpoint;
        writeln!(f, "\n{}", self.who_ordered())?;
        writeln!(f, "Witnessed by {}", self.witnesses)?;
        writeln!(f, "    at block {} of the partition, {}", checkpoint.height, utc(checkpoint.time_ms))?;
        self.who_countersigned().iter().try_for_each(|sentence| writeln!(f, "{sentence}"))?;
        writeln!(f, "The topic was created by {} at {},", self.owner, utc(self.created_ms))?;
        writeln!(f, "    witnessed by {}", self.system_witnesses)?;
        let mut voted = self.handovers.iter().filter(|handover| handover.takeover.is_none());
        voted.try_for_each(|handover| write!(f, "{handover}"))?;
        self.warnings().try_for_each(|warning| writeln!(f, "{warning}"))?;
        self.meaning(f)
    }
}

impl Story {
    pub(super) fn title(&self) -> String {
        let Story { offset, last_offset, topic, partition, .. } = self;
        match offset == last_offset {
            true => format!("Offset {offset} of topic {topic}, partition {partition}"),
            false => format!("Offsets {offset} to {last_offset} of topic {topic}, partition {partition}"),
        }
    }

    /// Whether the batch is part of a transaction whose end is not shown.
    pub fn is_undecided(&self) -> bool {
        self.events.iter().any(|event| event.txn().is_some())
            && !self.events.iter().any(|event| event.level.is_of_txn())
    }

    /// All warnings.
    pub fn warnings(&self) -> impl Iterator<Item = String> {
        const KEYS: &str =
            "KEYS NOT CERTIFIED: the replicas have named keys for which the receipt has no root's signature.";
        let keys = (!self.keys_are_certified).then(|| KEYS.to_owned());
        let of_ledgers = self.history_warnings().chain(self.trust_warnings()).chain(keys);
        of_ledgers.chain(self.receiver_warnings()).chain(self.content_warnings())
    }

    /// Returns the warnings about takeovers and contradicting times.
    pub fn history_warnings(&self) -> impl Iterator<Item = String> {
        let takeovers = self.handovers.iter().filter(|handover| handover.takeover.is_some()).map(Handover::to_string);
        takeovers.chain(self.time_warning())
    }

    /// Warnings for cases where fewer independent parties were involved than a reader would assume.
    pub fn trust_warnings(&self) -> impl Iterator<Item = String> {
        const SCOPE: &str = "on which offsets, order and times rest";
        let before = self.handovers.iter().map(|handover| (handover.ledger_name(), &handover.witnesses));
        let now = [("partition", &self.witnesses), ("system ledger", &self.system_witnesses)];
        let all = now.into_iter().chain(before).filter_map(|(what, witnesses)| {
            let Witnesses { replicas, replica_organisations: orgs, .. } = *witnesses;
            if (replicas, orgs) == (3, 1) {
                Some(format!("NOT FAULT TOLERANT: the {what} has 3 replicas of one organisation, {SCOPE}."))
            } else if witnesses.shared_trust() {
                Some(format!(
                    "SHARED TRUST: the {replicas} replicas of the {what} belong to {} only.",
                    count(orgs, "organisation")
                ))
            } else if replicas < 4 {
                Some(format!("NOT FAULT TOLERANT: the {what} has {}, {SCOPE}.", count(replicas, "replica")))
            } else {
                None
            }
        });
        let mut said = BTreeSet::new();
        all.filter(move |warning| said.insert(warning.clone()))
    }

    fn meaning(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let has = |level| self.events.iter().any(|event| event.level == level);
        writeln!(f, "\nProved:")?;
        writeln!(f, "  - who sent it: the sender's node signed the batch's commitment.")?;
        if self.chosen_from.is_some() {
            writeln!(
                f,
                "  - the content: each party's node signed a root over the batch's records, and what is shown"
            )?;
            writeln!(f, "    above is under that root. The receipt discloses no other record.")?;
        } else if self.content.is_some() {
            writeln!(f, "  - the content: what is shown above matches a commitment that the sender's node signed.")?;
        }
        if has(Level::Checked) {
            writeln!(
                f,
                "  - checked: the receiver's node signed that the whole file has its manifest's size and SHA-256."
            )?;
        }
        if has(Level::Dropped) {
            writeln!(f, "  - dropped: the sender or the topic's owner has taken the file off the topic.")?;
        }
        if has(Level::Retrieved) {
            writeln!(f, "  - retrieved: the sender's node signed that it served the bytes to that organisation.")?;
        }
        if self.events.iter().any(|event| event.requested_by().is_some()) {
            writeln!(f, "  - the receiver asked for it: its own node signed the request.")?;
        }
        if has(Level::Received) {
            writeln!(f, "  - received: the receiver's node signed that its connector verified the bytes against the")?;
            writeln!(f, "    commitment and stored them.")?;
        }
        if has(Level::Rechecked) {
            let is_shown = self.events.iter().any(|event| self.form_of(event) == SignedFor::Rewritten);
            let which = if is_shown { "the rewritten batch" } else { "a rewrite that is not shown here" };
            writeln!(f, "  - rechecked: the receiver's node compared {which} with its copy, and signed for it.")?;
        }
        self.on_two_signatures().try_for_each(|sentence| writeln!(f, "  - {sentence}"))?;
        if has(Level::Committed) {
            writeln!(f, "  - committed: that organisation's node signed that a consumer group moved past the offset.")?;
        }
        if has(Level::Refused) {
            writeln!(f, "  - refused: a node signed that the organisation was denied this offset.")?;
        }
        if has(Level::Erased) {
            writeln!(f, "  - erased: the topic's owner or the sender had it erased; no correct node serves it since.")?;
        }
        if has(Level::Destroyed) || has(Level::Kept) {
            writeln!(f, "  - destroyed, kept: that organisation's node signed what became of its copies.")?;
        }
        if has(Level::Rewritten) {
            writeln!(f, "  - rewritten: the sender's node signed a new commitment, to the batch with fewer records.")?;
        }
        if has(Level::TxnCommitted) {
            writeln!(f, "  - txn-committed: the sender's node signed that the batch's transaction is committed.")?;
        }
        if has(Level::TxnAborted) || has(Level::TxnContradicted) {
            writeln!(f, "  - the batch's transaction is aborted: consumers with read_committed do not get it.")?;
        }
        if has(Level::NotServed) {
            writeln!(f, "  - not-served: the reader demanded it, and signed after the deadline that it had not come.")?;
        }
        if has(Level::FailedCheck) {
            writeln!(f, "  - failed-check: the receiver's node signed that the batch fails the contract's check.")?;
        }
        if has(Level::Released) || has(Level::Rejected) {
            writeln!(
                f,
                "  - released, rejected: the topic's contract quarantined the batch, and this was the decision."
            )?;
        }
        if !self.countersignatures.is_empty() {
            writeln!(
                f,
                "  - countersigned: all this was on the ledger by that time, on that organisation's own clock."
            )?;
        }
        if let Some(org) = self.lone_orderer() {
            writeln!(
                f,
                "Not proved:\n  - the exact order and times: {org} has chosen them, and could delay or omit evidence."
            )?;
        } else {
            writeln!(f, "  - when: the ledger's time, agreed on by the replicas; not the clock of one party alone.")?;
            writeln!(f, "Not proved:")?;
        }
        if self.is_undecided() {
            writeln!(f, "  - that the batch's TRANSACTION was committed: this receipt does not show its end.")?;
        }
        if self.content.is_none() {
            writeln!(
                f,
                "  - what the payload says: only whoever holds the bytes and the salt can match the commitment."
            )?;
        }
        if has(Level::Committed) {
            writeln!(f, "  - that anyone processed it: a commit moves a group's position, nothing more.")?;
        }
        if has(Level::Destroyed) {
            writeln!(f, "  - that no copy is left: an organisation can only sign for what its own nodes had.")?;
        }
        if has(Level::Rewritten) {
            writeln!(f, "  - that this record was in what was retrieved or received after the batch was rewritten.")?;
        }
        if [Level::Disputed, Level::NotServed, Level::Answered, Level::FailedCheck].into_iter().any(has) {
            writeln!(f, "  - who is right: a claim, an answer, a dispute or a failed check is its signer's word.")?;
        }
        writeln!(f, "  - that anything did not happen: what is not listed here may have happened later or elsewhere.")
    }
}

impl Handover {
    fn ledger_name(&self) -> &'static str {
        if self.ledger == LedgerId::SYSTEM { "system ledger" } else { "partition" }
    }
}

impl fmt::Display for Handover {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(takeover @ Takeover { successor: Member { node, org, .. }, without, .. }) = &self.takeover {
            let height = self.height;
            let time = utc(self.time_ms);
            let gap = takeover.gap();
            if takeover.set_back_to_ms.is_some() {
                let ledger = self.ledger_name();
                let before = utc(takeover.last.time_ms);
                writeln!(f, "TIME SET BACK after block {height} of the {ledger}, from {before} to {time}.")?;
                return write!(f, "    The root of {org} signed that its clock had run ahead.");
            }
            if self.ledger == LedgerId::SYSTEM {
                let roots: Vec<_> = takeover.roots().map(|(org, _)| org.as_str()).collect();
                writeln!(
                    f,
                    "The system ledger was RE-CREATED after block {height} by node {node} of {org} at {time}."
                )?;
                write!(
                    f,
                    "    The {} of {} signed that its replicas were lost",
                    agreeing(roots.len(), "root", "roots"),
                    roots.join(", ")
                )?;
                without.iter().try_for_each(|org| write!(f, "; {org} was not waited for"))?;
                return write!(f, ".");
            }
            writeln!(
                f,
                "TAKEN OVER after block {height} by node {node} at {time}: the root of {org} signed that its replicas were lost."
            )?;
            write!(f, "    Offsets {} to {} were skipped", gap.start(), gap.end())?;
            without.iter().try_for_each(|org| write!(f, "; {org} was not waited for"))?;
            return write!(f, ".");
        }
        write!(
            f,
            "From block {} of the {} on, its replicas were those of",
            self.height.saturating_add(1),
            self.ledger_name()
        )?;
        for (place, member) in self.members.iter().enumerate() {
            write!(f, "{}{} (node {})", if place == 0 { " " } else { ", " }, member.org, member.node)?;
        }
        writeln!(f, ",\n    decided by those before at {}, witnessed by {}", utc(self.time_ms), self.witnesses)
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Event { org, actor, .. } = self;
        match &self.leaf.entry {
            LedgerEntry::Send(send) => {
                let first = self.offsets.start();
                let last = self.offsets.end();
                let records = count(send.record_count, "record");
                let size = send.size_bytes;
                write!(f, "by {org} (node {}): offsets {first} to {last}, ", actor.node)?;
                write!(f, "{records}, {size} bytes,\n{:39}commitment {}", "", send.commitment)?;
                if send.sealing().is_some() {
                    write!(f, ", sealed")?;
                }
                if let Some((piece, file)) = send.piece.as_ref().zip(send.file(*first)) {
                    write!(f, "\n{:39}{} of the file that begins at offset {file}", "", piece.kind)?;
                }
                let Some(declared) = &send.declaration else { return Ok(()) };
                write!(f, "\n{:39}contract {} ({})", "", declared.module, declared.runtime.name())?;
                declared.input.iter().try_for_each(|input| write!(f, "\n{:39}transformed from {input}", ""))
            }
            LedgerEntry::Retrieve(retrieve) => {
                let first = retrieve.first;
                let last = retrieve.last;
                write!(f, "by {org}: offsets {first} to {last}, served by {} (node {})", actor.org, actor.node)?;
                self.requested_by().iter().try_for_each(|node| write!(f, " on the signed request of node {node}"))
            }
            LedgerEntry::Receive(receive) => {
                write!(f, "by {org} (node {}): offsets {} to {}", actor.node, receive.first, receive.last)
            }
            LedgerEntry::ReceiveAgain(again) => {
                write!(f, "by {org} (node {}): offsets {} to {}, as rewritten", actor.node, again.first, again.last)
            }
            LedgerEntry::RecordRoots(roots) => {
                write!(f, "by {org} (node {}): each record of offsets {} to {}", actor.node, roots.first, roots.last)
            }
            LedgerEntry::Commit(commit) => {
                let node = actor.node;
                let next = commit.offset;
                write!(f, "by {org} (node {node}): a consumer group will read offset {next} next")
            }
            LedgerEntry::Refuse(_) if self.level == Level::FailedCheck => {
                write!(f, "by {org} (node {}): refused, because it fails the contract's check", actor.node)
            }
            LedgerEntry::Refuse(refuse) => {
                write!(f, "to {org}, by {} (node {}): {}", actor.org, actor.node, refusal(refuse.reason))
            }
            LedgerEntry::Erase(erase) => {
                let node = actor.node;
                let first = erase.first;
                let last = erase.last;
                write!(f, "by {org} (node {node}): offsets {first} to {last}, {:?}", erase.reason)
            }
            LedgerEntry::Destroy(destroy) => {
                write!(f, "by {org} (node {}): offsets {} to {}", actor.node, destroy.first, destroy.last)?;
                destroy.kept.iter().try_for_each(|reason| write!(f, ", {reason:?}"))
            }
            LedgerEntry::Rewrite(rewrite) => {
                write!(f, "by {org} (node {})", actor.node)?;
                let mut ours = rewrite.batches.iter().filter(|batch| (batch.first..=batch.last) == self.offsets);
                ours.try_for_each(|batch| {
                    write!(f, ": {} bytes,\n{:39}commitment {}", batch.size_bytes, "", batch.after)
                })
            }
            LedgerEntry::Marker(marker) => {
                write!(
                    f,
                    "by {org} (node {}): transaction {} of producer {}",
                    actor.node, marker.number, marker.producer_id
                )?;
                let too_late = " was committed, but the ledger had ABORTED it on this partition before";
                f.write_str(if self.level == Level::TxnContradicted { too_late } else { "" })
            }
            LedgerEntry::Expired(txn) => {
                write!(
                    f,
                    "by the ledger: {org} left transaction {} of producer {} open for too long",
                    txn.number, txn.producer_id
                )
            }
            LedgerEntry::Dispute(_) => {
                write!(f, "by {} (node {}): what {org} signed for does not match the salts", actor.org, actor.node)
            }
            LedgerEntry::NotServed(claim) => {
                let node = actor.node;
                let demanded = utc(claim.demanded_ms);
                write!(f, "claimed by {org} (node {node}): demanded at {demanded}, due within {} ms", claim.deadline_ms)
            }
            LedgerEntry::Answer(answer) => {
                write!(f, "to {org}, by {} (node {}): {:?}", actor.org, actor.node, answer.text)
            }
            LedgerEntry::Decide(decide) if decide.ruling == Ruling::Expire => {
                write!(f, "by the contract: nobody released it before its deadline")
            }
            LedgerEntry::Decide(decide) => write!(f, "by {org} (node {}): {:?}", actor.node, decide.reason),
            LedgerEntry::FilesChecked(_) => write!(f, "by {org} (node {}): the whole file matches", actor.node),
            LedgerEntry::DropFiles(drop) => write!(f, "by {org} (node {}): the file is {}", actor.node, drop.reason),
            // `verify` creates no events from other entries.
            other => write!(f, "{org}: {other:?}"),
        }
    }
}

/// Describes the reason for a refusal.
pub fn refusal(reason: u16) -> String {
    let words = match RefuseReason::from_repr(reason) {
        Some(RefuseReason::NotAReader) => "the organisation may not read this topic",
        Some(RefuseReason::UnknownBatch) => "the request named no batch of this ledger",
        Some(RefuseReason::PayloadMissing) => "the sender has the batch no more",
        Some(RefuseReason::KeyLost) => "the sender has lost the key of the sealed batch",
        Some(RefuseReason::PayloadCorrupt) => "the sender's copy is damaged",
        Some(RefuseReason::FailedCheck) => "it fails the check of the topic's contract",
        Some(RefuseReason::ContractDenied) => "the topic's contract denies it",
        None => return format!("reason {reason}"),
    };
    words.to_owned()
}
