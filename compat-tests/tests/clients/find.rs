//! Tests searching for a record, as a clerk would for an order number.
//!
//! This covers `waybill find`, and `--key` in `receipt export` and `payload erase`.

use std::fs;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use waybill_compat_tests::companies::Machine;
use waybill_compat_tests::contracts::QUARANTINES_ALL;
use waybill_compat_tests::librdkafka::{
    COMPACTED_AT_ONCE, Record, create_shared_topic, create_topic, keyed, produce_together, read_all, topics,
};
use waybill_compat_tests::organisations::{Organisations, take};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{transactions, turn, wire};

/// Acme has founded the network, and globex is a member.
pub(super) fn two_companies() -> (Machine, Machine) {
    let acme = Machine::founder("acme");
    let globex = Machine::guest(&acme.invite("globex"), true);
    (acme, globex)
}

/// The flags of each `access grant`.
pub(super) const READ: &[&str] = &[""];
const WRITE: &[&str] = &["--write"];
pub(super) const BOTH: &[&str] = &["", "--write"];

pub(super) fn share(
    acme: &Machine,
    globex: &Machine,
    topic: &str,
    partitions: i32,
    rights: &[&str],
    settings: &[(&str, &str)],
) {
    for right in rights {
        acme.says(&format!("access grant globex {topic} {right}"));
    }
    create_topic(&acme.kafka(), topic, partitions, settings).expect("a new topic");
    eventually("the partner sees the topic", LIMIT, || topics(&globex.kafka()).remove(topic));
}

/// One batch of records that are written as `key=value`.
fn send(sender: &Machine, topic: &str, partition: i32, records: &[&str]) {
    let record = |text: &&str| {
        let (key, value) = text.split_once('=').unwrap();
        Record { partition, ..keyed(key, Some(value)) }
    };
    produce_together(
        &sender.kafka(),
        topic,
        &[("compression.type", "lz4")],
        &Vec::from_iter(records.iter().map(record)),
    );
}

/// The exit code must say the same as the JSON.
pub(super) fn find(machine: &Machine, words: &str) -> Value {
    let finished = machine.run(&format!("find {words} --json"));
    let found: Value = serde_json::from_slice(&finished.stdout).unwrap_or_else(|_| panic!("{finished:?}"));
    assert_eq!(found["complete"], finished.status.success(), "{finished:?}");
    println!("find {words}: {found}\n{}", finished.stderr);
    found
}

fn values(found: &Value) -> Vec<&str> {
    found["matches"].as_array().unwrap().iter().map(|it| it["value"].as_str().unwrap()).collect()
}

/// Waits for a complete search with exactly these values.
#[track_caller]
fn finds(machine: &Machine, words: &str, expected: &[&str]) -> Value {
    eventually(&format!("{words} finds {expected:?}"), LIMIT, || {
        Some(find(machine, words)).filter(|found| found["complete"] == true && values(found) == expected)
    })
}

/// Exports and verifies a receipt, and returns its stories.
fn proved(machine: &Machine, words: &str) -> Vec<Value> {
    machine.says(&format!("receipt export {words} -o found.receipt"));
    stories_in(machine, "found.receipt")
}

fn stories_in(machine: &Machine, file: &str) -> Vec<Value> {
    let verified = machine.run(&format!("receipt verify {file} --json")).expect_success("verify");
    serde_json::from_slice::<Value>(&verified.stdout).unwrap()["stories"].as_array().unwrap().clone()
}

fn contents(stories: &[Value]) -> Vec<&str> {
    let records = stories.iter().flat_map(|story| story["content"]["records"].as_array().unwrap());
    records.map(|record| record["value"].as_str().unwrap()).collect()
}

fn has_signed(machine: &Machine, topic: &str, offset: i64) {
    eventually("the delivery is on the ledger", LIMIT, || {
        let audit = machine.says(&format!("audit --topic {topic} --from {offset} --to {offset}"));
        audit.contains("received by").then_some(())
    });
}

