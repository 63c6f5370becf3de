//! Records on a ledger which batches the connector has served, in the form that the ledger's rules demand.

use crate::ledgers::submit_when_ready;
use std::time::Duration;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{sleep, timeout};
use waybill_consensus::node::Node;
use waybill_consensus::replica::{Executed, ReplicaHandle};
use waybill_ledger::partition::Reader;
use waybill_storage::hint::Hint;
use waybill_types::entry::Retrieve;
use waybill_types::request::Request;
use waybill_types::{LedgerEntry, Offset, OrgId, Outcome, PublicKey, Rejection, Rules};

/// How many markers and batches of other senders one `Retrieve` may span between two of our batches.
const GAP_ENTRIES_MAX: usize = 16;
/// How many times a report is submitted at most. A ledger rejects one that arrives just after its rules have changed.
const ATTEMPTS: usize = 3;
/// The pause before a retry, and between checks for a signer's key.
const PAUSE: Duration = Duration::from_secs(1);
/// How long a report's outcome is followed, retries included.
const FOLLOW_TIMEOUT: Duration = Duration::from_secs(120);

/// Bounds the reports whose outcome is followed. Further ones are submitted once.
static FOLLOWED: Semaphore = Semaphore::const_new(4096);

/// Whether the ledger wants requests instead of their digests.
pub fn records_requests(reader: &Reader) -> bool {
    reader.rules().is_some_and(Rules::evidence_is_checked)
}

/// Submits the reports of one ledger. Each waits until the ledger can verify its request, since a rejection raises an
/// alert against this node.
pub async fn report(node: &Node, replica: ReplicaHandle, mut served: Vec<Retrieve>) {
    if records_requests(&replica.reader) {
        served = join(served, |after, before| sent_none_between(&replica.reader, node.org(), after, before));
    }
    for retrieve in served {
        let report = Report { node: node.clone(), replica: replica.clone(), retrieve };
        let permit = FOLLOWED.try_acquire().ok();
        let mut submitted = None;
        match report.signer() {
            Signer::Gone => continue,
            Signer::Awaited if permit.is_some() => {}
            Signer::Awaited | Signer::Known => submitted = report.submit().await,
        }
        let Some(permit) = permit else { continue };
        node.tasks().job(
            "retrieve",
            timeout(FOLLOW_TIMEOUT, async move {
                let _permit = permit;
                report.follow(submitted).await
            }),
        );
    }
}

/// A `Retrieve` on its way to a ledger.
struct Report {
    node: Node,
    replica: ReplicaHandle,
    retrieve: Retrieve,
}

/// Whether a ledger has the key of the node that signed a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Signer {
    Known,
    /// The network has admitted the node or its new key, but the ledger's replicas have not yet.
    Awaited,
    /// The node was dismissed, and the ledger has none of its keys.
    Gone,
}

impl Signer {
    fn of(in_network: Option<PublicKey>, on_ledger: &[PublicKey]) -> Self {
        match in_network {
            Some(key) if !on_ledger.contains(&key) => Signer::Awaited,
            None if on_ledger.is_empty() => Signer::Gone,
            _ => Signer::Known,
        }
    }
}

impl Report {
    fn signer(&self) -> Signer {
        let reader = &self.replica.reader;
        let (true, Request::Signed(request)) = (records_requests(reader), &self.retrieve.request) else {
            return Signer::Known;
        };
        let in_network = self.node.global().system().roster().member(request.signer).map(|member| member.key);
        let on_ledger: Vec<_> = reader.submitters().keys_of(request.signer).map(|member| member.key).collect();
        Signer::of(in_network, &on_ledger)
    }

    /// The report in the form that the ledger's current rules demand.
    fn entry(&self) -> LedgerEntry {
        let reader = &self.replica.reader;
        let mut retrieve = self.retrieve.clone();
        if let Some(signed) = retrieve.signed_request(reader.network(), self.replica.ledger, self.node.id()) {
            if records_requests(reader) {
                // A request may name only the first offset of its last batch.
                retrieve.last = retrieve.last.min(signed.request.last);
            } else {
                retrieve.request = Request::Digest(signed.digest());
            }
        }
        LedgerEntry::Retrieve(retrieve)
    }

