//! Verifies a receipt's text and returns its [`Story`], trusting only the genesis.

use super::step::follow;
use super::story::{Event, Handover, Story, Witnesses};
use super::text::ParseError;
use super::times::reconcile_events;
use super::{Evidence, Level, Note, Receipt};
use crate::contract::Topic;
use crate::evidence::{About, BAD_SIGNATURE, NOT_IN_ENVELOPE, NOT_IN_TREE, Report};
use crate::genesis::Genesis;
use core::ops::RangeInclusive;
use waybill_types::checkpoint::CertificateError;
use waybill_types::transaction::{Founders, Retrieve, Send};
use waybill_types::{
    Certificate, ClusterId, Leaf, LedgerId, Member, Membership, NetworkId, Offset, OrgId, Outcome, Transaction,
};

const BAD_REQUEST: &str = "the receiver has not signed a request for these offsets";
const ONE_SENDER: &str = "a receipt starts with one sender";

/// Why a receipt is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum VerifyError {
    /// Reading it failed.
    #[error("it cannot be read: {0}")]
    Unreadable(String),
    /// The file is not a receipt, or was altered.
    #[error("not a receipt: {0}")]
    Text(#[from] ParseError),
    /// The receipt and the genesis belong to different networks.
    #[error("the receipt belongs to network {found}, but the genesis to network {expected}")]
    OtherNetwork {
        /// The genesis' network.
        expected: String,
        /// The receipt's network.
        found: String,
    },
    /// A checkpoint belongs to the wrong ledger.
    #[error("the checkpoint of {0} belongs to a different ledger")]
    OtherLedger(LedgerId),
    /// A checkpoint's signatures do not form a valid certificate.
    #[error("the checkpoint of {ledger}: {reason}")]
    Certificate {
        /// The ledger.
        ledger: LedgerId,
        /// What is wrong.
        reason: CertificateError,
    },
    /// An entry's proof is invalid, or the entry does not match its section.
    #[error("{section}: {reason}")]
    Evidence {
        /// Which part of the file.
        section: String,
        /// What is wrong.
        reason: &'static str,
    },
}

impl VerifyError {
    /// The reason as one word, as `docs/receipt-format.md` lists them.
    pub fn code(&self) -> &'static str {
        match self {
            VerifyError::Unreadable(_) => "unreadable",
            VerifyError::Text(_) => "malformed",
            VerifyError::OtherNetwork { .. } => "network",
            VerifyError::OtherLedger(_) => "ledger",
            VerifyError::Certificate { reason, .. } => match reason {
                CertificateError::WrongEpoch => "epoch",
                CertificateError::NoQuorum => "quorum",
                CertificateError::UnknownSigner(_) => "signer",
                CertificateError::BadSignature(_) => "cosignature",
                CertificateError::TooFewOrganisations => "organisations",
            },
            VerifyError::Evidence { reason: NOT_IN_TREE | NOT_IN_ENVELOPE, .. } => "tree",
            VerifyError::Evidence { reason: BAD_SIGNATURE, .. } => "signature",
            VerifyError::Evidence { reason: BAD_REQUEST, .. } => "request",
            VerifyError::Evidence { .. } => "statement",
        }
    }
}

