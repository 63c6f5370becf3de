//! Tests that a command says what it does not know, and what it has clamped or left out.

use super::{json, said};
use crate::common::{BY_OWNER, assert_has, assert_lacks};
use crate::own_evidence::send_file;
use serde_json::json;
use std::fs;
use waybill_sim::{Batch, Sim, scenario};

/// acme's `orders` has one record in its first partition, three in its second, and none in its third.
fn orders_in_two_of_three_partitions(sim: &mut Sim) {
    sim.two_companies();
    sim.create_with_partitions("acme", "orders", 3, &[]);
    sim.grant("acme", "globex", "orders");
    sim.send("acme", "orders", "a=read");
    sim.send_batch("acme", Batch { partition: 1, ..Batch::parse("orders", "b=1 b=2 b=3") });
    sim.reads_partition("globex", "orders", 1, "0:b=1 1:b=2 2:b=3");
}

#[test]
fn the_lag_in_a_partition_without_a_commit_is_unknown_and_not_zero() {
    scenario(|sim| {
        orders_in_two_of_three_partitions(sim);
        sim.commit("globex", "billing", "orders", 1);
        let described = json(sim, "globex", "group describe billing");
        assert_eq!((&described["lag"], &described["lag_unknown_partitions"]), (&json!(null), &json!(1)));
        assert_eq!(described["behind_ms"], json!(null));
        let lags = [1, 2].map(|index| ["lag", "lag_max"].map(|field| described["partitions"][index][field].as_u64()));
        assert_eq!(lags, [[None, Some(3)], [Some(0), None]]);
        assert_has(&said(sim, "globex", "group describe billing"), &["unknown in 1 partition", "unknown, up to 3"]);
        sim.says("globex", "group list", "unknown");
        sim.shows("globex", "/ui/group?name=billing", "unknown, up to 3");
        let metrics = sim.shows("globex", "/metrics", r#"_unknown_partitions{group="billing",topic="orders"} 1"#);
        assert_lacks(&metrics, &["waybill_group_lag_records{", "waybill_group_lag_seconds{"]);

        sim.send("acme", "orders", "a=waits");
        sim.says("globex", "group describe billing", "1 record, and unknown in 1 partition");
        sim.shows("globex", "/metrics", r#"waybill_group_lag_records{group="billing",topic="orders"} 1"#);

        sim.revoke("acme", "globex", "orders");
        sim.says("globex", "group describe billing", "no longer shared with you: acme.orders");
    });
}

#[test]
fn a_reset_refuses_a_unix_time_and_says_where_it_has_clamped() {
    scenario(|sim| {
        orders_in_two_of_three_partitions(sim);
        let now_ms = json(sim, "acme", "topic describe orders")["created_ms"].as_u64().expect("a time");
        for typed in [now_ms / 1000, now_ms] {
            sim.refuses("acme", &format!("group reset billing --topic orders --to {typed} --yes"), "a Unix time");
            sim.refuses("acme", &format!("topic consume orders --from {typed} --until-end"), "a Unix time");
        }
        assert_eq!(sim.committed("acme", "billing", "orders"), None);

        let clamped = said(sim, "acme", "group reset billing --topic orders --to 2 --yes");
        assert_has(&clamped, &["In partitions 0, 2 of acme.orders, that offset is beyond the end"]);
        let late = json(sim, "acme", "group reset billing --topic orders --to 2099-01-01 --yes");
        assert_eq!(late["partitions"][1]["adjusted"], "no_later_record");
        assert_lacks(&said(sim, "acme", "group reset billing --topic orders --to latest --yes"), &["In partition"]);
        assert_has(&said(sim, "acme", "topic consume orders --from 2 --until-end"), &["partition 0 ends at offset 1"]);

        sim.refuses("acme", "group reset billing --share --topic orders --to 0 --yes", "is a consumer group");
        sim.waybill("acme", "group reset workers --share --topic orders --to earliest --yes");
        assert_eq!(json(sim, "acme", "group describe workers")["type"], "share");
        let member = sim.sharing_member_at_latest("acme", "workers", "orders");
        sim.acquires(&member, 1, "0#1");
    });
}

#[test]
fn a_receipt_has_what_was_just_acknowledged_and_says_where_it_ends() {
    scenario(|sim| {
        sim.core_of_four();
        sim.share("acme", "orders", &[], &["globex"]);
        for offset in 0..4 {
            sim.send("acme", "orders", "k=v");
            sim.waybill("acme", "receipt export orders -o r");
            let verified = sim.offline("receipt verify r --genesis genesis.json --json");
            assert_has(&verified, &[&format!(r#""last_offset":{offset}"#)]);
        }
        assert_has(&said(sim, "acme", "receipt export orders --to 1000 -o r"), &["partition 0 ends before offset 4"]);
    });
}

#[test]
fn files_whose_sender_is_offline_are_not_left_out_in_silence() {
    scenario(|sim| {
        sim.core_of_four();
        sim.share("acme", "prices", &[("waybill.content", "files")], &["globex"]);
        send_file(sim, "acme", "prices", "list");
        sim.kill("globex");
        fs::write("list", "newer").expect("a file of the run");
        sim.waybill("acme", "file send prices list");
        sim.kill("acme");
        sim.start(&["globex"]);

        sim.says("globex", "file ls acme.prices", "1 file cannot be shown now");
        assert_has(&said(sim, "globex", "file get acme.prices list -o got"), &["may not be the newest version"]);
        assert_has(&said(sim, "globex", "file receipt acme.prices list -o r"), &["may not be the newest version"]);
        sim.refuses("globex", "file get acme.prices other -o got", "cannot be read now");
    });
}

#[test]
fn a_node_that_has_not_checked_its_stores_gives_no_all_clear() {
    scenario(|sim| {
        sim.found("acme");
        sim.create("acme", "notes", &[]);
        sim.send("acme", "notes", "k=v");
        sim.stop("acme");
        sim.delete("acme", "data/outbox");
        sim.start(&["acme"]);
        assert_has(&said(sim, "acme", "payload lost"), &["notes"]);
    });
}

#[test]
fn a_change_of_access_says_what_it_leaves_as_it_was() {
    scenario(|sim| {
        sim.two_companies();
        sim.share("globex", "orders", &[BY_OWNER], &["acme"]);
        assert_has(&said(sim, "globex", "access grant acme orders --until 30d"), &["The grant ends at 20"]);
        assert_has(&said(sim, "globex", "access grant acme orders"), &["The grant was to end at", "now has no end"]);
        sim.waybill("globex", "access offer orders --description all");
        sim.waybill("globex", "access offer orders --description one --to acme");
        assert_has(&said(sim, "globex", "access withdraw orders"), &["globex.orders is still offered to acme"]);
        sim.eventually("acme asks", |sim| sim.try_waybill("acme", "access ask globex.orders --purpose all").result());
        sim.says("globex", "access decline acme orders --reason no", "acme may still read globex.orders");

        sim.create("globex", "notes", &[("waybill.ordering", "network")]);
        sim.says("acme", "partner accept globex notes", "but globex does not share it with us");

        sim.kill("acme");
        assert_has(&said(sim, "globex", "access revoke acme orders"), &["This is pending"]);
    });
}

#[test]
fn a_filter_or_a_number_that_is_not_taken_as_typed_is_refused_or_mentioned() {
    scenario(|sim| {
        orders_in_two_of_three_partitions(sim);
        sim.refuses("acme", "audit orders --organisation globx", "has never been in the network");
        sim.refuses("acme", "audit orders --from 5 --to 1", "end before they begin");
        sim.refuses("acme", "audit orders --since 2030-01-01 --until 2020-01-01", "end before they begin");
        sim.refuses("acme", "audit __system --evidence --partition 7", "partition");
        sim.refuses("acme", "s3 key list --user nobody", "there is no user");
        sim.refuses("acme", "network limit globex ledger-bytes 18446744073709551615", "too large");
        sim.refuses("acme", "topic create twice --set retention.ms=1d --set retention.ms=2d", "two values");
        assert_has(&said(sim, "acme", "topic create few --replication-factor 3"), &["1 replica instead of 3"]);
        sim.commit("acme", "billing", "few", 0);
        assert_has(&said(sim, "acme", "audit orders --group billing"), &["no batch matches"]);

        sim.waybill("acme", "access grant globex orders --write");
        sim.send("globex", "acme.orders", "x=1 y=2");
        let erased = said(sim, "acme", "payload erase orders --partition 0 --offsets 1 --reason asked");
        assert_has(&erased, &["offsets 1 to 2 are erased", "more than the offsets 1 to 1"]);

        fs::write("scan", "one").expect("a file of the run");
        assert_has(&said(sim, "acme", "file send scans scan --set segment.bytes=1GB"), &["has no effect"]);
        sim.refuses("acme", "file send scans scan --metadata k=1 --metadata k=2", "two values");
        let erased = said(sim, "acme", "payload erase scans --partition 0 --offsets 0 --reason asked");
        assert_has(&erased, &["erased whole"]);
    });
}
