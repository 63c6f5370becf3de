//! A partition without a quorum says so, and does not hold up a producer's other partitions. Its owner's node leads it again after a failure.

use std::time::Duration;

use super::health::readyz;
use rdkafka::producer::Producer;
use waybill_compat_tests::http;
use waybill_compat_tests::librdkafka::{
    self, create_topic, create_topic_on, produce_texts, read_all, send, text, texts,
};
use waybill_compat_tests::organisations::{Organisations, Process, take};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::wire::{self, produce_batch, record_batch};

const NOT_ENOUGH_REPLICAS: i16 = 19;
const REQUEST_TIMED_OUT: i16 = 7;

#[test]
fn producers_are_answered_and_go_on_with_healthy_partitions() {
    let names = ["acme", "globex", "notary", "observer", "initech"];
    let organisations = Organisations::with_nodes(&names.map(|name| (name, name)));
    organisations.configure("acme", "super.users = 'User:ANONYMOUS'");
    let (mut nodes, acme) = (organisations.start(), organisations.kafka("acme"));
    let number = |name| organisations.number(name) as i32;
    // Two nodes will go: both are replicas of one topic, and one of the other.
    for (topic, replicas) in
        [("stuck", ["acme", "globex", "notary", "observer"]), ("healthy", ["acme", "globex", "notary", "initech"])]
    {
        create_topic_on(&acme, topic, &replicas.map(number), &[]).expect("a new topic");
    }
    let producer = librdkafka::producer(&acme, &[("enable.idempotence", "true")]);
    let send_to_both = |round: usize| {
        send(&producer, "stuck", 2 * round, &text(&round.to_string()));
        send(&producer, "healthy", 2 * round + 1, &text(&round.to_string()));
    };
    send_to_both(0);
    producer.flush(LIMIT).expect("all replicas are there");

    take(&mut nodes, "notary").kill();
    let hanging = take(&mut nodes, "observer");
    hanging.hang();
    // The link to a node that hangs is still up, so this batch is taken. The answer does not wait for its time-out of 30 s.
    let raw = || produce_batch(&acme, "stuck", 0, &record_batch(wire::Producer::NONE, &["raw"])).0;
    let first = raw();
    assert!([REQUEST_TIMED_OUT, NOT_ENOUGH_REPLICAS].contains(&first), "{first}");
    assert_eq!(raw(), NOT_ENOUGH_REPLICAS);
    let awaited = format!("node {} of notary, node {} of observer", number("notary"), number("observer"));
    says_whom_it_waits_for(&organisations, &awaited);
    let metadata = |topic| producer.client().fetch_metadata(Some(topic), LIMIT).expect("an answer");
    for (topic, in_sync) in [("stuck", 0), ("healthy", 3)] {
        let metadata = metadata(topic);
        let partition = &metadata.topics()[0].partitions()[0];
        assert_eq!((partition.leader(), partition.error(), partition.isr().len()), (number("acme"), None, in_sync));
    }
    assert_eq!(texts(&read_all(&acme, "stuck", &[0], 1)), ["0"], "reading goes on");
    for round in 1..20 {
        send_to_both(round);
        eventually("the healthy partition acknowledges", Duration::from_secs(25), || {
            producer.poll(Duration::ZERO);
            producer.context().offset(2 * round + 1)
        });
    }

    hanging.wake();
    producer.flush(LIMIT).expect("the quorum is back");
    assert_eq!(producer.context().failures(), []);
    let mut read = texts(&read_all(&acme, "stuck", &[0], 20));
    read.retain(|value| value != "raw");
    assert_eq!(read, (0..20).map(|round| round.to_string()).collect::<Vec<_>>());
    assert!(!get(&organisations, "/readyz").contains("cannot be written"));
    assert!(!get(&organisations, "/").contains("cannot be written"));
    nodes.extend([hanging, organisations.spawn("notary")]);
    the_owner_gets_its_view_back(&organisations, &mut nodes);
}

fn get(organisations: &Organisations, path: &str) -> String {
    http::get(&organisations.http("acme"), path).map(|(_, text)| text).unwrap_or_default()
}

fn says_whom_it_waits_for(organisations: &Organisations, awaited: &str) {
    readyz(
        organisations,
        "acme",
        200,
        &format!("warning: 1 partition(s) cannot be written: stuck (0) waits for {awaited}"),
    );
    let metrics = get(organisations, "/metrics");
    let series: Vec<_> = metrics.lines().filter(|line| line.starts_with("waybill_partition_unwritable{")).collect();
    assert!(series.len() == 2 && series.iter().all(|line| line.contains(r#"topic="stuck""#)), "{series:?}");
    for path in ["/", "/ui/topic?name=stuck"] {
        let page = get(organisations, path);
        assert!(page.contains("1 partition(s) cannot be written") && page.contains(awaited), "{page}");
        assert!(!page.contains(">writable<"), "{page}");
    }
}

fn the_owner_gets_its_view_back<'o>(organisations: &'o Organisations, nodes: &mut Vec<Process<'o>>) {
    let (acme, globex) = (organisations.kafka("acme"), organisations.kafka("globex"));
    let leads = || {
        let metrics = get(organisations, "/metrics");
        metrics.contains(r#"waybill_pbft_primary{topic="shared",partition="0"} 1"#).then_some(())
    };
    create_topic(&acme, "shared", 1, &[]).expect("a new topic");
    wire::set_write_acl(&acme, "Org:globex", "shared", true);
    produce_texts(&globex, "shared", &["with acme"]);
    eventually("acme leads its topic", LIMIT, leads);
    take(nodes, "acme").kill();
    produce_texts(&globex, "shared", &["without acme"]);
    nodes.push(organisations.spawn("acme"));
    eventually("acme leads again, after it has asked", LIMIT, || {
        http::metric(&organisations.http("acme"), "waybill_pbft_views_reclaimed_total").filter(|asked| *asked > 0.0)?;
        leads()
    });
    produce_texts(&acme, "shared", &["back"]);
}
