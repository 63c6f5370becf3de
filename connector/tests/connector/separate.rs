//! These tests cover a gateway whose connector is another process. They check that handed-over batches are durable when
//! acknowledged, that reads find payloads wherever they are, and that a restart of the connector loses and repeats
//! nothing.

use crate::network::raw::{RawClient, relay};
use crate::network::*;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::time::timeout;
use waybill_connector::pull::PullError;
use waybill_connector::store::Progress;
use waybill_connector::store::Store;
use waybill_connector::store::memory::MemoryStore;
use waybill_connector::{DeliverError, KeepError, OrderError, SeparateConnector, Stored, Stores};
use waybill_ledger::state_machine::ReadPermit;
use waybill_types::entry::{Producer, SendEntry};
use waybill_types::{Codec, Commitment, LedgerEntry, Outcome, Salt};

async fn keep(gateway: &SeparateConnector, batch: &[u8]) -> Stored {
    let (head, records) = batch.split_at(batch.len().min(61));
    let kept = gateway.keep(vec![head.to_vec().into(), records.to_vec().into()], PLAIN);
    timeout(PATIENCE, kept).await.expect("an answer within reasonable time").unwrap()
}

async fn payload(gateway: &SeparateConnector, permit: ReadPermit) -> Result<Vec<u8>, DeliverError> {
    let payload = gateway.payloads(&[permit], soon()).await.pop().unwrap();
    payload.map(|payload| payload.to_bytes().to_vec())
}

#[tokio::test]
async fn a_gateway_keeps_and_reads_through_its_organisations_connector() {
    let [storage, first, second, globex] = network_with_gateways(["acme", "acme", "acme", "globex"], &[2, 3]);
    let [ours, theirs] = [&storage, &globex].map(|member| Site::serve(member, &["acme", "globex"], quick()));
    let gateways =
        [first, second].map(|member| SeparateConnector::new(&member.context, storage.node(), Reports::new(), quick()));

    let sizes = [1, 100, 20_000, 3 << 20];
    let kept = sizes.map(|size| bytes(size as u64, size));
    let stored: Vec<_> = kept.iter().map(|batch| keep(&gateways[0], batch)).collect();
    for (offset, stored) in (0..).zip(stored) {
        let stored = stored.await;
        assert_eq!(stored.connector(), storage.node());
        ours.announce(offset, 1, &stored, &[&theirs]);
    }
    for (offset, batch) in (0..).zip(&kept) {
        for gateway in &gateways {
            assert_eq!(payload(gateway, ours.permit(offset)).await.unwrap(), *batch);
        }
        assert_eq!(theirs.connector.payload(&theirs.permit(offset), soon()).await.unwrap().to_bytes(), *batch);
    }

    // What a partner sends is pulled by the connector, once, and acknowledged once.
    theirs.send(4, 1, bytes(9, 500_000), &[&ours]).await;
    for gateway in &gateways {
        assert_eq!(payload(gateway, ours.permit(4)).await.unwrap(), bytes(9, 500_000));
    }
    let acknowledged =
        ours.reports.wait(|reports| reports.iter().any(|it| matches!(it, LedgerEntry::Receive(_)))).await;
    assert_eq!(acknowledged.iter().filter(|report| matches!(report, LedgerEntry::Receive(_))).count(), 1);
    theirs.reports.wait(|reports| reports.iter().any(|report| matches!(report, LedgerEntry::Retrieve(_)))).await;
    theirs.connector.shutdown().await;
    let retrieved = theirs.reports.now().into_iter().filter(|report| matches!(report, LedgerEntry::Retrieve(_)));
    assert_eq!(retrieved.count(), 1);
}

/// A connector of acme whose connections break at any point (in the handshake, before a response or during one), and a
/// gateway of acme.
async fn unreliable(outbox: Arc<MemoryStore>) -> (Site, Arc<SeparateConnector>) {
    let [storage, gateway] = network(["acme", "acme"]);
    let behind = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let hidden = behind.local_addr().unwrap().to_string();
    let memory = || Arc::new(MemoryStore::default());
    let stores = Stores {
        outbox,
        inbox: memory(),
        keys: memory(),
        requests: memory(),
        progress: Progress::temporary().unwrap(),
    };
    let ours = Site::on(stores, &storage, &["acme"], quick());
    ours.connector.serve(behind, ours.view.clone());
    relay(storage.listener(), hidden, (0..40).map(|cut| Some(500 + 50 * cut)).collect());
    (ours, SeparateConnector::new(&gateway.context, storage.node(), Reports::new(), quick()))
}

