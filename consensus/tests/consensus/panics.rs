//! A panic in a replica's task halts that replica, and nothing else.

use crate::story::{batch, eventually, in_time};
use crate::world::{ORDERS, World};
use bytes::Bytes;
use std::sync::atomic::{AtomicBool, Ordering};
use waybill_consensus::node::Changed;
use waybill_consensus::replica::SubmitError;
use waybill_ledger::findings::Check;
use waybill_types::entry::{CreateTopic, SystemChange};
use waybill_types::{LedgerEntry, LedgerId, NodeId, Outcome, TopicId};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_panics_halts_and_the_other_ledgers_go_on() {
    let world = World::start(&["acme", "bolt", "cogs", "dyne", "edge", "flux"], 4).await;
    world.create_orders(&[1, 2, 5, 6], &[]).await;
    let node = world.node(1);
    let orders = node.replica(ORDERS).unwrap();
    in_time("a batch", orders.submit(LedgerEntry::Send(batch())).unwrap()).await.unwrap();
    // Without a quorum, the next one waits.
    world.node(5).shutdown().await;
    world.node(6).shutdown().await;
    let waiting = orders.submit(LedgerEntry::Send(batch())).unwrap();

    // A replica calls the subscriber of findings from within its task, here when it gets an invalid message.
    let is_armed = AtomicBool::new(true);
    node.findings().subscribe(move || assert!(!is_armed.swap(false, Ordering::Relaxed), "the test has asked for this"));
    let mut events = node.topic_events();
    events.take();
    eventually("the halt", || {
        world.node(2).links().send(NodeId(1), orders.cluster, Bytes::from_static(b"noise"));
        orders.progress().borrow().halted.then_some(())
    })
    .await;

    assert!(in_time("the waiter's answer", waiting).await.is_err());
    let is_stopped = || orders.submit(LedgerEntry::Send(batch())).err().filter(|error| *error == SubmitError::Stopped);
    eventually("the refusal of submissions", is_stopped).await;
    assert!(matches!(events.take(), Some(Changed::Replicas(ledgers)) if ledgers.contains(&ORDERS)));
    let mut findings = node.findings().take().into_iter().map(|(finding, _)| finding);
    let halt = findings.find(|finding| finding.kind == Check::ReplicaHalted.kind()).unwrap();
    assert_eq!(halt.topic, Some(ORDERS.topic));
    assert!(halt.evidence.contains(&("reason".into(), "its task has panicked".into())), "{halt:?}");
    assert_eq!(orders.reader.high_watermark(), 1, "what it had can still be read");

    // The system ledger sequences another topic, whose replica starts on the same node and takes a batch.
    let other = LedgerId::new(TopicId([6; 16]), 0);
    let create = CreateTopic {
        name: "invoices".into(),
        id: other.topic,
        partitions: vec![(1..=4).map(NodeId).collect()],
        readers: Vec::new(),
        writers: Vec::new(),
        settings: Default::default(),
        beginnings: Vec::new(),
    };
    let system = node.replica(LedgerId::SYSTEM).unwrap();
    let created = system.submit(LedgerEntry::System(SystemChange::CreateTopic(create))).unwrap();
    assert_eq!(in_time("another topic", created).await.unwrap().outcome, Outcome::Recorded);
    let sent = eventually("its replica", || node.replica(other)).await.submit(LedgerEntry::Send(batch())).unwrap();
    assert_eq!(in_time("its batch", sent).await.unwrap().outcome, Outcome::Appended { base_offset: 0 });
    assert_eq!(node.tasks().failed(), ["replica"]);
    for node in &world.nodes {
        in_time("the shutdown", node.shutdown()).await;
    }
}
