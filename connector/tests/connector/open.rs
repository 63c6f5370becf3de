//! These tests check that an open pull delivers a payload before anybody asks for it, leaves the same evidence as any
//! other pull, and never delivers without permission.

use crate::network::*;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use waybill_connector::pull::PullError;
use waybill_connector::{Awaited, DeliverError};
use waybill_ledger::partition::BatchEntry;
use waybill_types::entry::Receive;
use waybill_types::request::Request;
use waybill_types::{LedgerEntry, Offset};

async fn until(condition: impl Fn() -> bool) {
    let limit = soon();
    while !condition() {
        assert!(tokio::time::Instant::now() < limit, "waited in vain");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Globex has a pull open at acme.
async fn open() -> (Site, Site, Awaited) {
    let [acme, globex] = network(["acme", "globex"]);
    let sender = Site::serve(&acme, &["globex"], quick());
    let reader = Site::start(&globex, &["globex"], quick());
    let awaited = reader.connector.await_batches(LEDGER, sender.node, Duration::ZERO).unwrap();
    until(|| sender.view.open_pulls() == 1).await;
    (sender, reader, awaited)
}

/// A batch of one record that only the sender's ledger has so far, sequenced so long from now.
async fn order(sender: &Site, offset: Offset, batch: &[u8], after: Duration) -> Arc<BatchEntry> {
    let stored = sender.connector.keep(vec![batch.to_vec().into()], PLAIN).await.unwrap();
    let time_ms = (SystemTime::now().duration_since(UNIX_EPOCH).unwrap() + after).as_millis() as u64;
    let entry = Arc::new(BatchEntry { time_ms, ..entry(&sender.org, offset, metadata(&stored, 1)) });
    sender.view.append(entry.clone());
    entry
}

/// Waits until a batch is reported as served, and says whether that was on an open request.
async fn was_served_openly(sender: &Site, offset: Offset) -> bool {
    let is_open = |report: &LedgerEntry| match report {
        LedgerEntry::Retrieve(retrieve) if (retrieve.first..=retrieve.last).contains(&offset) => {
            Some(matches!(&retrieve.request, Request::Signed(request) if request.last == Offset::MAX))
        }
        _ => None,
    };
    let reports = sender.reports.wait(|reports| reports.iter().any(|report| is_open(report).is_some())).await;
    reports.iter().find_map(is_open).unwrap()
}

async fn read(reader: &Site, entry: Arc<BatchEntry>) -> Result<Vec<u8>, DeliverError> {
    reader.view.append(entry.clone());
    Ok(reader.connector.payload(&reader.permit(entry.base_offset), soon()).await?.to_bytes().into())
}

#[tokio::test]
async fn a_payload_comes_unasked_and_is_signed_for_only_once_the_readers_ledger_has_it() {
    let (sender, reader, awaited) = open().await;
    let batch = bytes(1, 300_000);
    let entry = order(&sender, 0, &batch, Duration::ZERO).await;
    assert!(was_served_openly(&sender, 0).await);
    assert_eq!(reader.reports.now(), []);
    assert_eq!(reader.connector.has(&sender.org, entry.send.commitment).await, Ok(false));
    // An ordinary pull would fail now.
    sender.view.forget(0);
    assert_eq!(read(&reader, entry).await.unwrap(), batch);
    let received = reader.reports.wait(|reports| !reports.is_empty()).await;
    assert!(matches!(received[..], [LedgerEntry::Receive(Receive { first: 0, last: 0, .. })]), "{received:?}");
    drop(awaited);
    until(|| sender.view.open_pulls() == 0).await;
}

#[tokio::test]
async fn what_is_too_large_or_too_late_for_the_signature_is_left_to_an_ordinary_pull() {
    let (sender, reader, _awaited) = open().await;
    let cases = [(3 << 20, 0, false), (100, 0, true), (100, 11, false)];
    for (offset, (size_bytes, after_s, is_open)) in (0..).zip(cases) {
        let batch = bytes(offset as u64, size_bytes);
        let entry = order(&sender, offset, &batch, Duration::from_secs(after_s)).await;
        assert_eq!(read(&reader, entry).await.unwrap(), batch);
        assert_eq!(was_served_openly(&sender, offset).await, is_open, "offset {offset}");
    }
}

#[tokio::test]
async fn a_revocation_just_before_the_write_stops_the_payload() {
    let (sender, reader, _awaited) = open().await;
    // The first question is about the batch, and the second is the socket's.
    sender.view.at_question(sender.view.questions() + 2, |view| view.revoke("globex"));
    let entry = order(&sender, 0, b"secret", Duration::ZERO).await;
    let refused = read(&reader, entry).await;
    assert!(matches!(refused, Err(DeliverError::Pull(PullError::PeerRefused { .. }))), "{refused:?}");
    let reports = sender.reports.wait(|reports| !reports.is_empty()).await;
    assert!(matches!(reports[..], [LedgerEntry::Refuse(_)]), "{reports:?}");
}

#[tokio::test]
async fn bytes_that_the_readers_ledger_does_not_name_are_not_handed_out() {
    let (sender, reader, _awaited) = open().await;
    order(&sender, 0, b"shown to the sender", Duration::ZERO).await;
    assert!(was_served_openly(&sender, 0).await);
    let named = order(&sender, 0, b"shown to the reader", Duration::ZERO).await;
    assert_eq!(read(&reader, named).await.unwrap(), b"shown to the reader");
}