#[tokio::test]
async fn whatever_breaks_on_the_way_what_was_confirmed_is_there() {
    let outbox = Arc::new(MemoryStore::default());
    let (_ours, gateway) = unreliable(outbox.clone()).await;
    let batches: Vec<_> = (0..40).map(|number| bytes(number, 100_000)).collect();
    let mut keeping = tokio::task::JoinSet::new();
    for (number, batch) in batches.iter().cloned().enumerate() {
        let gateway = gateway.clone();
        keeping.spawn(async move { (number, keep(&gateway, &batch).await) });
    }
    while let Some(kept) = keeping.join_next().await {
        let (number, stored) = kept.unwrap();
        let kept = outbox.read(vec![stored.commitment()]).await.pop().unwrap().unwrap();
        assert_eq!(kept.expect("durable when confirmed").batch, batches[number]);
    }
}

#[tokio::test]
async fn whatever_breaks_on_the_way_nothing_is_ordered_twice() {
    let (ours, gateway) = unreliable(Arc::default()).await;
    let mut unknown = 0;
    let mut sent = Vec::new();
    for number in 0..100 {
        let stored = [keep(&gateway, b"a batch").await, keep(&gateway, b"another").await];
        let producer = Producer { id: 1, epoch: 0, base_sequence: number, txn_number: None };
        let idempotent = SendEntry { producer: Some(producer), ..metadata(&stored[0], 1) };
        let plain = SendEntry { max_timestamp_ms: number.into(), ..metadata(&stored[1], 1) };
        let ordering = gateway.order(LEDGER, vec![idempotent.clone(), plain.clone()]).await;
        for ordering in ordering {
            match ordering.outcome().await {
                Ok((Outcome::Appended { .. } | Outcome::Duplicate { .. }, _)) => {}
                Err(OrderError::FateUnknown) => unknown += 1,
                other => panic!("{other:?}"),
            }
        }
        sent.extend([idempotent, plain]);
    }
    let ordered = ours.view.ordered();
    assert!(unknown > 0, "no answer was lost");
    // The outcome of batches whose response was lost is unknown, and some were sequenced. The rest appear once, in
    // order.
    let mut rest = sent.iter();
    assert!(ordered.iter().all(|send| rest.any(|sent| sent == send)), "{ordered:?}");
    assert!(ordered.len() >= sent.len() - unknown);
}

#[tokio::test]
async fn while_the_connector_is_away_a_gateway_says_so_in_the_end_and_goes_on_when_it_is_back() {
    let [storage, gateway] = network(["acme", "acme"]);
    let listener = storage.listener();
    let mut options = quick();
    options.pull.handover_deadline = Duration::from_secs(10);
    let gateway = SeparateConnector::new(&gateway.context, storage.node(), Reports::new(), options);
    // A server that accepts connections and never responds.
    let waits = tokio::spawn({
        let gateway = gateway.clone();
        async move { gateway.keep(vec![b"a batch"[..].into()], PLAIN).await }
    });
    let failed = timeout(PATIENCE, waits).await.expect("it does not wait for ever").unwrap();
    assert!(matches!(failed, Err(KeepError::Store(_))), "{failed:?}");
    let ours = Site::start(&storage, &["acme"], quick());
    ours.connector.serve(listener, ours.view.clone());
    let stored = keep(&gateway, b"a batch").await;
    ours.announce(0, 1, &stored, &[]);
    assert_eq!(payload(&gateway, ours.permit(0)).await.unwrap(), b"a batch");
}

