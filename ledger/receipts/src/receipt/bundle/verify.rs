//! This module verifies a receipt of any format, and yields its [`Story`] values.

use super::frames::{CONTENT_BYTES_MAX, Format, FrameReader, decode, read_up_to};
use super::{Certified, Claim, Head, Section};
use crate::receipt::content::Disclosure;
use crate::receipt::step::{hand_over, take_over};
use crate::receipt::verify::{Created, Trusted, event, verify_with};
use crate::receipt::{Event, ParseError, RECEIPT_BYTES_MAX, ReadBatch, Story, VerifyError, received};
use bytes::Bytes;
use std::collections::VecDeque;
use std::io::Read;
use waybill_ledger::epochs::takeover_in;
use waybill_ledger::genesis::Genesis;
use waybill_ledger::state_machine::Topic;
use waybill_types::{Certificate, ClusterId, DecodeError, Leaf, LedgerEntry, Member, NetworkChange, Offset};

/// The maximum number of claims per section.
pub(super) const CLAIMS_MAX: usize = 256;

/// Verifies a receipt of any format while reading it. Only `genesis` is trusted.
pub fn stories<R: Read>(input: R, genesis: &Genesis) -> Result<Stories<R>, VerifyError> {
    stories_with(input, genesis, &[])
}

/// Like [`stories`], for a verifier that also knows these changes of the network. A change is trusted only as far as
/// its roots' signatures prove it.
pub fn stories_with<R: Read>(
    mut input: R,
    genesis: &Genesis,
    changes: &[NetworkChange],
) -> Result<Stories<R>, VerifyError> {
    let malformed = |what| ParseError::Encoding(DecodeError::Invalid(what));
    let read: ReadBatch = |_| Err("this verifier reads no records".into());
    let mut start = read_up_to(&mut input, Format::TITLE_BYTES)?;
    if start == b"waybill-receipt@v1\n" {
        start.extend(read_up_to(input, RECEIPT_BYTES_MAX)?);
        let story = verify_with(&String::from_utf8(start).map_err(|_| malformed("it is not text"))?, genesis, changes)?;
        return Ok(Stories { ready: [story].into(), rest: None, read });
    }
    let format = Format::of_title(&start);
    let format =
        format.ok_or(malformed("its first line is neither waybill-receipt@v1 nor waybill-receipt@v2, @v3 or @v4"))?;
    let mut frames = FrameReader::new(input);
    let verifier = Verifier::new(format, &decode(&frames.read()?.unwrap_or_default())?, genesis, changes)?;
    let next = frames.read()?.ok_or(malformed("it has no evidence"))?;
    let rest = Rest { frames, verifier, waiting: VecDeque::new(), next };
    Ok(Stories { ready: VecDeque::new(), rest: Some(rest), read })
}

/// The stories of a receipt, by partition and offset. Each is verified before it is yielded, but the file is only known
/// to be intact if the iterator ends without an error.
#[derive(Debug)]
pub struct Stories<R> {
    ready: VecDeque<Story>,
    rest: Option<Rest<R>>,
    read: ReadBatch,
}

#[derive(Debug)]
struct Rest<R> {
    frames: FrameReader<R>,
    verifier: Verifier,
    /// The stories of the last section whose batches have not come yet.
    waiting: VecDeque<Story>,
    /// The next frame, read ahead so that a file with one batch yields nothing unless it is intact.
    next: Bytes,
}

impl<R: Read> Stories<R> {
    /// Reads the batches of format 3 with this function. Without one, such a receipt is an error.
    #[must_use]
    pub fn reading(self, read: ReadBatch) -> Self {
        Stories { read, ..self }
    }

    /// The topic of a receipt in a binary format, until its last story is read.
    pub fn topic(&self) -> Option<&Topic> {
        self.rest.as_ref().map(|rest| &rest.verifier.created.topic)
    }

    fn try_next(&mut self) -> Result<Option<Story>, VerifyError> {
        while self.ready.is_empty()
            && let Some(mut rest) = self.rest.take()
        {
            let stories = rest.verify_next(self.read)?;
            let next = match rest.waiting.is_empty() {
                true => rest.frames.read()?,
                false => Some(rest.frames.read_at_most(CONTENT_BYTES_MAX)?.ok_or(ParseError::NotCanonical)?),
            };
            self.rest = next.map(|next| Rest { next, ..rest });
            self.ready = stories;
        }
        Ok(self.ready.pop_front())
    }
}

impl<R> Rest<R> {
    /// Returns the stories that the next frame completes.
    fn verify_next(&mut self, read: ReadBatch) -> Result<VecDeque<Story>, VerifyError> {
        let Some(batch) = self.waiting.front().map(Story::batch) else {
            self.waiting = self.verifier.section(&decode(&self.next)?)?.into();
            let has_content = self.verifier.format.has_content();
            return Ok(if has_content { VecDeque::new() } else { std::mem::take(&mut self.waiting) });
        };
        let count = self.waiting.iter().take_while(|story| story.batch() == batch).count();
        let mut stories: VecDeque<_> = self.waiting.drain(..count).collect();
        self.verifier.content(&std::mem::take(&mut self.next), stories.make_contiguous(), read)?;
        Ok(stories)
    }
}

