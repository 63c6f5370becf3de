//! Seven organisations bear that two of them are away at once.

use waybill_compat_tests::librdkafka::create_topic_on;
use waybill_compat_tests::organisations::{Organisations, take};
use waybill_compat_tests::turn;

use crate::failures::exchange::over;

const SEVEN: [&str; 7] = ["acme", "globex", "notary", "observer", "initech", "hooli", "umbrella"];

#[test]
#[ignore = "slow: seven nodes under load"]
fn an_exchange_of_seven_organisations_goes_on_without_any_two() {
    let _turn = turn::take();
    let organisations = Organisations::with_nodes(&SEVEN.map(|name| (name, name)));
    let mut nodes = organisations.start();
    create_topic_on(&organisations.kafka("acme"), "orders", &[1, 2, 3, 4, 5, 6, 7], &[]).expect("a new topic");
    over(&organisations, ("acme", "globex"), "orders", 1, |exchange| {
        exchange.during("two of seven organisations are killed", || {
            let away = ["hooli", "observer"];
            away.into_iter().for_each(|name| take(&mut nodes, name).kill());
            (0..5).for_each(|_| exchange.goes_on("without two"));
            nodes.extend(away.map(|name| organisations.spawn(name)));
            nodes[5..].iter().for_each(|node| node.wait_until_open());
        });
    });
    nodes.into_iter().for_each(|node| node.terminate());
}
