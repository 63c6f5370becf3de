//! A node that was away until the others had shortened the global ledger's log goes on from a snapshot.

use std::fs;

use waybill_compat_tests::http;
use waybill_compat_tests::organisations::{Organisations, take};
use waybill_compat_tests::turn;
use waybill_compat_tests::wait::{LIMIT, eventually};

use crate::failures::exchange::under_load;

const SHORT_LOG: [(&str, &str); 1] = [("WAYBILL_METADATA_LOG_MAX_RECORD_BYTES_BETWEEN_SNAPSHOTS", "65536")];

#[test]
#[ignore = "slow: fills a log until it is cut"]
fn a_node_that_was_away_for_long_goes_on_from_a_snapshot_while_records_flow() {
    let _turn = turn::take();
    let organisations = Organisations::new();
    let spawn = |name| organisations.spawn_with(name, &SHORT_LOG);
    let mut nodes: Vec<_> = organisations.members().into_iter().map(spawn).collect();
    nodes.iter().for_each(|node| node.wait_until_open());
    let index = |name: &str, kind: &str| {
        let (_, page) = http::get(&organisations.http(name), "/metrics")?;
        let sample = format!("waybill_raft_{kind}_index{{group=\"global/{name}\"}} ");
        page.lines().find_map(|line| line.strip_prefix(&sample)?.parse::<f64>().ok())
    };
    under_load(&organisations, "orders", 3, |exchange| {
        exchange.during("the observer is away for long", || {
            let last = eventually("the observer's ledger", LIMIT, || index("observer", "last"));
            take(&mut nodes, "observer").kill();
            for name in ["acme", "globex", "notary"] {
                eventually(&format!("{name} has shortened its log"), LIMIT, || {
                    index(name, "purged").filter(|purged| *purged > last + 10.0)
                });
            }
            nodes.push(spawn("observer"));
            nodes[3].wait_until_open();
            eventually("the observer goes on from a snapshot", LIMIT, || {
                let log = fs::read_to_string(organisations.log("observer")).expect("a log");
                log.contains("continuing from a snapshot").then_some(())
            });
        });
    });
    nodes.into_iter().for_each(|node| node.terminate());
}
