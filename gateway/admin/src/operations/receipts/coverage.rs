//! This module says where a receipt will cover less than the offsets that were asked for.
//!
//! An export takes what the global ledger has. That lacks the newest batches until their blocks are certified, and the
//! oldest once the ledger is cut.

use crate::missing_evidence::MissingEvidence;
use std::ops::RangeInclusive;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use waybill_consensus::node::{Awaited, Node};
use waybill_ledger::state_machine::Topic;
use waybill_types::{LedgerId, Offset};

/// How long an export waits for the certificate of batches that were acknowledged before it began.
const CERTIFIED_WITHIN: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(50);
/// The most warnings about one export. A topic can have a thousand partitions.
const WARNINGS_MAX: usize = 5;

/// Waits until the acknowledged batches among these offsets can be exported, and warns of the offsets that cannot.
pub(super) async fn await_offsets(
    node: &Node,
    topic: &Topic,
    partition: Option<u32>,
    offsets: &RangeInclusive<Offset>,
) -> MissingEvidence {
    let global = node.global();
    let certified = |ledger| global.head(ledger).map_or(0, |tip| tip.next_offset);
    let asked = topic.ledgers().filter(|ledger| partition.is_none_or(|only| only == ledger.partition));
    let acknowledged = |ledger| node.replica(ledger).map(|replica| replica.reader.log_end_offset());
    let ends = Vec::from_iter(asked.map(|ledger| (ledger, acknowledged(ledger).unwrap_or(0).max(certified(ledger)))));
    let awaited_end = |end: Offset| end.min(offsets.end().saturating_add(1));
    let is_behind = |&(ledger, end): &(LedgerId, Offset)| certified(ledger).max(*offsets.start()) < awaited_end(end);

    // A private topic never reaches the global ledger, and the export says so.
    if !topic.is_at_home() && ends.iter().any(is_behind) {
        let deadline = Instant::now() + CERTIFIED_WITHIN;
        while ends.iter().any(is_behind) && Instant::now() < deadline {
            sleep(PAUSE).await;
        }
        // The new blocks need their countersignatures too. The caller has been warned of whatever stays missing.
        let _ = MissingEvidence::await_topic(node, topic.id, Awaited::Countersignature).await;
    }

    let mut warnings = Vec::new();
    for place @ (ledger, end) in ends {
        let index = ledger.partition;
        let cut = global.cut_at(ledger).next_offset;
        if *offsets.start() < cut {
            warnings
                .push(format!("the ledger of partition {index} is cut, so the receipt may lack offsets before {cut}"));
        }
        if is_behind(&place) {
            let first = certified(ledger);
            warnings.push(format!(
                "the receipt lacks partition {index} from offset {first} on, which is not certified yet"
            ));
        } else if (end..Offset::MAX).contains(offsets.end()) {
            warnings.push(format!("partition {index} ends before offset {end}, and so does the receipt"));
        }
    }
    if warnings.len() > WARNINGS_MAX {
        let more = warnings.split_off(WARNINGS_MAX - 1).len();
        warnings.push(format!("the receipt falls short of what was asked in {more} more places"));
    }
    MissingEvidence(warnings)
}
