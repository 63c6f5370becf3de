//! Tests that the other nodes keep working while some are stopped, killed or silent.

use crate::common::{
    ACKS_ALL, BY_NETWORK, assert_has, assert_lacks, audits_agree, global_metric, holds, refused, settle_with_receipts,
};
use kafka_protocol::ResponseError::{MessageTooLarge, NotEnoughReplicas, RequestTimedOut};
use waybill_sim::{Batch, Joining, scenario};

#[test]
#[ignore = "slow: takes several processor seconds"]
fn each_node_stopped_in_turn_leaves_the_others_working() {
    scenario(|sim| {
        sim.core_of_four();
        let all = sim.machines();
        let mut trade = [("acme", "globex", "orders", vec![]), ("globex", "acme", "returns", vec![])];
        trade.iter().for_each(|(owner, reader, topic, _)| sim.share(owner, topic, &[BY_NETWORK], &[reader]));
        for stopped in ["nobody"].into_iter().chain(all.clone()) {
            sim.stop_all();
            sim.start(&Vec::from_iter(all.iter().copied().filter(|name| *name != stopped)));
            for (owner, reader, topic, written) in trade.iter_mut().filter(|(owner, ..)| *owner != stopped) {
                sim.send(owner, topic, &format!("without={stopped}"));
                written.push(format!("{}:without={stopped}", written.len()));
                [owner, reader]
                    .iter()
                    .filter(|name| ***name != stopped)
                    .for_each(|name| sim.reads(name, topic, &written.join(" ")));
            }
        }
        sim.start(&all);
        for (owner, reader, topic, written) in trade {
            [owner, reader].iter().for_each(|name| sim.reads(name, topic, &written.join(" ")));
            audits_agree(sim, &all, topic, written.len());
        }
    });
}

#[test]
fn topics_are_created_without_any_one_node() {
    scenario(|sim| {
        sim.core_of_four();
        let parties = |stopped| if stopped == "acme" { ["globex", "acme"] } else { ["acme", "globex"] };
        for stopped in sim.machines() {
            let [owner, reader] = parties(stopped);
            sim.stop(stopped);
            sim.share(owner, &format!("made-without-{stopped}"), &[BY_NETWORK], &[reader]);
            sim.start(&[stopped]);
        }
        for stopped in sim.machines() {
            let topic = format!("made-without-{stopped}");
            sim.send(parties(stopped)[0], &topic, "a=now");
            parties(stopped).iter().for_each(|name| sim.reads(name, &topic, "0:a=now"));
        }
    });
}

