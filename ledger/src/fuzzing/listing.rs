//! This module fuzzes a hidden member's question about the system ledger, and the answer to it.
//!
//! The input's first byte selects which of the two is fuzzed.

use super::{DATABASE_MEMORY_BYTES, with_archive};
use crate::fixture::{Chain, anchored, org};
use crate::global::{GlobalLedger, ListingWanted};
use crate::hub_fixture::{NORTH, answer, attest, check, follow, hub, north_reads, revoked};
use std::sync::{Arc, LazyLock};
use waybill_types::Codec;
use waybill_types::fuzzing::{Target, canonical};

pub(super) const LISTING: Target = Target { name: "ledger_listing", run, seeds, memory_bytes: DATABASE_MEMORY_BYTES };

/// What the member has followed, and what the core has.
static CHAINS: LazyLock<(Chain, Chain)> = LazyLock::new(|| (hub(), revoked(NORTH)));

/// Gives `run` the ledgers of the core and of the member.
fn with_both<T>(run: impl FnOnce(&GlobalLedger, &GlobalLedger) -> T) -> T {
    let (before, after) = &*CHAINS;
    with_archive(|archive| {
        let north = GlobalLedger::open(archive, Arc::new(before.genesis.clone())).expect("an empty archive");
        with_archive(|archive| follow(&anchored(archive, &[before]), &north));
        with_archive(|archive| run(&anchored(archive, &[after]), &north))
    })
}

fn run(input: &[u8]) -> bool {
    match input.split_first() {
        Some((b'?', bytes)) => canonical(bytes).is_some_and(|(wanted, indices)| is_answered(&wanted, indices)),
        Some((b'!', bytes)) => canonical(bytes).is_some_and(|told| {
            with_both(|core, north| {
                let Ok(mut checked) = check(north, told) else { return false };
                attest(core, &mut checked, &[1, 2]);
                let is_newest = checked.tree_size() == CHAINS.1.leaves.len() as u64;
                assert!(!(checked.is_attested() && is_newest && north_reads(checked.state())), "it is revoked");
                north.adopt(&checked).is_ok()
            })
        }),
        _ => false,
    }
}

/// No question is answered with anything of the other member's.
fn is_answered(wanted: &ListingWanted, indices: Vec<u64>) -> bool {
    with_both(|core, _| {
        let proofs = core.prove_for(&org(NORTH), &indices).expect("a whole ledger");
        assert!(proofs.iter().all(|proof| proof.windows(5).all(|part| part != b"south")));
        core.listing_for(&org(NORTH), wanted).is_ok_and(|listing| listing.is_some())
    })
}

fn seeds() -> Vec<Vec<u8>> {
    with_both(|core, north| {
        let told = answer(core, north);
        let asked = (north.listing_wanted(), north.missing_leaves(&told.0));
        vec![[b"?", &asked.to_bytes()[..]].concat(), [b"!", &told.to_bytes()[..]].concat()]
    })
}
