//! Lists the aborted transactions in one partition's Fetch response (KIP-98).
//!
//! A `read_committed` consumer drops a producer's batches from a listed offset until that producer's abort marker, and
//! it tells producers apart by their ids alone. In Waybill two organisations may use the same id, and a transaction
//! that the state machine aborted has no marker. An aborted transaction that could be mistaken for another is therefore
//! given an unused producer id. Consumers keep nothing of the list from one response to the next, so neither do we.
//! Batches that were not aborted never change.

use crate::batch::Stamped;
use std::collections::{BTreeMap, HashMap};

/// One aborted transaction in a response's list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Aborted {
    /// The producer id that the transaction's batches carry in this response.
    pub producer_id: i64,
    /// The transaction's first offset, which may lie before the response's first batch.
    pub first_offset: i64,
}

/// Lists the aborted transactions among these batches, in the order of their first offsets.
pub fn list(batches: &mut [Stamped]) -> Vec<Aborted> {
    // librdkafka assumes that a response without records means a batch that did not fit, unless something in it was
    // aborted. After ten such responses it reports MSG_SIZE_TOO_LARGE, so we mark the last empty batch as aborted.
    if !batches.iter().any(Stamped::has_records)
        && let Some(last) = batches.last_mut()
    {
        last.aborted_from = Some(last.header().base_offset);
    }
    let mut txns = BTreeMap::<i64, Vec<usize>>::new();
    for (place, batch) in batches.iter().enumerate() {
        batch.aborted_from.inspect(|first_offset| txns.entry(*first_offset).or_default().push(place));
    }
    if txns.is_empty() {
        return Vec::new();
    }
    let mut offsets = HashMap::<i64, Vec<i64>>::new();
    for header in batches.iter().map(Stamped::header) {
        offsets.entry(header.producer_id).or_default().push(header.base_offset);
    }
    let mut spare_ids = (0..=i64::MAX).rev().filter(|id| !offsets.contains_key(id));
    let list = txns.into_iter().map(|(first_offset, places)| {
        let last = batches[places[places.len() - 1]].header();
        let id = last.producer_id;
        let end = if last.is_control() { last.base_offset } else { i64::MAX };
        let before = |offset| offsets[&id].partition_point(|other| *other < offset);
        let is_alone = id >= 0
            && places.iter().all(|place| batches[*place].header().producer_id == id)
            && before(end.saturating_add(1)) - before(first_offset) == places.len();
        let producer_id =
            if is_alone { id } else { spare_ids.next().expect("a response has fewer batches than there are ids") };
        places.into_iter().for_each(|place| batches[place].move_to_txn_of(producer_id));
        Aborted { producer_id, first_offset }
    });
    list.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::build::Builder;
    use crate::batch::{Canonical, produced};
    use proptest::prelude::*;
    use std::collections::HashSet;
    use waybill_types::entry::{Producer, SendEntry};
    use waybill_types::txn::TxnOutcome;

    fn data(offset: i64, id: i64, aborted_from: Option<i64>) -> Stamped {
        let builder = Builder::new(0).record(0, None, None).producer(id, 0, 0);
        let batch = produced(builder.header(|header| header.attributes = SendEntry::TRANSACTIONAL).build()).unwrap();
        let mut stamped = batch.stamp(offset, 0);
        stamped.aborted_from = aborted_from;
        stamped
    }

    fn marker(offset: i64, id: i64, aborted_from: Option<i64>) -> Stamped {
        let producer = Producer { id, epoch: 0, base_sequence: -1, txn_number: None };
        let mut stamped =
            Stamped::marker(offset, producer, aborted_from.map_or(TxnOutcome::Commit, |_| TxnOutcome::Abort), 0, 0);
        stamped.aborted_from = aborted_from;
        stamped
    }

    /// The offsets that a consumer passes on. Like some, it insists that each abort marker is listed.
    fn consumed(batches: &[Stamped], list: &[Aborted]) -> Vec<i64> {
        let mut listed = list.iter().peekable();
        let mut aborting = HashSet::new();
        let mut passed = Vec::new();
        for batch in batches {
            let header = batch.header();
            Canonical::from_stored(batch.to_bytes()).unwrap().check_crc().unwrap();
            while let Some(txn) = listed.next_if(|txn| txn.first_offset <= header.base_offset) {
                aborting.insert(txn.producer_id);
            }
            if header.is_control() {
                assert!(batch.aborted_from.is_none() || aborting.remove(&header.producer_id));
            } else if !aborting.contains(&header.producer_id) {
                passed.push(header.base_offset);
            }
        }
        passed
    }

    #[test]
    fn batches_are_as_in_kafka_while_no_two_organisations_share_an_id() {
        let sent =
            [data(4, 7, Some(2)), data(5, 8, None), marker(6, 7, Some(2)), data(7, 7, None), data(8, 9, Some(8))];
        let mut served = sent.clone();
        let expected = [(7, 2), (9, 8)].map(|(producer_id, first_offset)| Aborted { producer_id, first_offset });
        assert_eq!(list(&mut served), expected);
        assert_eq!(served, sent);
    }

    #[test]
    fn a_response_without_records_counts_as_aborted() {
        let mut served = [Stamped::without_records(3, 9, 0, 0)];
        assert_eq!(list(&mut served), [Aborted { producer_id: i64::MAX, first_offset: 3 }]);
        assert!(served[0].header().is_transactional() && consumed(&served, &[]) == [3]);
    }

    proptest! {
        /// Three organisations use two ids. A step is a batch, a marker, or the state machine's abort, which has no
        /// marker.
        #[test]
        fn a_consumer_gets_the_committed_batches_of_any_part_of_a_log(
            steps in prop::collection::vec((0..3, 0..2_i64, 0..5, any::<bool>()), 1..40),
            (from, count) in (0..20_usize, 1..40_usize),
        ) {
            let mut log = Vec::new();
            let mut open = HashMap::new();
            for (org, id, step, aborts) in steps {
                let offset = log.len() as i64;
                let aborted_from = *open.entry((org, id)).or_insert(aborts.then_some(offset));
                log.push(if step == 3 { marker(offset, id, aborted_from) } else { data(offset, id, aborted_from) });
                if step == 3 || step == 4 && aborted_from.is_some() {
                    open.remove(&(org, id));
                }
            }
            let mut served: Vec<_> = log.into_iter().skip(from).take(count).collect();
            let committed = served.iter().filter(|batch| batch.aborted_from.is_none()).map(Stamped::header);
            let committed: Vec<_> = committed.filter(|header| !header.is_control()).map(|header| header.base_offset).collect();
            let list = list(&mut served);
            prop_assert_eq!(consumed(&served, &list), committed);
        }
    }
}
