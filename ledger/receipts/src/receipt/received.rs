//! This module proves and checks what a receiver has signed for: only offsets, or the batch's bytes.

use super::{Event, Story, VerifyError};
use std::collections::{BTreeMap, BTreeSet};
use waybill_ledger::evidence::{Deliveries, Inclusion, Level, SourceError, signed_batches};
use waybill_types::receive::{BatchesRoot, ReceivedBatch};
use waybill_types::{Commitment, LedgerEntry, Offset, OrgId};

pub(super) const NOT_SIGNED_FOR: &str = "the receiver has not signed for this batch, but for another at its offsets";

/// Which form of a batch a receiver has signed for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::Display)]
#[strum(serialize_all = "kebab-case")]
pub enum SignedFor {
    /// The receiver signed only for the batch's offsets, as before rules 0.4.
    Offsets,
    /// The batch as it was sent.
    Sent,
    /// The rewritten batch that the story shows.
    Rewritten,
    /// A rewritten batch for which the story lacks its sender's signature.
    OtherRewrite,
    /// The chosen records that the story shows. The receiver has read them, even if their batch is sealed.
    Records,
}

/// Proves that the batches at `wanted` are under the Merkle root that a leaf signs. Returns `None` if the leaf has no
/// root, or if its root does not match this ledger's batches. Such a leaf is not evidence about their content.
pub(super) fn prove(
    source: &(impl Deliveries + ?Sized),
    leaf_index: u64,
    entry: &LedgerEntry,
    wanted: &BTreeSet<Offset>,
) -> Result<Option<Inclusion>, SourceError> {
    let Some((offsets, signed)) = signed_batches(entry) else { return Ok(None) };
    let all = source.batches(offsets, signed)?;
    let inclusion = Inclusion::new(leaf_index, signed, &all, |batch| wanted.contains(&batch.first));
    Ok(inclusion.filter(|inclusion| inclusion.batches.len() == wanted.len()))
}

/// Checks that every root among these stories' events includes the story's batch, and notes in each event what it signs
/// for.
pub(super) fn check(stories: &mut [Story], inclusions: &[Inclusion]) -> Result<(), VerifyError> {
    let wanted = roots_in(stories)?;
    if inclusions.len() > wanted.len() {
        return Err(super::ParseError::NotCanonical.into());
    }
    let mut inclusions = inclusions.iter();
    let mut commitments = BTreeMap::new();
    for (leaf_index, (receiver, signed, batches)) in wanted {
        let inclusion = inclusions.next().filter(|inclusion| inclusion.leaf_index == leaf_index);
        let proved = inclusion.and_then(|inclusion| inclusion.verify(signed, batches));
        commitments.insert(leaf_index, proved.ok_or_else(|| error(receiver))?);
    }
    for event in stories.iter_mut().flat_map(|story| &mut story.events) {
        event.received = commitments.get(&event.leaf_index).and_then(|all| all.get(event.offsets.start())).copied();
    }
    Ok(())
}

/// Derives the inclusions for the stories in `kept` from the inclusions with which all `stories` passed the [`check`].
pub(super) fn narrow(stories: &[Story], inclusions: &[Inclusion], kept: &[Story]) -> Option<Vec<Inclusion>> {
    let all = roots_in(stories).ok()?;
    let kept = roots_in(kept).ok()?;
    let narrow = |((leaf_index, (_, signed, sent)), inclusion): ((u64, Root<'_>), &Inclusion)| {
        let (.., kept) = kept.get(&leaf_index)?;
        Some(inclusion.narrow(signed, sent, |first| kept.contains_key(&first)))
    };
    all.into_iter().zip(inclusions).filter_map(narrow).collect()
}

/// A receiver, the root that it has signed, and the batches that must be under it, by their first offsets.
type Root<'a> = (&'a OrgId, BatchesRoot, BTreeMap<Offset, ReceivedBatch>);

/// The roots among these stories' events, by their leaves.
fn roots_in(stories: &[Story]) -> Result<BTreeMap<u64, Root<'_>>, VerifyError> {
    let mut roots = BTreeMap::new();
    for story in stories {
        let Some(sent) = story.as_sent() else { continue };
        for event in &story.events {
            let Some((_, signed)) = signed_batches(&event.leaf.entry) else { continue };
            let (.., batches) = roots.entry(event.leaf_index).or_insert((&event.org, signed, BTreeMap::new()));
            if *batches.entry(sent.first).or_insert_with(|| sent.clone()) != sent {
                return Err(error(&event.org));
            }
        }
    }
    Ok(roots)
}

fn error(receiver: &OrgId) -> VerifyError {
    VerifyError::Evidence { section: format!("received {receiver}"), reason: NOT_SIGNED_FOR }
}

impl Story {
    /// Returns the form of the batch that a receiver signed for, or `None` if it has not signed. If it signed twice,
    /// this is the form that the story shows.
    pub fn signed_for(&self, receiver: &OrgId) -> Option<SignedFor> {
        let mut forms = self.receipts().filter(|event| event.org == *receiver).map(|event| self.form_of(event));
        let first = forms.next()?;
        if self.chosen_from.is_some() {
            return Some(SignedFor::Records);
        }
        Some(forms.find(|later| self.shows_rewrite() && *later == SignedFor::Rewritten).unwrap_or(first))
    }

