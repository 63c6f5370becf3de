//! From a receipt's text to its story, trusting the genesis alone.

use super::step::follow;
use super::story::{Event, Story, Witnesses};
use super::text::ParseError;
use super::{Evidence, Level, Note, Receipt};
use crate::contract::Topic;
use crate::genesis::Genesis;
use core::ops::RangeInclusive;
use waybill_types::checkpoint::CertificateError;
use waybill_types::transaction::Send;
use waybill_types::{
    Certificate, ClusterId, Leaf, LedgerId, Member, Membership, NetworkId, Offset, OrgId, Outcome, Transaction,
};

/// Why a text proves nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum VerifyError {
    /// The text is no receipt, or was altered.
    #[error("not a receipt: {0}")]
    Text(#[from] ParseError),
    /// The receipt is of another network than the genesis.
    #[error("the receipt is of network {found}, the genesis of network {expected}")]
    OtherNetwork {
        /// The genesis' network.
        expected: String,
        /// The receipt's.
        found: String,
    },
    /// A checkpoint of another ledger than it must be.
    #[error("the checkpoint of {0} is of another ledger")]
    OtherLedger(LedgerId),
    /// A checkpoint's signatures do not make a certificate.
    #[error("the checkpoint of {ledger}: {reason}")]
    Certificate {
        /// The ledger.
        ledger: LedgerId,
        /// What is wrong.
        reason: CertificateError,
    },
    /// An entry's proof does not hold, or the entry does not say what its section says.
    #[error("{section}: {reason}")]
    Evidence {
        /// The section's first line.
        section: String,
        /// What is wrong.
        reason: &'static str,
    },
}

/// Checks a receipt and tells its story. `genesis` is all that is trusted.
pub fn verify(text: &str, genesis: &Genesis) -> Result<Story, VerifyError> {
    let receipt = Receipt::parse(text)?;
    let network = genesis.network_id();
    if receipt.network != network || receipt.network_name != genesis.name {
        let expected = format!("{} {}", genesis.name, network.0);
        let found = format!("{} {}", receipt.network_name, receipt.network.0);
        return Err(VerifyError::OtherNetwork { expected, found });
    }

    let mut system_trusted = Trusted::new(
        network,
        LedgerId::SYSTEM,
        genesis.system_cluster(),
        genesis.system_membership(),
        genesis.members(),
    );
    let mut handovers = follow(&receipt.system_steps, &mut system_trusted)?;
    let system = system_trusted.certified(&receipt.system_note)?;
    let created_error = |reason| evidence_error("created", &receipt.owner, reason);
    let (leaf, creator) = receipt.created.verify(&system, &system_trusted.members).map_err(created_error)?;
    let topic = Topic::said_by(&creator.org, &leaf).ok_or_else(|| created_error("the entry creates no topic"))?;
    check_topic(&receipt, &topic).map_err(created_error)?;

    let (ledger, founders) = (LedgerId::new(topic.id, receipt.partition), genesis.founders());
    let membership = topic.first_membership(receipt.partition, &founders);
    let membership = membership.ok_or_else(|| created_error("the topic has no such partition"))?;
    let cluster = topic.cluster(network, receipt.partition, &founders);
    let members = topic.founders(receipt.partition, &founders).nodes.clone();
    let mut trusted = Trusted::new(network, ledger, cluster, membership, members);
    handovers.extend(follow(&receipt.partition_steps, &mut trusted)?);
    let partition = trusted.certified(&receipt.partition_note)?;

    let place = |evidence: &Evidence| (evidence.level, evidence.org.clone());
    if !receipt.evidence.is_sorted_by(|left, right| place(left) < place(right)) {
        return Err(ParseError::NotCanonical.into());
    }
    let mut events = Vec::with_capacity(receipt.evidence.len());
    for evidence in &receipt.evidence {
        let error = |reason| evidence_error(evidence.level.word(), &evidence.org, reason);
        let (leaf, actor) = evidence.proof.verify(&partition, &trusted.members).map_err(error)?;
        events.push(event(evidence, leaf, actor, events.first(), receipt.offset).map_err(error)?);
    }
    if events.is_empty() {
        return Err(evidence_error("sent", &receipt.owner, "the receipt has no sender"));
    }
    Ok(Story {
        network: genesis.name.clone(),
        network_id: network,
        topic: receipt.topic.clone(),
        topic_id: receipt.topic_id,
        partition: receipt.partition,
        offset: receipt.offset,
        owner: topic.owner.clone(),
        created_ms: topic.created_ms,
        events,
        checkpoint: partition.checkpoint.clone(),
        witnesses: Witnesses::new(&partition, &trusted.membership),
        system_witnesses: Witnesses::new(&system, &system_trusted.membership),
        handovers,
    })
}

