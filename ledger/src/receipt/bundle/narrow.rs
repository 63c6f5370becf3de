//! Makes a receipt for some batches from one for many. That needs no node: every path that is left can be computed from
//! what goes.

use super::frames::{CONTENT_BYTES_MAX, CONTENT_TITLE, FrameReader, FrameWriter, TITLE, decode, read_up_to};
use super::verify::Verifier;
use super::{Certified, Section};
use crate::genesis::Genesis;
use crate::receipt::{ParseError, Story, VerifyError, received};
use std::io::Read;
use std::ops::RangeInclusive;
use waybill_types::{ClusterId, Codec, DecodeError, NetworkChange, Offset};

/// Returns the part of a receipt of format 2 or 3 that is about the batches which `is_kept` picks, by their partitions and offsets. It
/// verifies the evidence, and leaves the content to whoever reads the result.
pub fn narrow(
    mut input: impl Read,
    (genesis, changes): (&Genesis, &[NetworkChange]),
    is_kept: impl Fn(u32, RangeInclusive<Offset>) -> bool,
) -> Result<Vec<u8>, VerifyError> {
    let title = read_up_to(&mut input, TITLE.len())?;
    let has_content = title == CONTENT_TITLE;
    if title != TITLE && !has_content {
        return Err(
            ParseError::Encoding(DecodeError::Invalid("its first line is not waybill-receipt@v2 or @v3")).into()
        );
    }
    let mut frames = FrameReader::new(input);
    let mut output = FrameWriter::titled(&title);
    let head = frames.read()?.unwrap_or_default();
    let mut verifier = Verifier::new(&decode(&head)?, genesis, changes)?;
    output.push(&head);

    // The votes of sections that are left out, which their partition's next section needs.
    let mut steps: Vec<(u32, Certified)> = Vec::new();
    while let Some(frame) = frames.read()? {
        let mut section: Section = decode(&frame)?;
        let partition = section.partition;
        let stories = verifier.section(&section)?;
        steps.retain(|(of, _)| *of == partition);
        steps.extend(section.steps.drain(..).map(|step| (partition, step)));
        let kept: Vec<_> = stories.iter().filter(|story| is_kept(partition, story.batch())).cloned().collect();
        if !kept.is_empty() {
            section.steps = steps.drain(..).map(|(_, step)| step).collect();
            let narrowed = verifier.cluster().and_then(|cluster| narrow_section(section, cluster, &stories, &kept));
            output.push(&narrowed.ok_or(ParseError::NotCanonical)?.to_bytes());
        }
        for of_batch in stories.chunk_by(|left, right| left.batch() == right.batch()).filter(|_| has_content) {
            let opening = frames.read_at_most(CONTENT_BYTES_MAX)?.ok_or(ParseError::NotCanonical)?;
            if is_kept(partition, of_batch[0].batch()) {
                output.push(&opening);
            }
        }
    }
    Ok(output.finish())
}

/// A section has a claim for each of its `stories`.
fn narrow_section(mut section: Section, cluster: ClusterId, stories: &[Story], kept: &[Story]) -> Option<Section> {
    section.claims.retain(|claim| kept.iter().any(|story| story.offset == claim.first));
    let leaves = section.claims.iter().flat_map(|claim| claim.leaves.iter().copied()).collect();
    section.evidence = section.evidence.narrow(cluster, &leaves)?;
    section.inclusions = received::narrow(stories, &section.inclusions, kept)?;
    Some(section)
}
