//! This module fuzzes a hidden member's question about the system ledger, the answer to it, and the member's proof that
//! a takeover has left a leaf out.
//!
//! The input's first byte selects which of the three is fuzzed.

use super::{DATABASE_MEMORY_BYTES, with_archive};
use crate::evidence::LedgerSource;
use crate::fixture::{Chain, START_MS, anchored, create_orders, org, rooted};
use crate::genesis::Genesis;
use crate::global::{GlobalLedger, ListingWanted};
use crate::hub_fixture::{NORTH, answer, attest, check, follow, hub, north_reads, revoked};
use crate::state_machine::{CertifiedLeaf, LeftOutLeaf};
use std::sync::{Arc, LazyLock};
use waybill_types::fuzzing::{Target, canonical};
use waybill_types::{Codec, NodeId};

pub(super) const LISTING: Target = Target { name: "ledger_listing", run, seeds, memory_bytes: DATABASE_MEMORY_BYTES };

/// What the member has followed, and what the core has.
static CHAINS: LazyLock<(Chain, Chain)> = LazyLock::new(|| (hub(), revoked(NORTH)));

/// A system ledger with one entry of acme's, and the same ledger after a takeover without that entry.
static HISTORIES: LazyLock<[Chain; 2]> = LazyLock::new(|| {
    let genesis = Genesis { system_replicas: vec![NodeId(1)], ..rooted() };
    let [mut lost, mut kept] = [(); 2].map(|()| Chain::system(&genesis));
    lost.execute(START_MS, vec![(1, vec![create_orders(&[1])])]);
    lost.certify(&[0]);
    kept.certify(&[0]);
    kept.execute(START_MS, vec![(11, vec![kept.takeover("acme", |_| {})])]);
    kept.certify(&[0]);
    [lost, kept]
});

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
        Some((b'x', bytes)) => canonical(bytes).is_some_and(|proof| is_taken_back(&proof)),
        _ => false,
    }
}

/// A successor takes back only a leaf that the lost history had.
fn is_taken_back(proof: &LeftOutLeaf) -> bool {
    let [lost, kept] = &*HISTORIES;
    let is_proved = with_archive(|archive| anchored(archive, &[kept]).has_lost_leaf(&org("acme"), proof));
    let is_proved = is_proved.expect("a whole ledger");
    assert!(!is_proved || proof.certified.leaf == lost.leaves[1], "an invented leaf is taken back");
    is_proved
}

fn left_out_leaf() -> LeftOutLeaf {
    let [lost, _] = &*HISTORIES;
    let certificate = lost.certificates[0].clone();
    let path = lost.inclusion(1, certificate.checkpoint.tree_size).ok().flatten().expect("a leaf of the chain");
    let certified = CertifiedLeaf { index: 1, leaf: lost.leaves[1].clone(), path, certificate };
    LeftOutLeaf { epoch_ends: Vec::new(), certified }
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
        let inputs = [(b"?", asked.to_bytes()), (b"!", told.to_bytes()), (b"x", left_out_leaf().to_bytes())];
        inputs.map(|(kind, bytes)| [kind, &bytes[..]].concat()).into()
    })
}
