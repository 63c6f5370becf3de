//! Tests that `waybill receipt` and the verifier in Python agree, on the test vectors and on a running network's
//! exports.

use serde_json::Value;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use waybill_compat_tests::librdkafka::{commit, create_shared_topic, keyed, produce_together, read_all};
use waybill_compat_tests::organisations::Organisations;
use waybill_compat_tests::records::Record;
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{binary, command, http};

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/receipt");

/// Returns the verdict on a receipt that lies beside its genesis.
type Verify = fn(&Path) -> Value;

fn by_waybill(receipt: &Path) -> Value {
    verdict(binary::command(&["receipt", "verify"]), receipt)
}

/// The independent verifier must agree.
fn by_both(receipt: &Path) -> Value {
    let mut python = Command::new("python3");
    // Without site packages, as on a fresh machine, and without writing bytecode beside the sources.
    python.args(["-S", "-B"]).arg(Path::new(FOLDER).join("verify.py"));
    let said = by_waybill(receipt);
    assert_eq!(said, verdict(python, receipt), "{}", receipt.display());
    said
}

fn verdict(mut verifier: Command, receipt: &Path) -> Value {
    verifier.arg(receipt).arg("--genesis").arg(receipt.with_file_name("genesis.json")).arg("--json");
    let ended = command::run(&mut verifier, b"", LIMIT);
    let mut said: Value = serde_json::from_slice(&ended.stdout).expect(&ended.stderr);
    assert_eq!(ended.status.code(), Some(i32::from(said["valid"] != true)), "{verifier:?}: {}", ended.stderr);
    // Each has its own words, and may notice damage after more or fewer stories.
    if said["valid"] == false {
        (said["message"], said["stories"]) = Default::default();
    }
    said
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn entries(folder: &Path) -> Vec<PathBuf> {
    fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("an entry").path()).collect()
}

