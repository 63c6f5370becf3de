//! This module verifies a text receipt and returns its [`Story`], trusting only the genesis.
//!
//! The verifier of bundles shares its checks.

use super::parties::{BAD_CARD, Cards};
use super::received::{self, NOT_SIGNED_FOR};
use super::signers::{Signers, UNCERTIFIED_KEY};
use super::step::follow;
use super::story::{Event, Handover, Story, Witnesses};
use super::text::ParseError;
use super::times::reconcile_events;
use super::{Evidence, Note, Orderers, Receipt};
use core::ops::RangeInclusive;
use waybill_ledger::evidence::{About, BAD_SIGNATURE, Level, NOT_IN_ENVELOPE, NOT_IN_TREE, Proof, Report};
use waybill_ledger::genesis::Genesis;
use waybill_ledger::keyring::Keyring;
use waybill_ledger::state_machine::Topic;
use waybill_ledger::witness::{COUNTERSIGNATURES_MAX, Countersignature};
use waybill_types::card::SignedCard;
use waybill_types::checkpoint::CertificateError;
use waybill_types::entry::{Founders, Retrieve, SendEntry};
use waybill_types::{
    Certificate, Checkpoint, ClusterId, Height, Leaf, LedgerEntry, LedgerId, Member, Membership, NetworkChange,
    NetworkId, Offset, OrgId, Outcome,
};

const BAD_REQUEST: &str = "the receiver has not signed a request for these offsets";
const BAD_COUNTERSIGNATURE: &str = "it is not on this checkpoint, by a certified key of another organisation";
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
        /// The ledger that the checkpoint belongs to.
        ledger: LedgerId,
        /// What is wrong.
        reason: CertificateError,
    },
    /// A batch is not what its sender signed, or cannot be read.
    #[error("the content of partition {partition}, offset {offset}: {reason}")]
    Content {
        /// The partition that contains the batch.
        partition: u32,
        /// An offset of the batch.
        offset: Offset,
        /// What is wrong.
        reason: String,
    },
    /// Chosen records are not what each of their parties has signed for.
    #[error("the records of partition {partition}, offset {offset}: {reason}")]
    Records {
        /// The partition that contains the records.
        partition: u32,
        /// An offset of their batch.
        offset: Offset,
        /// What is wrong.
        reason: String,
    },
    /// The receipt is intact, but does not match the file that it was compared with.
    #[error("{0}")]
    OtherFile(String),
    /// The receipt is intact, but an organisation in it lacks the root that was required.
    #[error("{0}")]
    OtherRoot(String),
    /// The receipt is valid, but the certificate around it says something else.
    #[error(
        "the certificate's page was CHANGED after its export. The receipt inside is genuine: `waybill receipt explain` says what it \
         proves, and `waybill receipt certificate` writes the page again"
    )]
    EditedPage,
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
    /// The reason as one word, as `docs/reference/receipt-format.md` lists them.
    pub fn code(&self) -> &'static str {
        match self {
            VerifyError::Unreadable(_) => "unreadable",
            VerifyError::Text(_) => "malformed",
            VerifyError::OtherNetwork { .. } => "network",
            VerifyError::Content { .. } => "content",
            VerifyError::Records { .. } => "records",
            VerifyError::OtherFile(_) => "file",
            VerifyError::OtherRoot(_) => "root",
            VerifyError::EditedPage => "page",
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
            VerifyError::Evidence { reason: UNCERTIFIED_KEY, .. } => "key",
            VerifyError::Evidence { reason: BAD_COUNTERSIGNATURE, .. } => "countersignature",
            VerifyError::Evidence { reason: NOT_SIGNED_FOR, .. } => "commitment",
            VerifyError::Evidence { reason: BAD_CARD, .. } => "card",
            VerifyError::Evidence { .. } => "statement",
        }
    }
}

/// Verifies a format 1 receipt and returns its story. Only `genesis` is trusted.
pub fn verify(text: &str, genesis: &Genesis) -> Result<Story, VerifyError> {
    verify_with(text, genesis, &[])
}

