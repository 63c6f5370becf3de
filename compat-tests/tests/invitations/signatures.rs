//! Tests that a receipt between two companies rests on their two keys, and says who they are.

use serde_json::{Value, json};
use std::fs;
use std::process::Command;
use waybill_compat_tests::companies::Machine;
use waybill_compat_tests::librdkafka::{keyed, produce_texts, produce_together, read_all};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{binary, command};

const VERIFIER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/receipt/verify.py");
const LEGAL_NAME: &str = "Globex Müller & <Söhne> GmbH";

#[test]
fn two_signatures_prove_a_delivery_to_a_named_company() {
    two_companies(|| binary::command(&["receipt", "verify"]));
}

#[test]
#[ignore = "needs Python"]
fn the_independent_verifier_knows_cards_and_required_roots() {
    two_companies(|| {
        let mut python = Command::new("python3");
        python.args(["-S", "-B", VERIFIER]);
        python
    });
}

#[test]
fn a_receipt_for_one_reader_does_not_name_another_that_has_countersigned() {
    let acme = Machine::founder("acme");
    let [globex, _initech] = ["globex", "initech"].map(|name| Machine::guest(&acme.invite(name), false));
    acme.trade("globex", &globex, "orders");
    acme.says("access grant initech orders");
    let verified = |offset: i64, more: &str| {
        acme.says(&format!("receipt export --topic orders --partition 0 --offset {offset} {more} -o r.receipt"));
        acme.says("receipt verify r.receipt")
    };
    // A witness that is late misses a checkpoint.
    let mut offset = 0;
    eventually("a receipt for globex leaves initech's countersignature out", LIMIT, || {
        produce_texts(&acme.kafka(), "orders", &["one more"]);
        offset += 1;
        (1..=offset).find(|offset| {
            let witnesses = |receipt: String| {
                let line =
                    receipt.lines().find(|line| line.starts_with("Countersigned")).unwrap_or_default().to_owned();
                ["globex", "initech"].map(|name| line.contains(name))
            };
            witnesses(verified(*offset, "")) == [true; 2]
                && witnesses(verified(*offset, "--receiver globex")) == [true, false]
        })
    });
    let receipt = fs::read(acme.path("r.receipt")).expect("a receipt");
    assert!(!String::from_utf8_lossy(&receipt).contains("initech"));
}

fn two_companies(verifier: fn() -> Command) {
    let acme = Machine::founder("acme");
    let [globex, initech] = ["globex", "initech"].map(|name| Machine::guest(&acme.invite(name), false));
    acme.says("org card --name Acme --address Exampleton");
    initech.says("org card --name Competitor --address Exampleton");
    globex.refuses("org card --name Globex", "--address");
    let mut card = globex.command("org card --address Exampleton --register HRB-4711 --name");
    let published = command::run(card.arg(LEGAL_NAME), b"", LIMIT).expect_success("a card").text();
    let fingerprint = published.split_once("for your contracts: ").expect("a fingerprint").1.trim();
    eventually("acme lists globex's card", LIMIT, || {
        let listed = acme.says("org card");
        (listed.contains(LEGAL_NAME) && listed.contains(fingerprint)).then_some(())
    });

    acme.trade("globex", &globex, "orders");
    acme.trade("initech", &initech, "orders-of-others");
    produce_together(&acme.kafka(), "orders", &[], &[keyed("4711", Some("40 bolts")), keyed("4712", Some("private"))]);
    read_all(&globex.kafka(), "orders", &[0], 3);

    let verify = |more: &[&str]| {
        let mut verifier = verifier();
        verifier.arg(acme.path("r.receipt")).arg("--genesis").arg(acme.path("node/genesis.json")).args(more);
        command::run(&mut verifier, b"", LIMIT)
    };
    let export = "receipt export --topic orders --partition 0 --offset 1 --receiver globex --with-content -o r.receipt";
    let story_with = |more: &str, level: &str| {
        eventually(&format!("the receipt says {level}"), LIMIT, || {
            acme.run(&format!("{export} {more}")).status.success().then_some(())?;
            let mut verdict: Value = serde_json::from_slice(&verify(&["--json"]).stdout).expect("JSON");
            let story = verdict["stories"][0].take();
            let event = story["events"].as_array().expect("events").iter().find(|event| event["level"] == level)?;
            Some((event["details"]["signed_for"].clone(), story.clone()))
        })
    };
    let (signed_for, story) = story_with("--whole-batches", "received");
    assert_eq!(signed_for, "sent");
    let card = json!({"legal_name": LEGAL_NAME, "address": "Exampleton", "register_number": "HRB-4711"});
    let party = json!({"organisation": "globex", "root_fingerprint": fingerprint.replace(' ', ""), "card": card});
    assert_eq!(story["parties"][1], party);
    let words = verify(&[]).expect_success("verify").text();
    assert!(words.contains("rests on the keys of these two alone") && words.contains(fingerprint), "{words}");
    assert!(!words.contains("ONLY OFFSETS") && !words.contains("one dishonest signer"), "{words}");
    let receipt = String::from_utf8_lossy(&fs::read(acme.path("r.receipt")).expect("a receipt")).into_owned();
    assert!(!receipt.contains("initech") && !receipt.contains("Competitor"), "it names another member");

    let acmes = story["parties"][0]["root_fingerprint"].as_str().expect("a fingerprint");
    let requiring = |required: &str| verify(&["--require-root", required, "--require-root", &format!("acme={acmes}")]);
    requiring(&format!("globex={}", fingerprint.to_uppercase())).expect_success("the right roots");
    for (required, code, reason) in [
        (format!("globex={acmes}"), 1, "NOT the required organisation"),
        (format!("initech={acmes}"), 1, "initech has signed nothing"),
        ("globex=12".into(), 2, "64 hexadecimal digits"),
    ] {
        let refused = requiring(&required);
        assert!(refused.status.code() == Some(code) && refused.stderr.contains(reason), "{required}: {refused:?}");
    }

    acme.says("payload erase --topic orders --partition 0 --offsets 2 --reason asked");
    let (signed_for, story) = story_with("", "rechecked");
    assert_eq!((&signed_for, &story["content"]["rewritten"]), (&json!("rewritten"), &json!(true)));
    let words = verify(&[]).expect_success("verify").text();
    assert!(words.contains("rests on the keys of these two alone") && !words.contains("sender's word"), "{words}");
}
