//! Tests organisations that upgrade on different days.
//!
//! The organisations that have not upgraded must keep working, and newer rules must wait for them.

use std::collections::BTreeSet;
use std::fs;

use serde_json::Value;
use waybill_compat_tests::command::Finished;
use waybill_compat_tests::librdkafka::{create_topic, text, try_produce, try_produce_record};
use waybill_compat_tests::network::ORGANISATIONS;
use waybill_compat_tests::organisations::{Organisations, take};
use waybill_compat_tests::release::{self, NEWEST_RULES, Release};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{binary, http, turn, wire};

use crate::failures::exchange::{over, under_load};
use crate::failures::organisations::MISCONFIGURED;
use waybill_compat_tests::records::Record;

/// Settings that take effect with rules 0.3.
const LOOSENED: [(&str, &str); 3] = [
    ("compression.type", "gzip"),
    ("max.message.bytes", "100000000"),
    ("message.timestamp.after.max.ms", "9223372036854775807"),
];

/// Which of [`LOOSENED`] the topic `loosened` obeys.
fn in_effect(broker: &str) -> [bool; 3] {
    let is_taken =
        |record| try_produce_record(broker, "loosened", &[("message.max.bytes", "100000000")], &record).is_ok();
    let (_, offset) = wire::produce_batch(broker, "loosened", 0, &wire::record_batch(wire::Producer::NONE, &["x"]));
    [
        wire::fetch_batches(broker, "loosened", 0, offset).is_ok_and(|batches| wire::codecs(&batches) == [1]),
        is_taken(text(&"x".repeat(65 << 20))),
        is_taken(Record { timestamp_ms: i64::MAX / 2, ..text("later") }),
    ]
}

/// What a node says of the network's rules.
fn rules(organisations: &Organisations, name: &str) -> Value {
    let asked = ["network", "rules", "--json", "--node", &organisations.http(name)];
    let told = organisations.waybill(&asked).text();
    serde_json::from_str(&told).unwrap_or_else(|error| panic!("{error}: {told}"))
}

/// The organisations whose nodes have to be upgraded, as another one's node tells.
fn outdated(told: &Value) -> BTreeSet<&str> {
    let nodes = told["nodes"].as_array().expect("a list of nodes").iter();
    nodes.filter(|node| node["outdated"] == true).filter_map(|node| node["organisation"].as_str()).collect()
}

/// An operator wants newer rules without a node.
fn go_ahead(organisations: &Organisations, name: &str, without: &str) -> Finished {
    organisations.try_waybill(&["network", "rules", "--without", without, "--node", &organisations.http(name)])
}

/// Waits until these nodes follow such rules.
fn come_into_force(organisations: &Organisations, names: &[&str], expected: &str) {
    for name in names {
        eventually(&format!("{name} follows rules {expected}"), LIMIT, || {
            (rules(organisations, name)["in_force"] == expected).then_some(())
        });
    }
}

#[test]
#[ignore = "needs git and the repository's history; slow: builds earlier releases"]
fn one_organisation_after_the_other_upgrades_under_load_from_0_1() {
    upgrade_under_load(release::FIRST);
}

#[test]
#[ignore = "needs git and the repository's history; slow: builds earlier releases"]
fn one_organisation_after_the_other_upgrades_under_load_from_0_2() {
    upgrade_under_load(release::SECOND);
}

#[test]
#[ignore = "needs git and the repository's history; slow: builds earlier releases"]
fn one_organisation_after_the_other_upgrades_under_load_from_0_3() {
    upgrade_under_load(release::THIRD);
}

#[test]
#[ignore = "needs git and the repository's history; slow: builds earlier releases"]
fn one_organisation_after_the_other_upgrades_under_load_from_0_4() {
    upgrade_under_load(release::FOURTH);
}

#[test]
#[ignore = "needs git and the repository's history; slow: builds earlier releases"]
fn operators_go_ahead_without_a_node_that_is_away_from_0_1() {
    go_ahead_without_a_node(release::FIRST);
}

#[test]
#[ignore = "needs git and the repository's history; slow: builds earlier releases"]
fn operators_go_ahead_without_a_node_that_is_away_from_0_2() {
    go_ahead_without_a_node(release::SECOND);
}

#[test]
#[ignore = "needs git and the repository's history; slow: builds earlier releases"]
fn operators_go_ahead_without_a_node_that_is_away_from_0_3() {
    go_ahead_without_a_node(release::THIRD);
}

