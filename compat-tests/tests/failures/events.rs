//! Tests an organisation's events while its nodes and its webhook fail.
//!
//! The organisation has two gateways and a separate connector.

use serde_json::Value;
use waybill_compat_tests::events::{Receiver, Stream, consume};
use waybill_compat_tests::harness::Process;
use waybill_compat_tests::http;
use waybill_compat_tests::librdkafka::{create_topic, create_topic_on, delete_topic, keyed, produce};
use waybill_compat_tests::organisations::{Organisations, take};
use waybill_compat_tests::wait::{LIMIT, eventually};

const STORE: &str = "acme-store";
const NODES: [(&str, &str); 6] = [
    ("acme", "acme"),
    ("globex", "globex"),
    ("notary", "notary"),
    ("observer", "observer"),
    ("acme-2", "acme"),
    (STORE, "acme"),
];
/// More than the log has room for.
const MANY: usize = 40;

#[test]
#[ignore = "slow: takes several processor seconds"]
fn events_wait_for_a_webhook_outlive_a_node_and_announce_gaps() {
    let organisations = Organisations::with_connectors(&NODES, &[STORE]);
    let receiver = Receiver::start(200);
    let secret = format!("whsec_{}", "test".repeat(8));
    std::fs::write(organisations.path().join("secret"), &secret).expect("a file");
    for name in ["acme", "acme-2", STORE] {
        organisations.configure(name, "events.retention.bytes = 4096\nledger.retention = \"0s\"");
    }
    for name in ["acme", STORE] {
        organisations.configure(
            name,
            &format!("[webhooks.billing]\nurl = {:?}\nsecret.file = '../secret'\ntypes = ['sent']", receiver.url),
        );
    }
    organisations.configure("globex", "log.retention.check.interval.ms = 200\nevents.enable = false");
    let mut nodes = organisations.start();
    assert_eq!(http::get(&organisations.http("globex"), "/events").expect("an answer").0, 403);
    let globex = organisations.kafka("globex");
    let send = |topic, count| {
        produce(&globex, topic, &[("batch.num.messages", "1")], &vec![keyed("key", Some("value")); count])
    };
    let counts = |name, metric| {
        eventually(metric, LIMIT, || http::metric(&organisations.http(name), metric).filter(|count| *count > 0.0))
    };
    let taken_of = |topic: &str, count| {
        eventually("the webhook gets its events", LIMIT, || {
            let taken: Vec<Value> =
                receiver.taken(&secret).into_iter().filter(|event| event["data"]["topic"] == topic).collect();
            (taken.len() >= count).then_some(taken)
        })
    };

    send("orders", 1);
    let first = taken_of("orders", 1).remove(0);
    for name in ["acme", "acme-2", STORE] {
        assert_eq!(Stream::open(&organisations.http(name), "from=start", None).read(), first);
    }
    assert_eq!(consume(&organisations.kafka("acme-2"), 2)[0], first);
    receiver.answer(503);
    send("orders", MANY);
    counts("acme-2", "waybill_events_log_full");

    // Nothing is collected now. One ledger is cut meanwhile, and another one's topic deleted.
    let short_lived = [("retention.ms", "1"), ("file.delete.delay.ms", "0")];
    for topic in ["brief", "awaited"] {
        create_topic(&globex, topic, 1, &short_lived).expect("a topic");
    }
    // Not on acme-2: a witness cannot rule out that it was a party once, so its cuts would wait for the collector too.
    let replicas = ["globex", "acme", "notary", "observer"].map(|name| organisations.number(name) as i32);
    create_topic_on(&globex, "_private", &replicas, &short_lived).expect("a topic");
    send("brief", 2);
    counts("acme-2", "waybill_ledger_cut_blocks_total");
    send("deleted", 1);
    delete_topic(&globex, "deleted").expect("a deletion");
    take(&mut nodes, "acme").kill();
    receiver.answer(200);

    let orders = taken_of("orders", 1 + MANY);
    assert!(orders.iter().enumerate().all(|(offset, event)| event["data"]["first_offset"] == offset), "{orders:?}");
    assert_eq!(taken_of("brief", 1)[0]["data"]["reason"], "ledger_cut");
    // Its event or, if its ledger is cut by now, a gap.
    taken_of("deleted", 1);
    let mut late = Stream::open(&organisations.http(STORE), "", first["id"].as_str());
    assert_eq!(late.expect("gap")["data"]["reason"], "expired");

    // Alone, the last node cannot collect. It cuts a ledger that has no events for acme, and leaves one that has.
    eventually("the webhook has caught up", LIMIT, || {
        (http::metric(&organisations.http("acme-2"), "waybill_webhook_pending_events")? == 0.0).then_some(())
    });
    take(&mut nodes, STORE).kill();
    send("awaited", 2);
    send("_private", 2);
    eventually("the other ledger is cut", LIMIT, || {
        http::get(&organisations.http("acme-2"), "/v1/receipts/_private/0/0").filter(|(status, _)| *status == 410)
    });
    nodes.push(organisations.spawn(STORE));
    assert_eq!(taken_of("awaited", 1)[0]["data"]["first_offset"], 0);
    nodes.into_iter().for_each(Process::terminate);
}
