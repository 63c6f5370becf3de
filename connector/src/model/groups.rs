//! This module splits lists of batches into groups that fit into one read or one request.

/// Payload bytes that are read at once.
const READ_BYTES_LIMIT: usize = 1 << 20;

/// Payloads that are read at once.
const READ_COUNT_LIMIT: usize = 256;

/// Splits a list into groups that are small enough to read at once.
pub(crate) fn read_groups<T>(items: Vec<T>, size_bytes: impl Fn(&T) -> u32) -> Vec<Vec<T>> {
    cut(items, size_bytes, READ_BYTES_LIMIT, READ_COUNT_LIMIT)
}

/// Splits a list into groups with limits on bytes and items. An oversized item gets a group of its own.
pub(crate) fn cut<T>(
    items: Vec<T>,
    size_bytes: impl Fn(&T) -> u32,
    bytes_limit: usize,
    count_limit: usize,
) -> Vec<Vec<T>> {
    let mut pieces: Vec<Vec<T>> = Vec::new();
    let mut bytes = 0;
    for item in items {
        let item_bytes = size_bytes(&item) as usize;
        match pieces.last_mut() {
            Some(piece) if bytes + item_bytes <= bytes_limit && piece.len() < count_limit => {
                piece.push(item);
                bytes += item_bytes;
            }
            _ => {
                pieces.push(vec![item]);
                bytes = item_bytes;
            }
        }
    }
    pieces
}

/// Takes items from a queue until their size reaches `bytes_target`. The last item may take the group past the target.
pub(crate) fn gather<T>(items: impl Iterator<Item = T>, size_bytes: fn(&T) -> usize, bytes_target: usize) -> Vec<T> {
    let mut items = items;
    let mut group = Vec::new();
    let mut bytes = 0;
    while bytes < bytes_target
        && let Some(item) = items.next()
    {
        bytes += size_bytes(&item);
        group.push(item);
    }
    group
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gathering_takes_no_item_that_it_does_not_return() {
        let mut waiting = [4, 7, 1].into_iter();
        assert_eq!(gather(&mut waiting, |size| *size, 10), [4, 7]);
        assert_eq!(gather(&mut waiting, |size| *size, 10), [1]);
    }

    #[test]
    fn a_list_is_cut_by_bytes_and_by_count() {
        assert_eq!(cut(vec![4, 5, 2, 11, 1], |size| *size, 10, 9), [vec![4, 5], vec![2], vec![11], vec![1]]);
        assert_eq!(cut(vec![1, 1, 1], |size| *size, 10, 2), [vec![1, 1], vec![1]]);
        assert!(cut(Vec::<u32>::new(), |size| *size, 10, 2).is_empty());
    }
}
