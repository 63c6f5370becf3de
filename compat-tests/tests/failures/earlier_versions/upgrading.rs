//! Upgrades the three companies of a `joined` fixture, either all at once or on different days.

use serde_json::Value;
use waybill_compat_tests::companies::Machine;
use waybill_compat_tests::fixture::joined::{Companies, Known};
use waybill_compat_tests::release::{NEWEST_RULES, Release};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{fixture, turn};

/// Starts every node with the program under test, and waits for its rules.
pub fn upgrade(companies: &mut Companies) {
    companies.start();
    follow_newest_rules(companies);
}

/// Waits until every node is ready, and follows the rules of the program under test.
pub fn follow_newest_rules(companies: &Companies) {
    for name in Companies::NAMES {
        companies.of(name).wait_until_ready();
        let follows = || (rules(companies.of(name))["in_force"] == NEWEST_RULES).then_some(());
        eventually(&format!("{name} follows the newest rules"), LIMIT, follows);
    }
}

/// Runs a release's fixture with a member ahead of its core, then with the core ahead of that member, and at last with
/// all upgraded. Each day `go_on` gets the days so far: it sends the last one, and checks that readers have them all.
pub fn upgrade_on_different_days(release: Release, fixture: &str, go_on: fn(&Companies, &[&str])) {
    let earlier = release.binary();
    let _turn = turn::take();
    let (mut companies, _) = Known::unpack(&fixture::archive(fixture));
    let mut sent = Vec::new();
    // Globex goes back on the second day.
    for (day, upgraded) in [("Monday", &["globex"][..]), ("Tuesday", &["acme", "initech"])] {
        for name in Companies::NAMES {
            let machine = companies.of_mut(name);
            if upgraded.contains(&name) { machine.launch() } else { machine.launch_release(&earlier) }
        }
        Companies::NAMES.iter().for_each(|name| companies.of(name).wait_until_ready());
        sent.push(day);
        go_on(&companies, &sent);
        assert_eq!(rules(&companies.acme)["in_force"], release.rules);
        companies.kill();
    }
    upgrade(&mut companies);
    sent.push("Wednesday");
    go_on(&companies, &sent);
}

/// Returns what `waybill network rules --json` prints.
pub fn rules(machine: &Machine) -> Value {
    serde_json::from_str(&machine.says("network rules --json")).expect("JSON")
}
