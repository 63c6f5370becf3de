//! This module checks chosen records against the roots that their parties have signed.
//!
//! **A party is bound to a record only by its own root.** A `Receive` together with the sender's root proves nothing
//! about the record, because nobody can check without the whole batch that a root belongs to a commitment. A story with
//! chosen records is therefore valid only if its sender and every receiver that it names have signed the same digest.

use super::{Event, Story, VerifyError};
use waybill_ledger::evidence::ChosenRecords;
use waybill_types::content::Record;
use waybill_types::{Digest, LedgerEntry, OrgId};

/// Why some records of a batch cannot be proved without the others.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    /// This party has signed no root over the records of this payload.
    #[error("{0} has not signed for its single records")]
    Unsigned(OrgId),
    /// This party has signed a root that the records do not have.
    #[error("what {0} has signed for its single records does not match them")]
    Differs(OrgId),
    /// The payload is beyond the limits of a tree.
    #[error("it is too large for a proof of single records")]
    TooLarge,
    /// No root is to be expected, for this reason.
    #[error("{0}")]
    NeverSigned(String),
}

impl Obstacle {
    /// Returns the ways around the obstacle that disclose nothing, as the end of a message.
    pub(super) fn other_remedies(&self) -> &'static str {
        match self {
            Obstacle::Unsigned(_) => {
                ". To disclose none of those, try again when that party's node has caught up. If it is one of several \
                 readers, naming another as --receiver leaves it out"
            }
            Obstacle::Differs(_) => {
                ". If that party is one of several readers, naming another as --receiver leaves it out"
            }
            Obstacle::TooLarge | Obstacle::NeverSigned(_) => "",
        }
    }
}

/// Checks that the records are exactly those at the stories' offsets, and that every party of each story has signed for
/// them. Returns the records, with offsets that count from the batch's first.
pub(super) fn check(proof: &ChosenRecords, stories: &[Story]) -> Result<Vec<Record>, VerifyError> {
    let first = &stories[0];
    let error = |reason: String| VerifyError::Records { partition: first.partition, offset: first.offset, reason };
    // A root proves what a batch has, and not what it lacks. A story must therefore show a record for each offset.
    let base_offset = *first.batch().start();
    let claimed = stories.iter().flat_map(|story| story.offset - base_offset..=story.last_offset - base_offset);
    if !claimed.eq(proof.records.iter().map(|chosen| chosen.record.offset)) {
        return Err(error("they are not exactly those at the offsets that the receipt is about".into()));
    }
    for story in stories {
        let batch = story.as_sent().filter(|_| story.send().is_some_and(|send| send.piece.is_none()));
        let digest = batch.and_then(|batch| proof.digest(batch));
        let digest = digest.ok_or_else(|| error("their path leads to no root of a batch of records".into()))?;
        let foreign = story.events.iter().find(|event| signs(event, &digest) == Some(false));
        let obstacle = foreign.map(|event| Obstacle::Differs(event.org.clone())).or_else(|| story.obstacle(&digest));
        obstacle.map_or(Ok(()), |obstacle| Err(error(obstacle.to_string())))?;
    }
    Ok(proof.records.iter().map(|chosen| chosen.record.clone()).collect())
}

/// Whether an event's entry has this digest. `None` if the entry has no roots over records at all.
pub(super) fn signs(event: &Event, digest: &Digest) -> Option<bool> {
    if let LedgerEntry::RecordRoots(roots) = &event.leaf.entry { Some(roots.digests.contains(digest)) } else { None }
}

impl Story {
    /// Names the first of the story's sender and receivers that has not signed this digest in it.
    pub(super) fn obstacle(&self, digest: &Digest) -> Option<Obstacle> {
        let sender = self.events.first().map(|sent| &sent.org);
        sender.into_iter().chain(self.receivers()).find_map(|party| {
            let of_party = self.events.iter().filter(|event| event.org == *party);
            match of_party.filter_map(|event| signs(event, digest)).max() {
                Some(true) => None,
                Some(false) => Some(Obstacle::Differs(party.clone())),
                None => Some(Obstacle::Unsigned(party.clone())),
            }
        })
    }
}