impl<R: Read> Iterator for Stories<R> {
    type Item = Result<Story, VerifyError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.try_next().transpose()
    }
}

/// What the frames so far have proved.
#[derive(Debug)]
pub(super) struct Verifier {
    pub created: Created,
    format: Format,
    /// The partition of the previous section.
    partition: Option<Trusted>,
    /// Partition and last offset of the previous claim.
    reached: Option<(u32, Offset)>,
}

impl Verifier {
    pub fn new(format: Format, head: &Head, genesis: &Genesis, changes: &[NetworkChange]) -> Result<Self, VerifyError> {
        const SECTION: &str = "the topic's creation";
        let mut system = Trusted::system(genesis, changes.iter().chain(&head.changes));
        if head.network != system.network {
            let expected = format!("{} {}", genesis.name, system.network.0);
            return Err(VerifyError::OtherNetwork { expected, found: head.network.0.to_string() });
        }
        follow(&head.steps, &mut system)?;
        let (certificate, leaf, creator) = only_leaf(&head.created, &system, SECTION)?;
        let topic =
            Topic::from_leaf(&creator.org, &leaf).ok_or_else(|| error(SECTION, "the entry creates no topic"))?;
        let created = Created::new(genesis, topic, system, &certificate, &head.cards)?;
        Ok(Verifier { created, format, partition: None, reached: None })
    }

    /// The cluster id of the previous section's ledger.
    pub fn cluster(&self) -> Option<ClusterId> {
        self.partition.as_ref().map(|trusted| trusted.cluster)
    }

    /// Checks the frame that follows a section for one batch, and adds its content to that batch's stories.
    pub fn content(&self, frame: &Bytes, stories: &mut [Story], read: ReadBatch) -> Result<Disclosure, VerifyError> {
        let disclosure = decode(frame)?;
        if matches!(disclosure, Disclosure::Records(_)) && self.format < Format::Records {
            return Err(ParseError::NotCanonical.into());
        }
        disclosure.show_in(stories, read)?;
        Ok(disclosure)
    }

    /// Verifies a section, and returns at least one story.
    pub fn section(&mut self, section: &Section) -> Result<Vec<Story>, VerifyError> {
        let partition = section.partition;
        let has_roots = || section.evidence.entries().any(|(_, entry)| matches!(entry, LedgerEntry::RecordRoots(_)));
        if !(1..=CLAIMS_MAX).contains(&section.claims.len()) || self.format < Format::Records && has_roots() {
            return Err(ParseError::NotCanonical.into());
        }
        let current = self.partition.take().filter(|trusted| trusted.ledger.partition == partition);
        let mut trusted = current.map_or_else(|| self.created.partition(partition), Ok)?;
        follow(&section.steps, &mut trusted)?;
        let (certificate, proved) = section.evidence.verify(&trusted, &format!("partition {partition}"))?;
        let countersignatures = &section.countersignatures[..];
        trusted.check_countersignatures(&certificate.checkpoint, countersignatures)?;
        let mut stories = Vec::with_capacity(section.claims.len());
        for &Claim { first, last, ref leaves } in &section.claims {
            if first > last || self.reached.replace((partition, last)) >= Some((partition, first)) {
                return Err(ParseError::NotCanonical.into());
            }
            let error = |reason| error(&format!("partition {partition}, offset {first}"), reason);
            let mut events: Vec<Event> = Vec::new();
            for index in leaves {
                let (leaf, actor) = proved.get(index).cloned().ok_or_else(|| error("an entry is missing"))?;
                let event = event(*index, leaf, actor, events.first(), &(first..=last)).map_err(error)?;
                if events.last().is_some_and(|before| (before.level, &before.org) >= (event.level, &event.org)) {
                    return Err(ParseError::NotCanonical.into());
                }
                events.push(event);
            }
            stories.push(self.created.story(&trusted, &certificate, countersignatures, first..=last, events)?);
        }
        received::check(&mut stories, &section.inclusions)?;
        self.partition = Some(trusted);
        Ok(stories)
    }
}

pub(super) fn follow(steps: &[Certified], trusted: &mut Trusted) -> Result<(), VerifyError> {
    steps.iter().try_for_each(|step| {
        let section = format!("the end of epoch {}", step.epoch);
        let first = step.extracts.iter().find_map(|extract| extract.entries.first());
        if let Some(takeover) = first.and_then(|first| takeover_in(&first.entry, first.outcome)) {
            take_over(trusted, takeover).map_err(|reason| error(&section, reason))?;
        }
        let (certificate, leaf, actor) = only_leaf(step, trusted, &section)?;
        hand_over(trusted, &leaf, actor, &certificate).map_err(|reason| error(&section, reason))
    })
}

fn only_leaf(proof: &Certified, trusted: &Trusted, section: &str) -> Result<(Certificate, Leaf, Member), VerifyError> {
    let (certificate, mut leaves) = proof.verify(trusted, section)?;
    let (_, (leaf, actor)) = leaves.pop_first().filter(|_| leaves.is_empty()).ok_or(ParseError::NotCanonical)?;
    Ok((certificate, leaf, actor))
}

fn error(section: &str, reason: &'static str) -> VerifyError {
    VerifyError::Evidence { section: section.to_owned(), reason }
}
