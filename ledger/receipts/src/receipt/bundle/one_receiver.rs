//! This module removes the deliveries to all readers but one from a receipt, without a node.
//!
//! A sender's archive has the deliveries to all its readers. A certificate for one of them should not show the others,
//! and need not wait for their roots.

use super::Section;
use super::frames::{CONTENT_BYTES_MAX, Format, FrameReader, FrameWriter, decode};
use super::narrow::{batch_of, narrow_section};
use super::verify::Verifier;
use crate::receipt::{Event, ParseError, ReadBatch, VerifyError};
use waybill_ledger::evidence::Level;
use waybill_ledger::genesis::Genesis;
use waybill_types::{Codec, NetworkChange, OrgId};

/// Verifies a receipt of format 3 or 4, and returns it with only the deliveries to `receiver`. Its head is kept, and so
/// still has the other readers' names and keys.
pub fn for_one_receiver(
    receipt: &[u8],
    receiver: &OrgId,
    genesis: &Genesis,
    changes: &[NetworkChange],
    read: ReadBatch,
) -> Result<Vec<u8>, VerifyError> {
    let (title, rest) = receipt.split_at_checked(Format::TITLE_BYTES).unwrap_or_default();
    let format = Format::of_title(title).filter(|format| format.has_content()).ok_or(ParseError::NotCanonical)?;
    let mut frames = FrameReader::new(rest);
    let head = frames.read()?.unwrap_or_default();
    let mut verifier = Verifier::new(format, &decode(&head)?, genesis, changes)?;
    let mut output = FrameWriter::titled(title);
    output.push(&head);
    while let Some(frame) = frames.read()? {
        let mut section: Section = decode(&frame)?;
        let mut stories = verifier.section(&section)?;
        let mut kept = stories.clone();
        for (story, claim) in kept.iter_mut().zip(&mut section.claims) {
            let sender = story.events[0].org.clone();
            story.events.retain(|event| is_kept(event, &sender, receiver));
            claim.leaves.retain(|leaf| story.events.iter().any(|event| event.leaf_index == *leaf));
        }
        // Other readers' countersignatures stay only if none would be left, as in a node's export.
        let is_named_anyway = |org: &OrgId| org == receiver || genesis.organisations.iter().any(|it| it.id == *org);
        if section.countersignatures.iter().any(|signed| is_named_anyway(&signed.org)) {
            section.countersignatures.retain(|signed| is_named_anyway(&signed.org));
        }
        let cluster = verifier.cluster().ok_or(ParseError::NotCanonical)?;
        output.push(&narrow_section(section, cluster, &stories, &kept).ok_or(ParseError::NotCanonical)?.to_bytes());
        for of_batch in stories.chunk_by_mut(|left, right| batch_of(left) == batch_of(right)) {
            let disclosure = frames.read_at_most(CONTENT_BYTES_MAX)?.ok_or(ParseError::NotCanonical)?;
            verifier.content(&disclosure, of_batch, read)?;
            output.push(&disclosure);
        }
    }
    Ok(output.finish())
}

fn is_kept(event: &Event, sender: &OrgId, receiver: &OrgId) -> bool {
    let is_senders_root = event.org == *sender && matches!(event.level, Level::Itemised | Level::ReItemised);
    is_senders_root || event.level.concerns(&event.org, Some(receiver))
}
