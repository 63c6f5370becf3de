//! Builds and checks one Merkle path that is shared by many leaves.
//!
//! The path consists of the roots of the largest subtrees that contain none of the leaves. The tree is walked depth
//! first. The left half comes first, unless it contains none of the leaves. For a single leaf, this order gives the
//! inclusion path of RFC 6962.

use std::collections::HashMap;
use std::ops::Range;
use waybill_types::Digest;
use waybill_types::merkle::{node_hash, split_point};

/// The subtrees whose roots form the path for these leaves, which must be ascending and within a tree of `size` leaves.
pub fn shared_path(leaves: &[u64], size: u64) -> Vec<Range<u64>> {
    fn walk(leaves: &[u64], tree: Range<u64>, path: &mut Vec<Range<u64>>) {
        if leaves.is_empty() {
            path.push(tree);
        } else if tree.end - tree.start > 1 {
            let middle = tree.start + split_point(tree.end - tree.start);
            let (left, right) = leaves.split_at(leaves.partition_point(|index| *index < middle));
            let mut halves = [(left, tree.start..middle), (right, middle..tree.end)];
            if left.is_empty() {
                halves.reverse();
            }
            halves.into_iter().for_each(|(leaves, half)| walk(leaves, half, path));
        }
    }
    let mut path = Vec::new();
    walk(leaves, 0..size, &mut path);
    path
}

/// Computes the root from a path and leaves, given by index and hash. Returns `None` unless the leaves are ascending
/// and within the tree, and the whole path is used.
pub fn root(leaves: &[(u64, Digest)], size: u64, mut path: &[Digest]) -> Option<Digest> {
    fn fold(leaves: &[(u64, Digest)], tree: Range<u64>, path: &mut &[Digest]) -> Option<Digest> {
        let Some((_, first)) = leaves.first() else { return path.split_off_first().copied() };
        if tree.end - tree.start == 1 {
            return Some(*first);
        }
        let middle = tree.start + split_point(tree.end - tree.start);
        let (left, right) = leaves.split_at(leaves.partition_point(|(index, _)| *index < middle));
        if left.is_empty() {
            let right = fold(right, middle..tree.end, path)?;
            return Some(node_hash(path.split_off_first()?, &right));
        }
        Some(node_hash(&fold(left, tree.start..middle, path)?, &fold(right, middle..tree.end, path)?))
    }
    if leaves.last()?.0 >= size || !leaves.is_sorted_by(|left, right| left.0 < right.0) {
        return None;
    }
    fold(leaves, 0..size, &mut path).filter(|_| path.is_empty())
}

/// Derives the path for the leaves in `kept` from the path for all of `leaves`. `kept` must be an ascending subset of
/// their indices.
pub fn narrow(leaves: &[(u64, Digest)], size: u64, path: &[Digest], kept: &[u64]) -> Option<Vec<Digest>> {
    fn subtree(known: &HashMap<Range<u64>, Digest>, tree: Range<u64>) -> Option<Digest> {
        if known.contains_key(&tree) || tree.end - tree.start < 2 {
            return known.get(&tree).copied();
        }
        let middle = tree.start + split_point(tree.end - tree.start);
        Some(node_hash(&subtree(known, tree.start..middle)?, &subtree(known, middle..tree.end)?))
    }
    let indices: Vec<_> = leaves.iter().map(|(index, _)| *index).collect();
    let mut known: HashMap<_, _> = shared_path(&indices, size).into_iter().zip(path.iter().copied()).collect();
    known.extend(leaves.iter().map(|(index, hash)| (*index..index + 1, *hash)));
    shared_path(kept, size).into_iter().map(|tree| subtree(&known, tree)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use waybill_types::merkle;

    #[test]
    fn every_set_of_leaves_leads_to_the_root_and_no_other_leaf_rides_along() {
        for size in 1..=9u64 {
            let all: Vec<_> = (0..size).map(|index| merkle::leaf_hash(&[index as u8])).collect();
            for set in 1..1u32 << size {
                let indices: Vec<_> = (0..size).filter(|index| set >> index & 1 == 1).collect();
                let subtree = |range: Range<u64>| merkle::root(&all[range.start as usize..range.end as usize]);
                let path: Vec<_> = shared_path(&indices, size).into_iter().map(subtree).collect();
                let leaves: Vec<_> = indices.iter().map(|index| (*index, all[*index as usize])).collect();
                assert_eq!(root(&leaves, size, &path), Some(merkle::root(&all)));
                for kept in [&indices[..1], &indices[indices.len() / 2..]] {
                    let direct = shared_path(kept, size).into_iter().map(subtree).collect();
                    assert_eq!(narrow(&leaves, size, &path, kept), Some(direct));
                }
                if let [only] = indices[..] {
                    assert_eq!(path, merkle::path(&all, only as usize));
                }
                assert_eq!(root(&leaves, size, &[&path[..], &[Digest::ZERO]].concat()), None);
                for extra in 0..=size {
                    assert_ne!(
                        root(&[&leaves[..], &[(extra, Digest::ZERO)]].concat(), size, &path),
                        Some(merkle::root(&all))
                    );
                }
            }
        }
    }
}
