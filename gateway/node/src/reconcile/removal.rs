//! Removes the payloads before a partition's log start, and the payloads of deleted topics.
//!
//! Removal waits for the topic's `file.delete.delay.ms`, because consumers and partners may still be reading the
//! payloads. It also waits for the [receipt archives](crate::unarchived). The bytes of a removed payload are destroyed
//! only when that is cheap, unless some of its records were erased, or may have been without this node hearing of it.

use super::source::Source;
use super::{StepError, Work};
use crate::policy::settings::delete_delay;
use crate::unarchived;
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;
use waybill_connector::store::{Disposal, Label, Labelled, Origin};
use waybill_ledger::state_machine::Topic;
use waybill_types::{Offset, OrgId};

/// Payloads that are listed together.
pub(super) const LISTED_AT_ONCE: usize = 16_384;
/// The longest time for which a partner's setting can make us keep deleted payloads.
const PARTNERS_DELAY_MAX: Duration = Duration::from_secs(3600);

#[derive(Default)]
pub(super) struct State {
    /// The offset up to which payloads are removed next, and when we learned of it. Later deletions wait for the next
    /// round.
    due: Option<(Offset, Instant)>,
    /// The offset in the durable cursor, or `None` until that has been read.
    removed_before: Option<Offset>,
    /// The cursor stops at the first file that a sink has yet to write. Before this offset, only such files are left.
    only_kept_before: Offset,
}

