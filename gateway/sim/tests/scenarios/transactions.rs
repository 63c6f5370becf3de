//! Tests that Kafka's transactions stay atomic under failures.
//!
//! Their coordinator is killed, their organisation is offline, or it loses the right to write.

use crate::common::{ACKS_ALL, BY_NETWORK, BY_OWNER, assert_has, assert_lacks, holds, refused};
use kafka_protocol::ResponseError::{ProducerFenced, TopicAuthorizationFailed, UnknownTopicOrPartition};
use waybill_sim::{Batch, Joining, Producer, Sim, scenario};

/// Initech sequences the second alone. While it is down, a commit reaches `orders` only, and no replica holds the other
/// marker.
const TOPICS: [&str; 2] = ["orders", "initech.invoices"];
const ID: &str = "billing";

#[test]
#[ignore = "slow: takes ten processor seconds or more"]
fn a_transaction_survives_the_kill_of_its_coordinator_in_each_phase() {
    scenario(|sim| {
        sim.core_of_four();
        sim.grow_to_three("acme");
        create_topics(sim);
        let producer = sim.producer("acme", Some(ID));
        let producer = without_coordinator(sim, "Empty", |sim| write(sim, producer, "a=one"));
        let producer =
            without_coordinator(sim, "Ongoing", |sim| sim.end_transaction(producer, true).expect("a commit"));
        let producer = without_coordinator(sim, "CompleteCommit", |sim| write(sim, producer, "a=aborted"));
        let producer = sim.end_transaction(producer, false).expect("an abort");
        let producer = write(sim, producer, "a=two");
        sim.kill("initech");
        sim.commit_and_vanish(producer);
        without_coordinator(sim, "PrepareCommit", |sim| {
            sim.spawn("initech");
            sim.coordinator_in("acme", ID, "CompleteCommit");
        });

        let zombie = sim.producer("acme", Some(ID));
        let zombie = write(sim, zombie, "a=fenced");
        let successor = sim.producer("acme", Some(ID));
        assert_eq!(sim.end_transaction(zombie, true).map(drop), refused(ProducerFenced));
        let successor = write(sim, successor, "a=three");
        sim.end_transaction(successor, true).expect("a commit");
        for name in ["acme", "globex"] {
            // The offsets show that each transaction has one marker.
            TOPICS.iter().for_each(|topic| sim.reads(name, topic, "0:a=one 4:a=two 8:a=three"));
        }
        assert_lacks(&sim.receipt_says("globex", "orders", 0, "\ntxn-committed"), &["txn-aborted"]);
        assert_lacks(&sim.receipt_says("globex", "orders", 2, "\ntxn-aborted"), &["txn-committed"]);
    });
}