    /// The organisations that have signed for the batch, in the order of their names.
    pub fn receivers(&self) -> impl Iterator<Item = &OrgId> {
        self.receipts().map(|event| &event.org).collect::<BTreeSet<_>>().into_iter()
    }

    /// Whether the receiver signed for exactly the bytes that the story shows or, if the receipt has no content, for
    /// bytes that the sender signed.
    pub fn has_both_signatures(&self, receiver: &OrgId) -> bool {
        match self.signed_for(receiver) {
            Some(SignedFor::Records) => true,
            Some(SignedFor::Sent) => !self.shows_rewrite(),
            Some(SignedFor::Rewritten) => self.shows_rewrite() || self.opened.is_none(),
            _ => false,
        }
    }

    /// Whether the receipt contains the batch in a different form from the one that was sent.
    pub(super) fn shows_rewrite(&self) -> bool {
        self.opened.zip(self.send()).is_some_and(|(opened, send)| opened != send.commitment)
    }

    /// Whether a receiver has signed something that needs the plain content: the check of a file, or a root over the
    /// records that the story shows.
    pub fn has_read(&self, receiver: &OrgId) -> bool {
        self.checked_by().any(|checker| checker == receiver) || self.signed_for(receiver) == Some(SignedFor::Records)
    }

    /// Whether the batch was encrypted, so that its commitment is to the ciphertext.
    pub fn is_sealed(&self) -> bool {
        self.send().is_some_and(|send| send.sealing().is_some())
    }

    /// What one `received` or `rechecked` signs for.
    pub(super) fn form_of(&self, event: &Event) -> SignedFor {
        let Some(commitment) = event.received else { return SignedFor::Offsets };
        let is_shown =
            if self.shows_rewrite() { self.opened == Some(commitment) } else { self.is_rewritten_to(commitment) };
        if self.send().is_some_and(|send| send.commitment == commitment) {
            SignedFor::Sent
        } else if is_shown {
            SignedFor::Rewritten
        } else {
            SignedFor::OtherRewrite
        }
    }

    /// Whether the story has its sender's signature for a rewrite to this payload.
    pub(super) fn is_rewritten_to(&self, payload: Commitment) -> bool {
        self.events.iter().any(|event| {
            let LedgerEntry::Rewrite(rewrite) = &event.leaf.entry else { return false };
            rewrite.batches.iter().any(|batch| (batch.first..=batch.last) == self.batch() && batch.after == payload)
        })
    }

    /// A sentence for each receiver that [has signed the same bytes](Self::has_both_signatures) as the sender.
    pub(super) fn on_two_signatures(&self) -> impl Iterator<Item = String> {
        let is_certified = |org: &OrgId| self.parties.iter().any(|party| party.org == *org);
        let sender = self.events.first().map(|sent| &sent.org).filter(|sender| is_certified(sender));
        let receivers = self.receivers().filter(move |org| is_certified(org) && self.has_both_signatures(org));
        receivers.filter_map(move |receiver| {
            Some(format!(
                "Which bytes {} sent, and that {receiver} received them, rests on the keys of these two alone, whoever sequenced them.",
                sender?
            ))
        })
    }

    /// A sentence for each way in which a receiver's signature says less than "I have read these bytes".
    pub(super) fn receiver_warnings(&self) -> impl Iterator<Item = String> {
        self.receivers().flat_map(|org| {
            let form = match self.signed_for(org) {
                _ if self.has_both_signatures(org) => None,
                Some(SignedFor::Offsets) => Some(format!(
                    "ONLY OFFSETS: {org} signed for offsets, as before rules 0.4. Which content they had rests on the replicas and witnesses."
                )),
                Some(SignedFor::Sent) => {
                    Some(format!("ANOTHER FORM: {org} signed for the batch as it was sent, not for the rewritten one."))
                }
                _ => Some(format!("ANOTHER FORM: {org} signed for a rewritten batch that this receipt does not show.")),
            };
            // An organisation that has read the content needs no warning about ciphertext.
            let sealed = (self.is_sealed() && !self.has_read(org)).then(|| {
                format!("ONLY CIPHERTEXT: the batch is sealed, and the signature of {org} does not prove that it had the key.")
            });
            form.into_iter().chain(sealed)
        })
    }

    fn receipts(&self) -> impl Iterator<Item = &Event> {
        self.events.iter().filter(|event| matches!(event.level, Level::Received | Level::Rechecked))
    }

    /// Returns the batch as its sender first signed it.
    pub(super) fn as_sent(&self) -> Option<ReceivedBatch> {
        let sent = self.events.first()?;
        let (first, last) = sent.offsets.clone().into_inner();
        Some(ReceivedBatch { sender: sent.org.clone(), first, last, commitment: sent.send()?.commitment })
    }
}