/// Verifies a format 1 receipt and returns its story. Only `genesis` is trusted.
pub fn verify(text: &str, genesis: &Genesis) -> Result<Story, VerifyError> {
    let receipt = Receipt::parse(text)?;
    let network = genesis.network_id();
    if receipt.network != network || receipt.network_name != genesis.name {
        let expected = format!("{} {}", genesis.name, network.0);
        let found = format!("{} {}", receipt.network_name, receipt.network.0);
        return Err(VerifyError::OtherNetwork { expected, found });
    }

    let mut system_trusted = Trusted::system(genesis);
    follow(&receipt.system_steps, &mut system_trusted)?;
    let system = system_trusted.certified(&receipt.system_note)?;
    let created_error = |reason| evidence_error("created", &receipt.owner, reason);
    let (leaf, creator) = receipt.created.verify(&system, &system_trusted.members).map_err(created_error)?;
    let topic = Topic::from_leaf(&creator.org, &leaf).ok_or_else(|| created_error("the entry creates no topic"))?;
    check_topic(&receipt, &topic).map_err(created_error)?;

    let created = Created::new(genesis, topic, system_trusted, &system);
    let mut trusted = created.partition(receipt.partition)?;
    follow(&receipt.partition_steps, &mut trusted)?;
    let partition = trusted.certified(&receipt.partition_note)?;

    let place = |evidence: &Evidence| (evidence.level, evidence.org.clone());
    if !receipt.evidence.is_sorted_by(|left, right| place(left) < place(right)) {
        return Err(ParseError::NotCanonical.into());
    }
    let offsets = receipt.offset..=receipt.offset;
    let mut events = Vec::with_capacity(receipt.evidence.len());
    for evidence in &receipt.evidence {
        let error = |reason| evidence_error(evidence.level.into(), &evidence.org, reason);
        let (leaf, actor) = evidence.proof.verify(&partition, &trusted.members).map_err(error)?;
        trusted.check_request(&leaf, &actor).map_err(error)?;
        let event = event(leaf, actor, events.first(), &offsets).map_err(error)?;
        if (event.level, &event.org) != (evidence.level, &evidence.org) {
            return Err(error("the entry is of another kind, or about another organisation"));
        }
        events.push(event);
    }
    created.story(&trusted, &partition, offsets, events)
}

/// A topic whose creation is proved.
#[derive(Debug)]
pub(super) struct Created {
    topic: Topic,
    network_name: String,
    founders: Founders,
    system: Trusted,
    witnesses: Witnesses,
}

impl Created {
    pub(super) fn new(genesis: &Genesis, topic: Topic, system: Trusted, certificate: &Certificate) -> Self {
        let witnesses = Witnesses::new(certificate, &system.membership);
        Created { topic, network_name: genesis.name.clone(), founders: genesis.founders(), system, witnesses }
    }

    /// One of its partitions in its first epoch.
    pub(super) fn partition(&self, partition: u32) -> Result<Trusted, VerifyError> {
        let Created { topic, founders, system, .. } = self;
        let unknown = || evidence_error("created", &topic.owner, "the topic has no such partition");
        Ok(Trusted {
            ledger: LedgerId::new(topic.id, partition),
            network: system.network,
            membership: topic.first_membership(partition, founders).ok_or_else(unknown)?,
            cluster: topic.cluster(system.network, partition, founders),
            members: topic.founders(partition, founders).nodes.clone(),
            handovers: system.handovers.clone(),
        })
    }

    /// Builds the story from verified events, which must be sorted by level and organisation.
    pub(super) fn story(
        &self,
        partition: &Trusted,
        certificate: &Certificate,
        offsets: RangeInclusive<Offset>,
        mut events: Vec<Event>,
    ) -> Result<Story, VerifyError> {
        if events.is_empty() {
            return Err(evidence_error("sent", &self.topic.owner, ONE_SENDER));
        }
        reconcile_events(&mut events);
        Ok(Story {
            network: self.network_name.clone(),
            network_id: partition.network,
            topic: self.topic.name.clone(),
            topic_id: self.topic.id,
            partition: partition.ledger.partition,
            offset: *offsets.start(),
            last_offset: *offsets.end(),
            owner: self.topic.owner.clone(),
            created_ms: self.topic.created_ms,
            events,
            checkpoint: certificate.checkpoint.clone(),
            witnesses: Witnesses::new(certificate, &partition.membership),
            system_witnesses: self.witnesses.clone(),
            handovers: partition.handovers.clone(),
        })
    }
}

/// What has been verified about one ledger so far.
#[derive(Debug)]
pub(super) struct Trusted {
    pub(super) ledger: LedgerId,
    pub(super) network: NetworkId,
    pub(super) cluster: ClusterId,
    /// Its replicas in the epoch reached so far.
    pub(super) membership: Membership,
    /// Every node that may have signed a transaction, with its keys.
    pub(super) members: Vec<Member>,
    /// The changes of replicas that lead here from the genesis.
    pub(super) handovers: Vec<Handover>,
}

impl Trusted {
    /// The system ledger in its first epoch.
    pub(super) fn system(genesis: &Genesis) -> Self {
        Trusted {
            ledger: LedgerId::SYSTEM,
            network: genesis.network_id(),
            cluster: genesis.system_cluster(),
            membership: genesis.system_membership(),
            members: genesis.members(),
            handovers: Vec::new(),
        }
    }

