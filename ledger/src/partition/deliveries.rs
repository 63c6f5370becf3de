//! This index finds the first leaf that proves that an offset reached an organisation.
//!
//! It is kept for each kind of evidence. Reports cover ranges that may overlap, repeat and arrive in any order, and may
//! be malicious. The index is an interval tree: each range is stored at the smallest node that contains it, in a binary
//! tree over all offsets. The range then spans the node's middle, so only its first offset matters in the left half,
//! and only its last offset in the right half. A new report is stored only if it reaches further than the reports
//! already at the node. Later reports therefore reach further, and the first report to cover an offset is the one that
//! reaches just far enough.
//!
//! A report thus costs at most two rows and two lookups, whatever was reported before. A search costs two lookups per
//! level and organisation.

use super::overlay::Delivery;
use crate::keys::{self, Delivered, DeliveryKind, Half, Key, Track};
use lsm_tree::Slice;
use std::collections::BTreeMap;
use waybill_storage::archive::Archive;
use waybill_storage::table::TableError;
use waybill_types::{LedgerId, Offset, OrgId};

/// A node of the tree. It spans the offsets whose high bits equal `index`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Node {
    level: u8,
    index: u64,
}

impl Node {
    /// The smallest node that contains `first..=last`; none for an empty or negative range.
    fn of_range(first: Offset, last: Offset) -> Option<Node> {
        let first = u64::try_from(first).ok()?;
        let last = u64::try_from(last).ok()?;
        (first <= last).then(|| {
            let level = bits(first ^ last);
            Node { level, index: first >> level }
        })
    }

    /// All nodes that contain `offset` and can have ranges below `end`.
    fn all_of(offset: u64, end: u64) -> impl Iterator<Item = Node> {
        (0..=bits(end.saturating_sub(1))).map(move |level| Node { level, index: offset >> level })
    }

    /// Returns the half of this node that contains `offset`. A node that spans a single offset has only a left half.
    fn half_of(self, offset: u64) -> Half {
        match self.level.checked_sub(1) {
            Some(below) if (offset >> below) & 1 == 1 => Half::Right,
            _ => Half::Left,
        }
    }

    /// Returns the rows that store a range at this node: for each half, how far the range reaches.
    fn rows(self, first: u64, last: u64) -> impl Iterator<Item = (Half, u64)> {
        let right = (self.half_of(last) == Half::Right).then_some((Half::Right, last));
        [(Half::Left, first)].into_iter().chain(right)
    }

    fn delivered<'a>(self, track: Track<'a>, half: Half, reach: u64) -> Delivered<'a> {
        Delivered { track, level: self.level, index: self.index, half, reach }
    }
}

/// How many bits it takes to write a number below 2^63.
fn bits(number: u64) -> u8 {
    (u64::BITS - number.leading_zeros()) as u8
}

/// The rows that a flush adds for deliveries, which are given in the order of their leaves.
pub(super) fn new_rows(
    archive: &Archive,
    ledger: LedgerId,
    deliveries: &[Delivery],
) -> Result<Vec<(Vec<u8>, u64)>, TableError> {
    let mut rows = Vec::new();
    let mut reached = BTreeMap::new();
    for delivery in deliveries {
        let Some(node) = Node::of_range(delivery.first, delivery.last) else { continue };
        for (half, reach) in node.rows(delivery.first as u64, delivery.last as u64) {
            let delivered = node.delivered(delivery.track(), half, reach);
            let prefix = delivered.half_prefix(ledger);
            let before = match reached.get(&prefix) {
                Some(before) => Some(*before),
                None => farthest(archive, &prefix, half)?,
            };
            let reaches_further = before.is_none_or(|before| match half {
                Half::Left => reach < before,
                Half::Right => reach > before,
            });
            if reaches_further {
                rows.push((Key::Delivered(ledger, delivered).encode(), delivery.leaf_index));
                reached.insert(prefix, reach);
            }
        }
    }
    Ok(rows)
}