#[tokio::test]
async fn a_partner_that_is_away_does_not_keep_a_gateway_from_the_rest() {
    let [storage, gateway, globex] = network_with_gateways(["acme", "acme", "globex"], &[2]);
    let ours = Site::serve(&storage, &["acme"], quick());
    let away = Site::start(&globex, &["acme"], quick());
    let gateway = SeparateConnector::new(&gateway.context, storage.node(), Reports::new(), quick());
    away.send(0, 1, bytes(1, 100), &[&ours]).await;
    drop(globex.listener());
    let stored = keep(&gateway, b"our own").await;
    ours.announce(1, 1, &stored, &[]);
    let mut waits = std::pin::pin!(payload(&gateway, ours.permit(0)));
    tokio::select! {
        biased;
        early = &mut waits => panic!("our own batch has waited for the partner's: {early:?}"),
        comes = payload(&gateway, ours.permit(1)) => assert_eq!(comes.unwrap(), b"our own"),
    }
    let late = PullError::PeerUnavailable { node: storage.node(), reason: "late".into() };
    assert_eq!(waits.await.unwrap_err(), DeliverError::Pull(late));
}

#[tokio::test]
async fn what_a_gateway_hands_over_must_be_what_it_says() {
    let [storage, gateway] = network(["acme", "acme"]);
    let ours = Site::serve(&storage, &["acme"], quick());
    let batch = |size_bytes: u32, salt: u8| {
        let commitment = Commitment::new(&[b"a batch"], &Salt([1; 32]));
        [&commitment.0.0[..], &size_bytes.to_be_bytes(), b"a batch", &[salt; 32]].concat()
    };
    let elsewhere = SendEntry {
        connector: gateway.node(),
        ..metadata(&ours.connector.keep(vec![b"x"[..].into()], PLAIN).await.unwrap(), 1)
    };
    let outbox = "/v1/outbox";
    let sends = format!("/v1/ledgers/{}/{}/sends", LEDGER.topic, LEDGER.partition);
    for (what, path, body, status) in [
        ("a whole batch", outbox, batch(7, 1), 200),
        ("two", outbox, batch(7, 1).repeat(2), 200),
        ("another salt", outbox, batch(7, 2), 400),
        ("another size", outbox, batch(6, 1), 400),
        ("more than there is", outbox, batch(u32::MAX, 1), 400),
        ("half a head", outbox, batch(7, 1)[..20].to_vec(), 400),
        ("no list", &sends, vec![0xff; 40], 400),
        ("another connector's", &sends, vec![elsewhere].to_bytes().to_vec(), 421),
        ("nothing to order", &sends, vec![0; 4], 200),
    ] {
        let mut client = RawClient::connect(&gateway, &storage).await.unwrap();
        let head = format!("POST {path} HTTP/1.1\r\nhost: x\r\ncontent-length: {}\r\n\r\n", body.len());
        assert_eq!(client.ask(&head, &body).await.status(), status, "{what}");
    }
    let mut client = RawClient::connect(&gateway, &storage).await.unwrap();
    let endless = "POST /v1/outbox HTTP/1.1\r\nhost: x\r\ntransfer-encoding: chunked\r\n\r\n";
    assert_eq!(client.ask(endless, b"").await.status(), 400, "nobody knows how much comes");
}

#[tokio::test]
async fn a_partner_cannot_hand_anything_over_nor_have_others_payloads_fetched() {
    let [acme, globex, initech] = network(["acme", "globex", "initech"]);
    let ours = Site::serve(&acme, &["globex"], quick());
    let theirs = Site::serve(&initech, &["acme", "globex"], quick());
    let mut client = RawClient::connect(&globex, &acme).await.unwrap();
    let post = "POST /v1/outbox HTTP/1.1\r\nhost: x\r\ncontent-length: 0\r\n\r\n";
    let answer = client.ask(post, b"").await;
    assert_eq!((answer.status(), answer.header("waybill-error")), (403, Some("denied")));
    let intruder = SeparateConnector::new(&globex.context, acme.node(), Reports::new(), quick());
    assert!(matches!(intruder.keep(vec![b"a batch"[..].into()], PLAIN).await, Err(KeepError::Store(_))));
    theirs.send(0, 1, bytes(1, 100), &[&ours]).await;
    let permit = ours.view.permit("globex", 0);
    let lost = PullError::PeerLost { node: acme.node(), reason: "elsewhere" };
    assert_eq!(payload(&intruder, permit).await.unwrap_err(), DeliverError::Pull(lost));
}
