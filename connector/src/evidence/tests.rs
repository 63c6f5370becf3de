//! These tests check that events become ledger entries that are merged, in order and without duplicates.

use super::*;
use crate::model::{BatchCopy, Fate};
use crate::possession::Possession;
use crate::store::memory::MemoryStore;
use crate::store::{Pending, Progress};
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use waybill_types::entry::Receive;
use waybill_types::receive::{BatchesRoot, ReceivedBatch};
use waybill_types::{NetworkId, NodeId, Signature, TopicId};

const LEDGER: LedgerId = LedgerId::new(TopicId([1; 16]), 0);
const OTHER: LedgerId = LedgerId::new(TopicId([1; 16]), 1);

#[derive(Debug, Default)]
struct Ledgers {
    entries: Mutex<Vec<(LedgerId, LedgerEntry)>>,
    /// While this is set, [`LEDGER`] takes no receipts.
    is_stuck: AtomicBool,
}

impl NodeLedgers for Ledgers {
    fn report(&self, entries: Vec<(LedgerId, LedgerEntry)>) -> Pending<'_, ()> {
        Box::pin(async move { self.entries.lock().extend(entries) })
    }

    fn submit_receipts(&self, ledger: LedgerId, entries: Vec<LedgerEntry>) -> Pending<'_, bool> {
        let is_taken = ledger != LEDGER || !self.is_stuck.load(Ordering::Relaxed);
        self.entries.lock().extend(entries.into_iter().filter(|_| is_taken).map(|entry| (ledger, entry)));
        Box::pin(async move { is_taken })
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

fn received(ledger: LedgerId, sender: &str, first: Offset, last: Offset) -> Receipt {
    let batch = batch(sender, first, last);
    let possession = Possession::assumed(batch.commitment, Salt([first as u8; 32]));
    Receipt { ledger, batch, revision: 0, is_recheck: false, possession }
}

fn batch(sender: &str, first: Offset, last: Offset) -> ReceivedBatch {
    ReceivedBatch { sender: org(sender), first, last, commitment: Commitment(Digest([last as u8; 32])) }
}

/// Reports `events`. Returns the entries that reached the ledgers, and the store of requests.
async fn report(events: Vec<Event>) -> (Vec<(LedgerId, LedgerEntry)>, Arc<MemoryStore>) {
    let sink = Arc::new(Ledgers::default());
    let requests = Arc::new(MemoryStore::default());
    let (evidence, queue, _) = Evidence::queues(100);
    for event in events {
        evidence.note(event).await;
    }
    let reporter = Reporter {
        ledgers: sink.clone(),
        requests: requests.clone(),
        served: Progress::temporary().unwrap().served,
        linger: Duration::ZERO,
        batch_limit: 100,
    };
    reporter.run(queue, async {}).await;
    let entries = std::mem::take(&mut *sink.entries.lock());
    (entries, requests)
}

/// Runs a signer from its start to its shutdown. Returns the entries that have reached the ledgers.
async fn sign(notes: &Notes, receipts: Vec<Receipt>, is_stuck: bool) -> Vec<(LedgerId, LedgerEntry)> {
    let ledgers = Arc::new(Ledgers { is_stuck: is_stuck.into(), ..Ledgers::default() });
    let (evidence, _, queue) = Evidence::queues(100);
    for receipt in receipts {
        evidence.owe(receipt).await;
    }
    let linger = Duration::from_secs(3600);
    let signer =
        Signer { receiver: org("globex"), ledgers: ledgers.clone(), notes: notes.clone(), linger, batch_limit: 100 };
    signer.run(queue, async {}).await;
    let mut entries = std::mem::take(&mut *ledgers.entries.lock());
    entries.sort_by_key(|(ledger, _)| *ledger);
    entries
}

#[tokio::test]
async fn a_receipt_that_its_ledger_does_not_take_is_submitted_after_the_next_start_and_only_then_forgotten() {
    let notes = Progress::temporary().unwrap().owed;
    let receipts = vec![received(LEDGER, "acme", 7, 9), received(OTHER, "acme", 3, 3)];
    let taken = sign(&notes, receipts, true).await;
    assert_eq!(Vec::from_iter(taken.iter().map(|(ledger, _)| *ledger)), [OTHER], "a stuck ledger holds up no other");

    let noted = notes.all::<(u64, Vec<LedgerEntry>)>().unwrap().rows;
    let salt = [7; 32];
    assert_eq!(noted.len(), 1);
    assert!(!noted[0].1.to_bytes().windows(salt.len()).any(|bytes| bytes == salt), "the note has a salt");

    assert_eq!(sign(&notes, Vec::new(), false).await, [(LEDGER, receive(7, 9, &[7], None))]);
    assert_eq!(sign(&notes, Vec::new(), false).await, []);
}

#[tokio::test]
async fn each_checked_rewrite_gets_an_entry_of_its_own_although_its_batch_is_signed_for() {
    let rewritten = |offset| Receipt { revision: 1, is_recheck: true, ..received(OTHER, "acme", offset, offset) };
    let receipts = vec![received(OTHER, "acme", 0, 0), received(OTHER, "acme", 1, 1), rewritten(0), rewritten(1)];
    let entries = sign(&Progress::temporary().unwrap().owed, receipts, false).await;
    let signed = entries.iter().map(|(_, entry)| match entry {
        LedgerEntry::Receive(receive) => ("received", receive.first, receive.last),
        LedgerEntry::ReceiveAgain(again) => ("rechecked", again.first, again.last),
        other => panic!("{other:?} is no receipt"),
    });
    assert_eq!(Vec::from_iter(signed), [("received", 0, 1), ("rechecked", 0, 0), ("rechecked", 1, 1)]);
}

fn receive(first: Offset, last: Offset, salts: &[u8], batches: Option<BatchesRoot>) -> LedgerEntry {
    let salts: Vec<_> = salts.iter().map(|salt| Salt([*salt; 32])).collect();
    LedgerEntry::Receive(Receive { first, last, salts: receive_digest(&org("globex"), &salts), batches })
}

#[tokio::test]
async fn what_follows_without_a_gap_and_from_one_sender_is_one_receive() {
    let receipts = vec![
        received(LEDGER, "acme", 5, 9),
        received(OTHER, "acme", 10, 10),
        received(LEDGER, "acme", 0, 4),
        received(LEDGER, "initech", 10, 12),
        received(LEDGER, "acme", 13, 13),
        received(LEDGER, "acme", 15, 15),
        received(LEDGER, "acme", 5, 9),
    ];
    let entries = sign(&Progress::temporary().unwrap().owed, receipts, false).await;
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
        revision: u32::from(offset >= 300),
        possession: Possession::assumed(Commitment(Digest::ZERO), Salt([1; 32])),
        ..received(OTHER, "acme", offset, offset)
    };
    let receipts: Vec<_> = (0..302).map(receipt).collect();
    let expected = [0..256, 256..300, 300..302].map(|range| {
        let root = BatchesRoot::new(receipts[range.start].revision, receipts[range.clone()].iter().map(|it| &it.batch));
        receive(range.start as Offset, range.end as Offset - 1, &vec![1; range.len()], Some(root))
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
