//! These tests check that a panic affects only its own connection or pull, and that stopping all tasks at once loses no
//! evidence.

use crate::network::raw::{RawClient, signed_get};
use crate::network::*;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use waybill_connector::DeliverError;
use waybill_types::LedgerEntry;

#[tokio::test]
async fn a_panic_in_one_connection_closes_only_that_one() {
    let [acme, globex] = network(["acme", "globex"]);
    let sender = Site::serve(&acme, &["globex"], quick());
    sender.send(0, 1, bytes(1, 10), &[]).await;
    let mut doomed = RawClient::connect(&globex, &acme).await.unwrap();
    let mut other = RawClient::connect(&globex, &acme).await.unwrap();
    sender.view.at_question(1, |_| panic!("the test wants this"));
    assert!(doomed.ask(&signed_get(&globex, &acme, 0, ""), b"").await.head.is_empty());
    let mut later = RawClient::connect(&globex, &acme).await.unwrap();
    for client in [&mut other, &mut later] {
        assert_eq!(client.ask(&signed_get(&globex, &acme, 0, ""), b"").await.status(), 200);
    }
}

#[tokio::test]
async fn a_panic_in_one_pull_fails_only_that_one() {
    let [acme, globex] = network(["acme", "globex"]);
    let sender = Site::serve(&acme, &["globex"], quick());
    let receiver = Site::start(&globex, &["globex"], quick());
    sender.send(0, 1, bytes(1, 10), &[&receiver]).await;
    receiver.reports.panic_once_in("better_source");
    let failed = receiver.connector.payload(&receiver.permit(0), soon()).await;
    assert!(failed.as_ref().is_err_and(DeliverError::is_retriable), "{failed:?}");
    assert_eq!(receiver.connector.payload(&receiver.permit(0), soon()).await.unwrap().to_bytes(), bytes(1, 10));
}

#[tokio::test]
async fn evidence_is_reported_when_the_node_stops_all_tasks_at_once() {
    let [acme, globex] = network(["acme", "globex"]);
    let mut options = quick();
    options.evidence.linger = Duration::from_secs(3600);
    let sender = Site::serve(&acme, &["globex"], options);
    let receiver = Site::start(&globex, &["globex"], quick());
    sender.send(0, 1, bytes(1, 10), &[&receiver]).await;
    receiver.connector.payload(&receiver.permit(0), soon()).await.unwrap();
    timeout(PATIENCE, acme.context.tasks.shutdown()).await.unwrap();
    assert!(matches!(sender.reports.now()[..], [LedgerEntry::Retrieve(_)]));
}

#[tokio::test]
async fn a_connector_that_is_dropped_ends_its_own_tasks_and_no_others() {
    let [acme] = network(["acme"]);
    let Site { connector, reports, .. } = Site::serve(&acme, &[], quick());
    drop(connector);
    let ended = async {
        while std::sync::Arc::strong_count(&reports) > 1 {
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(PATIENCE, ended).await.expect("no task holds the node's ledgers");
    assert!(!acme.context.tasks.is_stopping());
}
