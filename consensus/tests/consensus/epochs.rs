//! A topic's replicas change three times under load: one is replaced, four become seven, and seven become four. The
//! sender keeps sending and loses nothing, and a receipt leads from the first replicas to the last.

use crate::story::eventually;
use crate::world::{ORDERS, World, send_all_the_while};
use tokio::sync::watch;
use waybill_receipts::receipt;
use waybill_types::LedgerId;

const NAMES: [&str; 7] = ["acme", "bolt", "cogs", "dyne", "ecma", "flux", "globex"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_are_replaced_added_and_removed_while_a_sender_goes_on() {
    let world = World::start(&NAMES, 7).await;
    world.create_orders(&[1, 2, 3, 4], &[]).await;
    let stop = watch::Sender::new(false);
    let sender = tokio::spawn(send_all_the_while(world.node(1).clone(), stop.subscribe()));
    let sent_more = async |by: i64| {
        let reader = world.node(1).replica(ORDERS).unwrap().reader.clone();
        let goal = reader.high_watermark() + by;
        eventually("the sender goes on", || (reader.high_watermark() >= goal).then_some(())).await;
    };
    sent_more(5).await;
    for members in [&[1, 2, 3, 5][..], &[1, 2, 3, 4, 5, 6, 7], &[1, 5, 6, 7]] {
        world.hand_over(members).await;
        sent_more(5).await;
        world.agree(members).await;
    }
    // Without one of them the others are just a quorum: those who came later vote, too.
    world.node(7).shutdown().await;
    sent_more(5).await;
    stop.send_replace(true);
    let sent = sender.await.unwrap();
    world.agree(&[1, 5, 6]).await;

    let global = world.node(5).global();
    let system = global.view(LedgerId::SYSTEM);
    let reader = world.node(5).replica(ORDERS).unwrap().reader.clone();
    let export = || receipt::export(&world.genesis, &system, &reader, "orders", sent - 1).ok();
    let receipt = eventually("a receipt of the last batch", export).await;
    assert_eq!(receipt.partition_steps.len(), 3);
    let story = receipt::verify(&receipt.to_text(), &world.genesis).unwrap();
    assert_eq!(story.checkpoint.epoch, 4);
    for node in &world.nodes {
        node.shutdown().await;
    }
}
