//! Tracks demands for batches, and claims that they were not delivered.
//!
//! A reader demands batches, and may claim that they were not served once the topic's deadline has passed. Each reader
//! has its own bounded lists, so it cannot displace another reader's demands. The state machine cannot see whether
//! bytes were served. It checks only that the deadline has passed, and that the claim does not contradict the reader's
//! own recent `Receive` entries.

use std::collections::BTreeMap;
use std::sync::Arc;
use waybill_types::claims::{Answer, Demand, NotServed};
use waybill_types::codec::{Codec, DecodeError, Reader};
use waybill_types::{Offset, OrgId, Rejection, codec_struct};

/// How many demands are kept per reader and partition. A further one displaces the reader's oldest.
pub const DEMANDS_PER_READER_MAX: usize = 64;
/// How many disjoint ranges of received offsets are kept per reader. The lowest is dropped first.
const RECEIVED_RANGES_MAX: usize = 64;

/// The demands on one partition. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Demands(Arc<BTreeMap<OrgId, Account>>);

#[derive(Clone, Debug, Default)]
struct Account {
    /// The reader's demands, each stored as the widest claim that it will allow. They are disjoint, and the oldest
    /// comes first.
    demands: Vec<NotServed>,
    /// The offsets that the reader has signed for, as ascending inclusive ranges.
    received: Vec<(Offset, Offset)>,
    /// The lowest and the highest offset ever claimed.
    claimed: Option<(Offset, Offset)>,
}
codec_struct!(Account { demands, received, claimed });

impl Demands {
    /// A reader's demands, oldest first, each as the widest claim that it allows after its deadline.
    pub fn of(&self, reader: &OrgId) -> &[NotServed] {
        self.0.get(reader).map_or(&[], |account| &account.demands)
    }

    /// Each reader that has made claims, with the lowest and the highest offset in them.
    pub fn claimed(&self) -> impl Iterator<Item = (&OrgId, (Offset, Offset))> {
        self.0.iter().filter_map(|(reader, account)| Some((reader, account.claimed?)))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn demand(
        &mut self,
        reader: &OrgId,
        demand: Demand,
        now_ms: u64,
        deadline_ms: u64,
    ) -> Result<(), Rejection> {
        let Demand { first, last } = demand;
        if self.of(reader).iter().any(|known| known.first <= last && first <= known.last) {
            return Err(Rejection::AlreadyRecorded);
        }
        let demands = &mut self.account(reader).demands;
        demands.push(NotServed { first, last, demanded_ms: now_ms, deadline_ms });
        keep_last(demands, DEMANDS_PER_READER_MAX);
        Ok(())
    }

    /// Records a claim that batches were not served. The claim must cover all or part of one overdue demand.
    pub(super) fn claim(&mut self, reader: &OrgId, claim: NotServed, now_ms: u64) -> Result<(), Rejection> {
        let NotServed { first, last, .. } = claim;
        let mut received = self.0.get(reader).into_iter().flat_map(|account| &account.received);
        if received.any(|(start, end)| *start <= last && first <= *end) {
            return Err(Rejection::AlreadyReceived);
        }
        if now_ms < claim.due_ms() || !self.of(reader).iter().any(|demand| demand.narrowed(first, last) == Some(claim))
        {
            return Err(Rejection::NotOverdue);
        }
        let account = self.account(reader);
        let (lowest, highest) = account.claimed.unwrap_or((first, last));
        account.claimed = Some((lowest.min(first), highest.max(last)));
        Ok(())
    }

    pub(super) fn check_answer(&self, answer: &Answer) -> Result<(), Rejection> {
        let claimed = self.0.get(&answer.reader).and_then(|account| account.claimed);
        let is_valid = (1..=Answer::TEXT_BYTES_MAX).contains(&answer.text.len())
            && claimed.is_some_and(|(lowest, highest)| lowest <= answer.first && answer.last <= highest);
        if is_valid { Ok(()) } else { Err(Rejection::Invalid) }
    }

    /// Drops a reader's demands, so that their deadlines start over. Its receipts and claims stay.
    pub(super) fn withdraw(&mut self, reader: &OrgId) {
        if !self.of(reader).is_empty() {
            self.account(reader).demands.clear();
        }
    }

    /// Records a `Receive`, which rules out claims for its offsets.
    pub(super) fn receive(&mut self, reader: &OrgId, first: Offset, last: Offset) {
        let ranges = &mut self.account(reader).received;
        let touching = ranges.partition_point(|(_, end)| *end < first - 1)
            ..ranges.partition_point(|(start, _)| *start <= last + 1);
        let place = touching.start;
        let joined =
            ranges.drain(touching).fold((first, last), |(first, last), (start, end)| (first.min(start), last.max(end)));
        ranges.insert(place, joined);
        keep_last(ranges, RECEIVED_RANGES_MAX);
    }

    fn account(&mut self, reader: &OrgId) -> &mut Account {
        Arc::make_mut(&mut self.0).entry(reader.clone()).or_default()
    }
}

fn keep_last<T>(items: &mut Vec<T>, count: usize) {
    items.drain(..items.len().saturating_sub(count));
}

impl Codec for Demands {
    fn encode(&self, out: &mut Vec<u8>) {
        self.0.as_ref().encode(out);
    }
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let accounts = BTreeMap::<OrgId, Account>::decode(input)?;
        if !accounts.values().all(|account| account.received.iter().flat_map(|(start, end)| [start, end]).is_sorted()) {
            return Err(DecodeError::Invalid("received offsets are not in ascending order"));
        }
        Ok(Demands(Arc::new(accounts)))
    }
}
