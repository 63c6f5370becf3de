//! Events become ledger entries: merged, in order and without duplicates.

use super::*;
use crate::model::{BatchCopy, Fate};
use crate::store::Pending;
use crate::store::memory::MemoryStore;
use parking_lot::Mutex;
use waybill_types::{NetworkId, NodeId, Signature, TopicId};

const LEDGER: LedgerId = LedgerId::new(TopicId([1; 16]), 0);
const OTHER: LedgerId = LedgerId::new(TopicId([1; 16]), 1);

#[derive(Debug, Default)]
struct Ledgers(Mutex<Vec<(LedgerId, LedgerEntry)>>);

impl NodeLedgers for Ledgers {
    fn report(&self, entries: Vec<(LedgerId, LedgerEntry)>) -> Pending<'_, ()> {
        Box::pin(async move { self.0.lock().extend(entries) })
    }

    fn received_by(&self, _: LedgerId, _: Offset) -> Vec<OrgId> {
        Vec::new()
    }

    fn records_commitments(&self, ledger: LedgerId) -> bool {
        ledger == OTHER
    }

    fn fate(&self, _: BatchCopy) -> Fate {
        Fate::Kept
    }
}

fn org(name: &str) -> OrgId {
    OrgId::new(name).unwrap()
}

fn received(ledger: LedgerId, sender: &str, first: Offset, last: Offset) -> Event {
    Event::Received(Receipt { ledger, batch: batch(sender, first, last), revision: 0, salt: Salt([first as u8; 32]) })
}

fn batch(sender: &str, first: Offset, last: Offset) -> ReceivedBatch {
    ReceivedBatch { sender: org(sender), first, last, commitment: Commitment(Digest([last as u8; 32])) }
}

/// Reports `events`. Returns the entries that reached the ledgers, and the store of requests.
async fn report(events: Vec<Event>) -> (Vec<(LedgerId, LedgerEntry)>, Arc<MemoryStore>) {
    let (sink, requests) = (Arc::new(Ledgers::default()), Arc::new(MemoryStore::default()));
    let (evidence, queue) = Evidence::queue(100);
    for event in events {
        evidence.note(event).await;
    }
    let reporter = Reporter {
        receiver: org("globex"),
        ledgers: sink.clone(),
        requests: requests.clone(),
        served: crate::store::Progress::temporary().unwrap().served,
        linger: Duration::ZERO,
        batch_limit: 100,
    };
    reporter.drive(queue, async {}).await;
    let entries = std::mem::take(&mut *sink.0.lock());
    (entries, requests)
}

fn receive(first: Offset, last: Offset, salts: &[u8], batches: Option<BatchesRoot>) -> LedgerEntry {
    let salts: Vec<_> = salts.iter().map(|salt| Salt([*salt; 32])).collect();
    LedgerEntry::Receive(Receive { first, last, salts: receive_digest(&org("globex"), &salts), batches })
}

#[tokio::test]
async fn what_follows_without_a_gap_and_from_one_sender_is_one_receive() {
    let events = vec![
        received(LEDGER, "acme", 5, 9),
        received(OTHER, "acme", 10, 10),
        received(LEDGER, "acme", 0, 4),
        received(LEDGER, "initech", 10, 12),
        received(LEDGER, "acme", 13, 13),
        received(LEDGER, "acme", 15, 15),
        received(LEDGER, "acme", 5, 9),
    ];
    let (entries, _) = report(events).await;
    let expected = vec![
        (LEDGER, receive(0, 9, &[0, 5], None)),
        (LEDGER, receive(10, 12, &[10], None)),
        (LEDGER, receive(13, 13, &[13], None)),
        (LEDGER, receive(15, 15, &[15], None)),
        (OTHER, receive(10, 10, &[10], Some(BatchesRoot::new(0, [&batch("acme", 10, 10)])))),
    ];
    assert_eq!(entries, expected);
}

#[test]
fn one_root_has_at_most_256_batches_of_one_revision() {
    let receipt = |offset| Receipt {
        ledger: OTHER,
        batch: batch("acme", offset, offset),
        revision: u32::from(offset >= 300),
        salt: Salt([1; 32]),
    };
    let receipts: Vec<_> = (0..302).map(receipt).collect();
    let expected = [0..256, 256..300, 300..302].map(|range| {
        let root = BatchesRoot::new(receipts[range.start].revision, receipts[range.clone()].iter().map(|it| &it.batch));
        (OTHER, receive(range.start as Offset, range.end as Offset - 1, &vec![1; range.len()], Some(root)))
    });
    assert_eq!(join(&org("globex"), &receipts, &Ledgers::default()), expected);
}

#[test]
fn golden_receive_digest() {
    let digest = receive_digest(&org("globex"), [&Salt([1; 32]), &Salt([2; 32])]);
    assert_eq!(digest.to_string(), "57fa02b152b66ad57a81d7e0eb7e00b3236327671f8c20b9acb5dc0f9a16bf28");
    assert_ne!(digest, receive_digest(&org("acme"), [&Salt([1; 32]), &Salt([2; 32])]));
    assert_ne!(digest, receive_digest(&org("globex"), [&Salt([2; 32]), &Salt([1; 32])]));
}

#[tokio::test]
async fn a_retrieve_names_a_request_that_is_kept() {
    let request = crate::request::PullRequest {
        network: NetworkId(Digest::ZERO),
        ledger: LEDGER,
        receiver: org("globex"),
        signer: NodeId(2),
        connector: NodeId(1),
        first: 3,
        last: 8,
        time_ms: 7,
        nonce: [9; 16],
    };
    let request = Arc::new(SignedPullRequest { request, signature: Signature([1; 64]) });
    let (entries, requests) = report(vec![Event::Retrieved { first: 3, last: 9, request: request.clone() }]).await;
    let digest = request.digest();
    let expected = Retrieve::requested(3, 9, &request);
    assert_eq!(entries, vec![(LEDGER, LedgerEntry::Retrieve(expected))]);
    let kept = requests.read(vec![Commitment(digest)]).await.remove(0).unwrap().unwrap();
    assert_eq!(SignedPullRequest::from_bytes(&kept.batch).unwrap(), *request);
}

#[tokio::test]
async fn a_refusal_that_repeats_is_reported_once() {
    let refused = |offset| {
        let reason = RefuseReason::NotAReader;
        Event::Refused { ledger: LEDGER, to: org("globex"), offset, reason }
    };
    let (entries, _) = report(vec![refused(1), refused(2), refused(1)]).await;
    let expected = Refuse { to: org("globex"), offset: 1, reason: RefuseReason::NotAReader as u16 };
    assert_eq!(entries, vec![(LEDGER, LedgerEntry::Refuse(expected))]);
}
