//! Tests that a submission without an outcome reports the reason.

use super::cluster::{Cluster, Stage, batch};
use crate::replica::{SubmitError, executed_by};
use std::time::Duration;
use tokio::time::Instant;
use waybill_types::{Commitment, Digest, LedgerEntry, NodeId};

const SITE: usize = 0;

fn a_batch() -> LedgerEntry {
    batch(NodeId(1), Commitment(Digest([1; 32])))
}

fn far_away() -> Instant {
    Instant::now() + Duration::from_secs(60)
}

#[test]
fn a_full_queue_is_busy() {
    let stage = Stage::new();
    let cluster = Cluster::start(&stage, SITE, None);
    let replica = cluster.handle(SITE);
    for _ in 0..replica.submissions.capacity() {
        replica.submit(a_batch()).unwrap();
    }
    assert_eq!(cluster.block_on(replica.order(a_batch(), far_away())), Err(SubmitError::Busy));
}

#[test]
fn a_replica_that_stops_abandons_what_it_took_and_takes_no_more() {
    let stage = Stage::new();
    let mut cluster = Cluster::start(&stage, SITE, None);
    let replica = cluster.handle(SITE);
    let taken = replica.submit(a_batch()).unwrap();

    cluster.end_task(SITE);

    assert_eq!(cluster.block_on(executed_by(far_away(), taken)), Err(SubmitError::Abandoned));
    assert_eq!(cluster.block_on(replica.order(a_batch(), far_away())), Err(SubmitError::Stopped));
}

#[test]
fn what_is_not_executed_by_the_deadline_times_out() {
    let stage = Stage::new();
    let cluster = Cluster::start(&stage, SITE, None);
    let deadline = Instant::now() + Duration::from_millis(1);
    assert_eq!(cluster.block_on(cluster.handle(SITE).order(a_batch(), deadline)), Err(SubmitError::TimedOut));
}