impl Work<'_> {
    /// Removes the deleted payloads that are due, and returns true if none is left. `has_erasures` says that this node
    /// has seen erasures on the partition.
    pub(super) async fn remove(
        self,
        source: &Source,
        state: &mut State,
        has_erasures: bool,
    ) -> Result<bool, StepError> {
        let notes = &self.connector.progress().removed;
        let deleted_before = source.deleted_before();
        let next = match state.removed_before {
            Some(next) => next,
            None => *state.removed_before.insert(notes.read(self.ledger)?.unwrap_or(0)),
        };
        if next >= deleted_before && !source.is_deleted {
            return Ok(true);
        }
        // When the topic is deleted, the delay starts again, since the whole partition is now to be removed.
        let wanted = if source.is_deleted { Offset::MAX } else { deleted_before };
        state.due.take_if(|(end, _)| source.is_deleted && *end != wanted);
        let (end, since) = *state.due.get_or_insert((wanted, Instant::now()));
        if since.elapsed() < self.delay() {
            return Ok(false);
        }
        let end = end.min(self.archived_before(source));
        if end <= next.min(wanted - 1) || source.is_deleted && end < wanted {
            return Ok(false);
        }
        let turn = self.take_turn().await;
        self.connector.settle().await?;
        let mut offsets = next..end.min(wanted);
        if let Some(reader) = source.replica().map(|it| &it.reader).filter(|it| it.has_files()) {
            let first_kept = self.kept_files().first().max(next);
            self.remove_around_kept(reader, first_kept.max(state.only_kept_before)..offsets.end).await?;
            state.only_kept_before = offsets.end;
            offsets.end = offsets.end.min(first_kept);
            if offsets.is_empty() {
                state.due = None;
                return Ok(false);
            }
        }
        let is_erased = source.is_deleted && has_erasures || self.may_be_erased(source, &offsets)?;
        let _turn = if is_erased {
            self.destroy_in_passes(turn, |disposal| self.discard_offsets(source, &offsets, disposal)).await?
        } else {
            self.discard_offsets(source, &offsets, Disposal::Remove).await?;
            turn
        };
        self.destroy_listed(source, offsets.clone()).await?;
        let next = offsets.end.min(deleted_before).max(next);
        notes.write(self.ledger, &next)?;
        *state = State { due: None, removed_before: Some(next), ..*state };
        Ok(offsets.end == wanted)
    }

    /// Disposes of the payloads at these offsets, and returns how many were stored. The batch in which the log begins
    /// stays whole.
    async fn discard_offsets(
        self,
        source: &Source,
        offsets: &Range<Offset>,
        disposal: Disposal,
    ) -> Result<u64, StepError> {
        let mut payloads = 0;
        for page in source.pages(offsets.clone()) {
            let page = page?;
            let removed = self.discard(&page.payloads, &[], disposal).await?;
            let before = page.offsets.end;
            tracing::debug!(ledger = %self.ledger, before, removed.payloads, removed.bytes, "payloads removed");
            payloads += removed.payloads;
        }
        Ok(payloads)
    }

    /// Whether nothing is left of a deleted partition. With erasures that is unknown, since removed bytes can stay in a
    /// segment.
    pub(super) async fn is_all_removed(self) -> Result<bool, StepError> {
        let global = self.node.global();
        let ledger = self.ledger;
        Ok(self.connector.progress().removed.read(ledger)?.unwrap_or(0) >= global.deleted_before(ledger)
            && global.erasures(ledger, 0..=Offset::MAX - 1)?.is_empty()
            && self.connector.list(Labelled::start_of(ledger), 1).await?.is_empty())
    }

    /// The offset before which no receipt archive needs the deleted payloads any more.
    fn archived_before(self, source: &Source) -> Offset {
        if !self.reconciler.knows_sinks.load(Ordering::Acquire) {
            return 0;
        }
        let global = self.node.global();
        match unarchived::content_mark(self.node, self.ledger) {
            None => Offset::MAX,
            // No further blocks come, so an archive would never learn of the deletions that we have only heard of from
            // other nodes. It has already written everything in our copy of the ledger.
            Some(mark)
                if source.replica().is_none()
                    && !source.is_deleted
                    && mark.height >= global.whole_height(self.ledger)
                    && mark.deleted_before >= global.out_of_reach_before(self.ledger, self.node.org()) =>
            {
                Offset::MAX
            }
            Some(mark) => mark.deleted_before,
        }
    }

    /// Destroys the payloads at these deleted offsets that can be found only by their labels, because our copy of the
    /// ledger is cut there or ends before them.
    ///
    /// For a deleted topic, it also destroys the payloads that were never sequenced.
    pub(super) async fn destroy_listed(self, source: &Source, offsets: Range<Offset>) -> Result<(), StepError> {
        let is_within = |listed: &Labelled| match listed.label.origin {
            _ if source.is_deleted => true,
            Origin::Ordered { last, .. } => last < offsets.end,
            Origin::Proposed { .. } => false,
        };
        let first = if source.is_deleted { 0 } else { offsets.start };
        let start = Label { ledger: self.ledger, origin: Origin::Ordered { first, last: 0 } }.start();
        // List a single payload first: usually there is none, and a whole page would be read for nothing.
        let mut limit = 1;
        loop {
            let listed = self.connector.list(start, limit).await?;
            let keys: Vec<_> = listed.iter().take_while(|listed| is_within(listed)).map(|listed| listed.key).collect();
            if keys.is_empty() {
                return Ok(());
            }
            if std::mem::replace(&mut limit, LISTED_AT_ONCE) > 1 {
                self.discard(&[], &keys, Disposal::Destroy).await?;
            }
        }
    }

    /// False only if the global ledger has all blocks up to the deletion of these offsets, and none of them erases any.
    fn may_be_erased(self, source: &Source, offsets: &Range<Offset>) -> Result<bool, StepError> {
        let global = self.node.global();
        Ok(offsets.start < source.cut_before()?
            || global.deleted_before(self.ledger) < offsets.end && !source.is_deleted
            // A member gets no blocks of a topic that was deleted while it was off.
            || source.is_deleted && self.node.is_member()
            || !global.erasures(self.ledger, offsets.start..=offsets.end - 1)?.is_empty())
    }

    /// The topic's current deletion delay or, once the topic is deleted, the one that it was created with.
    fn delay(self) -> Duration {
        let global = self.node.global();
        let id = self.ledger.topic;
        let current = global.system().topic(id).map(|topic| delay_at(self.node.org(), topic));
        current.or_else(|| Some(delay_at(self.node.org(), &global.topic_by_id(id)?.topic))).unwrap_or_default()
    }
}

fn delay_at(us: &OrgId, topic: &Topic) -> Duration {
    let delay = delete_delay(&topic.policy.settings);
    if topic.owner == *us { delay } else { delay.min(PARTNERS_DELAY_MAX) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use waybill_types::TopicId;
    use waybill_types::entry::CreateTopic;

    #[test]
    fn only_its_owner_keeps_a_topics_deleted_payloads_for_longer_than_an_hour() {
        let [owner, reader] = ["initech", "acme"].map(|name| OrgId::new(name).unwrap());
        for (set_ms, at_reader_ms) in [(5, 5), (i64::MAX as u128, 3_600_000)] {
            let create = CreateTopic {
                name: "orders".into(),
                id: TopicId([1; 16]),
                partitions: Vec::new(),
                readers: vec![reader.clone()],
                writers: Vec::new(),
                settings: vec![("file.delete.delay.ms".into(), set_ms.to_string())],
                beginnings: Vec::new(),
            };
            let topic = Topic::new(owner.clone(), &create, 0, 1);
            assert_eq!([&owner, &reader].map(|org| delay_at(org, &topic).as_millis()), [set_ms, at_reader_ms]);
        }
    }
}
