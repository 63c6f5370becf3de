//! A replica that has missed blocks fetches them. If it is very far behind, it votes again before it has them.

use super::cluster::{Cluster, SITES, Stage};

/// Blocks are decided while a site is cut off.
fn miss(cluster: &mut Cluster<'_>, away: usize, blocks: usize) {
    cluster.isolate(away);
    for _ in 0..blocks {
        cluster.submit((away + 1) % SITES);
        cluster.run_until("a block without it", |cluster| cluster.answered());
    }
}

/// Comes back after that, and votes ahead of its ledger: nobody gives it blocks.
fn go_ahead(cluster: &mut Cluster<'_>, behind: usize) {
    cluster.withhold_blocks(true);
    miss(cluster, behind, 40);
    cluster.heal();
    cluster.run_until("it has a snapshot", |cluster| cluster.is_ahead(behind));
}

#[test]
fn a_replica_of_an_idle_ledger_fetches_what_the_global_ledger_has() {
    let stage = Stage::new();
    let mut cluster = Cluster::start(&stage, 0, None);
    cluster.run_until("the first block", Cluster::agrees);
    let primary = usize::from(stage.config(0).primary(0));
    miss(&mut cluster, (primary + 1) % SITES, 3);
    cluster.run_until("a certificate", |cluster| cluster.is_certified(primary));
    cluster.heal_silently(cluster.height(primary));
    cluster.run_until("it has the blocks", Cluster::agrees);
}

#[test]
fn a_replica_far_behind_votes_from_a_snapshot_while_its_ledger_follows() {
    let stage = Stage::new();
    let mut cluster = Cluster::start(&stage, 0, None);
    cluster.run_until("the first block", Cluster::agrees);
    let primary = usize::from(stage.config(0).primary(0));
    let behind = (primary + 1) % SITES;
    let others: Vec<usize> = (0..SITES).filter(|site| *site != behind).collect();
    miss(&mut cluster, behind, 40);
    let height = cluster.height(primary);
    let missed = cluster.height(behind);
    assert!(height > missed + 30, "{missed} of {height}");

    // It is back, and so far nobody gives it blocks. With another one away its votes are needed.
    cluster.withhold_blocks(true);
    cluster.heal();
    cluster.run_until("it has a snapshot", |cluster| cluster.is_ahead(behind));
    let away = others.into_iter().find(|site| *site != primary).unwrap();
    cluster.isolate(away);
    cluster.submit(primary);
    cluster.run_until("a block with its vote", |cluster| cluster.answered());
    assert_eq!(cluster.height(behind), missed, "its ledger has not moved");

    // What it has voted on is nowhere but in its journal, and the snapshot is not even there.
    cluster.reopen(behind);
    cluster.run_until("it has another snapshot", |cluster| cluster.is_ahead(behind));
    cluster.submit(primary);
    cluster.run_until("another block with its vote", |cluster| cluster.answered());

    cluster.withhold_blocks(false);
    cluster.heal();
    cluster.submit(behind);
    cluster.run_until("all are level", |cluster| !cluster.is_ahead(behind) && cluster.agrees());
    cluster.check_ledgers();
}

#[test]
fn what_only_replicas_ahead_of_their_ledgers_have_signed_and_kept_is_not_lost() {
    let stage = Stage::new();
    let mut cluster = Cluster::start(&stage, 0, None);
    cluster.run_until("the first block", Cluster::agrees);
    let [one, other, away, dies] = [0, 1, 2, 3];
    go_ahead(&mut cluster, one);
    go_ahead(&mut cluster, other);
    // Three decide and certify these. Two of them have them in no ledger, and the third does not come back.
    miss(&mut cluster, away, 10);
    cluster.run_until("all of it is certified", |cluster| cluster.is_certified(dies));
    cluster.end(dies);
    // One of the two has even to remember it.
    cluster.reopen(one);
    cluster.withhold_blocks(false);
    cluster.heal();
    cluster.submit(away);
    let level = |cluster: &Cluster<'_>| ![one, other].iter().any(|site| cluster.is_ahead(*site)) && cluster.agrees();
    cluster.run_until("the three are level", level);
    cluster.reopen(dies);
    cluster.submit(dies);
    cluster.run_until("all are level", Cluster::agrees);
    cluster.check_ledgers();
}

#[test]
fn a_ledger_that_is_faster_than_the_votes_takes_over_from_an_old_snapshot() {
    let stage = Stage::new();
    let mut cluster = Cluster::start(&stage, 0, None);
    cluster.run_until("the first block", Cluster::agrees);
    let behind = 2;
    miss(&mut cluster, behind, 32);
    cluster.run_until("a certificate", |cluster| cluster.is_certified(0));
    cluster.keep_snapshot(0);
    miss(&mut cluster, behind, 40);
    cluster.heal();
    cluster.run_until("it is level", |cluster| !cluster.is_ahead(behind) && cluster.agrees());
    cluster.submit(behind);
    cluster.run_until("it takes part", Cluster::agrees);
    cluster.check_ledgers();
}

#[test]
fn a_replica_whose_epoch_ends_ahead_of_its_ledger_still_brings_the_ledger_there() {
    let stage = Stage::new();
    let mut cluster = Cluster::start(&stage, 0, None);
    cluster.run_until("the first block", Cluster::agrees);
    let [behind, level, away] = [1, 2, 3];
    go_ahead(&mut cluster, behind);
    // Its vote is needed.
    cluster.isolate(away);
    cluster.submit(level);
    cluster.run_until("it has decided something", |cluster| cluster.owes(behind));
    // Nobody has told them of a next one.
    assert!(cluster.end_epoch(behind));
    assert!(!cluster.end_epoch(level));
}