#[test]
fn a_key_is_found_in_all_partitions_and_one_receipt_covers_it() {
    let _turn = turn::take();
    let (acme, mut globex) = two_companies();
    share(&acme, &globex, "orders", 3, READ, &[("waybill.sealing", "key-on-receipt")]);
    send(&acme, "orders", 0, &["4711=ordered"]);
    send(&acme, "orders", 0, &["47110=between"]);
    send(&acme, "orders", 0, &["4711=changed"]);
    send(&acme, "orders", 2, &["4710=before", "4711=shipped", "4711=billed", "4712=after"]);
    let headers = vec![("kind".into(), Some(b"note".to_vec()))];
    let binary = Record { partition: 1, key: Some(vec![0, 0xff]), headers, ..keyed("", Some("text\u{1b}[2J")) };
    produce_together(&acme.kafka(), "orders", &[], &[binary]);

    let all = ["ordered", "changed", "shipped", "billed"];
    let by_header = finds(&globex, "orders --header kind=note", &["text\u{1b}[2J"]);
    assert_eq!(by_header["matches"][0]["key"], json!({ "base64": "AP8=" }));
    assert_eq!(finds(&globex, "orders --key 4711", &all)["searched"]["records"], 8);
    finds(&globex, "orders --text 4711 --since 2001-01-01", &["ordered", "between", "changed", "shipped", "billed"]);
    finds(&globex, "orders --key 4711 --until 2001-01-01", &[]);
    let table = globex.says("find orders --key-hex 00FF");
    assert!(
        table.contains("16-bit integer") && !table.contains('\u{1b}') && table.contains("all 3 partitions"),
        "{table}"
    );

    let stopped = find(&globex, "orders --key 4711 --max-matches 3");
    assert_eq!(values(&stopped), all[..3]);
    assert_eq!(stopped["searched"]["stopped_at"], json!({ "partition": 2, "offset": 2 }));
    for (words, reason) in [
        ("find orders --key 4711 --max-bytes 1", "raise --max-bytes"),
        ("find orders", "say what to look for"),
        ("find orders --key-hex 4", "two hexadecimal digits"),
        ("find unknown --key 4711", "unknown"),
        ("receipt export --topic orders --key 4711 --max-bytes 1 -o found.receipt", "incomplete"),
        ("receipt export --topic orders --key 9 -o found.receipt", "no record"),
        ("receipt export --topic orders --since 2001-01-01 -o found.receipt", "add --key"),
    ] {
        globex.refuses(words, reason);
    }
    assert!(!globex.path("found.receipt").exists());

    let evidence = proved(&globex, "--topic orders --key 4711");
    let covered = evidence.iter().map(|it| json!([it["partition"], it["first_offset"], it["last_offset"]]));
    assert_eq!(Value::from_iter(covered), json!([[0, 0, 0], [0, 2, 2], [2, 1, 2]]));
    assert!(evidence.iter().all(|story| story["content"].is_null()));
    let alone = proved(&globex, "--topic orders --key 4711 --with-content");
    assert_eq!(contents(&alone), ["ordered", "changed", "shipped", "billed"]);
    let whole = proved(&globex, "--topic orders --key 4711 --with-content --whole-batches");
    assert_eq!(contents(&whole), ["ordered", "changed", "before", "shipped", "billed", "after"]);
    assert_eq!(contents(&proved(&globex, "--topic orders --key 47110 --with-content")), ["between"]);

    // A certificate of a receipt that exists already marks a key too.
    globex.says("receipt export --topic orders --partition 2 --with-content -o earlier.receipt");
    globex.refuses("receipt certificate earlier.receipt --key 9 -o 4711.html", "no record with this key");
    globex.refuses("receipt certificate earlier.receipt --key 4711 -o 4711.html", "to include the 2 records");
    globex.says("receipt certificate earlier.receipt --key 4711 --whole-batches -o 4711.html");
    let page = fs::read_to_string(globex.path("4711.html")).unwrap();
    assert!(page.contains("shipped") && page.contains("billed"), "{page}");
    globex.says("receipt verify 4711.html");
    // It leaves out that receipt's other batches.
    globex.says("receipt export --topic orders --with-content -o earlier.receipt");
    globex.says("receipt certificate earlier.receipt --key 47110 -o 47110.html");
    assert_eq!(contents(&stories_in(&globex, "47110.html")), ["between"]);

    // `Write` lets the user see the topic, and as its first ACL takes `Read` away.
    wire::set_write_acl(&globex.kafka(), "User:bob", "orders", true);
    fs::write(globex.path("node/node.toml"), without_super_users(&globex)).unwrap();
    globex.terminate();
    globex.start();
    globex.refuses("find orders --key 4711", "may not Read");
    let log = fs::read_to_string(globex.path("node/data/audit/audit.log")).unwrap();
    let lines = log.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let searches = Vec::from_iter(lines.filter(|line| line["action"] == "find"));
    assert!(searches.iter().any(|line| line["details"]["by"] == "key" && line["details"]["matches"] == 4), "{log}");
    assert!(searches.iter().all(|line| !line["details"].to_string().contains("4711")), "{log}");
}