#[test]
fn a_partition_without_a_quorum_says_whom_it_waits_for() {
    scenario(|sim| {
        sim.core(&["acme", "globex", "notary", "observer", "initech"]);
        // Two nodes will go: both are replicas of one topic, and one of the other.
        for (topic, fourth) in [("stuck", "observer"), ("healthy", "initech")] {
            sim.create_on("acme", topic, &[&["acme", "globex", "notary", fourth]], &[]).expect("a new topic");
            sim.send("acme", topic, "a=1");
        }
        sim.kill("notary");
        sim.cut_off(&["observer"]);
        // The link to a silent node is still up, so this batch may be taken.
        let first = sim.try_send("acme", Batch::parse("stuck", "b=2"), ACKS_ALL);
        assert!([refused(RequestTimedOut), refused(NotEnoughReplicas)].contains(&first), "{first:?}");
        assert_eq!(sim.try_send("acme", Batch::parse("stuck", "b=2"), ACKS_ALL), refused(NotEnoughReplicas));

        let mut awaited = ["notary", "observer"].map(|name| (sim.number(name), name));
        awaited.sort_unstable();
        let awaited = awaited.map(|(number, name)| format!("node {number} of {name}")).join(", ");
        sim.shows("acme", "/readyz", &format!("warning: 1 partition cannot be written: stuck (0) waits for {awaited}"));
        assert_eq!(sim.try_get("acme", "/readyz").expect("an answer").0, 200);
        let metrics = sim.get("acme", "/metrics");
        let series: Vec<_> = metrics.lines().filter(|line| line.starts_with("waybill_partition_unwritable{")).collect();
        assert!(series.len() == 2 && series.iter().all(|line| line.contains(r#"topic="stuck""#)), "{series:?}");
        for page in ["/", "/ui/topic?name=stuck"].map(|path| sim.get("acme", path)) {
            assert_has(&page, &["1 partition cannot be written", &awaited]);
            assert_lacks(&page, &[">writable<"]);
        }
        assert_eq!(sim.read("acme", "stuck").as_deref(), Ok("0:a=1"), "reading goes on");

        sim.heal();
        sim.send("acme", "stuck", "c=3");
        ["/readyz", "/"].iter().for_each(|path| assert_lacks(&sim.get("acme", path), &["cannot be written"]));
    });
}

#[test]
fn the_owners_node_leads_its_partition_again_after_a_failure() {
    scenario(|sim| {
        const LEADS: &str = r#"waybill_pbft_primary{topic="shared",partition="0"} 1"#;
        sim.core_of_four();
        sim.share("acme", "shared", &[BY_NETWORK], &["globex"]);
        sim.waybill("acme", "access grant globex shared --write");
        sim.send("globex", "acme.shared", "a=with-acme");
        sim.shows("acme", "/metrics", LEADS);
        sim.kill("acme");
        sim.send("globex", "acme.shared", "b=without-acme");
        sim.spawn("acme");
        sim.counts("acme", "waybill_pbft_views_reclaimed_total");
        sim.shows("acme", "/metrics", LEADS);
        sim.send("acme", "shared", "c=back");
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn an_exchange_of_seven_organisations_goes_on_without_two() {
    scenario(|sim| {
        sim.core(&["acme", "globex", "notary", "observer", "initech", "hooli", "umbrella"]);
        sim.create_on("acme", "orders", &[&sim.machines()], &[]).expect("a new topic");
        sim.grant("acme", "globex", "orders");
        sim.keep_writing("acme", "orders", &["globex"]);
        sim.goes_on();
        ["hooli", "observer"].iter().for_each(|name| sim.kill(name));
        (0..5).for_each(|_| sim.goes_on());
        sim.start(&["hooli", "observer"]);
        sim.goes_on();
        settle_with_receipts(sim, "acme", "globex", "orders");
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_changed_policy_reaches_every_partition_whichever_node_is_killed() {
    scenario(|sim| {
        sim.core_of_four();
        sim.add_node("acme-2");
        sim.join("initech", Joining::IntoCore);
        // Without the observer and initech, the first has a quorum, as the system ledger does, and the second has none.
        let placed =
            [&["acme", "globex", "notary", "observer"][..], &["acme", "globex", "observer", "initech"]].repeat(10);
        sim.create_on("acme", "invoices", &placed, &[]).expect("a new topic");
        sim.create_on("globex", "prices", &placed, &[]).expect("a new topic");
        (0..20).for_each(|partition| sim.send_batch("globex", Batch::parse("prices", "a=1").to_partition(partition)));
        sim.waybill("globex", "access offer prices --description books");
        sim.eventually("acme asks", |sim| {
            sim.try_waybill("acme", "access ask globex.prices --purpose buying").result()
        });
        assert!(sim.try_fetch("acme", "globex.prices", 0).is_err(), "acme may not read yet");

        ["observer", "initech"].iter().for_each(|name| sim.kill(name));
        sim.eventually("globex approves", |sim| sim.try_waybill("globex", "access approve acme prices").result());
        sim.alter("acme-2", "invoices", &[("max.message.bytes", "1000")]).expect("a change");
        ["globex", "acme-2"].iter().for_each(|name| sim.kill(name));

        // Globex's only node comes back. Acme has another.
        sim.start(&["observer", "globex"]);
        for partition in 0..20 {
            let large = Batch::parse("invoices", &format!("a={}", "x".repeat(2000))).to_partition(partition);
            sim.eventually("the new limit is in force", |sim| {
                let sent = sim.try_send("acme", large.clone(), ACKS_ALL);
                holds(sent == refused(MessageTooLarge), &sent)
            });
            sim.reads_partition("acme", "globex.prices", partition, "0:a=1");
        }
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_node_that_was_away_for_long_goes_on_from_a_snapshot_while_records_flow() {
    scenario(|sim| {
        sim.configure("*", "metadata.log.max.record.bytes.between.snapshots", "65536");
        sim.core_of_four();
        sim.share("acme", "orders", &[BY_NETWORK], &["globex"]);
        sim.keep_writing("acme", "orders", &["globex"]);
        sim.goes_on();
        let last = global_metric(sim, "observer", "last_index");
        sim.kill("observer");
        for name in ["acme", "globex", "notary"] {
            sim.eventually(&format!("{name} has shortened its log"), |sim| {
                let purged = global_metric(sim, name, "purged_index");
                holds(purged > last + 10.0, purged)
            });
        }
        sim.start(&["observer"]);
        sim.logs("observer", "continuing from a snapshot");
        sim.goes_on();
        settle_with_receipts(sim, "acme", "globex", "orders");
    });
}
