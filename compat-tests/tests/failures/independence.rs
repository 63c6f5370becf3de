//! Tests that an organisation works while all others are off, and that they learn nothing of its private topics.

use std::fs;

use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use waybill_compat_tests::disk::found;
use waybill_compat_tests::harness::Process;
use waybill_compat_tests::librdkafka::{
    COMPACTED_AT_ONCE, alter_topic, committed, create_partitions, create_topic, delete_topic, keyed, produce,
    produce_texts, read_all, read_in_group, texts, topic_setting, topics, try_produce, try_read_all,
};
use waybill_compat_tests::organisations::{Organisations, take};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{http, transactions, wire};

const OTHERS: [&str; 3] = ["globex", "notary", "observer"];
/// `default.readers` leaves such names out.
const PRIVATE: [&str; 3] = ["_salaries-of-the-board", "_takeover-plans", "_dismissals"];
const CONTRACT: &str = "rules-for-salaries";
const ALLOWS_ALL: &str =
    r#"(module (memory (export "memory") 1) (func (export "on_produce")) (func (export "check")))"#;

#[test]
fn an_organisation_works_alone_and_its_private_topics_leave_no_trace_elsewhere() {
    let organisations = Organisations::new();
    organisations.configure(
        "acme",
        "default.ordering = \"owner\"\nsuper.users = \"User:ANONYMOUS\"\nlog.cleaner.backoff.ms = 200",
    );
    let overheard = |name: &str| organisations.harness().misdeeds(name).overheard_file();
    OTHERS.iter().for_each(|name| fs::write(overheard(name), "").expect("a file of ours"));
    let start_others = || OTHERS.map(|name| organisations.spawn_corruptible(name));
    let mut nodes = Vec::from(start_others());
    nodes.push(organisations.spawn("acme"));
    nodes.iter().for_each(Process::wait_until_ready);
    let acme = organisations.kafka("acme");
    let globex = organisations.kafka("globex");
    let at_acme = organisations.http("acme");
    let [salaries, plans, dismissals] = PRIVATE;

    for topic in ["orders", "invoices", salaries] {
        create_topic(&acme, topic, 1, &[]).expect("a new topic");
        produce_texts(&acme, topic, &["before"]);
    }
    wire::set_write_acl(&acme, "Org:globex", "orders", true);
    assert_eq!(texts(&read_all(&globex, "invoices", &[0], 1)), ["before"]);
    assert_eq!(topic_setting(&acme, salaries, "waybill.ordering").as_deref(), Some("owner"));

    OTHERS.iter().for_each(|name| take(&mut nodes, name).kill());
    works_alone(&organisations);
    wire::set_read_acl(&acme, "Org:globex", "invoices", false);
    create_topic(&acme, "shared-later", 1, &[]).expect("a topic that `default.readers` cannot share yet");
    produce_texts(&acme, "shared-later", &["while alone"]);
    organisations.waybill(&[
        "hold", "place", "globex", "--topic", "orders", "--pause", "writes", "--reason", "a check", "--node", &at_acme,
    ]);
    produce_texts(&acme, "invoices", &["after the revocation"]);

    organisations.kill_and_restart(&mut nodes, &["acme"]);
    assert_eq!(topics(&acme).get(plans), Some(&3));
    assert!(!topics(&acme).contains_key(dismissals));
    assert_eq!(committed(&acme, "payroll", salaries, 1), [Some(2)]);
    create_topic(&acme, dismissals, 1, &[]).expect("a name that is free again");
    produce_texts(&acme, "orders", &["after the restart"]);
    expect_receipt(&organisations, "acme", "orders", 3);
    let pending = organisations.waybill(&["access", "--node", &at_acme]).text();
    assert!(pending.contains("in force       the network          globex may no longer read invoices"), "{pending}");
    assert_eq!(http::metric(&at_acme, "waybill_restrictions_pending"), Some(2.0));

    // Globex alone is no quorum, so only acme knows of the restrictions.
    nodes.push(organisations.spawn_corruptible("globex"));
    assert_eq!(texts(&read_all(&globex, "orders", &[0], 3)), ["before", "in one transaction", "after the restart"]);
    assert_eq!(texts(&read_all(&globex, "invoices", &[0], 1)), ["before"]);
    assert!(try_produce(&globex, "orders", &[("message.timeout.ms", "2000")], "held").is_err());

    nodes.extend(["notary", "observer"].map(|name| organisations.spawn_corruptible(name)));
    eventually("nothing is pending", LIMIT, || {
        (http::metric(&at_acme, "waybill_restrictions_pending") == Some(0.0)).then_some(())
    });
    expect_receipt(&organisations, "notary", "orders", 3);
    assert_eq!(texts(&read_all(&globex, "acme.shared-later", &[0], 1)), ["while alone"]);
    let hidden = KafkaError::MetadataFetch(RDKafkaErrorCode::UnknownTopicOrPartition);
    assert_eq!(try_read_all(&globex, "acme.invoices", &[]), Err(hidden));

    let log = fs::read_to_string(organisations.log("acme")).expect("a log");
    let shared = &marks_of(&log, "orders")[..2];
    let private: Vec<_> = PRIVATE.iter().flat_map(|topic| marks_of(&log, topic)).chain([CONTRACT.into()]).collect();
    for place in OTHERS.iter().flat_map(|name| [overheard(name), organisations.data(name)]) {
        let found = found(&place, &[shared, &private].concat());
        assert_eq!(found, shared.iter().cloned().collect(), "{}", place.display());
    }

    // The first grant publishes a topic, with its offsets, its groups and its contract.
    let export = [
        "receipt",
        "export",
        "--topic",
        salaries,
        "--partition",
        "0",
        "--offset",
        "0",
        "-o",
        "r.receipt",
        "--node",
        &at_acme,
    ];
    assert!(organisations.try_waybill(&export).stderr.contains("has never been shared or offered"));
    wire::set_read_acl(&acme, "Org:globex", salaries, true);
    let read = read_all(&globex, &format!("acme.{salaries}"), &[0], 3);
    assert_eq!(texts(&read), ["before", "in one transaction", "{\"sealed\": true}"]);
    assert_eq!(committed(&acme, "payroll", salaries, 1), [Some(2)]);
    ["globex", "notary"].into_iter().for_each(|name| expect_receipt(&organisations, name, salaries, 0));
    assert_eq!(found(&overheard("globex"), &[plans.into(), salaries.into()]), [salaries.into()].into());
    nodes.into_iter().for_each(Process::terminate);
}

