//! A core that grows and shrinks, and members that take part only in their own trade.

use std::collections::BTreeSet;
use std::fs;

use serde_json::Value;
use waybill_compat_tests::companies::Machine;
use waybill_compat_tests::librdkafka::{create_topic, create_topic_on, produce_texts, read_all, replicas, texts};
use waybill_compat_tests::organisations::{Organisations, Process, take};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{disk, http, operator, turn, wire};

const MAJORITY: [&str; 3] = ["acme", "globex", "notary"];
const LATER: [&str; 3] = ["initech", "umbrella", "hooli"];
const SECRET: &str = "what a former reader must not keep";

fn waybill(organisations: &Organisations, node: &str, line: &str) -> String {
    let line = format!("{line} --node {}", organisations.http(node));
    organisations.waybill(&line.split_whitespace().collect::<Vec<_>>()).text()
}

fn start<'o>(organisations: &'o Organisations, nodes: &mut Vec<Process<'o>>, names: &[&'static str]) {
    nodes.extend(names.iter().map(|name| organisations.spawn(name)));
    nodes.iter().for_each(Process::wait_until_open);
}

fn expect_replicas(broker: &str, topic: &str, nodes: &[i32]) {
    eventually(&format!("{topic} is on nodes {nodes:?}"), LIMIT, || {
        BTreeSet::from_iter(&replicas(broker, topic)[0]).into_iter().eq(nodes).then_some(())
    });
}

/// The organisations that a node has a link to, or tries to.
fn linked(organisations: &Organisations, node: &str) -> BTreeSet<String> {
    let rules: Value = serde_json::from_str(&waybill(organisations, node, "network rules --json")).expect("JSON");
    let nodes = rules["nodes"].as_array().expect("a list").iter();
    nodes.map(|node| node["organisation"].as_str().expect("a name").to_owned()).filter(|org| org != node).collect()
}

/// Exports a receipt until both sides have signed for this delivery, which they do in either order, and verifies it against the
/// genesis as it was signed. Returns its size and story.
fn receipt(organisations: &Organisations, node: &str, what: &str, receiver: &str) -> (u64, String) {
    eventually(&format!("{receiver} and its sender have signed for {what}"), LIMIT, || {
        waybill(organisations, node, &format!("receipt export {what} -o r.receipt"));
        let story = organisations.waybill(&["receipt", "verify", "r.receipt", "--genesis", "first.json"]).text();
        let says =
            |level| story.lines().any(|line| line.starts_with(level) && line.contains(&format!("by {receiver}")));
        let size = fs::metadata(organisations.path().join("r.receipt")).expect("the receipt").len();
        (says("retrieved") && says("received")).then_some((size, story))
    })
}

fn audits(organisations: &Organisations, node: &str, topic: &str, batches: usize) {
    eventually(&format!("{node} can audit {topic}"), LIMIT, || {
        let audit =
            organisations.try_waybill(&["audit", "--topic", topic, "--json", "--node", &organisations.http(node)]);
        (audit.text().lines().count() == batches).then_some(())
    });
}

