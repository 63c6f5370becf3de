//! Tests attacks by initech on the exchange between acme and globex.
//!
//! Initech has a replica of every partition, and globex has a separate connector. Each attack must fail, and no honest
//! organisation may be accused. `transactions.rs` tests the other way to freeze a topic, which is an open transaction.

use crate::common::{ACKS_ALL, BY_NETWORK, LAZY, assert_has, assert_lacks, holds};
use std::fs;
use std::time::Duration;
use waybill_sim::{Batch, Sim, scenario};

const STORE: &str = "globex";
const GATEWAY: &str = "globex-2";
const DEADLINE: (&str, &str) = ("waybill.delivery.deadline.ms", "1000");
/// After a change of its nodes, a partition accuses nobody for 30 seconds.
const SETTLING: Duration = Duration::from_secs(31);
const FALSE_RECEIPTS: &str = "waybill_receipts_checked_total{result=\"false\"}";
const QUARANTINES_ALL: &str = r#"(module
    (import "waybill" "hold" (func $hold (param i32 i32 i64)))
    (memory (export "memory") 1)
    (data (i32.const 0) "review")
    (func (export "on_produce") (call $hold (i32.const 0) (i32.const 6) (i64.const 3600000))))"#;

#[test]
fn a_payload_can_be_neither_guessed_nor_pulled_without_a_grant() {
    attack(|sim| {
        for (owner, topic) in [("acme", "secret"), ("initech", "guesses")] {
            sim.share(owner, topic, &[BY_NETWORK], &["globex"]);
            // Both batches have the same bytes.
            let batch = Batch { timestamp_ms: Some(1), ..Batch::parse(topic, "a=yes") };
            sim.try_send(owner, batch, ACKS_ALL).expect("an acknowledgement");
        }
        assert_eq!(sim.attempt("initech", "guess guesses guesses"), "confirmed");
        assert_eq!(sim.attempt("initech", "guess secret guesses"), "no match");

        sim.has_signed("notary", "secret", 0, "received globex");
        ["acme", STORE].iter().for_each(|name| assert_eq!(pull(sim, "secret", name), "node N refuses: denied"));
        sim.has_signed("notary", "secret", 0, "refused initech");
        assert_eq!(sim.event("acme", "secret", "refused")["reader"], "initech");
        // globex's signed request is on the ledger, but counts only on globex's own connection.
        assert_eq!(sim.attempt("initech", "replay-request secret"), "node 1 refuses: bad-pull-request");
        ["denied-pull", "bad-request"].iter().for_each(|kind| drop(sim.alert("acme", kind)));
    });
}

