//! Non-delivery: a reader demands batches, and may claim that they were not served once the topic's deadline has passed.
//!
//! Each reader has its own bounded lists, so none can displace another's demand. The contract cannot see whether bytes were served. It
//! checks that the sender had its time, and that the reader does not contradict its own recent receipts.

use std::collections::BTreeMap;
use std::sync::Arc;
use waybill_types::claims::{Answer, Demand, NotServed};
use waybill_types::codec::{Codec, DecodeError, Reader};
use waybill_types::{Offset, OrgId, Rejection, codec_struct};

/// Open demands per reader and partition. A further one displaces the reader's oldest.
pub const DEMANDS_PER_READER_MAX: usize = 64;
/// Disjoint ranges of received offsets that are remembered per reader. The lowest is forgotten first.
const RECEIVED_RANGES_MAX: usize = 64;

/// The demands on one partition. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Demands(Arc<BTreeMap<OrgId, Account>>);

#[derive(Clone, Debug, Default)]
struct Account {
    /// Each open demand as the claim that it will allow. Disjoint, oldest first.
    open: Vec<NotServed>,
    /// Inclusive ranges, ascending.
    received: Vec<(Offset, Offset)>,
    /// The lowest and the highest offset ever claimed.
    claimed: Option<(Offset, Offset)>,
}
codec_struct!(Account { open, received, claimed });

impl Demands {
    /// A reader's open demands, oldest first, each as the claim that it allows after its deadline.
    pub fn open(&self, reader: &OrgId) -> &[NotServed] {
        self.0.get(reader).map_or(&[], |account| &account.open)
    }

    /// Whether these offsets lie between the lowest and the highest that the reader has claimed.
    pub fn may_have_claimed(&self, reader: &OrgId, first: Offset, last: Offset) -> bool {
        let claimed = self.0.get(reader).and_then(|account| account.claimed);
        claimed.is_some_and(|(lowest, highest)| lowest <= first && last <= highest)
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
        self.check_not_received(reader, first, last)?;
        if self.open(reader).iter().any(|open| open.first <= last && first <= open.last) {
            return Err(Rejection::AlreadyRecorded);
        }
        let open = &mut self.account(reader).open;
        open.push(NotServed { first, last, demanded_ms: now_ms, deadline_ms });
        keep_last(open, DEMANDS_PER_READER_MAX);
        Ok(())
    }

    /// A claim may cover part of a demand; the rest stays open.
    pub(super) fn claim(&mut self, reader: &OrgId, claim: NotServed, now_ms: u64) -> Result<(), Rejection> {
        let NotServed { first, last, demanded_ms, deadline_ms } = claim;
        self.check_not_received(reader, first, last)?;
        let allows =
            |open: &NotServed| open.first <= first && last <= open.last && claim == NotServed { first, last, ..*open };
        if !self.open(reader).iter().any(allows) || now_ms < demanded_ms.saturating_add(deadline_ms) {
            return Err(Rejection::NotOverdue);
        }
        let account = self.account(reader);
        account.close(first, last);
        let (lowest, highest) = account.claimed.unwrap_or((first, last));
        account.claimed = Some((lowest.min(first), highest.max(last)));
        Ok(())
    }

    pub(super) fn check_answer(&self, answer: &Answer) -> Result<(), Rejection> {
        let is_valid = (1..=Answer::TEXT_BYTES_MAX).contains(&answer.text.len())
            && self.may_have_claimed(&answer.reader, answer.first, answer.last);
        if is_valid { Ok(()) } else { Err(Rejection::Invalid) }
    }

    /// A receipt settles the demands for its offsets, and bars new ones.
    pub(super) fn receive(&mut self, reader: &OrgId, first: Offset, last: Offset) {
        let account = self.account(reader);
        account.close(first, last);
        let ranges = &mut account.received;
        let touching = ranges.partition_point(|(_, end)| *end < first - 1)
            ..ranges.partition_point(|(start, _)| *start <= last + 1);
        let place = touching.start;
        let joined =
            ranges.drain(touching).fold((first, last), |(first, last), (start, end)| (first.min(start), last.max(end)));
        ranges.insert(place, joined);
        keep_last(ranges, RECEIVED_RANGES_MAX);
    }

    fn check_not_received(&self, reader: &OrgId, first: Offset, last: Offset) -> Result<(), Rejection> {
        let mut received = self.0.get(reader).into_iter().flat_map(|account| &account.received);
        if received.any(|(start, end)| *start <= last && first <= *end) {
            Err(Rejection::AlreadyReceived)
        } else {
            Ok(())
        }
    }

    fn account(&mut self, reader: &OrgId) -> &mut Account {
        Arc::make_mut(&mut self.0).entry(reader.clone()).or_default()
    }
}

impl Account {
    /// Takes existing offsets out of the open demands.
    fn close(&mut self, first: Offset, last: Offset) {
        let around = |open: &NotServed| {
            [
                NotServed { last: open.last.min(first - 1), ..*open },
                NotServed { first: open.first.max(last + 1), ..*open },
            ]
        };
        self.open = self.open.iter().flat_map(around).filter(|rest| rest.first <= rest.last).collect();
        keep_last(&mut self.open, DEMANDS_PER_READER_MAX);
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
