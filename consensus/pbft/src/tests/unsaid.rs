//! Holds minimal regression tests for bugs that the simulator found. Some of the tests are in the file for their
//! subject:
//!
//! | seeds | what happened | test |
//! |---|---|---|
//! | 1273, n = 4 | a new primary sent an opening that was not durable yet | here |
//! | 41, n = 1 | a checkpoint that was signed before a crash was never certified | here |
//! | 374, 643, 940, 1253, n = 1 | a checkpoint that was executed before a crash was never signed | `silence::what_was_executed_and_not_signed_before_a_restart_is_signed_after_it` |
//! | 3344, 6061, n = 4 | a backup that the primary left out lagged, and asked nobody | `checkpoints::a_backup_that_the_primary_leaves_out_of_everything_follows_the_others_all_the_same` |

use super::cluster::Cluster;
use crate::message::Message;

fn has_opened(cluster: &Cluster, index: usize) -> bool {
    cluster.nodes[index].sent.iter().any(|(_, message)| matches!(message, Message::NewView(_)))
}

/// Seed 1273, n = 4: a status that came while the opening was being written was answered with it. After a crash the
/// primary did not know of it, and could have opened the view otherwise.
#[test]
fn a_new_primary_shows_its_opening_to_nobody_before_it_is_durable() {
    let mut cluster = Cluster::new(4);
    let old = cluster.primary_of(0);
    let new = cluster.primary_of(1);
    let other = (0..4).find(|index| *index != old && *index != new).unwrap();
    cluster.nodes[new].slow_disk = true;
    cluster.pass_only(|_, _, message| !matches!(message, Message::PrePrepare(_)));
    cluster.submit(other);
    let entered = |cluster: &Cluster| cluster.replica(new).view() == 1 && cluster.replica(new).is_voting();
    for _ in 0..40 {
        if !entered(&cluster) {
            cluster.pass(100);
        }
    }
    assert!(entered(&cluster), "three others have asked for the view");
    cluster.pass(600);
    assert!(!has_opened(&cluster, new), "the others have told it that they wait");
    cluster.sync_disk(new);
    cluster.run();
    assert!(has_opened(&cluster, new));
}

/// Seed 41, n = 1: a checkpoint whose record was durable never became stable when the process died before it knew.
#[test]
fn a_replica_that_is_alone_certifies_what_it_had_signed_before_a_crash() {
    let mut cluster = Cluster::new(1);
    cluster.pass(1_000);
    let height = cluster.heights()[0];
    assert_eq!(cluster.replica(0).stable(), height);
    cluster.nodes[0].slow_disk = true;
    cluster.submit(0);
    for _ in 0..10 {
        if cluster.heights()[0] == height {
            cluster.sync_disk(0);
            cluster.run();
        }
    }
    assert_eq!(cluster.heights()[0], height + 1);
    assert_eq!(cluster.replica(0).stable(), height, "its checkpoint is written, and not known to be durable");
    cluster.crash(0, true);
    cluster.nodes[0].slow_disk = false;
    cluster.start(0);
    cluster.run();
    assert_eq!(cluster.replica(0).stable(), height + 1);
}
