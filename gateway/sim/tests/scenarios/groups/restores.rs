//! Tests where groups without offsets begin after their own organisation's restore.

use super::{PROTOCOLS, accepts, is_not_committed, member, processes};
use crate::common::{GAP, assert_has, holds, trade};
use kafka_protocol::messages::OffsetFetchRequest;
use std::time::Duration;
use waybill_checker::finding::Kind;
use waybill_checker::groups::GroupType;
use waybill_checker::topics::{ACME, Topic, Writer};
use waybill_sim::{Batch, Protocol, Reset, Sim, scenario};
use waybill_test_wire::requests::group_id;

#[test]
fn groups_that_began_after_the_backup_get_all_records_of_the_outage() {
    scenario(|sim| {
        back_up_after_one_record(sim);
        let members = PROTOCOLS.map(|(protocol, group)| member(sim, protocol, Reset::Latest, group));
        members.iter().for_each(|member| processes(sim, member, ""));
        let worker = sim.sharing_member_at_latest("globex", "workers", "orders");
        assert_eq!(sim.try_acquire(&worker, 100), Ok(String::new()));

        assert_has(
            &lose_globex_during(sim, "b=1 c=2"),
            &["a group without offsets starts no later than the backup's end"],
        );
        for (member, (_, group)) in members.iter().zip(PROTOCOLS) {
            sim.polls(member, "b c");
            assert_eq!(sim.committed("globex", group, "orders"), Some(1), "tools show where it has begun");
        }
        is_not_committed(sim, 1);
        accepts(sim, &worker, &[1, 2]);
        sim.has_signed("acme", "orders", 2, "committed globex");
    });
}

#[test]
fn earliest_and_consumers_that_only_commit_skip_nothing_and_tools_see_the_real_end() {
    scenario(|sim| {
        back_up_after_one_record(sim);
        lose_globex_during(sim, "b=1 c=2");
        assert_eq!(sim.committed("globex", "only-commits", "orders"), Some(0));
        let all = sim.ask(
            "globex",
            7,
            OffsetFetchRequest::default().with_group_id(group_id("only-commits")).with_topics(None),
        );
        assert_eq!((all.error_code, all.topics.len()), (0, 0), "asking creates no group");

        // This member's client has the same id and address as the one that looks up the end.
        let probed = member(sim, Protocol::Classic, Reset::Earliest, "probed");
        assert!(sim.try_poll(&probed).is_err(), "its fetch waits");
        assert_eq!(sim.offset_at("globex", "orders", -1), Ok(3));
        sim.polls(&probed, "a b c");
        for (protocol, group) in PROTOCOLS {
            let member = member(sim, protocol, Reset::Earliest, group);
            sim.polls(&member, "a b c");
        }
        let worker = sim.sharing_member("globex", "orders");
        accepts(sim, &worker, &[0, 1, 2]);

        sim.commit("globex", "reset", "orders", 3);
        sim.send("acme", "orders", "d=3");
        sim.polls(&member(sim, Protocol::Classic, Reset::Latest, "reset"), "d");
    });
}

#[test]
fn partitions_and_topics_that_the_backup_did_not_know_begin_at_their_start() {
    scenario(|sim| {
        back_up_after_one_record(sim);
        sim.waybill("acme", "topic alter orders --partitions 2");
        sim.send_batch("acme", Batch { partition: 1, ..Batch::parse("orders", "added=1") });
        trade(sim, "acme", "globex", "prices");
        sim.restore("globex");
        sim.reads_partition("globex", "orders", 1, "0:added=1");

        sim.polls(&member(sim, Protocol::Consumer, Reset::Latest, "billing"), "added");
        sim.polls(&sim.group_member(&["globex"], Protocol::Classic, Reset::Latest, "pricing", "prices"), "a");
        let worker = sim.sharing_member_at_latest("globex", "workers", "prices");
        accepts(sim, &worker, &[0]);
    });
}