/// Like `verify`, for a verifier that also knows these changes of the network.
pub(super) fn verify_with(text: &str, genesis: &Genesis, changes: &[NetworkChange]) -> Result<Story, VerifyError> {
    let receipt = Receipt::parse(text)?;
    let network = genesis.network_id();
    if receipt.network != network || receipt.network_name != genesis.name {
        let expected = format!("{} {}", genesis.name, network.0);
        let found = format!("{} {}", receipt.network_name, receipt.network.0);
        return Err(VerifyError::OtherNetwork { expected, found });
    }

    let mut system_trusted = Trusted::system(genesis, changes.iter().chain(&receipt.changes));
    follow(&receipt.system_steps, &mut system_trusted)?;
    let system = system_trusted.certified(&receipt.system_note)?;
    let created_error = |reason| evidence_error("created", &receipt.owner, reason);
    let (leaf, creator) = system_trusted.proved(&receipt.created, &system).map_err(created_error)?;
    let topic = Topic::from_leaf(&creator.org, &leaf).ok_or_else(|| created_error("the entry creates no topic"))?;
    check_topic(&receipt, &topic).map_err(created_error)?;

    let created = Created::new(genesis, topic, system_trusted, &system, &receipt.cards)?;
    let mut trusted = created.partition(receipt.partition)?;
    follow(&receipt.partition_steps, &mut trusted)?;
    let partition = trusted.certified(&receipt.partition_note)?;
    trusted.check_countersignatures(&partition.checkpoint, &receipt.countersignatures)?;

    let place = |evidence: &Evidence| (evidence.level, evidence.org.clone());
    let has_roots = receipt.evidence.iter().any(|evidence| evidence.level.is_of_record_roots());
    if has_roots || !receipt.evidence.is_sorted_by(|left, right| place(left) < place(right)) {
        return Err(ParseError::NotCanonical.into());
    }
    let offsets = receipt.offset..=receipt.offset;
    let mut events = Vec::with_capacity(receipt.evidence.len());
    for evidence in &receipt.evidence {
        let error = |reason| evidence_error(evidence.level.into(), &evidence.org, reason);
        let (leaf, actor) = trusted.proved(&evidence.proof, &partition).map_err(error)?;
        trusted.check_request(&leaf, &actor).map_err(error)?;
        let event = event(evidence.proof.index, leaf, actor, events.first(), &offsets).map_err(error)?;
        if (event.level, &event.org) != (evidence.level, &evidence.org) {
            return Err(error("the entry is of another kind, or about another organisation"));
        }
        events.push(event);
    }
    let mut story = created.story(&trusted, &partition, &receipt.countersignatures, offsets, events)?;
    received::check(std::slice::from_mut(&mut story), &receipt.inclusions)?;
    Ok(story)
}

/// A topic whose creation is proved.
#[derive(Debug)]
pub(super) struct Created {
    pub(super) topic: Topic,
    network_name: String,
    founders: Founders,
    system: Trusted,
    witnesses: Witnesses,
    cards: Cards,
}

impl Created {
    pub(super) fn new(
        genesis: &Genesis,
        topic: Topic,
        system: Trusted,
        certificate: &Certificate,
        cards: &[SignedCard],
    ) -> Result<Self, VerifyError> {
        let witnesses = Witnesses::new(certificate, &system.membership);
        let cards = Cards::verify(cards, system.signers.keyring())?;
        Ok(Created {
            topic,
            network_name: genesis.name.clone(),
            founders: genesis.founders(),
            system,
            witnesses,
            cards,
        })
    }

    /// Returns what can be trusted about one of the topic's partitions in its first epoch.
    pub(super) fn partition(&self, partition: u32) -> Result<Trusted, VerifyError> {
        let Created { topic, founders, system, .. } = self;
        let unknown = || evidence_error("created", &topic.owner, "the topic has no such partition");
        let membership = topic.first_membership(partition, founders).ok_or_else(unknown)?;
        let Founders { nodes, rules } = topic.founders(partition, founders);
        let mut signers = system.signers.of_new_ledger();
        signers.add(nodes.iter().cloned(), &system.membership, Some(*rules));
        let counted = membership.members.iter().try_for_each(|member| signers.check(member));
        counted.map_err(|reason| evidence_error("created", &topic.owner, reason))?;
        Ok(Trusted {
            ledger: LedgerId::new(topic.id, partition),
            network: system.network,
            membership,
            cluster: topic.cluster(system.network, partition, founders),
            signers,
            earlier: Vec::new(),
            handovers: system.handovers.clone(),
        })
    }

