//! This module fuzzes the snapshot that lets a node vote again when it is far behind.
//!
//! A peer controls every byte of that snapshot.

use super::execute::open;
use super::{DATABASE_MEMORY_BYTES, STORY, with_archive};
use crate::fixture::Chain;
use bytes::Bytes;
use std::sync::LazyLock;
use waybill_types::fuzzing::Target;

/// A snapshot of the story's partition, as it is.
pub(super) const HEAD: Target =
    Target { name: "ledger_head", run: run_head, seeds: head_seeds, memory_bytes: DATABASE_MEMORY_BYTES };

/// The only one that the story's replicas have certified.
static SNAPSHOT: LazyLock<Bytes> = LazyLock::new(|| {
    with_archive(|archive| {
        let Chain { ledger, cluster, membership, blocks, certificates, .. } = &STORY.1;
        let (mut partition, reader) =
            open(archive, STORY.0.genesis.network_id(), *ledger, *cluster, membership.clone());
        for block in blocks {
            let applied = partition.apply(block.header.height, block.body.clone());
            applied.unwrap_or_else(|error| unreachable!("{error}"));
        }
        let newest = certificates.iter().rev().find(|certificate| partition.certified(certificate).is_ok());
        assert!(newest.is_some(), "the story has certificates");
        reader.snapshot().unwrap_or_else(|| unreachable!("it is certified"))
    })
});

fn run_head(input: &[u8]) -> bool {
    let snapshot = Bytes::copy_from_slice(input);
    let Chain { ledger, cluster, membership, .. } = &STORY.1;
    let followed = with_archive(|archive| {
        let (_, reader) = open(archive, STORY.0.genesis.network_id(), *ledger, *cluster, membership.clone());
        reader.follow(&snapshot, membership, 8).is_ok()
    });
    assert!(!followed || snapshot == *SNAPSHOT, "nothing else was certified");
    followed
}

fn head_seeds() -> Vec<Vec<u8>> {
    vec![SNAPSHOT.to_vec()]
}
