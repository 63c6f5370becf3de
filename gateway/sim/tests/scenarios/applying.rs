//! Tests that `waybill apply --prune` interrupts nobody who keeps access, and ends the access that the file lacks.

use crate::common::{assert_has, assert_lacks, holds};
use std::fs;
use std::time::Duration;
use waybill_sim::{Joining, Sim, scenario};

/// Writes a file in which globex may write to these topics.
fn write_file(topics: &[&str]) {
    let grants = Vec::from_iter(topics.iter().map(|topics| format!("{{ topics = '{topics}', access = 'write' }}")));
    let file =
        format!("topic = [{{ name = 'in' }}]\npartner = [{{ name = 'globex', grant = [{}] }}]", grants.join(", "));
    fs::write("partners.toml", file).expect("a file");
}

fn narrow_beside_a_producer(sim: &mut Sim) {
    write_file(&["a*", "b*", "c*", "in*"]);
    sim.waybill("acme", "apply partners.toml");
    sim.eventually("globex sees the topic", |sim| {
        let topics = sim.topics("globex");
        holds(topics.iter().any(|name| name.ends_with("in")), topics)
    });
    sim.send("globex", "acme.in", "a=1");
    let sending = sim.keep_sending("globex", "acme.in", 0, Duration::from_millis(5));
    write_file(&["a", "b", "c", "in"]);
    sim.waybill("acme", "apply partners.toml --prune");
    sim.sleep(Duration::from_secs(2));
    sending.end(sim);
    assert_lacks(&sim.waybill("acme", "apply --export"), &["*"]);
    // Even a gap that no request has met would show as the end of a period.
    let periods = sim.waybill("acme", "audit --permissions");
    assert_eq!(
        periods.lines().filter(|line| line.contains("acme.in") && line.contains("globex")).count(),
        1,
        "{periods}"
    );
}

#[test]
fn narrowing_a_grant_leaves_no_gap() {
    scenario(|sim| {
        sim.two_companies();
        narrow_beside_a_producer(sim);
    });
}

#[test]
fn narrowing_a_hidden_members_grant_leaves_no_gap() {
    scenario(|sim| {
        sim.found_hidden("acme");
        sim.join("globex", Joining::BehindFirewall);
        narrow_beside_a_producer(sim);
    });
}

#[test]
fn the_removals_and_the_other_additions_are_made_beside_a_refused_addition() {
    scenario(|sim| {
        sim.two_companies();
        write_file(&["old"]);
        sim.waybill("acme", "apply partners.toml");
        write_file(&["__waybill_events", "new"]);
        sim.refuses("acme", "apply partners.toml --prune", "1 of 3 changes was not made");
        let exported = sim.waybill("acme", "apply --export");
        assert_has(&exported, &["\"new\""]);
        assert_lacks(&exported, &["\"old\""]);
    });
}

#[test]
fn the_removals_are_in_force_although_the_system_ledger_takes_no_addition() {
    scenario(|sim| {
        sim.core_of_four();
        write_file(&["old"]);
        sim.waybill("acme", "apply partners.toml");
        sim.cut_off(&["acme"]);
        write_file(&["new"]);
        sim.refuses("acme", "apply partners.toml --prune", "1 of 2 changes was not made");
        assert_lacks(&sim.waybill("acme", "apply --export"), &["\"old\""]);
        sim.heal();
        assert_lacks(&sim.says("acme", "apply --export", "\"new\""), &["\"old\""]);
    });
}