#[test]
fn each_vector_gets_the_verdict_that_the_specification_lists() {
    check_vectors(by_waybill);
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn an_offset_a_range_and_a_topic_are_exported_across_epochs() {
    export_across_epochs(by_waybill);
}

#[test]
#[ignore = "needs Python"]
fn the_independent_verifier_agrees_on_vectors_and_exports() {
    command::require(&["python3", "--version"], "Python");
    let mut own_tests = Command::new("python3");
    own_tests.args(["-S", "-B", "-m", "unittest", "test_content"]).current_dir(FOLDER);
    command::run(&mut own_tests, b"", LIMIT).expect_success("the verifier's own tests");
    check_vectors(by_both);
    export_across_epochs(by_both);
}

#[test]
#[ignore = "needs Python"]
fn both_verifiers_print_the_same_times() {
    let mut python = Command::new("python3");
    python.args(["-S", "-B"]).arg(Path::new(FOLDER).join("verify.py"));
    let [ours, theirs] = [binary::command(&["receipt", "verify"]), python].map(|mut verifier| {
        verifier.args(["valid.countersigned.v2.receipt", "--genesis", "genesis.json"]);
        verifier.current_dir(Path::new(FOLDER).join("vectors/roots"));
        command::run(&mut verifier, b"", LIMIT).expect_success("verify").text()
    });
    let times: Vec<_> = theirs.split_whitespace().filter(|word| word.ends_with('Z')).collect();
    assert!(times.len() > 1 && times.iter().all(|time| ours.contains(time)), "{ours}\n{theirs}");
}

fn check_vectors(verify: Verify) {
    let specification = include_str!("../../../docs/reference/receipt-format.md");
    let networks = entries(&Path::new(FOLDER).join("vectors")).into_iter().filter(|path| path.is_dir());
    let mut seen = BTreeSet::new();
    for file in networks.flat_map(|network| entries(&network)).filter(|file| !file.ends_with("genesis.json")) {
        let name: Vec<_> = file.file_name().and_then(|name| name.to_str()).expect("a name").split('.').collect();
        assert_eq!(verify(&file)["reason"].as_str().unwrap_or("valid"), name[0], "{}", file.display());
        seen.insert(name[..2].join("."));
    }
    let (_, vectors) = specification.split_once("## Test vectors").expect("a heading");
    let listed = vectors.lines().filter_map(|row| Some(row.strip_prefix("| `")?.split_once('`')?.0.to_owned()));
    assert_eq!(seen, listed.collect());

    let example =
        fs::read_to_string(Path::new(FOLDER).join("vectors/test/valid.second-epoch.v1.receipt")).expect("a vector");
    let (_, note) = vectors.split_once("```text\n").expect("an example");
    assert!(example.contains(note.split_once("```").expect("its end").0));
}

fn export_across_epochs(verify: Verify) {
    let organisations = Organisations::new();
    let nodes = organisations.start();
    let acme = organisations.kafka("acme");
    let globex = organisations.kafka("globex");
    let node = organisations.http("globex");
    let waybill = |line: &str| organisations.try_waybill(&line.split_whitespace().collect::<Vec<_>>());
    let export = |what: &str| waybill(&format!("receipt export --topic {what} -o r.receipt --node {node}"));
    let words =
        |verb: &str| waybill(&format!("receipt {verb} r.receipt --genesis genesis.json")).expect_success(verb).text();
    let file = organisations.path().join("r.receipt");
    let stories = |what: &str| {
        export(what).expect_success(what);
        verify(&file)["stories"].take()
    };
    let produce = |topic, partition| {
        produce_together(&acme, topic, &[], &vec![Record { partition, ..keyed("key", Some("value")) }; 3]);
    };
    create_shared_topic(&acme, "orders", 2, &[]);
    [0, 0, 1].into_iter().for_each(|partition| produce("orders", partition));
    read_all(&globex, "orders", &[0, 1], 9);
    // A new key begins a new epoch on every ledger.
    organisations.renew_running(&nodes[0]);
    commit(&globex, "billing", "orders", &[4, 3]);
    let mut next = 3;
    eventually("evidence of the second epoch", LIMIT, || {
        produce("orders", 1);
        next += 3;
        (stories(&format!("orders --partition 1 --offset {}", next - 1))[0]["epoch"] != 1).then_some(())
    });

    let delivered = |story: &Value| {
        items(&story["events"]).map(|event| &event["level"]).eq(["sent", "retrieved", "received", "committed"].iter())
    };
    let all = eventually("the whole delivery", LIMIT, || Some(stories("orders")).filter(|all| delivered(&all[1])));
    for story in items(&all) {
        assert!(items(&story["events"]).map(|event| event["time_ms"].as_u64()).is_sorted(), "{story}");
    }
    assert_eq!(all[1]["events"][1]["details"]["requested_by_node"], 2);
    let summary = words("verify");
    assert!(
        summary.contains(&format!("0: offsets 0 to 5, all of them\npartition 1: offsets 0 to {}, all", next - 1)),
        "{summary}"
    );

    let range = stories("orders --partition 0 --from 2 --to 4");
    let outline = items(&range).map(|story| format!("{}-{}", story["first_offset"], story["last_offset"]));
    assert_eq!(outline.collect::<Vec<_>>(), ["2-2", "3-3", "4-4"], "the commit splits the second batch");
    for (option, title) in [("--format 1", b"waybill-receipt@v1"), ("", b"waybill-receipt@v2")] {
        assert_eq!(stories(&format!("orders --partition 0 --offset 3 {option}"))[0]["events"], all[1]["events"]);
        assert!(fs::read(&file).expect("a receipt").starts_with(title));
    }
    for (what, reason) in [
        ("never-was", "unknown topic never-was"),
        ("orders --partition 2", "has no partition 2"),
        ("orders --from 5 --to 4", "is not a valid offset range"),
        ("orders --offset 1", "--partition"),
    ] {
        let refused = export(what);
        assert!(!refused.status.success() && refused.stderr.contains(reason), "{what}: {}", refused.stderr);
    }
    assert_eq!(http::get(&node, "/v1/receipts/orders?from=9000").expect("an answer").0, 425);
    let explained = words("explain");
    for said in ["Offset 3 of topic orders", "acme had sent it", "globex signed the request", "globex had received it"]
    {
        assert!(explained.contains(said), "{explained}");
    }

    // This one is created in the system ledger's second epoch, and begins with the new key.
    create_shared_topic(&acme, "later", 1, &[]);
    produce("later", 0);
    read_all(&globex, "later", &[0], 3);
    for what in ["later", "later --partition 0 --offset 2 --format 1"] {
        assert_eq!(stories(what)[0]["last_offset"], 2);
        assert!(words("verify").contains("of the system ledger on, its replicas were"));
    }
    nodes.into_iter().for_each(|node| node.terminate());
}
