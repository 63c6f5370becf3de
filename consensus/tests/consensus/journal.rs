//! A journal drops its old segments without its node losing any vote or block.

use crate::story::{batch, eventually, in_time};
use crate::world::{ORDERS, World, send_all_the_while};
use std::fs;
use tokio::sync::watch;
use waybill_consensus::node::NodeError;
use waybill_types::entry::{CreateTopic, SendEntry, SystemChange};
use waybill_types::{LedgerEntry, LedgerId, NodeId, Outcome, TopicId};

const NAMES: [&str; 4] = ["acme", "bolt", "cogs", "dyne"];
const SEGMENT_BYTES: u64 = 32 << 10;
/// Nobody writes to it while the others' records go.
const IDLE: LedgerId = LedgerId::new(TopicId([6; 16]), 0);

async fn send(world: &World, number: u32, ledger: LedgerId) {
    let send = LedgerEntry::Send(SendEntry { connector: NodeId(number), ..batch() });
    let sent = world.node(number).replica(ledger).unwrap().submit(send).unwrap();
    assert!(matches!(in_time("a batch", sent).await.unwrap().outcome, Outcome::Appended { .. }));
}

fn oldest_segment(world: &World, number: u32) -> u64 {
    let files = fs::read_dir(world.dir(number).join("journal")).unwrap().flatten();
    let names = files.filter_map(|file| file.file_name().into_string().ok());
    let numbers = names.filter_map(|name| u64::from_str_radix(name.strip_suffix(".segment")?, 16).ok());
    numbers.min().unwrap()
}

/// Sends until every node has removed so many segments more.
async fn shorten_journals(world: &World) {
    let stop = watch::Sender::new(false);
    let sender = tokio::spawn(send_all_the_while(world.node(1).clone(), stop.subscribe()));
    for number in 1..=4 {
        let goal = oldest_segment(world, number) + 8;
        let is_shorter = || (oldest_segment(world, number) >= goal).then_some(());
        eventually(&format!("node {number} shortens its journal"), is_shorter).await;
    }
    stop.send_replace(true);
    sender.await.unwrap();
}

/// Without another, node 4 is needed for a quorum.
async fn votes(world: &mut World) {
    world.node(3).shutdown().await;
    send(world, 1, ORDERS).await;
    send(world, 1, IDLE).await;
    world.restart(3).await.unwrap();
    world.agree(&[1, 3, 4]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: takes ten processor seconds or more"]
async fn a_node_votes_on_with_what_is_left_of_its_journal() {
    let mut world = World::start_with(&NAMES, 4, 2 * SEGMENT_BYTES, Some(SEGMENT_BYTES)).await;
    world.create_orders(&[1, 2, 3, 4], &[]).await;
    let create = CreateTopic {
        name: "idle".into(),
        id: IDLE.topic,
        partitions: vec![[1, 2, 3, 4].map(NodeId).to_vec()],
        readers: Vec::new(),
        writers: Vec::new(),
        settings: Vec::new(),
        beginnings: Vec::new(),
    };
    let created =
        world.node(1).replica(LedgerId::SYSTEM).unwrap().submit(LedgerEntry::System(SystemChange::CreateTopic(create)));
    assert_eq!(in_time("the topic", created.unwrap()).await.unwrap().outcome, Outcome::Recorded);
    eventually("the idle ledger", || world.node(1).replica(IDLE)).await;
    send(&world, 1, IDLE).await;

    shorten_journals(&world).await;
    world.node(4).shutdown().await;
    world.restart(4).await.unwrap();
    votes(&mut world).await;

    // What the archive had comes from the others.
    world.node(4).shutdown().await;
    fs::remove_dir_all(world.dir(4).join("archive")).unwrap();
    world.restart(4).await.unwrap();
    votes(&mut world).await;

    // One note stands in for the other; without both, nobody knows what the node has promised.
    shorten_journals(&world).await;
    world.node(4).shutdown().await;
    fs::write(world.dir(4).join("journal.recovery"), b"noise").unwrap();
    world.restart(4).await.unwrap();
    votes(&mut world).await;
    world.node(4).shutdown().await;
    fs::remove_file(world.dir(4).join("journal.recovery")).unwrap();
    fs::remove_file(world.dir(4).join("journal.earlier-recovery")).unwrap();
    let refused = world.restart(4).await.err();
    assert!(matches!(refused, Some(NodeError::PromisesLost { .. })), "{refused:?}");
    for number in 1..=3 {
        world.node(number).shutdown().await;
    }
}