    async fn submit(&self) -> Option<oneshot::Receiver<Executed>> {
        let submitted = submit_when_ready(&self.replica, || self.entry()).await;
        if let Err(error) = &submitted {
            tracing::debug!(ledger = %self.replica.ledger, %error, "the report of a pull was not submitted");
        }
        submitted.ok()
    }

    async fn submit_when_known(&self) -> Option<oneshot::Receiver<Executed>> {
        loop {
            sleep(PAUSE).await;
            match self.signer() {
                Signer::Known => return self.submit().await,
                Signer::Awaited => {}
                Signer::Gone => return None,
            }
        }
    }

    async fn follow(self, mut submitted: Option<oneshot::Receiver<Executed>>) {
        for _ in 0..ATTEMPTS {
            if submitted.is_none() {
                submitted = self.submit_when_known().await;
            }
            let Some(executed) = submitted.take() else { return };
            if !executed.await.is_ok_and(|executed| executed.outcome == Outcome::Rejected(Rejection::NotRequested)) {
                return;
            }
        }
    }
}

/// Merges reports that one request covers, since every replica verifies a signature for each. `may_span` is called with
/// the offsets strictly between two reports.
fn join(mut served: Vec<Retrieve>, may_span: impl Fn(Offset, Offset) -> bool) -> Vec<Retrieve> {
    served.sort_by(|left, right| (&left.receiver, left.first).cmp(&(&right.receiver, right.first)));
    served.dedup_by(|next, joined| {
        if next.receiver != joined.receiver {
            return false;
        }
        // Keep the earlier request: an open request expires, so it must not stand for a later batch than those served
        // on it.
        if next.last <= joined.last {
            return true;
        }
        let joins = matches!(&next.request, Request::Signed(asked) if asked.first <= joined.first && next.last <= asked.last)
            && (next.first <= joined.last + 1 || may_span(joined.last, next.first));
        if joins {
            joined.last = next.last;
            joined.request = next.request.clone();
        }
        joins
    });
    served
}

/// Whether `org` has sent no batch strictly between two offsets. A `Retrieve` may span such a gap, because it says
/// nothing about entries that are not its sender's batches.
fn sent_none_between(reader: &Reader, org: &OrgId, after: Offset, before: Offset) -> bool {
    let mut pages = reader.pages(after + 1..=before).page_size(GAP_ENTRIES_MAX + 1);
    let Some(entries) = pages.next_page().or_log("deliveries are reported separately") else {
        return false;
    };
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
    fn a_report_waits_until_the_ledger_has_the_key_of_its_request() {
        let [old, new] = [1, 2].map(|byte| PublicKey([byte; 32]));
        assert_eq!(Signer::of(Some(new), &[]), Signer::Awaited, "a new node");
        assert_eq!(Signer::of(Some(new), &[old]), Signer::Awaited, "a new key");
        assert_eq!(Signer::of(Some(new), &[old, new]), Signer::Known);
        assert_eq!(Signer::of(None, &[old]), Signer::Known, "dismissed, and still on the ledger");
        assert_eq!(Signer::of(None, &[]), Signer::Gone);
    }

    #[test]
    fn a_run_of_pulls_costs_one_signature_per_receiver() {
        let pulls = (0..100).flat_map(|offset| ["b", "a"].map(|receiver| served(receiver, 0, offset, offset)));
        assert_eq!(join(pulls.collect(), |_, _| false), [served("a", 0, 0, 99), served("b", 0, 0, 99)]);
    }

    #[test]
    fn an_open_request_does_not_stand_for_the_later_batches_of_another_pull() {
        let mut pushed = served("a", 0, 1, 2);
        let Request::Signed(open) = &mut pushed.request else { panic!("the request is signed") };
        open.last = Offset::MAX;
        assert_eq!(join(vec![pushed, served("a", 0, 0, 9)], |_, _| false), [served("a", 0, 0, 9)]);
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