/// Removes the nodes whose offsets are all before `end`.
pub(super) fn remove_before(archive: &Archive, ledger: LedgerId, end: u64) -> Result<(), TableError> {
    /// The size of the part of a key that follows the level: the index, the half and the reach.
    const BYTES_BEHIND_LEVEL: usize = 17;
    let all = keys::delivered_prefix(ledger);
    let mut from = all.clone();
    let behind_all = [&all[..], &[u8::MAX]].concat();
    while let Some((key, _)) = archive.range(from..behind_all.clone()).next().transpose()? {
        let of_level = &key[..key.len().saturating_sub(BYTES_BEHIND_LEVEL)];
        let first_kept = of_level.last().and_then(|level| end.checked_shr((*level).into())).unwrap_or(0);
        archive.remove(key.to_vec()..[of_level, &first_kept.to_be_bytes()].concat())?;
        from = [of_level, &[u8::MAX]].concat();
    }
    Ok(())
}

/// The furthest reach of the ranges in one half of a node.
fn farthest(archive: &Archive, prefix: &[u8], half: Half) -> Result<Option<u64>, TableError> {
    let mut rows = archive.scan(prefix);
    let row = match half {
        Half::Left => rows.next(),
        Half::Right => rows.next_back(),
    };
    Ok(row.transpose()?.and_then(|(key, _)| keys::trailing_number(&key)))
}

/// For each receiver, the first evidence of one kind reported by `by` that covers `offset`. `end` is the ledger's next
/// offset. Returns `None` if a row is damaged.
pub(super) fn stored(
    archive: &Archive,
    ledger: LedgerId,
    kind: DeliveryKind,
    by: Option<&OrgId>,
    offset: u64,
    end: u64,
) -> Result<Option<BTreeMap<OrgId, u64>>, TableError> {
    let mut leaves = BTreeMap::new();
    let tracks = keys::tracks_prefix(ledger, kind, by);
    let mut next = archive.scan(&tracks).next().transpose()?;
    while let Some((key, _)) = next {
        let Some(org) = keys::receiver_in(&key, &tracks) else { return Ok(None) };
        let track = Track { kind, by, org: &org };
        for node in Node::all_of(offset, end) {
            let Some(row) = covering(archive, ledger, node, track, offset)? else { continue };
            let Some(leaf_index) = keys::trailing_number(&row) else { return Ok(None) };
            let first = leaves.entry(org.clone()).or_insert(leaf_index);
            *first = leaf_index.min(*first);
        }
        // No level is 255, so this key is after all of this receiver's rows.
        let mut behind = track.prefix(ledger);
        behind.push(u8::MAX);
        next = archive.range(behind..).next().transpose()?.filter(|(key, _)| key.starts_with(&tracks));
    }
    Ok(Some(leaves))
}

/// The row of the range at `node` that reaches just far enough to cover `offset`.
fn covering(
    archive: &Archive,
    ledger: LedgerId,
    node: Node,
    track: Track<'_>,
    offset: u64,
) -> Result<Option<Slice>, TableError> {
    let half = node.half_of(offset);
    let key = |reach| Key::Delivered(ledger, node.delivered(track, half, reach)).encode();
    let row = match half {
        Half::Left => archive.range(key(0)..=key(offset)).next_back(),
        Half::Right => archive.range(key(offset)..=key(u64::MAX)).next(),
    };
    Ok(row.transpose()?.map(|(_, leaf_index)| leaf_index))
}

#[cfg(test)]
mod tests {
    use super::super::tests::fixture::{LEDGER, org};
    use super::*;
    use proptest::prelude::*;

    const KIND: DeliveryKind = DeliveryKind::Retrieved;

    fn delivery(by: Option<&str>, to: &str, first: Offset, last: Offset, leaf_index: u64) -> Delivery {
        Delivery { kind: KIND, by: by.map(org), org: org(to), first, last, height: 1, leaf_index }
    }