/// What is believed of one ledger, by all that was verified so far.
pub(super) struct Trusted {
    pub(super) ledger: LedgerId,
    network: NetworkId,
    cluster: ClusterId,
    /// Who orders it in the epoch that we have come to.
    pub(super) membership: Membership,
    /// Every node that may have signed a transaction, with its keys.
    pub(super) members: Vec<Member>,
}

impl Trusted {
    /// Before any step: a ledger's first replicas, and the network's nodes at that time.
    fn new(
        network: NetworkId,
        ledger: LedgerId,
        cluster: ClusterId,
        membership: Membership,
        members: Vec<Member>,
    ) -> Self {
        Trusted { ledger, network, cluster, membership, members }
    }

    /// The certificate that a note is, of this ledger and by its replicas.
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

/// Whether a proved entry says what its section says of the offset. The first event must be the sending.
fn event(
    evidence: &Evidence,
    leaf: Leaf,
    actor: Member,
    sent: Option<&Event>,
    offset: Offset,
) -> Result<Event, &'static str> {
    if (evidence.level == Level::Sent) == sent.is_some() {
        return Err("a receipt starts with one sender");
    }
    let offsets = match (sent, &leaf.transaction, leaf.outcome) {
        (Some(sent), Transaction::Marker(_), _) | (Some(sent), _, Outcome::Recorded) => sent.offsets.clone(),
        (None, Transaction::Send(send), Outcome::Appended { base_offset }) => batch_offsets(base_offset, send)?,
        _ => return Err("the entry was rejected, or is of another kind"),
    };
    // Whoever may report something of somebody else's batch has said nothing about this one.
    let by_sender = sent.is_none_or(|sent| sent.org == actor.org);
    let (org, fits) = match (evidence.level, &leaf.transaction) {
        (Level::Sent, Transaction::Send(_)) => (&actor.org, offsets.contains(&offset)),
        (Level::Retrieved, Transaction::Retrieve(retrieve)) => {
            (&retrieve.receiver, by_sender && (retrieve.first..=retrieve.last).contains(&offset))
        }
        (Level::Received, Transaction::Receive(receive)) => {
            (&actor.org, (receive.first..=receive.last).contains(&offset))
        }
        (Level::Committed, Transaction::Commit(commit)) => (&actor.org, commit.offset > offset),
        (Level::Refused, Transaction::Refuse(refuse)) => (&refuse.to, by_sender && offsets.contains(&refuse.offset)),
        // The contract lets only the topic's owner erase whole batches.
        (Level::Erased, Transaction::Erase(erase)) => {
            (&actor.org, (by_sender || !erase.records_only) && (erase.first..=erase.last).contains(&offset))
        }
        (Level::Rewritten, Transaction::Rewrite(rewrite)) => {
            (&actor.org, by_sender && rewrite.batches.iter().any(|batch| (batch.first..=batch.last).contains(&offset)))
        }
        (Level::Destroyed | Level::Kept, Transaction::Destroy(destroy)) => {
            let fits = destroy.kept.is_some() == (evidence.level == Level::Kept);
            (&actor.org, fits && (destroy.first..=destroy.last).contains(&offset))
        }
        (level, Transaction::Marker(_) | Transaction::Expired(_)) => {
            let sent = sent.ok_or("a receipt starts with one sender")?;
            let is_its_end = sent.txn().is_some_and(|txn| Level::of_txn(&leaf, &actor.org) == Some((txn, level)));
            (&sent.org, is_its_end)
        }
        _ => return Err("the entry is of another kind"),
    };
    if !fits {
        return Err("the entry is not about this offset, or not by whom it must be");
    }
    if *org != evidence.org {
        return Err("the entry is about another organisation");
    }
    let org = org.clone();
    Ok(Event { level: evidence.level, org, actor, time_ms: leaf.time_ms, height: leaf.height, offsets, leaf })
}

/// The offsets that a batch took.
fn batch_offsets(base_offset: Offset, send: &Send) -> Result<RangeInclusive<Offset>, &'static str> {
    let last = base_offset.checked_add(i64::from(send.record_count)).map(|next| next - 1);
    Ok(base_offset..=last.ok_or("the batch has more records than there are offsets")?)
}

fn evidence_error(label: &str, org: &OrgId, reason: &'static str) -> VerifyError {
    VerifyError::Evidence { section: format!("{label} {org}"), reason }
}
