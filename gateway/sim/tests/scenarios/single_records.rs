//! Tests that a receipt proves one record of a batch and discloses no other, whatever else happens to the batch.

use crate::common::{COMPACTED_AT_ONCE, LAZY, assert_has, assert_lacks, holds};
use std::time::Duration;
use waybill_sim::{Sim, scenario};

const THREE: &str = "a=for-alice b=for-bob c=for-carol";
const SIGNED: &str = "waybill_record_roots_total{result=\"signed\"}";

fn export(topic: &str, offset: i64) -> String {
    format!("receipt export {topic} --partition 0 --offset {offset} --with-content -o one.receipt")
}

/// Exports the record at an offset, and checks that the receipt has Bob's record and none of its neighbours. Returns
/// what the verifier says.
#[track_caller]
fn proves_alone(sim: &mut Sim, name: &str, topic: &str, offset: i64) -> String {
    sim.waybill(name, &export(topic, offset));
    let said = sim.offline("receipt verify one.receipt --genesis genesis.json");
    assert_has(&said, &["for-bob", "discloses no other record"]);
    assert_lacks(&said, &["for-alice", "for-carol"]);
    said
}

/// Checks that both parties can prove Bob's record alone, with globex's signature.
#[track_caller]
fn both_prove_alone(sim: &mut Sim, topic: &str, offset: i64) {
    sim.has_signed("acme", topic, offset, "received globex");
    for name in ["acme", "globex"] {
        let said = proves_alone(sim, name, topic, offset);
        assert_has(&said, &["that globex received them, rests on the keys of these two alone"]);
        assert_lacks(&said, &["ONLY CIPHERTEXT", "ANOTHER FORM"]);
    }
}

#[test]
fn both_parties_prove_one_record_of_a_plain_a_sealed_or_a_transactional_batch() {
    scenario(|sim| {
        sim.two_companies();
        for sealing in ["none", "key-on-pull", "key-on-receipt"] {
            sim.share("acme", sealing, &[("waybill.sealing", sealing), ("compression.type", "lz4")], &["globex"]);
            sim.send("acme", sealing, THREE);
            sim.reads("globex", sealing, "0:a=for-alice 1:b=for-bob 2:c=for-carol");
            both_prove_alone(sim, sealing, 1);
        }
        for (commits, offset, ending) in [(true, 4, "txn-committed"), (false, 8, "ABORTED")] {
            let producer = sim.producer("acme", Some("payments"));
            let producer = sim.send_with(producer, "none", THREE);
            sim.end_transaction(producer, commits).expect("the transaction ends");
            sim.receipt_says("acme", "none", offset, "txn-");
            assert_has(&proves_alone(sim, "acme", "none", offset), &[ending]);
        }
    });
}

#[test]
fn what_compaction_or_an_erasure_leaves_is_proved_alone_too() {
    scenario(|sim| {
        sim.configure("*", "log.cleaner.backoff.ms", "200");
        sim.two_companies();
        sim.share("acme", "prices", &COMPACTED_AT_ONCE, &["globex"]);
        sim.share("acme", "patients", &[("waybill.sealing", "key-on-pull")], &["globex"]);
        for topic in ["prices", "patients"] {
            sim.send("acme", topic, THREE);
            both_prove_alone(sim, topic, 1);
        }
        sim.send("acme", "prices", "a=superseding");
        sim.erase("acme", "patients", 0);
        for topic in ["prices", "patients"] {
            sim.has_signed("acme", topic, 1, "rechecked globex");
            both_prove_alone(sim, topic, 1);
            assert_has(&proves_alone(sim, "globex", topic, 1), &["re-itemised"]);
            sim.refuses("acme", &export(topic, 0), "there is no content to show");
        }
    });
}

#[test]
fn batches_that_were_private_or_are_pulled_late_get_their_roots_when_they_are_delivered() {
    scenario(|sim| {
        sim.two_companies();
        sim.create("acme", "orders", &[LAZY]);
        (0..3).for_each(|_| sim.send("acme", "orders", THREE));
        sim.sleep(Duration::from_secs(5));
        assert_eq!(sim.metric("acme", SIGNED), 0.0, "a private topic costs nothing");
        sim.grant("acme", "globex", "orders");
        for offset in [7, 1] {
            sim.eventually("globex reads", |sim| {
                sim.try_fetch("globex", "acme.orders", offset).map_err(|it| it.to_string())
            });
            both_prove_alone(sim, "orders", offset);
        }
    });
}

