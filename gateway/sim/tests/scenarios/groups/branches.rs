//! Tests that a node's cursors go back when it leaves a branch, after which the owner uses the same offsets again.

use super::{PROTOCOLS, accepts, is_not_committed, member, processes};
use crate::common::{GAP, assert_has, holds, trade};
use crate::receipt_archive;
use std::fs;
use std::path::Path;
use std::time::Duration;
use waybill_sim::{Joining, Protocol, Reset, Sim, scenario};

/// The branch has offsets 1 to 4. After `--gap 1`, the successor uses offsets 2 to 6.
const LOST: &str = "b=lost c=lost d=lost e=lost";
const NEW: &str = "v=new w=new x=new y=new z=new";

#[test]
fn groups_go_back_to_the_branch_point_even_if_their_members_stay_connected() {
    scenario(|sim| {
        sim.two_companies();
        begin_branch(sim);
        sim.commit("globex", "behind", "orders", 0);
        sim.commit("globex", "only-commits", "orders", 5);
        let worker = sim.sharing_member("globex", "orders");
        accepts(sim, &worker, &[0, 1, 2, 3, 4]);
        restore_acme(sim, &["globex"], "--gap 1");

        // Until it leaves the branch, globex still serves it.
        let members = PROTOCOLS.map(|(protocol, group)| member(sim, protocol, Reset::Earliest, group));
        members.iter().for_each(|member| processes(sim, member, "a b c d e"));
        leave_branch(sim, "globex");
        for member in &members {
            // The first attempt finds its connection closed.
            assert!(sim.try_commit(member).is_err() && sim.try_commit(member).is_err(), "a late commit is refused");
        }
        sim.commit("globex", "only-commits", "orders", 5);
        is_not_committed(sim, 2);
        assert_eq!(sim.committed("globex", "only-commits", "orders"), Some(2), "it is at the end of the gap");
        assert_eq!(sim.committed("globex", "behind", "orders"), Some(0));
        members.iter().for_each(|member| processes(sim, member, "v w x y z"));
        accepts(sim, &worker, &[2, 3, 4, 5, 6]);

        sim.commit("globex", "only-commits", "orders", 4);
        sim.kill_and_restart(&["globex"]);
        assert_eq!(sim.committed("globex", "only-commits", "orders"), Some(4));
    });
}

#[test]
fn a_member_that_has_never_committed_skips_nothing_with_a_small_gap() {
    scenario(|sim| {
        sim.two_companies();
        begin_branch(sim);
        let member = member(sim, Protocol::Consumer, Reset::Latest, "billing");
        sim.polls(&member, "");
        restore_acme(sim, &["globex"], "--gap 1");
        leave_branch(sim, "globex");
        sim.polls(&member, "a v w x y z");
    });
}

#[test]
fn members_stay_if_the_gap_skips_the_whole_branch() {
    scenario(|sim| {
        sim.two_companies();
        begin_branch(sim);
        restore_acme(sim, &["globex"], "");
        let member = member(sim, Protocol::Classic, Reset::Earliest, "billing");
        processes(sim, &member, "a b c d e");
        leave_branch(sim, "globex");
        assert_eq!(sim.committed("globex", "billing", "orders"), Some(GAP + 1));
        sim.eventually("the member can still commit", |sim| sim.try_commit(&member).map_err(|it| it.to_string()));
        sim.polls(&member, "v w x y z");
    });
}

