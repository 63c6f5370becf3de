//! Puts what the connector has served on a ledger, in the form that the ledger's rules demand.

use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};
use waybill_consensus::node::Node;
use waybill_consensus::replica::{ReplicaHandle, SubmitError};
use waybill_ledger::partition::Reader;
use waybill_types::request::Request;
use waybill_types::transaction::Retrieve;
use waybill_types::{Offset, OrgId, Outcome, Rejection, Rules, Transaction};

/// How many markers and batches of other senders one `Retrieve` may span between two of our batches.
const GAP_ENTRIES_MAX: usize = 16;
/// A ledger rejects a request whose key it has not admitted yet, and a digest that arrives just after its rules have changed. Such
/// reports are repeated after these pauses.
const RETRY_PAUSES_S: [u64; 3] = [1, 10, 60];
/// How long a report's outcome is followed, retries included.
const FOLLOW_TIMEOUT: Duration = Duration::from_secs(120);

/// Bounds the reports whose outcome is followed. Further ones are submitted once.
static FOLLOWED: Semaphore = Semaphore::const_new(4096);

/// Whether the ledger wants requests instead of their digests.
pub fn records_requests(reader: &Reader) -> bool {
    reader.rules().is_some_and(Rules::evidence_is_checked)
}

/// Submits the reports of one ledger.
pub async fn report(node: &Node, replica: ReplicaHandle, mut served: Vec<Retrieve>) {
    if records_requests(&replica.reader) {
        served = join(served, |after, before| sent_none_between(&replica.reader, node.org(), after, before));
    }
    for retrieve in served {
        let (connector, replica) = (node.id(), replica.clone());
        let submit = move || {
            let (reader, mut retrieve) = (&replica.reader, retrieve.clone());
            if let Some(signed) = retrieve.signed_request(reader.network(), replica.ledger, connector) {
                if records_requests(reader) {
                    // A request may name only the first offset of its last batch.
                    retrieve.last = retrieve.last.min(signed.request.last);
                } else {
                    retrieve.request = Request::Digest(signed.digest());
                }
            }
            replica.submit(Transaction::Retrieve(retrieve))
        };
        let mut submitted = submit();
        while matches!(submitted, Err(SubmitError::Busy)) {
            sleep(super::evidence::BUSY_PAUSE).await;
            submitted = submit();
        }
        let Ok(permit) = FOLLOWED.try_acquire() else { continue };
        node.tasks().job(
            "retrieve",
            timeout(FOLLOW_TIMEOUT, async move {
                let _permit = permit;
                for pause_s in RETRY_PAUSES_S {
                    let Ok(executed) = submitted else { return };
                    if !executed
                        .await
                        .is_ok_and(|executed| executed.outcome == Outcome::Rejected(Rejection::NotRequested))
                    {
                        return;
                    }
                    sleep(Duration::from_secs(pause_s)).await;
                    submitted = submit();
                }
            }),
        );
    }
}

/// Merges reports that one request covers, since every replica verifies a signature for each. `may_span` is called with
/// the offsets strictly between two reports.
fn join(mut served: Vec<Retrieve>, may_span: impl Fn(Offset, Offset) -> bool) -> Vec<Retrieve> {
    served.sort_by(|left, right| (&left.receiver, left.first).cmp(&(&right.receiver, right.first)));
    served.dedup_by(|next, joined| {
        let last = joined.last.max(next.last);
        let joins = next.receiver == joined.receiver
            && matches!(&next.request, Request::Signed(asked) if asked.first <= joined.first && last <= asked.last)
            && (next.first <= joined.last + 1 || may_span(joined.last, next.first));
        if joins {
            (joined.last, joined.request) = (last, next.request.clone());
        }
        joins
    });
    served
}

/// A `Retrieve` says nothing about entries that are not its sender's batches.
fn sent_none_between(reader: &Reader, org: &OrgId, after: Offset, before: Offset) -> bool {
    let entries = reader.entries(after + 1, GAP_ENTRIES_MAX + 1).unwrap_or_default();
    let next_own = entries.iter().find(|entry| entry.sender == *org && !entry.is_marker());
    next_own.is_some_and(|entry| entry.base_offset == before)
}

#[cfg(test)]
mod tests {
    use super::*;
    use waybill_types::request::CompactRequest;
    use waybill_types::{NodeId, Signature};

    fn served(receiver: &str, asked_from: Offset, first: Offset, last: Offset) -> Retrieve {
        let signature = Signature([0; 64]);
        let asked =
            CompactRequest { signer: NodeId(2), first: asked_from, last, time_ms: 0, nonce: [0; 16], signature };
        Retrieve { receiver: OrgId::new(receiver).unwrap(), first, last, request: Request::Signed(Box::new(asked)) }
    }

    #[test]
    fn a_run_of_pulls_costs_one_signature_per_receiver() {
        let pulls = (0..100).flat_map(|offset| ["b", "a"].map(|receiver| served(receiver, 0, offset, offset)));
        assert_eq!(join(pulls.collect(), |_, _| false), [served("a", 0, 0, 99), served("b", 0, 0, 99)]);
    }

    #[test]
    fn reports_are_not_joined_beyond_what_was_asked_for_and_served() {
        let reports = vec![served("a", 0, 0, 1), served("a", 2, 2, 3), served("a", 2, 5, 6)];
        assert_eq!(join(reports.clone(), |_, _| false), reports);
        assert_eq!(
            join(reports, |after, before| (after, before) == (3, 5)),
            [served("a", 0, 0, 1), served("a", 2, 2, 6)]
        );
    }
}
