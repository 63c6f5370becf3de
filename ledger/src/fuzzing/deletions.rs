//! This module fuzzes a former party's question about erasures, and the answer to it.
//!
//! The input's first byte selects which of the two is fuzzed.

use super::{DATABASE_MEMORY_BYTES, with_archive};
use crate::fixture::{Chain, ORDERS_0, START_MS, advance, anchored, erased, four_upgraded, story};
use crate::global::{Deletions, DeletionsWanted, GlobalLedger, ProvedDeletions};
use std::sync::LazyLock;
use waybill_types::fuzzing::{Target, canonical};
use waybill_types::{Codec, Offset};

pub(super) const DELETIONS: Target =
    Target { name: "ledger_deletions", run, seeds, memory_bytes: DATABASE_MEMORY_BYTES };

const LOG_START: Offset = 5;

/// What the former party has followed.
static BEFORE: LazyLock<(Chain, Chain)> = LazyLock::new(|| story(&four_upgraded()));

/// The same, and then an erasure of offsets 0 to 5 and a deletion.
static AFTER: LazyLock<(Chain, Chain)> = LazyLock::new(|| {
    let (system, mut orders) = erased(&four_upgraded());
    orders.execute(START_MS + 7_000, vec![(1, vec![advance(LOG_START)])]);
    orders.certify(&[0, 1, 2]);
    (system, orders)
});

fn with_ledger<T>((system, orders): &(Chain, Chain), run: impl FnOnce(GlobalLedger) -> T) -> T {
    with_archive(|archive| run(anchored(archive, &[system, orders])))
}

fn run(input: &[u8]) -> bool {
    match input.split_first() {
        Some((b'?', bytes)) => canonical(bytes).and_then(|wanted| answer(&wanted)).is_some_and(|it| is_heard(&it)),
        Some((b'!', bytes)) => canonical(bytes).is_some_and(|deletions| is_heard(&deletions)),
        _ => false,
    }
}

fn answer(wanted: &DeletionsWanted) -> Option<Deletions> {
    with_ledger(&AFTER, |global| global.prove_deletions(wanted).ok())
}

/// No answer makes a node destroy more than the ledger has erased or deleted.
fn is_heard(deletions: &Deletions) -> bool {
    with_ledger(&BEFORE, |global| global.hear(ORDERS_0, deletions, &ProvedDeletions::default())).is_ok_and(|heard| {
        assert!([0, LOG_START].contains(&heard.log_start));
        assert!(heard.erasures.iter().all(|erasure| (erasure.first, erasure.last) == (0, 5)));
        true
    })
}

fn seeds() -> Vec<Vec<u8>> {
    let wanted = with_ledger(&BEFORE, |global| global.deletions_wanted(ORDERS_0, &ProvedDeletions::default()));
    let wanted = wanted.expect("it has batches");
    let deletions = answer(&wanted).filter(|deletions| *deletions != Deletions::default()).expect("two leaves");
    vec![[b"?", &wanted.to_bytes()[..]].concat(), [b"!", &deletions.to_bytes()[..]].concat()]
}
