//! This module serves the routes behind `waybill payload erase`.
//!
//! `/v1/erasures` erases records, and `/v1/erasures/TOPIC?format=json` lists a topic's erasures for `--status`.

use crate::dispatch::query::only_format;
use crate::dispatch::{AdminCommand, Applying, Authorised, Call, Encoded, Format, Request, with_fields};
use crate::operations::lookups::{UnknownPartition, find_partition};
use crate::reply::{Refused, Reply, check_not_withheld, json, text};
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::fmt::Write;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use waybill_broker::access::Session;
use waybill_broker::audit::Change;
use waybill_broker::broker::Broker;
use waybill_ledger::evidence::SourceError;
use waybill_ledger::organisation::AclOperation;
use waybill_ledger::partition::ReadError;
use waybill_ledger::state_machine::Erasure;
use waybill_node::deletion::erase::{self, EraseError};
use waybill_node::deletion::erase_own;
use waybill_node::ledgers::Ledgers;
use waybill_node::lookup::LookupError;
use waybill_protocol::error::Failure;
use waybill_protocol::text::plain;
use waybill_receipts::audit::{Answer, Copies, answers};
use waybill_types::LedgerEntry;
use waybill_types::calendar::utc;
use waybill_types::columns::{Column, Columns};

const TIMEOUT: Duration = Duration::from_secs(20);

/// Lists a topic's erasures, and what has become of each organisation's copies.
#[derive(Clone, Debug)]
pub struct ListErasures {
    /// The topic, by a name that the organisation's clients use.
    pub topic: String,
    /// Whether the node answers with a table or with JSON.
    pub format: Format,
}

impl Request for ListErasures {
    fn encode(&self) -> Encoded {
        Encoded::of::<Self>().parameters([&self.topic]).query("format", self.format)
    }
}

/// An operator's request to erase records.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Erasing {
    /// The topic, by the name that our clients use.
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
    /// The first offset.
    pub first: i64,
    /// The last offset.
    pub last: i64,
    /// The reason. Partners can read it.
    pub reason: String,
}

