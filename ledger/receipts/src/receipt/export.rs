//! This module builds a format 1 receipt for one offset from a node's ledgers.
//!
//! It also defines the errors of all exports.

use super::carried::Carried;
use super::verify::{VerifyError, verify_with};
use super::{Evidence, Note, Obstacle, Receipt, Step, received};
use std::collections::BTreeSet;
use waybill_ledger::evidence::{
    Deliveries, Inclusion, LedgerSource, Level, Proof, SignedLeaf, SourceError, SystemSource, signed_batches,
};
use waybill_ledger::genesis::Genesis;
use waybill_ledger::global::KnownTopic;
use waybill_ledger::state_machine::Topic;
use waybill_ledger::witness::Countersigned;
use waybill_types::plural::count;
use waybill_types::{Certificate, Codec, Leaf, LedgerEntry, LedgerId, Member, Membership, Offset, Outcome};

/// Why no receipt can be made.
#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    /// No topic of this name was ever created, as far as this node knows.
    #[error("unknown topic {0}")]
    UnknownTopic(String),
    /// Only its owner knows the topic, so nothing proves it to anybody else.
    #[error("topic {0} has never been shared or offered. Once it is, it has receipts, also for its earlier batches")]
    AtHome(String),
    /// The topic has no such partition, or the given ledger belongs to another one.
    #[error("topic {topic} has no partition {partition} here")]
    UnknownPartition {
        /// The topic's name, as the caller gave it.
        topic: String,
        /// The partition asked for.
        partition: u32,
    },
    /// Nothing was sent at this offset.
    #[error("offset {0} is not on the ledger, or is a transaction's marker")]
    UnknownOffset(Offset),
    /// None of the offsets that were asked for has evidence here.
    #[error("no batch of topic {0} is certified at these offsets")]
    Empty(String),
    /// The ledger is cut here, and this offset's evidence was not kept.
    #[error(
        "offset {0} lies before the cut of this node's ledger (ledger.retention or evidence.retention): ask a node of its sender or of a receiver that keeps more, or look in a receipt archive"
    )]
    CutOff(Offset),
    /// The batch is not certified yet. Retry in a moment.
    #[error("offset {0} is not certified yet")]
    NotCertified(Offset),
    /// The content would show records that were not asked for.
    #[error(
        "offsets {first} to {last} of partition {partition} are one batch, which can only be proved whole, because {obstacle}: add --whole-batches to include the {} that you did not ask for{}",
        count(*others, "record"),
        obstacle.other_remedies()
    )]
    PartOfBatch {
        /// The partition that contains the batch.
        partition: u32,
        /// The batch's first offset.
        first: Offset,
        /// The batch's last offset.
        last: Offset,
        /// How many of its records were not asked for.
        others: u64,
        /// Why the others cannot be left out.
        obstacle: Obstacle,
    },
    /// There is evidence, but no record that can be shown.
    #[error(
        "there is no content to show: it is erased, deleted, quarantined or rejected, or is a chunk of a file (see `waybill file receipt`). If other records of its batch have just been erased, try again in a moment. `waybill receipt export` without --with-content still gives the evidence"
    )]
    NoContent,
    /// This node lacks a part of the proof: it no longer has it, or does not have it yet.
    #[error("this node's copy of ledger {ledger} lacks {what}")]
    Missing {
        /// The ledger of which a part is missing.
        ledger: LedgerId,
        /// What is missing.
        what: &'static str,
    },
    /// The node's storage failed.
    #[error("the ledger cannot be read: {0}")]
    Source(#[from] SourceError),
    /// The node's data does not produce a valid receipt, so its storage is damaged.
    #[error("the exported receipt does not verify: {0}")]
    DoesNotVerify(#[from] VerifyError),
}

/// Builds and verifies a format 1 receipt for one offset.
pub fn export(
    genesis: &Genesis,
    system: &dyn SystemSource,
    partition: &dyn Deliveries,
    topic: &str,
    offset: Offset,
) -> Result<Receipt, ExportError> {
    let unknown = || ExportError::UnknownTopic(topic.to_owned());
    let index = system.topic_created(topic)?.ok_or_else(unknown)?;
    let (created, leaf, certificate) = prove_created(system, index, topic)?;
    let founders = genesis.founders();
    let mut nodes = founders.nodes.clone();
    let mut carried = Carried::new(system.keyring(), system.rules());
    let (system_steps, system_membership) =
        steps(system, genesis.system_membership(), &certificate, &mut nodes, &mut carried)?;
    carried.add_leaf(&leaf);
    let creator = leaf.origin.as_ref().map(|(header, _)| header.origin);
    let creator =
        carried.keyring().keys().chain(&nodes).find(|member| Some(member.node) == creator).ok_or_else(unknown)?;
    let created_topic = Topic::from_leaf(&creator.org, &leaf).ok_or_else(unknown)?;
    let ledger = partition.ledger();
    let membership = created_topic
        .first_membership(ledger.partition, &founders)
        .filter(|_| ledger.topic == created_topic.id)
        .ok_or_else(|| ExportError::UnknownPartition { topic: topic.to_owned(), partition: ledger.partition })?;
    let Delivered { evidence, inclusions, sent_ms, under } = prove_deliveries(partition, offset, &mut carried)?;
    let Countersigned { certificate: partition_certificate, countersignatures } = under;
    let (partition_steps, membership) = steps(partition, membership, &partition_certificate, &mut nodes, &mut carried)?;
    carried.add(countersignatures.iter().map(|each| &each.org));
    let receipt = Receipt {
        network_name: genesis.name.clone(),
        network: genesis.network_id(),
        topic: created_topic.name.clone(),
        topic_id: created_topic.id,
        partition: ledger.partition,
        offset,
        owner: created_topic.owner.clone(),
        changes: carried.changes(),
        cards: carried.cards(system, sent_ms),
        system_steps,
        created,
        system_note: note(&certificate, &system_membership, system)?,
        partition_steps,
        evidence,
        inclusions,
        partition_note: note(&partition_certificate, &membership, partition)?,
        countersignatures,
    };
    verify_with(&receipt.to_text(), genesis, carried.expected())?;
    Ok(receipt)
}

fn prove_created(
    system: &dyn SystemSource,
    index: u64,
    topic: &str,
) -> Result<(Proof, Leaf, Certificate), ExportError> {
    if index == KnownTopic::AT_HOME {
        return Err(ExportError::AtHome(topic.to_owned()));
    }
    let certificate = system.certificate_covering(index)?;
    // Nodes only learn of topics from certified blocks, so the certificate will be stored in a moment.
    let certificate = certificate.ok_or_else(|| ExportError::UnknownTopic(topic.to_owned()))?;
    let (proof, leaf) = prove(system, index, certificate.checkpoint.tree_size)?;
    Ok((proof, leaf, certificate))
}

/// The evidence about one offset that a certificate covers.
struct Delivered {
    evidence: Vec<Evidence>,
    inclusions: Vec<Inclusion>,
    /// When its batch was sent, in milliseconds since 1970.
    sent_ms: u64,
    under: Countersigned,
}

fn prove_deliveries(
    partition: &dyn Deliveries,
    offset: Offset,
    carried: &mut Carried,
) -> Result<Delivered, ExportError> {
    let mut deliveries = partition.deliveries(offset)?;
    deliveries.sort();
    let unknown =
        if (0..partition.cut_before()).contains(&offset) { ExportError::CutOff } else { ExportError::UnknownOffset };
    let sent = deliveries.iter().find(|(level, ..)| *level == Level::Sent).ok_or(unknown(offset))?;
    let sent = sent.2;
    let mut newest_first: Vec<u64> = deliveries.iter().map(|(.., index)| *index).collect();
    newest_first.sort_unstable_by(|left, right| right.cmp(left));
    let mut certificate = None;
    for index in newest_first.into_iter().filter(|index| *index >= sent) {
        certificate = partition.best_covering(index)?;
        if certificate.is_some() {
            break;
        }
    }
    let certificate = certificate.ok_or(ExportError::NotCertified(offset))?;
    let tree_size = certificate.certificate.checkpoint.tree_size;
    let mut delivered = Delivered { evidence: Vec::new(), inclusions: Vec::new(), sent_ms: 0, under: certificate };
    let mut batch = BTreeSet::new();
    for (level, org, index) in deliveries.into_iter().filter(|(.., index)| *index < tree_size) {
        let (proof, leaf) = prove(partition, index, tree_size)?;
        if let (Level::Sent, Outcome::Appended { base_offset }) = (level, leaf.outcome) {
            batch.insert(base_offset);
            delivered.sent_ms = leaf.time_ms;
        }
        if signed_batches(&leaf.entry).is_some() {
            let Some(inclusion) = received::prove(partition, index, &leaf.entry, &batch)? else { continue };
            delivered.inclusions.push(inclusion);
        }
        carried.add_leaf(&leaf);
        delivered.evidence.push(Evidence { level, org, proof });
    }
    delivered.inclusions.sort_by_key(|inclusion| inclusion.leaf_index);
    Ok(delivered)
}

/// The steps from a ledger's first replicas to those that signed the certificate, and those replicas. Nodes that joined
/// along the way are added to `nodes`.
fn steps<S: LedgerSource + ?Sized>(
    source: &S,
    first: Membership,
    certificate: &Certificate,
    nodes: &mut Vec<Member>,
    carried: &mut Carried,
) -> Result<(Vec<Step>, Membership), ExportError> {
    let missing = |what| move || ExportError::Missing { ledger: source.ledger(), what };
    carried.add_replicas(&first);
    let mut steps = Vec::new();
    let mut membership = first;
    while membership.epoch < certificate.checkpoint.epoch {
        let epoch = membership.epoch + 1;
        let index = source.leaf_of_epoch(epoch)?.ok_or_else(missing("a change of replicas"))?;
        let last = source.certificate_covering(index)?.ok_or_else(missing("the certificate of an epoch's end"))?;
        let (proof, leaf) = prove(source, index, last.checkpoint.tree_size)?;
        let next = match leaf.entry {
            LedgerEntry::Reconfigure(next) => next,
            LedgerEntry::TakeOver(takeover) => {
                // After a takeover, the successor signed the certificate, and not the previous replicas.
                membership = takeover.membership();
                membership.clone().into()
            }
            _ => return Err(missing("a change of replicas")()),
        };
        steps.push(Step { epoch, proof, note: note(&last, &membership, source)? });
        nodes.extend(next.origins.into_iter().chain(next.membership.members.iter().cloned()));
        carried.add_replicas(&next.membership);
        membership = next.membership;
    }
    Ok((steps, membership))
}

/// A leaf with its two paths and its actor's signature.
fn prove<S: LedgerSource + ?Sized>(source: &S, index: u64, tree_size: u64) -> Result<(Proof, Leaf), ExportError> {
    let missing = |what| move || ExportError::Missing { ledger: source.ledger(), what };
    let SignedLeaf { leaf, signed } = source.signed_leaf(index)?.ok_or_else(missing("an entry"))?;
    let (signature, branch) = signed.ok_or_else(missing("an actor"))?;
    let path = source.inclusion(index, tree_size)?.ok_or_else(missing("a part of the Merkle tree"))?;
    Ok((Proof { leaf: leaf.to_bytes(), signature, branch, index, path }, leaf))
}

fn note<S: LedgerSource + ?Sized>(
    certificate: &Certificate,
    membership: &Membership,
    source: &S,
) -> Result<Note, ExportError> {
    let what = "a certificate by its replicas";
    Note::new(certificate, membership).map_err(|_| ExportError::Missing { ledger: source.ledger(), what })
}