fn without_super_users(machine: &Machine) -> String {
    let settings = fs::read_to_string(machine.path("node/node.toml")).unwrap();
    format!("super.users = 'User:root'\n{}", settings.replace("\nsuper.users", "\n# super.users"))
}

#[test]
fn erasing_by_key_shows_what_would_go_and_needs_a_complete_search() {
    let _turn = turn::take();
    let (mut acme, globex) = two_companies();
    share(&acme, &globex, "people", 2, BOTH, &[]);
    send(&acme, "people", 0, &["bob=ours", "eve=erased", "tom=also ours"]);
    send(&globex, "people", 1, &["eve=theirs", "ann=neighbour"]);
    send(&globex, "people", 1, &["joe=apart"]);
    let erase = "payload erase --topic people --key eve --reason request-7";
    finds(&acme, "people --key eve", &["erased", "theirs"]);

    let shown = acme.run(erase);
    assert!(!shown.status.success() && shown.stderr.contains("--yes"), "{shown:?}");
    let plan = shown.text();
    assert!(plan.lines().any(|line| line.starts_with("NEIGHBOUR") && line.contains("\"ann\"")), "{plan}");
    assert!(plan.contains("1 record with ANOTHER key") && !plan.contains("bob"), "{plan}");
    acme.refuses(&format!("{erase} --yes --max-bytes 1"), "incomplete, so nothing is erased");
    assert!(acme.says("payload erase --topic people --status").contains("nothing is erased"));

    acme.says(&format!("{erase} --yes"));
    for machine in [&acme, &globex] {
        finds(machine, "people --since 2001-01-01", &["ours", "also ours", "apart"]);
    }

    // A partner erases what it has sent, and is told of the rest.
    send(&globex, "people", 1, &["bob=sent by globex", "kim=stays"]);
    globex.refuses("payload erase --topic people --key bob --reason request-8 --yes", "1 record with this key is not");
    finds(&acme, "people --since 2001-01-01", &["ours", "also ours", "apart", "stays"]);

    share(&acme, &globex, "lazy", 1, BOTH, &[("waybill.pull", "lazy")]);
    send(&acme, "lazy", 0, &["eve=at its sender"]);
    send(&globex, "lazy", 0, &["eve=here"]);
    let unpulled = find(&globex, "lazy --key eve");
    assert_eq!(values(&unpulled), ["here"]);
    assert_eq!(unpulled["searched"]["omitted"][0]["reason"], "not-pulled");
    let erase = "payload erase --topic lazy --key eve --reason request-9 --yes";
    globex.refuses(erase, "--pull");
    globex.says(&format!("{erase} --allow-incomplete"));
    acme.kill();
    assert_eq!(find(&globex, "lazy --key eve --pull")["searched"]["omitted"][0]["reason"], "unavailable");
    acme.start();
    finds(&globex, "lazy --key eve --pull", &["at its sender"]);
}