/// Why records were not erased.
#[derive(Debug, thiserror::Error)]
pub enum ErasingError {
    /// The operator has named a partition that this node does not serve.
    #[error(transparent)]
    UnknownPartition(#[from] UnknownPartition),
    /// This node has the partition, but the erasure has failed.
    #[error(transparent)]
    NotErased(#[from] EraseError),
}

/// Why a topic's erasures cannot be listed.
#[derive(Debug, thiserror::Error)]
enum ListError {
    #[error(transparent)]
    UnknownTopic(#[from] LookupError),
    #[error("the global ledger cannot be read: {0}")]
    GlobalUnreadable(#[from] SourceError),
    #[error("the ledger cannot be read: {0}")]
    PartitionUnreadable(#[from] ReadError),
}

impl From<ListError> for Refused {
    fn from(error: ListError) -> Self {
        match error {
            ListError::UnknownTopic(_) => Refused::not_found(error),
            ListError::GlobalUnreadable(_) | ListError::PartitionUnreadable(_) => Refused::internal(error),
        }
    }
}

#[derive(Serialize)]
struct Erased {
    partition: u32,
    first: i64,
    last: i64,
    ordered: String,
    reason: String,
    /// What has become of each organisation's copies.
    copies: Vec<Answer>,
    /// Whether the erasure concerns only this organisation's copies, and is on no partition's ledger.
    own_copies_only: bool,
}

impl AdminCommand for Erasing {
    type Done = String;
    type Error = ErasingError;

    fn authorise(&self, _: &Broker, session: &Session) -> Result<(), Failure> {
        session.known_topic(&self.topic, AclOperation::Delete)
    }

    fn change(&self, _: &Broker) -> Option<Change> {
        Some(with_fields(Change::new("topic", "erase", &self.topic), self, &["partition", "first", "last", "reason"]))
    }

    fn apply(self, Authorised { broker, session, .. }: Authorised) -> Applying<Self::Error> {
        Box::pin(apply(broker, session, self))
    }
}

/// Submits an erasure, and describes the result. If the partition's ledger can no longer carry it after a removal, only
/// our own copies are erased.
async fn apply(broker: Arc<Broker>, session: Session, wanted: Erasing) -> Result<String, ErasingError> {
    let Erasing { topic, partition, first, last, reason } = &wanted;
    if let Ok(meant) = session.look_up(topic)
        && let Some(ledger) =
            meant.topic().ledgers().find(|ledger| i64::from(ledger.partition) == i64::from(*partition))
        && erase_own::is_the_only_way(&broker.ledgers, meant.topic(), ledger, &(*first..=*last)).await?
    {
        let (first, last) = erase_own::erase(&broker.ledgers, ledger, *first..=*last, reason).await?.into_inner();
        return Ok(format!(
            "offsets {first} to {last} are erased at {org} alone: its nodes no longer serve them, and destroy their copies. After a \
             removal no ledger carries this, so ask the other organisations to erase theirs",
            org = broker.ledgers.org
        ));
    }
    let partition = find_partition(&broker.ledgers, &session, topic, *partition)?;
    let erased =
        erase::erase(&partition, &broker.ledgers.org, *first..=*last, reason, Instant::now() + TIMEOUT).await?;
    let more = if partition.replica.reader.has_files() {
        ". Each file that has a piece there is erased whole".to_owned()
    } else if erased != (*first..=*last) {
        format!(". That is more than the offsets {first} to {last}, because these batches can only be erased whole")
    } else {
        String::new()
    };
    let (first, last) = erased.into_inner();
    Ok(format!("offsets {first} to {last} are erased: nodes no longer serve them, and remove their copies{more}"))
}

/// Lists a topic's erasures.
pub(super) async fn tell(call: Call) -> Reply {
    let ledgers = call.ledgers();
    let topic = call.topic()?.unwrap_or_default();
    let is_json = only_format(call.query()).map_err(Refused::bad_request)?;
    check_not_withheld(ledgers, &topic, None)?;
    let erased = erased(ledgers, &topic)?;
    if is_json { json(&erased) } else { text(as_text(&erased)) }
}

fn erased(ledgers: &Ledgers, topic: &str) -> Result<Vec<Erased>, ListError> {
    let known = ledgers.consensus.global().topic(topic).ok_or_else(|| LookupError::Unknown(topic.to_owned()))?;
    let mut all = Vec::new();
    for ledger in known.topic.ledgers() {
        let global = ledgers.consensus.global();
        let reader = ledgers.consensus.replica(ledger).map(|replica| replica.reader.clone());

        // Merge two sources. Our replica may have newer erasures than the global ledger, but it forgets erasures before
        // the log start offset.
        let mut found = HashMap::new();
        for (erasure, leaf) in global.erasures_with_leaves(ledger, 0..=i64::MAX)? {
            if let LedgerEntry::Erase(erase) = leaf.entry {
                found.insert(erasure, (leaf.time_ms, erase.reason));
            }
        }
        for (reader, erasures) in reader.iter().map(|reader| (reader, reader.erasures())) {
            // An erasure of batches that were deleted already stays in the replica's list after its block is cut off.
            let cut_height = global.cut_at(ledger).height.max(reader.skipped_height());
            let is_new = |erasure: &&Erasure| erasure.height > cut_height && !found.contains_key(*erasure);
            for erasure in Vec::from_iter(erasures.iter().filter(is_new)) {
                found.insert(erasure.clone(), reader.reason_of(erasure)?);
            }
        }
        for (Erasure { sender, first, last, .. }, (time_ms, reason)) in found {
            if let Some((sender, reader)) = sender.zip(reader.as_ref())
                && !reader.are_sent_by(&sender, first.max(global.cut_at(ledger).next_offset)..=last)?
            {
                continue;
            }
            let copies = answers(global, ledger, first..=last, time_ms)?;
            all.push(Erased {
                partition: ledger.partition,
                first,
                last,
                ordered: utc(time_ms),
                reason,
                copies,
                own_copies_only: false,
            });
        }
        for own in global.own_erasures().of(ledger) {
            all.extend(own.ranges.iter().map(|&(first, last)| Erased {
                partition: ledger.partition,
                first,
                last,
                ordered: utc(own.time_ms),
                reason: own.reason.clone(),
                copies: Vec::new(),
                own_copies_only: true,
            }));
        }
    }
    all.sort_by_key(|erased| (erased.partition, erased.first, erased.last));
    Ok(all)
}

fn as_text(erased: &[Erased]) -> String {
    if erased.is_empty() {
        return "nothing is erased\n".into();
    }
    let columns = Columns([
        Column::left("PARTITION", 9).close(),
        Column::left("OFFSETS", 24).close(),
        Column::left("ON (UTC)", 24),
        Column::rest("REASON"),
    ]);
    let mut out = columns.heading() + "\n";
    for Erased { partition, first, last, ordered, reason, copies, own_copies_only } in erased {
        let _ = writeln!(out, "{}", columns.row([partition, &format!("{first}-{last}"), ordered, &plain(reason)]));
        if *own_copies_only {
            // This remark is indented by one space under the reason.
            let remark = " only our own copies: after a removal, no partner hears of it";
            let _ = writeln!(out, "{}", columns.row([&"", &"", &"", &remark]));
        }
        for Answer { organisation, copies, since, reason } in copies {
            let outcome = match copies {
                Copies::Destroyed => "has destroyed its copies".to_owned(),
                Copies::Kept => format!("keeps its copies: {}", plain(reason.as_deref().unwrap_or_default())),
                Copies::Silent => "has not reported on its copies since then".to_owned(),
            };
            let _ = writeln!(out, "{}", columns.row([&"", &"", since, &format!("{organisation} {outcome}")]));
        }
    }
    out
}