#[test]
fn a_kill_right_after_the_point_is_noted_loses_nothing() {
    scenario(|sim| {
        sim.two_companies();
        begin_branch(sim);
        sim.commit("globex", "billing", "orders", 5);
        restore_acme(sim, &["globex"], "--gap 1");
        sim.begin_recovery("globex", "", |_| Path::new("globex/data/branch-points").exists());
        sim.kill_and_restart(&["globex"]);
        // The kill may have come too late to keep the node from leaving the branch.
        sim.eventually("globex has the new records", |sim| {
            sim.try_waybill("globex", "recover --yes").result()?;
            has_new_records(sim, "globex")
        });
        sim.polls(&member(sim, Protocol::Classic, Reset::Latest, "billing"), "v w x y z");
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn three_nodes_that_leave_one_after_another_lower_the_offsets_once() {
    scenario(|sim| {
        let nodes = ["globex", "globex-2", "globex-3"];
        sim.found("acme");
        sim.join("globex", Joining::AsMember);
        sim.grow_to_three("globex");
        begin_branch(sim);
        nodes.iter().for_each(|name| _ = sim.has_signed(name, "orders", 4, "received globex"));
        sim.commit("globex", "billing", "orders", 5);
        restore_acme(sim, &nodes, "--gap 1");

        leave_branch(sim, "globex-3");
        assert!(sim.read("globex", "orders").is_err(), "a node that still has the branch no longer serves it");
        let member = sim.group_member(&nodes, Protocol::Classic, Reset::Latest, "billing", "orders");
        processes(sim, &member, "v w x y z");
        for name in ["globex", "globex-2"] {
            leave_branch(sim, name);
            assert_eq!(sim.committed("globex", "billing", "orders"), Some(7), "after {name}");
        }
    });
}

#[test]
fn the_owners_groups_go_back_when_recover_leaves_a_branch() {
    scenario(|sim| {
        sim.two_companies();
        trade(sim, "acme", "globex", "orders");
        sim.snapshot("acme");
        sim.send("acme", "orders", "v=true w=true x=true");
        sim.has_signed("acme", "orders", 3, "received globex");
        // A reset that loses less than a second goes unnoticed, and ends in a fork.
        sim.sleep(Duration::from_secs(2));
        sim.stop("globex");
        sim.roll_back("acme");
        sim.start(&["acme"]);
        sim.send("acme", "orders", "b=after-the-reset c=after-the-reset");
        sim.commit("acme", "billing", "orders", 3);
        sim.spawn("globex");
        sim.ends("acme", "was reset");
        sim.recover("acme", "");
        sim.polls(&sim.group_member(&["acme"], Protocol::Classic, Reset::Latest, "billing", "orders"), "v w x");
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn the_owners_groups_go_back_when_it_takes_over_with_a_small_gap() {
    scenario(|sim| {
        sim.two_companies();
        sim.grow_to_three("acme");
        sim.create_on("acme", "notes", &[&["acme-3"]], &[]).expect("a new topic");
        sim.send("acme", "notes", "a=1");
        sim.reads("acme", "notes", "0:a=1");
        // The group has read three more records, which only the node that is about to be lost had.
        sim.commit("acme", "billing", "notes", 4);
        let number = sim.number("acme-3");
        sim.retire("acme-3");
        sim.waybill("acme", &format!("remove acme {number}"));
        sim.says("acme", "network take-over --root acme.root --gap 1", "A gap of 1");
        sim.send("acme", "notes", NEW);
        sim.polls(&sim.group_member(&["acme"], Protocol::Classic, Reset::Latest, "billing", "notes"), "v w x y z");
    });
}

#[test]
fn the_receipt_archive_and_the_events_have_the_records_at_offsets_that_are_used_again() {
    scenario(|sim| {
        receipt_archive::configure(sim, "globex");
        sim.two_companies();
        begin_branch(sim);
        sim.event("globex", "orders", "sent");
        // The branch gets more blocks than the successor will have.
        for _ in 0..8 {
            sim.send("acme", "orders", "f=lost-too");
        }
        sim.has_signed("globex", "orders", 12, "received globex");
        receipt_archive::archives(sim, "globex", &["lost-too"]);
        restore_acme(sim, &["globex"], "--gap 1");
        leave_branch(sim, "globex");
        receipt_archive::archives(sim, "globex", &["new"]);
        sim.erase("acme", "orders", 6);
        sim.event("globex", "orders", "erased");
    });
}

#[test]
fn a_sink_writes_the_files_at_offsets_that_are_used_again() {
    scenario(|sim| {
        let send = |sim: &mut Sim, name: &str, content: &str| {
            fs::write(name, content).expect("a file of the run");
            sim.waybill("acme", &format!("file send scans {name}"));
        };
        let is_written = |sim: &mut Sim, name: &str, content: &str| {
            sim.eventually(&format!("the sink has {name}"), |_| {
                let found = fs::read_to_string(Path::new("globex/in").join(name));
                holds(found.as_ref().is_ok_and(|found| found == content), found)
            });
        };
        sim.two_companies();
        sim.share("acme", "scans", &[("waybill.content", "files")], &["globex"]);
        sim.stop("globex");
        let sink = "\n[[sink]]\ntopic = 'acme.scans'\npath = 'in'\non.existing = 'replace'\n";
        let config = fs::read_to_string("globex/node.toml").expect("a configuration");
        fs::write("globex/node.toml", config + sink).expect("a configuration");
        sim.start(&["globex"]);
        send(sim, "first", "1");
        is_written(sim, "first", "1");
        sim.back_up("acme");
        for name in ["second", "third", "report"] {
            send(sim, name, "lost");
            is_written(sim, name, "lost");
        }

        sim.stop("globex");
        sim.lose_disk("acme");
        sim.recover("acme", "--backup acme.backup --gap 1");
        sim.waybill("acme", "restore --confirm");
        send(sim, "report", "new");
        sim.start(&["globex"]);
        assert_has(&sim.says("globex", "recover", "scans, partition 0"), &["Nothing was changed"]);
        sim.waybill("globex", "recover --yes");
        is_written(sim, "report", "new");
    });
}

/// Backs acme up after the first record, and has globex sign for the records that the restore will lose.
fn begin_branch(sim: &mut Sim) {
    trade(sim, "acme", "globex", "orders");
    sim.back_up("acme");
    sim.send("acme", "orders", LOST);
    sim.has_signed("globex", "orders", 4, "received globex");
}

/// Restores acme while globex's nodes are off, and sends new records. Returns once those nodes know of their branch.
fn restore_acme(sim: &mut Sim, nodes: &[&str], options: &str) {
    nodes.iter().for_each(|name| sim.stop(name));
    sim.lose_disk("acme");
    sim.recover("acme", &format!("--backup acme.backup {options}"));
    sim.waybill("acme", "recover --yes");
    sim.send("acme", "orders", NEW);
    nodes.iter().for_each(|name| sim.spawn(name));
    nodes.iter().for_each(|name| _ = sim.shows(name, "/readyz", "with offsets 1 to "));
}

fn leave_branch(sim: &mut Sim, name: &str) {
    sim.says(name, "recover --yes", "orders, partition 0");
    sim.eventually(&format!("{name} has the new records"), |sim| has_new_records(sim, name));
}

fn has_new_records(sim: &mut Sim, name: &str) -> Result<(), String> {
    let read = sim.read(name, "orders");
    holds(read.as_ref().is_ok_and(|read| read.ends_with("z=new")), read)
}