#[test]
fn a_lazy_topic_is_signed_for_only_when_asked() {
    let _turn = turn::take();
    let (acme, globex) = two_companies();
    share(&acme, &globex, "lazy", 1, READ, &[("waybill.pull", "lazy")]);
    send(&acme, "lazy", 0, &["4711=first"]);
    let is_unpulled =
        || (find(&globex, "lazy --key 4711")["searched"]["omitted"][0]["reason"] == "not-pulled").then_some(());
    eventually("globex knows of the batch", LIMIT, is_unpulled);
    globex.refuses("receipt export --topic lazy --key 4711 --with-content -o r", "--pull");
    // A later delivery shows that an earlier one would be on the ledger by now.
    send(&acme, "lazy", 0, &["4712=second"]);
    eventually("a consumer gets the second", LIMIT, || {
        globex
            .run("receipt export --topic lazy --partition 0 --offset 1 --with-content -o r")
            .status
            .success()
            .then_some(())
    });
    has_signed(&acme, "lazy", 1);
    assert!(!acme.says("audit --topic lazy --to 0").contains("retrieved"));
    finds(&globex, "lazy --key 4711 --pull", &["first"]);
    finds(&globex, "lazy --key 4711", &["first"]);
}

#[test]
fn transactions_compaction_and_files_are_searched() {
    let _turn = turn::take();
    let (acme, globex) = two_companies();
    share(&acme, &globex, "payments", 1, READ, &[]);
    let producer = transactions::producer(&acme.kafka(), "payer");
    transactions::begin_with_record(&producer, &["payments"], &keyed("4711", Some("aborted")));
    transactions::abort(&producer);
    transactions::begin_with_record(&producer, &["payments"], &keyed("4711", Some("paid")));
    transactions::commit(&producer);
    transactions::begin_with_record(&producer, &["payments"], &keyed("4711", Some("open")));
    let found = finds(&acme, "payments --key 4711", &["aborted", "paid", "open"]);
    let notes = found["matches"].as_array().unwrap().iter().map(|it| it["note"].clone());
    assert_eq!(Value::from_iter(notes), json!(["aborted transaction", null, "open transaction"]));
    assert_eq!(contents(&proved(&acme, "--topic payments --key 4711 --with-content")), ["aborted", "paid", "open"]);

    share(&acme, &globex, "stock", 1, READ, &COMPACTED_AT_ONCE);
    send(&acme, "stock", 0, &["bolts=40", "bolts=39"]);
    finds(&globex, "stock --key bolts", &["39"]);
    assert_eq!(contents(&proved(&globex, "--topic stock --key bolts --with-content")), ["39"]);

    acme.says("access grant globex drawings");
    for content in ["first", "second"] {
        fs::write(acme.path("plan.pdf"), content).unwrap();
        acme.says("file send drawings plan.pdf --wait");
    }
    let found = find(&globex, "drawings --key plan.pdf");
    assert_eq!([&found["complete"], &found["searched"]["records"]], [&json!(true), &json!(2)]);
    let stories = proved(&globex, "--topic drawings --key plan.pdf --with-content");
    assert_eq!(Value::from_iter(stories.iter().map(|story| story["file"]["size"].clone())), json!([5, 6]));
    acme.says("payload erase --topic drawings --key plan.pdf --reason request-7 --yes");
    finds(&globex, "drawings --key plan.pdf", &[]);
}