    /// Checks the receiver's request in a `Retrieve`, if it has one. The contract checked it too, but relying on that
    /// would mean trusting the replicas.
    pub(super) fn check_request(&self, leaf: &Leaf, actor: &Member) -> Result<(), &'static str> {
        let Transaction::Retrieve(retrieve) = &leaf.transaction else { return Ok(()) };
        let Some(signed) = retrieve.signed_request(self.network, self.ledger, actor.node) else { return Ok(()) };
        let (Retrieve { receiver, first, last, .. }, asked) = (retrieve, &signed.request);
        let has_signed =
            |member: &Member| member.node == asked.signer && member.org == *receiver && signed.verifies(&member.key);
        let holds = asked.first <= *first && *last <= asked.last && self.members.iter().any(has_signed);
        if holds { Ok(()) } else { Err(BAD_REQUEST) }
    }

    /// Converts a note to a certificate, checking that it is for this ledger and signed by its replicas.
    pub(super) fn certified(&self, note: &Note) -> Result<Certificate, VerifyError> {
        let (checkpoint, ledger) = (&note.checkpoint, self.ledger);
        if (checkpoint.network, checkpoint.ledger, checkpoint.cluster) != (self.network, ledger, self.cluster) {
            return Err(VerifyError::OtherLedger(ledger));
        }
        note.certificate(&self.membership).map_err(|reason| VerifyError::Certificate { ledger, reason })
    }
}

fn check_topic(receipt: &Receipt, topic: &Topic) -> Result<(), &'static str> {
    if topic.name != receipt.topic || topic.id != receipt.topic_id {
        return Err("the entry creates another topic");
    }
    if topic.owner != receipt.owner {
        return Err("the topic was created by another organisation");
    }
    Ok(())
}

/// The event that a verified entry proves for all of these offsets. The first event must be the send.
pub(super) fn event(
    leaf: Leaf,
    actor: Member,
    sent: Option<&Event>,
    asked: &RangeInclusive<Offset>,
) -> Result<Event, &'static str> {
    const NO_EVIDENCE: &str = "the entry was rejected, or is of another kind";
    let offsets = match (sent, &leaf.transaction, leaf.outcome) {
        (Some(sent), ..) => sent.offsets.clone(),
        (None, Transaction::Send(send), Outcome::Appended { base_offset }) => batch_offsets(base_offset, send)?,
        _ => return Err(ONE_SENDER),
    };
    let covers = |first, last| first <= *asked.start() && *asked.end() <= last;
    let (level, org, fits) = match (sent, &leaf.transaction, leaf.outcome) {
        (None, ..) => (Level::Sent, &actor.org, covers(*offsets.start(), *offsets.end())),
        (Some(sent), Transaction::Rewrite(rewrite), Outcome::Recorded) => {
            let names_it = rewrite.batches.iter().any(|batch| covers(batch.first, batch.last));
            (Level::Rewritten, &actor.org, names_it && sent.org == actor.org)
        }
        (Some(sent), Transaction::Marker(_) | Transaction::Expired(_), _) => {
            let (txn, level) = Level::of_txn(&leaf, &actor.org).ok_or(NO_EVIDENCE)?;
            (level, &sent.org, sent.txn() == Some(txn))
        }
        (Some(sent), ..) => {
            let report = Report::of(&leaf, &actor.org).ok_or(NO_EVIDENCE)?;
            let names_it = match report.about {
                About::Offsets(first, last) => covers(first, last),
                About::Batch(offset) => offsets.contains(&offset),
            };
            (report.level, report.org, names_it && (sent.org == actor.org || !report.is_senders_word))
        }
    };
    if !fits {
        return Err("the entry is not about this offset, or has the wrong signer");
    }
    let org = org.clone();
    Ok(Event { level, org, actor, time_ms: leaf.time_ms, height: leaf.height, offsets, leaf })
}

/// The offsets that a batch took.
fn batch_offsets(base_offset: Offset, send: &Send) -> Result<RangeInclusive<Offset>, &'static str> {
    let last = base_offset.checked_add(i64::from(send.record_count)).map(|next| next - 1);
    Ok(base_offset..=last.ok_or("the batch has more records than there are offsets")?)
}

fn evidence_error(label: &str, org: &OrgId, reason: &'static str) -> VerifyError {
    VerifyError::Evidence { section: format!("{label} {org}"), reason }
}
