//! These tests cover connectors that share their node's only port, and connectors that have no port and must dial back.

use crate::network::raw::{RawClient, signed_get};
use crate::network::*;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use waybill_connector::{AskToDialBack, Entrances};
use waybill_identity::Peer;
use waybill_transport::{Port, Route};

/// Starts a connector that shares its node's port, or has none.
fn start(member: &Member, listens: bool, readers: &[&str]) -> (Site, Port) {
    let address = if listens { member.address.clone() } else { String::new() };
    member.context.directory.set_addresses(member.node(), address.clone(), Some(address));
    let site = Site::start(member, readers, quick());
    let port = Port::new(listens.then(|| member.listener().into()), Route::Direct);
    site.connector.serve(Entrances::new(&port, None), site.view.clone());
    port.start(&member.context.tasks);
    (site, port)
}

/// What the link between two nodes does. Counts the requests.
fn link(from: &Site, to: &Site, asked: &Arc<AtomicUsize>) -> AskToDialBack {
    let peer = Peer { org: from.org.clone(), node: from.node };
    let connector = to.connector.clone();
    let asked = asked.clone();
    Box::new(move |_| {
        asked.fetch_add(1, Ordering::Relaxed);
        assert!(connector.dial_back(peer.clone()));
        Box::pin(async { Ok(()) })
    })
}

#[tokio::test]
async fn one_port_serves_the_pulls_of_this_release_and_those_without_an_alpn_name() {
    let [acme, globex] = network(["acme", "globex"]);
    let (sender, _) = start(&acme, true, &["globex"]);
    let (receiver, _) = start(&globex, false, &["globex"]);
    sender.send(0, 1, bytes(1, 1000), &[&receiver]).await;
    assert_eq!(receiver.connector.payload(&receiver.permit(0), soon()).await.unwrap().to_bytes(), bytes(1, 1000));
    let mut earlier_release = RawClient::connect(&globex, &acme).await.unwrap();
    assert_eq!(earlier_release.ask(&signed_get(&globex, &acme, 0, ""), b"").await.status(), 200);
}

#[tokio::test]
async fn pulls_run_side_by_side_on_connections_that_the_sender_opens_and_one_of_them_is_kept() {
    let [acme, globex] = network(["acme", "globex"]);
    let (sender, _) = start(&acme, false, &["globex"]);
    let (receiver, port) = start(&globex, true, &["globex"]);
    let asked = Arc::default();
    receiver.connector.use_port(&port, link(&receiver, &sender, &asked));
    // Each is as much as one request asks for.
    let batch = |number: i64| bytes(number as u64, 5 << 20);
    for number in 0..4 {
        sender.send(number, 1, batch(number), &[&receiver]).await;
    }
    let permits = (0..4).map(|number| receiver.permit(number)).collect::<Vec<_>>();
    let idle_tasks = acme.context.tasks.running();
    for (number, payload) in (0..).zip(receiver.connector.payloads(&permits, soon()).await) {
        assert!(payload.unwrap().to_bytes() == batch(number));
    }
    assert_eq!(asked.load(Ordering::Relaxed), 4);

    // Each connection is a task of the sender.
    let deadline = Instant::now() + PATIENCE;
    while acme.context.tasks.running() > idle_tasks + 1 {
        assert!(Instant::now() < deadline, "surplus connections stay open");
        sleep(Duration::from_millis(20)).await;
    }
    sender.send(4, 1, bytes(4, 10), &[&receiver]).await;
    receiver.connector.payload(&receiver.permit(4), soon()).await.unwrap();
    assert_eq!(asked.load(Ordering::Relaxed), 4);
}

#[tokio::test]
async fn who_is_dialled_back_still_needs_the_permission_and_an_address() {
    let [acme, globex, initech] = network(["acme", "globex", "initech"]);
    let (sender, _) = start(&acme, false, &["initech"]);
    for (member, listens, reason) in
        [(globex, true, "refuses"), (initech, false, "neither it nor this node has an address")]
    {
        let (receiver, port) = start(&member, listens, &["globex", "initech"]);
        receiver.connector.use_port(&port, link(&receiver, &sender, &Arc::default()));
        sender.send(0, 1, bytes(1, 10), &[&receiver]).await;
        let refused = receiver.connector.payload(&receiver.permit(0), soon()).await.unwrap_err().to_string();
        assert!(refused.contains(reason), "{refused}");
    }
}