#[test]
fn the_time_begins_when_the_node_serves_and_survives_a_kill_and_a_second_restore() {
    scenario(|sim| {
        sim.configure("globex", "offsets.restore.minutes", "2");
        back_up_after_one_record(sim);
        sim.lose_disk("globex");
        sim.send("acme", "orders", "b=1");
        sim.try_restore("globex", "").result().expect("a restore");
        sim.sleep(Duration::from_secs(150));
        sim.start(&["globex"]);
        sim.reads("globex", "orders", "0:a=first 1:b=1");

        let interrupted = member(sim, Protocol::Classic, Reset::Latest, "interrupted");
        assert!(sim.try_poll(&interrupted).is_err(), "its fetch waits");
        sim.kill_and_restart(&["globex"]);
        sim.polls(&interrupted, "b");

        sim.back_up("globex");
        lose_globex_during(sim, "c=2");
        sim.polls(&member(sim, Protocol::Consumer, Reset::Latest, "slow"), "b c");

        sim.logs("globex", "no longer start at the end of the restored backup");
        assert_eq!(sim.committed("globex", "later", "orders"), None);
        let later = member(sim, Protocol::Classic, Reset::Latest, "later");
        sim.polls(&later, "");
        sim.send("acme", "orders", "d=3");
        sim.polls(&later, "d");
    });
}

#[test]
fn a_group_that_a_reset_to_a_snapshot_has_forgotten_skips_nothing_of_a_private_topic() {
    scenario(|sim| {
        sim.two_companies();
        sim.create("acme", "notes", &[]);
        sim.send("acme", "notes", "a=1");
        sim.snapshot("acme");
        sim.back_up("acme");
        let member = sim.group_member(&["acme"], Protocol::Classic, Reset::Latest, "billing", "notes");
        processes(sim, &member, "");
        sim.roll_back("acme");
        sim.recover("acme", "--was-reset --backup acme.backup");
        sim.send("acme", "notes", "b=2");
        sim.reads("acme", "notes", &format!("0:a=1 {}:b=2", GAP + 1));
        sim.polls(&member, "b");
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_group_that_the_last_of_three_nodes_never_heard_of_skips_nothing() {
    scenario(|sim| {
        sim.two_companies();
        sim.grow_to_three("acme");
        trade(sim, "globex", "acme", "replies");
        sim.commit("acme", "known", "replies", 1);
        sim.reads("acme-3", "replies", "0:a=first");
        sim.wait_for_system_replicas("acme", 3);
        sim.stop("acme-3");
        let member = sim.group_member(&["acme"], Protocol::Classic, Reset::Latest, "billing", "replies");
        processes(sim, &member, "");
        ["acme", "acme-2"].iter().for_each(|name| sim.retire(name));
        sim.recover("acme-3", "--dismiss-all");
        sim.send("globex", "replies", "b=2");
        sim.reads("acme-3", "replies", "0:a=first 1:b=2");
        sim.polls(&sim.group_member(&["acme-3"], Protocol::Classic, Reset::Latest, "billing", "replies"), "b");
    });
}

#[test]
fn the_verdict_notices_a_skip_if_groups_start_at_the_end_after_a_restore() {
    scenario(|sim| {
        sim.configure("globex", "offsets.restore.minutes", "0");
        sim.two_companies();
        sim.share("acme", "orders", &[], &["globex"]);
        sim.add_flow("acme", Topic::plain("orders", ACME, Writer::Once), &["globex"]);
        sim.has_signed("acme", "orders", 0, "received globex");
        sim.back_up("globex");
        sim.add_group_at_latest("globex", "orders", GroupType::Consumer);
        sim.eventually("the group has a position", |sim| holds(!sim.history().logs[0].groups[0].lacks_position(0), ()));
        sim.kill("globex");
        sim.write("orders", "tea");
        // The member drops its position once a heartbeat has failed.
        sim.sleep(Duration::from_secs(10));
        sim.restore("globex");
        let findings = sim.judge(Duration::from_secs(30));
        assert_eq!(Vec::from_iter(findings.iter().map(|finding| finding.kind)), [Kind::Skipped]);
    });
}

fn back_up_after_one_record(sim: &mut Sim) {
    sim.two_companies();
    trade(sim, "acme", "globex", "orders");
    sim.back_up("globex");
}

/// Restores globex after acme has sent these records. Returns what the restore has said.
fn lose_globex_during(sim: &mut Sim, records: &str) -> String {
    sim.kill("globex");
    sim.send("acme", "orders", records);
    let said = sim.restore("globex");
    sim.eventually("globex has the records", |sim| {
        let read = sim.read("globex", "orders");
        holds(read.is_ok() && read == sim.read("acme", "orders"), read)
    });
    said
}
