//! Tests that an erasure by a file's name or a record's key misses nothing that was sent while its node was cut off.

use crate::common::{BY_NETWORK, assert_has, assert_lacks, forgets};
use crate::own_evidence::send_file;
use std::time::Duration;
use waybill_sim::{Sim, scenario};

const MISSED: &str = "a-private-matter";

#[test]
fn a_node_that_was_cut_off_erases_the_versions_of_a_file_that_it_has_missed() {
    scenario(|sim| {
        let_globex_write(sim, "scans", &[BY_NETWORK, ("waybill.content", "files")]);
        send_file(sim, "globex", "acme.scans", "report");
        cut_off_the_owner(sim);
        std::fs::write("report", MISSED).expect("a file of the run");
        sim.waybill("globex", "file send acme.scans report");
        sim.waybill("globex", "file send acme.scans report --name new");

        let erase = |name| format!("file rm scans {name} --erase --reason asked --retry-for 1");
        let said = sim.try_waybill("acme", &erase("new")).result().expect_err("no erasure without the replicas");
        assert_has(&said, &["cannot catch up"]);
        sim.heal();
        ["report", "new"].into_iter().for_each(|name| drop(sim.waybill("acme", &erase(name))));
        ["acme", "globex"].iter().for_each(|name| forgets(sim, name, MISSED));
    });
}

#[test]
fn a_node_that_was_cut_off_erases_the_records_with_a_key_that_it_has_missed() {
    scenario(|sim| {
        let_globex_write(sim, "people", &[BY_NETWORK]);
        sim.send("acme", "people", "eve=first");
        cut_off_the_owner(sim);
        sim.send("globex", "acme.people", &format!("eve={MISSED} bob=neighbour"));

        let erase = |key| format!("payload erase --topic people --key {key} --reason asked --yes");
        let said = sim.try_waybill("acme", &erase("bob")).result().expect_err("no erasure without the replicas");
        assert_has(&said, &["the search is incomplete", "cannot reach the partition's replicas"]);
        assert_lacks(&said, &["no record that was searched"]);
        sim.heal();
        sim.eventually("the erasure succeeds", |sim| sim.try_waybill("acme", &erase("eve")).result());
        ["acme", "globex"].iter().for_each(|name| forgets(sim, name, MISSED));
    });
}

/// The other three organisations can sequence the topic without acme.
fn let_globex_write(sim: &mut Sim, topic: &str, settings: &[(&str, &str)]) {
    sim.core_of_four();
    sim.share("acme", topic, settings, &["globex"]);
    sim.waybill("acme", &format!("access grant globex {topic} --write"));
}

fn cut_off_the_owner(sim: &mut Sim) {
    // By then the grant has reached the partition, and acme no longer counts as a node that has just started.
    sim.sleep(Duration::from_secs(15));
    sim.cut_off(&["acme"]);
}
