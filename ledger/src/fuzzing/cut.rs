//! This module fuzzes the cut from which a node continues when it lacks blocks.
//!
//! A peer controls every byte of a cut.

use super::global::{anchor, apply, whole};
use super::{DATABASE_MEMORY_BYTES, with_archive};
use crate::evidence::SourceError;
use crate::fixture::{Chain, START_MS, advance, four, four_upgraded, handed_over, ordered_by_acme, org, send};
use crate::genesis::Genesis;
use crate::global::{Answer, Command, CutLimits, GlobalLedger, Skip};
use crate::partition::{Cut, Partition};
use bytes::Bytes;
use std::sync::{Arc, LazyLock};
use waybill_types::fuzzing::Target;
use waybill_types::{Codec, Offset, Rules};

/// An encoded cut of either story's partition.
pub(super) const CUT: Target = Target { name: "ledger_cut", run, seeds, memory_bytes: DATABASE_MEMORY_BYTES };

const LOG_START: Offset = 16;

/// The system ledger, and a partition in its second epoch that has deleted its first batches.
static STORY: LazyLock<(Chain, Chain)> = LazyLock::new(|| {
    let (system, mut orders) = handed_over(&four_upgraded());
    orders.execute(START_MS + 7_000, vec![(1, vec![advance(LOG_START)])]);
    orders.certify(&[0, 1, 2]);
    (system, orders)
});

/// A story with the same log start, sequenced by its owner: the global ledger accepts a `Skip` only for such a
/// partition.
static OWNERS_STORY: LazyLock<(Chain, Chain)> = LazyLock::new(|| {
    let (system, mut orders) = ordered_by_acme(&Genesis { rules: Rules::THIRD, ..four() });
    for (second, entry) in (1..).zip([send(1, LOG_START as u32), send(1, 5), advance(LOG_START)]) {
        orders.execute(START_MS + 1_000 * second, vec![(1, vec![entry])]);
        orders.certify(&[0]);
    }
    (system, orders)
});

/// A cut that is taken skips no live batch, and the story's later blocks follow from it.
fn run(input: &[u8]) -> bool {
    let Chain { genesis, ledger, cluster, membership, blocks, .. } = &STORY.1;
    let is_shared = Cut::from_bytes(&Bytes::copy_from_slice(input)).is_ok_and(run_skip);
    with_archive(|archive| {
        let opened = Partition::open(archive, genesis.network_id(), *ledger, *cluster, membership.clone(), 1);
        let (mut partition, reader) = opened.unwrap_or_else(|error| unreachable!("{error}"));
        let Ok(cut) = reader.verify_cut(&Bytes::copy_from_slice(input)) else { return is_shared };
        assert!(matches!(partition.skip_to(cut), Ok(true)) && reader.high_watermark() <= LOG_START);
        for block in &blocks[partition.executed_height() as usize..] {
            let applied = partition.apply(block.header.height, block.body.clone());
            assert!(applied.is_ok_and(|applied| applied.header == block.header));
        }
        true
    })
}

/// Applies the cut as a `Skip`. Returns whether the global ledger accepts it.
fn run_skip(cut: Cut) -> bool {
    let (system, orders) = &*OWNERS_STORY;
    with_archive(|archive| {
        let opened = GlobalLedger::open(archive, Arc::new(system.genesis.clone()));
        let global = opened.unwrap_or_else(|error| unreachable!("{error}"));
        apply(&global, 0, &whole(system));
        let answer = apply(&global, 1, &Command::Skip(Box::new(Skip { ledger: orders.ledger, cut })).to_bytes());
        assert!(global.cut_at(orders.ledger).next_offset <= LOG_START);
        matches!(answer, Answer::Anchored(_))
    })
}

fn seeds() -> Vec<Vec<u8>> {
    vec![cut_of(&STORY), cut_of(&OWNERS_STORY)]
}

fn cut_of((system, orders): &(Chain, Chain)) -> Vec<u8> {
    let cut = with_archive(|archive| -> Result<_, SourceError> {
        let global = GlobalLedger::open(archive, Arc::new(system.genesis.clone()))?;
        for chain in [system, orders] {
            for certificate in 0..chain.certificates.len() {
                global.apply(&[], &anchor(chain, 0, certificate))?;
            }
        }
        while global.cut(orders.ledger, &org("acme"), CutLimits { time_ms: u64::MAX, offset: Offset::MAX })? {}
        Ok(global.cut_of(orders.ledger)?.ok_or("nothing is cut")?)
    });
    cut.unwrap_or_else(|error| unreachable!("{error}")).to_bytes().into()
}