#[test]
#[ignore = "needs git and the repository's history; slow: builds earlier releases"]
fn operators_go_ahead_without_a_node_that_is_away_from_0_4() {
    go_ahead_without_a_node(release::FOURTH);
}

#[test]
#[ignore = "needs git and the repository's history; slow: builds earlier releases"]
fn three_releases_side_by_side_follow_the_newest_rules_that_all_know() {
    let first = release::FIRST.binary();
    let second = release::SECOND.binary();
    let this = binary::waybill();
    let _turn = turn::take();
    let organisations = Organisations::made_by(&first);
    let programs = [("acme", this), ("globex", &second), ("notary", this), ("observer", &first)];
    let mut nodes: Vec<_> = programs.map(|(name, program)| organisations.spawn_release(name, program)).into();
    nodes.iter().for_each(|node| node.wait_until_ready());
    under_load(&organisations, "orders", 1, |exchange| {
        let mut waiting = BTreeSet::from(["globex", "observer"]);
        for (name, before, after) in [("observer", "0.1", "0.2"), ("globex", "0.2", NEWEST_RULES)] {
            eventually(&format!("acme knows that its rules wait for {waiting:?}"), LIMIT, || {
                (outdated(&rules(&organisations, "acme")) == waiting).then_some(())
            });
            exchange.is_read(&format!("by rules {before}"));
            assert_eq!(rules(&organisations, "acme")["in_force"], before);
            exchange.during(&format!("{name} is upgraded"), || {
                take(&mut nodes, name).terminate();
                nodes.push(organisations.spawn(name));
                nodes[3].wait_until_ready();
                come_into_force(&organisations, &ORGANISATIONS, after);
            });
            waiting.remove(name);
        }
    });
    nodes.into_iter().for_each(|node| node.terminate());
}

/// Newer rules come into force when the last organisation has upgraded.
fn upgrade_under_load(release: Release) {
    let earlier = &*release.binary();
    let lacks_third_rules = release.rules < release::THIRD.rules;
    let _turn = turn::take();
    let organisations = Organisations::made_by(earlier);
    let mut nodes: Vec<_> = ORGANISATIONS.map(|name| organisations.spawn_release(name, earlier)).into();
    nodes.iter().for_each(|node| node.wait_until_ready());
    create_topic(&organisations.kafka("globex"), "of-the-earlier-release", 1, &[]).expect("a new topic");
    under_load(&organisations, "orders", 3, |exchange| {
        let mut upgraded = Vec::new();
        for name in ["acme", "notary", "globex", "observer"] {
            exchange.during(&format!("{name} is upgraded"), || {
                take(&mut nodes, name).terminate();
                nodes.push(organisations.spawn(name));
                nodes[3].wait_until_ready();
            });
            if name == "notary" {
                // The rules are still those that the earlier release knows.
                for (what, binary) in [("goes back", earlier), ("is upgraded again", binary::waybill())] {
                    exchange.during(&format!("{name} {what}"), || {
                        take(&mut nodes, name).terminate();
                        nodes.push(organisations.spawn_release(name, binary));
                        nodes[3].wait_until_ready();
                    });
                }
            }
            upgraded.push(name);
            let waiting: BTreeSet<&str> = ORGANISATIONS.into_iter().filter(|name| !upgraded.contains(name)).collect();
            if waiting.is_empty() {
                break;
            }
            for asked in &upgraded {
                eventually(&format!("{asked} knows that newer rules wait for {waiting:?}"), LIMIT, || {
                    (outdated(&rules(&organisations, asked)) == waiting).then_some(())
                });
                assert_eq!(rules(&organisations, asked)["in_force"], release.rules);
            }
            if waiting.len() == 1 && lacks_third_rules {
                create_topic(&organisations.kafka("acme"), "loosened", 1, &LOOSENED).expect("a new topic");
                assert_eq!(in_effect(&organisations.kafka("acme")), [false; 3], "{waiting:?} could not follow");
                assert!(
                    create_topic(&organisations.kafka("acme"), "scans", 1, &[("waybill.content", "files")]).is_err()
                );
            }
            if waiting.len() == 1 {
                let refused = go_ahead(&organisations, "acme", "4").stderr;
                assert!(refused.contains("node 4 is connected: its organisation has to upgrade it"), "{refused}");
            }
            let metric = waiting.iter().map(|_| 1.0).sum::<f64>();
            assert_eq!(http::metric(&organisations.http(name), "waybill_outdated_nodes"), Some(metric));
            for old in waiting {
                // It can read all that it is sent, and takes nobody for a liar.
                let refused = http::metric(&organisations.http(old), "waybill_pbft_refused_messages_total");
                assert_eq!(refused.unwrap_or_default(), 0.0, "{old} has refused messages");
            }
        }
        exchange
            .during("newer rules come into force", || come_into_force(&organisations, &ORGANISATIONS, NEWEST_RULES));
        exchange.is_read("by the newer rules");
    });
    if lacks_third_rules {
        eventually("the settings take effect", LIMIT, || {
            (in_effect(&organisations.kafka("acme")) == [true; 3]).then_some(())
        });
    }
    let told = fs::read_to_string(organisations.log("acme")).expect("a log");
    assert!(told.contains(&format!("rules {NEWEST_RULES} need these nodes to be upgraded")), "{told}");
    // What was there before, and what comes now.
    over(&organisations, "globex", "acme", "of-the-earlier-release", 1, |exchange| exchange.goes_on("on an old topic"));
    under_load(&organisations, "new", 1, |exchange| exchange.goes_on("on a new topic"));
    nodes.into_iter().for_each(|node| node.terminate());
}

