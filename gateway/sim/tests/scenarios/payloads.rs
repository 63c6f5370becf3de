//! Tests payloads that are lost, damaged, or put back by hand.

use crate::common::{BY_NETWORK, LAZY, SEALED, holds};
use std::time::Duration;
use waybill_sim::{Batch, Sim, scenario};

#[test]
fn what_an_organisation_has_sent_comes_back_from_who_received_it() {
    scenario(|sim| {
        sim.two_companies();
        sim.share("acme", "orders", &[], &["globex"]);
        ["a=1 b=2", "c=3"].iter().for_each(|records| sim.send("acme", "orders", records));
        sim.reads("globex", "orders", "0:a=1 1:b=2 2:c=3");
        // After the first round, the receiver's copies are not needed again.
        for (name, store) in [("acme", "data/outbox"), ("globex", "data/inbox")] {
            sim.stop_all();
            sim.delete(name, store);
            sim.start(&sim.machines());
            sim.reads("acme", "orders", "0:a=1 1:b=2 2:c=3");
        }
    });
}

#[test]
fn a_loss_is_told_before_anybody_reads_and_one_command_lets_consumers_go_on() {
    scenario(|sim| {
        sim.two_companies();
        sim.share("acme", "orders", &[LAZY], &["globex"]);
        sim.send("acme", "orders", "a=lost b=too");
        sim.stop("acme");
        sim.delete("acme", "data/outbox");
        sim.start(&["acme"]);
        sim.send("acme", "orders", "c=behind-the-hole");
        assert!(sim.alert("acme", "lost-payload")["organisation"].is_null());
        sim.shows("acme", "/metrics", "waybill_missing_batches{state=\"lost\"} 1");
        ["/readyz", "/"].iter().for_each(|path| drop(sim.shows("acme", path, "lost, and consumers stop")));
        let table = sim.waybill("acme", "payload lost");
        assert!(
            table.lines().nth(1).is_some_and(|row| row.split_whitespace().eq(["orders", "0", "0-1", "1", "lost"])),
            "{table}"
        );

        sim.kill_and_restart(&["acme"]);
        sim.alert_lasts("acme", "lost-payload");
        assert!(
            sim.waybill("acme", "payload lost --skip --topic orders").starts_with("1 lost batch of orders is given up")
        );
        sim.alert_ends("acme", "lost-payload");
        ["acme", "globex"].iter().for_each(|name| sim.reads(name, "orders", "2:c=behind-the-hole"));
        sim.says("acme", "payload lost", "nothing is lost");
        sim.eventually("the warning ends", |sim| {
            holds(!sim.get("acme", "/readyz").contains("lost, and consumers stop"), "it is there")
        });
    });
}

#[test]
fn what_a_lost_node_has_sent_is_served_by_the_one_that_gets_its_payloads() {
    scenario(|sim| {
        sim.core_of_four();
        sim.share("acme", "orders", &[BY_NETWORK], &["globex"]);
        ["a=1 b=2", "c=3"].iter().for_each(|records| sim.send("acme", "orders", records));
        sim.stop("acme");
        sim.copy("acme/data/outbox", "saved");
        sim.delete("acme", "data");
        sim.copy("saved", "acme/data/outbox");
        sim.admit_successor("acme", 5, "globex");
        sim.start(&["acme"]);
        // What was pulled before does not count.
        sim.stop("globex");
        sim.delete("globex", "data/inbox");
        sim.start(&["globex"]);
        ["globex", "acme"].iter().for_each(|name| sim.reads(name, "orders", "0:a=1 1:b=2 2:c=3"));
        sim.send("acme", "orders", "d=4");
        sim.reads("globex", "orders", "0:a=1 1:b=2 2:c=3 3:d=4");
    });
}

#[test]
fn a_rewrite_whose_key_is_lost_is_made_again_although_the_search_for_the_key_is_slow() {
    scenario(|sim| {
        sim.make_corruptible(&["globex"]);
        sim.two_companies();
        sim.share("acme", "patients", &[SEALED], &["globex"]);
        sim.send("acme", "patients", "a=erased b=kept");
        sim.has_signed("acme", "patients", 0, "received globex");
        sim.stop("acme");
        sim.copy("acme/data", "snapshot");
        sim.start(&["acme"]);
        sim.erase("acme", "patients", 0);
        sim.has_signed("acme", "patients", 0, "destroyed globex");

        // Globex gives the rewritten payload back, but keeps acme waiting for its key.
        sim.misbehave("globex", "delay-keys");
        sim.stop("acme");
        ["outbox", "data-keys"]
            .iter()
            .for_each(|store| sim.copy(&format!("snapshot/{store}"), &format!("acme/data/{store}")));
        sim.start(&["acme"]);
        sim.counts("acme", "waybill_cleaner_rewritten_batches_total");
        sim.reads("acme", "patients", "1:b=kept");
        sim.misbehave("globex", "");
        sim.reads("globex", "patients", "1:b=kept");
    });
}

#[test]
fn a_payload_corrupted_on_the_senders_disk_is_not_served_and_others_go_on() {
    scenario(|sim| one_payload_is_corrupted(sim, 0));
}

/// The store has gone on to its next file since, which is another path through its start.
#[test]
fn a_payload_corrupted_in_a_full_segment_is_not_served_and_others_go_on() {
    scenario(|sim| one_payload_is_corrupted(sim, 80));
}

fn one_payload_is_corrupted(sim: &mut Sim, large_batches_behind: usize) {
    sim.two_companies();
    sim.create_with_partitions("acme", "orders", 3, &[]);
    sim.grant("acme", "globex", "orders");
    for (partition, record) in (0..).zip(["a=left-alone", "a=flip-me-here", "a=left-alone"]) {
        sim.send_batch("acme", Batch::parse("orders", record).to_partition(partition));
        sim.reads_partition("globex", "orders", partition, &format!("0:{record}"));
    }
    sim.create("acme", "bulk", &[]);
    let large = Batch::parse("bulk", &format!("a={}", ".".repeat(900_000)));
    (0..large_batches_behind).for_each(|_| sim.send_batch("acme", large.clone()));
    sim.stop_all();
    sim.corrupt("acme", "data/outbox", "flip-me-here");
    // The receiver's own copy was good. Without it, it must ask the sender.
    sim.delete("globex", "data/inbox");

    sim.start(&sim.machines());
    (0..3).for_each(|partition| sim.send_batch("acme", Batch::parse("orders", "b=later").to_partition(partition)));
    for name in ["globex", "acme"] {
        [0, 2]
            .into_iter()
            .for_each(|partition| sim.reads_partition(name, "orders", partition, "0:a=left-alone 1:b=later"));
        for _ in 0..5 {
            assert_eq!(sim.read_partition(name, "orders", 1).unwrap_or_default(), "", "at {name}");
            sim.sleep(Duration::from_secs(1));
        }
    }
    sim.counts("acme", "waybill_connector_corrupt_payloads_total");
    assert_eq!(sim.alert("acme", "damaged-payload")["organisation"], "acme");
}
