//! A network that changes while records flow: organisations join and leave, nodes are replaced, keys are renewed. Nobody but the
//! organisations' own roots has a say in it.

use waybill_compat_tests::librdkafka::create_topic_on;
use waybill_compat_tests::organisations::{Organisations, take};
use waybill_compat_tests::turn;

use crate::failures::exchange::{between, outsiders, over, under_load};

#[test]
#[ignore = "slow: each change of the network in turn, under load"]
fn organisations_join_and_leave_and_nodes_and_keys_are_replaced_while_records_flow() {
    let _turn = turn::take();
    let organisations = Organisations::with_latecomers(&[("initech", "initech"), ("notary-2", "notary")]);
    let mut nodes = organisations.start();
    under_load(&organisations, "orders", 3, |exchange| {
        exchange.during("an organisation joins", || {
            organisations.join("initech", &["acme", "globex", "notary"]);
            nodes.push(organisations.spawn("initech"));
            nodes[4].wait_until_open();
        });
        exchange.during("a node gets another key while it runs", || {
            let acme = take(&mut nodes, "acme");
            organisations.renew_running(&acme);
            (0..10).for_each(|_| exchange.goes_on("with another key"));
            nodes.push(acme);
        });
        exchange.during("it starts with both", || {
            take(&mut nodes, "acme").kill();
            nodes.push(organisations.spawn("acme"));
            nodes[4].wait_until_open();
        });
        exchange.during("a node gets another key", || {
            organisations.renew("globex");
            take(&mut nodes, "globex").terminate();
            exchange.goes_on("by acme's vote, too, with its new key");
            nodes.push(organisations.spawn("globex"));
            nodes[4].wait_until_open();
        });
        exchange.during("an organisation gets another root", || {
            organisations.replace_root("globex");
            nodes[4].reload();
            exchange.is_read("by globex with its new certificate");
        });
        exchange.during("a node is lost with its disk, and an empty one takes its place", || {
            take(&mut nodes, "notary").kill();
            organisations.dismiss("notary");
            organisations.join("notary-2", &[]);
            nodes.push(organisations.spawn("notary-2"));
            nodes[4].wait_until_open();
        });
    });
    // What some have among themselves is nobody else's business, also where everybody orders the global ledger.
    let nodes_but_the_newcomers = [1, 2, 4, 6];
    let for_parties = [("waybill.visibility", "parties")];
    create_topic_on(&organisations.kafka("acme"), "prices", &nodes_but_the_newcomers, &for_parties)
        .expect("a new topic");
    over(&organisations, ("acme", "globex"), "prices", 1, |exchange| exchange.goes_on("among themselves"));
    assert_eq!(outsiders(&organisations, "prices"), ["initech"]);
    // The newcomer trades as the others do. One organisation leaves, and then a node of another is away: that can only be borne if
    // somebody has taken the place of the one that has left.
    between(&organisations, ("initech", "acme"), "invoices", 3, |exchange| {
        exchange.during("an organisation leaves", || {
            organisations.leave("observer", &["acme", "globex", "initech"]);
            crate::failures::health::readyz(&organisations, "observer", 503, "has left the network");
            take(&mut nodes, "observer").terminate();
        });
        exchange.during("a node of another one is away", || {
            take(&mut nodes, "notary-2").kill();
            exchange.goes_on("without the notary");
            nodes.push(organisations.spawn("notary-2"));
            nodes[3].wait_until_open();
        });
    });
    assert_eq!(outsiders(&organisations, "prices"), ["initech"], "it has not come in the place of who has left");
    nodes.into_iter().for_each(|node| node.terminate());
}
