//! Tests that writes go on while a node is added or replaced, and that the replaced node takes nothing with it.

use crate::common::{ACKS_ALL, BY_NETWORK, GAP, SEALED, assert_has, assert_lacks, forgets, holds, refused};
use kafka_protocol::ResponseError::NotEnoughReplicas;
use std::time::Duration;
use waybill_checker::finding::Kind;
use waybill_checker::topics::{ACME, Topic, Writer};
use waybill_sim::{Batch, Sim, scenario};

/// Long enough for the inviter's node to dismiss a node, if it were going to.
const A_WHILE: Duration = Duration::from_secs(15);

#[test]
fn a_fourth_node_counts_for_copies_only_once_it_has_caught_up() {
    scenario(|sim| {
        // The load policies would also keep new partitions off nodes that are down.
        sim.configure("acme", "load.policy", "fixed");
        sim.two_companies();
        sim.grow_to_three("acme");
        sim.share("acme", "notes", &[SEALED], &["globex"]);
        sim.create("acme", "careful", &[("min.insync.replicas", "3")]);
        let lost = sim.number("acme-3");
        sim.lose_disk("acme-3");
        sim.says("acme", "invite acme", &format!("invite again with --replace {lost}"));
        let code = sim.waybill("acme", "invite acme");
        sim.join_further("acme-3", &code);

        // Two of four nodes are down now.
        sim.send("acme", "notes", "a=secret b=kept");
        sim.reads("globex", "notes", "0:a=secret 1:b=kept");
        sim.erase("acme", "notes", 0);
        // The reader confirms that only once the batch is rewritten.
        sim.has_signed("acme", "notes", 0, "destroyed globex");
        sim.reads("globex", "notes", "1:b=kept");
        sim.commit("acme", "clerks", "notes", 2);
        sim.create_with_partitions("acme", "later", 4, &[]);
        (0..4).for_each(|partition| sim.send_batch("acme", Batch::parse("later", "a=1").to_partition(partition)));
        is_refused(sim, "careful");

        sim.start(&["acme-3"]);
        sim.send("acme", "careful", "a=on-three");
        sim.sleep(Duration::from_secs(3));
        sim.stop("acme-3");
        sim.shows("acme", "/readyz", "producers with acks=all are refused");
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_fourth_node_that_votes_but_still_lacks_payloads_does_not_count() {
    scenario(|sim| {
        sim.core_of_four();
        sim.grow_to_three("acme");
        sim.create("acme", "notes", &[]);
        sim.send("acme", "notes", "a=everywhere");
        only_acme_3_gets(sim, "single");
        let code = sim.waybill("acme", "invite acme");
        sim.join_further("acme-4", &code);
        sim.spawn("acme-4");
        sim.shows("acme-4", "/readyz", "is copying its organisation's payloads");
        sim.sleep(A_WHILE);
        sim.kill("acme-4");
        sim.shows("acme", "/readyz", "no majority of our own nodes");
        until_taken(sim, "notes", "b=on-two");
    });
}

#[test]
fn two_nodes_that_have_joined_and_not_started_do_not_stop_the_first() {
    scenario(|sim| {
        sim.found("acme");
        sim.create("acme", "notes", &[]);
        for name in ["acme-2", "acme-3"] {
            let code = sim.waybill("acme", "invite acme");
            sim.join_further(name, &code);
        }
        sim.send("acme", "notes", "a=first");
        sim.commit("acme", "clerks", "notes", 1);
    });
}

#[test]
fn a_lost_node_of_the_core_is_replaced_without_approvals_and_no_batch_is_on_one_disk_meanwhile() {
    scenario(|sim| {
        sim.core(&["acme", "globex"]);
        sim.grow_to_three("acme");
        sim.wait_for_system_replicas("acme", 3);
        sim.create("acme", "notes", &[]);
        let lost = sim.number("acme-3");
        sim.lose_disk("acme-3");
        let code = invite(sim, &format!("--replace {lost}"), "the join dismisses it at once");
        sim.join_further_while("acme-3", &code, |_| ());
        is_dismissed(sim, lost);
        sim.send("acme", "notes", "a=on-two");
        assert!(sim.is_on_disk("acme", "on-two") && sim.is_on_disk("acme-2", "on-two"));
        sim.stop("acme-2");
        sim.shows("acme", "/readyz", "producers with acks=all are refused");

        sim.start(&["acme-2", "acme-3"]);
        sim.is_ordered_by("acme", "notes", &["acme", "acme-2", "acme-3"]);
        sim.lose_disk("acme");
        sim.send("acme-2", "notes", "b=later");
        sim.reads("acme-3", "notes", "0:a=on-two 1:b=later");
    });
}

#[test]
fn a_running_node_is_dismissed_once_its_successor_has_caught_up_and_writes_go_on() {
    scenario(|sim| {
        sim.two_companies();
        sim.grow_to_three("acme");
        sim.share("acme", "orders", &[SEALED], &["globex"]);
        sim.add_flow("acme", Topic { sealing: SEALED.1, ..Topic::plain("orders", ACME, Writer::Steady) }, &["globex"]);
        sim.create_on("acme", "pinned", &[&["acme-3"]], &[]).expect("a new topic");
        sim.keep_writing("acme", "pinned", &[]);
        let old = sim.number("acme-3");
        let code = invite(sim, &format!("--replace {old}"), "Leave it running");
        sim.join_further("acme-4", &code);
        sim.refuses("acme", &format!("invite acme --replace {old}"), "already");
        sim.kill_and_restart(&["acme"]);
        sim.says("acme", "status", "has started and caught up");
        sim.goes_on();

        sim.start(&["acme-4"]);
        is_dismissed(sim, old);
        sim.goes_on();
        sim.retire("acme-3");
        sim.is_ordered_by("acme", "pinned", &["acme-4"]);
        sim.is_ordered_by("acme", "orders", &["acme", "acme-2", "acme-4"]);
        sim.settle();
        assert_lacks(&sim.get("acme", "/readyz"), &["dismiss"]);
        assert_lacks(&sim.log("clients"), &["has failed"]);
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_node_with_the_only_copy_of_a_batch_is_replaced_only_after_it_has_handed_that_over() {
    scenario(|sim| {
        sim.core_of_four();
        sim.grow_to_three("acme");
        let old = sim.number("acme-3");
        let code = invite(sim, &format!("--replace {old}"), "Leave it running");
        only_acme_3_gets(sim, "single");
        sim.says("acme", &format!("invite acme --replace {old}"), "may have the only copy of 1 batch");
        let said = sim.join_further_while("acme-4", &code, |sim| {
            sim.sleep(A_WHILE);
            // The node can hand its batch over, and be replaced, before it has ever been ready.
            sim.spawn("acme-3");
            // If acme has the batch before it counts acme-3 as running, it replaces that node in one step, which needs
            // no partner's approval.
            sim.eventually("acme-4 is admitted", |sim| {
                ["globex", "notary"].iter().for_each(|approver| _ = sim.try_waybill(approver, "approve acme"));
                holds(sim.log("globex").contains("address=acme-4:9094"), "globex does not call it")
            });
        });
        assert_has(&said, &["is down, and may have the only copy of 1 batch. Start it"]);
        sim.start(&["acme-4"]);
        is_dismissed(sim, old);
        ["acme-3", "acme-2"].iter().for_each(|name| sim.retire(name));
        sim.reads("acme-4", "single", "0:a=only-copy");
    });
}

#[test]
fn a_lost_node_that_sequenced_a_partition_alone_is_replaced_only_by_force() {
    scenario(|sim| {
        sim.found("acme");
        sim.grow_to_three("acme");
        sim.create_on("acme", "pinned", &[&["acme-3"]], &[]).expect("a new topic");
        sim.send("acme", "pinned", "a=first");
        sim.reads("acme", "pinned", "0:a=first");
        let lost = sim.number("acme-3");
        sim.lose_disk("acme-3");
        sim.sleep(Duration::from_secs(3));
        sim.refuses("acme", &format!("invite acme --replace {lost}"), "is needed to sequence pinned, partition 0");
        let code = invite(sim, &format!("--replace {lost} --force"), "run `waybill network take-over");
        sim.join_further("acme-3", &code);
        sim.start(&["acme-3"]);
        sim.waybill("acme", "network take-over --root acme.root");
        sim.send("acme", "pinned", "b=2");
        sim.reads("acme-3", "pinned", &format!("0:a=first {}:b=2", GAP + 1));
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn an_offline_root_approves_once_for_a_lost_node_and_twice_for_a_running_one() {
    scenario(|sim| {
        sim.found("acme");
        sim.grow_to_three("acme");
        sim.wait_for_system_replicas("acme", 3);
        sim.create("acme", "notes", &[]);
        sim.keep_writing("acme", "notes", &[]);
        std::fs::rename("acme.root", "stick").expect("the root");
        let approve = |sim: &mut Sim, deed: String| drop(sim.says("acme-2", "approve acme --root stick", &deed));

        let lost = sim.number("acme-3");
        sim.lose_disk("acme-3");
        let code = invite(sim, &format!("--replace {lost}"), "will wait for your `waybill approve --root DIR`");
        sim.join_further_while("acme-3", &code, |sim| approve(sim, format!("and removes node {lost}")));
        is_dismissed(sim, lost);
        sim.goes_on();
        sim.start(&["acme-3"]);

        let old = sim.number("acme-3");
        let code = invite(sim, &format!("--replace {old}"), "Leave it running");
        sim.join_further_while("acme-4", &code, |sim| approve(sim, "acme adds node".into()));
        sim.start(&["acme-4"]);
        sim.says("acme", "status", "waits for `waybill approve acme` with the root");
        approve(sim, format!("acme removes node {old}"));
        is_dismissed(sim, old);
        sim.goes_on();
        sim.retire("acme-3");
        sim.settle();
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn one_of_two_running_nodes_is_replaced_although_it_sequences_the_system_ledger() {
    scenario(|sim| {
        sim.found("acme");
        sim.create("acme", "notes", &[]);
        sim.send("acme", "notes", "a=first");
        sim.add_node("acme-2");
        sim.stop("acme");
        sim.says("acme-2", "invite acme --replace 1 --force", "is needed to sequence the system ledger");
        sim.start(&["acme"]);
        let code =
            sim.eventually("node 1 is back", |sim| sim.try_waybill("acme-2", "invite acme --replace 1").result());
        sim.join_further("acme-3", &code);
        sim.start(&["acme-3"]);
        sim.shows("acme", "/readyz", "has left the network");
        let leader = sim.placement("acme", "notes").expect("an answer").0;
        assert_ne!(leader, 1, "the dismissed node keeps its clients");
        sim.retire("acme");
        sim.send("acme", "notes", "b=2");
        sim.reads("acme-3", "notes", "0:a=first 1:b=2");
        sim.wait_for_system_replicas("acme-2", 1);
    });
}

#[test]
fn a_replacement_needs_another_node_of_ours_and_can_be_withdrawn() {
    scenario(|sim| {
        sim.two_companies();
        sim.add_node("acme-2");
        let [old, theirs] = ["acme-2", "globex"].map(|name| sim.number(name));
        sim.refuses("acme", &format!("invite globex --replace {theirs}"), "only globex itself");
        sim.refuses("acme", &format!("invite acme --replace {theirs}"), "acme has no node");
        sim.refuses("acme", "invite acme --replace 1", "run the command at a node that stays");
        let first = invite(sim, &format!("--replace {old}"), "Leave it running");
        let second = invite(sim, &format!("--replace {old}"), "The earlier code");
        let join = format!("join {} --dir unused --address acme-3:9094", first.trim());
        sim.try_offline(&join).expect_refusal("has withdrawn this code");
        sim.join_further("acme-3", &second);
        assert_has(&sim.waybill("acme", "invite acme --withdraw"), &["both stay"]);
        sim.start(&["acme-3"]);
        sim.sleep(A_WHILE);
        assert!(is_listed(sim, old));
        assert_lacks(&sim.get("acme", "/readyz"), &["replaces"]);
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn an_erasure_during_a_replacement_waits_for_the_new_node_and_reaches_it() {
    scenario(|sim| {
        sim.two_companies();
        sim.grow_to_three("acme");
        sim.share("acme", "orders", &[], &["globex"]);
        sim.send("acme", "orders", "a=to-be-erased b=kept");
        let lost = sim.number("acme-3");
        sim.lose_disk("acme-3");
        let code = invite(sim, &format!("--replace {lost}"), "");
        sim.join_further("acme-3", &code);
        sim.erase("acme", "orders", 0);
        sim.has_signed("acme", "orders", 0, "destroyed globex");
        sim.sleep(A_WHILE);
        assert_lacks(&sim.get("acme", "/v1/receipts/orders/0/0"), &["destroyed acme"]);
        sim.start(&["acme-3"]);
        sim.has_signed("acme", "orders", 0, "destroyed acme");
        sim.machines().into_iter().for_each(|name| forgets(sim, name, "to-be-erased"));
        sim.reads("acme-3", "orders", "1:b=kept");
    });
}

#[test]
fn the_verdict_notices_that_writes_have_stopped() {
    scenario(|sim| {
        sim.found("acme");
        sim.grow_to_three("acme");
        sim.create("acme", "notes", &[]);
        sim.keep_writing("acme", "notes", &[]);
        assert_eq!(sim.judge_writes("acme"), []);
        ["acme-2", "acme-3"].iter().for_each(|name| sim.stop(name));
        assert_eq!(Vec::from_iter(sim.judge_writes("acme").iter().map(|finding| finding.kind)), [Kind::Stuck]);
    });
}

/// Repeats `waybill invite acme` with these options at the first node until it has this remark. Returns the code.
#[track_caller]
fn invite(sim: &mut Sim, options: &str, remark: &str) -> String {
    sim.eventually(&format!("the invitation says {remark:?}"), |sim| {
        let finished = sim.try_waybill("acme", &format!("invite acme {options}"));
        holds(finished.is_success && finished.stderr.contains(remark), &finished).map(|()| finished.stdout)
    })
}

/// Leaves a batch of a new topic on the disk of acme-3 alone, and stops that node. The core of four sequences the
/// topic, so acme's other nodes learn that they lack the batch.
fn only_acme_3_gets(sim: &mut Sim, topic: &str) {
    sim.create_on("acme", topic, &[&["acme-3", "globex", "notary", "observer"]], &[BY_NETWORK]).expect("a new topic");
    ["acme", "acme-2"].iter().for_each(|name| sim.stop(name));
    sim.eventually("the batch is taken", |sim| {
        sim.try_send("acme-3", Batch::parse(topic, "a=only-copy"), 1).map_err(|error| error.to_string())
    });
    sim.sleep(Duration::from_secs(3));
    sim.stop("acme-3");
    sim.start(&["acme", "acme-2"]);
}

/// Waits until one of acme's first two nodes acknowledges a batch with `acks=all`.
#[track_caller]
fn until_taken(sim: &mut Sim, topic: &str, records: &str) {
    sim.eventually("the batch is taken", |sim| {
        let mut send = |name| sim.try_send(name, Batch::parse(topic, records), ACKS_ALL);
        send("acme").or_else(|_| send("acme-2")).map_err(|error| error.to_string())
    });
}

#[track_caller]
fn is_refused(sim: &mut Sim, topic: &str) {
    let sent = ["acme", "acme-2"].map(|name| sim.try_send(name, Batch::parse(topic, "a=too-few"), ACKS_ALL));
    assert!(sent.iter().all(Result::is_err) && sent.contains(&refused(NotEnoughReplicas)), "{sent:?}");
}

fn is_listed(sim: &mut Sim, number: i32) -> bool {
    let status: serde_json::Value = serde_json::from_str(&sim.get("acme", "/v1/status?format=json")).expect("JSON");
    status["links"].as_array().expect("a list of links").iter().any(|link| link["node"] == number)
}

#[track_caller]
fn is_dismissed(sim: &mut Sim, number: i32) {
    sim.eventually(&format!("node {number} is dismissed"), |sim| holds(!is_listed(sim, number), "it is listed"));
}