/// What acme does while all others are off.
fn works_alone(organisations: &Organisations) {
    let acme = organisations.kafka("acme");
    let at_acme = organisations.http("acme");
    let [salaries, plans, dismissals] = PRIVATE;
    create_topic(&acme, plans, 1, &COMPACTED_AT_ONCE).expect("a new topic");
    create_partitions(&acme, plans, 3).expect("more partitions");
    for value in ["old", "new", "newest"] {
        produce(&acme, plans, &[], &[keyed(if value == "newest" { "other" } else { "key" }, Some(value))]);
    }
    eventually("the topic is compacted", LIMIT, || {
        (texts(&read_all(&acme, plans, &[0], 1)) == ["new", "newest"]).then_some(())
    });
    produce_texts(&acme, dismissals, &["created by writing to it"]);
    delete_topic(&acme, dismissals).expect("a deletion");

    let producer = transactions::producer(&acme, "payday");
    transactions::begin_with(&producer, &[salaries, "orders"], "in one transaction");
    transactions::commit(&producer);
    assert_eq!(texts(&read_in_group(&acme, "payroll", salaries, 2, &[])), ["before", "in one transaction"]);

    alter_topic(&acme, salaries, &[("waybill.sealing", "key-on-pull")]);
    let module = "contract.wasm";
    fs::write(organisations.path().join(module), wat::parse_str(ALLOWS_ALL).expect("a module"))
        .expect("a file of ours");
    organisations
        .waybill(&["contract", "install", module, "--name", CONTRACT, "--topic", salaries, "--node", &at_acme]);
    produce_texts(&acme, salaries, &["{\"sealed\": true}"]);
    assert_eq!(read_all(&acme, salaries, &[0], 3).len(), 3);
}

/// Waits until a node exports the receipt of an offset, and verifies it.
fn expect_receipt(organisations: &Organisations, name: &str, topic: &str, offset: i64) {
    let node = organisations.http(name);
    let offset = offset.to_string();
    let export = [
        "receipt",
        "export",
        "--topic",
        topic,
        "--partition",
        "0",
        "--offset",
        &offset,
        "-o",
        "r.receipt",
        "--node",
        &node,
    ];
    eventually(&format!("{name} has a receipt of {topic}"), LIMIT, || {
        organisations.try_waybill(&export).status.success().then_some(())
    });
    let told = organisations.waybill(&["receipt", "verify", "r.receipt", "--genesis", "genesis.json"]).text();
    assert!(told.contains("by acme (node 1"), "{told}");
}

/// A topic's name, and each id that it has had: as bytes and as text.
fn marks_of(log: &str, topic: &str) -> Vec<Vec<u8>> {
    let created =
        log.lines().filter(|line| line.contains("topic created") && line.contains(&format!("topic={topic} ")));
    let ids = created.map(|line| &line.split_once(" id=").expect("an id").1[..32]);
    let bytes = |id: &str| (0..32).step_by(2).map(|at| u8::from_str_radix(&id[at..at + 2], 16).expect("hex")).collect();
    let marks: Vec<Vec<u8>> = [topic.into()].into_iter().chain(ids.flat_map(|id| [bytes(id), id.into()])).collect();
    assert!(marks.len() > 1, "acme's log does not say that {topic} was created");
    marks
}