    /// Builds the story from verified events, which must be sorted by level and organisation.
    pub(super) fn story(
        &self,
        partition: &Trusted,
        certificate: &Certificate,
        countersignatures: &[Countersignature],
        offsets: RangeInclusive<Offset>,
        mut events: Vec<Event>,
    ) -> Result<Story, VerifyError> {
        let Some(first_height) = events.iter().map(|event| event.height).min() else {
            return Err(evidence_error("sent", &self.topic.owner, ONE_SENDER));
        };
        self.check_files(&events).map_err(|reason| evidence_error("sent", &events[0].org, reason))?;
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
            parties: self.cards.parties(&events, partition.signers.keyring()),
            events,
            checkpoint: certificate.checkpoint.clone(),
            witnesses: Witnesses::new(certificate, &partition.membership),
            orderers: partition.orderers_since(first_height),
            countersignatures: countersignatures.to_vec(),
            keys_are_certified: partition.signers.are_certified() && self.system.signers.are_certified(),
            system_witnesses: self.witnesses.clone(),
            handovers: partition.handovers.clone(),
            content: None,
            chosen_from: None,
            opened: None,
        })
    }

    /// Checks that evidence about files fits the topic, and that only the sender or the topic's owner has dropped a
    /// file.
    fn check_files(&self, events: &[Event]) -> Result<(), &'static str> {
        let Some((sent, send)) = events.first().and_then(|sent| Some((sent, sent.send()?))) else { return Ok(()) };
        if send.piece.is_some() && !(self.topic.has_files() && send.record_count == 1) {
            return Err("a piece of a file is one record on a topic of files");
        }
        let may_drop = |event: &Event| event.org == sent.org || event.org == self.topic.owner;
        let are_entitled = events.iter().filter(|event| event.level == Level::Dropped).all(may_drop);
        if are_entitled { Ok(()) } else { Err("only its sender or the topic's owner drops a file") }
    }
}

/// What has been verified about one ledger so far.
#[derive(Debug)]
pub(super) struct Trusted {
    pub(super) ledger: LedgerId,
    pub(super) network: NetworkId,
    pub(super) cluster: ClusterId,
    /// The ledger's replicas in the epoch reached so far.
    pub(super) membership: Membership,
    /// Every node that may have signed an entry, with its keys.
    pub(super) signers: Signers,
    /// The last height of each earlier epoch, and the organisations that sequenced it.
    pub(super) earlier: Vec<(Height, Orderers)>,
    /// The changes of replicas that lead here from the genesis.
    pub(super) handovers: Vec<Handover>,
}

