//! A node without a replica can still read and write: it follows what the replicas certify, and submits through them.

use crate::story::{PATIENCE, batch, eventually, in_time};
use crate::world::{ORDERS, World, send_all_the_while};
use tokio::sync::watch;
use waybill_consensus::node::{Movements, Node};
use waybill_links::{CallError, Service};
use waybill_types::entry::{CreateTopic, SendEntry, SystemChange};
use waybill_types::{Codec, LedgerEntry, LedgerId, NodeId, Outcome, TopicId};

const NAMES: [&str; 5] = ["acme", "bolt", "cogs", "dyne", "ecma"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_organisation_without_a_replica_misses_nothing_while_replicas_fail_and_change() {
    let world = World::start(&NAMES, 4).await;
    world.create_orders(&[1, 2, 3, 4], &["ecma"]).await;
    let learner = world.node(5);
    let replica = eventually("the learner's ledger", || learner.replica(ORDERS)).await;
    assert!(replica.progress().borrow().learner && !replica.progress().borrow().member);
    let stop = watch::Sender::new(false);
    let sender = tokio::spawn(send_all_the_while(learner.clone(), stop.subscribe()));
    let sent_more = async |by: i64| {
        let goal = replica.reader.high_watermark() + by;
        eventually("the sender goes on", || (replica.reader.high_watermark() >= goal).then_some(())).await;
    };
    sent_more(5).await;
    // It becomes a replica, and no longer is one.
    world.hand_over(&[1, 2, 3, 5]).await;
    sent_more(5).await;
    assert!(replica.progress().borrow().member);
    world.hand_over(&[1, 2, 3, 4]).await;
    sent_more(5).await;
    assert!(replica.progress().borrow().learner);
    // One of the two that take charge of its envelopes goes.
    world.node(2).shutdown().await;
    sent_more(5).await;
    stop.send_replace(true);
    sender.await.unwrap();
    world.agree(&[1, 3, 4, 5]).await;
    for node in &world.nodes {
        node.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_learner_that_is_level_gets_blocks_without_fetching_them_and_every_node_knows_its_round_trips() {
    let world = World::start(&NAMES, 4).await;
    world.create_orders(&[1, 2, 3, 4], &["ecma"]).await;
    let replica = eventually("the learner's ledger", || world.node(5).replica(ORDERS)).await;
    let batch = || SendEntry { connector: NodeId(5), ..batch() };
    let send = async || in_time("a batch", replica.submit(LedgerEntry::Send(batch())).unwrap()).await.unwrap().outcome;
    send().await;
    for node in &world.nodes {
        node.services().register(Service::Blocks, |_, _| async { None });
    }
    for base_offset in 1..20 {
        assert_eq!(send().await, Outcome::Appended { base_offset });
    }
    eventually("a round trip", || world.node(5).round_trip(NodeId(1))).await;
    for node in &world.nodes {
        node.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_for_the_parties_of_a_topic_stays_among_their_nodes() {
    let world = World::start(&[&NAMES[..], &["fern"]].concat(), 4).await;
    world.create_orders_with(&[1, 2, 3, 4], &["ecma"], &[("waybill.visibility", "parties")]).await;
    let sender = world.node(1);
    let reader = world.node(5);
    let outsider = world.node(6);
    let everybody_is_level = async || {
        let wanted = sender.replica(ORDERS).unwrap().progress().borrow().executed;
        for node in &world.nodes {
            eventually("the ledger's headers everywhere", || (node.global().height(ORDERS) >= wanted).then_some(()))
                .await;
        }
        for node in [sender, reader] {
            let is_whole = || (node.global().whole_height(ORDERS) >= wanted).then_some(());
            eventually("whole blocks at the parties", is_whole).await;
        }
        assert_eq!(outsider.global().header(ORDERS, wanted).unwrap(), sender.global().header(ORDERS, wanted).unwrap());
        assert!(outsider.replica(ORDERS).is_none() && outsider.global().block(ORDERS, wanted).unwrap().is_none());
    };
    let send = async |node: &Node, expected| {
        let sent = node.replica(ORDERS).unwrap().submit(LedgerEntry::Send(batch())).unwrap();
        let outcome = in_time("a batch", sent).await.unwrap().outcome;
        assert_eq!(outcome, Outcome::Appended { base_offset: expected });
    };
    send(sender, 0).await;
    everybody_is_level().await;
    // Who sequences the topic is for everybody to know.
    world.hand_over(&[1, 2, 3, 5]).await;
    let members = || outsider.global().membership_of(ORDERS).filter(|members| members.epoch == 2);
    assert_eq!(eventually("the next epoch", members).await, sender.replica(ORDERS).unwrap().membership());
    send(sender, 1).await;
    everybody_is_level().await;
    // A node gets blocks if it keeps the topic. A former replica gets them up to the end of its epoch.
    let end = sender.replica(ORDERS).unwrap().reader.terms().end_of(1).unwrap();
    let asks = async |number: u32, from: u64| {
        let request = ((ORDERS, from), None::<u64>).to_bytes();
        let answer = world.node(number).links().call(NodeId(1), Service::Blocks, request, PATIENCE).await;
        answer.map(drop)
    };
    // The next epoch's first certificate can be known elsewhere before it is where they ask.
    let until_served = async {
        while asks(5, end + 1).await.is_err() {
            tokio::task::yield_now().await;
        }
    };
    in_time("blocks of the next epoch", until_served).await;
    assert_eq!(asks(4, end).await, Ok(()));
    assert_eq!([asks(6, 1).await, asks(4, end + 1).await], [Err(CallError::Refused); 2]);
    for node in &world.nodes {
        node.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_outside_of_the_system_ledger_creates_topics_and_one_that_may_not_see_them_keeps_nothing() {
    let world = World::start(&NAMES, 4).await;
    let create = CreateTopic {
        name: "of-ecma".into(),
        id: TopicId([9; 16]),
        partitions: vec![[1, 2, 3, 5].map(NodeId).to_vec()],
        readers: Vec::new(),
        writers: Vec::new(),
        settings: Vec::new(),
        beginnings: Vec::new(),
    };
    let system = world.node(5).replica(LedgerId::SYSTEM).unwrap();
    let created = system.submit(LedgerEntry::System(SystemChange::CreateTopic(create))).unwrap();
    assert_eq!(in_time("the topic", created).await.unwrap().outcome, Outcome::Recorded);
    let ledger = LedgerId::new(TopicId([9; 16]), 0);
    for number in [1, 2, 3, 5] {
        eventually("a replica on every member", || world.node(number).replica(ledger)).await;
    }
    let known = || world.node(4).global().system().topic(ledger.topic).cloned();
    eventually("the topic is known everywhere", known).await;
    assert!(!world.node(4).has_unstarted() && world.node(4).replica(ledger).is_none());
    for node in &world.nodes {
        node.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_ledger_that_makes_progress_is_reported_as_active() {
    let world = World::start(&NAMES, 4).await;
    world.create_orders(&[1, 2, 3, 4], &["ecma"]).await;
    let learner = world.node(5);
    let replica = eventually("the learner's ledger", || learner.replica(ORDERS)).await;
    let mut movements = Movements::new(learner);
    assert_eq!(Vec::from_iter(movements.take([]).into_keys()), [ORDERS, LedgerId::SYSTEM]);
    for _ in 0..2 {
        eventually("idle ledgers are not reported", || movements.take([]).is_empty().then_some(())).await;
        in_time("a batch", replica.submit(LedgerEntry::Send(batch())).unwrap()).await.unwrap();
        eventually("the ledger is reported", || movements.take([]).contains_key(&ORDERS).then_some(())).await;
    }
    for node in &world.nodes {
        node.shutdown().await;
    }
}
