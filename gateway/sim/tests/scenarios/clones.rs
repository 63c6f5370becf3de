//! Tests that a clone stops and its original goes on, and that no restart is taken for a clone.

use std::time::Duration;

use crate::common::{BY_NETWORK, assert_lacks, is_healthy, trade};
use waybill_sim::{Joining, Sim, scenario};

/// After this time without records, a node writes nothing any more, and its peers have its last statement.
const QUIET_AFTER: Duration = Duration::from_secs(45);

/// globex has no address, and initech has one. Both read acme's orders.
fn hub(sim: &mut Sim) {
    sim.two_companies();
    sim.join("initech", Joining::AsMember);
    sim.share("acme", "orders", &[], &["globex", "initech"]);
    sim.send("acme", "orders", "a=1");
    sim.sleep(QUIET_AFTER);
}

#[track_caller]
fn all_go_on(sim: &mut Sim) {
    sim.sleep(Duration::from_secs(20));
    for name in sim.machines() {
        assert!(sim.is_running(name), "{name} has stopped");
    }
    sim.send("acme", "orders", "b=2");
    ["globex", "initech"].iter().for_each(|name| sim.reads(name, "orders", "0:a=1 1:b=2"));
}

/// Boots a copy of a node as it is now, which must stop before it serves anybody.
#[track_caller]
fn stop_a_clone(sim: &mut Sim, name: &str) {
    sim.snapshot(name);
    let clone = sim.boot_snapshot_elsewhere(name, "runs twice");
    sim.retire(clone);
}

#[test]
fn the_clone_of_a_quiet_node_stops_and_the_original_goes_on() {
    scenario(|sim| {
        hub(sim);
        ["globex", "initech", "acme"].iter().for_each(|name| stop_a_clone(sim, name));
        // The peers now show the fresh statements to their authors.
        sim.sleep(Duration::from_secs(2));
        sim.machines().into_iter().for_each(|name| sim.kill_and_restart(&[name]));
        all_go_on(sim);
    });
}

#[test]
fn a_clone_that_has_taken_the_address_stops_too() {
    scenario(|sim| {
        hub(sim);
        for name in ["initech", "acme"] {
            sim.snapshot(name);
            let clone = sim.copy_snapshot_elsewhere(name);
            sim.move_address(name, clone);
            sim.fails_to_start(clone, "runs twice");
            sim.move_address(name, name);
            sim.retire(clone);
        }
        all_go_on(sim);
    });
}

#[test]
fn a_clone_that_reaches_no_partner_is_stopped_by_the_quiet_node_at_its_address() {
    scenario(|sim| {
        sim.two_companies();
        sim.sleep(QUIET_AFTER);
        stop_a_clone(sim, "acme");
        trade(sim, "acme", "globex", "orders");
    });
}

#[test]
fn an_original_with_a_slow_disk_keeps_its_link_until_it_has_a_fresh_statement() {
    scenario(|sim| {
        hub(sim);
        sim.slow_down_disk("globex", Duration::from_secs(4));
        sim.snapshot("globex");
        let clone = sim.copy_snapshot_elsewhere("globex");
        sim.spawn(clone);
        sim.ends(clone, "runs twice");
        sim.retire(clone);
        sim.slow_down_disk("globex", Duration::ZERO);
        all_go_on(sim);
    });
}

#[test]
fn recover_on_a_clone_that_has_never_run_refuses_and_leaves_the_original_its_link() {
    scenario(|sim| {
        hub(sim);
        sim.snapshot("globex");
        let clone = sim.copy_snapshot_elsewhere("globex");
        let logged = sim.log("globex").len();
        sim.refuses(clone, "recover --yes", "still runs");
        assert_lacks(&sim.log("globex")[logged..], &["link is down"]);
        sim.retire(clone);
        all_go_on(sim);
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_clone_in_the_core_leaves_no_statement_with_a_peer_that_the_original_does_not_reach() {
    scenario(|sim| {
        sim.core_of_four();
        sim.share("acme", "orders", &[BY_NETWORK], &["globex"]);
        sim.cut_link(["acme", "observer"]);
        sim.sleep(QUIET_AFTER);
        stop_a_clone(sim, "acme");
        sim.heal();
        sim.send("acme", "orders", "a=1");
        sim.reads("globex", "orders", "0:a=1");
        is_healthy(sim, "acme");
        sim.settle();
    });
}

#[test]
fn restarts_and_reboots_are_neither_taken_for_clones_nor_delayed() {
    scenario(|sim| {
        hub(sim);
        for name in sim.machines() {
            for end in [Sim::stop, Sim::kill, Sim::power_cut] {
                end(sim, name);
                let started = sim.now();
                sim.start(&[name]);
                assert!(sim.now() - started < Duration::from_secs(6), "{name} has taken {:?}", sim.now() - started);
                sim.sleep(Duration::from_secs(5));
            }
            assert_lacks(&sim.log(name), &["runs twice", "another instance"]);
        }
        all_go_on(sim);
    });
}

/// The old machine stays without power, so nothing ever tells the hub that its connection is dead.
#[test]
fn a_node_whose_old_connection_still_looks_alive_gets_its_link_after_seconds() {
    scenario(|sim| {
        hub(sim);
        sim.power_cut("globex");
        sim.snapshot("globex");
        let moved = sim.copy_snapshot_elsewhere("globex");
        let started = sim.now();
        sim.start(&[moved]);
        sim.send("acme", "orders", "b=2");
        sim.logs(moved, "link is up");
        assert!(sim.now() - started < Duration::from_secs(6), "it has taken {:?}", sim.now() - started);
        sim.reads(moved, "orders", "0:a=1 1:b=2");
        assert_lacks(&sim.log(moved), &["another instance"]);
    });
}

#[test]
fn an_old_copy_does_not_serve_while_its_peer_waits_for_the_dead_original() {
    scenario(|sim| {
        hub(sim);
        sim.snapshot("globex");
        trade(sim, "globex", "acme", "replies");
        sim.sleep(Duration::from_secs(2));
        sim.power_cut("globex");
        sim.boot_snapshot_elsewhere("globex", "was reset");
    });
}