#[test]
fn what_was_sent_or_signed_for_is_found_without_a_grant_and_erased_after_a_removal() {
    let _turn = turn::take();
    let (acme, globex) = two_companies();
    share(&acme, &globex, "invoices", 1, WRITE, &[]);
    send(&acme, "invoices", 0, &["4711=not for suppliers"]);
    send(&globex, "invoices", 0, &["4711=120 EUR"]);
    let found = finds(&globex, "invoices --key 4711", &["120 EUR"]);
    assert_eq!(found["searched"]["omitted"][0]["reason"], "not-ours");
    assert_eq!(contents(&proved(&globex, "--topic invoices --key 4711 --with-content")), ["120 EUR"]);

    share(&acme, &globex, "orders", 1, READ, &[]);
    send(&acme, "orders", 0, &["4711=40 bolts"]);
    send(&acme, "orders", 0, &["eve=Elm Street", "ann=Mill Lane"]);
    read_all(&globex.kafka(), "orders", &[0], 3);
    for offset in [0, 1] {
        has_signed(&globex, "orders", offset);
    }
    acme.revoke("globex", &globex, "orders");
    send(&acme, "orders", 0, &["4711=after the revocation"]);
    finds(&globex, "orders --key 4711", &["40 bolts"]);
    assert_eq!(contents(&proved(&globex, "--topic orders --key 4711 --with-content")), ["40 bolts"]);

    acme.says("remove globex");
    globex.shows("REMOVED");
    let plan = globex.says("payload erase --topic orders --key eve --reason request-7 --yes");
    assert!(plan.contains("\nown copy ") && plan.contains("\nNEIGHBOUR ") && plan.contains("Mill Lane"), "{plan}");
    finds(&globex, "orders --since 2001-01-01", &["40 bolts"]);
    finds(&acme, "orders --key eve", &["Elm Street"]);
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn quarantines_holds_quotas_and_a_separate_connector_apply_to_a_search() {
    const STORAGE: &str = "acme-storage";
    let _turn = turn::take();
    let all =
        [("acme", "acme"), ("globex", "globex"), ("notary", "notary"), ("observer", "observer"), (STORAGE, "acme")];
    let organisations = Organisations::with_connectors(&all, &[STORAGE]);
    let mut nodes = organisations.start();
    let acme = &organisations.kafka("acme");
    let globex = &organisations.kafka("globex");
    let operate = |words: &str| {
        let words = format!("{words} --node {}", organisations.http("globex"));
        organisations.waybill(&Vec::from_iter(words.split(' ')));
    };
    let sees = |broker: &str, topic: &str, expected: &[&str], omitted: Option<&str>| {
        eventually(&format!("{topic} has {expected:?}, and omits {omitted:?}"), LIMIT, || {
            let finished = organisations.try_waybill(&[
                "find",
                topic,
                "--key=k",
                "--pull",
                "--json",
                "--bootstrap-server",
                broker,
            ]);
            let found: Value = serde_json::from_slice(&finished.stdout).unwrap();
            println!("{found}\n{}", finished.stderr);
            let is_judged =
                found["complete"] == omitted.is_none() && found["searched"]["omitted"][0]["reason"].as_str() == omitted;
            (is_judged && values(&found) == expected).then_some(())
        })
    };

    create_shared_topic(globex, "held", 1, &[("waybill.pull", "lazy")]);
    produce_together(globex, "held", &[], &[keyed("k", Some("before"))]);
    sees(acme, "held", &["before"], None);
    eventually("acme has signed", LIMIT, || {
        let audit = organisations.waybill(&["audit", "--topic", "held", "--node", &organisations.http("acme")]);
        audit.text().contains("received by").then_some(())
    });
    operate("hold place acme --topic held --reason review");
    produce_together(globex, "held", &[], &[keyed("k", Some("during"))]);
    sees(acme, "held", &["before"], Some("withheld"));

    create_shared_topic(globex, "reviewed", 1, &[]);
    fs::write(organisations.path().join("review.wasm"), wat::parse_str(QUARANTINES_ALL).unwrap()).unwrap();
    operate("contract install review.wasm --topic reviewed");
    produce_together(globex, "reviewed", &[], &[keyed("k", Some("doubtful"))]);
    sees(globex, "reviewed", &["doubtful"], None);
    sees(acme, "reviewed", &[], Some("withheld"));
    operate("contract release --topic reviewed --partition 0 --offsets 0");
    sees(acme, "reviewed", &["doubtful"], None);

    let large = "x".repeat(30_000);
    create_topic(acme, "_notes", 1, &[]).expect("a topic that is not shared");
    produce_together(acme, "_notes", &[], &[keyed("k", Some(&large))]);
    wire::set_quota(acme, wire::QuotaOf::ClientId("waybill"), "consumer_byte_rate", Some(2_000.0));
    let began = Instant::now();
    sees(acme, "_notes", &[&large], None);
    assert!(began.elapsed() >= Duration::from_secs(3), "the quota delays it");

    take(&mut nodes, STORAGE).kill();
    operate("hold release acme --topic held --reason reviewed");
    // The gateway has the first in its cache.
    sees(acme, "held", &["before"], Some("unavailable"));
}