#[test]
fn the_ledger_aborts_what_an_absent_organisation_left_open() {
    scenario(|sim| {
        sim.core_of_four();
        sim.share("acme", "quotes", &[BY_NETWORK], &["globex"]);
        let producer = sim.producer("acme", Some(ID));
        sim.send_with(producer, "quotes", "a=open");
        sim.send("acme", "quotes", "b=held-back");
        sim.eventually("read_uncommitted passes it", |sim| {
            holds(sim.try_fetch("globex", "quotes", 1).is_ok_and(|size| size > 0), ())
        });
        assert_eq!(sim.read("globex", "quotes").as_deref(), Ok(""));
        sim.kill("acme");
        restart_a_quarter_of_an_hour_later(sim, &["globex", "notary", "observer"]);
        sim.reads("globex", "quotes", "1:b=held-back");
        assert_has(&sim.receipt_says("globex", "quotes", 0, "\ntxn-aborted"), &["by the ledger"]);
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_commit_that_a_ledger_has_contradicted_is_reported() {
    scenario(|sim| {
        sim.core_of_four();
        create_topics(sim);
        let producer = sim.producer("acme", Some(ID));
        let producer = write(sim, producer, "a=half");
        sim.kill("initech");
        sim.commit_and_vanish(producer);
        sim.coordinator_in("acme", ID, "PrepareCommit");
        sim.reads("globex", "orders", "0:a=half");
        sim.kill("acme");
        restart_a_quarter_of_an_hour_later(sim, &["globex", "notary", "observer", "initech"]);
        assert_has(&sim.receipt_says("globex", "invoices", 0, "\ntxn-aborted"), &["by the ledger"]);
        sim.reads("globex", "invoices", "");

        sim.start(&["acme"]);
        sim.receipt_says("globex", "invoices", 0, "\ntxn-contradicted");
        sim.receipt_says("globex", "orders", 0, "\ntxn-committed");
        sim.counts("acme", "waybill_txn_contradictions_total");
        assert!(sim.alert("acme", "txn-contradicted")["organisation"].is_null());
        let producer = sim.producer("acme", Some(ID));
        let producer = write(sim, producer, "a=whole");
        sim.end_transaction(producer, true).expect("a commit");
        sim.reads("globex", "invoices", "1:a=whole");
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_partner_without_a_replica_commits_after_it_has_lost_the_right_to_write() {
    scenario(|sim| {
        sim.core(&["acme", "globex", "notary", "observer", "initech"]);
        let replicas = ["acme", "globex", "notary", "observer"];
        // Initech may read the first only: without Write it is no party to the second.
        sim.create_on("acme", "offers", &[&replicas], &[]).expect("a new topic");
        sim.create_on("acme", "bids", &[&replicas], &[("waybill.visibility", "parties")]).expect("a new topic");
        sim.grant("acme", "initech", "offers");
        let mut producer = sim.producer("initech", Some(ID));
        for topic in ["offers", "bids"] {
            sim.waybill("acme", &format!("access grant initech {topic} --write"));
            producer = sim.send_with(producer, &format!("acme.{topic}"), "a=last");
        }
        for topic in ["offers", "bids"] {
            sim.waybill("acme", &format!("access revoke initech {topic} --write"));
            sim.eventually("initech may write no more", |sim| {
                let sent = sim.try_send("initech", Batch::parse(&format!("acme.{topic}"), "b=probe"), ACKS_ALL);
                holds([refused(UnknownTopicOrPartition), refused(TopicAuthorizationFailed)].contains(&sent), &sent)
            });
        }
        sim.end_transaction(producer, true).expect("a commit");
        sim.coordinator_in("initech", ID, "CompleteCommit");
        for topic in ["offers", "bids"] {
            sim.eventually("acme reads it", |sim| {
                holds(sim.read("acme", topic).is_ok_and(|it| it.starts_with("0:a=last")), topic)
            });
        }
    });
}

fn create_topics(sim: &mut Sim) {
    sim.join("initech", Joining::AsMember);
    sim.waybill("globex", "partner accept initech");
    sim.share("acme", "orders", &[BY_NETWORK], &["globex"]);
    sim.share("initech", "invoices", &[BY_OWNER], &["acme", "globex"]);
    sim.waybill("initech", "access grant acme invoices --write");
    sim.machines_of("acme").iter().for_each(|name| sim.reads(name, TOPICS[1], ""));
}

fn write(sim: &mut Sim, producer: Producer, record: &str) -> Producer {
    TOPICS.iter().fold(producer, |producer, topic| sim.send_with(producer, topic, record))
}

/// Kills the coordinator in this state, and starts it again after `meanwhile`.
#[track_caller]
fn without_coordinator<T>(sim: &mut Sim, state: &str, meanwhile: impl FnOnce(&mut Sim) -> T) -> T {
    let coordinator = sim.coordinator_in("acme", ID, state);
    sim.kill(coordinator);
    sim.coordinator_in("acme", ID, state);
    let result = meanwhile(sim);
    sim.start(&[coordinator]);
    result
}

/// Moves every clock beyond the transactions' time-out.
fn restart_a_quarter_of_an_hour_later(sim: &mut Sim, machines: &[&str]) {
    sim.stop_all();
    sim.machines().iter().for_each(|name| sim.set_clock(name, 15 * 60_000));
    sim.start(machines);
}