/// Newer rules wait for a node that is away until enough operators say otherwise.
fn go_ahead_without_a_node(release: Release) {
    let organisations = Organisations::made_by(&release.binary());
    let _turn = turn::take();
    // This program can use a root that the earlier one has made.
    organisations.waybill(&["org", "admit", "acme/request.json", "--root", "acme/root", "-o", "acme/keys/tls.crt.der"]);
    let there = ["acme", "globex", "notary"];
    let mut nodes: Vec<_> = there.map(|name| organisations.spawn(name)).into();
    nodes.iter().for_each(|node| node.wait_until_ready());
    let observer = BTreeSet::from(["observer"]);
    eventually("all know that newer rules wait for observer", LIMIT, || {
        there.iter().all(|name| outdated(&rules(&organisations, name)) == observer).then_some(())
    });
    for (without, why) in [("2", "node 2 knows the newer rules"), ("9", "there is no node 9")] {
        let refused = go_ahead(&organisations, "acme", without);
        assert!(!refused.status.success() && refused.stderr.contains(why), "{}", refused.stderr);
    }
    for name in there {
        assert_eq!(rules(&organisations, name)["in_force"], release.rules, "a quorum has not agreed yet");
        go_ahead(&organisations, name, "4").expect_success("going ahead without node 4");
    }
    come_into_force(&organisations, &there, NEWEST_RULES);
    nodes.push(organisations.spawn("observer"));
    nodes[3].wait_until_ready();
    under_load(&organisations, "orders", 1, |exchange| exchange.goes_on("with all four"));
    assert_eq!(rules(&organisations, "observer")["in_force"], NEWEST_RULES);
    nodes.into_iter().for_each(|node| node.terminate());
}

#[test]
fn a_program_that_is_too_old_for_its_network_ends_and_names_the_release_that_it_takes() {
    let organisations = Organisations::new();
    let mut nodes: Vec<_> = ORGANISATIONS.map(|name| organisations.spawn_corruptible(name)).into();
    nodes.iter().for_each(|node| node.wait_until_ready());
    // As if these had been upgraded to a later release, and the fourth been left out.
    let later = ["acme", "globex", "notary"];
    later.iter().for_each(|name| organisations.misbehave(name, "foresee"));
    let mut topics = 0;
    eventually("they vote for newer rules", LIMIT, || {
        // Nodes look at what to vote for when something has changed, as by a new topic. For the last one it may be too
        // late.
        let topic = format!("topic-{topics}");
        _ = try_produce(&organisations.kafka("acme"), &topic, &[("message.timeout.ms", "1000")], "one book");
        topics += 1;
        let votes =
            |name: &&str| fs::read_to_string(organisations.log(name)).is_ok_and(|log| log.contains("next epoch"));
        later.iter().all(votes).then_some(())
    });
    let ended = take(&mut nodes, "observer").wait_for_end();
    assert_eq!(ended.code(), Some(MISCONFIGURED));
    let again = organisations.spawn("observer").wait_for_end();
    assert_eq!(again.code(), Some(MISCONFIGURED), "there is no way around it");
    let told = fs::read_to_string(organisations.log("observer")).expect("a log");
    let said = told.lines().filter(|line| line.starts_with("waybill: the network follows the rules of Waybill 9.3,"));
    assert!(
        said.clone().count() == 2 && said.clone().all(|line| line.ends_with("install Waybill 9.3 or later")),
        "{told}"
    );
    assert!(
        !told.contains("conflicting votes") && !told.contains("differs from what a quorum"),
        "it blames nobody: {told}"
    );
}