    fn write(archive: &Archive, deliveries: &[Delivery]) -> usize {
        let rows = new_rows(archive, LEDGER, deliveries).unwrap();
        rows.iter().for_each(|(key, leaf)| archive.write([(key.clone(), Some(leaf.to_be_bytes().into()))]));
        rows.len()
    }

    fn found(archive: &Archive, by: Option<&str>, offset: u64, end: u64) -> BTreeMap<OrgId, u64> {
        stored(archive, LEDGER, KIND, by.map(org).as_ref(), offset, end).unwrap().unwrap()
    }

    #[test]
    fn a_range_is_kept_at_the_smallest_node_that_has_it() {
        let node = |level, index| Some(Node { level, index });
        assert_eq!(Node::of_range(5, 5), node(0, 5));
        assert_eq!(Node::of_range(4, 5), node(1, 2));
        assert_eq!(Node::of_range(3, 4), node(3, 0));
        assert_eq!(Node::of_range(9, 10), node(2, 2));
        assert_eq!(Node::of_range(0, Offset::MAX), node(63, 0));
        assert_eq!((Node::of_range(5, 4), Node::of_range(-1, 4)), (None, None));
        assert_eq!(
            Node::all_of(5, 6).collect::<Vec<_>>(),
            [(0, 5), (1, 2), (2, 1), (3, 0)].map(|(level, index)| Node { level, index })
        );
    }

    #[test]
    fn what_one_says_hides_nothing_that_another_says() {
        let archive = Archive::temporary();
        let said = [delivery(Some("liar"), "reader", 0, 99, 1), delivery(Some("sender"), "reader", 0, 9, 2)];
        assert_eq!(write(&archive, &said), 4);
        assert_eq!(found(&archive, Some("sender"), 5, 100), BTreeMap::from([(org("reader"), 2)]));
        assert_eq!(found(&archive, Some("sender"), 50, 100), BTreeMap::new());
        assert_eq!(found(&archive, None, 5, 100), BTreeMap::new());
    }

    #[test]
    fn reports_that_say_nothing_new_cost_nothing() {
        let archive = Archive::temporary();
        let all = delivery(None, "reader", 0, 999, 1);
        assert_eq!(write(&archive, std::slice::from_ref(&all)), 2);
        let again: Vec<_> = (2..100).map(|leaf_index| Delivery { leaf_index, ..all.clone() }).collect();
        assert_eq!(write(&archive, &again), 0);
        // Any range takes at most two rows.
        for (number, (first, last)) in [(0, 1 << 40), (1, (1 << 40) - 1), (12_345, 1 << 62)].into_iter().enumerate() {
            assert!(write(&archive, &[delivery(None, "reader", first, last, 200 + number as u64)]) <= 2);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn the_first_report_of_each_offset_is_found(
            reports in prop::collection::vec((0usize..2, 0usize..3, 0i64..70, 0i64..70), 1..60),
            flushes in prop::collection::vec(1usize..20, 1..8),
        ) {
            let archive = Archive::temporary();
            let by = [None, Some("sender")];
            let to = ["a", "ab", "b"];
            let deliveries: Vec<_> = (0..).zip(&reports)
                .map(|(leaf, (said, whom, first, last))| delivery(by[*said], to[*whom], *first, *last, leaf))
                .collect();
            let mut rest = &deliveries[..];
            for count in flushes.into_iter().chain([usize::MAX]) {
                let (now, later) = rest.split_at(count.min(rest.len()));
                prop_assert!(write(&archive, now) <= 2 * now.len());
                rest = later;
            }
            for (offset, by) in (0..70).flat_map(|offset| by.map(|by| (offset, by))) {
                let mut expected = BTreeMap::new();
                for delivery in deliveries.iter().filter(|delivery| delivery.by == by.map(org)) {
                    if (delivery.first..=delivery.last).contains(&offset) {
                        expected.entry(delivery.org.clone()).or_insert(delivery.leaf_index);
                    }
                }
                prop_assert_eq!(found(&archive, by, offset as u64, 70), expected);
            }
        }
    }
}
