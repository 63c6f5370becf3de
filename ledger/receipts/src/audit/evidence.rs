//! This report lists the replicas that the global ledger proves to have signed conflicting votes.

use super::AuditError;
use serde::Serialize;
use std::io::{self, Write};
use waybill_ledger::global::{GlobalLedger, RecordedEquivocation};
use waybill_ledger::state_machine::SystemState;
use waybill_types::calendar::utc;
use waybill_types::columns::{Column, Columns};
use waybill_types::{Digest, Height, LedgerId, NodeId, Signature, hex};

/// Selects the ledgers to report on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EvidenceQuery {
    /// The topic's name, or `__system`. `None` selects every ledger.
    pub topic: Option<String>,
    /// One partition of the topic, or `None` for all partitions.
    pub partition: Option<u32>,
}

/// A proven equivocation, with everything needed to verify it elsewhere.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Equivocation {
    /// The topic's name; `__system` for the system ledger.
    pub topic: String,
    /// The topic's full name, such as `acme.orders`. The system ledger has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub full_name: Option<String>,
    /// The partition's index.
    pub partition: u32,
    /// The block that recorded it.
    pub height: Height,
    /// When the proof was recorded, in milliseconds since 1970.
    pub recorded_ms: u64,
    /// The time `recorded_ms` in ISO 8601, UTC.
    pub recorded: String,
    /// The node that submitted the proof.
    pub reporter: Party,
    /// The node that signed both votes.
    pub accused: Party,
    /// The epoch in which it voted.
    pub epoch: u32,
    /// The accused node's index in that epoch's membership.
    pub replica: u8,
    /// The kind of both votes.
    pub kind: String,
    /// The PBFT view for which both votes were cast.
    pub view: u64,
    /// The sequence; 0 for votes about a view.
    pub sequence: u64,
    /// Both votes, in the order of their digests.
    pub votes: [Vote; 2],
    /// The cluster id that the signatures cover, in hexadecimal. The network id is that of the genesis.
    pub cluster: String,
}

/// A node. Fields that this node does not know are `None`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Party {
    /// The node's organisation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub org: Option<String>,
    /// The node's number.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<u32>,
    /// The node's public signing key, in hexadecimal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
}

/// A signed vote, in hexadecimal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Vote {
    /// The digest that was voted for.
    pub digest: String,
    /// The accused node's signature on the vote.
    pub signature: String,
}

/// Answers a query in the order of ledgers and blocks, reading as the iterator advances.
pub fn evidence<'a>(
    global: &'a GlobalLedger,
    query: &EvidenceQuery,
) -> Result<impl Iterator<Item = Result<Equivocation, AuditError>> + 'a, AuditError> {
    let ledgers = match &query.topic {
        None => vec![None],
        Some(topic) if *topic == LedgerId::SYSTEM.to_string() => match query.partition {
            None | Some(0) => vec![Some(LedgerId::SYSTEM)],
            Some(asked) => return Err(AuditError::UnknownPartition { topic: topic.clone(), partitions: 1, asked }),
        },
        Some(topic) => super::ledgers(global, topic, query.partition)?.into_iter().map(Some).collect(),
    };
    let system = global.system();
    let recorded = ledgers.into_iter().flat_map(|ledger| global.equivocations(ledger));
    Ok(recorded.map(move |recorded| Ok(told(global, &system, &recorded?))))
}

const COLUMNS: Columns<4> = Columns([
    Column::left("TOPIC-PARTITION", 24).close(),
    Column::right("BLOCK", 17),
    Column::left("TIME (UTC)", 24),
    Column::rest("STORY"),
]);

/// Writes a table with two lines per equivocation: what was signed, and who reported it. Returns the number of
/// equivocations.
pub fn write_evidence_table(
    rows: impl Iterator<Item = Result<Equivocation, AuditError>>,
    out: &mut dyn Write,
) -> Result<u64, io::Error> {
    let mut count = 0;
    for row in rows {
        let row = row.map_err(io::Error::other)?;
        if count == 0 {
            writeln!(out, "{}", COLUMNS.heading())?;
        }
        count += 1;
        let place = format!("{}-{}", row.topic, row.partition);
        let Equivocation { recorded, height, accused, replica, epoch, kind, view, sequence, .. } = &row;
        write!(out, "{} signed conflicting messages: ", COLUMNS.row([&place, height, recorded, accused]))?;
        writeln!(out, "{kind}, view {view}, sequence {sequence}, as replica {replica} of epoch {epoch}")?;
        let [first, second] = row.votes.each_ref().map(|vote| vote.digest.get(..16).unwrap_or(&vote.digest));
        let story = format!("{first} and {second}, reported by {}", row.reporter);
        writeln!(out, "{}", COLUMNS.row([&"", &"", &"", &story]))?;
    }
    if count == 0 {
        // Scripts take this exact line for the all-clear.
        writeln!(out, "no replica is proved to have signed two contents for one place")?;
    }
    Ok(count)
}

impl std::fmt::Display for Party {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match (&self.org, self.node) {
            (Some(org), Some(node)) => write!(f, "{org} (node {node})"),
            (None, Some(node)) => write!(f, "node {node}"),
            _ => write!(f, "a former member"),
        }
    }
}

fn told(global: &GlobalLedger, system: &SystemState, recorded: &RecordedEquivocation) -> Equivocation {
    let RecordedEquivocation { ledger, height, time_ms, reporter, accused, proof, .. } = recorded;
    let topic = match global.topic_by_id(ledger.topic) {
        Some(known) => known.topic.name.clone(),
        None if *ledger == LedgerId::SYSTEM => ledger.to_string(),
        None => ledger.topic.to_string(),
    };
    let accused = accused.as_ref().map_or_else(Party::default, |member| Party {
        org: Some(member.org.to_string()),
        node: Some(member.node.0),
        key: Some(hex::encode(&member.key.0)),
    });
    Equivocation {
        topic,
        full_name: global.topic_by_id(ledger.topic).map(|known| known.topic.full_name().to_string()),
        partition: ledger.partition,
        height: *height,
        recorded_ms: *time_ms,
        recorded: utc(*time_ms),
        reporter: reported_by(global, system, *ledger, *reporter),
        accused,
        epoch: proof.epoch,
        replica: proof.replica,
        kind: proof.kind.to_string(),
        view: proof.view,
        sequence: proof.sequence,
        votes: [vote(&proof.first), vote(&proof.second)],
        cluster: global.head(*ledger).map(|tip| tip.cluster.0.to_string()).unwrap_or_default(),
    }
}

/// Looks up a node in the system ledger, or among the replicas that joined this ledger later.
fn reported_by(global: &GlobalLedger, system: &SystemState, ledger: LedgerId, node: NodeId) -> Party {
    let later = || Some(global.terms_of(ledger)?.later_member(node)?.org.to_string());
    let org = system.org_of(node).map(ToString::to_string).or_else(later);
    Party { org, node: Some(node.0), key: None }
}

fn vote((digest, signature): &(Digest, Signature)) -> Vote {
    Vote { digest: digest.to_string(), signature: hex::encode(&signature.0) }
}