#[test]
fn a_sender_proves_what_it_sent_to_an_absent_partner_and_both_sign_after_a_kill() {
    scenario(|sim| {
        sim.make_corruptible(&["globex"]);
        sim.two_companies();
        sim.share("acme", "orders", &[], &["globex"]);
        sim.reads("globex", "orders", "");
        sim.misbehave("globex", "withhold-record-roots");
        sim.kill("globex");
        sim.send("acme", "orders", THREE);
        sim.kill_and_restart(&["acme"]);
        assert_lacks(&proves_alone(sim, "acme", "orders", 1), &["by globex"]);

        sim.start(&["globex"]);
        sim.has_signed("acme", "orders", 1, "received globex");
        sim.refuses(
            "acme",
            &export("orders", 1),
            "because globex has not signed for its single records: add --whole-batches",
        );
        sim.waybill("acme", &format!("{} --whole-batches", export("orders", 1)));
        sim.misbehave("globex", "");
        sim.kill_and_restart(&["globex"]);
        both_prove_alone(sim, "orders", 1);
    });
}

#[test]
fn another_node_signs_what_a_lost_node_had_not_reached() {
    scenario(|sim| {
        let nodes = ["acme", "acme-2", "acme-3"];
        sim.make_corruptible(&nodes);
        sim.two_companies();
        sim.grow_to_three("acme");
        sim.share("globex", "orders", &[], &["acme"]);
        nodes.iter().for_each(|name| sim.misbehave(name, "withhold-record-roots"));
        sim.send("globex", "orders", THREE);
        let signer = sim.eventually("a node has tried to sign", |sim| {
            nodes.into_iter().find(|name| sim.metric(name, SIGNED) > 0.0).ok_or("none".into())
        });
        for name in nodes {
            sim.eventually("each node has a copy", |sim| holds(sim.is_on_disk(name, "for-bob"), name));
        }
        sim.kill(signer);
        nodes.iter().filter(|name| **name != signer).for_each(|name| sim.misbehave(name, ""));
        sim.eventually("globex proves the record", |sim| sim.try_waybill("globex", &export("orders", 1)).result());
        assert_has(&proves_alone(sim, "globex", "orders", 1), &["that acme received them"]);
    });
}

#[test]
fn a_separate_connector_signs_for_single_records() {
    scenario(|sim| {
        sim.two_companies();
        sim.separate_connector("globex");
        sim.share("acme", "orders", &[], &["globex"]);
        sim.send("acme", "orders", THREE);
        sim.has_signed("acme", "orders", 1, "received globex");
        assert_has(&proves_alone(sim, "acme", "orders", 1), &["that globex received them"]);
    });
}

#[test]
fn a_topics_setting_turns_the_roots_off_and_an_export_says_so() {
    scenario(|sim| {
        sim.two_companies();
        sim.share("acme", "orders", &[("waybill.record.proofs", "false")], &["globex"]);
        sim.send("acme", "orders", THREE);
        sim.has_signed("acme", "orders", 1, "received globex");
        sim.refuses(
            "globex",
            &export("orders", 1),
            "waybill.record.proofs=false: add --whole-batches to include the 2 records",
        );
        assert_eq!(["acme", "globex"].map(|name| sim.metric(name, SIGNED)), [0.0; 2]);

        sim.alter("acme", "orders", &[("waybill.record.proofs", "true")]).expect("new settings");
        sim.has_setting("globex", "orders", ("waybill.record.proofs", "true"));
        sim.send("acme", "orders", THREE);
        both_prove_alone(sim, "orders", 4);
    });
}

#[test]
fn a_record_is_proved_alone_after_a_revocation_and_after_the_ledger_is_cut() {
    scenario(|sim| {
        sim.configure("*", "ledger.retention", "0s");
        sim.two_companies();
        sim.share("acme", "orders", &[], &["globex"]);
        sim.send("acme", "orders", "x=first");
        sim.send("acme", "orders", THREE);
        sim.reads("globex", "orders", "0:x=first 1:a=for-alice 2:b=for-bob 3:c=for-carol");
        sim.delete_records("acme", "orders", 1);
        sim.revoke("acme", "globex", "orders");
        both_prove_alone(sim, "orders", 2);

        // A former reader does not sign for a rewrite, but the sender still does.
        sim.erase("acme", "orders", 1);
        sim.has_signed("acme", "orders", 2, "rewritten acme");
        sim.refuses("acme", &export("orders", 2), "because globex has not signed for its single records");
        sim.waybill("acme", &format!("{} --receiver acme", export("orders", 2)));
    });
}