#[test]
#[ignore = "slow: seven organisations, and each change of the core in turn"]
fn the_system_ledger_and_auto_topics_follow_the_core_from_one_node_to_seven_and_back_to_four() {
    let _turn = turn::take();
    let later = ["notary", "observer", "initech", "umbrella", "hooli"].map(|name| (name, name, name));
    let organisations = Organisations::with_successors(&[("acme", "acme"), ("globex", "globex")], &later);
    fs::copy(organisations.path().join("genesis.json"), organisations.path().join("first.json")).expect("a copy");
    let (mut nodes, acme, globex) = (organisations.start(), organisations.kafka("acme"), organisations.kafka("globex"));
    create_topic(&acme, "orders", 1, &[("waybill.ordering", "auto")]).expect("a new topic");
    produce_texts(&acme, "orders", &["one"]);
    expect_replicas(&acme, "orders", &[1]);

    let mut core = vec!["acme", "globex"];
    let mut grow = |nodes: &mut Vec<_>, names: &[&'static str]| {
        for name in names {
            organisations.join(name, &core[..=core.len() / 2]);
            start(&organisations, nodes, &[name]);
            core.push(name);
        }
    };
    let system_is_on = |count: usize| {
        eventually(&format!("the system ledger has {count} replicas"), LIMIT, || {
            let network = waybill(&organisations, "globex", "network rules --json");
            (network.matches("\"orders_system_ledger\": true").count() == count).then_some(())
        });
    };
    grow(&mut nodes, &["notary", "observer"]);
    system_is_on(4);
    expect_replicas(&acme, "orders", &[1, 2, 3, 4]);
    take(&mut nodes, "acme").kill();
    create_topic(&globex, "invoices", 1, &[]).expect("a topic without the founder");
    start(&organisations, &mut nodes, &["acme"]);

    grow(&mut nodes, &LATER);
    system_is_on(7);
    expect_replicas(&acme, "orders", &[1, 2, 3, 4, 5, 6, 7]);
    create_topic_on(&globex, "prices", &[2, 1, 5, 6], &[]).expect("a topic");
    produce_texts(&acme, "orders", &["two"]);

    organisations.set_role("hooli", "member", &["hooli", "acme", "globex", "notary"]);
    organisations.set_role("umbrella", "member", &["umbrella", "acme", "globex", "notary"]);
    organisations.set_role("initech", "member", &["initech", "acme", "globex"]);
    system_is_on(4);
    expect_replicas(&acme, "orders", &[1, 2, 3, 4]);
    expect_replicas(&globex, "prices", &[1, 2, 3, 4]);
    for name in LATER.into_iter().chain(["observer"]) {
        take(&mut nodes, name).kill();
    }
    create_topic(&acme, "returns", 1, &[]).expect("a topic, with three of seven organisations");
    produce_texts(&acme, "orders", &["three"]);
    assert_eq!(texts(&read_all(&globex, "orders", &[0], 3)), ["one", "two", "three"]);
    receipt(&organisations, "globex", "--topic orders --partition 0 --offset 2", "globex");
    // Raft has a majority too, or the notary would not hear of what acme orders alone.
    create_topic(&acme, "notes", 1, &[("waybill.ordering", "owner")]).expect("a topic");
    produce_texts(&acme, "notes", &["one"]);
    audits(&organisations, "notary", "notes", 1);
}

