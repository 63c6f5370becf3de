//! Nodes continue from a cut when no peer has the blocks that they lack: after being away, after losing their archive,
//! and as new replicas.

use crate::story::{batch, eventually, in_time};
use crate::world::{ORDERS, World};
use std::fs;
use waybill_ledger::global::CutLimits;
use waybill_types::entry::{Advance, SendEntry};
use waybill_types::{LedgerEntry, NodeId, Offset, Outcome};

const SEGMENT_BYTES: u64 = 32 << 10;

async fn order(world: &World, number: u32, entry: LedgerEntry) {
    let executed = world.node(number).replica(ORDERS).unwrap().submit(entry).unwrap();
    let outcome = in_time("a transaction", executed).await.unwrap().outcome;
    assert!(!matches!(outcome, Outcome::Rejected(_)), "{outcome:?}");
}

/// Sends more batches than votes can bring a replica, deletes them all, and has these nodes cut them off.
async fn send_and_cut(world: &World, nodes: &[u32]) {
    for _ in 0..150 {
        order(world, 1, LedgerEntry::Send(batch())).await;
    }
    let log_start = world.node(1).replica(ORDERS).unwrap().reader.high_watermark();
    order(world, 1, LedgerEntry::Advance(Advance { log_start })).await;
    for node in nodes.iter().map(|number| world.node(*number)) {
        let is_cut = || {
            let is_done =
                !node.global().cut(ORDERS, node.org(), CutLimits { time_ms: u64::MAX, offset: Offset::MAX }).unwrap();
            (is_done && node.global().cut_at(ORDERS).next_offset == log_start).then_some(())
        };
        eventually("the cut", is_cut).await;
    }
    order(world, 1, LedgerEntry::Send(batch())).await;
}

/// The node has skipped blocks, and without node 2 it is needed for a quorum.
async fn has_skipped_and_votes(world: &mut World, number: u32) {
    world.agree(&[1, number]).await;
    assert!(world.node(number).replica(ORDERS).unwrap().reader.skipped_height() > 0);
    world.node(2).shutdown().await;
    order(world, 1, LedgerEntry::Send(batch())).await;
    world.restart(2).await.unwrap();
    let height = world.node(1).replica(ORDERS).unwrap().reader.executed_height();
    eventually("its global ledger goes on", || {
        (world.node(number).global().whole_height(ORDERS) >= height).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_go_on_from_a_cut() {
    let mut world =
        World::start_with(&["acme", "bolt", "cogs", "dyne", "edge", "flux"], 4, SEGMENT_BYTES, Some(SEGMENT_BYTES))
            .await;
    world.create_orders(&[1, 2, 3, 4], &["flux"]).await;
    order(&world, 1, LedgerEntry::Send(batch())).await;

    // A replica and a learner were away.
    world.node(4).shutdown().await;
    world.node(6).shutdown().await;
    send_and_cut(&world, &[1, 2, 3, 5]).await;
    world.restart(4).await.unwrap();
    world.restart(6).await.unwrap();
    has_skipped_and_votes(&mut world, 4).await;
    world.agree(&[1, 6]).await;
    order(&world, 6, LedgerEntry::Send(SendEntry { connector: NodeId(6), ..batch() })).await;

    world.hand_over(&[1, 2, 4, 5]).await;
    has_skipped_and_votes(&mut world, 5).await;

    // Its journal has promises of the second epoch, and its ledger begins again in the first.
    send_and_cut(&world, &[1, 2, 3, 4, 5]).await;
    world.node(4).shutdown().await;
    fs::remove_dir_all(world.dir(4).join("archive")).unwrap();
    world.restart(4).await.unwrap();
    has_skipped_and_votes(&mut world, 4).await;
    for node in &world.nodes {
        node.shutdown().await;
    }
}
