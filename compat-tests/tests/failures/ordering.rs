//! A topic changes between the network's ordering and its owner's while clients use it.

use rdkafka::types::RDKafkaErrorCode;
use waybill_compat_tests::librdkafka::{
    alter_topic, create_topic, produce_texts, read_all, replicas, texts, try_alter_topic,
};
use waybill_compat_tests::organisations::{ACME_NODES, Organisations, Process, take};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{turn, wire};

use crate::failures::exchange;

const PARTITIONS: i32 = 3;

#[test]
#[ignore = "slow: changes the ordering twice, and kills three nodes"]
fn the_ordering_changes_under_load_and_any_one_of_three_own_nodes_may_be_killed() {
    let _turn = turn::take();
    let organisations = Organisations::with_three_nodes_at_acme();
    for name in ACME_NODES {
        organisations.configure(name, "default.ordering = \"auto\"\nsuper.users = \"User:ANONYMOUS\"");
    }
    let mut nodes = organisations.start();
    let (acme, at_globex) = (organisations.brokers("acme"), organisations.http("globex"));
    let own = ACME_NODES.map(|name| i32::try_from(organisations.number(name)).expect("a small number"));
    // For each partition: how many replicas it has, and how many of them are acme's.
    let placed = |topic| -> Vec<(usize, usize)> {
        let count = |nodes: Vec<i32>| (nodes.len(), nodes.iter().filter(|node| own.contains(node)).count());
        replicas(&acme, topic).into_iter().map(count).collect()
    };
    let expect = |topic, each: (usize, usize)| {
        eventually(&format!("{topic} has {each:?}"), LIMIT, || {
            placed(topic).iter().all(|it| *it == each).then_some(())
        });
    };

    // `default.readers` shares the first from the start, and leaves the second out.
    create_topic(&acme, "orders", PARTITIONS, &[]).expect("a new topic");
    create_topic(&acme, "_prices", 1, &[]).expect("a new topic");
    expect("orders", (4, 1));
    expect("_prices", (3, 3));
    produce_texts(&acme, "_prices", &["private"]);
    wire::set_read_acl(&organisations.kafka("acme"), "Org:globex", "_prices", true);
    expect("_prices", (4, 1));
    produce_texts(&acme, "_prices", &["shared"]);
    assert_eq!(texts(&read_all(&organisations.kafka("globex"), "acme._prices", &[0], 2)), ["private", "shared"]);

    exchange::over(&organisations, ("acme", "globex"), "orders", PARTITIONS, |exchange| {
        let by_owner = [("waybill.ordering", "owner")];
        assert_eq!(try_alter_topic(&acme, "orders", &by_owner), Err(RDKafkaErrorCode::InvalidConfig));
        organisations.waybill(&["access", "consent", "acme.orders", "--node", &at_globex]);
        exchange.during("the change to the owner", || {
            eventually("acme has the consent", LIMIT, || try_alter_topic(&acme, "orders", &by_owner).ok());
            expect("orders", (3, 3));
        });
        for name in ACME_NODES {
            exchange.during(&format!("{name} is killed"), || take(&mut nodes, name).kill());
            exchange.is_read(&format!("without {name}"));
            nodes.push(organisations.spawn(name));
            nodes.iter().for_each(Process::wait_until_open);
        }
        exchange.during("the change back", || {
            alter_topic(&acme, "orders", &[("waybill.ordering", "network")]);
            expect("orders", (4, 1));
        });
    });
    nodes.into_iter().for_each(Process::terminate);
}