#[test]
fn members_have_only_their_own_trade_and_change_nothing_for_the_others() {
    let _turn = turn::take();
    let organisations = Organisations::with_latecomers(&LATER.map(|name| (name, name)));
    fs::copy(organisations.path().join("genesis.json"), organisations.path().join("first.json")).expect("a copy");
    organisations.configure("acme", "super.users = 'User:ANONYMOUS'");
    let (mut nodes, acme) = (organisations.start(), organisations.kafka("acme"));
    let [initech, umbrella, _] = LATER.map(|name| organisations.kafka(name));
    create_topic(&acme, "orders", 1, &[]).expect("a new topic");
    produce_texts(&acme, "orders", &[SECRET]);
    let first = "--topic orders --partition 0 --offset 0";
    let (size, _) = receipt(&organisations, "acme", first, "globex");

    LATER.iter().for_each(|name| organisations.join_as_member(name, &MAJORITY));
    start(&organisations, &mut nodes, &LATER);
    wire::set_read_acl(&acme, "Org:initech", "orders", true);
    wire::set_write_acl(&acme, "Org:umbrella", "orders", true);
    produce_texts(&umbrella, "acme.orders", &["from a member"]);
    assert_eq!(texts(&read_all(&initech, "orders", &[0], 2)), [SECRET, "from a member"]);
    for format in ["1", "2"] {
        let second = format!("--topic orders --partition 0 --offset 1 --format {format}");
        assert!(receipt(&organisations, "initech", &second, "initech").1.contains("by umbrella"));
    }
    let (now, story) = receipt(&organisations, "acme", &format!("{first} --receiver globex"), "globex");
    assert!(now <= size + 200 && !story.contains("initech"), "{size} bytes before the joins, and now {now}: {story}");

    let core = || ["acme", "globex", "notary", "observer"].into_iter();
    let with_core = |partners: &[&'static str]| core().chain(partners.iter().copied()).map(String::from).collect();
    assert_eq!(linked(&organisations, "hooli"), with_core(&[]));
    assert_eq!(linked(&organisations, "initech"), with_core(&["umbrella"]));
    let audit = organisations.try_waybill(&["audit", "--topic", "orders", "--node", &organisations.http("hooli")]);
    assert!(audit.stderr.contains("hooli is a member"), "{}", audit.stderr);
    let refusal = create_topic_on(&acme, "unasked", &[1, 2, 3, 7], &[]).expect_err("a member's vote");
    assert_eq!(refusal.1, rdkafka::error::RDKafkaErrorCode::InvalidReplicaAssignment);

    // A member's topics have seats at the core, or none but its own. The core can audit both.
    for (topic, ordering) in [("offers", "network"), ("stock", "owner")] {
        create_topic(&initech, topic, 1, &[("waybill.ordering", ordering)]).expect("a member's topic");
        wire::set_read_acl(&initech, "Org:umbrella", topic, true);
        produce_texts(&initech, topic, &["one"]);
        assert_eq!(texts(&read_all(&umbrella, &format!("initech.{topic}"), &[0], 1)), ["one"]);
        audits(&organisations, "observer", topic, 1);
    }
    let seats = replicas(&initech, "offers").remove(0);
    assert!(seats.len() == 4 && seats.iter().all(|node| *node <= 5) && seats.contains(&5), "{seats:?}");

    take(&mut nodes, "initech").kill();
    take(&mut nodes, "umbrella").kill();
    wire::set_read_acl(&acme, "Org:initech", "orders", false);
    wire::set_read_acl(&acme, "Org:umbrella", "orders", true);
    produce_texts(&acme, "orders", &["while they are off"]);
    operator::erase(&organisations.http("acme"), "orders", 0, "0");
    let (status, health) = http::get(&organisations.http("acme"), "/readyz").expect("an answer");
    assert!(status == 200 && !health.contains("initech"), "{health}");
    let keeps_secret = || !disk::found(&organisations.data("initech"), &[SECRET.into()]).is_empty();
    assert!(keeps_secret());
    start(&organisations, &mut nodes, &["initech", "umbrella"]);
    assert_eq!(texts(&read_all(&umbrella, "orders", &[0], 0)), ["from a member", "while they are off"]);
    eventually("the former reader has carried out the erasure", LIMIT, || (!keeps_secret()).then_some(()));

    organisations.set_role("umbrella", "core", &["umbrella", "acme", "globex", "notary"]);
    organisations.set_role("hooli", "core", &["hooli", "acme", "globex", "notary"]);
    produce_texts(&initech, "stock", &["two"]);
    for name in ["hooli", "umbrella"] {
        audits(&organisations, name, "orders", 3);
        audits(&organisations, name, "stock", 2);
    }
    nodes.into_iter().for_each(Process::terminate);
}

#[test]
fn a_former_reader_carries_out_erasures_of_what_it_got_just_before_a_crash() {
    let _turn = turn::take();
    let acme = Machine::founder("acme");
    let mut globex = Machine::guest(&acme.invite("globex"), false);
    globex.wait_for_first_flush();
    acme.trade(("globex", &globex), "orders");
    produce_texts(&acme.kafka(), "orders", &[SECRET]);
    assert_eq!(read_all(&globex.kafka(), "orders", &[0], 2).len(), 2);
    let data = globex.path("node");
    let keeps_secret = || !disk::found(&data, &[SECRET.into()]).is_empty();
    eventually("globex has a copy", LIMIT, || keeps_secret().then_some(()));
    acme.revoke(("globex", &globex), "orders");
    globex.kill();
    operator::erase(&acme.http(), "orders", 0, "1");
    globex.start();
    eventually("the former reader has carried out the erasure", LIMIT, || (!keeps_secret()).then_some(()));
}
