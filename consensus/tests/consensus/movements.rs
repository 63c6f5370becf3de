//! Tests that periodic work finds the replicas that have made progress, and leaves the others alone.

use crate::story::{batch, eventually, in_time};
use crate::world::{ORDERS, World};
use waybill_consensus::node::Movements;
use waybill_types::{LedgerEntry, LedgerId, TopicId};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_ledger_is_reported_at_first_and_after_each_block() {
    let world = World::start(&["acme", "bolt", "cogs", "dyne"], 4).await;
    world.create_orders(&[1, 2, 3, 4], &[]).await;
    let node = world.node(1);
    let mut movements = Movements::new(node);
    assert_eq!(movements.take([]).len(), node.replicas().len());

    let orders = node.replica(ORDERS).unwrap();
    for _ in 0..2 {
        eventually("a look without news", || movements.take([]).is_empty().then_some(())).await;
        in_time("a batch", orders.submit(LedgerEntry::Send(batch())).unwrap()).await.unwrap();
        eventually("the report of its block", || movements.take([]).remove(&ORDERS).flatten()).await;
    }

    let unknown = LedgerId::new(TopicId([6; 16]), 0);
    let further = movements.take([LedgerId::SYSTEM, unknown]);
    assert!(further[&LedgerId::SYSTEM].is_some() && further[&unknown].is_none());
    for node in &world.nodes {
        in_time("the shutdown", node.shutdown()).await;
    }
}
