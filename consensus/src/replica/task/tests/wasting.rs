//! Tests that a node which fills a ledger with entries that append no records is throttled, while other nodes are not.

use super::{Cluster, SITES, Stage};

const OWNER: usize = 0;

#[test]
fn whoever_fills_a_ledger_with_what_is_rejected_waits_and_the_others_do_not() {
    let stage = Stage::new();
    let bad = (1..SITES).find(|site| *site != usize::from(stage.config(0).primary(0))).unwrap();
    assert!(wait_ms(&stage, bad, OWNER, 9, |cluster| cluster.submit_what_it_may_not(bad, 250 << 10)) > 10_000);
}

#[test]
fn whoever_fills_a_ledger_with_what_is_accepted_waits_too() {
    assert!(wait_ms(&Stage::new(), OWNER, 1, 135, |cluster| cluster.submit_many_writers(OWNER)) > 2_000);
}

/// How long a batch of the bad node takes after a flood. `times` is a little more than what costs nothing.
fn wait_ms(stage: &Stage, bad: usize, other: usize, times: usize, submit: impl Fn(&mut Cluster)) -> u64 {
    let mut cluster = Cluster::start(stage, bad, None);
    cluster.run_until("the first block", Cluster::agrees);
    for _ in 0..times {
        let height = cluster.height(bad);
        submit(&mut cluster);
        cluster.run_until("a block", move |cluster| cluster.height(bad) > height && cluster.agrees());
    }
    let since = cluster.now_ms();
    cluster.submit(bad);
    cluster.submit(other);
    cluster.run_until("the honest batch", |cluster| cluster.acknowledged() == 1);
    assert!(cluster.now_ms() - since < 1_000, "it does not wait for the other");
    cluster.run_until("the other batch", |cluster| cluster.acknowledged() == 2);
    assert!((0..SITES).all(|site| cluster.view(site) == 0), "no primary was replaced for that");
    cluster.now_ms() - since
}
