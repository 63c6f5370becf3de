//! Tests switching a topic between the network's ordering and its owner's while real clients use it.

use waybill_compat_tests::harness::Process;
use waybill_compat_tests::librdkafka::{alter_topic, create_topic, replicas, topic_setting};
use waybill_compat_tests::organisations::{ACME_NODES, Organisations, take};
use waybill_compat_tests::turn;
use waybill_compat_tests::wait::{LIMIT, eventually};

use crate::failures::exchange;

const PARTITIONS: i32 = 3;

#[test]
#[ignore = "slow: changes the ordering twice, and kills three nodes"]
fn the_ordering_changes_under_load_and_any_one_of_three_own_nodes_may_be_killed() {
    let _turn = turn::take();
    let organisations = Organisations::with_three_nodes_at_acme();
    for name in ACME_NODES {
        organisations.configure(name, "default.ordering = \"auto\"");
    }
    let mut nodes = organisations.start();
    let acme = organisations.brokers("acme");
    let at_globex = organisations.http("globex");
    let own = ACME_NODES.map(|name| i32::try_from(organisations.number(name)).expect("a small number"));
    // Metadata also lists a leader that only learns, so acme's nodes can be counted only if they are all there is.
    let expect = |topic, by_owner: bool| {
        let fits = |nodes: &Vec<i32>| {
            let others = nodes.iter().filter(|node| !own.contains(node)).count();
            if by_owner { (nodes.len(), others) == (3, 0) } else { others == 3 }
        };
        eventually(&format!("{topic} is on its replicas"), LIMIT, || {
            replicas(&acme, topic).iter().all(fits).then_some(())
        });
    };

    create_topic(&acme, "orders", PARTITIONS, &[]).expect("a new topic");
    expect("orders", false);

    exchange::over(&organisations, "acme", "globex", "orders", PARTITIONS, |exchange| {
        let asks_for_owner = || {
            alter_topic(&acme, "orders", &[("waybill.ordering", "owner")]);
            topic_setting(&acme, "orders", "waybill.ordering").filter(|ordering| ordering == "owner")
        };
        assert_eq!(asks_for_owner(), None, "globex has not agreed");
        organisations.waybill(&["access", "consent", "acme.orders", "--node", &at_globex]);
        exchange.during("the change to the owner", || {
            eventually("acme has the consent", LIMIT, asks_for_owner);
            expect("orders", true);
        });
        for name in ACME_NODES {
            exchange.during(&format!("{name} is killed"), || take(&mut nodes, name).kill());
            exchange.is_read(&format!("without {name}"));
            nodes.push(organisations.spawn(name));
            nodes.iter().for_each(Process::wait_until_ready);
        }
        exchange.during("the change back", || {
            alter_topic(&acme, "orders", &[("waybill.ordering", "network")]);
            expect("orders", false);
        });
    });
    nodes.into_iter().for_each(Process::terminate);
}