impl Trusted {
    /// The system ledger in its first epoch. The verifier's own changes must come first, so that a file cannot leave
    /// them out.
    pub(super) fn system<'a>(genesis: &Genesis, changes: impl Iterator<Item = &'a NetworkChange>) -> Self {
        let mut keyring = Keyring::new(&genesis.founding());
        changes.for_each(|change| keyring.learn(change));
        Trusted {
            ledger: LedgerId::SYSTEM,
            network: genesis.network_id(),
            cluster: genesis.system_cluster(),
            membership: genesis.system_membership(),
            signers: Signers::of_genesis(keyring, genesis.members(), genesis.rules),
            earlier: Vec::new(),
            handovers: Vec::new(),
        }
    }

    /// Verifies a leaf's proof, and returns the leaf and its signer.
    pub(super) fn proved(&self, proof: &Proof, certificate: &Certificate) -> Result<(Leaf, Member), &'static str> {
        let (leaf, actor) = proof.verify(certificate, self.signers.named())?;
        self.signers.check(&actor).map(|()| (leaf, actor))
    }

    /// Returns who has sequenced the ledger from this height on. Later epochs count too, since only the last
    /// certificate proves the leaves.
    fn orderers_since(&self, height: Height) -> Vec<Orderers> {
        let earlier = self.earlier.iter().filter(|(last, _)| *last >= height).map(|(_, orderers)| orderers.clone());
        let mut all: Vec<_> = earlier.chain([Orderers::new(&self.membership)]).collect();
        all.dedup();
        all
    }

    pub(super) fn check_countersignatures(
        &self,
        checkpoint: &Checkpoint,
        all: &[Countersignature],
    ) -> Result<(), VerifyError> {
        if all.len() > COUNTERSIGNATURES_MAX || !all.is_sorted_by(|left, right| left.org < right.org) {
            return Err(ParseError::NotCanonical.into());
        }
        let invalid = all.iter().find(|each| !each.verifies(checkpoint, &self.membership, self.signers.keyring()));
        invalid.map_or(Ok(()), |each| Err(evidence_error("the countersignature of", &each.org, BAD_COUNTERSIGNATURE)))
    }

    /// Checks the receiver's request in a `Retrieve`, if it has one. The state machine checked it too, but relying on
    /// that would mean trusting the replicas.
    pub(super) fn check_request(&self, leaf: &Leaf, actor: &Member) -> Result<(), &'static str> {
        let LedgerEntry::Retrieve(retrieve) = &leaf.entry else { return Ok(()) };
        let Some(signed) = retrieve.signed_request(self.network, self.ledger, actor.node) else { return Ok(()) };
        let Retrieve { receiver, first, last, .. } = retrieve;
        let asked = &signed.request;
        let has_signed =
            |member: &Member| member.node == asked.signer && member.org == *receiver && signed.verifies(&member.key);
        let signer = self.signers.named().iter().find(|member| has_signed(member));
        self.signers.check(signer.filter(|_| asked.first <= *first && *last <= asked.last).ok_or(BAD_REQUEST)?)
    }

    /// Converts a note to a certificate, checking that it is for this ledger and signed by its replicas.
    pub(super) fn certified(&self, note: &Note) -> Result<Certificate, VerifyError> {
        self.check_ledger(&note.checkpoint)?;
        note.certificate(&self.membership).map_err(|reason| VerifyError::Certificate { ledger: self.ledger, reason })
    }

    pub(super) fn check_ledger(&self, checkpoint: &Checkpoint) -> Result<(), VerifyError> {
        let Checkpoint { network, ledger, cluster, .. } = *checkpoint;
        let is_ours = (network, ledger, cluster) == (self.network, self.ledger, self.cluster);
        if is_ours { Ok(()) } else { Err(VerifyError::OtherLedger(self.ledger)) }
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
    leaf_index: u64,
    leaf: Leaf,
    actor: Member,
    sent: Option<&Event>,
    asked: &RangeInclusive<Offset>,
) -> Result<Event, &'static str> {
    const NO_EVIDENCE: &str = "the entry was rejected, or is of another kind";
    let offsets = match (sent, &leaf.entry, leaf.outcome) {
        (Some(sent), ..) => sent.offsets.clone(),
        (None, LedgerEntry::Send(send), Outcome::Appended { base_offset }) => batch_offsets(base_offset, send)?,
        _ => return Err(ONE_SENDER),
    };
    let covers = |first, last| first <= *asked.start() && *asked.end() <= last;
    let (level, org, fits) = match (sent, &leaf.entry, leaf.outcome) {
        (None, ..) => (Level::Sent, &actor.org, covers(*offsets.start(), *offsets.end())),
        (Some(sent), LedgerEntry::Rewrite(rewrite), Outcome::Recorded) => {
            let names_it = rewrite.batches.iter().any(|batch| covers(batch.first, batch.last));
            (Level::Rewritten, &actor.org, names_it && sent.org == actor.org)
        }
        (Some(sent), LedgerEntry::DropFiles(drop), Outcome::Recorded) => {
            let file = sent.send().and_then(|send| send.file(*offsets.start()));
            (Level::Dropped, &actor.org, file.is_some_and(|file| drop.files.contains(&file)))
        }
        (Some(sent), LedgerEntry::FilesChecked(_), _) if !sent.send().is_some_and(SendEntry::is_manifest) => {
            return Err("the check of a file counts only for its manifest");
        }
        (Some(sent), LedgerEntry::Marker(_) | LedgerEntry::Expired(_), _) => {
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
    Ok(Event {
        level,
        org,
        actor,
        time_ms: leaf.time_ms,
        height: leaf.height,
        offsets,
        leaf,
        leaf_index,
        received: None,
    })
}

/// The offsets that a batch took.
fn batch_offsets(base_offset: Offset, send: &SendEntry) -> Result<RangeInclusive<Offset>, &'static str> {
    let last = base_offset.checked_add(i64::from(send.record_count)).map(|next| next - 1);
    Ok(base_offset..=last.ok_or("the batch has more records than there are offsets")?)
}

fn evidence_error(label: &str, org: &OrgId, reason: &'static str) -> VerifyError {
    VerifyError::Evidence { section: format!("{label} {org}"), reason }
}
