//! Destroys our copies of partners' batches in a topic that an operator has declined and dropped.
//!
//! Our own batches in the topic stay, since other readers may need them. The ledger's blocks stay too, because they are
//! the evidence.

use super::copies::Copies;
use super::fill::Cursor;
use super::removal::LISTED_AT_ONCE;
use super::source::Source;
use super::{StepError, Work};
use std::sync::atomic::Ordering;
use waybill_connector::store::{Disposal, Labelled};
use waybill_types::Offset;

impl Work<'_> {
    /// Destroys the partners' batches of the partition if its topic is dropped.
    ///
    /// `is_done` records that this was carried out since the node started, and since the topic was last wanted.
    pub(super) async fn drop_declined(self, source: &Source, is_done: &mut bool) -> Result<bool, StepError> {
        if !self.node.has_dropped(self.ledger.topic) {
            *is_done = false;
            return Ok(true);
        }
        let has_copies = !self.connector.tally().of(self.ledger).is_empty();
        if !has_copies && (*is_done || !self.may_have_copies()?) {
            return Ok(true);
        }
        let turn = self.take_turn().await;
        self.connector.settle().await?;
        self.forget_pulls()?;
        let first = self.connector.progress().removed.read(self.ledger)?.unwrap_or(0);
        let _turn = self.destroy_in_passes(turn, |disposal| self.discard_declined(source, first, disposal)).await?;
        // Our copy of the ledger may end before the last batches that were pulled.
        let start = Labelled::start_of(self.ledger);
        while let listed @ [_, ..] = &self.connector.list_inbox(start, LISTED_AT_ONCE).await?[..]
            && self.node.has_dropped(self.ledger.topic)
        {
            self.discard(&[], &Vec::from_iter(listed.iter().map(|it| it.key)), Disposal::Destroy).await?;
        }
        // Reset the cursors again, since the topic may have been accepted again during the removal.
        self.forget_pulls()?;
        self.count().await?;
        *is_done = true;
        Ok(true)
    }

    /// Disposes of the partners' batches from the offset `first` on, and returns how many were stored. It stops if the
    /// topic is accepted again.
    async fn discard_declined(self, source: &Source, first: Offset, disposal: Disposal) -> Result<u64, StepError> {
        let mut payloads = 0;
        for page in source.pages(first..Offset::MAX) {
            let mut page = page?;
            if !self.node.has_dropped(self.ledger.topic) {
                break;
            }
            page.payloads.retain(|payload| payload.sender != *self.node.org());
            payloads += self.discard(&page.payloads, &[], disposal).await?.payloads;
        }
        Ok(payloads)
    }

    /// Resets the cursors of [`fill`](super::fill) and [`copies`](super::copies). If the topic is accepted again, they
    /// start from the beginning, and also pull the batches that we have already signed for.
    fn forget_pulls(self) -> Result<(), StepError> {
        let notes = self.connector.progress();
        let filled = notes.filled.read::<Cursor>(self.ledger)?.map_or(0, |(next, _)| next);
        let signed = self.node.global().last_received(self.ledger, self.node.org())?.map_or(0, |last| last + 1);
        let earlier = notes.declined.read(self.ledger)?.unwrap_or(0);
        let end: Offset = filled.max(self.partition.filling.lock().next).max(signed).max(earlier);
        notes.declined.write(self.ledger, &end)?;
        notes.filled.write(self.ledger, &Cursor::default())?;
        notes.copied.write(self.ledger, &Offset::default())?;
        *self.partition.copies.lock() = Copies::default();
        self.partition.fills_anew.store(true, Ordering::Relaxed);
        self.partition.wake.send_replace(());
        Ok(())
    }
}