/// initech announces acme's commitment as a batch of its own.
#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_borrowed_commitment_neither_gets_nor_erases_its_payload() {
    attack(|sim| {
        publish(sim, "acme", "secret", &[], "globex");
        sim.has_signed("notary", "secret", 0, "received globex");
        sim.share("initech", "bait", &[BY_NETWORK, DEADLINE], &["acme", "globex"]);
        assert_eq!(sim.attempt("initech", "borrow-commitment secret bait"), "Appended { base_offset: 0 }");
        assert_lacks(&sim.has_signed("notary", "bait", 0, "not-served globex"), &["\nreceived "]);
        for name in ["acme", STORE] {
            assert_eq!(pull(sim, "bait", name), "node N cannot serve what it sent: missing");
        }
        // So that globex could not get its copy again.
        sim.misbehave("acme", "refuse-pulls");
        sim.erase("initech", "bait", 0);
        sim.logs(STORE, "erased payloads are destroyed");
        sim.reads(GATEWAY, "secret", "0:a=news");
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_receipt_can_be_neither_denied_nor_made_up() {
    attack(|sim| {
        publish(sim, "acme", "prices", &[DEADLINE], "initech");
        sim.has_signed("notary", "prices", 0, "received initech");
        assert_eq!(sim.attempt("initech", "deny-receipt prices"), "Rejected(AlreadyReceived)");
        sim.counts("acme", "waybill_receipts_checked_total{result=\"true\"}");

        // As a receiver initech lacks the salts, and as a sender the receiver's signature.
        sim.misbehave("acme", "refuse-pulls");
        publish(sim, "acme", "unseen", &[], "initech");
        assert_eq!(attempt_with_new_right(sim, "false-receive unseen"), "Recorded");
        sim.has_signed("notary", "unseen", 0, "disputed initech");
        assert_eq!(sim.event("acme", "unseen", "disputed")["reader"], "initech");
        assert_eq!(sim.metric("acme", FALSE_RECEIPTS), 1.0, "no honest receipt is disputed");
        publish(sim, "initech", "bait", &[LAZY], "globex");
        sim.sleep(SETTLING);
        assert_eq!(
            sim.attempt("initech", &format!("false-retrieve bait {}", sim.number(STORE))),
            "Rejected(NotRequested)"
        );
        ["false-receipt", "unrequested-delivery"].iter().for_each(|kind| drop(sim.alert("acme", kind)));
    });
}

/// Either would give initech the records, and leave acme without its signature for them.
#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_receipt_with_a_false_root_or_none_gets_no_key() {
    attack(|sim| {
        let attempts = ["false-root", "false-receive"];
        sim.misbehave("acme", "refuse-pulls");
        for topic in attempts {
            publish(sim, "acme", topic, &[("waybill.sealing", "key-on-receipt")], "initech");
            assert_eq!(attempt_with_new_right(sim, &format!("{topic} {topic}")), "Recorded");
            sim.has_signed("notary", topic, 0, "disputed initech");
        }
        assert_lacks(&sim.has_signed("notary", "false-root", 0, "disputed initech"), &["\nreceived "]);
        sim.receipt_says("notary", "false-receive", 0, "ONLY OFFSETS");

        sim.misbehave("acme", "");
        publish(sim, "acme", "honest", &[("waybill.sealing", "key-on-receipt")], "initech");
        sim.reads("initech", "honest", "0:a=news");
        for topic in attempts {
            assert_ne!(sim.try_fetch("initech", topic, 0), Ok(1), "{topic}");
            sim.has_signed("notary", topic, 0, "retrieved initech");
            sim.sleep(SETTLING);
            assert_ne!(sim.try_fetch("initech", topic, 0), Ok(1), "{topic}");
        }
        assert_eq!(sim.metric("initech", "waybill_connector_kept_keys_total"), 1.0);
    });
}

#[test]
fn revocations_and_holds_do_not_depend_on_the_partners_own_gateway() {
    attack(|sim| {
        for topic in ["prices", "catalogue"] {
            publish(sim, "acme", topic, &[DEADLINE, LAZY], "initech");
            attempt_becomes(sim, &format!("pull {topic} 1"), "served");
        }
        sim.waybill("acme", "access revoke initech prices");
        assert_eq!(pull(sim, "prices", "acme"), "node N refuses: denied");

        sim.waybill("acme", "hold place initech --topic catalogue --reason copying");
        assert_eq!(pull(sim, "catalogue", "acme"), "the connector of node N is not available: partner-held");
        attempt_becomes(sim, "demand catalogue", "Rejected(PartnerHeld)");
        sim.says("acme", "hold", "initech has data up to offset 0");
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn each_reader_chooses_whether_to_wait_for_an_unserved_batch_until_its_sender_leaves() {
    attack(|sim| {
        publish(sim, "initech", "served", &[], "globex");
        insert_unserved_batch(sim);
        assert_eq!(sim.try_fetch(GATEWAY, "shared", 1), Ok(0));
        sim.waybill(GATEWAY, "delivery skip --topic shared");
        sim.reads(GATEWAY, "shared", "0:a=before 2:b=after");
        assert_eq!(sim.try_fetch("acme", "shared", 1), Ok(0));
        let status = sim.waybill(GATEWAY, "delivery wait --topic shared");
        assert_eq!(sim.try_fetch(GATEWAY, "shared", 1), Ok(0));
        assert_has(&status, &["partition 0: globex has made claims within offsets 1-1"]);
        assert_eq!(sim.waybill(GATEWAY, "delivery status --topic shared"), status);

        sim.propose("acme", "leave", "initech", &["acme", "globex", "notary"]);
        sim.submit("acme", "");
        sim.retire("initech");
        sim.reads("acme", "shared", "0:a=before 2:b=after");
        sim.reads(GATEWAY, "served", "0:a=news");
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn only_the_sender_of_an_unserved_batch_can_answer_the_claim() {
    attack(|sim| {
        insert_unserved_batch(sim);
        let answer = "delivery answer --topic shared --partition 0 --reader globex --text flooded --offsets";
        sim.refuses("acme", &format!("{answer} 1"), "only its sender can answer");
        sim.refuses("acme", &format!("{answer} 2"), "globex has not claimed offset 2");
        sim.waybill("initech", &format!("{answer} 1"));
        sim.has_signed("notary", "shared", 1, "answered globex");
        assert_has(&sim.receipt_says("notary", "shared", 1, "flooded"), &["not-served"]);
        assert!(sim.event("acme", "shared", "demanded")["first_offset"].is_i64());
        assert!(sim.event("acme", "shared", "not_served")["demanded"].is_string());
        assert_eq!(sim.event("acme", "shared", "answered")["text"], "flooded");
    });
}

#[test]
fn nobody_gets_or_signs_for_altered_bytes_and_the_right_ones_can_follow() {
    attack(|sim| {
        sim.misbehave("initech", "serve-wrong-bytes");
        sim.share("initech", "altered", &[BY_NETWORK, DEADLINE], &["globex"]);
        fs::write("review.wasm", wat::parse_str(QUARANTINES_ALL).expect("a module")).expect("a file of the run");
        sim.waybill("initech", "contract install review.wasm --topic altered");
        ["a=rejected", "b=news", "c=waiting"].iter().for_each(|record| sim.send("initech", "altered", record));
        for decision in ["reject --offsets 0", "release --offsets 1"] {
            sim.waybill("initech", &format!("contract {decision} --topic altered --partition 0"));
        }
        assert_lacks(&sim.has_signed("notary", "altered", 1, "not-served globex"), &["\nreceived "]);
        for not_owed in [0, 2] {
            assert_lacks(&sim.has_signed("notary", "altered", not_owed, "sent initech"), &["\nnot-served "]);
        }
        the_connectors_alert_is_listed_once_and_can_be_marked(sim);
        sim.misbehave("initech", "");
        sim.reads(GATEWAY, "altered", "1:b=news");
    });
}

fn the_connectors_alert_is_listed_once_and_can_be_marked(sim: &mut Sim) {
    let node = sim.number("initech");
    let alert = sim.alert(GATEWAY, "wrong-payload");
    assert!(alert["node"] == node && alert["evidence"]["offset"] == "1", "{alert}");
    let event = sim.event(GATEWAY, "altered", "alert");
    assert!(event["alert"] == alert["alert"] && event["topic"] == "altered", "{event}");
    assert_eq!(sim.alerts(GATEWAY).iter().filter(|alert| alert["kind"] == "wrong-payload").count(), 1);
    assert_has(&sim.log(STORE), &["a connector sent wrong bytes", "alert: A connector served bytes that do not match"]);
    assert_eq!(sim.metric(STORE, "waybill_alerts_total{kind=\"wrong-payload\"}"), 1.0);
    sim.waybill(GATEWAY, &format!("alerts expect {}", alert["alert"]));
    sim.refuses(GATEWAY, "alerts expect 999", "there is no alert 999");
    assert_has(&sim.says(STORE, "alerts", "by an operator"), &[&format!("node {node} of initech")]);
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_reader_claims_a_withheld_key_and_on_a_lazy_topic_only_what_its_consumer_waits_for() {
    attack(|sim| {
        sim.misbehave("initech", "withhold-keys");
        publish(sim, "initech", "sealed", &[DEADLINE, ("waybill.sealing", "key-on-receipt")], "globex");
        assert_has(&sim.has_signed("notary", "sealed", 0, "not-served globex"), &["\nreceived globex\n"]);

        sim.misbehave("initech", "refuse-pulls");
        publish(sim, "initech", "slow", &[DEADLINE, LAZY], "globex");
        // It does not fit into the consumer's fetch.
        sim.send_batch("initech", Batch::parse("slow", &format!("unasked={}", "x".repeat((1 << 20) - 120))));
        sim.eventually("globex claims what its consumer waits for", |sim| {
            let fetched = sim.try_fetch(GATEWAY, "slow", 0);
            let status = sim.get(GATEWAY, "/v1/delivery/slow");
            holds(status.contains("globex has made claims within offsets 0-0"), (fetched, &status))
        });
        assert_eq!(sim.event(GATEWAY, "slow", "demanded")["last_offset"], 0);
    });
}

fn attack(story: fn(&mut Sim)) {
    scenario(move |sim| {
        sim.make_corruptible(&["acme", "initech"]);
        sim.core(&["acme", "globex", "notary", "initech"]);
        sim.separate_connector("globex");
        story(sim);
        let all = [sim.alerts("acme"), sim.alerts(GATEWAY)].concat();
        assert!(all.iter().all(|alert| alert["organisation"] == "initech"), "{all:#?}");
    });
}

/// initech announces offset 1 of acme's topic `shared`, with a higher epoch of acme's producer, and never serves it.
/// Producer ids belong to their organisation, so that fences nobody.
fn insert_unserved_batch(sim: &mut Sim) {
    sim.share("acme", "shared", &[BY_NETWORK, DEADLINE], &["globex"]);
    sim.waybill("acme", "access grant initech shared --write");
    let producer = sim.producer("acme", None);
    let producer = sim.send_with(producer, "shared", "a=before");
    assert_eq!(attempt_with_new_right(sim, "fence shared"), "Appended { base_offset: 1 }");
    sim.send_with(producer, "shared", "b=after");
    for reader in ["acme", "globex"] {
        sim.has_signed("notary", "shared", 1, &format!("not-served {reader}"));
    }
    assert_lacks(&sim.has_signed("notary", "shared", 2, "received globex"), &["\nnot-served "]);
}

fn publish(sim: &mut Sim, owner: &str, topic: &str, settings: &[(&str, &str)], reader: &str) {
    sim.share(owner, topic, &[settings, &[BY_NETWORK]].concat(), &[reader]);
    sim.send(owner, topic, "a=news");
}

/// The outcome of initech's pull from a machine, with `N` for that node's number.
fn pull(sim: &mut Sim, topic: &str, from: &str) -> String {
    let node = sim.number(from);
    sim.attempt("initech", &format!("pull {topic} {node}")).replace(&format!("node {node} "), "node N ")
}

/// A new right takes a moment to reach the partition.
fn attempt_with_new_right(sim: &mut Sim, attempt: &str) -> String {
    sim.eventually("initech has its new right", |sim| match sim.attempt("initech", attempt) {
        outcome if outcome == "Rejected(NotAuthorised)" => Err(outcome),
        outcome => Ok(outcome),
    })
}

fn attempt_becomes(sim: &mut Sim, attempt: &str, expected: &str) {
    sim.eventually(&format!("{attempt}: {expected}"), |sim| {
        let outcome = sim.attempt("initech", attempt);
        holds(outcome == expected, &outcome)
    });
}
