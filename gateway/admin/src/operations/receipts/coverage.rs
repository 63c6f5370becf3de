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

/// The batches among some offsets that were acknowledged before an export began.
pub(super) struct Acknowledged<'a> {
    node: &'a Node,
    offsets: &'a RangeInclusive<Offset>,
    /// The offset after the last acknowledged batch of each partition.
    ends: Vec<(LedgerId, Offset)>,
}

impl<'a> Acknowledged<'a> {
    /// Notes where these partitions end now.
    pub(super) fn now(
        node: &'a Node,
        ledgers: impl IntoIterator<Item = LedgerId>,
        offsets: &'a RangeInclusive<Offset>,
    ) -> Self {
        let acknowledged = |ledger| node.replica(ledger).map_or(0, |replica| replica.reader.log_end_offset());
        let end = |ledger| acknowledged(ledger).max(node.global().certified_end(ledger));
        Acknowledged { node, offsets, ends: ledgers.into_iter().map(|ledger| (ledger, end(ledger))).collect() }
    }

    /// Waits until the global ledger has all of the batches, but no longer than [`CERTIFIED_WITHIN`].
    pub(super) async fn await_certificates(&self) {
        let deadline = Instant::now() + CERTIFIED_WITHIN;
        while self.is_any_uncertified() && Instant::now() < deadline {
            sleep(PAUSE).await;
        }
    }

    fn is_any_uncertified(&self) -> bool {
        self.ends.iter().any(|&(ledger, end)| self.is_uncertified(ledger, end))
    }

    fn is_uncertified(&self, ledger: LedgerId, end: Offset) -> bool {
        self.node.global().certified_end(ledger).max(*self.offsets.start())
            < end.min(self.offsets.end().saturating_add(1))
    }
}

/// Waits until the acknowledged batches among these offsets can be exported, and warns of the offsets that cannot.
pub(super) async fn await_offsets(
    node: &Node,
    topic: &Topic,
    partition: Option<u32>,
    offsets: &RangeInclusive<Offset>,
) -> MissingEvidence {
    let asked = topic.ledgers().filter(|ledger| partition.is_none_or(|only| only == ledger.partition));
    let acknowledged = Acknowledged::now(node, asked, offsets);

    // A private topic never reaches the global ledger, and the export says so.
    if !topic.is_at_home() && acknowledged.is_any_uncertified() {
        acknowledged.await_certificates().await;
        // The new blocks need their countersignatures too. The caller has been warned of whatever stays missing.
        let _ = MissingEvidence::await_topic(node, topic.id, Awaited::Countersignature).await;
    }

    let mut warnings = Vec::new();
    for &(ledger, end) in &acknowledged.ends {
        let index = ledger.partition;
        let cut = node.global().cut_at(ledger).next_offset;
        if *offsets.start() < cut {
            warnings
                .push(format!("the ledger of partition {index} is cut, so the receipt may lack offsets before {cut}"));
        }
        if acknowledged.is_uncertified(ledger, end) {
            let first = node.global().certified_end(ledger);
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
