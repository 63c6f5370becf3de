//! Tests the faults of the network between machines.
//!
//! Organisations are cut off, and packets travel only one way, arrive late or are lost. Primaries also die one after
//! another.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use waybill_compat_tests::detour::Conditions;
use waybill_compat_tests::http;
use waybill_compat_tests::internet;
use waybill_compat_tests::network::ORGANISATIONS;
use waybill_compat_tests::organisations::{Organisations, take};
use waybill_compat_tests::wait::{LIMIT, eventually};

use crate::failures::exchange::{Exchange, under_load};

/// How many primaries die: for a minute, unless `WAYBILL_TEST_KILLS` says how many.
const KILLS: usize = 12;
/// From one death to the next, at least.
const KILL_EVERY: Duration = Duration::from_secs(5);
/// So many times a hundred records of each partition make a while: about six seconds.
const WHILE: usize = 20;
/// Who does not connect within this time is cut off.
const CUT_FOR: Duration = Duration::from_secs(2);

#[test]
#[ignore = "needs root or user namespaces, and iproute2"]
fn an_exchange_survives_cuts_slow_links_and_the_death_of_its_primaries() {
    internet::story(
        "failures::network::an_exchange_survives_cuts_slow_links_and_the_death_of_its_primaries",
        |internet| {
            let organisations = Organisations::on(internet);
            let mut nodes = organisations.start();
            under_load(&organisations, "minority", 3, |exchange| {
                exchange.during("a witness is cut off for a while", || {
                    internet.cut_off("notary");
                    assert_eq!(internet.connect("globex", "notary", CUT_FOR), None);
                    (0..WHILE).for_each(|_| exchange.goes_on("without the notary"));
                    internet.heal();
                });
                // It is needed at once: what it missed, and how its links stand, must not keep the others waiting for
                // long.
                exchange.during("another one is cut off as soon as it is back", || {
                    internet.cut_off("observer");
                    exchange.goes_on("without the observer");
                    internet.heal();
                });
            });
            under_load(&organisations, "primary", 3, |exchange| {
                let primary = primary(&organisations, "primary");
                exchange.during(&format!("a primary ({primary}) is cut off"), || {
                    internet.cut_off(primary);
                    assert_eq!(internet.connect(other_than(primary), primary, CUT_FOR), None);
                    goes_on_without(exchange, primary);
                    internet.heal();
                });
            });
            under_load(&organisations, "asymmetric", 3, |exchange| {
                let primary = primary(&organisations, "asymmetric");
                exchange.during(&format!("nobody hears a primary ({primary}), which hears all"), || {
                    for other in ORGANISATIONS.into_iter().filter(|other| *other != primary) {
                        internet.silence(primary, other);
                    }
                    assert_eq!(internet.connect(other_than(primary), primary, CUT_FOR), None, "no answer comes back");
                    goes_on_without(exchange, primary);
                    internet.heal();
                });
            });
            under_load(&organisations, "slow", 3, |exchange| {
                exchange.during("every packet takes 100 ms, and one in a hundred is lost", || {
                    internet.slow_down(Conditions { delay: Duration::from_millis(100), loss: 0.01 });
                    let there_and_back = internet.connect("globex", "notary", LIMIT).expect("a slow link");
                    assert!(there_and_back >= Duration::from_millis(200), "{there_and_back:?}");
                    (0..10).for_each(|_| exchange.goes_on("slowly"));
                    eventually("an open pull brings a payload", LIMIT, || {
                        exchange.goes_on("slowly");
                        http::metric(&organisations.http("globex"), "waybill_connector_open_pull_payloads_total")
                    });
                    internet.heal();
                });
            });
            under_load(&organisations, "kills", 3, |exchange| {
                let kills = std::env::var("WAYBILL_TEST_KILLS").map_or(KILLS, |kills| kills.parse().expect("a number"));
                for _ in 0..kills {
                    let next = Instant::now() + KILL_EVERY;
                    let primary = primary(&organisations, "kills");
                    exchange.during(&format!("a primary ({primary}) is killed"), || {
                        take(&mut nodes, primary).kill();
                        goes_on_without(exchange, primary);
                        nodes.push(organisations.spawn(primary));
                        nodes[3].wait_until_ready();
                    });
                    thread::sleep(next.saturating_duration_since(Instant::now()));
                }
            });
            nodes.into_iter().for_each(|node| node.terminate());
        },
    );
}

fn other_than(name: &str) -> &'static str {
    ORGANISATIONS.into_iter().find(|other| *other != name).expect("four of them")
}

/// The others go on without a primary. Not if it is acme's: its producer has no other node to turn to.
fn goes_on_without(exchange: &Exchange, primary: &str) {
    if primary != "acme" {
        exchange.goes_on(&format!("without {primary}, a primary"));
    }
}

/// A node that is the primary of one of the topic's three partitions. Acme's only if no other is.
fn primary(organisations: &Organisations, topic: &str) -> &'static str {
    let sample = format!("waybill_pbft_primary{{topic=\"{topic}\"");
    eventually(&format!("each partition of {topic} has one primary"), LIMIT, || {
        let mut led = BTreeMap::new();
        for name in ORGANISATIONS {
            let (_, page) = http::get(&organisations.http(name), "/metrics")?;
            for partition in page.lines().filter(|line| line.starts_with(&sample)) {
                // One that was killed has to hear first that it is not the primary any more.
                if led.insert(partition.to_owned(), name).is_some() {
                    return None;
                }
            }
        }
        (led.len() == 3).then(|| led.into_values().max_by_key(|name| *name != "acme")).flatten()
    })
}
